"""Events of tasks: who gets them, and what they say."""

import json

import pytest
from msgspec.structs import replace

from swarmd.api import respond
from swarmd.api.access.redaction import redacted
from swarmd.api.message import Request
from swarmd.model.names import NAMESPACE_LABEL
from swarmd.model.task import ContainerStatus, Task, TaskState, TaskStatus
from swarmd.model.user import ROOT
from swarmd.store.apply import apply
from swarmd.store.entry import Delete, Kind, PatchTask, PutTask
from swarmd.wire.events import encode, matches
from tests.unit.api.docker.helpers.events import BEGAN, WEB, FakeStore, entry, followed, put_service
from tests.unit.api.proxy.helpers.events import Engine


def create(task_id):
    return PutTask(record=Task(id=task_id, service_id=WEB, spec_version=1, slot=1, node_id="n1"))


def observe(state, **fields):
    return PatchTask(id="t1", status=TaskStatus(state=state, **fields))


@pytest.fixture
def store():
    store = FakeStore()
    (put_spec, service) = put_service(1, "nginx", 1)
    spec = replace(put_spec.record.spec, labels={NAMESPACE_LABEL: "shop"})
    store.commit(replace(put_spec, record=replace(put_spec.record, spec=spec)), service)
    store.commit(create("t1"))
    return store


@pytest.fixture
def events(store):
    events = []
    followed(store)[0].listen(events.append, with_tasks=True)
    return events


def test_each_visible_change_is_one_event(store, events):
    store.commit(observe(TaskState.RUNNING))
    store.commit(observe(TaskState.RUNNING, message="nothing new"))
    store.commit(observe(TaskState.RUNNING, is_unready=True))
    ended = ContainerStatus(container_id="c", exit_code=3)
    store.commit(observe(TaskState.FAILED, container=ended), create("t2"))
    store.commit(Delete(kind=Kind.TASK, id="t1"))
    keys = ("state.old", "state", "ready", "exitCode")
    assert [(event.id, event.action, *map(event.attributes.get, keys)) for event in events] == [
        ("t1", "update", "new", "running", "true", None),
        ("t1", "update", None, "running", "false", None),
        ("t1", "update", "running", "failed", "false", "3"),
        ("t2", "create", None, "new", "false", None),
        ("t1", "remove", None, "failed", "false", "3"),
    ]
    assert {event.stack for event in events} == {"shop"}


def test_a_snapshot_loses_no_change(store, events):
    apply(store.tables, 9, entry(BEGAN + 1, Delete(kind=Kind.TASK, id="t1"), create("t2")))
    store.watchers[0](None)
    assert [(event.id, event.action) for event in events] == [("t1", "remove"), ("t2", "create")]


def test_tasks_are_read_only_while_somebody_asks(store, monkeypatch):
    (log, others) = followed(store)
    first = []
    second = []
    stops = [log.listen(events.append, with_tasks=True) for events in (first, second)]
    stops[0]()
    store.commit(create("t2"))
    stops[1]()
    monkeypatch.setattr(store, "glance", lambda: pytest.fail("the store was read"))
    store.commit(create("t3"))
    assert (first, len(second), others, log.past(0, 2 * BEGAN)) == ([], 1, [], [])


@pytest.mark.parametrize(
    ("key", "value"),
    [("service", WEB), ("service", "web"), ("node", "n1"), ("task", "t2"), ("label", "stack=shop")],
)
def test_filters_select_tasks(store, events, key, value):
    store.commit(create("t2"))
    assert matches(events[0], {key: [value]})
    assert not matches(events[0], {key: [f"{value}x"]})


@pytest.mark.parametrize("with_labels", [True, False])
async def test_low_roles_get_the_state_but_no_error(store, events, with_labels):
    store.commit(observe(TaskState.FAILED, err="hidden"))
    answer = await redacted("events", respond.encoded(encode(events[0])), with_labels=with_labels)
    assert json.loads(answer.body)["Actor"]["Attributes"]["state"] == "failed"
    assert b"hidden" not in answer.body


@pytest.mark.parametrize(
    "case",
    [([], (), 0), (["task"], (), 2), (["task"], ("shop",), 2), (["task"], ("bank",), 0)],
    ids=["not asked", "all stacks", "own stack", "other stack"],
)
async def test_the_stream_has_the_tasks_that_a_caller_asks_for_and_may_see(
    client, engine, swarm, store, case
):
    (types, stacks, count) = case
    source = Engine(engine)
    swarm.events.follow(store)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(Request, "rights", replace(ROOT, stacks=stacks))
        async with client.get("/events", params={"filters": json.dumps({"type": types})}) as answer:
            await source.is_streaming.wait()
            store.commit(create("t2"), Delete(kind=Kind.TASK, id="t1"))
            await source.live.put(b"")
            assert [json.loads(line)["Type"] async for line in answer.content] == ["task"] * count
