"""A slot that is not sticky prefers the node with its volume, and what it leaves there is recorded."""

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from msgspec.structs import replace

from swarmd.dispatcher import nodes
from swarmd.dispatcher.control import slot_volumes
from swarmd.dispatcher.control.passes import control
from swarmd.dispatcher.control.work_queue import WorkQueue
from swarmd.model.features import SLOT_VOLUMES_LEVEL
from swarmd.model.node import Availability, NodeState
from swarmd.model.service import UpdateState
from swarmd.model.settings import AWAIT_RESTART, STICKY, home_label
from swarmd.model.spec import (
    ContainerSpec,
    Driver,
    Mount,
    Placement,
    UpdateConfig,
    UpdateOrder,
    VolumeOptions,
)
from swarmd.model.task import ContainerStatus, TaskState
from swarmd.store.entry import Delete, Kind, PutCluster, PutSlotVolumes
from tests.unit.dispatcher.cluster import Cluster, constraints, no_delay, spec

DATA = Mount(type="volume", source="data", target="/var/lib/postgresql/data")
PER_SLOT = replace(DATA, source="data-{{.Task.Slot}}")
START_FIRST = UpdateConfig(parallelism=1, max_failure_ratio=0, order=UpdateOrder.START_FIRST)


def with_volume(replicas=1, mount=DATA, image="busybox", **parts):
    container = ContainerSpec(image=image, mounts=(mount,))
    return spec(replicas, container_spec=container, restart_policy=no_delay(), **parts)


def start(wanted=None):
    """The service runs on n1, which the scheduler would not choose again: it has the most tasks."""
    cluster = Cluster()
    cluster.deploy(wanted or with_volume())
    cluster.pass_time(60)
    cluster.deploy(spec(5, name="other", placement=constraints("node.id==n1")))
    cluster.pass_time(60)
    assert cluster.running()[0].node_id == "n1"
    return cluster


def get_record(cluster, slot=1):
    return cluster.tables.slot_volumes().get(home_label("web", slot))


def list_left(cluster, slot=1):
    return [(copy.node_id, *copy.names) for copy in get_record(cluster, slot).left]


def crash(cluster):
    cluster.set_status(cluster.running()[0], TaskState.FAILED)
    cluster.settle()


def set_engine(cluster, is_reachable):
    cluster.commit(*nodes.engine_health(cluster.tables, "n1", is_reachable, cluster.now))


def vacate(cluster):
    set_engine(cluster, False)
    cluster.set_status(cluster.running()[0], TaskState.FAILED, is_interrupted=True)
    cluster.settle()


def scale_to_zero_and_back(cluster):
    cluster.deploy(with_volume(0))
    cluster.settle()
    cluster.deploy(with_volume())


def deploy_anew(cluster, **parts):
    cluster.remove("web")
    cluster.settle()
    cluster.deploy(with_volume(**parts))


REPLACEMENTS = {
    "a crash": crash,
    "a crash loop": lambda cluster: [crash(cluster) for _ in range(8)],
    "an update": lambda cluster: cluster.deploy(with_volume(force_update=1)),
    "start-first": lambda cluster: cluster.deploy(
        with_volume(force_update=1, update_config=START_FIRST)
    ),
    "no replicas": scale_to_zero_and_back,
    "a removal": deploy_anew,
    "a first home": lambda cluster: deploy_anew(cluster, labels={STICKY: "yes"}),
}


@pytest.mark.parametrize("cause", REPLACEMENTS)
def test_a_replacement_returns_to_the_volume(cause):
    cluster = start()
    (first,) = cluster.running()
    REPLACEMENTS[cause](cluster)
    cluster.pass_time(60)
    (task,) = cluster.running()
    assert task.created_at > first.created_at
    assert task.node_id == "n1"
    assert not any(record.left for record in cluster.tables.slot_volumes().values())


NFS = VolumeOptions(driver_config=Driver(name="local", options={"type": "nfs"}))


@pytest.mark.parametrize(
    "wanted",
    [
        with_volume(labels={STICKY: "no"}),
        with_volume(mount=replace(DATA, read_only=True)),
        with_volume(mount=replace(DATA, source="")),
        with_volume(mount=replace(DATA, volume_options=NFS)),
    ],
    ids=["opted out", "read-only", "anonymous", "NFS"],
)
def test_other_services_are_placed_as_in_docker(wanted):
    cluster = start(wanted)
    vacate(cluster)
    assert cluster.nodes_of() == ["n2"]
    assert not cluster.tables.slot_volumes()


def start_with_volumes(cluster, remote):
    """The slot's next task starts on whichever node it gets, which reports these remote volumes."""
    cluster.think()
    (task,) = [
        task
        for task in cluster.tasks()
        if task.is_wanted
        and task.slot == 1
        and task.service_id == cluster.tables.service_named("web").id
    ]
    container = ContainerStatus(container_id="c", remote_volumes=remote)
    cluster.set_status(task, TaskState.RUNNING, container=container)
    cluster.think()
    return task.node_id


@pytest.mark.parametrize(("remote_there", "left"), [(("data",), []), ((), [("n1", "data")])])
def test_an_external_volume_on_nfs_is_missed_only_where_a_plain_one_has_its_name(
    remote_there, left
):
    cluster = start()
    assert start_with_volumes(cluster, ("data",)) == "n1"
    set_engine(cluster, False)
    cluster.set_status(cluster.running()[0], TaskState.FAILED, is_interrupted=True)
    assert start_with_volumes(cluster, remote_there) == "n2"
    assert list_left(cluster) == left


@pytest.mark.parametrize("parts", [{"image": "postgres"}, {"placement": Placement(max_replicas=1)}])
def test_a_task_that_cannot_run_twice_on_its_node_stops_first(parts):
    cluster = start(with_volume(**parts))

    def check(_touched):
        assert sum(task.takes_room for task in cluster.tasks()) <= 1

    cluster.watchers.append(check)
    service = cluster.deploy(with_volume(**parts, force_update=1, update_config=START_FIRST))
    cluster.pass_time(60)
    assert cluster.tables.service(service.id).update_status.state is UpdateState.COMPLETED
    assert cluster.nodes_of() == ["n1"]


def test_a_task_waits_for_the_slots_previous_one_to_stop():
    cluster = start()
    cluster.deploy(with_volume(0))
    cluster.deploy(with_volume())
    (new,) = [task for task in cluster.tasks() if task.is_wanted]
    assert new.status.err == "waiting for the previous task on host-n1 to stop"
    cluster.settle()
    assert cluster.nodes_of() == ["n1"]


def test_a_single_replica_waits_for_a_reboot():
    cluster = start()
    vacate(cluster)
    cluster.pass_time(30)
    cluster.down("n1")
    cluster.pass_time(260)
    assert cluster.tasks()[0].status.err.startswith("waiting for host-n1 to return")
    set_engine(cluster, True)
    cluster.settle()
    assert cluster.nodes_of() == ["n1"]
    assert list_left(cluster) == []


def test_the_wait_ends_after_five_minutes_however_often_the_node_reports():
    cluster = start()
    vacate(cluster)
    for _ in range(2):
        cluster.pass_time(149)
        set_engine(cluster, False)
    assert cluster.running() == []
    cluster.pass_time(3)
    assert cluster.nodes_of() == ["n2"]
    assert list_left(cluster) == [("n1", "data")]


def test_the_wait_begins_anew_after_the_whole_swarm_was_off():
    cluster = start()
    vacate(cluster)
    cluster.now += 3600 * 10**9
    cluster.leads_since = cluster.now
    cluster.pass_time(120)
    assert cluster.running() == []


@pytest.mark.parametrize(("is_host_up", "wait_s"), [(False, 15), (True, 300)])
def test_the_task_of_a_node_that_is_down_is_spared_for_a_while(is_host_up, wait_s):
    cluster = start()
    (task,) = cluster.running()
    cluster.change_node("n1", state=NodeState.DOWN, since=cluster.now, is_host_up=is_host_up)
    cluster.pass_time(wait_s - 1)
    assert cluster.tables.task(task.id).is_wanted
    cluster.pass_time(2)
    assert cluster.nodes_of() == ["n2"]
    assert list_left(cluster) == [("n1", "data")]


ENDS = {
    "the label": lambda cluster: cluster.deploy(with_volume(labels={AWAIT_RESTART: "no"})),
    "a drain": lambda cluster: cluster.change_node("n1", availability=Availability.DRAIN),
    "a constraint": lambda cluster: cluster.deploy(
        with_volume(placement=constraints("node.id!=n1"))
    ),
    "node rm": lambda cluster: cluster.commit(Delete(kind=Kind.NODE, id="n1")),
}


@pytest.mark.parametrize("end", ENDS)
def test_a_user_ends_the_wait(end):
    cluster = start()
    vacate(cluster)
    ENDS[end](cluster)
    cluster.settle()
    assert cluster.nodes_of() == ["n2"]
    assert list_left(cluster) == [("n1", "data")]


@pytest.mark.parametrize(("mount", "left"), [(PER_SLOT, [("n1", "data-1")]), (DATA, [])])
def test_one_of_several_replicas_does_not_wait(mount, left):
    cluster = start(with_volume(2, mount))
    vacate(cluster)
    assert cluster.nodes_of() == ["n2", "n3"]
    assert list_left(cluster) == left


def test_replicas_that_share_a_volume_spread_again_in_an_update():
    cluster = start(with_volume(3))
    cluster.down("n3")
    cluster.settle()
    cluster.change_node("n3", state=NodeState.READY)
    cluster.deploy(with_volume(3, force_update=1))
    cluster.pass_time(60)
    assert cluster.nodes_of() == ["n1", "n2", "n3"]


def leave_first_node(cluster):
    cluster.change_node("n1", availability=Availability.DRAIN)
    cluster.settle()
    cluster.change_node("n1", availability=Availability.ACTIVE)
    cluster.settle()
    assert list_left(cluster) == [("n1", "data")]


def test_a_slot_stays_with_its_newer_data_until_a_user_sends_it_back():
    cluster = start()
    leave_first_node(cluster)
    crash(cluster)
    assert cluster.nodes_of() == ["n2"]
    record = get_record(cluster)
    cluster.commit(PutSlotVolumes(record=record.return_to(record.left[0], cluster.now)))
    cluster.settle()
    assert cluster.nodes_of() == ["n1"]
    assert list_left(cluster) == []
    assert not get_record(cluster).is_returning


def test_a_renamed_service_inherits_the_volume_and_what_was_left_behind():
    cluster = start()
    leave_first_node(cluster)
    cluster.deploy(spec(5, name="busy", placement=constraints("node.id==n2")))
    cluster.remove("web")
    cluster.deploy(with_volume(name="renamed"))
    cluster.think()
    assert cluster.tasks("renamed")[0].status.err.startswith("waiting for the previous task")
    cluster.settle()
    assert cluster.nodes_of("renamed") == ["n2"]
    (record,) = cluster.tables.slot_volumes().values()
    assert (record.service, record.left[0].node_id) == ("renamed", "n1")


def test_data_that_stays_behind_among_several_replicas_is_recorded():
    cluster = start()
    cluster.deploy(with_volume(2))
    cluster.settle()
    leave_first_node(cluster)


def test_the_replica_that_survives_a_scale_down_inherits_the_record():
    cluster = start()
    cluster.deploy(with_volume(2))
    cluster.settle()
    cluster.set_status(cluster.running()[0], TaskState.FAILED)
    for node_id in ("n1", "n2", "n3"):
        cluster.change_node(node_id, availability=Availability.PAUSE)
    cluster.deploy(with_volume(1))
    cluster.settle()
    assert [task.slot for task in cluster.running()] == [2]
    assert list_left(cluster, slot=2) == [("n1", "data")]


def test_a_slot_that_becomes_sticky_keeps_only_what_it_has_left():
    cluster = start()
    leave_first_node(cluster)
    cluster.deploy(with_volume(labels={STICKY: "yes"}))
    cluster.settle()
    assert (get_record(cluster).node_id, list_left(cluster)) == ("", [("n1", "data")])


def test_the_records_of_removed_services_are_bounded(monkeypatch):
    monkeypatch.setattr(slot_volumes, "MAX_REMOVED_SLOTS", 2)
    cluster = start()
    for name in "abcde":
        cluster.deploy(with_volume(name=name, mount=replace(DATA, source=f"data-{name}")))
        cluster.pass_time(1)
        cluster.remove(name)
    names = sorted(record.service for record in cluster.tables.slot_volumes().values())
    assert names == ["c", "d", "e", "web"]


def test_while_a_manager_is_older_nothing_is_recorded():
    cluster = Cluster()
    older = replace(cluster.tables.cluster, feature_level=SLOT_VOLUMES_LEVEL - 1)
    cluster.commit(PutCluster(record=older))
    cluster.deploy(with_volume())
    cluster.settle()
    vacate(cluster)
    assert not cluster.tables.slot_volumes()
    assert cluster.tables.node("n1").status.engine_lost_at == 0


ACTIONS = ("crash", "update", "remove", "down", "engine", "drain", "ready", "return", "time")


def take_step(cluster, action, number):
    node_id = f"n{number % 3 + 1}"
    record = get_record(cluster)
    has_left_first = record.left and record.left[0].node_id == "n1"
    match action:
        case "crash" if cluster.running():
            crash(cluster)
        case "update":
            order = START_FIRST if number % 2 else None
            cluster.deploy(with_volume(force_update=number, update_config=order))
        case "remove":
            deploy_anew(cluster)
        case "down":
            cluster.down(node_id)
        case "engine":
            cluster.commit(*nodes.engine_health(cluster.tables, node_id, False, cluster.now))
        case "drain":
            cluster.change_node(node_id, availability=Availability.DRAIN)
        case "ready":
            cluster.commit(*nodes.engine_health(cluster.tables, node_id, True, cluster.now))
            cluster.change_node(node_id, availability=Availability.ACTIVE)
        case "return" if has_left_first and cluster.tables.node("n1").is_ready:
            cluster.commit(PutSlotVolumes(record=record.return_to(record.left[0], cluster.now)))
        case "time":
            cluster.pass_time(80 * number)
    cluster.settle()


@given(st.lists(st.tuples(st.sampled_from(ACTIONS), st.integers(0, 5)), max_size=20))
@settings(max_examples=80)
def test_whatever_happens_the_slot_has_its_first_data_or_names_it(steps):
    cluster = start()
    for action, number in steps:
        take_step(cluster, action, number)
        if set(cluster.nodes_of()) - {"n1"}:
            assert ("n1", "data") in list_left(cluster)
        everything = WorkQueue()
        everything.everything(cluster.tables)
        dirty_set = everything.take(cluster.tables, cluster.now)
        assert control(cluster.tables.view(), dirty_set, cluster.now).changes == ()
    for number in range(3):
        take_step(cluster, "ready", number)
    cluster.pass_time(400)
    assert len(cluster.running()) == 1
