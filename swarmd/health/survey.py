"""Gathers the facts that are not in the store, and searches for problems with them.

These facts are how full the nodes' disks are, the faults that nodes report, which managers answer,
and the *writers*: the containers, in or outside the swarm, that write to data on a node.
"""

import asyncio
from collections.abc import Mapping, Sequence

from swarmd.dispatcher.reports import NodeReports
from swarmd.health.find import Found, examine, find, relate_findings
from swarmd.health.problem import Facts, Finding
from swarmd.health.writer_faults import CollectWriters
from swarmd.health.writers import list_checkable_nodes, list_guarded_tasks
from swarmd.lib.turns import TURN_S
from swarmd.model.ids import NodeID
from swarmd.ports import Crypto, DiskSpace, Seconds
from swarmd.ports.engine import Writer
from swarmd.raft.interface import Raft
from swarmd.routes.monitor import TrafficMonitor
from swarmd.store.store import Store
from swarmd.usage.collector import CollectUsage

#: Nodes are asked about their disks this often.
MEASURE_S: Seconds = 30.0
#: The nodes' lists of writers are cached for this long.
_WRITERS_MAX_AGE_S: Seconds = 5.0


class Survey:
    """Finds the problems during one leadership term.  It has no background task."""

    def __init__(  # noqa: PLR0913
        self,
        store: Store,
        raft: Raft,
        usage: CollectUsage,
        crypto: Crypto,
        writers: CollectWriters | None = None,
        reports: NodeReports | None = None,
        *,
        traffic: TrafficMonitor | None = None,
    ) -> None:
        self._traffic = traffic
        self._reports = reports or NodeReports()
        self._store = store
        self._raft = raft
        self._usage = usage
        self._crypto = crypto
        self._disks: Mapping[NodeID, DiskSpace] = {}
        self._disks_fresh_until: Seconds = float("-inf")
        self._collect_writers = writers
        self._writers: Mapping[NodeID, Sequence[Writer]] = {}
        self._writers_fresh_until: Seconds = float("-inf")
        self._unchecked: frozenset[NodeID] = frozenset()
        self._measuring = asyncio.Lock()
        #: How long the last search has held the event loop, over all its turns.
        self.search_cost_s: Seconds = 0.0

    async def measure(self, *, force: bool = False) -> None:
        """Ask the nodes about their disks and writers, unless that was done lately.

        A concurrent caller waits for the answers too.  Otherwise it would see no facts, and
        conclude that the problems are over.
        """
        clock = asyncio.get_running_loop().time
        async with self._measuring:
            if (now := clock()) >= self._disks_fresh_until or force:
                await self._measure_disks()
                self._disks_fresh_until = now + MEASURE_S
            if self._collect_writers and clock() >= self._writers_fresh_until:
                await self._list_writers(self._collect_writers)
                self._writers_fresh_until = clock() + _WRITERS_MAX_AGE_S

    async def _list_writers(self, collect: CollectWriters) -> None:
        view = self._store.view()
        services = view.services().values()
        node_ids = {
            task.node_id for service in services for task in list_guarded_tasks(view, service)
        }
        answers = await collect(view, node_ids) if node_ids else {}
        writers_by_node = {**self._writers, **answers}  # a missing answer keeps the previous one
        self._writers = {
            node_id: writers_by_node[node_id] for node_id in node_ids & writers_by_node.keys()
        }
        # A worker behind NAT never answers.  Its heartbeats tell of its writers instead.
        reachable = node_ids & {*writers_by_node, *self._disks}
        silent = list_checkable_nodes(view, reachable - answers.keys())
        self._unchecked = frozenset(node.id for node in silent)

    async def _measure_disks(self) -> None:
        self._disks = {
            node_id: DiskSpace(
                used_bytes=int(usage.disk_bytes), total_bytes=int(usage.disk_total_bytes)
            )
            for node_id, usage in (await self._usage(self._store.view())).items()
        }

    def found(self) -> Found:
        """Return the problems as of now, with the disks as last measured."""
        return find(self._store.view(), self._gather_facts(), self._crypto, self._store.now())

    async def search(self) -> Found:
        """Return the problems like `found`, but yield to the event loop from time to time.

        The result describes the moment at which the search began.
        """
        clock = asyncio.get_running_loop().time
        view = self._store.view()
        facts = self._gather_facts()
        now = self._store.now()
        examined: list[Finding | None] = []
        cost_s = 0.0
        began = clock()
        for step in examine(view, facts, self._crypto, now):
            examined.append(step)
            if (turn_s := clock() - began) >= TURN_S:
                cost_s += turn_s
                await asyncio.sleep(0)
                began = clock()
        found = relate_findings(view, facts, examined, now)
        self.search_cost_s = cost_s + clock() - began
        return found

    def _gather_facts(self) -> Facts:
        view = self._store.view()
        status = self._raft.status()
        disconnected_ids = {
            peer.id for peer in status.members if peer.is_voter and not peer.is_connected
        }
        unreachable = {
            node.id
            for node in view.nodes().values()
            if node.member and node.member.raft_id in disconnected_ids - {status.id}
        }
        return Facts(
            disks=self._disks,
            unreachable=unreachable,
            writers=self._writers,
            unchecked=self._unchecked,
            outages=dict(self._traffic.outages.current) if self._traffic else {},
            ejections=dict(self._traffic.ejections.current) if self._traffic else {},
            reports=dict(self._reports.by_node),
        )
