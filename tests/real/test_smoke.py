"""The story of `make test`, on three managers: `up`, a route, an update and a dead host."""

from pathlib import Path

import pytest

from tests.real.routed import Client, swarmd
from tests.real.swarm import DockerError, RealSwarm

pytestmark = [pytest.mark.real, pytest.mark.smoke]

URL = "https://site.test/"
COMPOSE = """
name: site
services:
  web:
    image: busybox
    command: httpd -f -h /www
    init: true
    restart: always
    volumes: ["./www:/www:ro"]
    deploy:
      replicas: 3
      labels: [swarmd.route=site.test:80]
"""


def test_a_project_is_routed_and_updated_and_outlives_the_leaders_host(
    hosts: RealSwarm, tmp_path: Path
) -> None:
    hosts.reset()
    hosts.form(managers=3)
    client = Client(hosts, tmp_path / "ca.pem")
    file = tmp_path / "compose.yaml"
    file.write_text(COMPOSE)
    (tmp_path / "www").mkdir()

    def deploy(page: str) -> str:
        (tmp_path / "www/index.html").write_text(page)
        return swarmd(hosts, "up", "-f", str(file), "--pull", "never")

    def wait_for(page: str, *nodes: int) -> None:
        hosts.eventually(
            f"the nodes {nodes} serve the {page} page",
            lambda: all(client.ask(URL, node=node) == (200, page) for node in nodes * 3),
        )

    assert "https://site.test" in deploy("first")
    client.ca.write_text(swarmd(hosts, "route", "ca"))
    wait_for("first", 1, 2, 3)
    deploy("second")
    wait_for("second", 1, 2, 3)
    assert {task.place for task in hosts.settled("site_web", 3)} == {1, 2, 3}

    if hosts.leader(1) != 3:
        swarmd(hosts, "swarm", "transfer-leadership", hosts.host(3))
    hosts.lab.poweroff(hosts.host(3))
    assert {task.place for task in hosts.settled("site_web", 3)} == {1, 2}
    wait_for("second", 1, 2)
    with pytest.raises(DockerError, match=f"CRITICAL.*{hosts.host(3)}"):
        swarmd(hosts, "status")
