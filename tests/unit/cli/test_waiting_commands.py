"""Every command that waits outlasts a change of leader, and a restart of the daemon that it asks."""

import threading
import traceback
from collections.abc import Iterator
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from swarmd.client.http import ApiError, Client, Response
from swarmd.client.polling import MAX_OUTAGE_S
from swarmd.sim.workloads import client as simulated
from swarmd.sim.workloads.data import set_up_backups
from swarmd.sim.world import Machine
from tests.advice import terminal
from tests.unit.advice.compose_blog import Blog
from tests.unit.advice.conftest import Site
from tests.unit.advice.helpers.projects import write_project
from tests.unit.cli.conftest import Ran
from tests.unit.daemon.swarm import Swarm

pytestmark = pytest.mark.slow

DOWN_S = 3.0
CREATE = "service create --update-monitor 1s --name"
STACK = "stack deploy --detach=false -c stack.yml shop"
LONG_CALLS = ("/pull", "/files")
#: A command, the write after which it waits, and a part of its output.  Rows build on each other, and
#: those without a write only prepare the next.
TABLES = {
    "services": [
        (f"{CREATE} web busybox", "/create", "converged"),
        ("service scale web=2", "/update", "2 out of 2"),
        ("service update --force web", "/update", "converged"),
        ("service rollback web", "/update", "converged"),
        ("service update --canary 10% --force web", "/update", "promote"),
        ("service promote web", "/promote", "converged"),
        ("service update --force web", "", ""),
        ("service abort web", "/abort", "converged"),
        ("service update -d --label-rm swarmd.canary --force web", "", ""),
        ("service pause web", "", ""),
        ("service resume web", "/resume", "converged"),
        ("service create --name job --mode replicated-job script", "/create", "job complete"),
        ("service run job", "/run", "job complete"),
    ],
    "floating address": [
        ("swarm update --floating-address 10.77.0.200", "", ""),
        ("node drain h5", "/update", "is drained"),
    ],
    "rotation": [("swarm ca --rotate", "/update", "CA certificates: 5/5 nodes")],
    "stacks": [
        (STACK, "/deploy", "is deployed"),
        ("service scale shop_web=2", "", ""),
        ("stack rollback shop 1", "/rollback", "is deployed"),
        ("stack rm --detach=false shop", "/networks/", "Removing"),
        ("up --pull never", "/deploy", "is deployed"),
        ("stop", "/stop", "db  stopped"),
        ("start", "/start", "1/1 running"),
        ("restart", "/restart", "1/1 running"),
        ("run -d --no-deps --pull never --name once db migrate", "/start", "blog_once"),
        ("secret create --generate hex -l com.docker.stack.namespace=blog blog_key", "", ""),
        ("down --volumes", "/networks/", "Removing volume"),
    ],
    "pulls": [
        ("pull", "/pull", "Pulled busybox:latest on"),
        ("up -d", "/pull", "has started"),
        ("up -d --pull always", "/pull", "Pulling busybox:latest"),
    ],
    "volumes": [
        ("node update --label-add swarmd.home.pg.1=yes h4", "", ""),
        (f"{CREATE} pg --sticky --mount src=data,dst=/d busybox", "", ""),
        ("volume backup pg", "/operations", "Saved pg.1"),
        ("volume restore pg", "/operations", "has the data of the backup"),
        ("volume move pg h5", "/operations", "is on h5 now"),
        ("volume import --replace pg ./files", "/operations", "has the imported files"),
        ("volume export pg data.tar", "/operations", "Exported"),
        ("node drain --move-data h5", "/update", "is drained"),
    ],
}


class Outage:
    """Kills the leader at the first read after a write.  Then each place that reads is refused once.

    A request in `LONG_CALLS` is itself the wait, so only that is disturbed.
    """

    def __init__(self, site: Site, write: str) -> None:
        self._site = site
        self._write = write
        self.leader = find_leader(site)
        self._has_written = False
        self._places: set[tuple[object, ...]] = set()

    def run(self, command: str) -> Ran:
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(Client, "call", self._call)
            return self._site.user.run(self.leader, f"swarmd {command}")

    def _call(self, method: str, path: str, query: Any = None, *args: Any, **more: Any) -> Response:
        if self._write in LONG_CALLS:
            if path.endswith(self._write):
                self._disturb()
        elif method != "GET":
            self._has_written |= self._write in path and "dry-run" not in (query or ())
        elif self._has_written and not path.endswith("/archive"):  # a transfer is no wait
            self._disturb()
        return self._site.user._call(method, path, query, *args, **more)

    def _disturb(self) -> None:
        site = self._site
        if not self._places:
            site.stop(self.leader)
            site.swarm.loop.call_later(DOWN_S, site.world.revive, self.leader)
        place = tuple((frame.f_code, line) for frame, line in traceback.walk_stack(None))
        if place not in self._places:
            self._places.add(place)
            raise ApiError(500, "nobody leads", "no-leader")


def find_leader(site: Site) -> Machine:
    managers = site.world.machines[:3]
    site.user.wait_until(lambda: all(m.manager and m.manager.hears_leader() for m in managers))
    return next(machine for machine in managers if machine.manager.is_leader())


@pytest.fixture
def site(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Site]:
    """Three managers without tasks, and two workers."""
    monkeypatch.setattr("tests.advice._MAX_WAIT_S", 60)
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("DOCKER_CONFIG", str(tmp_path))
    write_project(db={"volumes": ["data:/d"]})
    Path("stack.yml").write_text("services: {web: {image: busybox}}")
    Path("files").mkdir()
    Path("files/row").write_text("a row")
    swarm = Swarm(hosts=5)
    try:
        swarm.loop.run_until_complete(swarm.found())
        swarm.loop.run_until_complete(swarm.of_managers())
        with terminal(swarm) as user:
            site = Site(user, tmp_path)
            for machine in swarm.world.machines[3:]:
                machine.engine.missed_events = 0
                site.join(machine, swarm.first, "worker")
            for name in ("h1", "h2", "h3"):
                user.ok(swarm.first, f"swarmd node update --availability drain {name}")
            swarm.loop.run_until_complete(
                set_up_backups(simulated.Client(swarm.world), swarm.first)
            )
            yield site
    finally:
        swarm.end()


@pytest.mark.parametrize("table", TABLES)
def test_a_wait_outlasts_the_leader(site: Site, table: str) -> None:
    for command, write, expected in TABLES[table]:
        if not write:
            site.user.ok(find_leader(site), f"swarmd {command}")
            continue
        outage = Outage(site, write)
        ran = outage.run(command)
        assert (ran.code, expected in ran.out + ran.err) == (0, True), f"{command}: {ran}"
        assert find_leader(site) is not outage.leader, command


def test_a_look_at_a_folder_outlasts_the_leader(site: Site) -> None:
    write_project(db={"volumes": ["./files:/d:rw"]})
    site.user.ok(find_leader(site), "swarmd up -d")
    Path("files/row").write_text("another row")
    outage = Outage(site, "/files")
    ran = outage.run("up -d")
    assert (ran.code, find_leader(site) is outage.leader) == (0, False), ran


def test_a_slow_first_pull_shows_progress_and_outlasts_a_late_outage(
    site: Site, monkeypatch: pytest.MonkeyPatch
) -> None:
    post = Client.post
    errors = [ApiError(500, "nobody leads", "no-leader")]

    def pull_slowly(client: Client, path: str, body: Any = None, *args: Any) -> object:
        if path.endswith("/pull") and body["Policy"] != "never" and errors:
            site.user.wait(MAX_OUTAGE_S + 1)
            assert has_reported.wait(60)
            raise errors.pop()
        return post(client, path, body, *args)

    def say(text: str) -> None:
        if "still pulling" in text:
            has_reported.set()

    has_reported = threading.Event()
    monkeypatch.setattr("tests.advice._MAX_WAIT_S", 120)
    monkeypatch.setattr(Client, "post", pull_slowly)
    monkeypatch.setattr("swarmd.client.progress._INTERVAL_S", 0.01)
    monkeypatch.setattr("swarmd.cli.plan.project.ProjectPrinter._print_progress", staticmethod(say))
    site.user.ok(find_leader(site), "swarmd up -d")
    assert not errors


def test_a_take_over_outlasts_the_leader(site: Site, monkeypatch: pytest.MonkeyPatch) -> None:
    with monkeypatch.context() as patch:
        patch.setattr(site, "world", SimpleNamespace(machines=site.world.machines[2:]))
        patch.setattr(site, "join", lambda *_: None)
        blog = Blog(site, monkeypatch)
    outage = Outage(site, "/handover")
    ran = outage.run("up --take-over")
    assert (ran.code, find_leader(site) is outage.leader) == (0, False), ran
    blog.check_is_taken_over()
