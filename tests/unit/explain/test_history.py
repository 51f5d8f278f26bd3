"""The reasons that the history gives, its bounds, its snapshots, and the states that it rebuilds."""

from collections.abc import Callable

import msgspec
import pytest

from swarmd.explain.event_text import REASONS, shown
from swarmd.explain.history import EventQuery, Objects, rewind, search
from swarmd.model.history import Event
from swarmd.model.node import Availability, NodeDescription
from swarmd.model.reason import Cause
from swarmd.model.spec import RestartCondition
from swarmd.model.task import TaskState
from swarmd.store import history
from swarmd.store.apply import restore, snapshot
from swarmd.store.entry import Delete, Kind
from swarmd.store.view import View
from tests.unit.dispatcher.cluster import Cluster, constraints, no_delay, spec


@pytest.fixture
def cluster(monkeypatch: pytest.MonkeyPatch) -> Cluster:
    """web.1 runs on n1.  A few events fill a chunk."""
    monkeypatch.setattr(history, "CHUNK_BYTES", 500)
    made = Cluster(nodes=2)
    made.deploy(spec(1, placement=constraints("node.labels.a!=b"), restart_policy=no_delay()))
    made.settle()
    return made


def events(view: View, since: int = 0) -> list[Event]:
    found = [event for batch in search(view, EventQuery(since=since), 10_000) for event in batch]
    return sorted(found, key=lambda event: event.number)


def crash(cluster: Cluster) -> None:
    cluster.set_status(cluster.running()[0], TaskState.FAILED, err="exit 1")
    cluster.settle()


def failed_update(cluster: Cluster) -> None:
    cluster.deploy(
        spec(1, force_update=1, restart_policy=no_delay(condition=RestartCondition.NONE))
    )
    cluster.settle()
    crash(cluster)


STORIES: dict[str, Callable[[Cluster], object]] = {
    "assigned to host-n2: node host-n1 was down": lambda c: c.down("n1"),
    "stop on host-n1: node host-n1 was drained": lambda c: c.change_node(
        "n1", availability=Availability.DRAIN
    ),
    "host-n2: node n1 was removed": lambda c: c.commit(Delete(kind=Kind.NODE, id="n1")),
    "host-n1 no longer met the constraints": lambda c: c.change_node("n1", labels={"a": "b"}),
    "created, assigned to host-n1: task ": crash,
    "assigned to host-n2: the service had too few tasks": lambda c: c.deploy(spec(2)),
    "stop on host-n1: the service was scaled down": lambda c: c.deploy(spec(0)),
    "stop on host-n1: the service's spec changed": lambda c: c.deploy(spec(1, force_update=1)),
    "too many new tasks failed": failed_update,
    "not restarted: the restart policy allows no further attempt": failed_update,
    "stop on host-n1: the service was removed": lambda c: c.remove("web"),
}


@pytest.mark.parametrize("expected", STORIES)
def test_a_decision_names_its_cause(cluster: Cluster, expected: str) -> None:
    since = cluster.now + 1
    STORIES[expected](cluster)
    cluster.settle()
    found = [shown(cluster.tables, event) for event in events(cluster.tables, since)]
    assert expected in "\n".join(f"{one.text}: {one.reason.text}" for one in found if one.reason)


def test_every_cause_has_a_text() -> None:
    assert set(REASONS) == set(Cause)


def summaries(view: View, at: int) -> object:
    objects: Objects = {}
    list(rewind(view, at, objects))
    return {key: summary for key, (_, summary) in objects.items()}


@pytest.mark.parametrize("story", STORIES)
def test_every_past_state_is_rebuilt_from_a_snapshot(cluster: Cluster, story: str) -> None:
    views = [cluster.tables.view()]
    cluster.watchers.append(lambda _: views.append(cluster.tables.view()))
    STORIES[story](cluster)
    cluster.pass_time(60)
    restored = restore(snapshot(cluster.tables.view()))
    assert restored.task_history == cluster.tables.task_history
    for view in views:
        assert summaries(restored, view.time) == summaries(view, view.time)


def test_a_crash_loop_is_bounded_and_evicts_only_events_of_tasks(cluster: Cluster) -> None:
    tables = cluster.tables
    start = cluster.now
    tables.task_history = msgspec.structs.replace(tables.task_history, max_bytes=2_000)
    for _ in range(30):
        crash(cluster)
    assert 1_000 < sum(chunk.size for chunk in tables.task_history.closed) <= 2_000
    assert tables.object_history.complete_since < start < tables.task_history.complete_since
    objects: Objects = {}
    list(rewind(tables, start, objects))
    assert {kind for kind, _ in objects} == {"swarm", "node", "network", "service"}


@pytest.mark.parametrize("renames", [True, False])
def test_a_node_that_keeps_changing_its_name_or_status_evicts_nothing(*, renames: bool) -> None:
    cluster = Cluster(nodes=2)
    tables = cluster.tables
    tables.object_history = msgspec.structs.replace(tables.object_history, max_bytes=1)
    earlier = events(tables)
    assert earlier
    for number in range(1_000):
        if renames:
            cluster.change_node("n1", description=NodeDescription(hostname=f"{number:0250}"))
        else:
            cluster.change_node("n1", engine_reachable=bool(number % 2))
    assert events(tables)[: len(earlier)] == earlier
    count = tables.object_history.count
    cluster.change_node("n1", availability=Availability.DRAIN)
    cluster.change_node("n2", engine_reachable=False)
    assert tables.object_history.count == count + 2, "operators and other nodes are recorded"
    cluster.now += history.CHUNK_AGE
    cluster.change_node("n1", engine_reachable=False)
    assert tables.object_history.count == count + 3


def test_many_nodes_that_keep_changing_evict_no_change_of_a_user() -> None:
    cluster = Cluster(nodes=12)
    tables = cluster.tables
    tables.object_history = msgspec.structs.replace(tables.object_history, max_bytes=1)
    earlier = events(tables)
    for number in range(600):
        description = NodeDescription(hostname=f"{number:0250}")
        cluster.change_node(f"n{number % 12 + 1}", description=description)
    assert events(tables)[: len(earlier)] == earlier
    nodes = EventQuery(kinds=frozenset({Kind.NODE}), node=f"{599:0250}")
    assert any(search(tables, nodes, 1)), "the newest is found among the events of tasks"


def test_old_events_expire(cluster: Cluster) -> None:
    cluster.now += history.MAX_AGE + 1
    cluster.remove("web")
    assert [event.subject.name for event in events(cluster.tables)] == ["web", "web.1"]


def test_old_specs_expire_without_a_newer_change(cluster: Cluster) -> None:
    cluster.now += history.MAX_AGE + 1
    crash(cluster)
    assert cluster.tables.object_history.chunks() == ()
