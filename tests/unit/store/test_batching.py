"""Group commit: concurrent writers share a commit, and a single writer waits for nobody."""

import asyncio

import pytest

from swarmd.store.batching import LONGEST_S, Batching
from tests.unit.store.helpers.store import Scene
from tests.virtual import in_virtual_time


@pytest.mark.parametrize(
    ("before", "waiting", "after_s", "wait_s"),
    [
        pytest.param(1, 1, 0, 0, id="a single writer"),
        pytest.param(1, 0, 0, 0, id="the control loop after a single writer"),
        pytest.param(2, 1, 0, 0.004, id="one of two"),
        pytest.param(10, 7, 0.004, 0.016, id="some of many"),
        pytest.param(10, 10, 0, 0, id="all of many"),
        pytest.param(1000, 1, 0, LONGEST_S, id="one of very many"),
        pytest.param(1000, 256, 0, 0, id="a full batch"),
        pytest.param(1000, 1, 1, 0, id="after a pause"),
    ],
)
def test_how_long_a_batch_waits(before, waiting, after_s, wait_s):
    batching = Batching(256)
    batching.committed(before, 0.0)
    assert batching.wait_s(waiting, after_s) == pytest.approx(wait_s)


async def written(*pauses_s):
    """Commits and seconds for one writer per pause, which writes ten times."""
    scene = Scene()
    loop = asyncio.get_running_loop()

    async def writer(pause_s):
        for number in range(10):
            await scene.create(f"{pause_s}-{number}")
            await asyncio.sleep(pause_s)

    running = loop.create_task(scene.store.run(scene.log))
    began = loop.time()
    async with asyncio.TaskGroup() as group:
        for pause_s in pauses_s:
            group.create_task(writer(pause_s))
    running.cancel()
    return len(scene.log.commands), loop.time() - began


@in_virtual_time
async def test_a_single_writer_never_waits():
    assert await written(0.0005) == (10, pytest.approx(0.005))


@in_virtual_time
async def test_two_writers_share_their_commits_at_the_pace_of_the_slower():
    assert await written(0.0003, 0.001) == (10, pytest.approx(0.01))
