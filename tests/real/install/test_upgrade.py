"""Hosts that run an earlier version are upgraded one after another, under a service that runs on."""

import compileall
import subprocess
import sys
import threading
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from functools import cache, partial
from pathlib import Path

import pytest

from swarmd import __version__
from tests.real import steady
from tests.real.neighbours import Neighbours, without_default_routes
from tests.real.record_stack import level_of
from tests.real.swarm import SLEEP, WEB, DockerError, RealSwarm
from tests.real.upgrading import list_versions
from tests.real.versions import (
    FIRST,
    LATEST,
    LEVEL_8,
    LEVEL_9,
    LEVEL_10,
    PREVIOUS,
    SOURCE,
    unpacked,
    upgraded_from,
)

pytestmark = pytest.mark.real

CREATE = ("service", "create", "--detach", "--name")
SERVE = ("busybox", "sh", "-c", WEB)
ECHO_AND_SERVE = ("busybox", "sh", "-c", f"nc -ll -p 81 -e cat & {WEB}")
TOO_OLD = "swarmd too old on 1 node"
#: A step back to this level, or below, needs the commands of the manual.
LEVEL_OF_0_4 = 9
VERSIONS = [
    pytest.param(folder, id=folder.name, marks=[pytest.mark.upgrade] if folder == LATEST else [])
    for folder in upgraded_from()
]
STACK = """
services:
  web:
    image: busybox
    command: sleep 3600
    init: true
    ports: ["8081:80"]
    deploy:
      replicas: {replicas}
"""


@pytest.fixture(scope="module")
def code_of(tmp_path_factory: pytest.TempPathFactory) -> Callable[[Path], Path]:
    """A version's package, compiled once and not by each daemon."""

    @cache
    def code(version: Path) -> Path:
        folder = unpacked(version / SOURCE, tmp_path_factory.mktemp(version.name))
        assert compileall.compile_dir(folder, quiet=1)
        return folder

    return code


@pytest.fixture
def swarm(
    hosts: RealSwarm, request: pytest.FixtureRequest, code_of: Callable[[Path], Path]
) -> Iterator[RealSwarm]:
    """Two managers and a worker of the first version, or of the one that the test names."""
    hosts.reset()
    code = code_of(getattr(request, "param", FIRST))
    for daemon in hosts.daemons.values():
        daemon.source = code
    hosts.form(managers=2)
    hosts.eventually("two vote", lambda: "Reachable" in hosts.docker(1, "node", "ls"))
    yield hosts
    for daemon in hosts.daemons.values():
        daemon.source = None


@pytest.mark.parametrize("order", [(2, 1, 3), (3, 2, 1)], ids=["managers first", "worker first"])
def test_hosts_are_upgraded_one_after_another_and_no_container_notices(
    swarm: RealSwarm, order: Sequence[int]
) -> None:
    swarm.docker(1, *CREATE, "kept", "--replicas", "6", "--publish", "8080:80", *SLEEP)
    before = swarm.settled("kept", 6)
    started = swarm.containers("kept")
    for number in order:
        _upgrade(swarm, number)
        # Both managers take changes, whichever version they run and whichever leads.
        for manager in (1, 2):
            name = f"after{number}by{manager}"
            swarm.awaited("a service is made", partial(_create, swarm, manager, name))
            swarm.settled(name, 1, by=manager)
            swarm.docker(3 - manager, "service", "scale", "--detach", f"{name}=3")
            running = swarm.settled(name, 3, by=manager)
            assert {task.place for task in running} == {1, 2, 3}
        assert swarm.settled("kept", 6) == before
        assert swarm.containers("kept") == started
    swarm.eventually(
        "all nodes show the new version", lambda: list_versions(swarm) == {__version__}
    )


@pytest.mark.parametrize("swarm", VERSIONS, indirect=True)
def test_no_request_is_lost_in_an_upgrade_with_a_step_back(swarm: RealSwarm) -> None:
    old = swarm.daemons[1].source
    swarm.docker(1, "network", "create", "--driver", "overlay", steady.NETWORK)
    options = ("--replicas=3", f"--network={steady.NETWORK}", "-p=8080:80", "-p=8081:81")
    swarm.docker(1, *CREATE, steady.SERVICE, *options, *ECHO_AND_SERVE)
    before = swarm.settled(steady.SERVICE, 3)
    steady.create_witness(swarm, 2)
    with _under_load(swarm), steady.holding(swarm, 8081, 81) as held:
        for step, (number, to) in enumerate([(2, None), (2, old), (2, None), (1, None), (3, None)]):
            _upgrade(swarm, number, to=to)
            swarm.awaited("a service is made", partial(_create, swarm, 2, f"step{step}"))
            swarm.settled(f"step{step}", 1)
    assert [way.lost for way in held] == [()] * 4
    assert swarm.settled(steady.SERVICE, 3) == before


@pytest.mark.parametrize("swarm", [LATEST], indirect=True, ids=lambda folder: folder.name)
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


@pytest.mark.parametrize(
    "swarm",
    [LEVEL_8, LEVEL_9, LEVEL_10, pytest.param(LATEST, marks=pytest.mark.upgrade)],
    indirect=True,
    ids=lambda folder: folder.name,
)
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


def test_what_a_later_version_brought_waits_for_the_nodes_that_know_it(
    swarm: RealSwarm, tmp_path: Path
) -> None:
    for number in (2, 1):
        _upgrade(swarm, number)
    content = tmp_path / "site"
    content.write_text("hello")
    argv = ("config", "create", "site", str(content))
    swarm.awaited("all managers know configs", partial(swarm.docker, 1, *argv))
    swarm.docker(1, *CREATE, "reader", "--mode", "global", "--config", "site", *SLEEP)
    assert {task.place for task in swarm.settled("reader", 2)} == {1, 2}
    form = ("--format", "{{.Error}}")
    assert TOO_OLD in swarm.docker(1, "service", "ps", "--no-trunc", *form, "reader")
    unlisted = f"The volumes of {swarm.host(3)} are not listed: its swarmd is too old"
    assert unlisted in _swarmd(swarm, 1, "volume", "ls", "--no-size")
    # A swarm of the first version gets locks with its managers, and another root with its last node.
    assert "SWMKEY-1-" in swarm.docker(1, "swarm", "update", "--autolock")
    rotate = ("swarm", "ca", "--rotate", "--quiet")
    with pytest.raises(DockerError, match=f"too old for another root.*: {swarm.host(3)}\\."):
        swarm.docker(1, *rotate)
    _upgrade(swarm, 3)
    assert {task.place for task in swarm.settled("reader", 3)} == {1, 2, 3}
    old = swarm.docker(1, "swarm", "ca")
    swarm.awaited("all nodes know rotations", partial(swarm.docker, 1, *rotate))
    assert swarm.docker(1, "swarm", "ca") != old


@pytest.mark.parametrize("swarm", [PREVIOUS], indirect=True, ids=["level 5"])
def test_hosts_can_be_downgraded_until_the_last_manager_is_upgraded(
    swarm: RealSwarm, tmp_path: Path
) -> None:
    old = swarm.daemons[1].source
    file = tmp_path / "stack.yml"
    swarm.docker(1, "swarm", "update", "--snapshot-interval", "10")
    swarm.docker(1, *CREATE, "kept", "--replicas", "3", "--publish", "8080:80", *SERVE)
    before = swarm.settled("kept", 3)
    started = swarm.containers("kept")

    def deploy(*, leader: int, replicas: int) -> None:
        """With today's CLI, through the follower."""
        swarm.awaited("it leads", partial(_lead, swarm, leader))
        file.write_text(STACK.format(replicas=replicas))
        argv = ("--resolve-image=never", "-c", str(file), "shop")
        assert "shop_web" in _swarmd(swarm, 3 - leader, "stack", "plan", *argv, status=2)
        assert "not saved" not in _swarmd(swarm, 3 - leader, "stack", "deploy", *argv)
        swarm.settled("shop_web", replicas)
        assert (swarm.settled("kept", 3), swarm.containers("kept")) == (before, started)
        assert all(swarm.answers(1, swarm.ip(number), 8080) for number in swarm.numbers)

    for number in (3, 2):
        _upgrade(swarm, number)
    deploy(leader=1, replicas=1)
    assert "upgrade" in _swarmd(swarm, 2, "history", status=1)
    search = ("service", "logs", "--grep=x", "kept")
    assert "--grep needs swarmd 0.3" in _swarmd(swarm, 2, *search, status=1)
    deploy(leader=2, replicas=3)
    assert "runs an older swarmd" in _swarmd(swarm, 2, *search, status=1)
    _swarmd(swarm, 2, "service", "logs", "--since=1h", "kept")
    assert "Upgrade" in _swarmd(swarm, 2, "history", status=1)
    for number in (2, 3):
        _upgrade(swarm, number, to=old)
    deploy(leader=2, replicas=2)
    for number in (2, 1):
        _upgrade(swarm, number)
    swarm.awaited("the level rises", partial(_swarmd, swarm, 1, "history"))
    deploy(leader=1, replicas=4)
    assert "shop_web" in _swarmd(swarm, 2, "history")


@pytest.mark.parametrize("swarm", [PREVIOUS], indirect=True, ids=["level 5"])
def test_no_older_node_ignores_a_ports_address_a_route_a_probe_or_a_canary(
    swarm: RealSwarm,
) -> None:
    mesh = (*CREATE, "mesh", "--replicas=3", "-p", "127.0.0.1:8080:80", *SERVE)
    too_old = f"too old for ports with an address: {swarm.host(1)}."
    assert "cannot limit a port" in _swarmd(swarm, 1, *mesh, status=1)
    newer = ("--route=shop.test:80", "--ready=tcp://:80", "--canary=10%")
    commands = [(*CREATE, "newer", flag, *SERVE) for flag in newer]
    assert all("has no routes" in _swarmd(swarm, 1, *one, status=1) for one in commands)
    _upgrade(swarm, 2)
    swarm.awaited("it leads", partial(_lead, swarm, 1))
    assert all("too old for routes" in _swarmd(swarm, 2, *one, status=1) for one in commands)
    for leader in (1, 2):
        swarm.awaited("it leads", partial(_lead, swarm, leader))
        # The second is named too, until the leader has recorded its upgrade.
        swarm.eventually(
            "the first is named", lambda: too_old in _swarmd(swarm, 2, *mesh, status=1)
        )
    _upgrade(swarm, 1)
    swarm.awaited("the level rises", partial(_swarmd, swarm, 1, *mesh))
    host = "mode=host,host_ip=127.0.0.1,published=8081,target=80"
    _swarmd(swarm, 1, *CREATE, "host", "--mode=global", "-p", host, *SERVE)
    swarm.docker(1, *CREATE, "open", "-p", "8082:80", *SERVE)
    assert {task.place for task in swarm.settled("host", 2)} == {1, 2}
    swarm.settled("mesh", 3)
    for number, port in ((1, 8080), (1, 8081), (3, 8082)):
        swarm.eventually("it answers", partial(swarm.answers, number, "127.0.0.1", port))
    for port in (8080, 8081):
        assert not any(swarm.answers(4, swarm.ip(number), port) for number in swarm.numbers)
        assert not swarm.answers(3, "127.0.0.1", port)
    _upgrade(swarm, 3)
    for port in (8080, 8081):
        swarm.eventually("it answers", partial(swarm.answers, 3, "127.0.0.1", port))


def _lead(swarm: RealSwarm, number: int) -> int:
    if swarm.leader(number) != number:
        _swarmd(swarm, number, "swarm", "transfer-leadership", swarm.host(number))
    return number


def _swarmd(swarm: RealSwarm, number: int, *argv: str, status: int = 0) -> str:
    command = [sys.executable, "-m", "swarmd", "-H", swarm.daemons[number].url, *argv]
    done = subprocess.run(command, capture_output=True, text=True, timeout=90, check=False)
    if done.returncode != status:
        raise DockerError(done.stdout + done.stderr)
    return done.stdout + done.stderr


def _upgrade(swarm: RealSwarm, number: int, to: Path | None = None) -> None:
    """Install today's version or the one in `to`, as a package manager does it."""
    swarm.daemons[number].end()
    if to is not None and level_of(to) <= LEVEL_OF_0_4:
        swarm.lab.run(swarm.host(number), ["sh", "-ec", _step_back()])
    swarm.daemons[number].source = to
    swarm.start(number)


def _step_back() -> str:
    """The commands that the manual asks for."""
    manual = (Path(__file__).parents[3] / "docs/reference/upgrading.md").read_text()
    return manual.partition("**To 0.4.0 or earlier**")[2].split("\n\n")[1]


def _create(swarm: RealSwarm, number: int, name: str) -> str:
    return swarm.docker(number, *CREATE, name, *SLEEP)
