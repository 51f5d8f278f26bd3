"""Swarms that lose the majority of their managers, each in its own way, and are begun anew.

Managers that were held to be lost come back whenever they like, the survivor crashes on the way, and
in the end there is one swarm: each host takes part in it, and runs what it should.
"""

import asyncio
from random import Random

import pytest

from swarmd.errors import BadRequestError, SwarmError
from swarmd.model.node import NodeState, Role
from tests.sim.helpers.way_back import FORCE, REPLICAS, WITHIN_S, create, running
from tests.unit.daemon.swarm import Swarm


def unwell(swarm: Swarm) -> str:
    """What is not as it should be in the end; empty if all is well."""
    survivor = swarm.first
    if survivor.daemon is None or not survivor.daemon.standing().is_manager:
        return f"the survivor is {survivor.daemon and survivor.daemon.standing()}"
    view = survivor.daemon.view()
    for node in view.nodes().values():
        is_own = node.status.addr == survivor.host.address
        if node.status.state is not NodeState.READY or (node.member is not None) is not is_own:
            return f"{node}"
    for machine in swarm.world.machines:
        node_now = machine.daemon.node if machine.daemon else None
        role = node_now.identity.role if node_now else None
        if role is not (Role.MANAGER if machine is survivor else Role.WORKER):
            return f"{machine.name} is a {role}"
    wanted = {task.id for task in view.tasks() if task.is_wanted and task.is_running}
    found = set().union(*map(running, swarm.world.machines))
    if len(wanted) != REPLICAS or found != wanted:
        return f"{len(wanted)} tasks run, and {len(found)} containers"
    return ""


async def lose(swarm: Swarm, chance: Random) -> None:
    """Off, killed, or alive behind a broken network: the survivor cannot tell."""
    world = swarm.world
    others = (swarm.second, swarm.third)
    if chance.random() < 0.4:
        swarm.cut_off(swarm.first)
        return
    for machine in others:
        world.kill(machine, power=chance.random() < 0.5)
        await asyncio.sleep(chance.uniform(0, 2))


async def come_back(swarm: Swarm, chance: Random) -> None:
    for machine in chance.sample((swarm.second, swarm.third), 2):
        await asyncio.sleep(chance.uniform(0, 40))
        swarm.world.revive(machine)
    swarm.world.fabric.cut = set()


async def force(swarm: Swarm, chance: Random) -> bool:
    """Until it is done; the daemon may crash on the way.  False if the swarm was not lost."""
    first = swarm.first
    world = swarm.world
    crash_at = world.loop.now + chance.uniform(0, 15) if chance.random() < 0.5 else None
    while True:
        assert first.daemon is not None
        forcing = asyncio.get_running_loop().create_task(first.daemon.init(FORCE))
        while not forcing.done():
            await asyncio.sleep(0.01)
            if crash_at is not None and world.loop.now >= crash_at:
                crash_at = None
                world.kill(first)
                forcing.cancel()
                await asyncio.sleep(1)
                world.revive(first)
                await world.until(lambda: first.is_up, 10)
        try:
            await forcing
        except BadRequestError:
            return False
        except SwarmError, asyncio.CancelledError:
            await asyncio.sleep(1)
        else:
            return True


def run(seed: int) -> str:
    """What is wrong in the end."""
    swarm = Swarm(seed, hosts=5)
    chance = Random(f"way back {seed}")

    async def story() -> str:
        await swarm.found()
        await swarm.of_managers()
        for machine in swarm.world.machines[3:]:
            await swarm.join(machine, Role.WORKER)
        await create(swarm)
        assert await swarm.world.until(
            lambda: sum(map(len, map(running, swarm.world.machines))) == REPLICAS, WITHIN_S
        )
        await lose(swarm, chance)
        async with asyncio.TaskGroup() as group:
            group.create_task(come_back(swarm, chance))
            is_anew = await force(swarm, chance)
        if not is_anew:
            return ""
        await swarm.world.until(lambda: not unwell(swarm), WITHIN_S)
        return unwell(swarm)

    try:
        return swarm.loop.run_until_complete(story())
    finally:
        swarm.end()


@pytest.mark.parametrize("seed", range(6))
def test_a_swarm_that_was_lost_is_one_again(seed: int) -> None:
    assert run(seed) == ""
