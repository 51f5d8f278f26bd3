"""A simulated swarm whose database is on the second host, and its operator."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from swarmd.model.node import NodeState
from swarmd.model.settings import home_label
from swarmd.sim.fakes.engine_state import volume_path
from swarmd.sim.workloads.client import Client
from swarmd.sim.workloads.data import set_up_backups
from swarmd.sim.world import Machine
from tests.advice import Terminal, terminal
from tests.unit.daemon.swarm import CalmSwarm

DATA = volume_path("data")
ROW = "a committed row"


class Site:
    def __init__(self, user: Terminal, folder: Path) -> None:
        self.user = user
        self.folder = folder
        self.swarm = user.swarm
        self.world = user.swarm.world
        #: the hosts on which the database has started without its row
        self._empty_starts: list[str] = []

    def form(self, managers: int, flags: str = "--sticky") -> list[Machine]:
        first, second, _ = machines = self.world.machines
        for number, machine in enumerate(machines[1:], 2):
            self.join(machine, first, "manager" if number <= managers else "worker")
        self.user.ok(first, f"swarmd node update --label-add {home_label('db', 1)}=yes h2")
        create = f"swarmd service create -d --name db --mount src=data,dst=/d {flags} busybox"
        self.user.ok(first, create)
        self.user.wait_until(lambda: self.find_hosts() == [second])
        second.engine.directories[DATA] += (ROW,)
        self.world.on_act = self._note_start
        self.check(first, managers)
        return machines

    def _note_start(self, machine: Machine, what: str, _container: object) -> None:
        if what == "start" and ROW not in machine.engine.directories.get(DATA, ()):
            self._empty_starts.append(machine.name)

    def find_hosts(self) -> list[Machine]:
        """Where the database runs."""
        return [
            machine
            for machine in self.world.machines
            for container in machine.engine.containers.values()
            if container.status == "running"
        ]

    def check(self, manager: Machine, managers: int) -> None:
        """The swarm takes writes, has so many voters, and its database has always had its row."""

        def has_settled() -> bool:
            view = manager.daemon.view()
            voters = sum(member.is_voter for member in manager.manager.raft.status().members)
            running = [task.node_id for task in view.tasks() if task.is_wanted and task.is_running]
            hosts = [machine.node_id for machine in self.find_hosts()]
            return voters == managers and len(hosts) == 1 and running == hosts

        self.user.wait(3)
        self.user.wait_until(has_settled)
        self.user.ok(manager, f"swarmd node update --label-add checked=yes {manager.node_id}")
        assert ROW in self.find_hosts()[0].engine.directories[DATA]
        assert self._empty_starts == []

    def join_as_advised(self, machine: Machine, manager: Machine, advised: str) -> None:
        """Run the advised command on a manager, and the one that it prints on the host."""
        self.user.follow(machine, self.user.ok(manager, advised))

    def join(self, machine: Machine, manager: Machine, role: str) -> None:
        self.user.follow(machine, self.user.ok(manager, f"swarmd swarm join-token {role}"))

    def start(self, machine: Machine) -> None:
        self.swarm.loop.call_soon(self.world.revive, machine)
        self.user.wait(3)

    def stop(self, machine: Machine, *, power: bool = False) -> None:
        self.swarm.loop.call_soon(lambda: self.world.kill(machine, power=power))
        self.user.wait(0.5)

    def erase_state(self, machine: Machine) -> None:
        self.stop(machine)
        machine.host.disk.files.clear()
        self.start(machine)

    def wait_until_down(self, manager: Machine, node_id: str) -> None:
        view = manager.daemon.view
        self.user.wait_until(lambda: view().node(node_id).status.state is NodeState.DOWN, 180)

    def lose(self, machine: Machine) -> None:
        node_id = machine.node_id
        self.stop(machine, power=True)
        self.wait_until_down(self.swarm.first, node_id)

    def back_up_volume(self) -> None:
        self.swarm.loop.run_until_complete(set_up_backups(Client(self.world), self.swarm.first))
        self.user.ok(self.swarm.first, "swarmd volume backup db")

    def back_up_swarm(self, manager: Machine) -> str:
        """Returns the arguments that name the backup."""
        (self.folder / "passphrase").write_text("a passphrase that is long enough")
        file = f"{self.folder}/backup --passphrase-file {self.folder}/passphrase"
        self.user.ok(manager, f"swarmd backup -o {file}")
        return file


@pytest.fixture
def site(tmp_path: Path) -> Iterator[Site]:
    swarm = CalmSwarm()
    try:
        swarm.loop.run_until_complete(swarm.found())
        with terminal(swarm) as user:
            yield Site(user, tmp_path)
    finally:
        swarm.end()
