"""Logs over the API: frames, lines, and the last word about what is missing."""

import msgspec
import pytest

from swarmd.engine.version import NEWEST_API, ApiVersion
from swarmd.model.assignment import LogBatch, LogMessage
from swarmd.model.ids import TaskID
from swarmd.model.names import NAMESPACE_LABEL
from swarmd.model.node import NodeState
from swarmd.model.spec import SECOND
from swarmd.model.task import ContainerStatus, TaskState, TaskStatus
from swarmd.store.entry import Delete, Kind, PatchTask, PutNode, PutTask
from tests.unit.api.fake_cluster import START, Api, service, worker
from tests.unit.api.streams import body_of, frames

INCOMPLETE = (
    "Error grabbing logs: warning: incomplete log stream. some logs could not be retrieved for the "
    "following reasons: "
)


async def running(api: Api, replicas: int = 1, **container: object) -> list[TaskID]:
    template = {"ContainerSpec": {"Image": "busybox", **container}}
    await api.create(service(replicas=replicas, TaskTemplate=template))
    await api.cluster.settle()
    return [task.id for task in api.cluster.tables.tasks()]


def batch(*lines: tuple[TaskID, bytes], ended: tuple[TaskID, ...] = ()) -> LogBatch:
    messages = tuple(
        LogMessage(task_id=task_id, stream=1, timestamp=START + 5, data=data)
        for task_id, data in lines
    )
    return LogBatch(subscription_id="s", messages=messages, ended=ended)


async def read(
    api: Api, name: str = "service_logs", identity: str = "web", **query: object
) -> list[tuple[int, bytes]]:
    answer = await api.ask(name, id=identity, query={"stdout": "1", **query})
    assert answer.status == 200
    return list(frames(await body_of(answer)))


async def test_lines_come_in_frames_until_all_tasks_have_ended(api: Api) -> None:
    one, two = await running(api, 2)
    api.cluster.batches = [
        batch((one, b"hello\n")),
        LogBatch(subscription_id="s"),
        batch((two, b"world\n"), ended=(one, two)),
        batch((two, b"never read\n")),
    ]
    assert await read(api) == [(1, b"hello\n"), (1, b"world\n")]


async def test_the_cli_s_lines_say_whose_they_are(api: Api) -> None:
    """It always asks for details, and makes its prefix out of them."""
    (one,) = await running(api)
    api.cluster.batches = [batch((one, b"hello\n"), ended=(one,))]
    ((_, line),) = await read(api, details="1", timestamps="1")
    service_id = next(iter(api.cluster.tables.services()))
    assert line.decode() == (
        "2026-11-21T05:49:43.000000005Z com.docker.swarm.node.id=n1,"
        f"com.docker.swarm.service.id={service_id},com.docker.swarm.task.id={one} hello\n"
    )


async def test_details_are_shown_with_what_the_log_driver_adds(api: Api) -> None:
    (one,) = await running(api)
    line = LogMessage(task_id=one, stream=1, timestamp=START, data=b"hello\n", details="x=y,E=1")
    api.cluster.batches = [LogBatch(subscription_id="s", messages=(line,), ended=(one,))]
    ((_, shown),) = await read(api, details="1")
    assert api.cluster.log_options[0].details
    assert shown.startswith(b"E=1,com.docker.swarm.node.id=n1,")
    assert shown.endswith(b",x=y hello\n")


async def test_what_was_asked_for_reaches_the_agents(api: Api) -> None:
    (one,) = await running(api)
    api.cluster.batches = [batch(ended=(one,))]
    await read(api, stderr="1", tail="5", since="1795240183.5")
    (options,) = api.cluster.log_options
    assert (options.stdout, options.stderr, options.tail) == (True, True, "5")
    assert (options.since, options.follow) == ("1795240183.5", False)


async def test_without_follow_only_tasks_that_ran_are_read(api: Api) -> None:
    (one,) = await running(api)
    await api.cluster.commit(PutNode(record=worker("n2")))
    api.cluster.batches = [batch(ended=(one,))]
    await read(api)
    assert api.cluster.selected == [one]


async def test_without_follow_a_task_that_starts_meanwhile_is_not_waited_for(api: Api) -> None:
    """Its node was not asked for it, so its log would never end."""
    (one,) = await running(api)
    later = msgspec.structs.replace(api.cluster.tables.task(one), id="later", slot=2)
    api.cluster.batches = [batch((one, b"x\n"), ended=(one,)), batch((one, b"still waiting\n"))]
    answer = await api.ask("service_logs", id="web", query={"stdout": "1"})
    await api.cluster.commit(PutTask(record=later))
    assert list(frames(await body_of(answer))) == [(1, b"x\n")]
    assert api.cluster.selected == [one]


async def test_following_a_task_ends_after_its_last_lines_when_it_is_removed(api: Api) -> None:
    (one,) = await running(api)
    api.cluster.batches = [batch((one, b"x\n")), batch((one, b"y\n")), batch()]
    answer = await api.ask("task_logs", id=one, query={"stdout": "1", "follow": "1"})
    first = await anext(answer.body)
    await api.cluster.commit(Delete(kind=Kind.TASK, id=one))
    assert list(frames(first + await body_of(answer))) == [(1, b"x\n"), (1, b"y\n")]


async def test_a_service_that_never_ran_has_an_empty_log(api: Api) -> None:
    await api.create(service())
    assert await read(api) == []
    assert api.cluster.log_options == []


async def test_a_task_of_its_own_that_has_no_node_yet_is_named(api: Api) -> None:
    await api.create(
        service(
            TaskTemplate={
                "ContainerSpec": {"Image": "x"},
                "Placement": {"Constraints": ["node.role==worker"]},
            },
            replicas=1,
        )
    )
    await api.cluster.settle()
    (task,) = api.cluster.tables.tasks()
    reason = f"task {task.id} has not been scheduled\n"
    assert await read(api, "task_logs", task.id) == [(3, (INCOMPLETE + reason).encode())]


async def test_a_node_that_cannot_be_asked_is_named_at_the_end(api: Api) -> None:
    await api.cluster.commit(PutNode(record=worker("n2")))
    tasks = await running(api, 2)
    node = worker("n2")
    down = msgspec.structs.replace(node.status, state=NodeState.DOWN)
    await api.cluster.commit(PutNode(record=msgspec.structs.replace(node, status=down)))
    here = next(t for t in tasks if (task := api.cluster.tables.task(t)) and task.node_id == "n1")
    api.cluster.batches = [batch((here, b"x\n"), ended=(here,))]
    assert await read(api) == [
        (1, b"x\n"),
        (3, (INCOMPLETE + "node n2 is not available\n").encode()),
    ]


@pytest.mark.parametrize("has_left", [False, True])
async def test_a_node_that_is_gone_is_named_only_if_its_task_is(api: Api, has_left: bool) -> None:
    node = worker("n2")
    await api.cluster.commit(PutNode(record=node))
    await running(api, 2)
    tasks = {task.node_id: task.id for task in api.cluster.tables.tasks()}
    left = msgspec.structs.replace(node.status, state=NodeState.DOWN, has_left=True)
    leaving = PutNode(record=msgspec.structs.replace(node, status=left))
    await api.cluster.commit(leaving if has_left else Delete(kind=Kind.NODE, id="n2"))
    api.cluster.batches = [batch((tasks["n1"], b"x\n"), ended=(tasks["n1"],))]
    assert await read(api) == [(1, b"x\n")]
    dockers = (INCOMPLETE + "node n2 is not available\n").encode()
    for follow in ("0", "1"):
        assert await read(api, "task_logs", tasks["n2"], follow=follow) == [(3, dockers)]
    ((_, own),) = await read(api, "any_logs", task=tasks["n2"])
    assert own.endswith(b"is no longer in the swarm\n")


async def test_what_an_agent_could_not_read_is_named_at_the_end(api: Api) -> None:
    (one,) = await running(api)
    failed = LogBatch(subscription_id="s", ended=(one,), errors={one: "no such container"})
    api.cluster.batches = [failed]
    assert await read(api) == [(3, (INCOMPLETE + "no such container\n").encode())]


async def test_following_one_task_ends_with_it(api: Api) -> None:
    (one,) = await running(api)
    api.cluster.batches = [batch((one, b"x\n"), ended=(one,)), batch((one, b"y\n"))]
    assert await read(api, "task_logs", one, follow="1") == [(1, b"x\n")]


async def test_a_terminal_s_log_has_no_frames(api: Api) -> None:
    (one,) = await running(api, TTY=True)
    api.cluster.batches = [batch((one, b"x\r\n"), ended=(one,))]
    answer = await api.ask("service_logs", id="web", query={"stdout": "1"})
    assert answer.headers["Content-Type"] == "application/vnd.docker.raw-stream"
    assert await body_of(answer) == b"x\r\n"


@pytest.mark.parametrize(
    ("version", "content_type"),
    [
        (NEWEST_API, "application/vnd.docker.multiplexed-stream"),
        (ApiVersion(1, 41), "application/vnd.docker.raw-stream"),
    ],
)
async def test_the_content_type_says_multiplexed_since_1_42(
    api: Api, version: ApiVersion, content_type: str
) -> None:
    (one,) = await running(api)
    api.cluster.batches = [batch(ended=(one,))]
    answer = await api.ask("service_logs", id="web", query={"stdout": "1"}, version=version)
    assert answer.headers["Content-Type"] == content_type
    await body_of(answer)


@pytest.mark.parametrize(
    ("query", "message"),
    [
        ({}, "Bad parameters: you must choose at least one stream"),
        ({"stdout": "1", "tail": "x"}, 'tail value must be a positive integer or "all"'),
        ({"stdout": "1", "tail": "-1"}, "negative tail values not supported"),
        ({"stdout": "1", "since": "yesterday"}, "could not parse since timestamp: yesterday"),
    ],
)
async def test_nonsense_is_refused_in_docker_s_words(
    api: Api, query: dict[str, str], message: str
) -> None:
    await running(api)
    assert await api.refused("service_logs", id="web", query=query) == (500, message)


async def test_a_task_that_never_had_a_container_is_not_asked_for_lines(api: Api) -> None:
    """An image that cannot be pulled leaves a row of them behind; nobody misses their logs."""
    (one,) = await running(api)
    rejected = TaskStatus(state=TaskState.REJECTED, err="No such image: nope:1")
    await api.cluster.commit(PatchTask(id=one, status=rejected))
    assert await read(api) == []


async def test_a_task_that_ended_is_still_read(api: Api) -> None:
    """Its container is kept with the slot's history."""
    (one,) = await running(api)
    ended = TaskStatus(state=TaskState.FAILED, err="task: non-zero exit (1)")
    await api.cluster.commit(PatchTask(id=one, status=ended))
    api.cluster.batches = [batch((one, b"last words\n"), ended=(one,))]
    assert await read(api) == [(1, b"last words\n")]


async def another(api: Api, like: TaskID, status: TaskStatus) -> TaskID:
    """One more task in a task's slot, which never was RUNNING."""
    task = msgspec.structs.replace(api.cluster.tables.task(like), id="other", running_at=0)
    await api.cluster.commit(PutTask(record=msgspec.structs.replace(task, status=status)))
    return TaskID("other")


async def test_a_task_that_is_not_healthy_yet_is_read(api: Api) -> None:
    (one,) = await running(api)
    process = ContainerStatus(container_id="c", pid=7)
    other = await another(api, one, TaskStatus(state=TaskState.STARTING, container=process))
    api.cluster.batches = [batch(ended=(one,)), batch((other, b"no database\n"), ended=(other,))]
    assert await read(api) == [(1, b"no database\n")]


@pytest.mark.parametrize("state", [TaskState.SHUTDOWN, TaskState.REJECTED, TaskState.ORPHANED])
async def test_nothing_is_missing_of_a_task_that_ended_without_a_container(
    api: Api, state: TaskState
) -> None:
    (one,) = await running(api)
    other = await another(api, one, TaskStatus(state=state))
    errors = {other: "task other has no container"}
    api.cluster.batches = [LogBatch(subscription_id="s", ended=(one, other), errors=errors)]
    assert await read(api) == []
    assert api.cluster.selected == [one]
    assert await read(api, "task_logs", other, follow="1") == []


async def test_a_slot_has_the_lines_of_its_earlier_tasks_and_a_whole_name_only_one_s(
    api: Api,
) -> None:
    tasks = await running(api, 2)
    one = next(task.id for task in api.cluster.tables.tasks() if task.slot == 1)
    ended = TaskStatus(state=TaskState.FAILED, container=ContainerStatus(container_id="c"))
    other = await another(api, one, ended)
    api.cluster.batches = [batch(ended=(*tasks, other))]
    await read(api, "any_logs", task="web.1")
    assert sorted(api.cluster.selected) == sorted([one, other])
    await read(api, "any_logs", task="web.1.oth")
    assert api.cluster.selected == [other]
    refused = await api.refused("any_logs", query={"stdout": "1", "task": "web.7"})
    assert refused == (404, "task web.7 not found")


async def test_a_stack_has_the_lines_of_its_services_alone_all_in_frames(api: Api) -> None:
    (outsider,) = await running(api)
    terminal = {"ContainerSpec": {"Image": "busybox", "TTY": True}}
    await api.create(service("shop_a", 1, Labels={NAMESPACE_LABEL: "shop"}))
    await api.create(service("shop_b", 1, Labels={NAMESPACE_LABEL: "shop"}, TaskTemplate=terminal))
    await api.cluster.settle()
    one, two = (task.id for task in api.cluster.tables.tasks() if task.id != outsider)
    api.cluster.batches = [batch((one, b"a\n"), (two, b"b\r\n"), ended=(one, two))]
    assert await read(api, "any_logs", stack="shop") == [(1, b"a\n"), (1, b"b\r\n")]
    assert sorted(api.cluster.selected) == sorted([one, two])
    assert (await api.refused("any_logs", query={"stdout": "1", "stack": "sho"}))[0] == 404


def at(task_id: TaskID, seconds: int) -> LogBatch:
    data = f"{seconds}\n".encode()
    line = LogMessage(task_id=task_id, stream=1, timestamp=START + seconds * SECOND, data=data)
    return LogBatch(subscription_id="s", messages=(line,))


@pytest.mark.parametrize("follow", ["0", "1"])
async def test_the_leader_ends_a_log_at_until_without_help_from_the_nodes(
    api: Api, follow: str
) -> None:
    one, two = await running(api, 2)
    api.cluster.batches = [at(one, -9), at(one, -1), at(two, -5), at(two, -2), at(two, -8)]
    lines = await read(api, "any_logs", service="web", until=START // SECOND - 5, follow=follow)
    assert lines == [(1, b"-9\n"), (1, b"-5\n")]


async def test_a_follower_stops_soon_after_until_although_the_task_is_silent(api: Api) -> None:
    (one,) = await running(api)
    api.cluster.batches = [batch(), at(one, 1), batch(), at(one, 2)]
    query = {"stdout": "1", "follow": "1", "service": "web", "until": START // SECOND + 5}
    answer = await api.ask("any_logs", query=query)
    first = await anext(answer.body)
    api.cluster.now += 8 * SECOND
    assert list(frames(first + await body_of(answer))) == [(1, b"1\n")]


@pytest.mark.parametrize(
    "query", [{}, {"service": "web", "stack": "shop"}, {"service": "web", "until": "noon"}]
)
async def test_a_request_that_is_unclear_is_refused(api: Api, query: dict[str, str]) -> None:
    await running(api)
    assert (await api.refused("any_logs", query={"stdout": "1", **query}))[0] == 400
