"""A budget for each turn of the event loop."""

import asyncio

import pytest

from swarmd.lib.turns import TURN_S, TurnBudget, in_turns
from tests.turns import count_per_turn


async def test_work_is_admitted_in_order_and_a_cancelled_task_holds_up_nobody() -> None:
    budget = TurnBudget(10)
    done: list[int] = []

    async def work(number: int) -> None:
        await budget.spend(1000 if number == 20 else 4)
        done.append(number)

    with count_per_turn(done) as counts:
        async with asyncio.TaskGroup() as group:
            tasks = [group.create_task(work(number)) for number in range(100)]
            await asyncio.sleep(0)
            tasks[50].cancel()
    assert done == [number for number in range(100) if number != 50]
    assert max(counts) == 3


@pytest.mark.parametrize(("slowness", "per_turn"), [(1, 10), (20, 1)])
async def test_a_slow_host_does_less_in_a_turn(monkeypatch, slowness, per_turn) -> None:
    done: list[int] = []
    item_s = slowness * TURN_S / 9.5
    with monkeypatch.context() as patch, count_per_turn(done) as counts:
        patch.setattr(asyncio.get_running_loop(), "time", lambda: len(done) * item_s)
        async for number in in_turns(range(100)):
            done.append(number)  # noqa: PERF401 - the clock reads it
    assert (done, max(counts)) == (list(range(100)), per_turn)
