"""A stream of logs when the leader goes: to a successor, to nobody, and beside a manager of 0.6."""

import asyncio
from collections.abc import AsyncGenerator

import pytest
from msgspec.structs import replace

from swarmd.api.message import Request, Response
from swarmd.model.assignment import LogBatch, LogMessage
from swarmd.model.log_position import LogPosition
from swarmd.store.entry import Delete, Kind
from tests.unit.api.fake_cluster import Api, FakeCluster, request, service
from tests.unit.api.streams import body_of, frames
from tests.virtual import in_virtual_time

FOLLOW = {"stdout": "1", "follow": "1"}
POSITION = LogPosition(at=7, count=1)


async def lead(line: bytes, *, is_last: bool = False, **container: object) -> Api:
    """A leader that has one line of the service `web`, and then loses its office."""
    cluster = FakeCluster()
    await cluster.found()
    api = Api(cluster)
    template = {"ContainerSpec": {"Image": "busybox", **container}}
    await api.create(service(replicas=1, TaskTemplate=template))
    await cluster.settle()
    (task,) = cluster.tables.tasks()
    message = LogMessage(task_id=task.id, stream=1, timestamp=7, data=line)
    batch = LogBatch(subscription_id="s", messages=(message,), positions={task.id: POSITION})
    cluster.batches = [replace(batch, ended=(task.id,)) if is_last else batch]
    return api


def make_old(api: Api) -> None:
    """Like a leader of 0.6, it sends plain bytes whatever the request asks for."""
    handlers = api.nouns.forwarder._call_handlers
    handler = handlers["service_logs"]

    async def answer_plainly(call: object) -> Response:
        call.request = replace(call.request, headers={})
        return await handler(call)

    handlers["service_logs"] = answer_plainly


def make_silent(api: Api) -> None:
    """Its host loses power after the batches, so no error arrives."""

    async def read_logs(*_: object) -> AsyncGenerator[LogBatch]:
        for batch in api.cluster.batches:
            yield batch
        api.cluster.leads = False
        await asyncio.Event().wait()

    api.cluster.read_logs = read_logs


@pytest.mark.parametrize("is_silent", [False, True])
@in_virtual_time
async def test_the_next_leader_continues_from_the_positions_in_the_same_form(
    is_silent: bool,
) -> None:
    first = await lead(b"a\n")
    second = await lead(b"b\n", is_last=True, TTY=True)
    first.cluster.leader = second.nouns
    if is_silent:
        make_silent(first)
    (task,) = first.cluster.tables.tasks()
    answer = await first.ask("task_logs", id=task.id, query=FOLLOW)
    assert list(answer.headers) == ["Content-Type"]
    assert frames(await body_of(answer)) == [(1, b"a\n"), (1, b"b\n")]
    (progress,) = second.cluster.log_progress
    assert progress.positions == {task.id: POSITION}
    assert progress.age > 0


@in_virtual_time
async def test_a_follower_is_told_when_no_leader_comes() -> None:
    api = await lead(b"a\n")
    line, (stream, error) = frames(
        await body_of(await api.ask("service_logs", id="web", query=FOLLOW))
    )
    assert (line, stream) == ((1, b"a\n"), 3)
    assert b"does not have a leader" in error


@in_virtual_time
async def test_a_reader_is_told_of_a_task_that_was_removed_between_two_leaders() -> None:
    first = await lead(b"a\n")
    second = await lead(b"never read\n")
    first.cluster.leader = second.nouns
    make_silent(first)
    (task,) = second.cluster.tables.tasks()
    await second.cluster.commit(Delete(kind=Kind.TASK, id=task.id))
    answer = await first.ask("service_logs", id="web", query={"stdout": "1"})
    _, (_, error) = frames(await body_of(answer))
    assert f"{task.id} was removed".encode() in error


@in_virtual_time
async def test_a_successor_of_0_6_repeats_no_line_and_the_follower_is_told() -> None:
    first = await lead(b"a\n")
    second = await lead(b"a\n")
    first.cluster.leader = second.nouns
    make_old(second)
    answer = await first.ask("service_logs", id="web", query=FOLLOW)
    _, (stream, error) = frames(await body_of(answer))
    assert stream == 3
    assert b"too old" in error
    assert b"--since" in error


@pytest.mark.parametrize("old", ["leader", "forwarder"])
@in_virtual_time
async def test_beside_a_manager_of_0_6_the_stream_is_plain_and_ends_with_the_leader(
    old: str,
) -> None:
    api = await lead(b"a\n")
    asked: Request = request(id="web", query=FOLLOW)
    if old == "leader":
        make_old(api)
        answer = await api.nouns.handlers()["service_logs"](asked)
    else:
        answer = await api.nouns.forwarder.run("service_logs", asked)
    line, (stream, error) = frames(await body_of(answer))
    assert (line, stream) == ((1, b"a\n"), 3)
    assert b"does not have a leader" in error
