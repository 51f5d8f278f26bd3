"""Users who are limited to stacks, or have the role deploy."""

import asyncio
from pathlib import Path
from types import SimpleNamespace

import pytest

from swarmd.console import details, summary
from swarmd.defaults import AS_HEADER
from swarmd.model.settings import home_label
from swarmd.model.user import User, UserRole
from tests.unit.console.helpers.changes import WEB, upload
from tests.unit.console.helpers.limits import create, limited
from tests.unit.console.parts import Daemon, Page


async def deploy(page: Page, text: str) -> None:
    plan = await page.ok("/api/stacks/plan", upload(text))
    await page.ok("/api/stacks/apply", {"stack": "shop", "version": plan["version"]})


@pytest.mark.slow
@pytest.mark.parametrize(("role", "scope"), [("read", "shop"), ("deploy", "shop"), ("read", "sh*")])
async def test_the_feed_and_the_lists_show_only_the_own_stacks(
    daemon: Daemon, shared: SimpleNamespace, role: str, scope: str
) -> None:
    own = await create(daemon, "shop")
    other = await create(daemon, "bank")
    page = await limited(daemon, shared, role, scope)
    async with page.stream("/state") as stream:
        seen = [await stream.receive_json()]
        tables = seen[0]["tables"]
        assert {row["service"] for row in tables["tasks"].values()} == {own}
        assert tables["nodes"]["n1"]["reservedCpus"] is None
        await create(daemon, "bank", "db")
        later = await create(daemon, "shop", "db")
        while later not in seen[-1].get("changes", {}).get("services", {}):
            seen.append(await stream.receive_json())
    seen += [await page.ok(f"/api/{path}") for path in ("history", "stacks")]
    assert "bank" not in str(seen)
    assert other not in str(seen)
    assert len(await page.ok(f"/api/services/{own}/tasks")) == 2


async def test_other_stacks_and_the_whole_swarm_are_refused(
    daemon: Daemon, shared: SimpleNamespace
) -> None:
    other = await create(daemon, "bank")
    task = next(iter(daemon.cluster.view().tasks_of(other)))
    page = await limited(daemon, shared)
    hidden = [f"services/{other}/{part}" for part in ("tasks", "specs", "explain")]
    for path in (*hidden, f"tasks/{task}/explain", "stacks/bank/revisions"):
        assert await page.status(f"/api/{path}") == 404, path
    for path in (f"/services/{other}/logs", f"/tasks/{task}/terminal"):
        async with page.stream(path) as stream:
            assert (await stream.receive_json())["status"] == 404
    for path in ("volumes", "volumes/sizes", "operations"):
        assert await page.status(f"/api/{path}") == 403
    assert await page.status("/api/actions/plan", {"action": "restart", "id": other}) == 404
    assert await page.status("/api/revert/plan", {"stack": "bank", "to": 1}) == 404
    drain = {"action": "availability", "id": "n1", "availability": "drain", "version": 1}
    assert await page.status("/api/actions/plan", drain) == 403
    assert await page.status("/api/actions/apply", drain) == 403


@pytest.mark.slow
@pytest.mark.parametrize("scope", ["shop", "sh*"])
async def test_a_deployer_deploys_and_rolls_back_as_far_as_the_api_allows(
    daemon: Daemon, shared: SimpleNamespace, scope: str
) -> None:
    page = await limited(daemon, shared, scope=scope)
    daemon.requests.clear()
    status, refusal = await page.call("/api/stacks/plan", upload(WEB + "    volumes: [/a:/a]\n"))
    assert (status, "needs the grant bind=/a\n" in refusal["message"]) == (400, True)
    await deploy(page, WEB)
    own = daemon.cluster.view().service_named("shop_web").id
    specs = await page.ok(f"/api/services/{own}/specs")
    specs["current"]["TaskTemplate"]["ContainerSpec"]["Env"] = ["A=b"]
    update = {"action": "update", "id": own, "spec": specs["current"], "version": specs["version"]}
    await page.ok("/api/actions/apply", update)
    asked = {"stack": "shop", "to": 1}
    plan = await page.ok("/api/revert/plan", asked)
    await page.ok("/api/revert/apply", asked | {"version": plan["version"]})
    events = (await page.ok("/api/history?kind=service"))["Events"]
    assert events[-1]["Principal"].partition("@")[0] == "bob via uid=0"
    assert {one.path for one in daemon.requests if AS_HEADER not in one.headers} == {
        "/swarmd/users"
    }


@pytest.mark.slow
@pytest.mark.parametrize(
    "lines",
    [
        "    env_file: {}\n",
        "    env_file: ../../../../..{}\n",
        "    extends: {{file: {}, service: a}}\n",
        "include: [{}]\n",
        "    configs: [a]\nconfigs:\n  a: {{file: {}}}\n",
    ],
)
async def test_a_deployers_upload_reads_no_file_of_the_manager(
    daemon: Daemon, shared: SimpleNamespace, tmp_path: Path, lines: str
) -> None:
    (tmp_path / "file").write_text("A=private\n")
    page = await limited(daemon, shared)
    status, found = await page.call(
        "/api/stacks/plan", upload(WEB + lines.format(tmp_path / "file"))
    )
    assert (status, "is outside the upload" in found["message"]) == (400, True), found


async def test_a_deployer_plans_one_upload_at_a_time_with_its_files(
    daemon: Daemon, shared: SimpleNamespace
) -> None:
    page = await limited(daemon, shared)
    files = upload(WEB + "    env_file: ../a.env\n", {"a.env": "A=uploaded\n"})
    async with asyncio.TaskGroup() as group:
        calls = [group.create_task(page.call("/api/stacks/plan", files)) for _ in "12"]
    answers = dict(call.result() for call in calls)
    assert set(answers) == {200, 429}
    assert "environment.A" in str(answers[200])
    assert "uploaded" not in str(answers[200])


def test_a_node_does_not_name_the_slots_of_other_stacks() -> None:
    own = {"zone": "a", home_label("shop_db", 1): "yes"}
    tables = {name: {} for name in ("networks", "secrets", "configs", "tasks")} | {
        "nodes": {"n1": {"labels": own | {home_label("bank_db", 1): "yes"}}},
        "services": {"s": {"name": "shop_db", "stack": "shop"}, "b": {"stack": "bank"}},
    }
    found = summary.limited(tables, ["shop"])
    assert found["nodes"]["n1"]["labels"] == own


async def test_a_reader_does_not_see_what_a_refusal_quotes() -> None:
    async def get(*_: object) -> object:
        return {"Events": [{"Action": details.Cause.REFUSAL.value, "Text": "bind=/private"}]}

    reader = User(name="bob", role=UserRole.READ, password_hash="")
    assert "private" not in str(await details.history(SimpleNamespace(get=get), reader, {}))
