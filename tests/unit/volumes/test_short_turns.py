"""The leader's work on many slots is cut into turns, with the answers that one turn would give."""

import asyncio
import copy
from collections.abc import Callable, Coroutine

import pytest

from swarmd.health.find import find
from swarmd.health.problem import Facts
from swarmd.model.settings import home_label
from swarmd.sim.fakes.crypto import SimCrypto
from swarmd.store.entry import Delete, Kind
from swarmd.store.tables import Tables
from swarmd.volumes import failover
from swarmd.volumes.mirrors.plan import plan_mirrors
from tests.unit.volumes.cluster_leader import ClusterLeader
from tests.unit.volumes.protected_cluster import ProtectedCluster

PROJECTS = 20


@pytest.fixture
def cluster(monkeypatch: pytest.MonkeyPatch) -> ProtectedCluster:
    monkeypatch.setattr("swarmd.volumes.loop._SLOTS_PER_TURN", 3)
    monkeypatch.setattr("swarmd.health.survey.TURN_S", 0)
    return ProtectedCluster(4, PROJECTS)


def run_beside(work: Coroutine, on_turn: Callable[[], None]):
    async def run():
        async with asyncio.TaskGroup() as group:
            task = group.create_task(work)
            while not task.done():
                await asyncio.sleep(0)
                on_turn()
        return task.result()

    return asyncio.run(run())


@pytest.mark.parametrize(
    ("work", "most"), [(ClusterLeader.pass_over_leases, 3), (ClusterLeader.search, 1)]
)
def test_a_turn_has_few_forecasts(cluster: ProtectedCluster, work, most, monkeypatch) -> None:
    forecast = failover.forecast
    counts = [0]

    def count(*args):
        counts[-1] += 1
        return forecast(*args)

    monkeypatch.setattr(failover, "forecast", count)
    run_beside(work(ClusterLeader(cluster)), lambda: counts.append(0))
    assert (sum(counts), max(counts)) == (PROJECTS, most)


def test_the_plans_of_single_slots_add_up_to_that_of_all(cluster: ProtectedCluster) -> None:
    labels = list(cluster.tables.failovers())
    cluster.commit(Delete(kind=Kind.FAILOVER, id=home_label("p2_db", 1)))
    cluster.remove("p3_db")
    cluster.down("n4")
    view = cluster.tables.view()
    now = cluster.now + 10**11
    whole = failover.plan_failovers(view, now).changes
    parts = [failover.plan_failovers(view, now, labels=[label]).changes for label in labels]
    assert {type(change).__name__ for change in whole} == {"Delete", "PutFailover", "PutOperation"}
    assert sorted(map(repr, whole)) == sorted(repr(change) for part in parts for change in part)


def test_mirrors_that_are_planned_in_turns_are_those_of_one_plan(cluster: ProtectedCluster) -> None:
    cluster.remove("p3_db")
    whole = copy.copy(cluster)
    whole.tables = Tables.of(cluster.tables)
    whole.commit(*plan_mirrors(whole.tables.view(), whole.now))
    assert whole.tables.mirrors() != cluster.tables.mirrors()
    asyncio.run(ClusterLeader(cluster).pass_over_volumes())
    assert cluster.tables.mirrors() == whole.tables.mirrors()


def test_a_lease_is_decided_on_the_state_that_it_is_written_to(cluster: ProtectedCluster) -> None:
    label = home_label("p1_db", 1)
    cluster.commit(Delete(kind=Kind.FAILOVER, id=label))
    leader = ClusterLeader(cluster)
    write = leader.write

    async def write_after_a_death(request) -> None:
        cluster.down("n1")
        await write(request)

    leader.write = write_after_a_death
    asyncio.run(leader.pass_over_leases())
    assert cluster.tables.failovers()[label].lease is None, "its home could not know of one"


def test_a_search_finds_the_problems_of_its_start(cluster: ProtectedCluster) -> None:
    cluster.down("n4")
    expected = find(cluster.tables.view(), Facts(), SimCrypto(bytes), cluster.now)
    assert len(expected.problems) > 3
    assert run_beside(ClusterLeader(cluster).search(), lambda: cluster.down("n3")) == expected
