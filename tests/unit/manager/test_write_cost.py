"""One write costs the same, however many services the swarm has."""

import asyncio
import cProfile

import pytest

from swarmd.daemon.daemon import Daemon
from tests.unit.daemon.scene import INIT, Scene
from tests.unit.manager.helpers.write_cost import create

pytestmark = pytest.mark.slow


async def calls_of_a_write(daemon: Daemon, prefix: str) -> int:
    """Function calls, which load does not change.  The least of several leaves out periodic work."""
    await asyncio.sleep(5)
    counts = []
    for number in range(5):
        with cProfile.Profile() as profile:
            await create(daemon, f"{prefix}{number}")
            await asyncio.sleep(0.2)
        counts.append(sum(entry.callcount for entry in profile.getstats()))
    return min(counts)


def test_a_write_makes_no_call_for_each_other_service(scene: Scene) -> None:
    others = 1000

    async def story() -> None:
        daemon = await scene.up()
        await daemon.init(INIT)
        few = await calls_of_a_write(daemon, "few")
        async with asyncio.TaskGroup() as group:
            for number in range(others):
                group.create_task(create(daemon, f"other{number}"))
        many = await calls_of_a_write(daemon, "many")
        assert many - few < others / 2

    scene.run(story())
