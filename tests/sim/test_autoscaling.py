"""Whole daemons scale a service by a query, through an outage of Prometheus and of the leader."""

import asyncio
import itertools
from random import Random

import pytest

from tests.sim.helpers.succession import post
from tests.unit.autoscale.helpers.scaler import RECORDED
from tests.unit.daemon.swarm import Swarm

QUERY = 'sum(queued{a="1",b="2"}) / 30'
SPEC = {
    "Name": "workers",
    "Labels": {
        "swarmd.autoscale": f"prometheus={QUERY}",
        "swarmd.prometheus": "http://prometheus.test",
        "swarmd.min": "0",
        "swarmd.max": "4",
        "swarmd.scale-down-window": "10s",
    },
    "TaskTemplate": {"ContainerSpec": {"Image": "busybox"}},
}


def test_the_last_decision_outlasts_the_metric_and_the_leader() -> None:
    swarm = Swarm()
    results = swarm.world.prometheus.results

    async def after(seconds: float) -> tuple[int, str]:
        await asyncio.sleep(seconds)
        view = swarm.second.daemon.view()
        (service,) = view.services().values()
        return sum(t.is_wanted and t.is_running for t in view.tasks()), service.scaling.problem

    async def story() -> None:
        await swarm.found()
        await swarm.of_managers()
        results[QUERY] = 9
        await post(swarm.first, "service_create", SPEC)
        assert await after(15) == (4, "")
        results.clear()
        swarm.world.kill(swarm.first)
        assert await after(60) == (4, "Prometheus at http://prometheus.test does not answer")
        results[QUERY] = 0
        assert await after(5) == (4, "")
        assert await after(15) == (0, "")
        results[QUERY] = 0.1
        assert await after(15) == (1, "")

    try:
        swarm.loop.run_until_complete(story())
    finally:
        swarm.end()


def test_a_slow_metric_delays_no_other_service() -> None:
    swarm = Swarm()
    asked = []

    async def query(_url: str, expression: str) -> float:
        asked.append(expression)
        await asyncio.sleep(100 if expression == "slow" else 0)
        return 1

    async def story() -> None:
        await swarm.found()
        labels = {**SPEC["Labels"], "swarmd.autoscale": "prometheus=slow"}
        await post(swarm.first, "service_create", {**SPEC, "Name": "slow", "Labels": labels})
        await post(swarm.first, "service_create", SPEC)
        await asyncio.sleep(42)
        assert (asked.count("slow"), asked.count(QUERY)) == (1, 10)

    swarm.world.prometheus.query = query
    try:
        swarm.loop.run_until_complete(story())
    finally:
        swarm.end()


WINDOW_S = 30
LOW = 2
HIGH = 12


def random_load(seed: int) -> list[float]:
    """Levels from below the lower limit to above the upper one, with noise of 30 %."""
    chance = Random(seed)
    levels = chance.sample([0, 3, 5, 8, 20], 5)
    lasting = (level for level in levels for _ in range(chance.randint(WINDOW_S, 2 * WINDOW_S)))
    return [level * chance.uniform(0.7, 1.3) for level in lasting]


def slots_under(loads: list[float], seed: int) -> list[int]:
    """The wanted slots after each second of the load.  The leader dies halfway."""
    swarm = Swarm(seed)
    counts = []
    limits = {"min": LOW, "max": HIGH, "scale-down-window": f"{WINDOW_S}s"}
    labels = SPEC["Labels"] | {f"swarmd.{name}": str(value) for name, value in limits.items()}

    async def story() -> None:
        await swarm.found()
        await swarm.of_managers()
        await post(swarm.first, "service_create", {**SPEC, "Labels": labels})
        for second, load in enumerate(loads):
            if second == len(loads) // 2:
                swarm.world.kill(swarm.first)
            swarm.world.prometheus.results[QUERY] = load
            await asyncio.sleep(1)
            tasks = [task for task in swarm.second.daemon.view().tasks() if task.is_wanted]
            counts.append(len({task.slot for task in tasks}))
        assert sum(task.is_running for task in tasks) == counts[-1]

    try:
        swarm.loop.run_until_complete(story())
    finally:
        swarm.end()
    return counts


@pytest.mark.parametrize("seed", [0, 1, 2], ids=["recorded", "random-1", "random-2"])
def test_the_swarm_does_not_oscillate_or_pass_its_limits(seed: int) -> None:
    loads = random_load(seed) if seed else [int(one) / 20 for one in RECORDED.split()]
    counts = slots_under(loads + loads[-1:] * 3 * WINDOW_S, seed)
    assert LOW <= min(counts) <= max(counts) <= HIGH
    changes = [(at, b - a) for at, (a, b) in enumerate(itertools.pairwise(counts)) if a != b]
    assert {change > 0 for _, change in changes} == {True, False}, "it follows the load both ways"
    for (at, change), (later, following) in itertools.pairwise(changes):
        assert not (change > 0 > following and later - at < WINDOW_S), changes
    assert changes[-1][0] < len(counts) - WINDOW_S, "it rests under a constant load"
    assert counts[-1] == pytest.approx(min(max(loads[-1], LOW), HIGH), abs=1.5)
