"""Hosts that run the latest release are upgraded one after another, under a service that runs on."""

import compileall
import subprocess
import sys
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from functools import partial
from pathlib import Path

import pytest

from swarmd import __version__
from tests.real import steady
from tests.real.neighbours import Neighbours, without_default_routes
from tests.real.swarm import SLEEP, WEB, DockerError, RealSwarm
from tests.real.upgrading import install, list_versions
from tests.real.versions import LATEST, SOURCE, unpacked

pytestmark = pytest.mark.real

CREATE = ("service", "create", "--detach", "--name")
ECHO_AND_SERVE = ("busybox", "sh", "-c", f"nc -ll -p 81 -e cat & {WEB}")


@pytest.fixture(scope="module")
def code(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The release's package, compiled once and not by each daemon."""
    folder = unpacked(LATEST / SOURCE, tmp_path_factory.mktemp("release"))
    assert compileall.compile_dir(folder, quiet=1)
    return folder


@pytest.fixture
def swarm(hosts: RealSwarm, code: Path) -> Iterator[RealSwarm]:
    """Two managers and a worker of the release."""
    hosts.reset()
    for daemon in hosts.daemons.values():
        daemon.source = code
    hosts.form(managers=2)
    hosts.eventually("two vote", lambda: "Reachable" in hosts.docker(1, "node", "ls"))
    yield hosts
    for daemon in hosts.daemons.values():
        daemon.source = None


@pytest.mark.upgrade
def test_no_request_is_lost_in_an_upgrade_with_a_step_back(swarm: RealSwarm) -> None:
    old = swarm.daemons[1].source
    swarm.docker(1, "network", "create", "--driver", "overlay", steady.NETWORK)
    options = ("--replicas=3", f"--network={steady.NETWORK}", "-p=8080:80", "-p=8081:81")
    swarm.docker(1, *CREATE, steady.SERVICE, *options, *ECHO_AND_SERVE)
    before = swarm.settled(steady.SERVICE, 3)
    started = swarm.containers(steady.SERVICE)
    steady.create_witness(swarm, 2)
    with _under_load(swarm), steady.holding(swarm, 8081, 81) as held:
        for step, (number, to) in enumerate([(2, None), (2, old), (2, None), (1, None), (3, None)]):
            _upgrade(swarm, number, to=to)
            # Both managers take changes, whichever version they run and whichever leads.
            name = f"step{step}"
            swarm.awaited("a service is made", partial(_create, swarm, 2, name))
            scale = partial(swarm.docker, 1, "service", "scale", "--detach", f"{name}=2")
            swarm.awaited("it is scaled", scale)
            swarm.settled(name, 2)
    assert [way.lost for way in held] == [()] * 4
    assert swarm.settled(steady.SERVICE, 3) == before
    assert swarm.containers(steady.SERVICE) == started
    swarm.eventually(
        "all nodes show the new version", lambda: list_versions(swarm) == {__version__}
    )


def test_an_upgraded_node_isolates_tasks_and_marks_visitors_beside_older_ones(
    swarm: RealSwarm,
) -> None:
    swarm.add_ipv6()
    neighbours = Neighbours(swarm, callers=(1, 2), server=3)
    neighbours.check_open_ways(2)
    assert neighbours.list_leaks(2), "the release has the fault"
    assert neighbours.read_visitor(2).is_private, "the release has the fault"

    def check(caller: int) -> None:
        swarm.eventually("the caller is isolated", lambda: not neighbours.list_leaks(caller))
        neighbours.check_open_ways(caller)
        swarm.eventually("visitors are not private", lambda: neighbours.read_visitor(2).is_global)

    def is_warned() -> bool:
        return "IPv6 clients at a private" in swarm.docker(2, "info", "--format={{.Warnings}}")

    _upgrade(swarm, 2)  # the caller's node, and not the server's
    check(2)
    with without_default_routes(swarm):
        swarm.eventually("the node warns", is_warned)
        assert neighbours.read_visitor(2).is_private, "the old node still gets visitors"
    _upgrade(swarm, 3)  # the server's node, and not the caller's
    check(1)
    _upgrade(swarm, 1)
    with without_default_routes(swarm):
        check(1)
        assert not is_warned()


@pytest.mark.upgrade
def test_data_moves_between_versions_and_a_backup_of_the_release_is_restored(
    swarm: RealSwarm, tmp_path: Path
) -> None:
    def run_in_task(script: str) -> str:
        (task,) = swarm.settled("db", 1)
        return swarm.engine_docker(task.place, "exec", task.container_id, "sh", "-c", script)

    password = tmp_path / "password"
    store = tmp_path / "store"
    password.write_text("only for the test of upgrades")
    store.mkdir()
    swarm.docker(1, "secret", "create", "store", str(password))
    _swarmd(swarm, 1, "swarm", "update", f"--backup-to={store}", "--backup-secret=store")
    swarm.docker(1, "node", "update", "--label-add=swarmd.home.db.1=yes", swarm.host(1))
    mount = "--mount=source=upgraded,target=/data,per=slot"
    _swarmd(swarm, 1, *CREATE, "db", "--no-resolve-image", mount, *SLEEP)
    run_in_task("echo saved > /data/row")
    _swarmd(swarm, 1, "volume", "backup", "db")
    run_in_task("echo moved > /data/row")

    _upgrade(swarm, 3)
    swarm.eventually("it is back", lambda: __version__ in list_versions(swarm))
    for number in (3, 2):
        _swarmd(swarm, 1, "volume", "move", "db.1", swarm.host(number))
        assert run_in_task("cat /data/row") == "moved\n"
    for number in (2, 1):
        _upgrade(swarm, number)
    swarm.awaited("a leader answers", partial(swarm.leader, 1))
    swarm.eventually("all are back", lambda: list_versions(swarm) == {__version__})
    _swarmd(swarm, 1, "volume", "restore", "db.1")
    assert run_in_task("cat /data/row") == "saved\n"


@contextmanager
def _under_load(swarm: RealSwarm) -> Iterator[None]:
    """A client outside asks port 8080 of every node all the time, and must get every answer."""
    urls = [f"http://{swarm.ip(number)}:8080/" for number in swarm.numbers]
    argv = ["curl", "-sSf", "--fail-early", "--max-time", "10", "--rate", "30/s", *urls * 10]
    done = threading.Event()

    def ask() -> None:
        while not done.is_set():
            swarm.lab.run(swarm.host(4), argv)

    def replicas_behind(url: str) -> int:
        once = ["curl", "-s", "--fail-early", "--max-time", "2", *[url] * 20]
        return len(set(swarm.lab.run(swarm.host(4), once, is_checked=False).split()))

    swarm.eventually("all replicas answer", lambda: all(replicas_behind(u) == 3 for u in urls))
    with ThreadPoolExecutor(1) as pool:
        asking = pool.submit(ask)
        try:
            yield
        finally:
            done.set()
        asking.result()


def _swarmd(swarm: RealSwarm, number: int, *argv: str) -> str:
    command = [sys.executable, "-m", "swarmd", "-H", swarm.daemons[number].url, *argv]
    done = subprocess.run(command, capture_output=True, text=True, timeout=90, check=False)
    if done.returncode:
        raise DockerError(done.stdout + done.stderr)
    return done.stdout + done.stderr


def _upgrade(swarm: RealSwarm, number: int, to: Path | None = None) -> None:
    """Install today's version or the one in `to`, as a package manager does it."""
    install(swarm, number, to)
    swarm.start(number)


def _create(swarm: RealSwarm, number: int, name: str) -> str:
    return swarm.docker(number, *CREATE, name, *SLEEP)
