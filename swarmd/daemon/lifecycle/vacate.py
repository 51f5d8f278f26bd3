"""Vacates a node: moves or stops the node's work before its host or its Docker Engine stops.

A *slot* is one replica of a service, such as `db.1`.  A mirrored slot has a copy of its volumes on
another node.  Before the host stops, the leader moves each mirrored slot to the node with the copy.
Then the remaining tasks stop.  If only the engine stops, no slot moves.
"""

import asyncio
import logging

from swarmd.daemon.node_runner import NodeRunner
from swarmd.errors import SwarmError
from swarmd.model.ids import id_of
from swarmd.node.node import Node
from swarmd.peers import methods
from swarmd.ports import Random, Seconds
from swarmd.volumes.messages import Departure
from swarmd.wire.packed import unpack

log = logging.getLogger(__name__)

#: After this time the tasks stop, and a slot that has not moved stays on this node.
_MAX_MOVE_S: Seconds = 300.0
#: How long one call of the command waits for the moves before it returns their count.
_MAX_WAIT_PER_CALL_S = 15.0
#: The longest wait for the leader, which may have shut down already.
_LEADER_TIMEOUT_S = 3.0
#: Moves that have begun are awaited for this long without a leader.
_MAX_LEADERLESS_S: Seconds = 15.0
_POLL_INTERVAL_S: Seconds = 0.25


class Vacating:
    """Vacates the node.  The command calls `vacate` again for as long as `is_pending` is true."""

    def __init__(self, runner: NodeRunner, random: Random) -> None:
        self._runner = runner
        self._random = random
        #: The id of the current shutdown while its slots are moving, and otherwise empty.
        self._shutdown_id = ""
        self._give_up_at = 0.0
        #: How many slots were moving when the leader last answered.
        self._moving_count = 0
        self._leader_answered_at = 0.0

    def is_pending(self) -> bool:
        """Whether slots are moving, or tasks have time left to stop."""
        node = self._runner.node
        return node is not None and (bool(self._shutdown_id) or node.agent.is_stop_pending())

    async def vacate(self, *, is_engine_only: bool) -> tuple[int, int] | str:
        """See `api.extensions.vacate.Vacate`."""
        if (node := self._runner.node) is None:
            is_locked = self._runner.locked is not None
            locked_message = "this manager is locked; run `swarmd swarm unlock` first"
            return locked_message if is_locked else "this host is not in a swarm"
        if not is_engine_only and (moving_count := await self._move_slots(node)):
            return moving_count, moving_count
        async with node.entrance.vacating(is_engine_only=is_engine_only):
            return await node.agent.vacate(is_engine_only=is_engine_only)

    async def _move_slots(self, node: Node) -> int:
        """Ask the leader to move the mirrored slots, and wait up to `_MAX_WAIT_PER_CALL_S`.

        Return how many slots are still moving, or 0 if the moves have ended or were given up.
        """
        mirrors = node.session.mirrors if node.session else ()
        has_mirrored_slot = any(mirror.source == node.identity.node_id for mirror in mirrors)
        if not (self._shutdown_id or has_mirrored_slot) or node.agent.is_stop_pending():
            return 0
        now = asyncio.get_running_loop().time
        if not self._shutdown_id:
            self._shutdown_id = id_of(self._random.token(16))
            self._give_up_at = now() + _MAX_MOVE_S
        return_at = now() + _MAX_WAIT_PER_CALL_S
        while now() < self._give_up_at:
            try:
                self._moving_count = await self._ask_leader(node)
                self._leader_answered_at = now()
            except (SwarmError, OSError) as error:
                leaderless_s = now() - self._leader_answered_at
                if not self._moving_count or leaderless_s > _MAX_LEADERLESS_S:
                    reason = str(error) or "no leader answers"
                    log.warning("mirrored slots stay on this node", extra={"reason": reason})
                    break
            if not self._moving_count:
                break
            if now() >= return_at:
                return self._moving_count
            await asyncio.sleep(_POLL_INTERVAL_S)
        self._shutdown_id = ""
        self._moving_count = 0
        return 0

    async def _ask_leader(self, node: Node) -> int:
        async with asyncio.timeout(_LEADER_TIMEOUT_S):
            leader = node.manager_picker.leader
            payload = self._shutdown_id.encode()
            answer = await node.links.call(leader, methods.EVACUATE, payload, timeout_s=None)
        return len(unpack(answer, Departure).moves)
