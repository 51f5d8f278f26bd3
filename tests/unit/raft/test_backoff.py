"""Election timeouts grow while leaders do not last, and return when it is calm."""

import asyncio

import pytest

from swarmd.raft.backoff import CALM_S, Backoff
from tests.unit.raft.cluster import CONFIG, Cluster
from tests.virtual import in_virtual_time


def observe(*times):
    """A member that has seen a new term at each of these times."""
    backoff = Backoff(0)
    for term, at in enumerate(times, 1):
        backoff.observe(term, at, is_leader_late=False)
    return backoff


@pytest.mark.parametrize(
    ("terms_began_at", "factor"),
    [
        pytest.param([0], 1, id="the first term"),
        pytest.param([0, 1], 1, id="a split vote"),
        pytest.param([0, 15, 30, 45, 60], 1, id="a rolling restart"),
        pytest.param([0, 2, 4], 2, id="two leaders that did not last"),
        pytest.param(range(0, 100, 2), 4, id="elections without end"),
        pytest.param([0, 1, 100, 101, 200, 201], 1, id="split votes far apart"),
    ],
)
def test_failed_terms_lengthen_the_timeouts(terms_began_at, factor):
    assert observe(*terms_began_at).factor(terms_began_at[-1]) == factor


def test_the_timeouts_return_step_by_step():
    backoff = observe(0, 2, 4, 6)
    assert [backoff.factor(6 + calm * CALM_S) for calm in range(5)] == [4, 2, 1, 1, 1]


async def count_elections(cluster, *, stalls, stall_s):
    """All members stall again and again, as on throttled hosts."""
    before = (await cluster.leader()).member.status().term
    for _ in range(stalls):
        await asyncio.sleep(1)
        asyncio.get_running_loop().now += stall_s
    return (await cluster.leader()).member.status().term - before


@in_virtual_time
async def test_slow_members_keep_a_leader_and_replace_a_dead_one_quickly_when_it_is_calm():
    cluster = Cluster()
    await cluster.grow(3)
    assert await count_elections(cluster, stalls=15, stall_s=1.2) > 0
    assert await count_elections(cluster, stalls=60, stall_s=1.2) == 0

    await asyncio.sleep(3 * CALM_S)
    await (await cluster.leader()).stop()
    died_at = asyncio.get_running_loop().time()
    await cluster.leader()
    assert asyncio.get_running_loop().time() - died_at < CONFIG.election_max_s + 0.2
