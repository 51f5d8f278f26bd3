"""A folder and the paths in it stay one volume, through all that happens to a project."""

import json
from pathlib import Path

import msgspec
import pytest
from msgspec.structs import replace

from swarmd.client.http import Client
from swarmd.deploy.messages import SILENT
from swarmd.deploy.request import Request
from swarmd.deploy.sources import DeployedProject
from swarmd.deploy.stored import Edit, plan_stored
from swarmd.errors import PreconditionError
from swarmd.model.deployment.rollout import PullPolicy
from swarmd.model.spec import ServiceSpec
from swarmd.model.storage.folders import get_subpath
from swarmd.ports.compose import ComposeMount
from swarmd.ports.trees import Entry, EntryKind, Tree
from swarmd.sim.fakes.engine_state import volume_path
from swarmd.sim.fakes.trees import open_tree
from swarmd.wire.mounts import hide_stores
from tests.unit.advice.compose_blog import SOURCES, TAKE_OVER, Blog, read_rows
from tests.unit.advice.conftest import Site
from tests.unit.advice.helpers.projects import UP, write_project
from tests.unit.advice.helpers.sources import HOST
from tests.unit.agent.helpers.folder_store import SQLITE, write

pytestmark = pytest.mark.slow

VOLUME = "blog_dir.data"
OUTER = {"volumes": ["./data:/data"]}
INNER = {"volumes": ["./data/db:/db"]}
UNCHANGED = "Nothing had to change"


class Project:
    def __init__(self, site: Site) -> None:
        self.site = site

    def ok(self, command: str) -> str:
        return self.site.user.ok(self.site.swarm.first, command)

    def up(self) -> str:
        """Deploy the project, and return the warnings."""
        ran = self.site.user.run(self.site.swarm.first, UP)
        assert ran.code == 0, ran
        return ran.err

    def refused(self, command: str) -> str:
        return self.site.user.refused(self.site.swarm.first, command)

    @property
    def tree(self) -> Tree:
        self.site.user.wait_until(lambda: len({host.name for host in self.site.find_hosts()}) == 1)
        return open_tree(self.site.find_hosts()[0].engine, volume_path(VOLUME))

    def write_row(self) -> None:
        tree = self.tree
        tree.stage("db/row", b"kept")
        tree.put("db/row", Entry(EntryKind.FILE))


@pytest.fixture
def project(site: Site, monkeypatch: pytest.MonkeyPatch) -> Project:
    monkeypatch.chdir(site.folder)
    monkeypatch.setenv("DOCKER_CONFIG", str(site.folder))
    site.join(site.swarm.second, site.swarm.first, "worker")
    site.user.wait(3)
    write_project(app=OUTER, db=INNER)
    return Project(site)


def test_a_part_keeps_its_data_through_a_move_a_rename_and_down(project: Project) -> None:
    assert "./data shares its volume with ./data/db" in project.ok(UP)
    assert project.tree.inspect("db").mode == 0o755
    project.write_row()
    assert UNCHANGED in project.ok(UP)
    project.ok("swarmd volume move blog_db.1")
    project.ok("swarmd stop db")
    write_project(app=OUTER, store=INNER)
    project.ok(f"{UP} --remove-orphans")
    assert "  ./data: `swarmd volume export" in project.ok("swarmd down")

    # Of a folder that no service mounts, only the parts are sent.
    write(Path("data"), {"private": "not mounted", "db/seed": "1"})
    write_project(store=INNER)
    project.ok(UP)
    assert project.tree.list_names() == ["db"]
    assert [project.tree.read(f"db/{name}", 9) for name in ("row", "seed")] == [b"kept", b"1"]
    assert UNCHANGED in project.ok(UP)


def test_up_makes_the_folder_of_a_new_part_and_of_one_that_was_removed(project: Project) -> None:
    write_project(app=OUTER)
    project.ok(UP)
    write_project(app=OUTER, db={"volumes": ["./data/a/db:/db"]})
    for is_removed in (False, True):
        assert ("./data/a/db was removed from volume" in project.up()) is is_removed
        assert project.tree.inspect("a/db").kind is EntryKind.DIRECTORY
        assert UNCHANGED in project.ok(UP)
        project.tree.remove("a/db")


@pytest.mark.parametrize(
    ("part", "removed", "warning"),
    [
        ("token", ["token"], "lacks ./data/token, so no task that mounts it can start"),
        ("db", ["db/seed", "db"], "is made anew without its former files"),
    ],
)
def test_a_removed_part_is_sent_again_on_request(project: Project, part, removed, warning) -> None:
    write(Path("data"), {removed[0]: "1"})
    write_project(app=OUTER, db={"volumes": [f"./data/{part}:/part"]})
    project.ok(UP)
    for path in removed:
        project.tree.remove(path)
    said = project.up()
    assert warning in said
    assert f"add `--overwrite-files ./data/{part}`" in said
    project.ok(f"{UP} --overwrite-files ./data/{part}")
    assert project.tree.read(removed[0], 9) == b"1"
    assert not project.up()


@pytest.mark.parametrize("has_volume", [False, True])
@pytest.mark.parametrize(
    ("awaited", "guess", "created", "kind"),
    [
        ([], "becomes a folder", "a.b", EntryKind.FILE),
        (["app"], "has to create ./data/a.b", "a.b/.gitkeep", EntryKind.DIRECTORY),
    ],
)
def test_a_guess_of_a_missing_part_is_named_and_can_be_corrected(
    project: Project, has_volume: bool, awaited, guess: str, created: str, kind: EntryKind
) -> None:
    if has_volume:
        write_project(app=OUTER)
        project.ok(UP)
    write_project(app=OUTER, db={"volumes": ["./data/a.b:/part"], "depends_on": awaited})
    assert guess in project.ok(UP)
    write(Path("data"), {created: ""})
    assert guess not in project.ok(UP)
    assert project.tree.inspect("a.b").kind is kind


def test_a_task_of_a_part_sees_nothing_of_the_store(project: Project) -> None:
    write(Path("data"), {"private": "1"})
    project.ok(UP)
    assert project.tree.read("private", 9) == b"1"
    engine = project.site.find_hosts()[0].engine
    assert open_tree(engine, volume_path(f"{VOLUME}..sent")).inspect("empty")
    client = Client(HOST)
    for name, subpaths in (("app", ["", ""]), ("db", ["db", "empty"])):
        spec = msgspec.convert(client.get(f"/services/blog_{name}")["Spec"], ServiceSpec)
        assert list(map(get_subpath, hide_stores(spec.mounts))) == subpaths


def test_a_new_home_belongs_to_the_service_with_a_dump(project: Project) -> None:
    write_project(app=OUTER, db=INNER | {"deploy": {"labels": {"swarmd.backup-command": "dump"}}})
    project.ok(UP)
    labels = Client(HOST).get("/services/blog_app")["Spec"]["Labels"]
    assert labels["swarmd.shared-home"] == "blog_db"


def test_the_plan_shows_a_renamed_part_by_its_paths(project: Project) -> None:
    project.ok(UP)
    write_project(app=OUTER, db={"volumes": ["./data/pg:/db"]})
    planned = project.site.user.run(project.site.swarm.first, f"{UP} --dry-run")
    assert "./data/pg takes the place of ./data/db" in planned.err
    assert "volumes: ./data/db:/db → ./data/pg:/db" in planned.out


def test_a_database_that_a_new_part_would_lack_is_refused(project: Project) -> None:
    write_project(app=OUTER)
    project.ok(UP)
    write(Path("data"), {"db/PG_VERSION": "17", "other.db": SQLITE})
    write_project(app=OUTER, db=INNER)
    assert f"volume {VOLUME} lacks ./data/db, which is a database" in project.refused(UP)


def test_an_import_into_a_part_does_not_replace_the_whole(project: Project) -> None:
    write(Path("old"), {"row": "1"})
    for command in (UP, "swarmd down"):
        assert "only the part db" in project.refused("swarmd volume import --replace db ./old")
        project.ok(command)


def test_the_leader_refuses_an_import_into_a_part_by_any_name(project: Project) -> None:
    write(Path("old"), {"row": "1"})
    project.ok(UP)
    project.write_row()
    for name in ("blog_db", "blog_db.1", "blog_db:/db/", "db:/db"):
        assert "only the part db" in project.refused(f"swarmd volume import --replace {name} ./old")
    assert project.tree.read("db/row", 9) == b"kept"
    for name in ("blog_app", VOLUME, f"blog_db:{VOLUME}"):
        project.ok(f"swarmd volume import --replace {name} ./old")


def test_an_edit_in_the_console_keeps_parts_and_modes_and_adds_no_part(project: Project) -> None:
    write(Path(), {"data/token": "1", "site/page": "1"})
    Path("site").chmod(0o711)
    write_project(app=OUTER, db={"volumes": ["./data/db:/db", "./site:/s:ro"], "secrets": ["t"]})
    files = json.loads(Path("compose.yaml").read_text()) | {
        "secrets": {"t": {"file": "data/token"}}
    }
    Path("compose.yaml").write_text(json.dumps(files))
    project.ok(UP)
    client = Client(HOST)
    found = client.get("/swarmd/stacks/blog/project", {"files": "1"})
    request = Request(pull=PullPolicy.NEVER, deployed=msgspec.convert(found, DeployedProject))
    outcome = plan_stored(client, "blog", Edit(), request, SILENT.warn).preview(SILENT.warn)
    assert [found for found in outcome.outcome()["Differences"] if found["Action"]] == []

    edit = Edit(texts={"compose.yaml": json.dumps(files).replace("data/token", "data/other")})
    with pytest.raises(PreconditionError, match=r"\./data/other needs files that the swarm lacks"):
        plan_stored(client, "blog", edit, request, SILENT.warn)


@pytest.mark.parametrize("is_outer_written", [True, False])
def test_a_take_over_copies_a_folder_once_for_all_its_parts(
    site: Site, monkeypatch: pytest.MonkeyPatch, is_outer_written: bool
) -> None:
    blog = Blog(site, monkeypatch)
    (made,) = blog.engine.projects["blog"]
    inner = ComposeMount(source=f"{SOURCES['/media']}/in", target="/in")
    blog.engine.directories[inner.source] = ("row 0",)
    blog.engine.projects["blog"] = [replace(made, mounts=(*made.mounts, inner))]
    outer = "./media:/media" if is_outer_written else "./media:/media:ro"
    blog.write_file(volumes=["rows:/rows", outer, "./media/in:/in"])
    if is_outer_written:
        blog.take_over()
        assert "blog_dir.media.in" not in blog.engine.volumes
        blog.user.ok(blog.manager, "swarmd down --hand-back --yes")
        assert read_rows(blog.engine, SOURCES["/media"])
        assert not [path for path in blog.engine.directories if "/in-before-" in path]
    else:
        write(Path("media"), {"page": "1"})
        assert "list that folder in x-swarmd-bind" in blog.user.refused(blog.manager, TAKE_OVER)
        Path("compose.override.yaml").write_text("x-swarmd-bind: [./media]")
        assert "./media/in stays /srv/blog/media/in" in blog.user.ok(blog.manager, TAKE_OVER)
