"""The leader's facts beside the records: the nodes' disks and writers, and which managers answer."""

import asyncio
from collections.abc import Awaitable, Callable, Collection, Mapping, Sequence

from swarmd.autoscale.loop import CollectUsage
from swarmd.model.ids import NodeID
from swarmd.ports import Crypto, DiskSpace, Seconds
from swarmd.ports.engine import Writer
from swarmd.problems.find import Found, find
from swarmd.problems.problem import Facts
from swarmd.problems.writers import list_guarded_tasks
from swarmd.raft.interface import Raft
from swarmd.store.store import Store
from swarmd.store.view import View

#: Nodes read their disks this often.
MEASURE_S: Seconds = 30.0
#: Callers share the nodes' lists of writers for this long.
_WRITERS_MAX_AGE_S: Seconds = 5.0

CollectWriters = Callable[[View, Collection[NodeID]], Awaitable[Mapping[NodeID, Sequence[Writer]]]]


class Survey:
    """Finds the problems during one leadership term.  It does nothing unless somebody asks."""

    def __init__(
        self,
        store: Store,
        raft: Raft,
        usage: CollectUsage,
        crypto: Crypto,
        writers: CollectWriters | None = None,
    ) -> None:
        self._store, self._raft, self._usage, self._crypto = store, raft, usage, crypto
        self._disks: Mapping[NodeID, DiskSpace] = {}
        self._fresh_until: Seconds = float("-inf")
        self._collect_writers = writers
        self._writers: Mapping[NodeID, Sequence[Writer]] = {}
        self._writers_fresh_until: Seconds = float("-inf")

    async def measure(self) -> None:
        """Ask the nodes about their disks and writers, unless that was done lately."""
        await self._measure_disks()
        await self._list_writers()

    async def _list_writers(self) -> None:
        now, view = asyncio.get_running_loop().time(), self._store.view()
        if self._collect_writers is None or now < self._writers_fresh_until:
            return
        self._writers_fresh_until = now + _WRITERS_MAX_AGE_S
        services = view.services().values()
        node_ids = {
            task.node_id for service in services for task in list_guarded_tasks(view, service)
        }
        answers = await self._collect_writers(view, node_ids) if node_ids else {}
        known = {**self._writers, **answers}  # a late answer is no all-clear
        self._writers = {node_id: known[node_id] for node_id in node_ids & known.keys()}

    async def _measure_disks(self) -> None:
        now = asyncio.get_running_loop().time()
        if now < self._fresh_until:
            return
        self._fresh_until = now + MEASURE_S
        self._disks = {
            node_id: DiskSpace(
                used_bytes=int(one.disk_bytes), total_bytes=int(one.disk_total_bytes)
            )
            for node_id, one in (await self._usage(self._store.view())).items()
        }

    def found(self) -> Found:
        """The problems as of now, with the disks as last measured."""
        view, status = self._store.view(), self._raft.status()
        lost = {one.id for one in status.members if one.is_voter and not one.is_connected}
        unreachable = {
            node.id
            for node in view.nodes().values()
            if node.member and node.member.raft_id in lost - {status.id}
        }
        facts = Facts(disks=self._disks, unreachable=unreachable, writers=self._writers)
        return find(view, facts, self._crypto, self._store.now())
