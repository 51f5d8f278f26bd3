"""The leader's loops over volumes and problems, on the tables of a `Cluster`."""

import asyncio
from types import SimpleNamespace

from swarmd.health.find import Found
from swarmd.health.survey import Survey
from swarmd.sim.fakes.crypto import SimCrypto
from swarmd.store.sequencer import Write
from swarmd.store.view import View
from swarmd.volumes.loop import Operations
from tests.unit.dispatcher.cluster import Cluster


class ClusterLeader:
    """It is also their store, without Raft."""

    node_id = "n1"

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self.time = SimpleNamespace(cold_start_at=0)

    def view(self) -> View:
        return self._cluster.tables.view()

    def glance(self) -> View:
        return self._cluster.tables

    def now(self) -> int:
        return self._cluster.now

    async def write(self, write: Write) -> None:
        await asyncio.sleep(0)
        if changes := write.decide(self.view(), self.now()):
            self._cluster.commit(*changes)

    async def pass_over_leases(self) -> None:
        await Operations(self, SimCrypto(bytes))._fail_over(self.now())

    async def pass_over_volumes(self) -> None:
        """All that is due each minute: schedules, mirrors and leases."""
        await Operations(self, SimCrypto(bytes))._reconcile()

    async def search(self) -> Found:
        raft = SimpleNamespace(status=lambda: SimpleNamespace(id="n1", members=()))
        return await Survey(self, raft, None, SimCrypto(bytes)).search()
