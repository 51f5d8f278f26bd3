"""A project of Docker Compose on a simulated host."""

import json
from collections.abc import Callable
from pathlib import Path

import pytest

from swarmd.client.http import Client
from swarmd.engine.archive import digest_of
from swarmd.ports import Container, EngineNetwork
from swarmd.ports.compose import ComposeContainer, ComposeMount
from swarmd.sim.fakes.engine_state import volume_path
from tests.unit.advice.conftest import Site

TAKE_OVER = "swarmd up --take-over --detach"
ID = "c" * 64
ANONYMOUS = "a" * 64
_LAYER = b"a layer"
_CONFIG = json.dumps({"rootfs": {"diff_ids": [digest_of(_LAYER)]}}).encode()
IMAGE_ID = digest_of(_CONFIG)
SOURCES = {"/rows": "blog_rows", "/media": "/srv/blog/media", "/cache": ANONYMOUS}
VOLUMES = ("blog_rows", "blog_dir.media", "blog_at.db.cache")


def read_rows(engine, path: str) -> tuple[str, ...]:
    """Without the simulator's notes on starts and ends."""
    return tuple(write for write in engine.directories[path] if write.startswith("row "))


class LaptopDied(BaseException):
    """Nothing in the command catches it."""


class Blog:
    """A container of Compose on a worker.  While it runs, it writes rows to all of its mounts."""

    def __init__(self, site: Site, monkeypatch: pytest.MonkeyPatch) -> None:
        monkeypatch.chdir(site.folder)
        monkeypatch.setenv("DOCKER_CONFIG", str(site.folder))
        monkeypatch.setattr("swarmd.deploy.take_over._watch._POLL_INTERVAL_S", 0.02)
        self.site = site
        self.user = site.user
        self._monkeypatch = monkeypatch
        self.manager, self.host, _ = site.world.machines
        self.engine = engine = self.host.engine
        self.rows: tuple[str, ...] = ()
        labels = {"com.docker.compose.project": "blog"}
        mounts = tuple(
            ComposeMount(source=source, target=target, is_anonymous=source == ANONYMOUS)
            for target, source in SOURCES.items()
        )
        names = {"id": ID, "name": "blog-db-1", "image": "busybox", "image_id": IMAGE_ID}
        made = ComposeContainer(
            **names, service="db", hostname=ID[:12], mounts=mounts, endpoints={"blog_default": "{}"}
        )
        engine.projects["blog"] = [made]
        engine.restart_policies[ID] = ("on-failure", 3)
        engine.containers[ID] = Container(**names, labels=labels, status="created")
        engine.sources[ID] = ("blog_rows", ANONYMOUS)
        engine.networks["n"] = EngineNetwork(
            id="n", name="blog_default", driver="bridge", labels=labels
        )
        engine.images.add(IMAGE_ID)
        engine.built[IMAGE_ID] = (_CONFIG, _LAYER)
        self._paths = [SOURCES["/media"], *(engine.volume(n, {}).path for n in engine.sources[ID])]
        site.swarm.loop.call_soon(engine.started, engine.containers[ID])
        site.swarm.loop.call_soon(self._write_row)
        site.join(self.host, self.manager, "worker")
        self.user.wait(2)
        self.write_file()

    def _write_row(self) -> None:
        if ID in self.engine.containers and self.engine.containers[ID].status == "running":
            self.rows += (f"row {len(self.rows)}",)
            for path in self._paths:
                self.engine.directories[path] = (
                    *self.engine.directories.get(path, ()),
                    self.rows[-1],
                )
        self.site.swarm.loop.call_later(0.3, self._write_row)

    def add_stopped_container(self, service: str, image_id: str) -> None:
        names = {
            "id": service,
            "name": f"blog_{service}_1",
            "image": "busybox",
            "image_id": image_id,
        }
        labels = self.engine.containers[ID].labels
        self.engine.projects["blog"].insert(0, ComposeContainer(**names, service=service))
        self.engine.containers[service] = Container(**names, labels=labels, status="exited")
        self.engine.restart_policies[service] = ("no", 0)
        self.engine.sources[service] = ()

    def write_file(self, **keys: object) -> None:
        db = {"image": "busybox", "volumes": ["rows:/rows", "./media:/media"], **keys}
        project = {"name": "blog", "services": {"db": db}, "volumes": {"rows": None}}
        Path("compose.yaml").write_text(json.dumps(project))

    def after(self, phase: str, fault: Callable[[], object]) -> None:
        """Let it happen once, when the node or the leader first answers with that phase or stage."""
        faults = [fault]

        def add_fault(request: Callable) -> Callable:
            def request_and_fail(
                client: Client, path: str, *args: object, **keys: object
            ) -> object:
                answer = request(client, path, *args, **keys)
                key = {"take-over": "Phase", "handover": "Stage"}.get(path.rpartition("/")[2])
                if key and answer[key] == phase and faults:
                    faults.pop()()
                return answer

            return request_and_fail

        for method in ("get", "post"):
            self._monkeypatch.setattr(Client, method, add_fault(getattr(Client, method)))

    def check_is_back(self) -> None:
        assert self.engine.containers[ID].status == "running"
        assert self.engine.containers.keys() == {ID}
        assert self.engine.restart_policies[ID] == ("on-failure", 3)
        assert {v for v in self.engine.volumes if ".." not in v} == {"blog_rows", ANONYMOUS}
        (network,) = (n for n in self.engine.networks.values() if n.name == "blog_default")
        assert network.labels == {"com.docker.compose.project": "blog"}
        assert not self.manager.daemon.view().services()

    def check_is_taken_over(self, image: str = IMAGE_ID) -> None:
        (task,) = (c for c in self.engine.containers.values() if c.status == "running")
        assert (task.image, self.engine.restart_policies[ID]) == (image, ("no", 0))
        assert set(VOLUMES) <= set(self.engine.sources[task.id])
        (kept,) = (name for name in self.engine.volumes if "-before-" in name)
        for path in (*map(volume_path, (*VOLUMES, kept)), *self._paths):
            assert read_rows(self.engine, path)[: len(self.rows)] == self.rows != ()

    def take_over(self) -> None:
        self.user.ok(self.manager, TAKE_OVER)
        self.check_is_taken_over()


def fail(error: type[BaseException]) -> None:
    raise error


def list_problems(blog: Blog) -> list[str]:
    problems = json.loads(blog.user.run(blog.manager, "swarmd status --json").out)
    return [f"{problem['Severity']}: {problem['Title']}" for problem in problems]
