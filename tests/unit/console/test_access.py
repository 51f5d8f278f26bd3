import asyncio
import itertools
from types import SimpleNamespace

import aiohttp
import pytest

from swarmd.api import respond
from swarmd.console import server
from swarmd.console.feed import Feed
from swarmd.console.server import Console
from swarmd.console.sessions import LINK_S, SESSION_S
from swarmd.console.volumes import Volumes
from swarmd.defaults import DEPLOYMENT_HEADER
from swarmd.lib.attempts import ATTEMPTS_S, MAX_ATTEMPTS, Attempts
from swarmd.wire.swarm import Standing
from tests.unit.api.fake_cluster import service
from tests.unit.console.helpers.access import PASSWORD, account, logged_in
from tests.unit.console.parts import Daemon, Page


async def test_no_route_reaches_the_daemon_without_a_session(
    daemon: Daemon, local: SimpleNamespace
) -> None:
    client = local.access._client
    statuses = []
    console = Console(client, local.access, Feed(client), Volumes(client))
    for route in console.application().router.routes():
        path = route.resource.canonical.replace("slots/{id}", "slots/x.1").replace("{id}", "x")
        path = path.replace("{number}", "1")
        if path.startswith("/stream/"):
            async with local.page.stream(path.removeprefix("/stream")) as stream:
                statuses.append((await stream.receive_json())["status"])
        elif route.handler.__qualname__ != "Asset.serve":
            statuses.append(await local.page.status(path, {} if route.method == "POST" else None))
    assert set(statuses) == {401}
    assert daemon.requests == []


@pytest.mark.slow
@pytest.mark.parametrize(
    ("fields", "status", "text"),
    [
        ({"Role": "discover"}, 403, "needs the role read"),
        ({"PasswordHash": ""}, 401, "is wrong"),
    ],
)
async def test_some_users_cannot_log_in(
    daemon: Daemon, shared: SimpleNamespace, fields: dict[str, object], status: int, text: str
) -> None:
    await daemon.api.ask("user_create", body=account() | fields)
    found, body = await shared.page.call("/login", {"name": "bob", "password": PASSWORD})
    assert (found, text in body["message"]) == (status, True)


async def test_a_link_works_once_and_expires(local: SimpleNamespace) -> None:
    used = local.access.new_link()
    late = local.access.new_link()
    assert [await local.page.status("/login", {"code": used}) for _ in "12"] == [200, 401]
    local.now += LINK_S
    assert await local.page.status("/login", {"code": late}) == 401


async def test_an_old_session_ends_with_its_streams(local: SimpleNamespace, page: Page) -> None:
    async with page.stream("/state") as stream:
        assert "tables" in await stream.receive_json()
        local.now += SESSION_S
        assert await stream.receive_json() == {"status": 401, "error": "Your session has ended."}
    assert await page.status("/api/session") == 401


async def test_logging_out_invalidates_the_token(page: Page) -> None:
    await page.ok("/api/logout", {})
    assert await page.status("/api/session") == 401


@pytest.mark.parametrize(
    "headers",
    [
        {"Origin": "http://other.test"},
        {"Origin": "http://127.0.0.1:1"},
        {"Origin": "null"},
        {"Host": "localhost.other.test"},
    ],
)
async def test_other_sites_are_refused(page: Page, headers: dict[str, str]) -> None:
    assert await page.status("/api/session", **headers) == 403
    with pytest.raises(aiohttp.WSServerHandshakeError, match="403"):
        await page.http.ws_connect("/stream/state", headers=headers)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("role", "allowed"),
    [
        ("read", "tasks"),
        ("operate", "tasks specs restart variables"),
        ("administer", "tasks specs restart variables update deploy revert terminal"),
    ],
)
async def test_what_each_role_may_do(
    daemon: Daemon, shared: SimpleNamespace, role: str, allowed: str
) -> None:
    spec = service(TaskTemplate={"ContainerSpec": {"Image": "busybox", "Env": ["A=private"]}})
    web = await daemon.api.create(spec)
    await daemon.cluster.settle()
    page = await logged_in(daemon, shared, role)
    answers = {
        "tasks": await page.call(f"/api/services/{web}/tasks"),
        "specs": await page.call(f"/api/services/{web}/specs"),
        "restart": await page.call("/api/actions/apply", {"action": "restart", "id": web}),
        "update": await page.call(
            "/api/actions/apply", {"action": "update", "id": web, "spec": {}}
        ),
        "revert": await page.call("/api/revert/apply", {}),
        "deploy": await page.call("/api/stacks/apply", {}),
    }
    async with page.stream("/tasks/x/terminal") as terminal, page.stream("/state") as state:
        answers["terminal"] = ((await terminal.receive_json())["status"], None)
        seen = f"{answers}{await state.receive_str()}{await page.ok('/api/history')}"
    found = {name for name, (status, _) in answers.items() if status != 403}
    assert found | ({"variables"} if "private" in seen else set()) == set(allowed.split())


@pytest.mark.slow
@pytest.mark.parametrize("change", ["user_update", "user_remove"])
async def test_a_changed_account_loses_its_sessions(
    daemon: Daemon, shared: SimpleNamespace, change: str
) -> None:
    page = await logged_in(daemon, shared, "administer")
    await daemon.api.ask(change, id="bob", body={"Role": "read"})
    assert await page.status("/api/session") == 401


async def test_a_change_that_is_undone_still_ends_the_sessions(
    daemon: Daemon, shared: SimpleNamespace
) -> None:
    page = await logged_in(daemon, shared, "administer")
    await daemon.api.ask("user_update", id="bob", body={"Role": "administer"})
    assert await page.status("/api/session") == 200
    for role in ("read", "administer"):
        await daemon.api.ask("user_update", id="bob", body={"Role": role})
    assert await page.status("/api/session") == 401


async def test_streams_close_if_the_user_cannot_be_confirmed(
    daemon: Daemon, shared: SimpleNamespace, monkeypatch: pytest.MonkeyPatch
) -> None:
    page = await logged_in(daemon, shared, "read")
    answer = daemon._answer
    checks = itertools.count()

    async def without_users(name, request):
        if name == "user_list" and next(checks):
            return respond.error(503, "no leader")
        return await answer(name, request)

    monkeypatch.setattr(server, "_UNCONFIRMED_TIMEOUT_S", 0.05)
    monkeypatch.setattr(daemon, "_answer", without_users)
    async with page.stream("/state") as stream, asyncio.timeout(30):
        *_, last = [message.json() async for message in stream]
    assert last == {"status": 503, "error": "No leader confirms your session."}


async def test_a_node_that_is_no_manager_says_so_at_login(
    daemon: Daemon, shared: SimpleNamespace
) -> None:
    await daemon.api.ask("user_create", body=account())
    manager = daemon.cluster.said
    daemon.cluster.said = Standing(state="active")
    for _ in range(MAX_ATTEMPTS):
        _, answer = await shared.page.call("/login", {"name": "bob", "password": PASSWORD})
        assert "not a swarm manager" in answer["message"]
    daemon.cluster.said = manager
    await shared.page.log_in(name="bob", password=PASSWORD)


@pytest.mark.slow
async def test_guessing_is_limited(daemon: Daemon, shared: SimpleNamespace) -> None:
    page = await logged_in(daemon, shared, "read")
    right = {"name": "bob", "password": PASSWORD}
    for guess in [{"name": "eve"}, *[{"password": "x"}] * (MAX_ATTEMPTS - 1)]:
        assert await page.status("/login", right | guess) == 401
    assert await page.status("/login", right) == 429
    shared.now += ATTEMPTS_S
    assert await page.status("/login", right) == 200


def test_an_ipv6_network_is_one_client() -> None:
    attempts = Attempts()
    assert sum(attempts.admit(f"2001:db8::{n}", 0) for n in range(9)) == MAX_ATTEMPTS
    assert attempts.admit("2001:db8:1::1", 0)


@pytest.mark.parametrize(("body", "status"), [([], 400), ({"code": "x" * 5000}, 413)])
async def test_bad_logins(page: Page, body: object, status: int) -> None:
    assert await page.status("/login", body) == status


@pytest.mark.parametrize(
    ("change", "status"),
    [({}, 409), ({"Name": "a b"}, 400), ({"Role": "root"}, 400), ({"PasswordHash": "plain"}, 400)],
)
async def test_bad_accounts(daemon: Daemon, change: dict[str, str], status: int) -> None:
    await daemon.api.ask("user_create", body=account())
    assert (await daemon.api.refused("user_create", body=account() | change))[0] == status
    assert await daemon.api.get("user_list") == [account()]


async def test_changes_of_accounts_are_in_the_history(daemon: Daemon) -> None:
    await daemon.api.ask("user_create", body=account())
    for change in ({"Role": "administer"}, {"PasswordHash": f"scrypt${'1' * 32}${'2' * 64}"}):
        await daemon.api.ask("user_update", id="bob", body=change)
    await daemon.api.ask("user_remove", id="bob")
    events = (await daemon.api.get("history", kind="swarm"))["Events"]
    assert [event["Text"] for event in events[-4:]] == [
        "user bob created with the role read",
        "user bob given the role administer",
        "password of user bob changed",
        "user bob removed",
    ]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("role", "ending"), [("read", "failed"), ("operate", '"PW": its value is not a valid template')]
)
async def test_a_failed_deployment_shows_no_password(
    daemon: Daemon, shared: SimpleNamespace, role: str, ending: str
) -> None:
    headers = {DEPLOYMENT_HEADER: "d1"}
    await daemon.api.create(service(Labels={"com.docker.stack.namespace": "shop"}), headers)
    bad = service("db", TaskTemplate={"ContainerSpec": {"Image": "a", "Env": ["PW={{hush"]}})
    _, error = await daemon.api.refused("service_create", body=bad)
    await daemon.api.ask("stack_report", id="shop", body={"Error": error}, headers=headers)
    page = await logged_in(daemon, shared, role)
    (revision,) = await page.ok("/api/stacks/shop/revisions")
    assert revision["Outcome"].endswith(ending)
    assert "hush" not in str(revision)
