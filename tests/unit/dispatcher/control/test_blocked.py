"""A waiting service is looked at again only when what it waits for has changed."""

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from swarmd.dispatcher.control.passes import control
from swarmd.dispatcher.control.work_queue import WorkQueue
from swarmd.model.ids import NetworkID
from swarmd.model.network import Network, NetworkSpec
from swarmd.model.node import Availability
from swarmd.model.reason import Cause
from swarmd.model.settings import DEPENDS_ON
from swarmd.model.task import TaskState
from swarmd.store.entry import Delete, Kind, PutNetwork
from tests.unit.dispatcher.cluster import GIB, Cluster, constraints, no_delay, spec
from tests.unit.dispatcher.scheduler.helpers.place import reserved

IN_ZONE = constraints("node.labels.zone==a")
WAITERS = {
    "for-label": spec(2, name="for-label", placement=IN_ZONE),
    "for-service": spec(1, name="for-service", labels={DEPENDS_ON: "for-label"}),
    "for-room": spec(1, name="for-room", resources=reserved(memory=6 * GIB)),
}
OTHER = spec(1, name="other", resources=reserved(memory=6 * GIB), restart_policy=no_delay())


@pytest.fixture
def cluster():
    made = Cluster(1)
    for wanted in (OTHER, *WAITERS.values()):
        made.deploy(wanted)
    made.settle()
    assert [name for name in WAITERS if made.running(name)] == []
    return made


def list_due_waiters(cluster):
    due = cluster.work_queue.take(cluster.tables, cluster.now).services
    return [name for name in WAITERS if f"svc-{name}" in due]


def end_a_task(cluster):
    cluster.set_status(cluster.running("other")[0], TaskState.FAILED)


def remove_a_service(cluster):
    cluster.commit(Delete(kind=Kind.SERVICE, id="svc-other"))
    task = next(iter(cluster.tables.tasks_of("svc-other").values()))
    cluster.set_status(task, TaskState.SHUTDOWN)


def create_a_network(cluster):
    network = Network(id=NetworkID("new"), spec=NetworkSpec(name="new", labels={}))
    cluster.commit(PutNetwork(record=network))


@pytest.mark.parametrize("change", [end_a_task, remove_a_service, create_a_network])
def test_a_change_elsewhere_wakes_only_the_service_that_waits_for_room(cluster, change):
    change(cluster)
    assert list_due_waiters(cluster) == ["for-room"]


def test_a_label_starts_the_service_and_then_the_one_that_depends_on_it(cluster):
    cluster.change_node("n1", labels={"zone": "a"})
    cluster.settle()
    assert [name for name in WAITERS if cluster.running(name)] == ["for-label", "for-service"]


def test_the_removal_of_a_dependency_is_noticed(cluster):
    cluster.remove("for-label")
    (task,) = cluster.tasks("for-service")
    assert "for-label to be created" in task.status.err


SPECS = [
    *WAITERS.values(),
    OTHER,
    spec(1, name="for-both", placement=IN_ZONE, resources=reserved(memory=6 * GIB)),
    spec(1, name="for-two", placement=IN_ZONE, labels={DEPENDS_ON: "for-room"}),
]
VERBS = ("deploy", "deploy", "remove", "fail", "go", "label", "unlabel", "pause", "resume")


def happen(cluster, verb, wanted, node):
    exists = cluster.tables.service_named(wanted.name)
    match verb:
        case "deploy" if not (exists or cluster.tables.tasks_of(f"svc-{wanted.name}")):
            cluster.deploy(wanted)
        case "remove" if exists:
            cluster.remove(wanted.name)
        case "fail" if exists and cluster.running(wanted.name):
            cluster.set_status(cluster.running(wanted.name)[0], TaskState.FAILED)
        case "go":
            cluster.agents()
        case "label" | "unlabel":
            cluster.change_node(node, labels={"zone": "a"} if verb == "label" else {})
        case "pause" | "resume":
            availability = Availability.PAUSE if verb == "pause" else Availability.ACTIVE
            cluster.change_node(node, availability=availability)
    cluster.think()


@given(
    st.lists(
        st.tuples(st.sampled_from(VERBS), st.sampled_from(SPECS), st.sampled_from(["n1", "n2"])),
        min_size=10,
        max_size=30,
    )
)
@settings(max_examples=60)
def test_no_task_waits_that_a_look_at_everything_would_place(events):
    cluster = Cluster(2)
    for event in events:
        happen(cluster, *event)
        everything = WorkQueue()
        everything.everything(cluster.tables)
        dirty_set = everything.take(cluster.tables, cluster.now)
        changes = control(cluster.tables.view(), dirty_set, cluster.now).changes
        # A further cause may have arisen since a task's message was written.
        assert all(change.reason.cause is Cause.NO_NODE for change in changes), event
