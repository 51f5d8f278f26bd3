"""Lets a stopping task finish the requests that the nodes' proxies have sent to it.

Before a task stops, its node *withdraws* it: the node tells its peers to send the task no new
connections.  When a peer confirms a withdrawal, it lists the tasks to which its proxy has open
requests.  Only the peers that listed a task are asked again.  A node that confirms through the
leader, because it is behind NAT, lists no tasks (see `withdrawal_delivery`).
"""

import asyncio
import contextlib
from collections.abc import Collection

from swarmd.dataplane.backend_filter import BackendFilter
from swarmd.dataplane.withdrawal_delivery import Delivery
from swarmd.dataplane.withdrawals import Withdrawn
from swarmd.errors import SwarmError
from swarmd.model.ids import NodeID, TaskID
from swarmd.model.networking.dataplane import PlaneNode
from swarmd.model.task import Task
from swarmd.peers import methods
from swarmd.ports import Peer, Seconds
from swarmd.routes.loop import ProxyLoop
from swarmd.wire.packed import pack, unpack

_POLL_INTERVAL_S: Seconds = 0.25
_CALL_TIMEOUT_S: Seconds = 2.0


class OpenRequests:
    """Asks other nodes about this node's tasks, and answers their questions about its proxy."""

    def __init__(self, proxy: ProxyLoop, backends: BackendFilter, delivery: Delivery) -> None:
        self._proxy = proxy
        self._backends = backends
        self._delivery = delivery
        #: For each local task, the nodes that have reported open requests to it.
        self._busy_peers: dict[TaskID, dict[NodeID, PlaneNode]] = {}

    def retain(self, task_ids: Collection[TaskID]) -> None:
        """Forget all tasks except these."""
        for task_id in self._busy_peers.keys() - task_ids:
            del self._busy_peers[task_id]

    async def tell(self, node: PlaneNode, withdrawn: Withdrawn) -> None:
        """Deliver a withdrawal, and note the node's open requests.  This is a `withdrawals.Tell`."""
        answer = await self._delivery.tell(node, withdrawn)
        for task_id in _parse(answer) & {*withdrawn.task_ids}:
            self._busy_peers.setdefault(task_id, {})[node.id] = node

    async def wait(self, task: Task) -> None:
        """Wait until no proxy has an open request to a withdrawn task.  The caller sets the limit."""
        # Nothing announces the end of a request, so both loops have to poll.
        while await self._find_busy(task.node_id, [task.id]):  # noqa: ASYNC110
            await asyncio.sleep(_POLL_INTERVAL_S)
        for node in self._busy_peers.pop(task.id, {}).values():
            while await self._may_be_busy(node, task.id):  # noqa: ASYNC110
                await asyncio.sleep(_POLL_INTERVAL_S)

    async def answer(self, peer: Peer, payload: bytes) -> bytes:
        """Answer a peer's `Withdrawn` with its tasks that have open requests here, or with b""."""
        busy = await self._find_busy(NodeID(peer.node_id), unpack(payload, Withdrawn).task_ids)
        return pack(busy) if busy else b""

    async def _find_busy(self, node_id: NodeID, task_ids: Collection[TaskID]) -> list[TaskID]:
        busy = await self._proxy.list_busy_addresses()
        return [
            task_id
            for task_id in task_ids
            if not busy.isdisjoint(self._backends.addresses(node_id, task_id))
        ]

    async def _may_be_busy(self, node: PlaneNode, task_id: TaskID) -> bool:
        """Whether a node's proxy may have open requests to the task.

        A node that does not answer counts as busy, because its proxy serves while swarmd restarts.
        """
        address = self._delivery.address_of(node)
        payload = pack(Withdrawn(task_ids=(task_id,)))
        with contextlib.suppress(SwarmError, ConnectionError):
            answer = await self._delivery.peers.call(
                address, methods.OPEN_REQUESTS, payload, timeout_s=_CALL_TIMEOUT_S
            )
            return task_id in _parse(answer)
        return True


def _parse(answer: bytes) -> frozenset[TaskID]:
    return unpack(answer, frozenset[TaskID]) if answer else frozenset()
