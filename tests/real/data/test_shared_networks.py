"""Projects of the real Docker Compose that share a bridge move in one at a time."""

import json
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.real.data.helpers.from_compose import Operator
from tests.real.swarm import RealSwarm
from tools.lab.lab import Lab

pytestmark = pytest.mark.real

EXTERNAL = {"external": True}


def server(text: str, first: str = "true", **keys: object) -> dict[str, object]:
    command = f"{first} && echo {text} > /tmp/index.html && exec httpd -f -h /tmp"
    usual = {"image": "busybox", "init": True, "restart": "always", "networks": ["web"]}
    return {**usual, "command": ["sh", "-c", command], **keys}


PROJECTS = {
    # Like nginx, it does not start without its upstream.
    "edge": {
        "services": {
            "proxy": server("proxy", "ping -c1 -W1 app | grep PING", ports=["8080:80"]),
        },
        "networks": {"web": {"name": "web"}},
    },
    "blog": {
        "services": {
            "app": server("blog", container_name="press", networks={"web": {"aliases": ["db"]}})
        },
        "networks": {"web": EXTERNAL},
    },
    "shop": {
        "services": {
            "till": server(
                "till", networks=["default", "web"], labels={"traefik.docker.network": "web"}
            ),
            "db": server("stock", networks=["default"]),
        },
        "networks": {"web": EXTERNAL},
    },
}


class Host(Operator):
    """The first host has the projects."""

    def find(self, service: str) -> tuple[int, str]:
        """The host and the running container of `project_service`, whoever runs it."""
        project, name = service.split("_")
        labels = f"-f label=com.docker.compose.project={project} -f label=com.docker.compose.service={name}"
        if found := self.run(1, f"docker ps -q {labels}").strip():
            return 1, found
        (task,) = self.swarm.settled(service, 1)
        return task.place, task.container_id

    def reaches(self, service: str, text: str, *names: str) -> None:
        number, container = self.find(service)
        script = f"for name in {' '.join(names)}; do timeout 2 wget -qO- $name; done"
        command = f"docker exec {container} sh -c '{script}'"
        self.swarm.eventually(
            f"{service} reaches {names}",
            lambda: self.run(number, command, status=None).split() == [text] * len(names),
        )

    def resolve(self, service: str, name: str) -> str:
        number, container = self.find(service)
        said = self.run(number, f"docker exec {container} ping -c1 -W1 {name}", status=None)
        return said.partition("(")[2].partition(")")[0]

    def check_names(self) -> None:
        self.reaches("edge_proxy", "blog", "app", "press", "db")
        self.reaches("edge_proxy", "till", "till", "shop-till-1")
        self.reaches("blog_app", "proxy", "proxy", "edge-proxy-1")
        self.reaches("shop_till", "stock", "db")
        self.swarm.eventually("the port", lambda: self.swarm.answers(2, self.swarm.ip(1), 8080))


@pytest.fixture
def host(lab: Lab, engine_bin: Path, tmp_path: Path) -> Iterator[Host]:
    swarm = RealSwarm(lab, engine_bin / "docker", tmp_path, nodes=2)
    swarm.reset()
    swarm.form(managers=1)
    host = Host(swarm, tmp_path, engine_bin)
    for name, project in PROJECTS.items():
        (tmp_path / name).mkdir()
        (tmp_path / name / "compose.yaml").write_text(json.dumps(project))
    yield host
    swarm.reset()
    host.run(1, "for p in shop blog edge; do (cd $p; docker compose down); done", status=None)
    swarm.power_off()


def move_an_upstream_in(host: Host) -> None:
    remembered = host.resolve("edge_proxy", "app")
    broken = json.dumps({"services": {"app": {"user": "nobody-has-this-name"}}})
    command = f"cd blog; echo '{broken}' | swarmd up --take-over --timeout 5s -f compose.yaml -f -"
    assert "is as it was" in host.run(1, command, status=1)
    host.check_names()
    assert "is shared" in host.run(1, "cd blog; swarmd up --take-over")
    host.check_names()
    host.reaches("edge_proxy", "blog", remembered)
    host.run(1, f"cd blog; swarmd up --node {host.swarm.host(2)}")
    host.check_names()
    host.reaches("edge_proxy", "blog", remembered)
    host.run(1, "cd shop; docker compose up -d --force-recreate")
    host.reaches("shop_till", "blog", "app")
    host.reaches("blog_app", "till", "till")
    host.run(1, f"cd blog; swarmd up --node {host.swarm.host(1)}")
    host.run(1, "cd edge; docker compose up -d --force-recreate")
    host.check_names()


def move_the_others_in(host: Host) -> None:
    host.run(1, "cd edge; swarmd up --take-over")
    host.check_names()
    host.swarm.eventually("the mesh", lambda: host.swarm.answers(1, host.swarm.ip(2), 8080))
    assert f"runs on {host.swarm.host(1)}" in host.run(1, "cd shop; swarmd up --take-over")
    host.check_names()
    # What Traefik reads from the engine's socket.
    inspect = "docker inspect -f '{{.NetworkSettings.Networks.web.IPAddress}}'"
    address = host.run(1, f"{inspect} {host.find('shop_till')[1]}").strip()
    host.reaches("edge_proxy", "till", address)
    virtual = host.run(1, "swarmd service inspect -f '{{json .Endpoint}}' shop_till")
    assert f'"{host.resolve("edge_proxy", "till")}/' in virtual
    assert "Nothing had to change" in host.run(1, "cd edge; swarmd up")


def move_all_out(host: Host) -> None:
    remembered = host.resolve("edge_proxy", "app")
    host.run(1, "cd blog; swarmd down && docker compose start")
    host.check_names()
    host.reaches("edge_proxy", "blog", remembered)
    host.run(1, "cd edge; swarmd down && cd ../shop && swarmd down")
    host.run(1, f"swarmd network rm web-on-{host.swarm.host(1)}")
    left = "docker network ls -qf label=swarmd.extends"
    host.swarm.eventually("the overlay is gone", lambda: not host.run(1, left))
    host.run(1, "cd edge; docker compose start")
    host.reaches("edge_proxy", "blog", "app")


def test_projects_find_each_other_throughout(host: Host) -> None:
    host.run(1, "cd edge; docker compose create")
    host.run(1, "for p in shop edge blog; do (cd $p; docker compose up -d); done")
    host.check_names()
    move_an_upstream_in(host)
    host.swarm.lab.poweroff(host.swarm.host(1))
    host.swarm.lab.poweron(host.swarm.host(1))
    host.swarm.start(1)
    host.swarm.eventually("the port", lambda: host.swarm.answers(2, host.swarm.ip(1), 8080))
    host.check_names()
    move_the_others_in(host)
    move_all_out(host)
