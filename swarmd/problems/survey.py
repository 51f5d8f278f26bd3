"""The leader's facts beside the records: the nodes' disks, and which managers answer."""

import asyncio
from collections.abc import Mapping

from swarmd.autoscale.loop import CollectUsage
from swarmd.model.ids import NodeID
from swarmd.ports import Crypto, DiskSpace, Seconds
from swarmd.problems.find import Found, find
from swarmd.problems.problem import Facts
from swarmd.raft.interface import Raft
from swarmd.store.store import Store

#: Nodes read their disks this often.
MEASURE_S: Seconds = 30.0


class Survey:
    """Finds the problems during one leadership term.  It does nothing unless somebody asks."""

    def __init__(self, store: Store, raft: Raft, usage: CollectUsage, crypto: Crypto) -> None:
        self._store, self._raft, self._usage, self._crypto = store, raft, usage, crypto
        self._disks: Mapping[NodeID, DiskSpace] = {}
        self._fresh_until: Seconds = float("-inf")

    async def measure(self) -> None:
        """Ask the nodes about their disks, unless that was done lately."""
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
        facts = Facts(disks=self._disks, unreachable=unreachable)
        return find(view, facts, self._crypto, self._store.now())
