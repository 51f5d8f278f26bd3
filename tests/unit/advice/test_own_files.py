"""Under `up`, a replica keeps the files outside its volumes whenever Compose's container would."""

import pytest

from swarmd.errors import ProgramError
from swarmd.sim.fakes.engine import SimEngine
from swarmd.sim.fakes.engine_state import OwnFiles
from swarmd.sim.world import Machine
from tests.unit.advice.conftest import Site
from tests.unit.advice.helpers.daily import list_tasks, run
from tests.unit.advice.helpers.projects import UP, write_project

pytestmark = pytest.mark.slow

FILES = ("/app/db.sqlite",)
APP = {"restart": "unless-stopped"}
#: Two tasks of this service do not fit on one node.
ALONE = APP | {"ports": [{"target": 80, "published": 8080, "mode": "host"}]}


@pytest.fixture(autouse=True)
def _enter_folder(site: Site, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(site.folder)
    monkeypatch.setenv("DOCKER_CONFIG", str(site.folder))
    for machine in site.world.machines:
        machine.engine.missed_events = 0


def deploy(site: Site, app: dict[str, object] = APP) -> None:
    write_project(app=app)
    run(site, f"{UP} --wait")
    host, container_id = find_container(site)
    host.engine.own_files[container_id] = OwnFiles(FILES)


def add_empty_node(site: Site) -> None:
    """The scheduler would prefer the new node, which has fewer tasks."""
    run(site, "swarmd service create -d --name other --replicas 2 busybox")
    site.user.wait(5)
    site.join(site.swarm.second, site.swarm.first, "worker")
    site.user.wait(5)


def find_container(site: Site) -> tuple[Machine, str]:
    def list_running() -> list[tuple[Machine, str]]:
        return [
            (host, container.id)
            for host in site.world.machines
            for container in host.engine.containers.values()
            if container.status == "running" and container.name.startswith("blog_app.")
        ]

    site.user.wait_until(lambda: len(list_running()) == 1)
    return list_running()[0]


def read_files(site: Site) -> tuple[str, ...]:
    host, container_id = find_container(site)
    return host.engine.own_files.get(container_id, OwnFiles()).names


def crash(site: Site) -> None:
    host, container_id = find_container(site)
    host.engine.exited(container_id, 1)
    site.user.wait(20)


@pytest.mark.parametrize("app", [APP, ALONE], ids=["plain", "with a host port"])
def test_restarts_stops_and_crashes_keep_the_files(site: Site, app: dict[str, object]) -> None:
    deploy(site, app)
    add_empty_node(site)
    run(site, "swarmd swarm update --task-history-limit 1")
    for commands in (["restart"], ["stop", "start"], ["stop", "up --pull never"]):
        for command in commands:
            assert "only the files in volumes" not in run(site, f"swarmd {command}")
        assert read_files(site) == FILES, commands
    crash(site)
    assert read_files(site) == FILES
    site.user.wait(5)
    (task,) = list_tasks(site, "app")
    assert "has the files that" in run(site, f"swarmd task explain {task.id}")


def test_a_crash_loop_and_a_reboot_keep_the_files(site: Site) -> None:
    deploy(site)
    site.stop(site.swarm.first, power=True)
    site.start(site.swarm.first)
    site.user.wait(20)
    assert read_files(site) == FILES
    add_empty_node(site)
    for _ in range(6):
        crash(site)
    assert read_files(site) == FILES


def test_the_files_outlast_a_task_that_could_not_start(site: Site) -> None:
    deploy(site, ALONE)
    engine = site.swarm.first.engine
    engine.list_host_ports = lambda: [8080]
    crash(site)
    assert any("starting container failed" in task.status.err for task in list_tasks(site, "app"))
    engine.list_host_ports = tuple
    assert read_files(site) == FILES


def test_a_change_gives_a_fresh_container_and_so_does_its_reversal(site: Site) -> None:
    deploy(site)
    for app in (APP | {"environment": {"A": "1"}}, APP):
        write_project(app=app)
        run(site, f"{UP} --wait")
        assert read_files(site) == ()
    deploy(site)
    run(site, f"{UP} --wait --force-recreate")
    assert read_files(site) == ()


def test_a_drained_node_keeps_no_replica_waiting(site: Site) -> None:
    deploy(site)
    add_empty_node(site)
    run(site, "swarmd stop")
    run(site, "swarmd node update --availability drain h1")
    run(site, "swarmd start")
    assert find_container(site)[0] is site.swarm.second


def test_other_services_keep_dockers_meaning(site: Site) -> None:
    deploy(site, APP | {"deploy": {"labels": {"swarmd.compose": "no"}}})
    assert "app: only the files in volumes stay" in run(site, "swarmd restart")
    assert read_files(site) == ()


def test_an_engine_that_cannot_move_the_files_is_named(
    site: Site, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def refuse(*_: object) -> None:
        raise ProgramError("the engine's storage driver is zfs, and not an overlay")

    deploy(site)
    monkeypatch.setattr(SimEngine, "inherit_files", refuse)
    assert "storage driver is zfs" in run(site, "swarmd restart")
    assert read_files(site) == ()
