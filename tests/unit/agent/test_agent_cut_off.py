"""Whole agents: a task that its engine or host stops is interrupted, whatever its exit code."""

import asyncio

import pytest

from swarmd.agent.actions import Done, Inspected, Start
from swarmd.agent.task import REBOOTED, STOPPED
from swarmd.model.task import TaskState
from tests.unit.agent.life import Life, local
from tests.unit.agent.scene import container, task
from tests.unit.agent.whole import World
from tests.virtual import in_virtual_time, until


def _is_told_to_stop(world: World) -> None:
    """As an engine tells it that stops a container: by its signal, and then its end."""
    world.machine.change("c1", "kill")
    world.machine.die("c1", 0)


@pytest.mark.parametrize("code", [0, 137])
@pytest.mark.parametrize("stopping_s", [0, 1, 60])
@in_virtual_time
async def test_tasks_that_end_because_their_engine_stops_are_interrupted(
    code: int, stopping_s: int
) -> None:
    world = World()
    async with world.running(task(1), task(2)):
        world.engine.is_away = True  # from the first moment of its stop, but for its events
        for container_id in ("c1", "c2"):
            world.machine.change(container_id, "kill")
            await asyncio.sleep(stopping_s)
            world.machine.die(container_id, code)
        world.engine.leave()
        await asyncio.sleep(0.01)
        world.engine.back()
        await until(lambda: world.shows(1, "failed") and world.shows(2, "failed"))
        statuses = world.manager.statuses.values()
        assert {(one.err, one.is_interrupted) for one in statuses} == {(STOPPED, True)}


@in_virtual_time
async def test_a_task_that_ends_while_its_engine_is_only_slow_has_its_own_result() -> None:
    world = World()
    async with world.running(task(1)):
        world.engine.hanging |= {"info", "inspect_container", "list_containers"}
        await asyncio.sleep(60)
        world.machine.die("c1", 0)
        await asyncio.sleep(60)
        world.engine.hanging.clear()
        await until(lambda: world.shows(1, "complete"), within_s=60)


@in_virtual_time
async def test_a_container_that_exits_with_zero_on_a_manual_stop_is_complete() -> None:
    world = World()
    async with world.running(task(1)):
        _is_told_to_stop(world)
        await until(lambda: world.shows(1, "complete"))


@in_virtual_time
async def test_a_task_that_ends_while_an_engine_with_live_restore_is_away_has_its_own_result() -> (
    None
):
    world = World()
    world.engine.has_live_restore = True
    async with world.running(task(1)):
        world.engine.leave()
        world.machine.die("c1", 0)
        await asyncio.sleep(1)
        world.engine.back()
        await until(lambda: world.shows(1, "complete"))


@pytest.mark.parametrize(("boots", "state"), [(1, "failed"), (0, "complete")])
@in_virtual_time
async def test_a_task_that_ended_with_the_machine_has_failed(boots: int, state: str) -> None:
    """Without a restart of the machine it ended by itself, while swarmd alone was away."""
    world = World()
    await world.lived(task(1))
    world.machine.die("c1", 0)
    world.clock.boots += boots
    async with world.running():
        await until(lambda: world.shows(1, state))


@pytest.mark.parametrize(("has_live_restore", "state"), [(False, "failed"), (True, "complete")])
@in_virtual_time
async def test_an_engines_restart_counts_even_if_swarmd_restarts_with_it(
    has_live_restore: bool, state: str
) -> None:
    world = World()
    world.engine.has_live_restore = has_live_restore
    await world.lived(task(1))
    _is_told_to_stop(world)
    world.engine.start_id = "second"
    async with world.running():
        await until(lambda: world.shows(1, state))


@in_virtual_time
async def test_an_engines_restart_counts_if_swarmd_is_killed_before_it_saw_the_containers() -> None:
    world = World()
    await world.lived(task(1))
    _is_told_to_stop(world)
    world.engine.start_id = "second"
    world.engine.hanging.add("inspect_container")
    async with world.running():
        await asyncio.sleep(world.config.save_s + 1)
    world.engine.hanging.clear()
    async with world.running():
        await until(lambda: world.shows(1, "failed"))


@in_virtual_time
async def test_a_node_names_the_tasks_that_a_reboot_stopped_when_it_opens_its_session() -> None:
    """Before its engine is up: the leader must not take them for running in between."""
    world = World()
    await world.lived(task(1))
    world.machine.die("c1", 255)
    world.clock.boots += 1
    world.engine.is_away = True
    world.sessions.clear()
    async with world.running():
        await until(lambda: world.sessions)
        (update,) = world.manager.requests[-1].interrupted
        assert (update.task_id, update.status.err) == ("t1", REBOOTED)


def test_a_container_that_had_not_begun_when_the_machine_went_down_may_complete() -> None:
    made = container(status="created")
    life = Life(local(TaskState.READY, made, is_cut_off=True))
    assert life.sees(made) == Start(container_id="c1")
    life.meets(Done())
    life.meets(Inspected(container=container(status="exited")))
    assert life.local.state is TaskState.COMPLETE
