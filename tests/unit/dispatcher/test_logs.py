"""The log broker: what a reader gets while nobody says anything."""

import asyncio
import contextlib

import pytest

from swarmd.dispatcher.logs import MAX_READERS, READER_BYTES, SILENCE_S, TOTAL_BYTES, LogBroker
from swarmd.errors import NotPermittedError, StateError
from swarmd.model.assignment import LogBatch, LogMessage, LogOptions
from swarmd.model.ids import NodeID, TaskID
from tests.unit.dispatcher.cluster import Cluster, spec
from tests.virtual import in_virtual_time


@in_virtual_time
async def test_an_idle_reader_gets_an_empty_batch_within_a_second() -> None:
    """It looks then whether the nodes that it waits for are still there."""
    broker = LogBroker(lambda: None)
    loop = asyncio.get_running_loop()
    batches = broker.read("r", lambda _view: (), LogOptions())
    async with contextlib.aclosing(batches):
        began = loop.time()
        assert await anext(batches) == LogBatch(subscription_id="r")
        assert loop.time() - began >= SILENCE_S
        news = LogBatch(subscription_id="r", ended=())
        assert await broker.publish(news, NodeID("n1"))
        assert await anext(batches) is news
    assert not await broker.publish(news, NodeID("n1"))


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
        for task in (one, other):
            assert broker.wanted(cluster.tables, task.node_id)["r"].task_ids == (task.id,)

        def told(task_id: TaskID) -> list[LogBatch]:
            line = LogMessage(task_id=task_id, stream=1, timestamp=1, data=b"")
            parts = ({"messages": (line,)}, {"ended": (task_id,)}, {"errors": {task_id: "gone"}})
            return [LogBatch(subscription_id="r", **part) for part in parts]

        for batch in (*told(other.id), *told(TaskID("unknown"))):
            with pytest.raises(NotPermittedError):
                await broker.publish(batch, one.node_id)
        assert all([await broker.publish(batch, one.node_id) for batch in told(one.id)])
        assert (await anext(batches)).messages


@in_virtual_time
async def test_stalled_readers_share_one_budget_and_one_that_reads_loses_nothing() -> None:
    cluster = Cluster(nodes=1)
    broker = LogBroker(lambda: None)
    cluster.deploy(spec(1))
    cluster.settle()
    (task,) = cluster.running()
    line = LogMessage(task_id=task.id, stream=1, timestamp=1, data=bytes(128 << 10))
    readers = [broker.read(str(n), lambda view: view.tasks(), LogOptions()) for n in range(100)]
    for reader in readers:
        await anext(reader)
    broker.wanted(cluster.tables, task.node_id)

    async def send(reader: int) -> None:
        batch = LogBatch(subscription_id=str(reader), messages=(line,))
        while await broker.publish(batch, task.node_id):
            assert broker.held_bytes <= TOTAL_BYTES

    async with asyncio.TaskGroup() as agents:  # ends only if none waits for a reader that has gone
        for number in range(100):
            agents.create_task(send(number))
            await asyncio.sleep(0.01)
        for _ in range(100):
            assert (await anext(readers[99])).messages == (line,)
        assert TOTAL_BYTES // 2 < broker.held_bytes <= TOTAL_BYTES
        assert "0" not in broker.wanted(cluster.tables, task.node_id)
        with pytest.raises(StateError, match="was the slowest"):
            await anext(readers[0])
        for reader in readers:
            await reader.aclose()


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
    cluster = Cluster(nodes=1)
    broker = LogBroker(lambda: None)
    cluster.deploy(spec(1))
    cluster.settle()
    (task,) = cluster.running()
    line = LogMessage(task_id=task.id, stream=1, timestamp=1, data=bytes(READER_BYTES))
    batch = LogBatch(subscription_id="r", messages=(line,))
    reader = broker.read("r", lambda view: view.tasks(), LogOptions())
    await anext(reader)
    broker.wanted(cluster.tables, task.node_id)
    for _ in range(100):
        with pytest.raises(TimeoutError):
            async with asyncio.timeout(1):
                await broker.publish(batch, task.node_id)
    async with asyncio.TaskGroup() as calls:
        for _ in range(3):
            calls.create_task(broker.publish(batch, task.node_id))
        for _ in range(3):
            await asyncio.sleep(1)
            assert READER_BYTES < broker.held_bytes < 2 * READER_BYTES
            assert await anext(reader) is batch
        await reader.aclose()
