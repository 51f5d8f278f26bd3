"""A daemon, and consoles in front of it."""

import contextlib
from collections.abc import AsyncIterator
from pathlib import Path
from types import SimpleNamespace

import aiohttp
import pytest

from swarmd.console import feed, server
from swarmd.console.main import bind, serving
from tests.unit.console.parts import Daemon, Page


@pytest.fixture
async def daemon(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Daemon]:
    monkeypatch.setattr(feed, "_POLL_INTERVAL_S", 0.01)
    monkeypatch.setattr(feed, "_LEADER_TIMEOUT_S", 60)
    monkeypatch.setattr(server, "_SESSION_CHECK_INTERVAL_S", 0.01)
    async with Daemon(tmp_path).serving() as served:
        yield served


@contextlib.asynccontextmanager
async def _console(daemon: Daemon, owner: str | None, **options) -> AsyncIterator[SimpleNamespace]:
    listener = bind("127.0.0.1", 0)
    console = SimpleNamespace(now=0.0)
    async with (
        serving(
            daemon.host, listener, owner=owner, clock=lambda: console.now, **options
        ) as console.access,
        aiohttp.ClientSession(f"http://127.0.0.1:{listener.getsockname()[1]}") as http,
    ):
        console.page = Page(http)
        yield console


@pytest.fixture
async def local(daemon: Daemon) -> AsyncIterator[SimpleNamespace]:
    """A console with links: its `access`, its time `now`, and a `page` without a session."""
    async with _console(daemon, "ada") as console:
        yield console


@pytest.fixture
async def shared(daemon: Daemon) -> AsyncIterator[SimpleNamespace]:
    """The same with passwords."""
    async with _console(daemon, None) as console:
        yield console


@pytest.fixture
async def page(local: SimpleNamespace) -> Page:
    """The owner's page, logged in."""
    await local.page.log_in(code=local.access.new_link())
    return local.page
