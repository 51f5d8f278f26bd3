"""Locks, unlock keys and roots change while daemons are killed at any moment: all is well in the end."""

import asyncio
import contextlib
import random

import pytest

from swarmd.ca.locks import parse_unlock_key
from swarmd.errors import SwarmError, WrongKeyError
from swarmd.model.node import NodeState, Role
from swarmd.sim.world import Machine
from tests.unit.daemon.asking import key_of, lock, rotate
from tests.unit.daemon.swarm import Swarm

SETTLED_S = 180.0


class Operator:
    """Changes the swarm, remembers every key that was shown, and unlocks what asks for one."""

    def __init__(self, swarm: Swarm, seed: int) -> None:
        self.swarm = swarm
        self.random = random.Random(seed)
        self.keys: set[str] = set()

    async def change(self) -> None:
        """One command, at a manager that answers; it may be lost with it."""
        for machine in self.random.sample(self.swarm.world.live(), len(self.swarm.world.live())):
            daemon = machine.daemon
            if daemon is None or not daemon.standing().is_manager:
                continue
            with contextlib.suppress(SwarmError, TimeoutError):
                async with asyncio.timeout(25):
                    choice = self.random.random()
                    if choice < 0.3:
                        await rotate(daemon)
                    else:
                        await lock(daemon, is_on=choice < 0.8, rotates=choice < 0.5)
                    return

    async def watch(self) -> None:
        """Unlock every manager that waits for a key, with one of those that were shown."""
        while True:
            await asyncio.sleep(0.2)
            for machine in self.swarm.world.live():
                daemon = machine.daemon
                if daemon is None or not machine.is_up:
                    continue
                with contextlib.suppress(SwarmError, TimeoutError):
                    if daemon.standing().is_manager:
                        async with asyncio.timeout(1):
                            self.keys.add(await key_of(daemon))
                if daemon.standing().state == "locked":
                    await self._unlock(machine)

    async def _unlock(self, machine: Machine) -> None:
        assert machine.daemon is not None
        for key in sorted(self.keys - {""}):
            with contextlib.suppress(WrongKeyError):
                await machine.daemon.unlock(parse_unlock_key(key))
                return

    async def kill(self) -> None:
        """A daemon ends, and begins again in a while."""
        machine = self.random.choice(self.swarm.world.machines)
        self.swarm.world.kill(machine)
        await asyncio.sleep(self.random.uniform(0.1, 6))
        self.swarm.world.revive(machine)


@pytest.mark.parametrize("seed", range(4))
def test_all_nodes_are_back_and_agree(seed: int) -> None:
    swarm = Swarm(seed, hosts=4)
    operator = Operator(swarm, seed)

    async def story() -> None:
        await swarm.found()
        await swarm.of_managers()
        await swarm.join(swarm.world.machines[3], Role.WORKER)
        watching = asyncio.get_running_loop().create_task(operator.watch())
        for _ in range(12):
            await operator.change()
            await asyncio.sleep(operator.random.choice((0, 0.01, 0.1, 0.5, 2)))
            await operator.kill()
        assert await swarm.world.until(lambda: _is_well(swarm), SETTLED_S), _why(swarm)
        watching.cancel()

    try:
        swarm.loop.run_until_complete(story())
    finally:
        swarm.end()


def _is_well(swarm: Swarm) -> bool:
    return not _why(swarm)


def _why(swarm: Swarm) -> list[str]:
    """What is not as it must be."""
    wrong = []
    for machine in swarm.world.machines:
        daemon = machine.daemon
        if daemon is None or daemon.node is None or daemon.standing().state != "active":
            wrong.append(f"{machine.name} is {daemon and daemon.standing()}")
            continue
        if machine is swarm.world.machines[3]:
            continue
        cluster = None
        own = daemon.node.identity
        with contextlib.suppress(SwarmError):
            cluster = daemon.view().cluster
        if cluster is None:
            wrong.append(f"{machine.name} knows nothing yet")
            continue
        if cluster.rotation is not None:
            wrong.append(f"{machine.name}: a rotation is not over")
        if (own.lock, own.trusted, own.former_raft_key) != (cluster.lock, cluster.trusted, b""):
            wrong.append(f"{machine.name} lags: {own.lock}, {cluster.lock}")
        states = {node.status.state for node in daemon.view().nodes().values()}
        if states != {NodeState.READY}:
            wrong.append(f"{machine.name} sees {states}")
    return wrong
