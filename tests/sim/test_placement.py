"""Whole daemons place tasks by the load that their hosts measure."""

import asyncio
from collections import Counter

import pytest

from swarmd.explain.task import explain_task
from swarmd.ports import Reading
from swarmd.sim.fakes.meters import IdleMeters
from tests.sim.helpers.succession import post
from tests.unit.daemon.swarm import Swarm

SPEC = {
    "Name": "web",
    "Labels": {"swarmd.strategy": "least-load"},
    "Mode": {"Replicated": {"Replicas": 6}},
    "TaskTemplate": {"ContainerSpec": {"Image": "busybox"}},
}


def test_tasks_avoid_a_busy_node_and_share_the_idle_ones(monkeypatch: pytest.MonkeyPatch) -> None:
    busy = IdleMeters()
    monkeypatch.setattr(busy, "host", lambda: Reading(memory_bytes=6 << 30))
    monkeypatch.setattr("swarmd.sim.world.IdleMeters", [IdleMeters(), busy, IdleMeters()].pop)
    swarm = Swarm()

    async def story() -> None:
        await swarm.found()
        await swarm.of_managers()
        await asyncio.sleep(12)
        await post(swarm.first, "service_create", SPEC)
        await asyncio.sleep(0.5)
        view = swarm.first.daemon.view()
        hosts = Counter(explain_task(view, task).hostname for task in view.tasks())
        assert hosts == {"h1": 3, "h3": 3}

    try:
        swarm.loop.run_until_complete(story())
    finally:
        swarm.end()
