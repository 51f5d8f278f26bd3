"""Whole agents: planned work on an engine or a host sends no request to a task that is gone."""

import asyncio

from swarmd.agent.task import VACATED
from swarmd.model.spec import SECOND
from tests.unit.agent.scene import spec, task
from tests.unit.agent.whole import World
from tests.virtual import in_virtual_time, until


def serving(world: World) -> set[str]:
    return {one.task.id for one in world.local if one.is_serving}


@in_virtual_time
async def test_tasks_are_withdrawn_while_their_engine_shuts_down_and_refuses_calls() -> None:
    world = World()
    async with world.running(task(1), task(2), task(3)):
        world.engine.is_away = True
        world.machine.signal("c1", 15)
        world.machine.die("c2", 0)
        world.machine.signal("c3", 1)
        await asyncio.sleep(0.05)
        assert serving(world) == {"t3"}, "SIGHUP asks for a reload"


@in_virtual_time
async def test_a_withdrawn_task_that_ignores_its_stop_signal_is_killed_in_the_end() -> None:
    world = World()
    async with world.running(task(1)):
        world.machine.signal("c1", 15)
        await asyncio.sleep(299)
        assert world.machine.signals == []
        await until(lambda: world.shows(1, "failed"))
        assert world.machine.signals == [("c1", "SIGKILL")]


@in_virtual_time
async def test_a_vacated_node_interrupts_its_tasks_and_takes_none_until_its_engine_is_back() -> (
    None
):
    world = World()
    async with world.running(task(1), task(2)):
        assert await world.agent.vacate(is_engine_only=True) == (2, 0)
        statuses = world.manager.statuses.values()
        assert {(one.err, one.is_interrupted) for one in statuses} == {(VACATED, True)}
        assert not world.manager.beats[-1].engine_reachable
        world.engine.leave()
        await asyncio.sleep(3)
        world.engine.back()
        await until(lambda: world.manager.beats[-1].engine_reachable, within_s=10)


@in_virtual_time
async def test_a_vacated_node_takes_tasks_again_if_nothing_stops_after_all() -> None:
    world = World()
    async with world.running(task(1)):
        await world.agent.vacate(is_engine_only=False)
        await asyncio.sleep(70)
        assert world.manager.beats[-1].engine_reachable


@in_virtual_time
async def test_live_restore_spares_tasks_an_engines_stop_but_not_a_reboot() -> None:
    world = World()
    world.engine.has_live_restore = True
    async with world.running(task(1)):
        assert "has live-restore" in str(await world.agent.vacate(is_engine_only=True))
        assert world.machine.signals == []
        assert await world.agent.vacate(is_engine_only=False) == (1, 0)


@in_virtual_time
async def test_a_vacated_task_gets_one_signal_and_its_whole_grace_period() -> None:
    world = World()
    world.machine.is_stubborn = True
    world.manager.spec = spec(stop_grace_period=120 * SECOND)
    async with world.running(task(1)):
        began = asyncio.get_running_loop().time()
        while await world.agent.vacate(is_engine_only=True) == (1, 1):
            assert world.agent.is_stop_pending()
            assert not world.manager.beats[-1].engine_reachable
        assert 120 <= asyncio.get_running_loop().time() - began < 125
        assert world.machine.signals == [("c1", "SIGTERM"), ("c1", "SIGKILL")]


@in_virtual_time
async def test_a_task_that_survives_its_kill_holds_up_no_shutdown_for_ever(monkeypatch) -> None:
    world = World()
    monkeypatch.setattr(world.machine, "kill", lambda *_: None)
    async with world.running(task(1)):
        assert await world.agent.vacate(is_engine_only=False) == (1, 1)
        await until(lambda: not world.agent.is_stop_pending(), within_s=120)
