"""Managers die for good, one after the other, and workers take their places; then the dead come back.

The leader may be among them, killed, without power or behind a broken network.  All the time there is
one swarm, which accepts changes.
"""

import asyncio
from random import Random

import pytest

from swarmd.model.node import Node, NodeState, Role
from swarmd.sim.world import Machine
from tests.sim.helpers.succession import post
from tests.unit.daemon.swarm import Swarm

SETTINGS = {"swarmd.managers": "3", "swarmd.manager-grace": "10s"}
#: A death is doubted, the grace passes, a certificate is renewed, a log is caught up with.
WITHIN_S = 120.0


async def prepare(swarm: Swarm) -> None:
    """Three managers, two workers that may become managers."""
    await swarm.found()
    await swarm.of_managers()
    for machine in swarm.world.machines[3:]:
        await swarm.join(machine, Role.WORKER)
        node = swarm.node(machine)
        spec = {"Role": "worker", "Availability": "active", "Labels": {"swarmd.manager": "yes"}}
        await post(swarm.first, "node_update", spec, node.meta.version, node.id)
    assert swarm.first.daemon is not None
    cluster = swarm.first.daemon.view().cluster
    assert cluster is not None
    await post(swarm.first, "swarm_update", {"Labels": SETTINGS}, cluster.meta.version)


def voters(machine: Machine) -> dict[str, Node]:
    """By address, as this host knows them; none if it is no manager."""
    if machine.daemon is None or not machine.daemon.standing().is_manager:
        return {}
    nodes = machine.daemon.view().nodes().values()
    return {node.status.addr: node for node in nodes if Swarm.is_voter(node)}


async def lose(swarm: Swarm, machine: Machine, chance: Random) -> None:
    """For good, as far as the others can tell."""
    if chance.random() < 0.3:
        others = [one.name for one in swarm.world.machines if one is not machine]
        ways = [way for one in others for way in ((one, machine.name), (machine.name, one))]
        swarm.world.fabric.cut = {*swarm.world.fabric.cut, *ways}
    else:
        swarm.world.kill(machine, power=chance.random() < 0.5)


async def watch(swarm: Swarm, leaders: dict[int, str]) -> None:
    """Who led in which term; two in one would be a split."""
    while True:
        for machine in swarm.world.live():
            node = machine.daemon.node if machine.daemon else None
            manager = node.manager if node else None
            term = manager.raft.leading_term() if manager else None
            if term is not None:
                assert leaders.setdefault(term, machine.name) == machine.name, term
        await asyncio.sleep(0.05)


@pytest.mark.parametrize("seed", range(6))
def test_a_set_of_managers_heals_itself(seed: int) -> None:
    swarm = Swarm(seed, hosts=5)
    chance = Random(f"succession {seed}")

    async def story() -> None:
        await prepare(swarm)
        watching = asyncio.get_running_loop().create_task(watch(swarm, {}))
        staying = list(swarm.world.machines)
        for number, machine in enumerate(chance.sample(staying[:3], 2)):
            await lose(swarm, machine, chance)
            staying.remove(machine)

            def is_whole() -> bool:
                found = [voters(one) for one in staying]
                whole = [one for one in found if len(one) == 3]
                gone = {one.host.address for one in swarm.world.machines if one not in staying}
                return len(whole) >= 3 and not any(gone & one.keys() for one in whole)

            assert await swarm.world.until(is_whole, WITHIN_S), (number, machine.name)
            for one in staying:
                if voters(one):
                    name = f"{number}-{one.name}"
                    await post(one, "secret_create", {"Name": name, "Labels": {}, "Data": "eA=="})
        swarm.world.fabric.cut = set()
        for machine in swarm.world.machines:
            swarm.world.revive(machine)

        def is_one() -> bool:
            nodes = staying[0].daemon.view().nodes().values() if staying[0].daemon else ()
            managers = [one for one in swarm.world.machines if voters(one)]
            is_ready = all(node.status.state is NodeState.READY for node in nodes)
            return is_ready and managers == staying

        assert await swarm.world.until(is_one, WITHIN_S)
        assert not watching.done()
        watching.cancel()

    try:
        swarm.loop.run_until_complete(story())
    finally:
        swarm.end()
