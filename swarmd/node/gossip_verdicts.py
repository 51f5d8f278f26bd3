"""Passes on gossip's reports that a node is alive or dead, and verifies repeated deaths.

All nodes share gossip's keys, so any node can report another node as dead.  The reported node
refutes a false report within a second, but repeated false reports would keep traffic and agents
away from that node.  So after a few reports, this node believes another only if it cannot connect
to the reported node itself.
"""

import asyncio
from collections.abc import Awaitable, Callable

from swarmd.lib.bell import Bell
from swarmd.model.ids import NodeID
from swarmd.ports import Seconds

#: This many reports of a node's death are believed without a check.
UNCHECKED = 3
#: The count of a node's reported deaths starts over after this long without such a report.
QUIET_S: Seconds = 60.0
#: The longest wait for a node's answer, and the pause before it is asked again.
VERIFY_S: Seconds = 1.0


class Liveness:
    """Passes gossip's verdicts to `tell(node_id, is_alive)`, after verifying suspicious ones.

    `answers` returns whether a node is reachable, and must verify the node's certificate.
    """

    def __init__(
        self, tell: Callable[[NodeID, bool], None], answers: Callable[[NodeID], Awaitable[bool]]
    ) -> None:
        self._tell = tell
        self._answers = answers
        #: node → how often it was reported dead, and when last; the oldest comes first
        self._reports: dict[NodeID, tuple[int, Seconds]] = {}
        #: the nodes that were reported dead, but are still treated as alive (an ordered set)
        self._doubted_deaths: dict[NodeID, None] = {}
        self._verifier_wakeup = Bell()

    def hear(self, node_id: NodeID, *, is_alive: bool) -> None:
        """Handle one of gossip's verdicts."""
        if is_alive or self._count_report(node_id) <= UNCHECKED:
            self._doubted_deaths.pop(node_id, None)
            self._tell(node_id, is_alive)
        else:
            self._doubted_deaths[node_id] = None
            self._verifier_wakeup.ring()

    def _count_report(self, node_id: NodeID) -> int:
        """Record a report of the node's death, and return how many recent ones there are."""
        now = asyncio.get_running_loop().time()
        reports = self._reports
        while reports:
            oldest = next(iter(reports))
            _, reported_at = reports[oldest]
            if reported_at >= now - QUIET_S:
                break
            del reports[oldest]
        earlier_count, _ = reports.pop(node_id, (0, now))
        count = earlier_count + 1
        reports[node_id] = count, now
        return count

    async def run(self) -> None:
        """Verify doubted reports until cancelled."""
        while True:
            await self._verifier_wakeup.wait()
            while self._doubted_deaths:
                async with asyncio.TaskGroup() as group:
                    for node_id in self._doubted_deaths:
                        group.create_task(self._verify(node_id))
                    await asyncio.sleep(VERIFY_S)

    async def _verify(self, node_id: NodeID) -> None:
        try:
            async with asyncio.timeout(VERIFY_S):
                is_alive = await self._answers(node_id)
        except TimeoutError:
            is_alive = False
        if not is_alive and node_id in self._doubted_deaths:
            del self._doubted_deaths[node_id]
            self._tell(node_id, is_alive)
