"""Timeouts that share a timer act like asyncio's."""

import asyncio

import pytest

from swarmd.lib.timeouts import Timeouts
from tests.virtual import in_virtual_time


@in_virtual_time
async def test_each_block_has_its_own_deadline() -> None:
    timeouts = Timeouts(10)

    async def work(start_s: float, length_s: float) -> float | None:
        await asyncio.sleep(start_s)
        try:
            with timeouts.start():
                await asyncio.sleep(length_s)
        except TimeoutError:
            return round(asyncio.get_running_loop().time())
        await asyncio.sleep(50)
        return None

    async with asyncio.TaskGroup() as group:
        blocks = ((0, 1), (2, 99), (2, 99), (5, 9), (30, 99))
        tasks = [group.create_task(work(*block)) for block in blocks]
    assert [task.result() for task in tasks] == [None, 12, 12, None, 40]


@pytest.mark.parametrize("outer_s", [5, 10])
@in_virtual_time
async def test_a_cancellation_from_outside_passes_through(outer_s: float) -> None:
    async def work() -> None:
        try:
            with Timeouts(10).start():
                try:
                    await asyncio.sleep(99)
                finally:
                    await asyncio.sleep(1)
        except TimeoutError:
            pytest.fail("the inner block took the outer one's cancellation")

    with pytest.raises(TimeoutError), Timeouts(outer_s).start():
        await work()
    task = asyncio.current_task()
    assert task
    assert not task.cancelling()
