"""Commands after a task's start and before its stop, on a whole agent."""

import asyncio
import re

import pytest
from msgspec.structs import replace

from swarmd.errors import EngineError, InvalidArgumentError
from swarmd.model.containers.container_options import PARSERS, POST_START, PRE_STOP
from swarmd.model.ids import TaskID
from swarmd.model.settings import home_label
from swarmd.model.spec import SECOND
from swarmd.model.storage.homes import Lease
from swarmd.model.task import TaskState, TaskStatus
from swarmd.ports.engine import Exec
from tests.unit.agent.scene import spec, task
from tests.unit.agent.whole import World
from tests.unit.agent.world import Manager
from tests.virtual import in_virtual_time, until

TWO = '[{"command": "first"}, {"command": "second"}]'


def hooked(label: str) -> World:
    return World(Manager(spec(labels={label: TWO})))


def status(world: World) -> TaskStatus:
    return world.manager.statuses[TaskID("t1")]


async def in_first_hook(world: World, desired: TaskState = TaskState.RUNNING) -> None:
    await until(lambda: world.sessions)
    world.manager.want(task(1, desired))
    await until(lambda: world.machine.started_execs == ["first"])


async def end(world: World, hook: str, code: int = 0) -> None:
    await until(lambda: hook in world.machine.started_execs)
    world.machine.execs[hook] = Exec(exit_code=code)


@in_virtual_time
async def test_a_task_runs_after_its_hooks_and_a_restart_of_swarmd_repeats_none() -> None:
    world = hooked(POST_START)
    async with world.running():
        await in_first_hook(world)
    await end(world, "first")
    async with world.running():
        await asyncio.sleep(60)
        assert world.shows(1, "starting")
        assert status(world).container is None, "services that depend on it wait"
        await end(world, "second")
        await until(lambda: world.shows(1, "running"), within_s=2)
    async with world.running():
        await asyncio.sleep(60)
    assert world.machine.started_execs == ["first", "second"]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("what", "err"),
    [
        ("fails", "post_start hook 1 exited with 3"),
        ("hangs", "post_start hook 1 .*within 10m0s"),
        ("is forgotten", "post_start hook 1 .*forgotten"),
        ("is missing", "post_start hook 2 could not start: not found"),
        ("loses its container", r"task: non-zero exit \(9\)$"),
        ("is too late", "post_start hook 2 had not ended"),
    ],
)
@in_virtual_time
async def test_a_hook_that_does_not_succeed_fails_its_task(what: str, err: str) -> None:
    world = hooked(POST_START)
    async with world.running():
        await in_first_hook(world)
        world.engine.faults["start_exec"] = [EngineError(400, "not found")]
        if what == "is forgotten":
            world.machine.execs.clear()
        elif what != "hangs":
            await end(world, "first", {"fails": 3, "loses its container": 137}.get(what, 0))
        if what in ("loses its container", "is too late"):
            world.machine.die("c1", 0 if what == "is too late" else 9)
        await until(lambda: world.shows(1, "failed"), within_s=610)
    assert re.match(err, status(world).err)
    assert world.machine.containers["c1"].status == "exited"
    assert world.machine.started_execs == ["first"]


@in_virtual_time
async def test_the_signal_and_the_whole_grace_follow_the_hooks_also_across_a_restart() -> None:
    world = hooked(PRE_STOP)
    world.machine.is_stubborn = True
    async with world.running(task()):
        await in_first_hook(world, TaskState.SHUTDOWN)
    await end(world, "first")
    async with world.running():
        await asyncio.sleep(7)
        assert not world.machine.signals
        await end(world, "second")
        await asyncio.sleep(9)
        assert world.machine.signals == [("c1", "SIGTERM")]
        await until(lambda: world.shows(1, "shutdown"), within_s=3)
    assert (world.machine.started_execs, status(world).err) == (["first", "second"], "")


@pytest.mark.parametrize(
    ("what", "err"),
    [
        ("fails", "pre_stop hook 1 exited with 3"),
        ("hangs", "pre_stop hook 1 .*within 10s"),
        ("has no disk", "pre_stop hook 1 .*within 10s"),
    ],
)
@in_virtual_time
async def test_no_hook_keeps_a_task_from_stopping(what: str, err: str) -> None:
    world = hooked(PRE_STOP)
    async with world.running(task()):
        world.disk.is_full = what == "has no disk"
        world.manager.want(task(1, TaskState.SHUTDOWN))
        if what == "fails":
            await end(world, "first", 3)
        await until(lambda: world.shows(1, "shutdown"), within_s=12)
    assert re.match(err, status(world).err)
    assert world.machine.signals == [("c1", "SIGTERM")]
    assert world.machine.started_execs == ["first"] * (what != "has no disk")


@pytest.mark.parametrize(
    "text",
    ["a", "{}", "[1]", "[{}]", '[{"command": ["a"]}]', '[{"command": "a", "b": null}]', "[" * 9999],
    ids=range(7),
)
def test_a_label_that_is_no_list_of_hooks_is_refused(text: str) -> None:
    with pytest.raises(InvalidArgumentError):
        PARSERS[POST_START](text)


@pytest.mark.parametrize("label", [POST_START, PRE_STOP])
@in_virtual_time
async def test_a_node_without_the_grant_rejects_a_task_with_a_privileged_hook(label: str) -> None:
    world = World(Manager(spec(labels={label: '[{"command": "first", "privileged": true}]'})))
    async with world.running():
        await until(lambda: world.sessions)
        world.manager.want(task())
        await until(lambda: world.shows(1, "rejected"))
    assert "--allow privileged" in status(world).err
    assert not world.machine.started_execs


@pytest.mark.parametrize("is_in_hook", [False, True])
@in_virtual_time
async def test_a_lease_does_not_wait_for_hooks(
    monkeypatch: pytest.MonkeyPatch, *, is_in_hook: bool
) -> None:
    """So the leader need not count them before it starts the slot elsewhere."""
    world = World(Manager(spec(labels={PRE_STOP: TWO}, stop_grace_period=100 * SECOND)))
    world.machine.is_stubborn = True
    leases = {home_label("web", 1): Lease(stop_after=20 * SECOND, kill_after=30 * SECOND)}
    begin = world.manager.begin
    monkeypatch.setattr(world.manager, "begin", lambda: replace(begin(), leases=leases))
    async with world.running(task()):
        if is_in_hook:
            await in_first_hook(world, TaskState.SHUTDOWN)
        world.manager.is_here = False
        await until(lambda: world.machine.containers["c1"].status == "exited", within_s=30.5)
    assert world.machine.started_execs == ["first"] * is_in_hook
