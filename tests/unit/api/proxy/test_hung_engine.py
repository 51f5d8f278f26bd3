"""Requests about the swarm, while the engine accepts connections and answers none."""

import asyncio
from collections.abc import AsyncIterator
from pathlib import Path

import aiohttp
import pytest
from aiohttp import web

from tests.unit.api.parts import Swarm, serving
from tests.unit.engine.fake import FakeEngine, says

OVERLAY = {
    "Id": "n1abcdef",
    "Name": "web",
    "Scope": "swarm",
    "Driver": "overlay",
    "Labels": {"com.docker.stack.namespace": "shop"},
}
LOCAL = '[{"Id":"o1","Name":"mine","Scope":"local","Driver":"bridge"}]'


class Health:
    """An agent whose check ends at once, and which then lets a slow engine answer."""

    def __init__(self) -> None:
        self.is_only_slow = False
        self.is_checked = asyncio.Event()

    def is_engine_lost(self) -> bool:
        return self.is_checked.is_set() and not self.is_only_slow

    def suspect_engine(self) -> None:
        self.is_checked.set()


@pytest.fixture
def health() -> Health:
    return Health()


@pytest.fixture
async def client(
    tmp_path: Path,
    engine: FakeEngine,
    swarm: Swarm,
    health: Health,
    monkeypatch: pytest.MonkeyPatch,
) -> AsyncIterator[aiohttp.ClientSession]:
    """No timeout ends a call to the engine here."""
    monkeypatch.setattr("swarmd.api.proxy.upstream._LOOK_INTERVAL_S", 0.005)
    monkeypatch.setattr("swarmd.api.proxy.upstream._ASK_TIMEOUT_S", None)
    monkeypatch.setattr("swarmd.api.proxy.system._REFRESH_TIMEOUT_S", None)

    async def hang(_request: web.BaseRequest) -> web.StreamResponse:
        await (health.is_checked if health.is_only_slow else asyncio.Event()).wait()
        return says(LOCAL)

    swarm.networks = [dict(OVERLAY)]
    socket = str(tmp_path / "api.sock")
    async with (
        serving(str(tmp_path / "engine.sock"), [f"unix://{socket}"], swarm) as upstream,
        aiohttp.ClientSession("http://d", connector=aiohttp.UnixConnector(socket)) as session,
    ):
        await upstream.refresh(60)
        upstream.health = health
        for path in ("_ping", "version", "info", "networks", "distribution/busybox/json"):
            engine.on(f"GET /{path}", lambda: hang)
        yield session


@pytest.mark.parametrize(
    ("line", "status", "words"),
    [
        ("GET /_ping", 200, "OK"),
        ("GET /version", 200, "swarmd"),
        ("GET /info", 200, "does not answer"),
        ('GET /networks?filters={"label":["com.docker.stack.namespace=shop"]}', 200, "web"),
        ('GET /networks?filters={"scope":["swarm"]}', 200, "web"),
        ('GET /networks?filters={"driver":["overlay"]}', 200, "web"),
        ("GET /networks?local=optional", 200, "web"),
        ("GET /networks/web", 200, "n1abcdef"),
        ("DELETE /networks/n1abcdef", 204, ""),
        ("POST /networks/create", 201, "id-of-new"),
    ],
)
async def test_a_request_about_the_swarm_is_answered(
    line: str, status: int, words: str, client: aiohttp.ClientSession
) -> None:
    method, path = line.split(" ")
    body = {"Name": "new", "Driver": "overlay"} if method == "POST" else None
    async with client.request(method, path, json=body) as answer:
        assert (answer.status, words in await answer.text()) == (status, True)


@pytest.mark.parametrize(
    "line",
    [
        "GET /networks",
        "GET /networks/mine",
        "DELETE /networks/n1",  # the engine may have a network of that name
        "GET /distribution/busybox/json",
    ],
)
async def test_what_only_the_engine_knows_is_refused_and_not_guessed(
    line: str, client: aiohttp.ClientSession, swarm: Swarm
) -> None:
    async with client.request(*line.split(" ")) as answer:
        assert answer.status >= 500
        assert "does not answer" in (await answer.json())["message"]
    assert swarm.removed == []


async def test_a_slow_engine_is_waited_for(client: aiohttp.ClientSession, health: Health) -> None:
    health.is_only_slow = True
    async with client.get("/networks?local=optional") as answer:
        assert [network["Name"] for network in await answer.json()] == ["web", "mine"]
