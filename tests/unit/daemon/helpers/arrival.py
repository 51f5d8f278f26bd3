"""The objects of a Docker swarm, and simulated hosts that take them as a take-over sends them."""

import base64
import contextlib
from collections.abc import Iterator

import msgspec

from swarmd.client.http import Client
from swarmd.model.task import TaskState
from swarmd.sim.world import Machine
from swarmd.wire.arrival import Arrival, ArrivingNetwork, ArrivingObject, ArrivingTask
from tests.advice import Terminal, terminal
from tests.unit.daemon.swarm import Swarm


def make_id(name: str) -> str:
    return name.replace("_", "").ljust(25, "0")


SWARM_ID = make_id("swarm")


def node(name: str, role: str = "worker", availability: str = "active", **labels) -> ArrivingObject:
    spec = {"Role": role, "Availability": availability, "Labels": labels}
    return ArrivingObject(id=make_id(name), spec=spec)


def payload(name: str, data: bytes) -> ArrivingObject:
    spec = {"Name": name, "Labels": {"of": name}, "Data": base64.b64encode(data).decode()}
    return ArrivingObject(id=make_id(name), spec=spec)


def network(name: str, subnet: str, vni: int, *, is_assigned=False, **parts) -> ArrivingNetwork:
    spec = {
        "Name": name,
        "Id": make_id(name),
        "Scope": "swarm",
        "Driver": "overlay",
        "IPAM": {"Driver": "default", "Config": [{"Subnet": subnet}]},
        "Options": {"com.docker.network.driver.overlay.vxlanid_list": str(vni)},
        **parts,
    }
    return ArrivingNetwork(id=make_id(name), spec=spec, has_assigned_subnet=is_assigned)


INGRESS = network("ingress", "10.0.0.0/24", 4096, is_assigned=True, Ingress=True)


def task(slot: int, host: str, state: str = "new") -> ArrivingTask:
    return ArrivingTask(slot=slot, node_id=make_id(host), state=TaskState(state))


class Hosts:
    """Requests go to `manager`."""

    def __init__(self, user: Terminal) -> None:
        self.user = user
        self.swarm = user.swarm
        self.world = user.swarm.world
        self.manager = user.swarm.first

    @property
    def view(self):
        return self.manager.daemon.view()

    def connect(self, machine: Machine | None = None) -> Client:
        self.user.turn_to(machine or self.manager)
        return Client("unix:///simulated")

    def run(self, command: str) -> str:
        """All that a command prints.  It must succeed."""
        ran = self.user.run(self.manager, command)
        assert ran.code == 0, ran
        return ran.out + ran.err

    def found(self, spec: dict | None = None, **predecessor) -> None:
        predecessor = {"ID": SWARM_ID, "NodeID": make_id("h1"), **predecessor}
        body = {"ListenAddr": "0.0.0.0:2377", "Spec": spec or {}, "Predecessor": predecessor}
        self.connect().post("/swarm/init", body)

    def add(self, **objects) -> dict[str, str]:
        """Returns the invitations, by node id."""
        body = msgspec.json.encode(Arrival(**objects))
        return self.connect().post("/swarmd/arrival", body)["JoinTokens"]

    def join(self, machine: Machine, token: str) -> None:
        body = {
            "ListenAddr": "0.0.0.0:2377",
            "RemoteAddrs": [f"{self.manager.host.address}:2377"],
            "JoinToken": token,
        }
        self.connect(machine).post("/swarm/join", body)

    def form(self, *nodes: ArrivingObject) -> None:
        """Each host becomes the node of its name.  The arrival stays open."""
        self.found()
        tokens = self.add(nodes=nodes)
        for machine in self.world.machines[1:]:
            self.join(machine, tokens[make_id(machine.name)])
        self.add(networks=(INGRESS,))
        self.user.wait(5)

    def list_running(self) -> dict[str, str]:
        """The hosts of the running containers, by `service.slot`."""
        return {
            container.name.rpartition(".")[0]: machine.name
            for machine in self.world.live()
            for container in machine.engine.containers.values()
            if container.status == "running"
        }

    def put_rows(self, host: str, volume: str, *rows: str) -> None:
        """A volume that Docker's swarm has left on a host."""
        engine = next(machine.engine for machine in self.world.machines if machine.name == host)
        engine.volumes[volume] = engine.volume(volume, {})
        engine.directories[engine.locate(volume)] = rows

    def list_rows(self, slot: str) -> set[str]:
        """What the running containers of a slot, such as `db.1`, have in their volumes."""
        return {
            row
            for engine in (machine.engine for machine in self.world.live())
            for container in engine.containers.values()
            if container.status == "running" and container.name.startswith(f"{slot}.")
            for volume in engine.volumes_of(container.id)
            for row in engine.directories.get(engine.locate(volume), ())
            if "row" in row  # the engine also notes each start and end
        }

    def kill(self, machine: Machine) -> None:
        self.swarm.loop.call_soon(lambda: self.world.kill(machine, power=True))
        self.user.wait(1)

    def revive(self, machine: Machine) -> None:
        self.swarm.loop.call_soon(self.world.revive, machine)
        self.user.wait(5)


@contextlib.contextmanager
def start_hosts(count: int = 3, seed: int = 1) -> Iterator[Hosts]:
    """Their daemons run, and are in no swarm."""
    swarm = Swarm(seed, max(count, 3))
    del swarm.world.machines[count:]
    try:
        swarm.loop.run_until_complete(swarm.start())
        with terminal(swarm) as user:
            yield Hosts(user)
    finally:
        swarm.end()
