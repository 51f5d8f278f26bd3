"""A mounted folder keeps the project's edits and the application's writes, whatever else happens."""

import functools
import json
import random
import re
import shutil
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest

from swarmd.api.message import Request
from swarmd.client.http import ApiError, Client
from swarmd.compose.project._ties import Obstacle, Ties
from swarmd.model.settings import BACKUP_COMMAND, RESTORE_COMMAND
from swarmd.ports.trees import Entry, EntryKind, Tree
from swarmd.sim.fakes.engine_state import volume_path
from swarmd.sim.fakes.trees import open_tree
from swarmd.sim.workloads import client, data
from swarmd.sim.world import Machine
from tests.advice import find_commands
from tests.unit.advice.conftest import DATA, ROW, Site
from tests.unit.advice.helpers.projects import UP, write_project
from tests.unit.agent.helpers.folder_store import write
from tests.unit.api.access.parts import caller

pytestmark = pytest.mark.slow

APP = {"volumes": ["./conf:/conf"]}
VOLUME = "blog_dir.conf"
READER = """
services: {reader: {image: "app:1", volumes: ["conf:/conf"]}}
volumes: {conf: {external: true, name: blog_dir.conf}}
"""


@dataclass
class Blog:
    site: Site

    def run(self, command: str, code: int = 0) -> str:
        ran = self.site.user.run(self.site.swarm.first, command)
        assert ran.code == code, ran
        return ran.out + ran.err

    def up(self, flags: str = "", code: int = 0, **files: str | None) -> str:
        write(Path("conf"), files)
        return self.run(f"{UP} {flags}", code)

    @property
    def host(self) -> Machine:
        self.site.user.wait_until(lambda: len({host.name for host in self.site.find_hosts()}) == 1)
        return self.site.find_hosts()[0]

    @property
    def tree(self) -> Tree:
        return open_tree(self.host.engine, volume_path(VOLUME))

    def read(self) -> dict[str, str]:
        tree = self.tree
        return {name: tree.read(name, 100).decode() for name in tree.list_names()}

    def write(self, name: str, text: str, tree: Tree | None = None) -> None:
        tree = tree or self.tree
        tree.stage(name, text.encode())
        tree.put(name, Entry(EntryKind.FILE))

    def back_up(self) -> None:
        swarm = self.site.swarm
        swarm.loop.run_until_complete(data.set_up_backups(client.Client(swarm.world), swarm.first))
        self.run("swarmd volume backup blog_app")


@pytest.fixture
def blog(site: Site, monkeypatch: pytest.MonkeyPatch) -> Blog:
    monkeypatch.chdir(site.folder)
    monkeypatch.setenv("DOCKER_CONFIG", str(site.folder))
    for machine in site.world.machines:
        machine.engine.missed_events = 0
    site.join(site.swarm.second, site.swarm.first, "worker")
    site.user.wait(3)
    write_project(app=APP)
    return Blog(site)


@pytest.mark.parametrize(("choice", "text"), [(0, "app"), (1, "2")])
def test_a_conflict_changes_nothing_until_it_is_settled(blog: Blog, choice: int, text: str) -> None:
    assert "./conf/a, ./conf/b" in blog.up("--dry-run", code=2, a="1", b="1")
    assert VOLUME not in blog.run("swarmd volume ls")
    blog.up()
    blog.write("a", "app")
    assert "is in no mounted folder" in blog.up("--keep-files typo", code=1)
    refusal = blog.up(code=1, a="2", b="2")
    assert blog.read() == {"a": "app", "b": "1"}
    blog.up(refusal.split("`")[1::2][choice])
    assert blog.read() == {"a": text, "b": "2"}
    blog.up("--dry-run")


def test_a_write_during_the_deployment_stays_and_is_reported(blog: Blog) -> None:
    blog.up(a="1")
    tree = blog.tree
    blog.site.world.on_act = lambda _, what, __: what == "start" or blog.write("a", "last", tree)
    assert "without your change of ./conf/a" in blog.up(code=1, a="2")
    assert blog.read() == {"a": "last"}


@pytest.mark.parametrize("seed", range(3))
def test_any_sequence_keeps_both_sides(blog: Blog, seed: int) -> None:
    chance = random.Random(seed)
    site = blog.site
    files = {"a": "0"}
    blog.up(**files)
    steps = ["edit", "edit", "rollback", "move", "down", "power", "clone", "zero", "full"]
    for number, step in enumerate(chance.sample(steps, len(steps)), 1):
        files[f"own{number}"] = step
        host = blog.host
        blog.write(f"own{number}", step)
        match step:
            case "rollback":
                blog.up(a="typo", more="typo")
                blog.run("swarmd stack rollback blog")
                assert blog.read() == files
            case "move":
                blog.run("swarmd volume move blog_app.1")
            case "down":
                blog.run("swarmd down --volumes")
            case "power":
                site.stop(host, power=True)
                site.start(host)
                site.user.wait(30)
            case "clone":
                shutil.copytree("conf", site.folder / "clone/conf")
                shutil.copy("compose.yaml", "clone")
                blog.up("--dry-run -f clone/compose.yaml")
            case "zero":
                blog.up("--scale app=0", a="unseen")
            case "full":
                host.engine.is_full = True
                assert "so nothing was deployed" in blog.up(code=1, a="unsent")
                host.engine.is_full = False
                assert blog.read() == files
        files["a"] = str(number)
        blog.up(a=files["a"], more=None)
        assert blog.read() == files, step


@pytest.mark.parametrize("labels", [{}, {BACKUP_COMMAND: "dump", RESTORE_COMMAND: "load"}])
def test_after_a_restore_the_next_up_sends_the_later_edits(blog: Blog, labels: Any) -> None:
    check = {"test": "true", "interval": "1s"}
    mounts = ["data:/a", "./conf:/conf"]
    write_project(app={"volumes": mounts, "deploy": {"labels": labels}, "healthcheck": check})
    blog.up(a="1")
    blog.write("own", "saved")
    blog.host.engine.directories[DATA] += (ROW,)
    blog.back_up()
    blog.up(a="2")
    blog.write("own", "damaged")
    blog.run("swarmd volume restore blog_app.1")
    assert blog.read() == {"a": "1", "own": "saved"}
    blog.up()
    assert blog.read() == {"a": "2", "own": "saved"}


def test_a_backup_from_before_the_first_files_is_restored(blog: Blog) -> None:
    blog.up()
    blog.write("own", "saved")
    blog.back_up()
    blog.up(a="1")
    blog.run("swarmd volume restore blog_app.1")
    assert blog.read() == {"own": "saved"}
    blog.up()
    assert blog.read() == {"own": "saved", "a": "1"}


def test_a_service_that_is_left_out_does_not_bring_old_files_back(blog: Blog) -> None:
    write_project(app=APP, worker={"volumes": ["./conf:/conf:ro"]})
    blog.up()
    for text in "12":
        blog.up("app", a=text)
        blog.run("swarmd service update --force blog_worker")
        assert blog.read() == {"a": text}


def test_an_upload_stays_one_until_it_is_written(blog: Blog) -> None:
    with pytest.MonkeyPatch.context() as patch:
        obstacle = Obstacle("it is an upload of 0.3", "wait")
        patch.setattr(Ties, "explain_mobility", lambda *_: obstacle)
        assert (
            "read-only (if the service writes there, add :rw; if not, add :ro): ./conf"
            in blog.up(a="1")
        )
    assert "add :rw" in blog.up("--dry-run")
    write_project(app={"volumes": ["./conf:/conf:rw"]})
    blog.up()
    assert blog.read() == {"a": "1"}


def test_a_token_of_one_stack_sends_its_folders_and_sees_no_others(
    blog: Blog, monkeypatch: pytest.MonkeyPatch
) -> None:
    limited = functools.partial(Request, caller=caller(stacks="blog"))
    monkeypatch.setattr("tests.advice.Request", limited)
    for text in "12":
        blog.up(a=text)
    assert (blog.read(), blog.host.name) == ({"a": "2"}, "h2")
    with pytest.raises(ApiError, match=r"bank_dir.conf not found"):
        Client("unix:///simulated").post("/swarmd/volumes/bank_dir.conf/files", {}, {"node": "h2"})


@pytest.mark.parametrize("host", ["h1", "h2"])
def test_an_import_goes_to_the_node_that_the_project_remembers(blog: Blog, host: str) -> None:
    write_project(web={})
    blog.up(f"--node {host}")
    write_project(web={}, app=APP)
    write(Path("conf"), {"a": "1"})
    blog.run("swarmd volume import app ./conf")
    assert [m.name for m in blog.site.world.machines if VOLUME in m.engine.volumes] == [host]


def test_replicas_that_outlast_a_failed_update_get_their_files_back(blog: Blog) -> None:
    deploy = {"replicas": 2, "update_config": {"order": "start-first"}}
    write_project(app={"volumes": ["./conf:/conf:rw"], "deploy": deploy})
    blog.up(a="1")
    tree = blog.tree
    engine = blog.host.engine
    old = set(engine.containers)

    def crash(what: str, container: Any) -> None:
        if what == "start" and tree.read("a", 100) == b"typo":
            blog.site.swarm.loop.call_soon(engine.exited, container.id, 1)

    engine.on_act = crash
    assert "is back at revision" in blog.up(code=1, a="typo")
    blog.site.user.wait(5)
    assert {key for key, found in engine.containers.items() if found.status == "running"} == old
    assert blog.read() == {"a": "1"}


def test_a_token_that_could_not_mount_a_folder_gets_no_digest_of_its_files(
    blog: Blog, monkeypatch: pytest.MonkeyPatch
) -> None:
    blog.up(a="1")
    url = f"/swarmd/volumes/{VOLUME}/files"
    query = {"node": blog.host.name}
    for stacks in ("blog", ""):
        limited = functools.partial(Request, caller=caller(stacks=stacks))
        monkeypatch.setattr("tests.advice.Request", limited)
        with pytest.raises(ApiError, match="grant managers"):
            Client("unix:///simulated").post(url, {}, query)
    assert "--grant-add managers" in blog.up(code=1)


def test_another_project_that_mounts_the_volume_changes_no_file(blog: Blog) -> None:
    blog.up()
    blog.up(a="1")
    tree = blog.tree
    Path("other.yaml").write_text(READER)
    blog.up("-p other -f other.yaml")
    assert tree.read("a", 100) == b"1"


def test_a_service_that_mounts_the_volume_by_its_name_gets_the_same_version(blog: Blog) -> None:
    blog.up()
    Path("compose.override.yaml").write_text(READER)
    blog.up(a="1")
    blog.run("swarmd service update --force blog_reader")
    assert blog.read() == {"a": "1"}


def test_a_rollback_passes_over_several_versions_to_a_folder_without_files(blog: Blog) -> None:
    blog.up()
    blog.write("own", "kept")
    blog.up("-d", a="1")
    blog.up("-d", a="typo")
    blog.run("swarmd stack rollback blog 1")
    assert blog.read() == {"own": "kept"}
    blog.up("-d", a="2")
    assert blog.read() == {"own": "kept", "a": "2"}


@pytest.mark.parametrize("text", ["1", None])
def test_an_up_that_cannot_see_the_volume_removes_no_file(blog: Blog, text: str | None) -> None:
    blog.up("-d --node h1")
    blog.up("-d --node=", a="1")
    blog.run("swarmd volume move blog_app h2")  # without the old copy, `up` would refuse
    host = blog.host
    blog.run("swarmd down")
    blog.site.stop(host)
    blog.site.user.wait(30)
    assert "goes on" in blog.up("--timeout 1s", 1, a=text)
    blog.site.start(host)
    assert blog.read() == {"a": "1"}
    blog.up("-d", a="2")
    assert blog.read() == {"a": "2"}


@pytest.mark.parametrize("mode", ["rw", "ro"], ids=["volume", "upload"])
@pytest.mark.parametrize("was_sent", [False, True], ids=["new", "sent earlier"])
def test_a_ds_store_is_no_edit(blog: Blog, mode: str, was_sent: bool) -> None:
    write_project(app={"volumes": [f"./conf:/conf:{mode}"]})
    with pytest.MonkeyPatch.context() as patch:
        for module in ("folder_scans", "project") if was_sent else ():
            patch.setattr(f"swarmd.deploy.{module}.FINDER_FILE", "none")
        assert (".DS_Store" in blog.up("--verbose", a="1", **{".DS_Store": "1"})) is was_sent
    for text in ("2", None):
        assert ".DS_Store" not in blog.up("--dry-run --verbose", **{".DS_Store": text})
    assert ".DS_Store" not in blog.up("-d --verbose", a="2")
    if mode == "rw":
        assert blog.read() == {"a": "2"} | ({".DS_Store": "1"} if was_sent else {})
    else:
        assert (".DS_Store" in blog.run("swarmd service inspect blog_app")) is was_sent
        write_project(app={})
        blog.up("-d")
        (service,) = json.loads(blog.run("swarmd service inspect blog_app"))
        assert "DS_Store" not in str(service["Spec"])


@pytest.mark.parametrize("mount", ["./conf:/conf:rw", "./conf:/conf:ro"], ids=["volume", "upload"])
def test_the_grants_of_the_deployed_stack_and_of_the_files_are_named_at_once(
    blog: Blog, monkeypatch: pytest.MonkeyPatch, mount: str
) -> None:
    def limit(grants: str) -> None:
        limited = functools.partial(Request, caller=caller(stacks="blog", grants=grants))
        monkeypatch.setattr("tests.advice.Request", limited)

    write_project(app={"volumes": [mount]})
    blog.up("-d", a="1")
    write_project(app={"volumes": [mount], "ports": ["8471:80"], "cap_add": ["SYS_TIME"]})
    limit("")
    (command,) = find_commands(blog.up("--dry-run", code=1, a="2"))
    grants = re.findall(r"--grant-add (\S+)", command)
    assert grants == ["capability=CAP_SYS_TIME", "managers", "port=8471"]
    limit(f"{grants[0]} {grants[2]}")
    assert "what is deployed" in blog.up("-d", code=1)
    limit(" ".join(grants))
    blog.up("-d")
