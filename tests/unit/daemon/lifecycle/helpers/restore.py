"""The helpers of `test_restore` that other tests use too."""

import asyncio

from swarmd.sim.world import Machine
from swarmd.wire.backup import State
from tests.unit.daemon.scene import INIT
from tests.unit.daemon.swarm import WITHIN_S, Swarm


async def taken(machine: Machine) -> State:
    assert machine.daemon is not None
    return await machine.daemon.backup()


def lose_disk(swarm: Swarm, machine: Machine) -> None:
    """The host is a new one, as far as swarmd can tell."""
    swarm.world.kill(machine)
    machine.host.disk.files.clear()


async def empty(swarm: Swarm, machine: Machine) -> None:
    """Its daemon runs, and is in no swarm."""
    lose_disk(swarm, machine)
    await asyncio.sleep(1)
    swarm.world.revive(machine)
    assert await swarm.world.until(lambda: machine.is_up, WITHIN_S)


async def bring_back(machine: Machine, state: State, *, force: bool = False) -> None:
    assert machine.daemon is not None
    await machine.daemon.restore(state, INIT, force=force)
