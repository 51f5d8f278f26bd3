"""Standalone containers in an attachable network, through partitions and restarts."""

import asyncio
import contextlib
import json
from random import Random

import pytest

from swarmd.api.message import Request
from swarmd.errors import SwarmError
from swarmd.model.network import Network
from swarmd.model.node import Role
from swarmd.ports import Container, ContainerEnd
from swarmd.sim.checks.reaching import unreached
from swarmd.sim.fakes.packets import Wire, ask, virtual
from swarmd.sim.faults import Faults
from swarmd.sim.workloads.client import Client
from swarmd.sim.world import Machine
from swarmd.store.find import find_network
from swarmd.store.view import View
from swarmd.wire.task_networks import TaskNetworks
from tests.unit.daemon.swarm import API, Swarm

#: The simulated engine drops some events, and a node lists its containers every half minute.
WITHIN_S = 40.0
FAULTS = ("outbound cut", "inbound cut", "cut both ways", "restart")
RANDOM_FAULTS = ("cut", "cut-one-way", "kill", "power", "engine-away")


class Containers:
    """What a user has started, and what every node should know of it."""

    def __init__(self, swarm: Swarm, network: Network) -> None:
        self.network = network
        self.wire = Wire(swarm.world.machines)
        #: name → host, container id, address, resolver
        self.running: dict[str, tuple[Machine, str, str, str]] = {}
        self.removed: dict[str, str] = {}

    async def run(self, machine: Machine, name: str) -> None:
        """The steps of `docker run --network`."""
        assert machine.daemon is not None
        assert machine.daemon.node is not None
        plain = machine.daemon.node.planes.standalone
        attached = await plain.attach(self.network.id)
        try:
            self._start(machine, name, await plain.endpoints(attached.id, [self.network.id]))
        finally:
            plain.release(attached.id)

    def _start(self, machine: Machine, name: str, networks: TaskNetworks) -> None:
        engine = machine.engine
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
        self.running[name] = machine, container.id, end.addresses[0], networks.resolver

    def remove(self, name: str) -> None:
        """On the engine's own socket."""
        machine, container_id, self.removed[name], _ = self.running.pop(name)
        machine.engine.lose(container_id)

    def restart(self) -> None:
        """What the engines do for `--restart always`, with or without swarmd."""
        for machine, container_id, _, _ in self.running.values():
            container = machine.engine.containers[container_id]
            if machine.engine.is_up and container.status != "running":
                machine.engine.started(container)

    def problem_with(self, view: View) -> str:
        """Compares with the managers' records, and with the tasks of the only service."""
        recorded = [a.addresses[0] for c in view.containers().values() for a in c.attachments]
        if sorted(recorded) != sorted(address for _, _, address, _ in self.running.values()):
            return f"the managers have recorded {recorded}"
        (service,) = view.services().values()
        vip = service.virtual_ips[0].address
        tasks = [t for t in view.tasks_of(service.id).values() if t.is_running and t.is_wanted]
        if len(tasks) != view.spec(service).slots:
            return f"{len(tasks)} tasks run"
        for name, (machine, container_id, source, resolver) in self.running.items():
            kernel = machine.host.kernel
            if ask(kernel, resolver, source, service.name) != (vip,):
                return f"{name} does not resolve the service"
            backends = virtual(kernel, machine.engine.containers[container_id]).get(vip, [])
            if {b.address for b in backends} != {t.attachments[0].addresses[0] for t in tasks}:
                return f"{name} has the backends {backends}"
        return ""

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


async def attachable_network(swarm: Swarm, *, managers: int = 1) -> Network:
    await swarm.found()
    for position, machine in enumerate(swarm.world.machines[1:], start=1):
        await swarm.join(machine, Role.MANAGER if position < managers else Role.WORKER)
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
    world = swarm.world
    victim = swarm.third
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


async def churn(containers: Containers, machines: list[Machine], chance: Random) -> None:
    """Runs and removes containers.  A `docker run` may fail, or end with its daemon."""

    async def run(machine: Machine, name: str) -> None:
        with contextlib.suppress(SwarmError):
            await containers.run(machine, name)

    for number in range(30):
        await asyncio.sleep(chance.uniform(0.1, 2))
        containers.restart()
        machine = chance.choice(machines)
        if len(containers.running) > 3 and chance.random() < 0.4:
            containers.remove(chance.choice(list(containers.running)))
        elif machine.host.process and machine.node_id and machine.engine.is_up:
            machine.host.process.spawn(run(machine, f"c{number}"))


async def random_story(swarm: Swarm, chance: Random) -> None:
    world = swarm.world
    containers = Containers(swarm, await attachable_network(swarm, managers=3))
    template = {"ContainerSpec": {"Image": "busybox"}, "Networks": [{"Target": "back"}]}
    spec = {"Name": "web", "TaskTemplate": template, "Mode": {"Replicated": {"Replicas": 2}}}
    await Client(world).write("service_create", "POST", "", json.dumps(spec).encode(), swarm.first)
    for machine in world.machines:
        await containers.run(machine, f"on-{machine.name}")
    faults = Faults(world, RANDOM_FAULTS)

    async def inject() -> None:
        while not users.done():
            await asyncio.sleep(chance.uniform(1, 6))
            await faults.once()

    async with asyncio.TaskGroup() as group:
        users = group.create_task(churn(containers, world.machines, chance))
        group.create_task(inject())
        group.create_task(inject())
    containers.restart()

    def problem() -> str:
        view = swarm.first.manager.store.glance() if swarm.first.manager else None
        if view is None:
            return "the first manager has no state"
        return (
            containers.problem() or containers.problem_with(view) or unreached(view, world.machines)
        )

    assert await world.until(lambda: not problem(), WITHIN_S), problem()
    assert not swarm.loop.unhandled


@pytest.mark.parametrize("seed", range(2))
def test_containers_and_tasks_converge_after_overlapping_faults_on_any_node(seed: int) -> None:
    swarm = Swarm(seed, hosts=4)
    try:
        swarm.loop.run_until_complete(random_story(swarm, Random(seed)))
    finally:
        swarm.end()
