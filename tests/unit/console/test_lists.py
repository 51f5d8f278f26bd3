"""The last deployments and backups, and the pages of routes and tokens."""

from types import SimpleNamespace

import pytest

from swarmd.model.names import NAMESPACE_LABEL
from swarmd.model.storage.operation import Action, Phase
from tests.unit.api.backed_up import backed_up, operation
from tests.unit.api.fake_cluster import service
from tests.unit.console.helpers.access import logged_in
from tests.unit.console.helpers.limits import create, limited
from tests.unit.console.parts import Daemon, Page, add_token


async def test_the_last_deployments_have_one_row_and_one_request_for_each_stack(
    daemon: Daemon, page: Page
) -> None:
    for stack in "gfedcba":
        daemon.cluster.now += 60 * 10**9
        await create(daemon, stack)
    daemon.cluster.now += 60 * 10**9
    await create(daemon, "a", "db")
    found = await page.ok("/api/deployments")
    assert [f"{one['Stack']}{one['Number']}" for one in found] == ["a2", "b1", "c1", "d1", "e1"]
    assert sum(one.path.endswith("/revisions") for one in daemon.requests) == 5


async def test_the_last_backups_leave_out_other_operations(daemon: Daemon, page: Page) -> None:
    await backed_up(daemon.api)
    now = daemon.cluster.now
    failed = operation(Action.BACKUP, Phase.FAILED, now, problem="no room")
    await daemon.cluster.commit(failed, operation(Action.MOVE, Phase.DONE, now))
    assert [one["Text"] for one in await page.ok("/api/backups")] == ["failed: no room"]


async def test_a_limited_user_gets_only_its_deployments_backups_routes_and_runs(
    daemon: Daemon, shared: SimpleNamespace
) -> None:
    await backed_up(daemon.api)
    await daemon.cluster.commit(operation(Action.BACKUP, Phase.DONE, daemon.cluster.now))
    for stack in ("shop", "bank"):
        labels = {NAMESPACE_LABEL: stack, "swarmd.route": f"{stack}.test:80"}
        await daemon.api.create(service(f"{stack}_web", Labels=labels))
    page = await limited(daemon, shared, "read")
    assert [one["Stack"] for one in await page.ok("/api/deployments")] == ["shop"]
    assert [one["Host"] for one in (await page.ok("/api/routes"))["Routes"]] == ["shop.test"]
    assert await page.ok("/api/backups") == []
    assert await page.status("/api/services/shop_web/runs") == 200
    assert await page.status("/api/services/bank_web/runs") == 404
    assert len((await page.ok("/api/services/shop_web/timeline"))["deployments"]) == 1
    assert await page.status("/api/services/bank_web/timeline") == 404


@pytest.mark.slow
@pytest.mark.parametrize("role", ["read", "operate", "deploy"])
async def test_only_an_administrator_sees_and_revokes_tokens(
    daemon: Daemon, shared: SimpleNamespace, role: str
) -> None:
    await add_token(daemon, "ci")
    page = await logged_in(daemon, shared, role)
    assert await page.status("/api/tokens") == 403
    for step in ("plan", "apply"):
        assert await page.status(f"/api/tokens/{step}", {"name": "ci"}) == 403


async def test_a_token_is_revoked_unless_another_has_taken_its_name(
    daemon: Daemon, page: Page
) -> None:
    await add_token(daemon, "ci@a.b")
    asked = {"name": "ci@a.b"}
    stale = asked | {"version": (await page.ok("/api/tokens/plan", asked))["version"]}
    await daemon.api.ask("token_remove", id="ci@a.b")
    daemon.cluster.now += 10**9
    await add_token(daemon, "ci@a.b")
    assert await page.status("/api/tokens/apply", stale) == 409
    assert await page.status("/api/tokens/apply", {"name": "../users/bob"}) == 404
    plan = await page.ok("/api/tokens/plan", asked)
    await page.ok("/api/tokens/apply", asked | {"version": plan["version"]})
    assert await page.ok("/api/tokens") == []
