"""Bad deployments by `swarmd up`, its pulls and its builds, on real engines."""

import os
import re
import subprocess
from pathlib import Path

import pytest

from tests.real.registry import PASSWORD, USER, registry
from tests.real.stacks.helpers.bad_up import run
from tests.real.swarm import RealSwarm

pytestmark = [pytest.mark.real, pytest.mark.shares_swarm]

SITE = """
services:
  web:
    image: $IMAGE
    command: sh /start
    stop_signal: SIGKILL
    ports: ["8474:80"]
    volumes: ["./start:/start:ro", "data:/data"]
    deploy:
      labels: {swarmd.port-wait: 6s}
      placement: {constraints: [node.hostname==$NODE]}
volumes: {data: }
"""
START = "echo $VERSION > /data/index.html; sleep 1; exec httpd -f -h /data"
CHECKED = """
services:
  web:
    image: busybox
    command: sleep 1000
    stop_signal: SIGKILL
    healthcheck: {test: $CHECK, interval: 3s, retries: 1}
    deploy: {labels: {swarmd.health-wait: 5s}}
"""
BUILDS = """
x-base: &base {command: sleep 1000, stop_signal: SIGKILL}
services:
  app:
    <<: *base
    build: {dockerfile_inline: "FROM 127.0.0.1:1/base\\nENV B=2"}
    depends_on: [base]
  base:
    <<: *base
    image: 127.0.0.1:1/base
    build: {dockerfile_inline: "FROM busybox\\nENV A=1"}
"""


def test_a_site_outlives_bad_deployments_and_a_tag_that_moves(
    swarm: RealSwarm, tmp_path: Path
) -> None:
    (tmp_path / "compose.yaml").write_text(SITE)
    config = str(tmp_path / "config")

    def docker(number: int, *args: str) -> str:
        return swarm.engine_docker(number, "--config", config, *args).strip()

    def push(version: str) -> None:
        made = docker(1, "create", "busybox")
        docker(1, "commit", "-c", f"ENV VERSION={version}", made, image)
        docker(1, "rm", made)
        docker(1, "push", "-q", image)

    def swarmd(line: str, status: int = 0, start: str = START, tag: str = "") -> str:
        (tmp_path / "start").write_text(start)
        return run(
            swarm,
            tmp_path,
            line,
            status,
            IMAGE=image + tag,
            NODE=swarm.host(2),
            DOCKER_CONFIG=config,
        )

    def expect(page: str) -> None:
        curl = ["curl", "-sm5", "--noproxy", "*", f"http://{swarm.ip(1)}:8474/"]
        swarm.eventually(
            f"the site says {page}",
            lambda: swarm.lab.run(swarm.host(1), curl, is_checked=False).strip() == page,
        )

    with registry(swarm, tmp_path) as address:
        image = f"{address}/private/site"
        docker(1, "login", "-u", USER, "-p", PASSWORD, address)
        push("1")
        docker(2, "pull", "-q", image)
        push("2")
        assert f"that {swarm.host(2)} has" in swarmd("up")
        expect("1")
        assert "nothing was changed" in swarmd("up", 1, tag=":typo")
        for start, cause in (
            ("exit 2", "exited with 2"),
            (f"{START} -p 81", "did not answer on port 80"),
        ):
            said = swarmd("up", 1, start)
            assert (cause in said, "is back at revision" in said) == (True, True)
            expect("1")
        swarmd("pull")
        assert "may have migrated" in swarmd("up", 1, "exit 2")
        swarmd("up -d")
        expect("2")
    swarmd("down --volumes")


def test_an_update_that_stays_unhealthy_is_taken_back(swarm: RealSwarm, tmp_path: Path) -> None:
    (tmp_path / "compose.yaml").write_text(CHECKED)
    run(swarm, tmp_path, "up --pull never", CHECK="exit 0")
    said = run(swarm, tmp_path, "up --pull never", 1, CHECK="echo no database; exit 1")
    assert "(swarmd.health-wait); its health check printed: no database" in said
    assert "is back at revision" in said
    run(swarm, tmp_path, "down", CHECK="exit 0")


def test_a_build_starts_from_the_image_of_its_dependency(swarm: RealSwarm, tmp_path: Path) -> None:
    (tmp_path / "compose.yaml").write_text(BUILDS)
    assert re.search(r"1/1 running app:[0-9a-f]{12}\n", run(swarm, tmp_path, "up"))
    (task,) = swarm.settled("safe_app", 1)
    assert (
        swarm.engine_docker(task.place, "exec", task.container_id, "sh", "-c", "echo $A$B")
        == "12\n"
    )
    (tmp_path / "compose.yaml").write_text(BUILDS.replace("B=2", "B=3"))
    assert "Nothing had to change" in run(swarm, tmp_path, "up --no-build")
    assert re.search(r" app:[0-9a-f]{12}\b", run(swarm, tmp_path, "history --at 0s safe"))
    check_compose_is_redirected(swarm, tmp_path)
    run(swarm, tmp_path, "down")


def check_compose_is_redirected(swarm: RealSwarm, folder: Path) -> None:
    """Through swarmd's socket, Compose manages its own containers, and pretends nothing else."""

    def stop(project: str) -> "subprocess.CompletedProcess[str]":
        program = Path(swarm.docker_command(1)[0]).with_name("docker-compose")
        variables = os.environ | {"DOCKER_HOST": swarm.daemons[1].url}
        command = [program, "-p", project, "stop"]
        return subprocess.run(
            command, cwd=folder, env=variables, capture_output=True, text=True, check=False
        )

    assert "write `swarmd` in place of `docker compose`" in stop("safe").stderr
    assert stop("other").returncode == 0
    own = swarm.engine_docker(1, "create", "-l", "com.docker.compose.project=safe", "busybox")
    assert stop("safe").returncode == 0
    swarm.engine_docker(1, "rm", own.strip())
