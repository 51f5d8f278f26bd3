"""Whole agents: what a manager hears of statuses and logs."""

import asyncio

import pytest

from swarmd.agent.outbox import Outbox
from swarmd.config import AgentConfig
from swarmd.errors import EngineError, InvalidArgumentError, UnavailableError
from swarmd.model.assignment import LogOptions, LogSubscription
from swarmd.model.ids import TaskID
from swarmd.model.spec import SECOND
from swarmd.model.task import TaskState, TaskStatus
from swarmd.ports import LogChunk
from tests.unit.agent.scene import task
from tests.unit.agent.whole import World
from tests.unit.agent.world import Client
from tests.virtual import in_virtual_time, until


async def run_first_task(world: World) -> None:
    await until(lambda: world.sessions)
    world.manager.want(task(1))
    await until(lambda: world.shows(1, "running"))


@in_virtual_time
async def test_statuses_are_batched_and_urgent_ones_are_sent_at_once() -> None:
    world = World()
    world.config = AgentConfig(report_most=20)
    await world.lived(*(task(n) for n in range(1, 51)))
    assert all(len(report.updates) <= 20 for report in world.manager.reports)
    assert len(world.manager.reports) < 50
    assert "t1 accepted" not in world.manager.history


@pytest.mark.parametrize(
    ("more_start", "state", "waits"),
    [
        (True, TaskState.RUNNING, True),
        (False, TaskState.RUNNING, False),
        (True, TaskState.FAILED, False),
    ],
)
def test_a_task_that_runs_waits_briefly_for_those_that_still_start(more_start, state, waits):
    outbox = Outbox(patience=SECOND)
    outbox.put(TaskID("t1"), TaskStatus(state=state), 0, more_start=more_start)
    assert outbox.due_at == (SECOND // 4 if waits else 0)


@in_virtual_time
async def test_a_goodbye_is_sent_and_its_failure_is_harmless() -> None:
    world = World()
    await world.agent.goodbye()
    async with world.running():
        await until(lambda: world.sessions)
        await until(lambda: world.manager.complete_sets)
        await world.agent.goodbye()
        assert world.manager.goodbyes == 1
        world.manager.is_here = False
        await world.agent.goodbye()


@in_virtual_time
async def test_logs_of_a_task_are_followed_from_before_its_container_exists() -> None:
    world = World()
    manager = world.manager
    async with world.running():
        await until(lambda: world.sessions)
        follow = LogOptions(follow=True)
        manager.subscriptions.put_nowait(
            LogSubscription(id="s1", task_ids=(TaskID("t1"),), options=follow)
        )
        await asyncio.sleep(1)
        manager.want(task(1))
        world.engine.lines["c1"] = [LogChunk(stream=1, at=5, data=b"hello\n")]
        await until(lambda: manager.batches)
        [message] = manager.batches[0].messages
        assert (message.task_id, message.stream, message.data) == ("t1", 1, b"hello\n")
        # The reader goes on to follow a second task, which has ended without a container.
        manager.subscriptions.put_nowait(
            LogSubscription(id="s1", task_ids=(TaskID("t1"), TaskID("t2")), options=follow)
        )
        manager.want(task(2, TaskState.SHUTDOWN))
        await until(lambda: any(batch.errors for batch in manager.batches))
        assert manager.batches[-1].ended == ("t2",)
        manager.subscriptions.put_nowait(LogSubscription(id="s1", close=True))
        await until(lambda: world.engine.calls["logs"] == 1)
        await asyncio.sleep(1)
        count = len(manager.batches)
        world.engine.lines["c1"] += [LogChunk(stream=1, at=6, data=b"late\n")]
        await asyncio.sleep(5)
        assert len(manager.batches) == count


@in_virtual_time
async def test_following_the_log_of_an_unstarted_container_does_not_end_early() -> None:
    """`service logs -f` while a task is restarted: the next one is made before its delay is over."""
    world = World()
    manager = world.manager
    async with world.running():
        await until(lambda: world.sessions)
        manager.want(task(1, TaskState.READY))
        await until(lambda: world.shows(1, "ready"))
        manager.subscriptions.put_nowait(
            LogSubscription(id="s1", task_ids=(TaskID("t1"),), options=LogOptions(follow=True))
        )
        await asyncio.sleep(5)
        assert manager.batches == []
        world.engine.lines["c1"] = [LogChunk(stream=1, at=5, data=b"hello\n")]
        manager.want(task(1, TaskState.RUNNING))
        await until(lambda: manager.batches)
        assert [message.data for message in manager.batches[0].messages] == [b"hello\n"]


@in_virtual_time
async def test_a_log_stream_ends_after_one_read_or_when_its_reader_leaves() -> None:
    world = World()
    manager = world.manager
    async with world.running():
        await run_first_task(world)
        world.engine.lines["c1"] = [LogChunk(stream=2, at=n, data=b"x" * 1000) for n in range(3000)]
        names = (TaskID("t1"), TaskID("t9"))
        manager.subscriptions.put_nowait(LogSubscription(id="s1", task_ids=names))
        await until(lambda: sum(len(b.ended) for b in manager.batches) == 2)
        assert sum(len(b.messages) for b in manager.batches) == 3000
        errors = {k: v for b in manager.batches for k, v in b.errors.items()}
        assert errors == {"t9": "task t9 has no container"}
        manager.batches.clear()
        world.engine.log_refusal = EngineError(501, "configured logging driver does not support it")
        manager.subscriptions.put_nowait(LogSubscription(id="s3", task_ids=names[:1]))
        await until(lambda: manager.batches)
        assert (manager.batches[0].ended, manager.batches[0].errors) == (names[:1], {})
        world.engine.log_refusal = None
        manager.batches.clear()
        manager.is_read = False
        manager.subscriptions.put_nowait(LogSubscription(id="s2", task_ids=names[:1]))
        await until(lambda: manager.batches)
        await asyncio.sleep(5)
        assert len(manager.batches) == 1
        assert len(world.sessions) == 1


@in_virtual_time
async def test_a_reader_is_told_when_the_leader_refuses_the_lines() -> None:
    """It would wait for the end of the task's log for ever."""
    world = World()
    manager = world.manager
    async with world.running():
        await run_first_task(world)
        world.engine.lines["c1"] = [LogChunk(stream=1, at=5, data=b"hello\n")]
        manager.lines_refusal = InvalidArgumentError("too many bytes")
        manager.subscriptions.put_nowait(LogSubscription(id="s1", task_ids=(TaskID("t1"),)))
        await until(lambda: manager.batches)
        [last] = manager.batches
        assert last.ended == ("t1",)
        assert list(last.errors) == ["t1"]
        assert "too many bytes" in last.errors[TaskID("t1")]


@in_virtual_time
async def test_a_follower_misses_nothing_while_the_engine_is_away_or_the_leader_is_busy() -> None:
    world = World()
    manager = world.manager
    lines = [LogChunk(stream=1, at=n // 2 + 1, data=b"%d" % n) for n in range(6)]
    async with world.running():
        await run_first_task(world)
        world.engine.lines["c1"] = lines[:3]
        manager.lines_refusal = UnavailableError("too many calls")
        manager.subscriptions.put_nowait(
            LogSubscription(id="s1", task_ids=(TaskID("t1"),), options=LogOptions(follow=True))
        )
        await asyncio.sleep(5)
        manager.lines_refusal = None
        world.engine.log_refusal = EngineError(0, "the engine restarts")
        await asyncio.sleep(5)
        world.engine.lines["c1"] = lines
        world.engine.log_refusal = None
        await asyncio.sleep(5)
        sent = [message.data for batch in manager.batches for message in batch.messages]
        assert sent == [line.data for line in lines]
        assert not any(batch.ended for batch in manager.batches)


@pytest.mark.parametrize("hangs", [False, True])
@in_virtual_time
async def test_the_agent_reconnects_at_once_when_a_manager_is_reachable_again(
    monkeypatch: pytest.MonkeyPatch, hangs: bool
) -> None:
    """After a partition: the pause has grown, or a call waits for packets that were lost."""
    world = World()
    connect = world.manager.connect

    async def cut_off() -> Client:
        if hangs and not world.manager.is_here:
            await asyncio.Event().wait()
        return await connect()

    monkeypatch.setattr(world.manager, "connect", cut_off)
    async with world.running():
        await until(lambda: world.sessions)
        world.manager.die()
        await asyncio.sleep(61)
        assert len(world.sessions) == 1
        world.manager.live(term=2)
        for _ in range(3):  # Gossip may report the next manager while the first report ends a call.
            world.agent.manager_heard()
            await asyncio.sleep(0)
        await asyncio.sleep(0.01)
        assert len(world.sessions) == 2


@pytest.mark.parametrize(("lived_s", "ran_s"), [(2, 2), (60, 20), (-5, 20)])
@in_virtual_time
async def test_an_ended_task_reports_the_shorter_measure_of_its_run_time(lived_s, ran_s):
    """The agent noticed the end late; the container was slow to get healthy; the clock was set."""
    world = World()
    async with world.running(task(1)):
        await asyncio.sleep(10)
        world.machine.change("c1", "health_status", has_volumes=True)  # a new status, as RUNNING
        await asyncio.sleep(10)
        times = {"started_at": 100 * SECOND, "finished_at": (100 + lived_s) * SECOND}
        world.machine.change("c1", "die", status="exited", pid=0, exit_code=1, **times)
        await until(lambda: world.shows(1, "failed"))
    [update] = world.manager.reports[-1].updates
    assert round(update.status.ran_for / SECOND) == ran_s
