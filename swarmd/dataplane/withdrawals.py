"""Announces tasks that no longer serve to all nodes that may send them traffic, and waits.

Such an announcement is called a *withdrawal*.  The *plane*, which is the network configuration that
the leader sends to each node, carries the same information, but later.  This node knows of a stop
or crash first, and must not send the stop signal before the other nodes have updated their load
balancing rules.  So it notifies its peers directly.  A withdrawal can only remove backends, and
only the sender's own.

The node waits for live peers.  It also waits for a peer whose daemon is restarting, because its
kernel still sends to the task.  It skips hosts that are down.
"""

import asyncio
import logging
from collections.abc import Awaitable, Callable, Collection

from swarmd.errors import SwarmError
from swarmd.lib.bell import Bell
from swarmd.lib.tasks import expire
from swarmd.model.base import Record
from swarmd.model.ids import NodeID, ServiceID, TaskID
from swarmd.model.networking.dataplane import NO_TASK, DataPlane, PlaneNode
from swarmd.ports import Seconds

log = logging.getLogger(__name__)

#: The longest wait for a peer, or for its daemon to restart. (Docker Swarm always waits 2 s.)
TOLD_S: Seconds = 10.0
#: The longest wait for a host that gossip reports dead.
DEAD_S: Seconds = 0.5
#: The pause before a failed announcement is retried.
AGAIN_S: Seconds = 0.1
#: Tasks that end within this time after an announcement share the next one.
_GATHER_S: Seconds = 0.01

#: Notifies a peer, and returns once the peer has updated its tables.  Raises SwarmError or
#: ConnectionError.
Tell = Callable[[PlaneNode, "Withdrawn"], Awaitable[object]]


class Withdrawn(Record, frozen=True, kw_only=True):
    """Tasks of the sending node that must get no new connections."""

    task_ids: tuple[TaskID, ...]
    #: The tasks' services.  This is empty if any of them is unknown, and in a message that goes
    #: through the leader to a node behind NAT.
    service_ids: tuple[ServiceID, ...] = ()


class Withdrawals:
    """Announces one node's withdrawn tasks to its peers."""

    def __init__(
        self, tell: Tell, get_service: Callable[[TaskID], ServiceID | None] = lambda _: None
    ) -> None:
        self._tell = tell
        self._get_service = get_service
        #: The tasks to announce in the next batch, each with its peers.
        self._next_batch: dict[TaskID, tuple[PlaneNode, ...]] = {}
        #: The tasks being announced, each with an event that is set once all peers are done.
        self._pending: dict[TaskID, asyncio.Event] = {}
        self._wakeup = Bell()
        #: When gossip reported each dead node, on the loop's clock.
        self._dead_since: dict[NodeID, Seconds] = {}
        #: The timeouts of the announcements in progress to each node, oldest first.
        self._timeouts: dict[NodeID, dict[asyncio.Timeout, None]] = {}

    def live(self, node_id: NodeID, *, is_alive: bool) -> None:
        """Record gossip's report that a node is alive or dead."""
        if is_alive:
            self._dead_since.pop(node_id, None)
            return
        now = asyncio.get_running_loop().time()
        self._dead_since.setdefault(node_id, now)
        for peer_timeout in self._timeouts.get(node_id, ()):
            expire(peer_timeout, after_s=DEAD_S)

    def announce(self, task_ids: Collection[TaskID], plane: DataPlane) -> None:
        """Queue the announcement that these tasks have stopped serving for good."""
        for task_id in task_ids:
            peers = peers_of(plane, task_id)
            # Announcing a pending task again would replace the event that callers are waiting for.
            if peers and task_id not in self._pending:
                self._next_batch[task_id] = peers
                self._pending[task_id] = asyncio.Event()
                self._wakeup.ring()

    async def heard(self, task_id: TaskID) -> None:
        """Wait until every peer has acknowledged the task's withdrawal or timed out."""
        if (pending := self._pending.get(task_id)) is not None:
            await pending.wait()

    async def run(self) -> None:
        """Send the announcements in batches until cancelled."""
        async with asyncio.TaskGroup() as group:
            while True:
                await self._wakeup.wait()
                gathered = self._next_batch
                self._next_batch = {}
                group.create_task(self._announce_batch(gathered))
                await asyncio.sleep(_GATHER_S)

    async def _announce_batch(self, gathered: dict[TaskID, tuple[PlaneNode, ...]]) -> None:
        tasks_by_peer: dict[NodeID, tuple[PlaneNode, list[TaskID]]] = {}
        for task_id, peers in gathered.items():
            for peer in peers:
                _, peer_task_ids = tasks_by_peer.setdefault(peer.id, (peer, []))
                peer_task_ids.append(task_id)
        try:
            async with asyncio.TaskGroup() as group:
                for peer, task_ids in tasks_by_peer.values():
                    group.create_task(self._notify_peer(peer, self._build_message(task_ids)))
        finally:
            for task_id in gathered:
                self._pending.pop(task_id).set()

    def _build_message(self, task_ids: Collection[TaskID]) -> Withdrawn:
        services = dict.fromkeys(map(self._get_service, task_ids))
        service_ids = () if None in services else tuple(filter(None, services))
        return Withdrawn(task_ids=tuple(task_ids), service_ids=service_ids)

    async def _notify_peer(self, peer: PlaneNode, withdrawn: Withdrawn) -> None:
        timeouts = self._timeouts.setdefault(peer.id, {})
        reason = "too late"
        started_at = asyncio.get_running_loop().time()
        try:
            async with asyncio.timeout(
                DEAD_S if peer.id in self._dead_since else TOLD_S
            ) as peer_timeout:
                timeouts[peer_timeout] = None
                # An empty reason means that the peer has confirmed.
                while reason:
                    reason = await self._try_to_notify(peer, withdrawn, peer_timeout, started_at)
        except TimeoutError:
            log.info(
                "a node did not confirm that a task stops",
                extra={"node": peer.id, "reason": reason},
            )
        finally:
            del timeouts[peer_timeout]

    async def _try_to_notify(
        self,
        peer: PlaneNode,
        withdrawn: Withdrawn,
        peer_timeout: asyncio.Timeout,
        started_at: Seconds,
    ) -> str:
        """Notify the peer once, and return "".  After a failure, pause and return the reason."""
        try:
            await self._tell(peer, withdrawn)
        except (SwarmError, ConnectionError) as error:
            # A refusal shows that the host is up and only its daemon is down.  Its kernel still
            # sends to the task, so it gets the full time, even if gossip reports it dead.
            if ConnectionRefusedError in (type(error), type(error.__cause__)):
                peer_timeout.reschedule(self._dead_since.get(peer.id, started_at) + TOLD_S)
            await asyncio.sleep(AGAIN_S)
            return str(error) or type(error).__name__
        return ""


def peers_of(plane: DataPlane, task_id: TaskID) -> tuple[PlaneNode, ...]:
    """Return the other nodes that may send traffic to a task: those that share a network with it."""
    member_ids = {
        endpoint.node_id
        for network in plane.networks
        if any(endpoint.task_id == task_id for endpoint in network.endpoints)
        for endpoint in network.endpoints
        if endpoint.task_id == NO_TASK and endpoint.node_id != plane.node_id
    }
    return tuple(node for node in plane.nodes if node.id in member_ids)
