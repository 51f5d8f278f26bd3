"""A browser, and a console in front of a simulated swarm."""

import contextlib
import logging
import threading
from collections.abc import Iterator
from pathlib import Path

import pytest
from playwright.sync_api import Browser, Page

from swarmd.console.main import bind, serving
from tests.browser import checked_page, chromium, sees
from tests.real.swarm import LONGEST_S
from tests.unit.console.simulated import Simulated

_CONSOLE_LOGGERS = ("swarmd.console", "aiohttp.server.public")


@pytest.fixture(scope="module")
def browser() -> Iterator[Browser]:
    with chromium() as launched:
        yield launched


@pytest.fixture
def swarm(tmp_path: Path) -> Iterator[Simulated]:
    made = Simulated(tmp_path)
    stack = contextlib.AsyncExitStack()
    thread = threading.Thread(target=made.loop.run_forever)
    thread.start()
    try:
        made.run(stack.enter_async_context(made.serving()))
        yield made
    finally:
        made.loop.call_soon_threadsafe(made.has_leader.set)
        made.run(stack.aclose())
        made.loop.call_soon_threadsafe(made.loop.stop)
        thread.join()
        made.loop.close()


@pytest.fixture
def link(swarm: Simulated, caplog: pytest.LogCaptureFixture) -> Iterator[str]:
    """Logs in to a console that must log no error.

    It runs in the swarm's thread, which saves each test the start of the command.
    """
    stack = contextlib.AsyncExitStack()
    with bind("127.0.0.1", 0) as listener:
        access = swarm.run(stack.enter_async_context(serving(swarm.host, listener, owner="root")))
        yield f"http://127.0.0.1:{listener.getsockname()[1]}/#login={access.new_link()}"
        swarm.run(stack.aclose())
    records = (record for phase in ("setup", "call") for record in caplog.get_records(phase))
    own = (record for record in records if record.name.startswith(_CONSOLE_LOGGERS))
    assert [record for record in own if record.levelno >= logging.ERROR] == []


@pytest.fixture
def page(browser: Browser, link: str) -> Iterator[Page]:
    """The overview, with a clock that the test can advance."""
    with checked_page(browser, LONGEST_S) as opened:
        opened.clock.install()
        opened.goto(link)
        sees(opened, "1 node")
        yield opened
