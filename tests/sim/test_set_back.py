"""Managers whose disks were set back: snapshots of virtual machines, or copies of state directories."""

import asyncio
import copy
from collections.abc import Sequence

import pytest

from swarmd.model.node import Role
from swarmd.sim.fakes.disk import DiskState
from swarmd.sim.world import Machine
from tests.sim.helpers.way_back import FORCE, REPLICAS, WITHIN_S, create, running
from tests.unit.daemon.swarm import Swarm

#: Nodes look for another leader for two minutes before they follow one of an earlier term.
FOLLOWED_S = 300.0


async def restart(swarm: Swarm, machines: Sequence[Machine]) -> None:
    """Their daemons, which elect a leader then."""
    for machine in machines:
        swarm.world.kill(machine)
    for machine in machines:
        swarm.world.revive(machine)
    assert await swarm.world.until(
        lambda: any(m.manager is not None and m.manager.is_leader() for m in machines), WITHIN_S
    )


def is_well(swarm: Swarm, *, is_spread: bool = True) -> bool:
    """The containers that run are those that are wanted, on all hosts."""
    daemon = swarm.first.daemon
    if daemon is None or not daemon.standing().is_manager:
        return False
    wanted = {task.id for task in daemon.view().tasks() if task.is_wanted and task.is_running}
    found = [running(machine) for machine in swarm.world.machines]
    is_exact = len(wanted) == REPLICAS and set().union(*found) == wanted
    return is_exact and (all(found) or not is_spread)


@pytest.mark.parametrize("managers", [1, 3])
def test_nodes_follow_managers_that_were_all_set_back(managers: int) -> None:
    """They led in later terms since, which nobody remembers but the workers."""
    swarm = Swarm(managers, hosts=4)

    async def story() -> None:
        await swarm.found()
        world = swarm.world
        restored = world.machines[:managers]
        for machine in world.machines[1:]:
            await swarm.join(machine, Role.MANAGER if machine in restored else Role.WORKER)
        assert await world.until(
            lambda: sum(map(swarm.is_voter, swarm.nodes())) == managers, WITHIN_S
        )
        snapshots: list[DiskState] = [copy.deepcopy(one.host.disk) for one in restored]
        for _ in range(3):
            await restart(swarm, restored)
        await create(swarm)  # not in the snapshot: its containers are nobody's then
        assert await world.until(lambda: is_well(swarm), WITHIN_S)
        for machine in restored:
            world.kill(machine)
        for machine, snapshot in zip(restored, snapshots, strict=True):
            machine.host.disk.files = snapshot.files
        await asyncio.sleep(5)
        await restart(swarm, restored)
        await create(swarm)
        # A worker may be marked down meanwhile.  It has followed once its former containers are gone.
        assert await world.until(lambda: is_well(swarm, is_spread=False), FOLLOWED_S)

    try:
        swarm.loop.run_until_complete(story())
    finally:
        swarm.end()


def test_a_manager_that_was_set_back_to_before_it_began_the_swarm_anew_does_so_again() -> None:
    """`swarmd recover`: until then the nodes take it for a manager of a former life of the swarm."""
    swarm = Swarm(1, hosts=3)

    async def story() -> None:
        await swarm.found()
        world = swarm.world
        first = swarm.first
        for machine in (swarm.second, swarm.third):
            await swarm.join(machine, Role.WORKER)
        snapshot = copy.deepcopy(first.host.disk)
        assert first.daemon is not None
        await first.daemon.init(FORCE)
        await asyncio.sleep(10)
        world.kill(first)
        first.host.disk.files = snapshot.files
        await restart(swarm, [first])
        assert first.daemon is not None
        await first.daemon.init(FORCE)
        await create(swarm)
        assert await world.until(lambda: is_well(swarm), WITHIN_S)

    try:
        swarm.loop.run_until_complete(story())
    finally:
        swarm.end()
