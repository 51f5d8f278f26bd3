"""Bad deployments by `swarmd up`, on real engines and with a real registry."""

import os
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
        said = swarmd("up", 1, f"{START} -p 81")
        assert "did not answer on port 80" in said
        assert "is back at revision" in said
        expect("1")
    swarmd("down --volumes")


def test_an_update_that_stays_unhealthy_is_taken_back(swarm: RealSwarm, tmp_path: Path) -> None:
    (tmp_path / "compose.yaml").write_text(CHECKED)
    run(swarm, tmp_path, "up --pull never", CHECK="exit 0")
    said = run(swarm, tmp_path, "up --pull never", 1, CHECK="echo no database; exit 1")
    assert "(swarmd.health-wait); its health check printed: no database" in said
    assert "is back at revision" in said
    check_compose_is_redirected(swarm, tmp_path)
    run(swarm, tmp_path, "down", CHECK="exit 0")


def check_compose_is_redirected(swarm: RealSwarm, folder: Path) -> None:
    """Through swarmd's socket, Compose manages its own containers, and pretends nothing else."""

    def stop(project: str) -> subprocess.CompletedProcess[str]:
        program = Path(swarm.docker_command(1)[0]).with_name("docker-compose")
        variables = os.environ | {"DOCKER_HOST": swarm.daemons[1].url, "CHECK": "exit 0"}
        command = [program, "-p", project, "stop"]
        return subprocess.run(
            command, cwd=folder, env=variables, capture_output=True, text=True, check=False
        )

    assert "write `swarmd` in place of `docker compose`" in stop("safe").stderr
    assert stop("other").returncode == 0
    own = swarm.engine_docker(1, "create", "-l", "com.docker.compose.project=safe", "busybox")
    assert stop("safe").returncode == 0
    swarm.engine_docker(1, "rm", own.strip())
