"""A browser, and a console in front of a simulated swarm."""

import contextlib
import threading
from collections.abc import Iterator
from pathlib import Path

import pytest
from playwright.sync_api import Browser, Page

from tests.browser import checked_page, chromium, console, sees
from tests.real.swarm import LONGEST_S
from tests.unit.console.simulated import Simulated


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
def page(browser: Browser, swarm: Simulated) -> Iterator[Page]:
    """The overview, with a clock that the test can advance."""
    with console(swarm.host) as served, checked_page(browser, LONGEST_S) as opened:
        opened.clock.install()
        opened.goto(served.url)
        sees(opened, "1 node")
        yield opened
