"""The console shows the leader's list of problems, and of it what the API would show to each user."""

from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from swarmd.console import feed
from swarmd.console.client import Client
from swarmd.defaults import AS_HEADER
from swarmd.health.problem import Problem, Topic
from swarmd.lib.advice import NextStep, chain_steps, join_commands
from swarmd.model.cluster import HOUR
from swarmd.model.node import NodeState
from swarmd.store.entry import PutNode
from tests.unit.api.fake_cluster import service, worker
from tests.unit.console.helpers.access import PASSWORD, account, logged_in
from tests.unit.console.helpers.feed import tables
from tests.unit.console.parts import Daemon, Page, has_problems


async def test_a_problem_keeps_its_objects_id_and_leads_to_its_page(
    daemon: Daemon, page: Page
) -> None:
    spec = service(replicas=1)
    node = worker("n2")
    spec["TaskTemplate"]["Resources"] = {"Reservations": {"MemoryBytes": 9 << 30}}
    web = await daemon.api.create(spec)
    await daemon.cluster.settle()
    down = replace(node, status=replace(node.status, state=NodeState.DOWN))
    await daemon.cluster.commit(PutNode(record=down))
    found = (await tables(page))["problems"]
    assert {key: (row["page"], row["text"]) for key, row in found.items()} == {
        "n2": ("nodes", "host-n2 is down"),
        web: ("services", "web has 0 of 1 replicas"),
    }
    assert found[web]["cause"].startswith("web.1 waits: ")
    assert found[web]["command"] == "swarmd service explain web"


async def test_a_problem_that_comes_with_time_needs_no_listing(
    daemon: Daemon, page: Page, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(feed, "_PROBLEMS_INTERVAL_S", 0.02)
    hourly = service(Labels={"swarmd.schedule": "0 * * * *"}, Mode={"ReplicatedJob": {}})
    job = await daemon.api.create(hourly)
    await daemon.cluster.settle()
    async with page.stream("/state") as stream:
        assert (await stream.receive_json())["tables"]["problems"] == {}
        daemon.cluster.now += 3 * HOUR
        changes = (await stream.receive_json())["changes"]
    assert changes["problems"][job]["text"] == "the job web missed a run"
    assert [request.path for request in daemon.requests].count("/services") == 1


@pytest.mark.slow
@pytest.mark.parametrize(
    ("role", "stacks"), [("administer", []), ("operate", []), ("read", []), ("deploy", ["shop"])]
)
async def test_a_user_sees_the_problems_that_the_api_would_show(
    daemon: Daemon, shared: SimpleNamespace, role: str, stacks: list[str]
) -> None:
    first = Problem(key="first", topic=Topic.DISK, title="t", command="c", node_id="n1")
    effects = (
        replace(first, key=f"{topic}/{stack}", topic=topic, stack=stack, follows="first")
        for topic in Topic
        for stack in ("", "shop", "bank")
    )
    has_problems(daemon, first, *effects)
    await daemon.api.ask("user_create", body=account(role) | {"Stacks": stacks})
    await shared.page.log_in(name="bob", password=PASSWORD)
    client = Client(daemon.host)
    client.headers = {AS_HEADER: "bob"}
    listed = await client.get("/swarmd/problems")
    await client.aclose()
    rows = (await tables(shared.page))["problems"].values()
    assert listed
    assert [(row["rank"], row["key"], row["follows"]) for row in rows] == [
        (rank, one["Key"], one["Follows"]) for rank, one in enumerate(listed)
    ]


@pytest.mark.slow
@pytest.mark.parametrize(("role", "cause"), [("read", ""), ("operate", "bind=/private")])
async def test_why_a_deployment_failed_needs_the_role_operate(
    daemon: Daemon, shared: SimpleNamespace, role: str, cause: str
) -> None:
    failed = Problem(key="k", topic=Topic.DEPLOYMENT, title="t", command="c", stack="shop")
    has_problems(daemon, replace(failed, cause="bind=/private"))
    (row,) = (await tables(await logged_in(daemon, shared, role)))["problems"].values()
    assert (row["page"], row["target"], row["cause"]) == ("stacks", "shop", cause)


@pytest.mark.slow
@pytest.mark.parametrize(("stacks", "verdict"), [([], "bank_db waits for it"), (["shop"], "")])
async def test_a_nodes_verdict_names_no_service_to_a_user_of_other_stacks(
    daemon: Daemon, shared: SimpleNamespace, stacks: list[str], verdict: str
) -> None:
    down = Problem(key="k", topic=Topic.NODE, title="t", command="c", node_id="n1")
    has_problems(daemon, replace(down, outlook="bank_db waits for it", steps=[NextStep("wait")]))
    await daemon.api.ask("user_create", body=account("read") | {"Stacks": stacks})
    await shared.page.log_in(name="bob", password=PASSWORD)
    client = Client(daemon.host)
    client.headers = {AS_HEADER: "bob"}
    (listed,) = await client.get("/swarmd/problems")
    await client.aclose()
    (row,) = (await tables(shared.page))["problems"].values()
    assert (listed["Verdict"], row["verdict"], row["steps"][0]["text"]) == (
        verdict,
        verdict,
        "Wait",
    )


@pytest.mark.slow
@pytest.mark.parametrize(("role", "has_button"), [("administer", True), ("deploy", False)])
async def test_a_step_for_administrators_gives_nobody_else_a_button(
    daemon: Daemon, shared: SimpleNamespace, role: str, has_button: bool
) -> None:
    step = NextStep("stay", ("swarmd", "volume", "return", "db.1", "n1"), needs_administrator=True)
    has_problems(
        daemon, Problem(key="k", topic=Topic.LOST_DATA, title="t", command="c", steps=[step])
    )
    (row,) = (await tables(await logged_in(daemon, shared, role)))["problems"].values()
    (shown,) = row["steps"]
    asking = f"Ask an administrator to stay with `{step.command}`"
    assert (shown["text"], shown["command"]) == (
        ("To stay", step.command) if has_button else (asking, "")
    )


async def test_a_way_of_several_commands_is_shown_once_and_its_later_part_can_be_taken(
    daemon: Daemon, page: Page
) -> None:
    accept = NextStep("go on", ("swarmd", "volume", "accept-loss", "db.1"), "it gives rows up")
    way = chain_steps(NextStep("look", ("swarmd", "volume", "ls")), accept)
    command = join_commands(way)
    has_problems(
        daemon, Problem(key="k", topic=Topic.LOST_DATA, title="t", command=command, steps=[way])
    )
    (row,) = (await tables(page))["problems"].values()
    assert row["isCommandInSteps"]
    assert row["steps"][0]["then"][0]["purpose"] == "go on"
    assert (await page.ok("/api/losses/plan", {"args": accept.args}))["costs"] == [accept.cost]


async def test_only_an_advised_step_is_taken_and_only_as_it_was_planned(
    daemon: Daemon, page: Page
) -> None:
    await daemon.api.create(service("db", 1))
    back = {"args": ["swarmd", "volume", "return", "db.1", "n1"]}
    assert await page.status("/api/losses/plan", back) == 409
    step = NextStep("return", tuple(back["args"]), loses_data=True)
    left = Problem(key="k", topic=Topic.LOST_DATA, title="t", command="c", steps=[step])
    has_problems(daemon, left)
    planned = back | {"version": (await page.ok("/api/losses/plan", back))["version"]}
    assert await page.status("/api/losses/apply", back) == 400
    assert await page.status("/api/losses/plan", {"args": ["swarmd", "node", "rm", "n1"]}) == 400
    has_problems(daemon, left, replace(left, key="a later loss"))
    assert await page.status("/api/losses/apply", planned) == 409
    assert not [request for request in daemon.requests if "/losses/" in request.path]
    has_problems(daemon, left)
    _, refusal = await page.call("/api/losses/apply", planned)
    assert refusal["message"].startswith("service db is not sticky"), "the daemon's answer"
    (sent,) = (request for request in daemon.requests if "/losses/" in request.path)
    assert (sent.path, sent.query) == ("/swarmd/losses/db.1/return", {"node": "n1"})


async def test_a_failure_is_no_all_clear_even_to_a_limited_user(
    daemon: Daemon, shared: SimpleNamespace
) -> None:
    daemon.unknown = {"problem_list"}
    await daemon.api.ask("user_create", body=account() | {"Stacks": ["shop"]})
    await shared.page.log_in(name="bob", password=PASSWORD)
    found = await tables(shared.page)
    (row,) = found["problems"].values()
    assert (row["text"], row["cause"]) == ("the problems cannot be listed", "page not found")
    assert list(found["nodes"]) == ["n1"]
