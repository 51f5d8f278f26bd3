"""News for all sessions does not stop a large swarm's leader."""

import asyncio
from contextlib import ExitStack

import pytest

from swarmd.dispatcher.wakeups import MOST_STREAMS, PAUSE_S, TOGETHER, Wakeups
from swarmd.errors import UnavailableError
from tests.beside import beside
from tests.virtual import in_virtual_time


async def test_many_streams_are_woken_in_batches():
    wakeups = Wakeups()
    counts = []
    with ExitStack() as streams:
        events = [streams.enter_context(wakeups.event(f"n{n}")) for n in range(3 * TOGETHER)]
        async with beside(wakeups.run()):
            wakeups.wake_all()
            for _ in range(10):
                counts.append(sum(event.is_set() for event in events))
                await asyncio.sleep(0)
    assert sorted(set(counts)) == [0, TOGETHER, 2 * TOGETHER, 3 * TOGETHER]


async def test_a_change_during_a_round_wakes_earlier_streams_again():
    wakeups = Wakeups()
    with ExitStack() as streams:
        first, *_ = [streams.enter_context(wakeups.event(f"n{n}")) for n in range(3 * TOGETHER)]
        async with asyncio.timeout(5), beside(wakeups.run()):
            wakeups.wake_all()
            await first.wait()
            first.clear()
            wakeups.wake_all()
            await first.wait()
        assert first.is_set()


@in_virtual_time
async def test_deferred_wakeups_are_rate_limited():
    wakeups = Wakeups()
    count = 5 * TOGETHER
    woken = 0
    with ExitStack() as streams:
        first, *_ = [streams.enter_context(wakeups.event(f"n{n}")) for n in range(count)]
        async with beside(wakeups.run()):
            for _ in range(1000):
                wakeups.wake_all(can_wait=True)
                await asyncio.sleep(0.001)
                woken += first.is_set()
                first.clear()
    assert woken == pytest.approx(1 / (PAUSE_S * count), abs=1)


@in_virtual_time
async def test_urgent_wakeups_overtake_a_deferred_round():
    wakeups = Wakeups()
    woken = []
    with ExitStack() as streams:
        *_, last = [streams.enter_context(wakeups.event(f"n{n}")) for n in range(5 * TOGETHER)]
        async with beside(wakeups.run()):
            for can_wait in (True, True, False):
                wakeups.wake_all(can_wait=can_wait)
                await asyncio.sleep(0.001)
                woken.append(last.is_set())
                last.clear()
    assert woken == [False, False, True]


def test_open_streams_are_limited_per_node():
    wakeups = Wakeups()
    with ExitStack() as streams:
        for _ in range(MOST_STREAMS):
            streams.enter_context(wakeups.event("n1"))
        with pytest.raises(UnavailableError, match="n1 has 64 open streams"):
            streams.enter_context(wakeups.event("n1"))
        streams.enter_context(wakeups.event("n2"))
    with wakeups.event("n1") as event:
        wakeups.wake("n1")
        assert event.is_set()
