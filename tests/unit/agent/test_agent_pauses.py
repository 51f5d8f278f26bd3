"""A paused container gets no new connections, and is not replaced for it."""

import asyncio

import msgspec
import pytest

from swarmd.agent.actions import PrepareHook, Signal
from swarmd.agent.local import HookRun
from swarmd.model.containers.container_options import LIVE, POST_START, READY
from swarmd.model.ids import TaskID
from swarmd.model.spec import SECOND
from swarmd.model.task import PAUSED, PortState, TaskState, TaskStatus
from tests.unit.agent.life import Life, local, remembered
from tests.unit.agent.scene import T0, container, spec, task
from tests.unit.agent.whole import World
from tests.unit.agent.world import Manager
from tests.virtual import in_virtual_time, until

STOP = Signal(container_id="c1", signal="SIGTERM")
PROBES = {READY: "tcp://:80", LIVE: "tcp://:80 interval=1s retries=1"}


def status(world: World) -> TaskStatus:
    return world.manager.statuses[TaskID("t1")]


def pause(world: World) -> None:
    health = "interrupted" if world.machine.health else ""
    world.machine.change("c1", "pause", status="paused", health=health)
    world.failures[80] = "timed out"


def unpause(world: World) -> None:
    world.machine.change("c1", "unpause", status="running")
    world.failures.clear()


@pytest.mark.parametrize(("health", "labels"), [("", {}), ("healthy", {}), ("", PROBES)])
@in_virtual_time
async def test_a_task_has_no_traffic_during_a_pause_and_has_it_again_before_the_next_check(
    health: str, labels: dict[str, str]
) -> None:
    world = World(Manager(spec(labels=labels)))
    world.machine.health = health
    async with world.running(task()):
        await asyncio.sleep(5)
        pause(world)
        await until(lambda: status(world).is_unready, within_s=0.5)
        await asyncio.sleep(600)
        assert (status(world).state, status(world).err) == (TaskState.RUNNING, PAUSED)
        assert [(one.is_serving, one.is_unready) for one in world.local] == [(True, True)]
        unpause(world)
        await until(lambda: not status(world).is_unready, within_s=0.5)
        await asyncio.sleep(60)
        assert (status(world).state, status(world).err) == (TaskState.RUNNING, "")
    assert not world.machine.signals


@in_virtual_time
async def test_a_pause_may_end_while_swarmd_is_stopped() -> None:
    world = World()
    world.machine.health = "healthy"
    async with world.running(task()):
        pause(world)
        await asyncio.sleep(30)
    world.manager.want(msgspec.structs.replace(task(), status=status(world)))
    unpause(world)
    async with world.running():
        await until(lambda: not status(world).is_unready, within_s=5)
    assert not world.machine.signals


@in_virtual_time
async def test_a_probe_kills_no_task_whose_pause_the_engine_has_not_announced() -> None:
    world = World(Manager(spec(labels=PROBES)))
    async with world.running(task()):
        await asyncio.sleep(5)
        running = world.machine.containers["c1"]
        world.machine.containers["c1"] = msgspec.structs.replace(running, status="paused")
        world.failures[80] = "timed out"
        await until(lambda: status(world).err == PAUSED, within_s=3)
        unpause(world)
        await until(lambda: not status(world).is_unready, within_s=6)
    assert not world.machine.signals


def test_failed_checks_end_a_task_only_after_its_pause() -> None:
    life = Life(local(TaskState.RUNNING, container(health="healthy")))
    assert life.sees(container(status="paused", health="unhealthy")) is None
    assert life.sees(container(health="unhealthy")) == STOP


def test_a_pause_neither_ends_a_start_nor_shortens_its_start_period() -> None:
    timing = {"started_at": T0, "health_start_period": 60 * SECOND}
    life = Life(local(TaskState.STARTING, container(health="starting", **timing)))
    for state, health in (
        ("paused", "interrupted"),
        ("running", "interrupted"),
        ("running", "unhealthy"),
    ):
        assert life.sees(container(status=state, health=health, **timing)) is None
        assert life.local.state is TaskState.STARTING
    assert life.at(T0 + 60 * SECOND) == STOP


def test_a_hook_waits_for_the_end_of_a_pause() -> None:
    hooked = spec(labels={POST_START: '[{"command": "true"}]'})
    paused = local(TaskState.STARTING, container(status="paused"), spec=hooked)
    life = Life(remembered(paused, post_start=HookRun(ends_at=T0 + SECOND)))
    assert life.at(T0 + 3600 * SECOND) is None
    assert isinstance(life.sees(container()), PrepareHook)


def test_a_paused_task_is_stopped_when_it_is_no_longer_wanted() -> None:
    life = Life(local(TaskState.RUNNING, container(status="paused")))
    assert life.is_asked_to(TaskState.SHUTDOWN) == STOP


def test_a_pause_is_no_lost_port_that_would_fail_an_update() -> None:
    paused = local(TaskState.RUNNING, container(status="paused"))
    closed = TaskStatus(state=TaskState.RUNNING, port_state=PortState.CLOSED)
    life = Life(remembered(paused, status=closed))
    assert life.local.memory.status.is_unready
    assert not life.local.memory.status.has_lost_port
