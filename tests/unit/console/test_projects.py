"""A service's buttons agree with its project's files, which only a deployer sees or changes."""

import asyncio
import copy
import re
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from swarmd.console._repository import NewRepository
from swarmd.console._service_files import _describe_undoing
from swarmd.console.actions import Rollback, Scale, Update
from swarmd.errors import InvalidArgumentError
from swarmd.model.deployment.project import COMPOSE as COMPOSE_LABEL
from swarmd.model.names import NAMESPACE_LABEL, STACK_IMAGE_LABEL
from swarmd.stacks.content import revisions
from swarmd.stacks.files import find_files
from swarmd.store.entry import PutStackRevision
from tests.unit.console.helpers.access import PASSWORD, account
from tests.unit.console.helpers.projects import (
    COMPOSE,
    deploy_project,
    edit_project,
    succeed,
    take_back,
)
from tests.unit.console.parts import Daemon, Page

SCALE = {"action": "scale", "id": "shop_web", "replicas": 3}
OF_STACK = {NAMESPACE_LABEL: "shop", STACK_IMAGE_LABEL: "busybox:1"}
OF_PROJECT = {**OF_STACK, COMPOSE_LABEL: "yes"}


@pytest.fixture
async def project(daemon: Daemon) -> None:
    await asyncio.to_thread(deploy_project, daemon.host)
    await succeed(daemon)


async def log_in(daemon: Daemon, shared: SimpleNamespace, role: str, **rights: list[str]) -> Page:
    await daemon.api.ask("user_create", body=account(role) | rights)
    await shared.page.log_in(name="bob", password=PASSWORD)
    return shared.page


async def carry_out(page: Page, action: dict) -> dict:
    plan = await page.ok("/api/actions/plan", action)
    await page.ok("/api/actions/apply", action | {"version": plan["version"]})
    return plan


async def make_update(page: Page, name: str, image: str) -> dict:
    found = await page.ok(f"/api/services/{name}/specs")
    found["current"]["TaskTemplate"]["ContainerSpec"]["Image"] = image
    return {"action": "update", "id": name, "spec": found["current"], "version": found["version"]}


def read_spec(daemon: Daemon, name: str = "shop_web"):
    view = daemon.cluster.view()
    return view.spec(view.service_named(name))


def read_file(daemon: Daemon) -> str:
    (file,) = find_files(daemon.cluster.view(), "shop")
    assert file.inputs is not None
    return file.text


@pytest.mark.slow
@pytest.mark.usefixtures("project")
async def test_a_deployers_scale_and_update_change_the_file(
    daemon: Daemon, shared: SimpleNamespace
) -> None:
    page = await log_in(daemon, shared, "deploy", Stacks=["shop"], Grants=["managers"])
    for action in (SCALE, None):
        plan = await carry_out(page, action or await make_update(page, "shop_web", "busybox:2"))
        assert plan["editedFile"] == "compose.yaml"
        await succeed(daemon)
    assert (read_spec(daemon).slots, read_spec(daemon).image) == (3, "busybox:2")
    scaled = COMPOSE.replace("[PASSWORD]\n", "[PASSWORD]\n    deploy:\n      replicas: 3\n")
    assert read_file(daemon) == scaled.replace("busybox:1", "busybox:2")


@pytest.mark.slow
@pytest.mark.usefixtures("project")
async def test_an_image_from_a_variable_is_updated_beside_the_file(
    daemon: Daemon, page: Page
) -> None:
    (risk,) = (await carry_out(page, await make_update(page, "shop_worker", "busybox:2")))["risks"]
    assert "still name busybox:1" in risk
    assert "image comes from a variable" in risk
    assert (read_spec(daemon, "shop_worker").image, read_file(daemon)) == ("busybox:2", COMPOSE)


@pytest.mark.slow
@pytest.mark.usefixtures("project")
@pytest.mark.parametrize(("role", "rights"), [("operate", {}), ("deploy", {"Stacks": ["shop"]})])
async def test_a_scale_without_the_right_to_deploy_says_that_it_will_be_undone(
    daemon: Daemon, shared: SimpleNamespace, role: str, rights: dict
) -> None:
    """The deployer lacks the grant to run tasks on managers."""
    page = await log_in(daemon, shared, role, **rights)
    (risk,) = (await carry_out(page, SCALE))["risks"]
    assert risk.startswith("The next deployment of shop undoes this")
    assert ("needs grants that you lack" in risk) == (role == "deploy")
    assert (read_spec(daemon).slots, read_file(daemon)) == (3, COMPOSE)
    await asyncio.to_thread(edit_project, daemon.host)
    assert read_spec(daemon).slots == 1


@pytest.mark.slow
@pytest.mark.usefixtures("project")
@pytest.mark.parametrize(
    ("role", "rights"),
    [
        ("read", {}),
        ("operate", {}),
        ("operate", {"Stacks": ["shop"]}),
        ("deploy", {"Stacks": ["x"]}),
    ],
)
async def test_only_a_deployer_of_the_stack_sees_or_changes_its_files(
    daemon: Daemon, shared: SimpleNamespace, role: str, rights: dict
) -> None:
    last = revisions(daemon.cluster.view(), "shop")[-1]
    await daemon.cluster.commit(PutStackRevision(record=replace(last, warnings=("# the site",))))
    page = await log_in(daemon, shared, role, **rights)
    edit = {"service": "shop_web", "value": 3}
    answers = [
        await page.call("/api/stacks/shop/files"),
        await page.call("/api/stacks/shop/revisions/2/files"),
        await page.call("/api/actions/apply", SCALE | {"version": "of-the-files"}),
        await page.call(
            "/api/chores/plan", {"stack": "shop", "action": "edit-service", "service_edit": edit}
        ),
        await page.call("/api/repository"),
    ]
    lists = [await page.call(f"/api/{path}") for path in ("stacks/shop/revisions", "deployments")]
    assert not re.search("the site|sesame", str([answers, lists]))
    assert all(status in (400, 403, 404) for status, _ in answers[1:]), answers
    assert (read_spec(daemon).slots, read_file(daemon)) == (1, COMPOSE)


@pytest.mark.slow
@pytest.mark.usefixtures("project")
async def test_a_failed_edit_keeps_its_files_until_the_next_deployment(
    daemon: Daemon, page: Page
) -> None:
    texts = {"compose.yaml": COMPOSE.replace("busybox:1", "busybox:typo")}
    variables = "PASSWORD=other\nTAG=1\n"
    await asyncio.to_thread(edit_project, daemon.host, texts=texts, variables=variables)
    assert (await page.ok("/api/stacks/shop/files"))["failedRevision"] is None
    await take_back(daemon)
    files = await page.ok("/api/stacks/shop/files")
    assert (files["texts"], files["failedRevision"]) == ({"compose.yaml": COMPOSE}, 3)
    failed = await page.ok("/api/stacks/shop/revisions/3/files")
    assert (failed["texts"], failed["variables"]) == (texts, variables)
    assert await page.status("/api/stacks/shop/revisions/9/files") >= 400
    await asyncio.to_thread(edit_project, daemon.host, texts=texts)
    assert (await page.ok("/api/stacks/shop/files"))["failedRevision"] is None


@pytest.mark.parametrize(
    ("labels", "change", "words"),
    [
        ({}, "scale", ""),
        ({NAMESPACE_LABEL: "db"}, "scale", ""),
        (OF_STACK, "scale", "next deployment of shop undoes this"),
        (OF_STACK, "rollback", "can undo this"),
        (OF_STACK, {"Image": "busybox:2"}, "next deployment of shop undoes this"),
        (OF_PROJECT, {"Image": "busybox:2"}, "once they name another image"),
        (OF_PROJECT, {"Image": "busybox:1"}, ""),
        (OF_PROJECT, {"Image": "busybox:2", "User": "ada"}, "next deployment of shop undoes this"),
        (OF_PROJECT, "label", "It keeps only a backup"),
        (OF_PROJECT, {}, ""),
    ],
)
def test_a_plan_says_what_a_deployment_does_to_it(labels: dict, change: object, words: str) -> None:
    spec = {"Labels": labels, "TaskTemplate": {"ContainerSpec": {"Image": "busybox:0"}}}
    new = copy.deepcopy(spec)
    action = Update(id="web", spec=new)
    match change:
        case "scale":
            action = Scale(id="web", replicas=2)
        case "rollback":
            action = Rollback(id="web")
        case "label":
            new["Labels"]["swarmd.backup"] = "@daily"
        case _:
            new["TaskTemplate"]["ContainerSpec"] |= change
    said = _describe_undoing(spec, action)
    assert words in said
    assert bool(said) == bool(words)


@pytest.mark.parametrize(
    ("fields", "words"),
    [
        ({"location": "backups"}, "Location: write /DIRECTORY"),
        ({"location": "s3:https://127.0.0.1:1/bucket", "key_id": "a"}, "needs keys"),
        ({"password": "short"}, "at least 20 characters"),
        ({"password": f"{'x' * 20}\nAWS_SESSION_TOKEN=a"}, "line break"),
    ],
)
def test_a_repository_is_refused_in_the_words_of_its_form(fields: dict, words: str) -> None:
    with pytest.raises(InvalidArgumentError, match=words):
        NewRepository(**{"location": "/backups", "password": "x" * 20, **fields}).make_options()
