"""Whole daemons run a scheduled job once per due time, while leaders die around those times."""

import asyncio

import pytest

from swarmd.model.spec import SECOND
from tests.sim.helpers.succession import post
from tests.unit.daemon.swarm import Swarm

SPEC = {
    "Name": "report",
    # With `allow`, an active run would not hide a second one.
    "Labels": {"swarmd.schedule": "* * * * *", "swarmd.concurrency": "allow"},
    "Mode": {"ReplicatedJob": {}},
    "TaskTemplate": {"ContainerSpec": {"Image": "busybox"}},
}
#: Seconds from a due time to the leader's death: before, during and after the run's commit.
DEATHS = (-0.3, 0.001, 0.004, 0.012, 0.5)


@pytest.mark.parametrize("death", DEATHS)
def test_a_schedule_runs_exactly_once(death: float) -> None:
    swarm = Swarm()
    world = swarm.world
    acts = []
    world.on_act = lambda _machine, what, _container: acts.append(what)
    clock = swarm.first.host.clock
    offset = (50 - clock.wall() / SECOND) % 60
    for machine in world.machines:
        machine.host.clock.set_wall(offset)

    async def story() -> None:
        await swarm.found()
        await swarm.of_managers()
        await post(swarm.first, "service_create", SPEC)
        await asyncio.sleep((death - clock.wall() / SECOND) % 60)
        for _ in range(2):  # its successor dies too, in the same minute
            (leader,) = (one for one in world.machines if one.manager.leading)
            world.kill(leader)
            await asyncio.sleep(2)
            world.start(leader)
            await asyncio.sleep(4)
        (service,) = leader.daemon.view().services().values()
        assert (service.job.iteration, acts.count("start")) == (1, 1)
        assert not world.violations

    try:
        swarm.loop.run_until_complete(story())
    finally:
        swarm.end()
