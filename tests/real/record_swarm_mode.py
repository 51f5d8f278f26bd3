"""The sixth recording of a version: a Docker swarm that its package has taken over.

Two hosts with Debian 12 are the manager and the worker.  The stack `shop` has an overlay network, a
secret and a config, and these services:

    db     a single replica on a named volume, on the worker
    notes  a single replica on an anonymous volume
    agent  a global service on anonymous volumes
    web    two replicas without data, with a published port
"""

import contextlib
import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from tests.real.debian_hosts import DebianHost, boot_site
from tests.real.swarm_mode import DockerSwarm
from tools.lab.busybox import busybox_tar

#: The API paths that show the result.
TARGETS = (
    *("swarm", "nodes", "services", "tasks", "secrets", "configs"),
    *("swarmd/volumes", "swarmd/problems", "swarmd/stacks", "swarmd/stacks/shop/revisions"),
)
PASSWORD = "only-docker-knew-it"
_TASKS = 6
_STACK = """
version: "3.8"
x-writer: &writer
  image: busybox
  command: [sh, -c, "[ -e /data/rows ] || echo docker >/data/rows; exec sleep 1d"]
  init: true
services:
  db:
    <<: *writer
    volumes: ["data:/data"]
    secrets: [password]
    deploy: {placement: {constraints: [node.role == worker]}}
  notes:
    <<: *writer
    volumes: [/data]
  agent:
    <<: *writer
    volumes: [/data]
    deploy: {mode: global}
  web:
    image: busybox
    command: httpd -f
    init: true
    configs: [site]
    ports: ["8080:80"]
    deploy: {replicas: 2}
volumes:
  data:
secrets:
  password: {external: true}
configs:
  site: {file: /etc/hostname}
"""
#: What follows is in the journal behind the snapshot.
_TAKE_SNAPSHOT = """
docker swarm update --snapshot-interval 10
for number in $(seq 12); do docker node update --label-add write=$number h1; done
until [ -e /var/lib/swarmd/raft/snapshot ]; do sleep 0.2; done
docker swarm update --snapshot-interval 10000
docker node update --label-add zone=b h2
"""


def get(manager: DebianHost, path: str) -> Any:
    """The decoded answer of swarmd's API."""
    url = f"http://localhost/{path}"
    return json.loads(manager.run("curl", "-sSf", "--unix-socket", "/run/swarmd.sock", url))


def halt(host: DebianHost) -> None:
    """Freeze its daemon, whose files are then as after a crash.  systemd would restart a killed one."""
    host.run("systemctl", "kill", "--kill-whom=main", "--signal=SIGSTOP", "swarmd.service")


@contextlib.contextmanager
def use_swarm_mode(folder: Path, package: Path) -> Iterator[list[DebianHost]]:
    """Yields the manager and the worker, after the take-over."""
    folder.mkdir()
    # The package starts its daemon once, which refuses to run beside Docker's swarm.
    with boot_site(folder, "bookworm", expected="swarmd.service") as site:
        site.hosts.pop().fail()
        site.logins.pop()
        swarm = DockerSwarm(site, site.install_command(package))
        site.on_each(_install_engine)
        _fill(swarm)
        swarm.swarmd(*swarm.take_over, "--yes")
        swarm.manager.run("sh", "-ec", _TAKE_SNAPSHOT)
        _await_tasks(swarm)
        assert list(swarm.run_in_tasks("shop_db", "cat", "/data/rows").values()) == ["docker\n"]
        yield site.hosts


def _install_engine(host: DebianHost) -> None:
    host.apt("install", "docker.io")
    host.run("docker", "import", "-", "busybox:latest", data=busybox_tar())


def _fill(swarm: DockerSwarm) -> None:
    manager, worker = swarm.site.hosts
    swarm.docker("swarm", "init", "--advertise-addr", manager.address)
    token = swarm.docker("swarm", "join-token", "--quiet", "worker").strip()
    worker.run("docker", "swarm", "join", "--token", token, manager.address)
    manager.run("docker", "secret", "create", "password", "-", data=PASSWORD.encode())
    manager.write("/srv/shop.yml", _STACK)
    swarm.deploy("shop")
    _await_tasks(swarm)


def _await_tasks(swarm: DockerSwarm) -> None:
    states = ("stack", "ps", "--format={{.CurrentState}}", "shop")
    swarm.manager.eventually(
        "all tasks run", lambda: swarm.docker(*states).count("Running") == _TASKS
    )
