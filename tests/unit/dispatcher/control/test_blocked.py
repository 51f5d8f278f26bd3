"""A waiting service is looked at again only when what it waits for has changed."""

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from msgspec.structs import replace

from swarmd.dispatcher.control.passes import control
from swarmd.dispatcher.control.work_queue import WorkQueue
from swarmd.explain.forecast import Forecast, compared
from swarmd.model.cluster import Orchestration
from swarmd.model.ids import NetworkID
from swarmd.model.network import Network, NetworkSpec
from swarmd.model.node import Availability
from swarmd.model.reason import Cause
from swarmd.model.settings import DEPENDS_ON, TAINTS
from swarmd.model.task import TaskState
from swarmd.store.entry import Delete, Kind, PutCluster, PutNetwork, PutNode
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


@pytest.mark.parametrize(
    ("labels", "woken"),
    [
        ({"rack": "7"}, ["for-service", "for-room"]),
        ({"zone": "b"}, ["for-service", "for-room"]),
        ({"zone": "a"}, list(WAITERS)),
    ],
)
def test_a_label_wakes_no_service_whose_constraints_it_leaves_unmet(cluster, labels, woken):
    cluster.change_node("n1", labels=labels)
    assert list_due_waiters(cluster) == woken


def test_a_renewed_certificate_wakes_no_blocked_service(cluster):
    cluster.commit(PutNode(record=replace(cluster.tables.node("n1"), certificate_serial="2")))
    assert list_due_waiters(cluster) == ["for-room"]


@pytest.mark.parametrize(
    ("fields", "woken"),
    [({"gossip_keys": (b"new",)}, []), ({"data_path_port": 7789}, list(WAITERS))],
)
def test_only_the_swarms_rules_wake_all_services(cluster, fields, woken):
    cluster.commit(PutCluster(record=replace(cluster.tables.cluster, **fields)))
    assert list_due_waiters(cluster) == woken


def test_a_shorter_history_wakes_only_the_services_that_have_one(cluster):
    end_a_task(cluster)
    cluster.settle()
    record = cluster.tables.cluster
    shorter = replace(record.spec, orchestration=Orchestration(task_history_retention_limit=1))
    cluster.commit(PutCluster(record=replace(record, spec=shorter)))
    assert cluster.work_queue.take(cluster.tables, cluster.now).services == ("svc-other",)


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
LABELS = {
    "label": {"zone": "a"},
    "mislabel": {"zone": "b"},
    "taint": {"zone": "a", TAINTS: "gpu"},
    "unlabel": {},
}
VERBS = ("deploy", "deploy", "deploy", "remove", "fail", "go", "pause", "resume", *LABELS)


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
        case _ if verb in LABELS:
            cluster.change_node(node, labels=LABELS[verb])
        case "pause" | "resume":
            availability = Availability.PAUSE if verb == "pause" else Availability.ACTIVE
            cluster.change_node(node, availability=availability)
    cluster.think()


EVENTS = st.lists(
    st.tuples(st.sampled_from(VERBS), st.sampled_from(SPECS), st.sampled_from(["n1", "n2"])),
    min_size=10,
    max_size=30,
)


def predict(cluster, work, *changes):
    forecast = Forecast(cluster.tables.view(), cluster.now, work=work)
    forecast.change(*changes)
    list(forecast.run())
    moves = compared(cluster.tables, forecast.view())
    return {move.service: (sum(move.after.values()), move.waiting) for move in moves}


def test_a_forecast_from_the_leaders_queue_examines_no_service_at_rest(cluster):
    cluster.work_queue = cluster.work_queue.fork()
    assert list_due_waiters(cluster) == ["for-room"]


def test_a_forecast_repeats_the_round_that_is_under_way(cluster):
    cluster.change_node("n1", labels={"zone": "a"})
    cluster.work_queue.take(cluster.tables, cluster.now)
    assert predict(cluster, cluster.work_queue.fork())["for-label"] == (2, 0)


@given(EVENTS)
@settings(max_examples=25)
def test_a_forecast_from_the_leaders_queue_ends_like_one_from_everything(events):
    cluster = Cluster(2)
    for event in events:
        if event[1].task_template.resources is None:  # rivals for room are served in any order
            happen(cluster, *event)
    node = cluster.tables.node("n1")
    label = PutNode(record=replace(node, spec=replace(node.spec, labels=LABELS["label"])))
    assert predict(cluster, cluster.work_queue.fork(), label) == predict(cluster, None, label)


@given(EVENTS)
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
