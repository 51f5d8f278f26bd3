"""`swarmd up --git` deploys a commit, which gets nothing of the machine that fetches it."""

import json
from pathlib import Path

import pytest

from swarmd.deploy.pulls import MissingImageError
from swarmd.stacks.content import revisions
from tests.advice import terminal
from tests.repository import commit
from tests.unit.deploy.helpers.follower import deploy
from tests.unit.stacks.helpers.bad_up import list_running, set_registry
from tests.unit.stacks.simulated import Shop

pytestmark = pytest.mark.slow

OUTSIDE = "leads out of the repository"
STORAGE = {"volumes": {"storage": {}}}


def project(top: dict | None = None, **keys: object) -> dict[str, str]:
    services = {"web": {"image": "app:1", **keys}}
    return {"compose.yaml": json.dumps({"services": services, **(top or {})})}


def test_a_revision_names_its_commit_and_an_unchanged_project_restarts_nothing(
    shop: Shop, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("OWN", "of the laptop")
    repository = shop.folder / "shop.git"
    variables = shop.folder / "variables"
    variables.write_text("B=given")
    files = project(
        {"name": "bank"},
        build=".",
        env_file=".env",
        environment={"C": "${OWN:-$B}"},
        volumes=["../conf:/conf:ro"],
    )
    files = {f"ops/{name}": text for name, text in (files | {".env": "A=1\nB=2"}).items()}
    first = commit(repository, files | {"conf": "text"})
    line = f"up --git {repository}#main -f ops/compose.yaml --env-file {variables} -m note"
    ran = shop(line)
    assert (ran.code, "Nothing is built from git" in ran.out) == (0, True), ran
    assert shop.specs()["shop_web"].task_template.container_spec.env == (
        "A=1",
        "B=given",
        "C=given",
    )
    before = list_running(shop)
    commit(repository, {"README": "news"})
    assert "Nothing had to change" in shop(line).out
    assert list_running(shop) == before
    assert [item.message for item in revisions(shop.view, "shop")] == [f"commit {first[:12]}: note"]


@pytest.mark.parametrize(
    ("top", "keys", "target"),
    [
        ({}, {"volumes": ["./.env:/app/.env:ro"]}, "/app/.env"),
        ({}, {"volumes": ["./.env:/app/.env"]}, "/app/.env"),
        (STORAGE, {"volumes": ["./.env:/app/.env", "storage:/app/storage"]}, "/app/.env"),
        ({"configs": {"env": {"file": ".env"}}}, {"configs": ["env"]}, "/env"),
    ],
)
def test_the_given_variables_are_mounted_as_a_secret(shop: Shop, top, keys, target) -> None:
    repository = shop.folder / "shop.git"
    variables = shop.folder / "variables"
    variables.write_text("KEY=marker12345")
    commit(repository, project(top, **keys))
    ran = shop(f"up --git {repository}#main --env-file {variables}")
    assert (ran.code, ":rw" in ran.out) == (0, False), ran
    container = shop.specs()["shop_web"].task_template.container_spec
    (secret,) = container.secrets
    assert (secret.file.name, secret.file.mode, secret.file.uid) == (target, 0o444, "0")
    assert b"marker12345" in shop.state()[secret.secret_name]
    assert (container.configs, dict(shop.view.configs())) == ((), {})


def deploy_variables(shop: Shop, mode: str):
    repository = shop.folder / "shop.git"
    variables = shop.folder / "variables"
    variables.write_text("KEY=marker12345")
    mounts = [f"./.env:/app/.env{mode}", "storage:/app/storage"]
    commit(repository, project(STORAGE, volumes=mounts))
    return shop(f"up --git {repository}#main --env-file {variables}")


def list_mounted(shop: Shop) -> list[str]:
    return [mount.target for mount in shop.specs()["shop_web"].task_template.container_spec.mounts]


def test_the_given_variables_take_no_writes(shop: Shop) -> None:
    for _ in ("new", "deployed"):
        before = shop.state()
        ran = deploy_variables(shop, ":rw")
        assert (ran.code, "cannot take writes: write :ro" in ran.err) == (1, True), ran
        assert shop.state() == before
        assert deploy_variables(shop, ":ro").code == 0
        assert list_mounted(shop) == ["/app/storage"]


def test_a_commit_reads_no_other_file_and_builds_nothing(shop: Shop) -> None:
    own = str(shop.folder / "own")
    Path(own).write_text("{}")
    cases = [
        (project(env_file=own), OUTSIDE),
        (project(label_file=own), OUTSIDE),
        (project(extends={"file": own, "service": "web"}), OUTSIDE),
        (project({"include": [own]}), OUTSIDE),
        (project({"secrets": {"key": {"file": own}}}, secrets=["key"]), OUTSIDE),
        (project({"configs": {"c": {"file": "c"}}}, configs=["c"]) | {"c": Path(own)}, OUTSIDE),
        (project(security_opt=[f"seccomp={own}"]), OUTSIDE),
        (project(volumes=[f"{'../' * 20}{own}:/own:ro"]), OUTSIDE),
        (project(volumes=["./link:/own:ro"]) | {"link": Path(own)}, OUTSIDE),
        (project() | {".env": Path(own)}, OUTSIDE),
        (project() | {".env": f"COMPOSE_FILE={own}"}, OUTSIDE),
        (project(volumes=["~/own:/own:ro"]) | {".env": f"HOME={shop.folder}"}, OUTSIDE),
        ({"compose.yaml": Path(own)}, OUTSIDE),
        (project(command="$PATH"), "compose.yaml:1: variable PATH is not set"),
        ({"compose.yaml": "services: {web: {build: .}}"}, "nothing is built from git"),
        ({"README": ""}, "the commit has no compose.yaml"),
    ]
    for number, (files, message) in enumerate(cases):
        commit(repository := shop.folder / f"case{number}", files)
        ran = shop(f"up --git {repository}")
        assert (ran.code, message in ran.err) == (1, True), (files, ran)
    assert not shop.view.stacks()


def test_a_fresh_checkout_of_a_writable_folder_is_no_change(shop: Shop) -> None:
    repository = shop.folder / "shop"
    commit(repository, project(volumes=["./pages:/pages:rw"]) | {"pages/about": "text"})
    with terminal(shop.swarm) as user:
        user.ok(shop.swarm.first, command := f"swarmd up --git {repository}")
        assert "Nothing had to change" in user.ok(shop.swarm.first, command)


def test_a_followed_commit_waits_for_its_image(shop: Shop) -> None:
    repository = shop.folder / "shop"
    for image in ("app:1", "app:2"):  # the first deployment, and an update
        commit(repository, project(image=image))
        before = shop.state()
        set_registry(shop, "refuses")
        with pytest.raises(MissingImageError):
            deploy(repository)
        assert shop.state() == before
        set_registry(shop, "answers")
        assert deploy(repository) == ""
        assert shop.specs()["shop_web"].image.startswith(image)


def test_a_followed_commit_obeys_its_pin(shop: Shop) -> None:
    commit(repository := shop.folder / "shop", project({"x-swarmd-swarm": "staging"}))
    for swarm in ("prod", ""):
        assert "pins the project to staging" in deploy(repository, swarm=swarm)
    assert not shop.specs()
    assert (deploy(repository, swarm="staging"), list(shop.specs())) == ("", ["shop_web"])
