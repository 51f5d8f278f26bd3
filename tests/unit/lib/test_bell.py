"""The bell that wakes a loop."""

import asyncio

import pytest

from swarmd.lib.bell import Bell, TimedEvent
from tests.virtual import in_virtual_time


@in_virtual_time
async def test_a_bell_rung_while_nobody_waits_wakes_the_next_wait() -> None:
    loop = asyncio.get_running_loop()
    bell = Bell()
    bell.ring()
    await bell.wait(10)
    assert loop.time() == 0
    await bell.wait(10)
    assert loop.time() == pytest.approx(10)


@in_virtual_time
async def test_a_timed_event_keeps_its_timer_until_it_fires_or_is_cancelled() -> None:
    loop = asyncio.get_running_loop()
    event = TimedEvent()
    event.start_timer(1)
    event.start_timer(2)
    await event.wait()
    assert loop.time() == pytest.approx(1)
    event.clear()
    event.start_timer(2)
    event.cancel_timer()
    event.start_timer(5)
    await event.wait()
    assert loop.time() == pytest.approx(6)
