"""A service's data on real hosts: who has it, and that a restore and a second join lose none.

The tests are the steps of one story, in this order.
"""

import shutil
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.real.swarm import DockerError, RealSwarm
from tools.lab.waits import stretch

pytestmark = pytest.mark.real

HOME = "swarmd.home.db.1"
#: Each start leaves a line in the volume.
WRITER = ("busybox", "sh", "-c", "echo start >>/data/starts; exec sleep 900")


@pytest.fixture(scope="module")
def swarm(hosts: RealSwarm) -> Iterator[RealSwarm]:
    """One manager and two workers, and a sticky slot on the first of these."""
    hosts.reset()
    hosts.form(managers=1)
    hosts.docker(1, "node", "update", f"--label-add={HOME}=yes", hosts.host(2))
    mount = "--mount=type=volume,source=db,target=/data,per=slot"
    create = ("service", "create", "-d", "--no-resolve-image", "--stop-grace-period=0s")
    swarmd(hosts, *create, "--name=db", mount, *WRITER)
    yield hosts
    hosts.empty()
    for number in hosts.numbers:
        hosts.docker(number, "volume", "rm", "--force", "db-1", "forgotten")


def swarmd(swarm: RealSwarm, *argv: str) -> str:
    command = [sys.executable, "-m", "swarmd", "--host", swarm.daemons[1].url, *argv]
    done = subprocess.run(
        command, capture_output=True, text=True, timeout=stretch(120), check=False
    )
    assert done.returncode == 0, done.stderr
    return done.stdout + done.stderr


def volumes(swarm: RealSwarm, *flags: str) -> set[str]:
    form = "{{.Name}} {{.Node}} {{.Size}} {{.State}}: {{.UsedBy}}"
    lines = swarmd(swarm, "volume", "ls", "--format", form, *flags).splitlines()
    return {line for line in lines if line.startswith(("db-1 ", "forgotten ", "The volumes"))}


def await_starts(swarm: RealSwarm, number: int, count: int) -> None:
    """Until the slot runs on that host, on a volume that has seen so many starts."""

    def is_so() -> bool:
        found = list(swarm.containers("db", [number]))
        read = ("cat", "/data/starts")
        return [swarm.engine_docker(number, "exec", one, *read) for one in found] == [
            "start\n" * count
        ]

    swarm.eventually(f"start {count} on host {number}", is_so)
    swarm.settled("db", 1)


def test_the_volumes_of_all_nodes_are_listed_with_size_and_user(swarm: RealSwarm) -> None:
    await_starts(swarm, 2, 1)
    swarm.engine_docker(3, "volume", "create", "forgotten")
    orphan = f"forgotten {swarm.host(3)} 0B orphan: "
    assert volumes(swarm) == {f"db-1 {swarm.host(2)} 6B in use: db.1", orphan}
    assert volumes(swarm, "--orphans", "--no-size") == {orphan.replace("0B", "N/A")}


def test_a_restore_leaves_the_slot_with_its_newest_data(swarm: RealSwarm, tmp_path: Path) -> None:
    (tmp_path / "passphrase").write_text("a long and secret passphrase")
    secret = ("--passphrase-file", str(tmp_path / "passphrase"))
    swarmd(swarm, "backup", "-o", str(tmp_path / "backup"), *secret)
    # No node may take the data, or the drain would move it.
    for place in (1, 3):
        swarm.docker(1, "node", "update", "--availability=pause", swarm.host(place))
    swarm.docker(1, "node", "update", "--availability=drain", swarm.host(2))
    swarm.eventually("it has stopped", lambda: not swarm.containers("db"))
    copy = ("run", "--rm", "--network=none", "-v", "db-1:/data", "busybox", "sh", "-c")
    swarm.engine_docker(3, *copy, "echo start >/data/starts")
    swarm.docker(1, "node", "update", f"--label-add={HOME}=yes", swarm.host(3))
    swarm.docker(1, "node", "update", f"--label-rm={HOME}", swarm.host(2))
    for place in (3, 1):
        swarm.docker(1, "node", "update", "--availability=active", swarm.host(place))
    await_starts(swarm, 3, 2)

    swarm.daemons[1].end()
    shutil.rmtree(swarm.lab.host_folder(swarm.host(1)) / "swarmd")
    swarm.start(1)
    swarmd(swarm, "restore", str(tmp_path / "backup"), *secret, "--advertise-addr", swarm.ip(1))
    await_starts(swarm, 3, 3)
    assert {
        f"db-1 {swarm.host(2)} 6B old copy: db.1",
        f"db-1 {swarm.host(3)} 18B in use: db.1",
    } <= volumes(swarm)


def test_the_slot_returns_to_its_host_after_that_has_joined_again(swarm: RealSwarm) -> None:
    old = swarm.docker(3, "info", "--format", "{{.Swarm.NodeID}}").strip()
    with pytest.raises(DockerError, match=r"swarmd volume move db\.1"):
        swarm.docker(3, "swarm", "leave")
    swarm.docker(3, "swarm", "leave", "--force")
    state = ("node", "inspect", "--format", "{{.Status.State}}", old)
    swarm.eventually("it is down", lambda: swarm.docker(1, *state) == "down\n")
    with pytest.raises(DockerError, match=r"has the data of db\.1"):
        swarm.docker(1, "node", "rm", old)
    swarm.join(3, swarm.token("worker"))
    waits = f"{swarm.host(3)} has joined again with the data of db.1"
    swarm.eventually(
        "it says so", lambda: waits in swarm.docker(1, "service", "ps", "--no-trunc", "db")
    )
    swarm.docker(1, "node", "rm", old)
    await_starts(swarm, 3, 4)
