"""A project whose database and files begin on two of three simulated managers."""

import json
from collections.abc import Iterator
from pathlib import Path

import pytest

from swarmd.model.settings import home_label
from swarmd.sim.world import Machine
from tests.advice import terminal
from tests.unit.advice.conftest import Site
from tests.unit.daemon.swarm import CalmSwarm

UP = "swarmd up --pull never --remove-orphans"
PROTECT = "swarmd protect --yes --backup-to s3:https://127.0.0.1:1/bucket"
DB = {"image": "mariadb", "volumes": ["data:/var/lib/mysql"], "restart": "always"}
WEB = {"volumes": ["files:/files"], "ports": ["8080:80"], "depends_on": ["db"], "restart": "always"}


class Blog(Site):
    @property
    def view(self):
        return self.swarm.first.daemon.view()

    def run(self, command: str, code: int = 0) -> str:
        ran = self.user.run(self.swarm.first, command)
        assert ran.code == code, ran.out + ran.err
        print(f"$ {command}\n{ran.out}{ran.err}")  # noqa: T201 - shown with a failure
        return ran.out + ran.err

    def write_file(self, **services: dict) -> None:
        project = {
            "name": "blog",
            "services": {name: {"image": "busybox", **keys} for name, keys in services.items()},
            "volumes": {"data": {}, "files": {}, "more": {}},
        }
        Path("compose.yaml").write_text(json.dumps(project))

    def up(self, **services: dict) -> str:
        self.write_file(**services)
        return self.run(UP)

    def grow(self, role: str = "manager") -> None:
        for machine in self.world.machines[1:3]:
            self.join(machine, self.swarm.first, role)
        self.user.wait(10)

    def deploy(self, **services: dict) -> None:
        for name, node in (("db", "h2"), ("web", "h3")):
            self.run(f"swarmd node update --label-add {home_label(f'blog_{name}', 1)}=yes {node}")
        self.up(**{"db": DB, "web": WEB, **services})
        self.write("db", "data", "a row")
        self.write("web", "files", "an upload")

    def labels(self, name: str) -> dict[str, str]:
        return dict(self.view.spec(self.view.service_named(f"blog_{name}")).labels)

    def find_host(self, name: str) -> Machine | None:
        tasks = self.view.tasks_of(self.view.service_named(f"blog_{name}").id).values()
        nodes = {task.node_id for task in tasks if task.is_wanted and task.is_running}
        return next((m for m in self.world.machines if m.daemon and m.node_id in nodes), None)

    def read(self, name: str, volume: str) -> tuple[str, ...]:
        self.user.wait_until(lambda: self.find_host(name) is not None, 120)
        engine = self.find_host(name).engine
        return engine.directories[engine.locate(f"blog_{volume}")]

    def write(self, name: str, volume: str, row: str) -> None:
        rows = self.read(name, volume)
        engine = self.find_host(name).engine
        engine.directories[engine.locate(f"blog_{volume}")] = (*rows, row)

    def survive(self, db: str = "db") -> None:
        """The data's host dies, and both services return with their data."""
        self.user.wait(120)
        assert "Nothing is wrong" in self.run("swarmd status")
        self.lose(self.find_host(db))
        assert "a row" in self.read(db, "data")
        assert "an upload" in self.read("web", "files")
        assert self.find_host(db) is self.find_host("web")


@pytest.fixture
def one_host(
    request: pytest.FixtureRequest, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> Iterator[Blog]:
    """The parameter is the number of hosts, of which only the first is in the swarm."""
    (tmp_path / "blog").mkdir()
    monkeypatch.chdir(tmp_path / "blog")
    monkeypatch.delenv("AWS_SESSION_TOKEN", raising=False)
    for name in ("DOCKER_CONFIG", "XDG_CONFIG_HOME"):
        monkeypatch.setenv(name, str(tmp_path))
    for name in ("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"):
        monkeypatch.setenv(name, "a key")
    swarm = CalmSwarm(hosts=getattr(request, "param", 3))
    try:
        swarm.loop.run_until_complete(swarm.found())
        with terminal(swarm) as user:
            yield Blog(user, tmp_path)
    finally:
        swarm.end()


@pytest.fixture
def blog(one_host: Blog) -> Blog:
    one_host.grow()
    one_host.deploy()
    return one_host
