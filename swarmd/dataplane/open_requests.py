"""Lets a stopping task finish the requests that the nodes' proxies have sent to it.

A node confirms a withdrawal with the tasks to which it has open requests.  Only those nodes are asked
again.  An older node names none, and neither does one that confirms through the leader's mailbox.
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
    """Both sides: it asks about this node's tasks, and answers for this node's proxy."""

    def __init__(self, proxy: ProxyLoop, backends: BackendFilter, delivery: Delivery) -> None:
        self._proxy = proxy
        self._backends = backends
        self._delivery = delivery
        #: for each local task, the nodes that have named it
        self._busy_peers: dict[TaskID, dict[NodeID, PlaneNode]] = {}

    def retain(self, task_ids: Collection[TaskID]) -> None:
        """Forget all other tasks."""
        for task_id in self._busy_peers.keys() - task_ids:
            del self._busy_peers[task_id]

    async def tell(self, node: PlaneNode, withdrawn: Withdrawn) -> None:
        """As `withdrawals.Tell`."""
        for task_id in _parse(await self._delivery.tell(node, withdrawn)) & {*withdrawn.task_ids}:
            self._busy_peers.setdefault(task_id, {})[node.id] = node

    async def wait(self, task: Task) -> None:
        """Wait until no proxy has an open request to a withdrawn task.  The caller sets the limit."""
        while await self._find_busy(task.node_id, [task.id]):  # noqa: ASYNC110 - nothing announces it
            await asyncio.sleep(_POLL_INTERVAL_S)
        for node in self._busy_peers.pop(task.id, {}).values():
            while await self._may_be_busy(node, task.id):  # noqa: ASYNC110
                await asyncio.sleep(_POLL_INTERVAL_S)

    async def answer(self, peer: Peer, payload: bytes) -> bytes:
        """`Withdrawn` → those of the peer's tasks that have open requests here; empty for none."""
        busy = await self._find_busy(NodeID(peer.node_id), unpack(payload, Withdrawn).task_ids)
        return pack(busy) if busy else b""

    async def _find_busy(self, node_id: NodeID, task_ids: Collection[TaskID]) -> list[TaskID]:
        busy = await self._proxy.list_busy_addresses()
        return [i for i in task_ids if not busy.isdisjoint(self._backends.addresses(node_id, i))]

    async def _may_be_busy(self, node: PlaneNode, task_id: TaskID) -> bool:
        """A proxy serves on while its swarmd restarts, so silence is no all-clear."""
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
