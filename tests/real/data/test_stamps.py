"""Sequences of `tests/sim/commands` on real engines, whose prunes the simulator only imitates.

The tests are the steps of one story, in this order.
"""

import contextlib
import json
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import docker
import pytest

from tests.advice import find_commands
from tests.real.swarm import DockerError, RealSwarm
from tools.lab.waits import stretch

pytestmark = pytest.mark.real

VOLUME = "blog_data"
UP = "up -d --pull never --remove-orphans"


class Blog:
    def __init__(self, swarm: RealSwarm, folder: Path) -> None:
        self.swarm = swarm
        self.folder = folder

    def write(self, name: str) -> None:
        """Each start leaves a line in the volume."""
        service = {
            "image": "busybox",
            "command": ["sh", "-c", "echo start >>/data/rows; exec sleep 900"],
            "volumes": ["data:/data"],
            "stop_grace_period": "0s",
            "deploy": {"placement": {"constraints": ["node.role==worker"]}},
        }
        project = {"name": "blog", "services": {name: service}, "volumes": {"data": {}}}
        (self.folder / "compose.yaml").write_text(json.dumps(project))

    def run(self, command: str, code: int = 0) -> str:
        argv = [
            sys.executable,
            "-m",
            "swarmd",
            "--host",
            self.swarm.daemons[1].url,
            *command.split(),
        ]
        done = subprocess.run(
            argv, cwd=self.folder, capture_output=True, text=True, timeout=stretch(120), check=False
        )
        assert done.returncode == code, done
        return done.stdout + done.stderr

    def await_starts(self, service: str, number: int, count: int) -> None:
        def has_rows() -> bool:
            containers = self.swarm.containers(f"blog_{service}", [number])
            read = ("cat", "/data/rows")
            return [self.swarm.engine_docker(number, "exec", c, *read) for c in containers] == [
                "start\n" * count
            ]

        self.swarm.eventually(f"start {count} on host {number}", has_rows)

    def await_holder(self, number: int) -> None:
        holders = ("ps", "--quiet", "--filter=label=swarmd.keeps", f"--filter=volume={VOLUME}")
        self.swarm.eventually(
            "the volume is held", lambda: bool(self.swarm.engine_docker(number, *holders))
        )

    def has_volume(self, number: int) -> bool:
        return VOLUME in self.swarm.engine_docker(number, "volume", "ls", "-q").split()

    def prune_volumes(self, number: int) -> None:
        version = self.swarm.engine_docker(number, "version", "--format", "{{.Server.APIVersion}}")
        flags = ["--all"] * (tuple(map(int, version.split("."))) >= (1, 42))
        self.swarm.engine_docker(number, "volume", "prune", "--force", *flags)


@pytest.fixture(scope="module")
def blog(hosts: RealSwarm, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Blog]:
    hosts.reset()
    hosts.form(managers=1)
    hosts.docker(1, "node", "update", "--label-add=swarmd.home.blog_db.1=yes", hosts.host(2))
    yield Blog(hosts, tmp_path_factory.mktemp("blog"))
    hosts.empty()


def test_a_rollback_of_a_rename_finds_the_moved_data(blog: Blog) -> None:
    blog.write("db")
    blog.run(UP)
    blog.await_starts("db", 2, 1)
    blog.run("stop")
    blog.write("pg")
    blog.run(UP)
    blog.await_starts("pg", 2, 2)
    blog.run(f"volume move blog_pg {blog.swarm.host(3)}")
    blog.await_starts("pg", 3, 3)
    blog.run("stack rollback --no-resolve-image blog")
    blog.await_starts("db", 3, 4)
    (container,) = blog.swarm.containers("blog_db")
    assert blog.swarm.engine_docker(3, "exec", container, "ls", "-A", "/data") == "rows\n"
    blog.write("db")


def test_prunes_pass_over_the_current_and_the_old_copy(blog: Blog) -> None:
    blog.run("down")
    for number in (2, 3):
        blog.await_holder(number)
        blog.swarm.engine_docker(number, "container", "prune", "--force")
        blog.prune_volumes(number)
        # An engine before 23 prunes named volumes too, right after the containers.
        blog.swarm.docker(number, "system", "prune", "--force", "--volumes")
        assert blog.has_volume(number)
    blog.run(UP)
    blog.await_starts("db", 3, 5)


def test_the_sdk_lists_the_images_of_all_containers(blog: Blog) -> None:
    blog.swarm.engine_docker(2, "system", "prune", "--force")
    blog.await_holder(2)
    socket = blog.swarm.lab.socket_path(blog.swarm.host(2))
    client = docker.DockerClient(f"unix://{socket}", version="auto")
    with contextlib.closing(client):
        images = [c.image.tags for c in client.containers.list(all=True)]
    assert ["swarmd-keeps:sleep"] in images


def test_a_slot_waits_for_a_volume_that_was_removed_behind_its_back(blog: Blog) -> None:
    swarm = blog.swarm
    blog.run("down")
    with pytest.raises(DockerError, match="in use"):
        swarm.engine_docker(3, "volume", "rm", VOLUME)
    swarm.daemons[3].end()
    swarm.engine_docker(3, "rm", "--force", *swarm.engine_docker(3, "ps", "-aq").split())
    blog.prune_volumes(3)
    swarm.start(3)
    assert f"volume {VOLUME} was removed from {swarm.host(3)}" in blog.run(f"{UP} --timeout 10s", 1)
    assert "may be the only copy" in blog.run("volume rm --old-copies", 1)
    blog.run(find_commands(blog.run("status", 1))[0].removeprefix("swarmd "))
    blog.await_starts("db", 2, 3)


def test_docker_removes_a_kept_volume_through_swarmd(blog: Blog) -> None:
    with pytest.raises(DockerError, match="in use"):
        blog.swarm.docker(2, "volume", "rm", VOLUME)
    blog.await_holder(2)
    blog.swarm.empty()
    blog.swarm.docker(2, "volume", "rm", VOLUME)
    assert not blog.has_volume(2)
    blog.run(UP)
    blog.await_starts("db", 2, 1)


def test_a_host_that_leaves_holds_nothing(blog: Blog) -> None:
    blog.await_holder(2)
    blog.swarm.docker(2, "swarm", "leave", "--force")
    assert blog.swarm.engine_docker(2, "ps", "--all", "--quiet") == ""
    assert blog.swarm.engine_docker(2, "images", "--quiet", "swarmd-keeps") == ""
    assert blog.has_volume(2)
