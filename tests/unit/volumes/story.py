"""What a user does and sees while the database of a `Scene` loses hosts."""

import json

from swarmd.model.node import NodeState
from swarmd.ports import Container
from swarmd.sim.world import Machine
from tests.advice import Terminal
from tests.unit.volumes.scene import Scene

UPDATE = "swarmd service update -d --no-resolve-image"
FENCE = "add table inet swarmd_fence"


class Story:
    """The slot may run on the workers."""

    def __init__(self, scene: Scene, user: Terminal, labels: dict[str, str]) -> None:
        self.scene = scene
        self.user = user
        self.world = scene.world
        self.home = scene.home
        self.other = scene.other
        self.complete = scene.swarm.loop.run_until_complete
        self.saved: tuple[str, ...] = ()
        self.complete(scene._begin(labels))
        self._check_data = self.world.on_act
        self.world.on_act = self._acted

    def _acted(self, machine: Machine, what: str, container: Container) -> None:
        self._check_data(machine, what, container)
        if what == "start" and container.name.startswith("db.1."):
            rivals = [
                host.name for host in self.scene.hosts() if host is not machine and host.daemon
            ]
            if rivals:
                self.world.violate(f"{container.name} starts while {rivals} run the slot")

    def run(self, command: str) -> str:
        manager = next(machine for machine in self.scene.managers if machine.daemon)
        ran = self.user.run(manager, command)
        assert ran.code == 0 or command.startswith("swarmd status"), ran
        return ran.out

    def back_up(self) -> None:
        (host,) = self.await_hosts()
        self.saved = self.scene.writes(host)
        self.run("swarmd volume backup db")
        self.user.wait(10)

    def await_hosts(self) -> list[Machine]:
        self.user.wait_until(lambda: bool(self.scene.hosts()), 120)
        return self.scene.hosts()

    def await_down(self, node_id: str) -> None:
        self.user.wait_until(lambda: self.scene.view.node(node_id).status.state is NodeState.DOWN)

    def lose(self, machine: Machine) -> None:
        node_id = machine.node_id
        self.world.kill(machine, power=True)
        self.await_down(node_id)

    def revive(self, machine: Machine) -> None:
        self.scene.swarm.loop.call_soon(self.world.revive, machine)
        self.user.wait(20)

    def check_runs_on(self, machine: Machine) -> None:
        self.complete(self.scene.runs_on(machine))
        assert self.saved
        assert set(self.saved) <= set(self.scene.writes(machine))

    def check_waits(self, seconds: float, reason: str) -> None:
        self.user.wait(seconds)
        assert self.other not in self.scene.hosts()
        problems = self.read_problems()
        assert reason in problems, problems

    def read_problems(self) -> str:
        """All but the standing warning that these swarms have one manager."""
        problems = json.loads(self.run("swarmd status --json"))
        problems = problems["Problems"] if isinstance(problems, dict) else problems
        problems = [one for one in problems if "stops if a manager fails" not in one["Title"]]
        return "\n".join(f"{problem['Title']}: {problem['Cause']}" for problem in problems)

    @staticmethod
    def has_fence(machine: Machine) -> bool:
        return any(FENCE in rules for rules in machine.host.kernel.tables.values())
