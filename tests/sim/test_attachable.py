"""Standalone containers in an attachable network, through partitions and restarts."""

import asyncio
import json
from random import Random

import pytest

from swarmd.api.message import Request
from swarmd.model.network import Network
from swarmd.model.node import Role
from swarmd.ports import Container, ContainerEnd
from swarmd.sim.packets import Wire, ask
from swarmd.sim.world import Machine
from swarmd.store.find import find_network
from tests.unit.daemon.swarm import API, Swarm

#: The simulated engine drops some events, and a node lists its containers every half minute.
WITHIN_S = 40.0
FAULTS = ("outbound cut", "inbound cut", "cut both ways", "restart")


class Containers:
    """What a user has started, and what every node should know of it."""

    def __init__(self, swarm: Swarm, network: Network) -> None:
        self.network, self.wire = network, Wire(swarm.world.machines)
        #: name → host, container id, address, resolver
        self.running: dict[str, tuple[Machine, str, str, str]] = {}
        self.removed: dict[str, str] = {}

    async def run(self, machine: Machine, name: str) -> None:
        """The steps of `docker run --network`."""
        assert machine.daemon is not None
        assert machine.daemon.node is not None
        plain, engine = machine.daemon.node.planes.plain, machine.engine
        attached = await plain.attach(self.network.id)
        networks = await plain.endpoints(attached.id, [self.network.id])
        (end,) = networks.endpoints
        container = Container(
            id=engine.new_id(),
            name=name,
            labels={},
            status="created",
            image="busybox",
            addresses={end.network: end.addresses[0]},
            ends={end.network: ContainerEnd(address=end.addresses[0], mac=end.mac)},
            name_servers=(networks.resolver,),
        )
        engine.sources[container.id] = ()
        engine.started(container)
        plain.release(attached.id)
        self.running[name] = machine, container.id, end.addresses[0], networks.resolver

    def remove(self, name: str) -> None:
        """On the engine's own socket."""
        machine, container_id, self.removed[name], _ = self.running.pop(name)
        machine.engine.lose(container_id)

    def problem(self) -> str:
        for asker, (machine, _, source, resolver) in self.running.items():
            for name, (_, container_id, address, _) in self.running.items():
                if ask(machine.host.kernel, resolver, source, name) != (address,):
                    return f"{asker} does not resolve {name}"
                reached = self.wire.bridged(machine, self.network, address)
                if reached is None or reached.id != container_id:
                    return f"{asker} does not reach {name}"
            for name, address in self.removed.items():
                has_entry = any(address == known for _, known in machine.host.kernel.neighbours)
                if has_entry or ask(machine.host.kernel, resolver, source, name):
                    return f"{asker} still knows {name}"
        return ""


async def attachable_network(swarm: Swarm) -> Network:
    await swarm.found()
    for machine in (swarm.second, swarm.third):
        await swarm.join(machine, Role.WORKER)
    request = Request(
        method="POST",
        target="/networks/create",
        version=API,
        headers={"content-type": "application/json"},
        body=json.dumps({"Name": "back", "Attachable": True}).encode(),
    )
    daemon = swarm.first.daemon
    assert daemon is not None
    await daemon.nouns.networks.create(request)
    assert await swarm.world.until(lambda: find_network(daemon.view(), "back").vni > 0, WITHIN_S)
    return find_network(daemon.view(), "back")


async def story(swarm: Swarm, fault: str, chance: Random) -> None:
    world, victim = swarm.world, swarm.third
    containers = Containers(swarm, await attachable_network(swarm))
    for number, machine in enumerate(world.machines * 2):
        await containers.run(machine, f"c{number}")
    assert await world.until(lambda: not containers.problem(), WITHIN_S), containers.problem()
    outbound = {(victim.name, other.name) for other in (swarm.first, swarm.second)}
    inbound = {(target, source) for source, target in outbound}
    if fault == "restart":
        world.kill(victim)
    else:
        world.fabric.cut = (outbound, inbound, outbound | inbound)[FAULTS.index(fault)]
    containers.remove("c1")
    containers.remove("c2")
    await containers.run(swarm.second, "late")
    await asyncio.sleep(chance.uniform(1, 40))
    assert containers.problem()
    world.fabric.cut = set()
    world.revive(victim)
    assert await world.until(lambda: not containers.problem(), WITHIN_S), containers.problem()


@pytest.mark.parametrize("seed", range(2))
@pytest.mark.parametrize("fault", FAULTS)
def test_changes_on_both_sides_of_a_fault_reach_every_node(fault: str, seed: int) -> None:
    swarm = Swarm(seed, hosts=3)
    try:
        swarm.loop.run_until_complete(story(swarm, fault, Random(seed)))
    finally:
        swarm.end()
