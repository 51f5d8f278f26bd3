"""Takes up a swarm whose records still show nodes with a version before 0.6.0.

That is the case after all hosts were upgraded at once, or after this one alone was.  The new leader
cannot tell which until the nodes call it, so it decides nothing before then.  If it did, it would
mark them down and replace their tasks, and write what their version cannot read.  Once they are back,
its first write raises the swarm's level to `OLDEST_LEVEL`.  So no other code meets a lower one.
"""

import contextlib
import logging
from collections.abc import Mapping, Sequence

from swarmd.errors import SwarmError
from swarmd.lib.bell import Bell
from swarmd.migrations.levels import list_old_nodes, raise_old_level
from swarmd.model.features import OLDEST_LEVEL, WAY_UP
from swarmd.model.ids import RequestID
from swarmd.model.node import Node
from swarmd.peers.versions import MixtureError, explain_mixture
from swarmd.ports import Clock, Seconds, Timestamp
from swarmd.raft.interface import RaftID, Status
from swarmd.raft.member import RaftDriver
from swarmd.store.entry import FEATURE_LEVEL, Change, PutCluster, level_of
from swarmd.store.marks import MANAGING
from swarmd.store.sequencer import Write
from swarmd.store.store import Store
from swarmd.store.view import View

log = logging.getLogger(__name__)

#: How long the leader waits for nodes that do not call, since they may be lost for good.
WAIT_S: Seconds = 600.0
_CHECK_INTERVAL_S: Seconds = 0.5
_MAX_NAMES = 5


def list_awaited(view: View, own_id: str, levels: Mapping[str, int]) -> list[Node]:
    """Return the nodes that last ran a version before 0.6.0, and are not back with a newer one.

    `levels` has the level with which each node has last asked for a session.
    """
    if level_of(view.cluster) >= FEATURE_LEVEL:
        return []  # Only this version raises the level that far, after it has waited.
    return [node for node in list_old_nodes(view.nodes().values(), levels) if node.id != own_id]


def explain_wait(awaited: Sequence[Node]) -> str:
    """Return why the leader decides nothing yet."""
    names = sorted(node.hostname or node.id for node in awaited)
    shown = ", ".join(names[:_MAX_NAMES])
    if len(names) > _MAX_NAMES:
        shown += f" and {len(names) - _MAX_NAMES} more"
    return (
        "this manager changes nothing, and leaves all containers as they are, until these nodes are "
        f"upgraded or have been silent for {WAIT_S / 60:g} minutes: {shown}. They last ran a swarmd "
        f"before 0.6.0, which cannot share a swarm with this version. {WAY_UP}"
    )


def find_former_release(view: View, status: Status) -> RaftID | None:
    """Return a connected voter that runs 0.6.0, which can lead older nodes."""
    raft_ids = {
        node.member.raft_id
        for node in view.nodes_marked(MANAGING)
        if node.member and node.member.feature_level == OLDEST_LEVEL
    }
    voters = (member for member in status.members if member.is_voter and member.is_connected)
    return next((voter.id for voter in voters if voter.id in raft_ids - {status.id}), None)


def raise_to_oldest(view: View, _now: Timestamp) -> Sequence[Change]:
    """Return the change that raises a lower level to `OLDEST_LEVEL`."""
    if view.cluster is None or (raised := raise_old_level(view.cluster)) == view.cluster:
        return ()
    return (PutCluster(record=raised),)


class OldNodes:
    """Refuses the sessions of old nodes, and holds a new leader back while it waits for them."""

    def __init__(self, store: Store, raft: RaftDriver, clock: Clock) -> None:
        self._store = store
        self._raft = raft
        self._clock = clock
        #: Why this leader decides nothing yet; empty if it does not wait.
        self.refusal = ""
        #: The levels with which the nodes have called during the wait.
        self._levels: dict[str, int] = {}
        self._has_old_node_called = False
        self._wakeup = Bell()

    def admit(self, node_id: str, level: int) -> None:
        """As the leader, hear a request for a session.  Raises MixtureError for an old node."""
        if self.refusal:
            self._levels[node_id] = level
            awaited = list_awaited(self._store.glance(), self._store.node_id, self._levels)
            self._has_old_node_called |= any(node.id == node_id for node in awaited)
            self._wakeup.ring()
        if level < OLDEST_LEVEL:
            raise MixtureError(explain_mixture("this node"))

    async def take_up(self, term: int) -> bool:
        """Wait for the nodes, and raise the level.  Return whether this leader may begin."""
        try:
            await self._wait(term)
        finally:
            self.refusal = ""
            self._levels.clear()
        if self._raft.leading_term() != term:
            return False
        if level_of(self._store.glance().cluster) >= OLDEST_LEVEL:
            return True
        write = Write(request_id=RequestID(""), principal="membership", decide=raise_to_oldest)
        try:
            await self._store.write(write)
        except SwarmError as error:
            log.warning("could not raise the swarm's level yet", extra={"reason": str(error)})
            await self._wakeup.wait(_CHECK_INTERVAL_S)
            return False
        return self._raft.leading_term() == term

    async def _wait(self, term: int) -> None:
        give_up_at = self._clock.monotonic() + WAIT_S
        while self._raft.leading_term() == term and self._clock.monotonic() < give_up_at:
            awaited = list_awaited(self._store.glance(), self._store.node_id, self._levels)
            if not awaited:
                return
            if (refusal := explain_wait(awaited)) != self.refusal:
                self.refusal = refusal
                log.warning(refusal)
            await self._wakeup.wait(_CHECK_INTERVAL_S)
            if self._has_old_node_called:
                self._has_old_node_called = False
                give_up_at = self._clock.monotonic() + WAIT_S
                await self._hand_over()

    async def _hand_over(self) -> None:
        if successor := find_former_release(self._store.glance(), self._raft.status()):
            with contextlib.suppress(SwarmError):  # The next call of an old node repeats it.
                await self._raft.transfer(successor)
