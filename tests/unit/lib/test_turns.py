"""A budget for each turn of the event loop."""

import asyncio

from swarmd.lib.turns import TurnBudget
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
