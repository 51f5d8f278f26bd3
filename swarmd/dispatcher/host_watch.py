"""Watches the hosts of nodes that are marked down, but that still answer on the network.

The tasks on such a host may still run, although its daemon is gone.  A task that could not be
replaced elsewhere keeps getting traffic for as long as its host answers.

A host that falls silent is not trusted again before its node returns: the host may have rebooted,
or another host may have its address.
"""

import asyncio
from collections.abc import Awaitable, Callable

from swarmd.dispatcher.down_checks import Answer, Witness
from swarmd.model.ids import NodeID
from swarmd.model.node import Node
from swarmd.ports import Seconds

CHECK_INTERVAL_S: Seconds = 1.0
#: Consecutive failed checks after which a host counts as silent.  A reboot takes longer.
MAX_FAILED_CHECKS = 3
_MAX_PARALLEL_PROBES = 50


class HostWatch:
    """Calls `on_silent` with the record of a node whose host no longer answers."""

    def __init__(
        self,
        witness: Witness,
        find_node: Callable[[NodeID], Node | None],
        has_session: Callable[[NodeID], bool],
        on_silent: Callable[[Node], Awaitable[None]],
    ) -> None:
        self._witness = witness
        self._find_node = find_node
        self._has_session = has_session
        self._on_silent = on_silent
        self._watched: set[NodeID] = set()
        self._queue: asyncio.Queue[NodeID] = asyncio.Queue()
        self._probe_limit = asyncio.Semaphore(_MAX_PARALLEL_PROBES)

    def watch(self, node_id: NodeID) -> None:
        """Watch a node for as long as its record says that its host is up."""
        if node_id not in self._watched and self._find_answering(node_id):
            self._watched.add(node_id)
            self._queue.put_nowait(node_id)

    async def run(self) -> None:
        """Run the checks until cancelled."""
        async with asyncio.TaskGroup() as group:
            while True:
                group.create_task(self._poll_host(await self._queue.get()))

    async def _poll_host(self, node_id: NodeID) -> None:
        failures = 0
        while node := self._find_answering(node_id):
            failures = 0 if await self._is_reachable(node) else failures + 1
            if failures >= MAX_FAILED_CHECKS:
                await self._on_silent(node)
            await asyncio.sleep(CHECK_INTERVAL_S)
        self._watched.remove(node_id)

    def _find_answering(self, node_id: NodeID) -> Node | None:
        """Return the node, if its record says that its host is up."""
        node = self._find_node(node_id)
        return node if node and node.status.is_host_up else None

    async def _is_reachable(self, node: Node) -> bool:
        """Return whether the node's host is up.

        A host also counts as up if gossip reports its node alive, because it may be cut off only
        from this leader.
        """
        if self._has_session(node.id) or self._witness.is_alive(node.id):
            return True
        async with self._probe_limit:
            answer = await self._witness.ask(node)
            if answer is Answer.SILENT:  # the kernel still answers for a frozen daemon
                return await self._witness.is_host_up(node)
        return answer is not Answer.ANOTHER
