"""Whole daemons: a database keeps its traffic while its host answers, and is never restarted."""

import json
from collections.abc import Callable, Iterator

import pytest

from swarmd.model.networking.devices import engine_name
from swarmd.model.node import NodeState, Role
from swarmd.model.settings import DEPENDS_ON
from swarmd.ports import Container
from swarmd.sim.fakes.packets import Wire, ask, published, virtual
from swarmd.sim.world import Machine
from tests.advice import Terminal, terminal
from tests.unit.daemon.swarm import Swarm

pytestmark = pytest.mark.slow

CREATE = "swarmd service create -d --no-resolve-image --network back"
ALL_PATHS = {"virtual address", "service name", "hostname", "published port", "route"}


class Story:
    """`db` runs on the worker `home`.  Its clients are on the worker `client`."""

    def __init__(self, user: Terminal, flags: str) -> None:
        self.user = user
        self.swarm = user.swarm
        self.world = user.swarm.world
        *self.managers, self.home, self.client = self.world.machines
        self.swarm.loop.run_until_complete(self._form())
        self.home_id = self.home.node_id
        self.run("swarmd network create -d overlay back")
        self.run(f"swarmd node update --label-add swarmd.home.db.1=yes {self.home.name}")
        self.run(
            f"{CREATE} --name db {flags} --hostname db-{{{{.Task.Slot}}}} -p 5432:5432 "
            "--route db.test:80 --route-http serve busybox"
        )
        self.run(f"{CREATE} --name app --constraint node.hostname=={self.client.name} busybox")
        user.wait(30)
        (self.database,) = self.list_containers(self.home, "db.1.")
        assert self.list_paths() == ALL_PATHS

    async def _form(self) -> None:
        await self.swarm.found()
        for machine in self.world.machines[1:]:
            role = Role.MANAGER if machine in self.managers else Role.WORKER
            await self.swarm.join(machine, role)

    def run(self, command: str) -> str:
        manager = next(machine for machine in self.managers if machine.daemon)
        ran = self.user.run(manager, command)
        assert ran.code == 0 or command.startswith("swarmd status"), ran
        return ran.out

    @staticmethod
    def list_containers(machine: Machine, prefix: str) -> list[Container]:
        containers = machine.engine.containers.values()
        return [c for c in containers if c.status == "running" and c.name.startswith(prefix)]

    def list_paths(self) -> set[str]:
        """The ways that lead from the client's host to the first container of the database."""
        view = next(machine for machine in self.managers if machine.daemon).daemon.view()
        back = view.networks()[view.id_by_name("network", "back")]
        ingress = next(network for network in view.networks().values() if network.is_ingress)
        kernel = self.client.host.kernel
        wire = Wire(self.world.machines)
        (app,) = self.list_containers(self.client, "app.")
        source = app.addresses[engine_name(back.id)]
        resolver = view.nodes()[self.client.node_id].address_in(back.id)
        if ask(kernel, resolver, source, "db") is None:  # a container's first query is held
            self.user.wait(1)
        (vip,) = ask(kernel, resolver, source, "db")
        addresses = {
            "virtual address": [backend.address for backend in virtual(kernel, app).get(vip, ())],
            "service name": ask(kernel, resolver, source, "tasks.db") or (),
            "hostname": ask(kernel, resolver, source, "db-1") or (),
            "published port": [backend.address for backend in published(kernel).get(5432, ())],
            "route": self.client.host.proxy.servers.get(view.service_named("db").id, {}),
        }
        return {
            path
            for path, targets in addresses.items()
            for address in targets
            if (
                found := wire.bridged(self.client, back, address)
                or wire.routed(self.client, ingress, address)
            )
            and found.id == self.database.id
        }

    def check_paths(self, paths: set[str], seconds: int) -> None:
        for second in range(seconds):
            self.user.wait(1)
            assert (second, self.list_paths()) == (second, paths)

    def read_problems(self) -> str:
        problems = json.loads(self.run("swarmd status --json"))
        return "\n".join(f"{problem['Title']}: {problem['Cause']}" for problem in problems)

    def read_replicas(self) -> str:
        return self.run("swarmd service ls --filter name=db --format {{.Replicas}}").strip()

    def find_leader(self) -> Machine:
        return next(m for m in self.managers if m.manager and m.manager.is_leader())

    def repair(self) -> None:
        self.world.fabric.cut = set()
        self.home.engine.is_hanging = False
        self.home.engine.start()
        for machine in self.world.machines:
            self.swarm.loop.call_soon(self.world.revive, machine)

    def check_is_untouched(self) -> None:
        self.user.wait(30)
        assert self.list_paths() == ALL_PATHS
        assert self.read_problems() == ""
        assert self.run("swarmd service ps -q --filter name=db.1 db").count("\n") == 1


@pytest.fixture
def story(request: pytest.FixtureRequest) -> Iterator[Story]:
    options = getattr(request, "param", {})
    swarm = Swarm(hosts=options.get("managers", 1) + 2)
    try:
        with terminal(swarm) as user:
            yield Story(user, options.get("flags", "--sticky"))
    finally:
        swarm.end()


def hang_engine(story: Story) -> None:
    story.home.engine.is_hanging = True


def stop_engine_with_live_containers(story: Story) -> None:
    story.home.engine.stop(containers_die=False)


def kill_swarmd(story: Story) -> None:
    story.world.kill(story.home)


def restart_swarmd_without_engine(story: Story) -> None:
    story.swarm.restart_and_lose_engine(story.home, lambda: hang_engine(story))


def cut_off_from_leader(story: Story) -> None:
    ends = story.find_leader().name, story.home.name
    story.world.fabric.cut = {ends, ends[::-1]}


@pytest.mark.parametrize(
    "fault",
    [
        hang_engine,
        stop_engine_with_live_containers,
        kill_swarmd,
        restart_swarmd_without_engine,
        cut_off_from_leader,
    ],
)
def test_a_spared_task_serves_throughout_an_outage(
    story: Story, fault: Callable[[Story], None]
) -> None:
    fault(story)
    story.check_paths(ALL_PATHS, 100)
    problems = story.read_problems()
    assert "h2 is down" in problems
    assert "swarmd cannot tell whether db.1 on h2 still runs" in problems
    assert story.read_replicas() == "1/1"
    story.repair()
    story.check_paths(ALL_PATHS, 30)
    story.check_is_untouched()


@pytest.mark.parametrize("fault", [hang_engine, stop_engine_with_live_containers])
def test_a_task_without_its_engine_serves_a_new_dependent_client(
    story: Story, fault: Callable[[Story], None]
) -> None:
    fault(story)
    story.user.wait(70)
    flags = f"--constraint node.hostname=={story.client.name} --label {DEPENDS_ON}=db"
    story.run(f"{CREATE} --name late {flags} busybox")
    story.user.wait(5)
    (late,) = story.list_containers(story.client, "late.")
    view = story.managers[0].daemon.view()
    back = view.networks()[view.id_by_name("network", "back")]
    address = late.addresses[engine_name(back.id)]
    assert Wire(story.world.machines).bridged(story.home, back, address) == late


@pytest.mark.parametrize("story", [{"flags": "--constraint node.hostname==h2"}], indirect=True)
def test_a_pinned_task_serves_too_and_also_without_any_leader(story: Story) -> None:
    kill_swarmd(story)
    story.check_paths(ALL_PATHS, 40)
    story.world.kill(story.managers[0])
    story.user.wait(40)
    assert published(story.client.host.kernel)[5432]
    story.repair()
    story.check_is_untouched()


def test_a_partition_stops_traffic_to_the_task_and_restarts_nothing(story: Story) -> None:
    story.swarm.cut_off(story.home)
    story.user.wait(5)
    story.check_paths(set(), 60)
    assert "db has 0 of 1 replicas: db.1 waits for h2" in story.read_problems()
    assert story.read_replicas() == "0/1"
    listed = story.run(
        "swarmd service ps --filter desired-state=running --format {{.CurrentState}} db"
    )
    assert [line.split()[0] for line in listed.splitlines()] == ["Pending"]
    story.repair()
    story.check_is_untouched()


@pytest.mark.parametrize("story", [{"managers": 3}], indirect=True)
def test_a_new_leader_notices_when_the_host_dies_too(story: Story) -> None:
    kill_swarmd(story)
    story.check_paths(ALL_PATHS, 30)
    story.world.kill(story.find_leader())
    story.check_paths(ALL_PATHS, 30)
    story.home.host.has_power = False
    story.user.wait(12)
    assert story.list_paths() == set()
    assert "neither its daemon nor its host answers" in story.read_problems()
    story.home.host.has_power = True  # it may have rebooted
    story.check_paths(set(), 20)


@pytest.mark.parametrize("story", [{"flags": "--sticky --replicas 3"}], indirect=True)
@pytest.mark.parametrize("fault", [kill_swarmd, hang_engine])
def test_other_replicas_take_the_connections_and_the_task_keeps_its_name(
    story: Story, fault: Callable[[Story], None]
) -> None:
    fault(story)
    story.user.wait(5 if fault is kill_swarmd else 70)
    story.check_paths({"hostname"}, 40)
    assert len(published(story.client.host.kernel)[5432]) == 2
    story.repair()
    story.check_is_untouched()


@pytest.mark.parametrize("story", [{"flags": "--sticky --move-after 1m"}], indirect=True)
def test_a_slot_with_a_lease_loses_its_traffic_without_the_leader(story: Story) -> None:
    """A node that hears of no move would else go on sending to the old task."""
    ends = story.find_leader().name, story.client.name
    story.world.fabric.cut = {ends, ends[::-1]}
    kill_swarmd(story)
    story.user.wait(5)
    story.check_paths(set(), 30)


def test_a_task_that_stopped_with_its_engine_is_not_said_to_serve(story: Story) -> None:
    story.home.engine.stop(containers_die=True)
    story.user.wait(10)
    assert "db has 0 of 1 replicas" in story.read_problems()
    story.user.wait(60)
    node = story.managers[0].daemon.view().nodes()[story.home_id]
    assert (node.status.state, story.read_replicas()) == (NodeState.DOWN, "0/1")
    assert "cannot tell" not in story.read_problems()
    story.repair()
    story.user.wait(30)
    assert (story.read_problems(), story.read_replicas()) == ("", "1/1")
