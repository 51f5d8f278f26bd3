"""`swarmd up` gets a change out of an engine without `docker save`, with each store and builder."""

import contextlib
import json
import os
import re
import shutil
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from swarmd.deploy.ship.push import fetch_layers
from tests.real.services.helpers.images import image_store
from tests.real.stacks.helpers.up import buildx_config
from tests.real.swarm import RealSwarm
from tools.lab.linux import CLONE_NEWNET, setns

__all__ = ["buildx_config"]

pytestmark = pytest.mark.real

COMPOSE = "services: {web: {build: ., command: sleep 1000, stop_signal: SIGKILL}}"
DOCKERFILE = "FROM busybox\nCOPY page /page\nCOPY page /again\n"
#: After each build, another command's build takes the project's tag.
RACING_DOCKER = """#!/bin/sh
{docker} "$@" || exit
case "$*" in *--tag=*) {docker} tag busybox swarmd-build/{project}/web;; esac
"""


@pytest.mark.parametrize("store", ["classic", "containerd"])
def test_only_the_changed_layers_leave_the_engine(
    swarm: RealSwarm, tmp_path: Path, buildx_config: str, store: str
) -> None:
    """The engine of host 3 builds.  For a command in host 1's network, it is as if in a VM."""
    (tmp_path / "compose.yaml").write_text(COMPOSE)
    (tmp_path / "Dockerfile").write_text(DOCKERFILE)
    variables = os.environ | {
        "PATH": f"{Path(swarm.docker_command(1)[0]).parent}:{os.environ['PATH']}",
        "DOCKER_CONFIG": buildx_config,
        "DOCKER_HOST": f"unix://{swarm.lab.socket_path(swarm.host(3))}",
    }
    docker = shutil.which("docker", path=variables["PATH"])
    (tmp_path / "docker").write_text(RACING_DOCKER.format(docker=docker, project=store))
    (tmp_path / "docker").chmod(0o700)
    variables["PATH"] = f"{tmp_path}:{variables['PATH']}"

    def call(page: str, *argv: str, buildkit: str = "0", on: int = 3) -> str:
        (tmp_path / "page").write_text(page)
        enter = ["nsenter", f"--net=/run/netns/{swarm.host(on)}"]
        swarmd = [sys.executable, "-m", "swarmd", "--host", swarm.daemons[1].url]
        done = subprocess.run(
            [*enter, *swarmd, "-p", store, *argv],
            cwd=tmp_path,
            env=variables | {"DOCKER_BUILDKIT": buildkit},
            capture_output=True,
            text=True,
            check=False,
        )
        assert done.returncode == 0, done.stdout + done.stderr
        assert "copies follow" in done.stdout + done.stderr
        assert "is kept on" not in done.stderr  # where `run` reports
        return done.stdout

    def up(page: str, *, buildkit: str = "0", on: int = 3) -> str:
        said = call(page, "up", "--detach", buildkit=buildkit, on=on)
        assert f"kept on {', '.join(map(swarm.host, swarm.numbers))}\n" in said
        (task,) = swarm.settled(f"{store}_web", 1)
        files = swarm.engine_docker(task.place, "exec", task.container_id, "cat", "/page", "/again")
        assert files == page * 2
        return said

    def count_builds_and_steps() -> int:
        """The engine also has the shipped images, as a node."""
        names = swarm.engine_docker(3, "image", "ls", "--all", "--format={{.Repository}}").split()
        return sum(not name.startswith("swarmd.invalid/") for name in names)

    with image_store(swarm, swarm.host(3), store):
        swarm.eventually("all are ready", lambda: {*swarm.node_states(1).values()} == {"Ready"})
        assert "`docker save`: this stack has shipped none of its layers" in up("first")
        left_by_a_kill = f"127.0.0.1:1/{'0' * 32}:swarmd"
        swarm.engine_docker(3, "tag", "busybox", left_by_a_kill)
        swarm.engine_docker(3, "tag", "busybox", f"swarmd-build/other/web:tmp-1-{'0' * 16}")
        for buildkit in "01":
            (former,) = json.loads(swarm.engine_docker(3, "image", "inspect", f"{store}-web"))
            said = up(f"builder {buildkit}", buildkit=buildkit)
            dangling = swarm.engine_docker(3, "image", "ls", "--no-trunc", "-f", "dangling=true")
            assert former["Id"] not in dangling
            assert "docker save" not in said, said
            assert "Shipped web: 2 of 3 layers" in said
        assert "`docker save`: your engine does not reach" in up("from afar", on=1)
        # A former build goes with its own steps, and the steps that the new one shares stay cached.
        (tmp_path / "Dockerfile").write_text(DOCKERFILE.replace("COPY", "RUN mktemp\nCOPY", 1))
        up("one")
        count = count_builds_and_steps()
        for page in ("two", "three"):
            assert "Shipped web: 2 of 4 layers" in up(page)
        assert count_builds_and_steps() == count
        (tmp_path / "Dockerfile").write_text(f"{DOCKERFILE}COPY large /large\n")
        (tmp_path / "large").write_bytes(os.urandom(20 << 20))
        assert ("`docker save`: much of it is new" in up("large")) == (store == "classic")
        (tmp_path / "Dockerfile").write_text(DOCKERFILE)
        assert call("once", "run", "--build", "--rm", "-T", "web", "cat", "/page") == "once"

        # Once the engine has pushed a layer, it offers it by its compressed digest, like a pulled one.
        (image,) = json.loads(swarm.engine_docker(3, "image", "inspect", f"{store}-web"))
        layers = image["RootFS"]["Layers"]
        network = (f"/run/netns/{swarm.host(3)}", CLONE_NEWNET)
        with (
            ThreadPoolExecutor(1, initializer=setns, initargs=network) as laptop,
            contextlib.ExitStack() as cleanup,
        ):
            for known in (0, 0, 1):
                arguments = (variables["DOCKER_HOST"], image["Id"], layers, known, cleanup)
                fetching = laptop.submit(fetch_layers, *arguments, warn=pytest.fail)
                assert set(fetching.result()) == set(layers[known:])
        built = swarm.engine_docker(3, "image", "ls", "--digests")
        assert not re.search(r"127\.0\.0\.1:\d+/\w{32}|tmp-", built)
        assert f"swarmd-build/{store}/web:latest" in image["RepoTags"]
