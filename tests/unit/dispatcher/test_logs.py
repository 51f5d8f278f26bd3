"""The log broker: who gets which lines, how often, and who waits."""

import asyncio
import contextlib

import pytest

from swarmd.dispatcher.logs import (
    MAX_READERS,
    READER_BYTES,
    SILENCE_S,
    TOTAL_BYTES,
    TURN_LINES,
    LogBroker,
    SubscriptionFeed,
)
from swarmd.errors import NotPermittedError, StateError
from swarmd.model.assignment import LogBatch, LogMessage, LogOptions, LogReceipt, LogSubscription
from swarmd.model.ids import TaskID
from swarmd.model.log_position import LogPosition, LogProgress
from swarmd.model.spec import SECOND
from swarmd.net.serve import MOST_CALLS
from tests.turns import count_per_turn
from tests.unit.dispatcher.cluster import Cluster, spec
from tests.virtual import in_virtual_time


class OneTask:
    """A broker, and a node with a task."""

    def __init__(self) -> None:
        cluster = Cluster(nodes=1)
        cluster.deploy(spec(1))
        cluster.settle()
        (self.task,) = cluster.running()
        self.view = cluster.tables.view()
        self.broker = LogBroker(lambda: None)

    def connect(self) -> list[LogSubscription]:
        """What a new session of the node is asked for."""
        return SubscriptionFeed(self.broker, self.task.node_id).next(self.view)

    async def send(
        self, to: LogSubscription, *times: int, size: int = 0, number: int = 0
    ) -> LogReceipt:
        lines = tuple(
            LogMessage(task_id=self.task.id, stream=1, timestamp=at, data=bytes(size))
            for at in times
        )
        batch = LogBatch(subscription_id=to.id, messages=lines, number=number)
        return await self.broker.publish(batch, self.task.node_id)


def times_of(batch: LogBatch) -> list[int]:
    return [message.timestamp for message in batch.messages]


@in_virtual_time
async def test_an_idle_reader_gets_an_empty_batch_within_a_second() -> None:
    """It looks then whether the nodes that it waits for are still there."""
    one = OneTask()
    loop = asyncio.get_running_loop()
    batches = one.broker.read("r", lambda view: view.tasks(), LogOptions())
    async with contextlib.aclosing(batches):
        began = loop.time()
        assert await anext(batches) == LogBatch(subscription_id="r")
        assert loop.time() - began >= SILENCE_S
        (asked,) = one.connect()
        assert await one.send(asked, 1) is LogReceipt.TAKEN
        assert times_of(await anext(batches)) == [1]
    assert await one.send(asked, 2) is LogReceipt.GONE


@in_virtual_time
async def test_a_node_s_next_session_continues_where_the_reader_is() -> None:
    one = OneTask()
    batches = one.broker.read("r", lambda view: view.tasks(), LogOptions(follow=True))
    await anext(batches)
    (first,) = one.connect()
    for _ in range(2):  # the first answer was lost
        await one.send(first, 1, 2, 2, number=1)
    (second,) = one.connect()
    assert second.resume_at == {one.task.id: 2}
    assert await one.send(first, 2, 3, number=2) is LogReceipt.GONE
    await one.send(second, 1, 2, 2, 2, 3)  # a node of 0.6 begins at the start
    assert [times_of(await anext(batches)) for _ in range(3)] == [[1, 2, 2], [2, 3], []]
    await batches.aclose()


@in_virtual_time
async def test_a_new_leader_continues_where_the_reader_is() -> None:
    one = OneTask()
    progress = LogProgress(age=60 * SECOND, positions={one.task.id: LogPosition(at=2, count=1)})
    batches = one.broker.read("r", lambda view: view.tasks(), LogOptions(), progress)
    await anext(batches)
    (asked,) = one.connect()
    assert (asked.age // SECOND, asked.resume_at) == (61, {one.task.id: 2})
    await one.send(asked, 2, 2)
    batch = await anext(batches)
    assert (times_of(batch), batch.positions) == ([2], {one.task.id: LogPosition(at=2, count=2)})
    await batches.aclose()


@in_virtual_time
async def test_a_node_cannot_publish_logs_of_other_nodes_tasks() -> None:
    """Neither lines, nor that there will be no more, nor why they could not be read."""
    cluster = Cluster(nodes=2)
    broker = LogBroker(lambda: None)
    cluster.deploy(spec(2))
    cluster.settle()
    one, other = sorted(cluster.running(), key=lambda task: task.node_id)
    batches = broker.read("r", lambda view: view.tasks(), LogOptions())
    async with contextlib.aclosing(batches):
        await anext(batches)
        (own,) = SubscriptionFeed(broker, one.node_id).next(cluster.tables.view())
        (foreign,) = SubscriptionFeed(broker, other.node_id).next(cluster.tables.view())
        assert (own.task_ids, foreign.task_ids) == ((one.id,), (other.id,))

        def told(task_id: TaskID, to: LogSubscription = own) -> list[LogBatch]:
            line = LogMessage(task_id=task_id, stream=1, timestamp=1, data=b"")
            parts = ({"messages": (line,)}, {"ended": (task_id,)}, {"errors": {task_id: "gone"}})
            return [LogBatch(subscription_id=to.id, **part) for part in parts]

        for batch in (*told(other.id), *told(TaskID("unknown"))):
            with pytest.raises(NotPermittedError):
                await broker.publish(batch, one.node_id)
        for batch in told(other.id, foreign):
            assert await broker.publish(batch, one.node_id) is LogReceipt.GONE
        for batch in told(one.id):
            assert await broker.publish(batch, one.node_id) is LogReceipt.TAKEN
        assert (await anext(batches)).messages


@in_virtual_time
async def test_stalled_readers_share_one_budget_and_one_that_reads_loses_nothing() -> None:
    one = OneTask()
    broker = one.broker
    readers = [broker.read(str(n), lambda view: view.tasks(), LogOptions()) for n in range(100)]
    for reader in readers:
        await anext(reader)

    async def send(asked: LogSubscription) -> None:
        while await one.send(asked, 1, size=128 << 10) is not LogReceipt.GONE:
            assert broker.held_bytes <= TOTAL_BYTES

    async with asyncio.TaskGroup() as agents:  # ends only if none waits for a reader that has gone
        for asked in one.connect():
            agents.create_task(send(asked))
            await asyncio.sleep(0.01)
        for _ in range(100):
            assert times_of(await anext(readers[99])) == [1]
        assert TOTAL_BYTES // 2 < broker.held_bytes <= TOTAL_BYTES
        assert not any(asked.id.startswith("0.") for asked in one.connect())
        with pytest.raises(StateError, match="was the slowest"):
            await anext(readers[0])
        for reader in readers:
            await reader.aclose()


@in_virtual_time
async def test_many_readers_get_their_lines_in_many_turns() -> None:
    one = OneTask()
    received: list[LogMessage] = []

    async def read(name: str) -> None:
        batches = one.broker.read(name, lambda view: view.tasks(), LogOptions())
        async with contextlib.aclosing(batches):
            received.extend((await anext(batches)).messages)

    with count_per_turn(received) as counts:
        async with asyncio.TaskGroup() as group:
            for number in range(MAX_READERS):
                group.create_task(read(str(number)))
            await asyncio.sleep(0)
            await asyncio.sleep(0)
            for asked in one.connect():
                group.create_task(one.send(asked, *range(1, 21), number=1))
    assert len(received) == MAX_READERS * 20
    assert max(counts) <= 2 * TURN_LINES


@in_virtual_time
async def test_a_node_waits_for_a_stalled_reader_in_a_call_without_lines() -> None:
    one = OneTask()
    reader = one.broker.read("r", lambda view: view.tasks(), LogOptions())
    await anext(reader)
    (asked,) = one.connect()
    assert await one.send(asked, 1, size=READER_BYTES, number=1) is LogReceipt.FULL
    async with asyncio.TaskGroup() as group:
        waiting = group.create_task(one.send(asked))
        await asyncio.sleep(60)
        assert not waiting.done()
        await anext(reader)
    assert waiting.result() is LogReceipt.TAKEN
    await reader.aclose()


def test_the_readers_leave_room_for_a_manager_s_other_calls() -> None:
    """It may forward each reader's request, and wait for each with the lines of its own tasks."""
    assert MOST_CALLS >= 2 * MAX_READERS + 512


@in_virtual_time
async def test_one_reader_too_many_is_refused_until_another_leaves() -> None:
    broker = LogBroker(lambda: None)
    *readers, refused, later = (
        broker.read(str(n), lambda _view: (), LogOptions()) for n in range(MAX_READERS + 2)
    )
    for reader in readers:
        await anext(reader)
    with pytest.raises(StateError, match="already has 512 log readers"):
        await anext(refused)
    await readers[0].aclose()
    assert not (await anext(later)).messages
    for reader in (*readers, later):
        await reader.aclose()


@in_virtual_time
async def test_a_node_that_does_not_wait_overfills_a_buffer_by_only_one_batch() -> None:
    one = OneTask()
    reader = one.broker.read("r", lambda view: view.tasks(), LogOptions())
    await anext(reader)
    (asked,) = one.connect()
    for _ in range(100):
        with pytest.raises(TimeoutError):
            async with asyncio.timeout(1):
                await one.send(asked, 1, size=READER_BYTES)
    async with asyncio.TaskGroup() as calls:
        for _ in range(3):
            calls.create_task(one.send(asked, 1, size=READER_BYTES))
        for _ in range(3):
            await asyncio.sleep(1)
            assert READER_BYTES < one.broker.held_bytes < 2 * READER_BYTES
            assert times_of(await anext(reader)) == [1]
        await reader.aclose()
