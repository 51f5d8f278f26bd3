"""The console changes a project without its folder, and loses nothing that `up` has sent."""

import json
import shutil
from pathlib import Path

import msgspec
import pytest

from swarmd.api.writes.policies import apply_policies
from swarmd.compose.reading.envfile import format_variables
from swarmd.console import chores
from swarmd.errors import SwarmError
from swarmd.model.user import Caller, Rights, UserRole
from swarmd.sim.workloads.client import Client as SimClient
from swarmd.sim.workloads.data import set_up_backups
from swarmd.stacks.content import revisions
from swarmd.stacks.files import find_files, refresh_files
from swarmd.stacks.recording import Author
from tests.unit.advice.conftest import Site
from tests.unit.advice.helpers.chores import connect, do, judge, plan
from tests.unit.advice.helpers.daily import run

pytestmark = pytest.mark.slow

UP = "swarmd up -d --no-build"
COMPOSE = """name: blog
include: [db/compose.yaml]
services:
  web:
    image: busybox:${TAG}
    build: {context: ., args: ["NPM=${NPM:?}"]}
    depends_on: [db]
    env_file: web.env
    environment: [FROM_SHELL, "TITLE=${TITLE}"]
    secrets: [key, token]
    volumes: ["./conf:/conf:ro", "../outside.pem:/pem:ro", "${PWD}/site:/site:rw"]
secrets:
  key: {file: key.txt}
  token: {environment: TOKEN}
"""
FILES = {
    "compose.yaml": COMPOSE,
    "db/compose.yaml": "services: {db: {image: busybox, volumes: ['data:/data']}}\nvolumes: {data: }",
    ".env": "TAG=1\nTITLE='a $5 \"blog\"'\nTOKEN=hidden-token\nNPM=hidden\nUNUSED=hidden\n",
    "web.env": "# OLD=hidden-comment\nLEVEL=info\n",
    "key.txt": "hidden-key",
    "conf/run.sh": "echo",
    "conf/empty": "",
    "site/index.html": "hello",
    "../outside.pem": "hidden-pem",
}


@pytest.fixture(autouse=True)
def _deploy(site: Site, monkeypatch: pytest.MonkeyPatch) -> None:
    folder = site.folder / "blog"
    for name, text in FILES.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text(text)
    monkeypatch.chdir(folder)
    Path("conf/run.sh").chmod(0o755)
    Path("../outside.pem").chmod(0o600)
    for name, text in {"DOCKER_CONFIG": folder, "PWD": folder, "FROM_SHELL": "laptop"}.items():
        monkeypatch.setenv(name, str(text))
    run(site, UP)
    site.user.wait(20)


def change(old: str, new: str) -> dict:
    assert old in COMPOSE
    return {"texts": {"compose.yaml": COMPOSE.replace(old, new)}}


def set_variables(**values: str) -> dict:
    kept = chores._fetch_project(connect(), "blog").inputs.variables
    return {"variables": format_variables({**kept, **values})}


def read_container(name: str = "blog_web") -> dict:
    return connect().get(f"/services/{name}")["Spec"]["TaskTemplate"]["ContainerSpec"]


def test_an_edit_changes_only_what_it_names(site: Site, monkeypatch: pytest.MonkeyPatch) -> None:
    before = read_container()
    monkeypatch.chdir(site.folder)
    monkeypatch.setenv("FROM_SHELL", "console")
    shutil.rmtree("blog")
    Path("outside.pem").write_text("the console's own")
    assert plan("edit", **set_variables())["differences"] == []
    do(site, "edit", texts={"web.env": "LEVEL=debug"})
    do(site, "edit", **set_variables(TITLE="new"))
    assert read_container() == {**before, "Env": ["FROM_SHELL=laptop", "LEVEL=debug", "TITLE=new"]}
    run(site, "swarmd stack rollback -d blog")
    assert "TITLE=new" not in set_variables()["variables"]
    assert plan("edit")["differences"] == []


def test_no_secret_and_no_unused_variable_is_kept(site: Site) -> None:
    before = read_container()["Secrets"]
    do(site, "edit", **set_variables(TOKEN="hidden-new"))
    assert [s["SecretName"] for s in read_container()["Secrets"] if s not in before] == [
        "blog_token"
    ]
    kept = msgspec.json.encode(revisions(site.swarm.first.daemon.view(), "blog")).decode()
    assert "laptop" in kept
    assert "hidden" not in kept
    assert "laptop" not in json.dumps(connect().get("/swarmd/stacks/blog/revisions/1"))


def test_what_the_swarm_lacks_is_refused_and_never_read_here() -> None:
    Path("other").write_text("A=1")
    for fields, refusal in [
        (change("env_file: web.env", f"env_file: {Path.cwd()}/other"), "other not found"),
        (change("db/compose.yaml", "other"), "other not found"),
        (change("key.txt", "other"), "lacks the data for secret blog_key"),
        (change("./conf:", "./other:"), "needs files that the swarm lacks"),
        (change("/conf:ro", "/conf:rw"), "needs files that the swarm lacks"),
        (change("${TITLE}", "${DOCKER_CONFIG}"), "DOCKER_CONFIG is not set"),
        (change("${TITLE}", "${TOKEN}"), "has not kept the value of TOKEN"),
        (change("FROM_SHELL", "TOKEN"), "has not kept the value of TOKEN"),
        (set_variables(NEW="1"), "no service uses NEW"),
        ({"texts": {"../x": ""}}, "has no file"),
        ({"base": "older"}, "since you began"),
        ({"version": "older"}, "since this plan"),
    ]:
        with pytest.raises(SwarmError, match=refusal):
            plan("edit", **fields)


def test_up_asks_before_it_undoes_an_edit(site: Site) -> None:
    do(site, "edit", **set_variables(TITLE="new"), **change("name: blog", "name: blog # mine"))
    assert "console's edits of TITLE, compose.yaml" in run(site, UP, 1)
    Path("compose.yaml").write_text(COMPOSE.replace("name: blog", "name: blog # mine"))
    assert "console's edits of TITLE." in run(site, UP, 1)
    Path(".env").write_text(FILES[".env"] + "TITLE=new")
    assert "console" not in run(site, UP)
    Path(".env").write_text(FILES[".env"] + "TITLE=newer")
    run(site, UP)
    do(site, "edit", **set_variables(TITLE="newest"))
    run(site, f"{UP} --replace")
    assert "TITLE=newer" in read_container()["Env"]


def test_a_pull_deploys_the_new_image_of_a_tag(site: Site) -> None:
    before = read_container()
    digest = "sha256:" + "7" * 64
    site.swarm.first.engine.registry.tags["busybox:1"] = digest
    assert [found["Name"] for found in do(site, "pull")["differences"]] == ["web"]
    assert read_container() == {**before, "Image": f"busybox:1@{digest}"}


def test_new_access_to_the_hosts_is_a_risk() -> None:
    (risk,) = (r for r in plan("edit", **change("./conf:", "/etc:"))["risks"] if "beyond" in r)
    assert "/etc" in risk


def test_stop_start_and_removal_keep_the_data(site: Site) -> None:
    assert len(do(site, "stop")["differences"]) == 2
    assert site.find_hosts() == []
    do(site, "start")
    assert len(site.find_hosts()) == 2
    assert "blog_key" in do(site, "remove")["risks"][0]
    assert site.find_hosts() == connect().list("/secrets") == []
    assert {"blog_data", "blog_dir.site"} <= site.swarm.first.engine.volumes.keys()


def test_protection_follows_the_copies_and_not_the_labels(site: Site) -> None:
    site.swarm.loop.run_until_complete(set_up_backups(SimClient(site.world), site.swarm.first))
    update = "swarmd service update -d --no-resolve-image blog_db"
    assert judge() == ("unsaved", "it has no backup")
    run(site, "swarmd volume backup blog_db")
    assert judge() == ("ageing", "no further backup is scheduled")
    run(site, f"{update} --backup @daily")
    assert judge() == ("saved", "if h1 dies, you have to restore it")
    run(site, f"{update} --failover-max-loss 48h")
    assert judge()[0] == "saved"
    run(site, f"{update} --mount-add src=more,dst=/more")
    assert judge() == ("unsaved", "its last backup lacks volume more")


def test_a_pull_spares_an_image_that_is_never_pulled(site: Site) -> None:
    do(site, "edit", **change("env_file: web.env", "env_file: web.env\n    pull_policy: never"))
    site.swarm.first.engine.registry.tags["busybox:1"] = "sha256:" + "7" * 64
    assert plan("pull")["differences"] == []


@pytest.mark.parametrize(
    "text", ["A=hidden\nA=new # hidden", 'A="new"#hidden', "A: hidden\nA: new"]
)
def test_former_values_and_those_of_other_profiles_are_not_kept(
    site: Site, monkeypatch: pytest.MonkeyPatch, text: str
) -> None:
    tool = {"image": "busybox", "profiles": ["tools"], "environment": {"KEY": "${PROD_KEY}"}}
    Path("compose.override.yaml").write_text(json.dumps({"services": {"tool": tool}}))
    Path("web.env").write_text(text)
    monkeypatch.setenv("PROD_KEY", "hidden")
    run(site, UP)
    assert b"hidden" not in msgspec.json.encode(revisions(site.swarm.first.daemon.view(), "blog"))
    assert plan("pull")["version"]


@pytest.mark.parametrize("grants", [(), ("managers",)])
def test_only_a_caller_with_the_stacks_grants_leaves_files_to_deploy(site: Site, grants) -> None:
    view = site.swarm.first.daemon.view()
    first, *others = find_files(view, "blog")
    files = [msgspec.structs.replace(first, text=f"{first.text}# planted"), *others]
    caller = Caller(name="ci", rights=Rights(role=UserRole.DEPLOY, stacks=("blog",), grants=grants))
    (change,) = apply_policies(
        view, refresh_files(view, "blog", files), view.time, Author("ci"), caller
    )
    assert change.record.files[0] == (files[0] if grants else first)


def test_the_cost_of_a_failover_is_told_once(site: Site) -> None:
    update = "swarmd service update -d --no-resolve-image blog_db --mirror 10s --failover-max-loss"
    assert "while swarmd stays off" in run(site, f"{update} 1m")
    assert "while swarmd stays off" not in run(site, f"{update} 2m")


def edit_service(name: str, value: int | str) -> dict:
    return {"service_edit": {"service": f"blog_{name}", "value": value}}


def test_a_scale_and_an_update_outlast_the_next_deployment(site: Site) -> None:
    assert do(site, "edit-service", **edit_service("web", 2))["editedFile"] == "compose.yaml"
    assert len(site.find_hosts()) == 3
    shown = do(site, "edit-service", **edit_service("db", "busybox:2"))
    assert shown["editedFile"] == "db/compose.yaml"
    assert read_container("blog_db")["Image"].startswith("busybox:2")
    assert plan("edit")["differences"] == []
    assert "console's edits of compose.yaml" in run(site, UP, 1)


def test_a_scale_that_would_deploy_more_leaves_the_files_alone(site: Site) -> None:
    with pytest.raises(SwarmError, match="they build the image of web"):
        plan("edit-service", **edit_service("web", "busybox:2"))
    for command, other in [
        ("service update -d --env-add A=1 blog_web", "change environment.A of blog_web"),
        ("service update -d --env-add A=1 blog_db", "change blog_db"),
        ("stop db", "start what has stopped"),
    ]:
        run(site, f"swarmd {command}")
        with pytest.raises(SwarmError, match=f"would also {other}$"):
            plan("edit-service", **edit_service("web", 2))
        run(site, UP)
        site.user.wait(20)


def test_a_scale_does_not_end_the_watch_of_a_release(site: Site) -> None:
    edit = set_variables(TITLE="new")
    plan("edit", **edit, version=plan("edit", **edit)["version"])
    with pytest.raises(SwarmError, match="revision 2 has not ended"):
        plan("edit-service", **edit_service("web", 2))
    site.user.wait(60)
    assert plan("edit-service", **edit_service("web", 2))["editedFile"]
