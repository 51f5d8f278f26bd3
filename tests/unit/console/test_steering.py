"""A service's routes, its canary, and the buttons that steer its update."""

from types import SimpleNamespace
from typing import Any

import pytest

from swarmd.model.names import NAMESPACE_LABEL
from swarmd.model.task import TaskState, TaskStatus
from swarmd.store.entry import PatchTask
from tests.unit.console.helpers.limits import limited
from tests.unit.console.parts import Daemon, Page, canary, release


async def shown(page: Page, web: str) -> tuple[Any, list[str], bool]:
    """The canary's share, the buttons, and whether the service has a problem."""
    async with page.stream("/state") as stream:
        tables = (await stream.receive_json())["tables"]
    row = tables["services"][web]
    return row["canaryShare"], row["steering"], web in tables["problems"]


async def agreed(page: Page, web: str, verb: str) -> dict[str, object]:
    action = {"action": "steer", "id": web, "verb": verb}
    return action | {"version": (await page.ok("/api/actions/plan", action))["version"]}


@pytest.mark.slow
@pytest.mark.parametrize(
    ("verbs", "share", "buttons"),
    [
        ("", 0, ["promote", "abort"]),
        ("pause", 0, ["promote", "resume", "abort"]),
        ("pause resume", 0, ["promote", "pause", "abort"]),
        ("promote", None, ["pause", "abort"]),
        ("promote pause", None, ["resume", "abort"]),
        ("abort", None, ["pause"]),
        ("abort pause", None, ["resume"]),
    ],
)
async def test_an_operator_of_the_stack_steers_a_canary_that_is_no_problem(
    daemon: Daemon, shared: SimpleNamespace, verbs: str, share: int | None, buttons: list[str]
) -> None:
    web = await canary(daemon, {NAMESPACE_LABEL: "shop", "swarmd.canary": "0%"})
    page = await limited(daemon, shared, "operate")
    for verb in verbs.split():
        index = daemon.cluster.view().index
        action = await agreed(page, web, verb)
        assert daemon.cluster.view().index == index
        await page.ok("/api/actions/apply", action)
    assert await shown(page, web) == (share, buttons, False)
    for verb in buttons:
        await agreed(page, web, verb)


async def test_a_canary_that_has_crashed_is_a_problem(daemon: Daemon, page: Page) -> None:
    web = await canary(daemon)
    (new,) = [one for one in await page.ok(f"/api/services/{web}/tasks") if one["upToDate"]]
    failed = TaskStatus(state=TaskState.FAILED, timestamp=daemon.cluster.now, err="exit 1")
    await daemon.cluster.commit(PatchTask(id=new["id"], status=failed))
    await daemon.cluster.settle()
    assert await shown(page, web) == (10, ["resume", "abort"], True)


async def test_a_version_that_came_after_the_plan_is_not_promoted(
    daemon: Daemon, page: Page
) -> None:
    web = await canary(daemon)
    action = await agreed(page, web, "promote")
    await release(daemon, web, "busybox:3")
    assert await page.status("/api/actions/apply", action) == 409
    assert (await shown(page, web))[0] == 10


@pytest.mark.slow
@pytest.mark.parametrize(
    ("role", "stack", "verb", "status"),
    [
        ("read", "shop", "abort", 403),
        ("deploy", "bank", "abort", 404),
        ("deploy", "shop", "run", 400),
    ],
)
async def test_steering_needs_the_role_the_stack_and_a_known_verb(
    daemon: Daemon, shared: SimpleNamespace, role: str, stack: str, verb: str, status: int
) -> None:
    web = await canary(daemon, {NAMESPACE_LABEL: stack})
    page = await limited(daemon, shared, role)
    action = {"action": "steer", "id": web, "verb": verb, "version": daemon.cluster.view().index}
    for step in ("plan", "apply"):
        assert await page.status(f"/api/actions/{step}", action) == status


async def test_a_reader_sees_the_routes_of_its_own_services(
    daemon: Daemon, shared: SimpleNamespace
) -> None:
    own, other = [
        await canary(daemon, {NAMESPACE_LABEL: stack, "swarmd.route": f"{stack}.test:80"})
        for stack in ("shop", "bank")
    ]
    page = await limited(daemon, shared, "read")
    found = await page.ok(f"/api/services/{own}/routes")
    assert [one["Host"] for one in found["Routes"]] == ["shop.test"]
    assert await page.status(f"/api/services/{other}/routes") == 404
