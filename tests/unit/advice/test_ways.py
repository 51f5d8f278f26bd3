"""One table of changes by each way to deploy, and a client that dies at each of its requests."""

import contextlib
import itertools
import json
from collections.abc import Iterator
from pathlib import Path

import pytest

from swarmd.client.http import ApiError, Client
from swarmd.client.polling import pause
from swarmd.deploy import commit
from swarmd.deploy._execution import Execution
from swarmd.model.names import NAMESPACE_LABEL
from swarmd.model.routing.routes import ALLOW, ROUTE
from swarmd.model.settings import FOLLOW_IMAGE
from swarmd.sim.fakes import engine_state
from swarmd.sim.fakes.engine_state import volume_path
from swarmd.sim.workloads.payloads import data_of
from tests.advice import terminal
from tests.sim.commands import ways
from tests.unit.advice.conftest import ROW, Site
from tests.unit.advice.helpers.daily import run
from tests.unit.daemon.swarm import CalmSwarm

pytestmark = pytest.mark.slow

FIRST = "registry.test/app:1"
SECOND = "registry.test/app:2"
UP = "swarmd up -d --remove-orphans"


class Blog:
    """A database with a row on h2, a migration, and a guarded web server that waits for that."""

    def __init__(self, site: Site, way: str, patch: pytest.MonkeyPatch) -> None:
        self.site = site
        self._way = way
        self.registry = site.world.registry
        self.first_digest = self.registry.push(FIRST)
        self._is_broken = False
        patch.setattr(engine_state, "fate_of", self._find_fate)
        site.join(site.swarm.second, site.swarm.first, "worker")
        labels = {FOLLOW_IMAGE: "* * * * *"} if way == "tag" else {}
        self.services = {
            "db": {
                "image": "postgres:16",
                "volumes": ["data:/data"],
                "deploy": {"placement": {"constraints": ["node.role==worker"]}},
            },
            "migrate": {"image": FIRST, "deploy": {"labels": labels}},
            "web": {
                "image": FIRST,
                "depends_on": {"migrate": {"condition": "service_completed_successfully"}},
                "deploy": {"labels": labels | {ROUTE: "blog.test:80", ALLOW: "10.0.0.0/8"}},
            },
        }
        assert self.deploy("app" if way == "app" else "up").code == 0
        site.join(site.swarm.third, site.swarm.first, "worker")
        site.swarm.second.engine.directories[volume_path("blog_data")] += (ROW,)
        site.user.turn_to(site.swarm.first)
        self._starts: list[str] = []
        site.world.on_act = self._note_start

    def _find_fate(self, container) -> str:
        if "migrate" in container.name:
            return engine_state.SCRIPT
        is_new = "web" in container.name and self.first_digest not in container.image
        return engine_state.BROKEN if is_new and self._is_broken else "app"

    def _note_start(self, _host, act: str, container) -> None:
        if act == "start" and self.first_digest not in container.image:
            self._starts.append(container.name.strip("/").partition(".")[0])

    def release(self, *, volumes: tuple[str, ...] = (), is_broken: bool = False) -> None:
        """Publish a new image: under the followed tag, or else under one that the file names."""
        tag = FIRST if self._way == "tag" else SECOND
        self._is_broken = is_broken
        self.registry.volumes[self.registry.push(tag)] = volumes
        self.services["migrate"]["image"] = self.services["web"]["image"] = tag

    def deploy(self, way: str):
        project = {"name": "blog", "services": self.services, "volumes": {"data": {}}}
        Path("compose.yaml").write_text(json.dumps(project))
        ran = {
            "up": lambda: self._type(UP.removeprefix("swarmd ")),
            "console": lambda: ways.upload("blog"),
            "branch": lambda: ways.push("blog"),
            "app": lambda: ways.install("blog", self._type, "-d --allow host=blog.test"),
            "tag": lambda: self.site.user.wait(60),
        }[way]()
        self.site.user.wait(100 if way == "tag" else 50)
        return ran

    def _type(self, command: str):
        return self.site.user.run(self.site.swarm.first, f"swarmd {command}")

    def observe(self) -> dict[str, object]:
        view = self.site.swarm.first.daemon.view()
        seen = {}
        for service in view.services().values():
            spec = view.spec(service)
            is_old = spec.image.startswith("postgres") or self.first_digest in spec.image
            mounts = {(m.source, m.target) for m in spec.task_template.container_spec.mounts}
            seen[service.name] = (is_old, mounts, spec.labels.get(ALLOW))
        rows = [
            (host.name, ROW in host.engine.directories[volume_path("blog_data")])
            for host in self.site.world.machines
            for container in host.engine.containers.values()
            if container.status == "running" and container.image.startswith("postgres")
        ]
        history = json.loads(run(self.site, "swarmd stack history --json blog"))
        warnings = " ".join(text for entry in history[1:] for text in entry.get("Warnings", ()))
        return {
            "specs": seen,
            "rows": rows,
            "starts": list(dict.fromkeys(self._starts)),
            "is warned of the guard": "no longer guarded" in warnings,
            "is taken back": "automatic rollback" in history[-1]["Action"],
        }


@contextlib.contextmanager
def open_blog(way: str, folder: Path) -> Iterator[Blog]:
    swarm = CalmSwarm()
    folder.mkdir(exist_ok=True)
    try:
        swarm.loop.run_until_complete(swarm.found())
        with terminal(swarm) as user, pytest.MonkeyPatch.context() as patch:
            patch.chdir(folder)
            patch.setenv("DOCKER_CONFIG", str(folder))
            for host in swarm.world.machines:
                host.engine.missed_events = 0
            yield Blog(Site(user, folder), way, patch)
    finally:
        swarm.end()


def rename(blog: Blog) -> None:
    run(blog.site, "swarmd -p blog stop db")
    blog.services["pg"] = blog.services.pop("db")


def omit_guard(blog: Blog) -> None:
    del blog.services["web"]["deploy"]["labels"][ALLOW]
    blog.release(is_broken=False)


def rename_running(blog: Blog) -> None:
    blog.services["pg"] = blog.services.pop("db")


def add_migration(blog: Blog) -> None:
    blog.services["migrate"]["command"] = "migrate --to 2"
    blog.release()


FILES = ("up", "console", "branch", "app")
#: A change, the ways that can express it, those that refuse it, and a part of its outcome.
CHANGES = {
    "a new image": (Blog.release, (*FILES, "tag"), (), {"starts": ["blog_migrate", "blog_web"]}),
    "a new VOLUME": (
        lambda blog: blog.release(volumes=("/uploads",)),
        (*FILES, "tag"),
        ("tag",),
        {"is taken back": False},
    ),
    "a rename": (rename, FILES, (), {"starts": ["blog_pg"]}),
    "a rename of what runs": (rename_running, FILES, FILES, {}),
    "a migration": (add_migration, FILES, (), {"starts": ["blog_migrate", "blog_web"]}),
    "an omitted guard": (omit_guard, FILES, (), {"is warned of the guard": False}),
    "an opened guard": (
        lambda blog: blog.services["web"]["deploy"]["labels"].update({ALLOW: "0.0.0.0/0"}),
        FILES,
        ("branch",),
        {"is warned of the guard": True},
    ),
    "a broken release after its migration": (
        lambda blog: blog.release(is_broken=True),
        (*FILES, "tag"),
        (),
        {"is taken back": False},
    ),
}


@pytest.mark.parametrize(("change", "possible", "refusing", "part"), CHANGES.values(), ids=CHANGES)
def test_each_way_has_the_outcome_of_up_or_refuses(tmp_path, change, possible, refusing, part):
    outcomes = {}
    for way in possible:
        with open_blog(way, tmp_path / way) as blog:
            change(blog)
            before = blog.observe()
            ran = blog.deploy(way)
            outcomes[way] = blog.observe()
            if way in refusing:
                assert ran.code if ran else "VOLUME" in blog._type("status").out, way
                assert outcomes[way] == before, way
            else:
                assert outcomes[way] != before, (way, ran)
                assert outcomes[way] == outcomes["up"] | part | {"rows": [("h2", True)]}, (way, ran)


@pytest.fixture
def blog(tmp_path: Path) -> Iterator[Blog]:
    with open_blog("up", tmp_path / "blog") as opened:
        yield opened


def test_the_console_deploys_a_project_that_is_down_as_a_project(blog: Blog) -> None:
    before = blog.observe()
    run(blog.site, "swarmd down")
    assert blog.deploy("console").code == 0
    run(blog.site, "swarmd up --dry-run")
    assert blog.observe()["rows"] == before["rows"]


class Killed(BaseException):
    """As SIGKILL: the command sends nothing more."""


def read_state(site: Site) -> dict[str, object]:
    view = site.swarm.first.daemon.view()
    payloads = (*view.secrets().values(), *view.configs().values())
    return {
        **{service.name: view.spec(service) for service in view.services().values()},
        **{network.spec.name: network.spec for network in view.networks().values()},
        **{payload.spec.name: data_of(view.newest(payload)) for payload in payloads},
        **{node.id: dict(node.spec.labels) for node in view.nodes().values()},
        "revisions": len(view.stacks()["blog"]),
    }


@pytest.mark.parametrize("command", [UP, "swarmd stack deploy -d --prune -c compose.yaml blog"])
@pytest.mark.parametrize("death", [Killed, KeyboardInterrupt])
def test_a_client_that_dies_leaves_all_or_nothing(blog: Blog, monkeypatch, command, death) -> None:
    site = blog.site
    (send, left) = (Client.call, [0])

    def call(_client, *args, **options):
        left[0] -= 1
        if left[0] == -1 or (left[0] < 0 and death is Killed):
            raise death
        return send(*args, **options)

    def write(password: str) -> None:
        Path("password").write_text(password)
        volumes = {"data": {}}
        secrets = {"password": {"file": "password"}}
        project = {"name": "blog", "services": blog.services, "volumes": volumes}
        project |= {"secrets": secrets, "networks": {"back": {}}}
        Path("compose.yaml").write_text(json.dumps(project))

    blog.services["web"]["secrets"] = ["password"]
    write("old")
    run(site, command)
    rename(blog)
    blog.release()
    blog.services["pg"]["networks"] = ["back"]
    if command == UP:
        Path("site.conf").write_text("text")
        blog.services["web"]["volumes"] = ["./site.conf:/site.conf:ro"]
    write("new")
    site.user.wait(60)
    before = read_state(site)
    for count in itertools.count():
        left[0] = count
        with monkeypatch.context() as patch, contextlib.suppress(Killed):
            patch.setattr(Client, "call", call)
            assert site.user.run(site.swarm.first, command).code == 130 or left[0] >= 0
        site.user.wait(1)
        if (after := read_state(site)) != before:
            break
    assert count > 5
    assert (after["blog_password"], "blog_db" in after) == (b"new", False)
    assert after["revisions"] == before["revisions"] + 1
    site.user.wait(90)  # the leader does not wait for the client's end
    assert json.loads(run(site, "swarmd stack history --json blog"))[-1]["Outcome"] == "converged"
    run(site, command)
    assert read_state(site)["revisions"] == after["revisions"]


@pytest.mark.parametrize(
    ("meanwhile", "reason"),
    [
        ("volume move blog_db h3", "volume blog_data has left its node"),
        ("service update -d --no-resolve-image --backup @daily blog_db", "blog_db was updated"),
        ("service rm blog_web", "service blog_web was removed"),
    ],
)
def test_a_plan_is_made_anew_if_its_premises_change(blog, monkeypatch, meanwhile, reason) -> None:
    site = blog.site
    plan_again = Execution.plan_again
    pending = [meanwhile]

    def plan_slowly(*args, **options):
        while pending:
            run(site, f"swarmd {pending.pop()}")
        return plan_again(*args, **options)

    monkeypatch.setattr(Execution, "plan_again", plan_slowly)
    blog.services["db"]["environment"] = {"A": "1"}
    ran = blog.deploy("up")
    assert (ran.code, ran.err.count("Planning again"), reason in ran.err) == (0, 1, True), ran
    assert blog.observe()["rows"] == [("h3" if "move" in meanwhile else "h2", True)]
    run(site, "swarmd up --dry-run")


def test_a_plan_that_is_always_outdated_changes_nothing(blog: Blog, monkeypatch) -> None:
    plan_again = Execution.plan_again
    numbers = itertools.count()

    def plan_slowly(*args, **options):
        run(blog.site, f"swarmd service update -d --label-add n={next(numbers)} blog_db")
        return plan_again(*args, **options)

    monkeypatch.setattr(Execution, "plan_again", plan_slowly)
    blog.release()
    assert "Nothing was deployed" in blog.deploy("up").err
    assert blog.observe()["specs"]["blog_web"][0]


@pytest.mark.usefixtures("blog")
def test_one_write_can_label_a_node_twice() -> None:
    """As when two homes change places.  Only the first request can know the version."""
    planned = commit.PlannedClient("unix:///simulated")
    for label in ("a", "b"):
        node = planned.get("/nodes/h2")
        spec = {**node["Spec"], "Labels": {**node["Spec"]["Labels"], label: "1"}}
        planned.post(
            f"/nodes/{node['ID']}/update", spec, {"version": str(node["Version"]["Index"])}
        )
    Client(planned.host).post("/swarmd/stacks/blog/deploy", planned.describe_writes())
    assert {"a", "b"} <= Client(planned.host).get("/nodes/h2")["Spec"]["Labels"].keys()


@pytest.mark.usefixtures("blog")
@pytest.mark.parametrize("is_one_write", [False, True])
def test_a_seed_gives_no_new_service_the_tasks_of_a_removed_one(is_one_write: bool) -> None:
    def deploy(*requests: dict) -> None:
        body = {"Requests": requests, "Seed": "same"}
        Client("unix:///simulated").post("/swarmd/stacks/blog/deploy", body)

    spec = {"Name": "blog_a", "Labels": {NAMESPACE_LABEL: "blog"}}
    spec |= {"TaskTemplate": {"ContainerSpec": {"Image": FIRST}}}
    create = {"Method": "POST", "Path": "/services/create", "Body": spec}
    read, remove = ({"Method": method, "Path": "/services/blog_a"} for method in ("GET", "DELETE"))
    deploy(read | {"Path": "/services"}, create)
    pause(3)
    if not is_one_write:
        deploy(remove)
    with pytest.raises(ApiError, match="before"):
        deploy(remove if is_one_write else read | {"Path": "/services"}, create)
    with pytest.raises(ApiError, match="at most 600 requests"):
        deploy(*[read] * 601)


def test_a_deployment_that_fits_no_log_entry_is_sent_in_parts(blog: Blog) -> None:
    for name in "ab":
        Path(name).write_text(name * 900_000)
    project = json.loads(Path("compose.yaml").read_text())
    project["configs"] = {name: {"file": name} for name in "ab"}
    project["services"]["web"]["configs"] = list("ab")
    Path("compose.yaml").write_text(json.dumps(project))
    assert commit.TOO_LARGE_WARNING in run(blog.site, UP)
    assert read_state(blog.site)["blog_b"] == b"b" * 900_000
    assert commit.TOO_LARGE_WARNING not in run(blog.site, UP)
