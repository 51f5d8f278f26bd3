"""A task never starts on empty or older data while its data is elsewhere, without any label."""

import re
from itertools import permutations

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from msgspec.structs import replace

from swarmd.dispatcher.control import bindings
from swarmd.dispatcher.control.homes import move_home
from swarmd.model.names import NAMESPACE_LABEL
from swarmd.model.node import NodeState
from swarmd.model.service import UpdateState
from swarmd.model.settings import MIN_RUNNING, STICKY, TWO_WRITERS, home_label
from swarmd.model.spec import Driver, Placement, ReplicatedJob, ServiceMode, VolumeOptions
from swarmd.model.storage.volume_record import Copy
from swarmd.model.storage.volumes import KEPT_HOME, SHARED_HOME
from swarmd.model.task import TaskState, WrittenMount
from swarmd.store.entry import PutVolume
from swarmd.volumes.slots import bound_slots
from tests.unit.dispatcher.cluster import constraints
from tests.unit.dispatcher.control.helpers.data import (
    ANONYMOUS,
    DATA,
    FOLDER,
    PER_SLOT,
    START_FIRST,
    DataCluster,
    start,
    with_data,
)

READ = replace(DATA, read_only=True)
OTHER = replace(DATA, source="more", target="/more")
KINDS = {"volume": DATA, "own name": PER_SLOT, "folder": FOLDER, "anonymous": ANONYMOUS}
each_kind = pytest.mark.parametrize("mount", KINDS.values(), ids=KINDS)


def in_stack(replicas, *mounts, **parts):
    options = VolumeOptions(labels={NAMESPACE_LABEL: "app"})
    declared = (replace(mount, volume_options=options) for mount in mounts)
    return with_data(replicas, *declared, labels={NAMESPACE_LABEL: "app"}, **parts)


def as_job(wanted):
    job = ReplicatedJob(max_concurrent=1, total_completions=1)
    return replace(wanted, mode=ServiceMode(replicated_job=job))


def remove(cluster, name="web"):
    cluster.remove(name)
    cluster.settle()


def scale_to_zero(cluster, mount):
    cluster.deploy(with_data(0, mount))
    cluster.settle()


def die_and_return(cluster, _mount):
    cluster.down("n1")
    cluster.pass_time(3600)
    assert not cluster.running()
    assert "waiting for the node with the data" in cluster.waiting()[0]
    cluster.change_node("n1", state=NodeState.READY)


INTERRUPTIONS = {
    "an update": lambda *_: None,
    "a crash loop": lambda cluster, _: [cluster.crash() for _ in range(8)],
    "no replicas": scale_to_zero,
    "a removal": lambda cluster, _: remove(cluster),
    "a death": die_and_return,
}


@each_kind
@pytest.mark.parametrize("cause", INTERRUPTIONS)
def test_a_single_replica_stays_with_its_data(mount, cause):
    cluster = start(with_data(1, mount))
    (first,) = cluster.running()
    data = cluster.list_mounts(first)
    INTERRUPTIONS[cause](cluster, mount)
    wanted = with_data(1, mount, force_update=1)
    service = cluster.deploy(wanted)
    cluster.pass_time(60)
    (task,) = cluster.running()
    assert task.created_at > first.created_at
    assert (task.node_id, cluster.list_mounts(task)) == ("n1", data)
    assert cluster.tables.spec(service) == wanted
    cluster.check_rest()


@pytest.mark.parametrize("mount", [FOLDER, ANONYMOUS], ids=["folder", "anonymous"])
def test_a_first_write_that_comes_with_the_tasks_end_replaces_its_waiting_successor(mount):
    cluster = DataCluster()
    cluster.writes = False
    start(with_data(1, mount), cluster)
    (old,) = cluster.running()
    (data,) = cluster.list_mounts(old)
    cluster.deploy(with_data(1, mount, force_update=1))
    written = WrittenMount(target=mount.target, volume="" if mount.source else data.source)
    cluster.set_status(cluster.tables.task(old.id), TaskState.SHUTDOWN, written=(written,))
    cluster.pass_time(60)
    (task,) = cluster.running()
    assert (task.node_id, cluster.list_mounts(task)) == ("n1", [data])


NFS = VolumeOptions(driver_config=Driver(name="local", options={"type": "nfs"}))
FREE = {
    "opted out": with_data(labels={STICKY: "no"}),
    "read-only": with_data(1, READ),
    "NFS": with_data(1, replace(DATA, volume_options=NFS)),
    "a folder that is only read": with_data(1, FOLDER),
    "an unchanged anonymous volume": with_data(1, ANONYMOUS),
}


@pytest.mark.parametrize("wanted", FREE.values(), ids=FREE)
def test_other_services_heal_as_in_docker(wanted):
    cluster = DataCluster()
    cluster.writes = False
    start(wanted, cluster)
    cluster.down("n1")
    cluster.settle()
    assert cluster.nodes_of() == ["n2"]
    assert not cluster.tables.bindings()


def test_the_label_lets_a_bound_service_go():
    cluster = start()
    cluster.down("n1")
    cluster.deploy(with_data(labels={STICKY: "no"}))
    cluster.settle()
    assert cluster.nodes_of() == ["n2"]


def report_remote(cluster, *node_ids):
    for node_id in node_ids:
        description = cluster.tables.node(node_id).description
        cluster.change_node(node_id, description=replace(description, remote_volumes=("data",)))


def test_an_external_volume_with_options_binds_nothing_and_is_never_made_up():
    cluster = DataCluster()
    report_remote(cluster, "n1", "n3")
    start(cluster=cluster)
    cluster.down("n1")
    cluster.settle()
    assert cluster.nodes_of() == ["n3"]
    cluster.down("n3")
    cluster.deploy(with_data(3, name="new"))
    cluster.settle()
    assert re.search(r"volume data.*driver or options.*missing", cluster.waiting("new")[0])


def test_a_remote_volume_elsewhere_does_not_take_a_service_from_its_plain_one():
    cluster = start()
    report_remote(cluster, "n2")
    cluster.crash()
    assert cluster.nodes_of() == ["n1"]


@pytest.mark.parametrize("replicas", [3, None], ids=["replicated", "global"])
def test_nor_replicas_from_the_plain_volumes_of_their_nodes(replicas):
    cluster = DataCluster()
    cluster.deploy(with_data(replicas))
    cluster.settle()
    report_remote(cluster, "n2")
    cluster.deploy(with_data(replicas, force_update=1))
    cluster.pass_time(60)
    assert cluster.nodes_of() == ["n1", "n2", "n3"]


@pytest.mark.parametrize("source", ["/srv/data/", "/srv", "/srv/dta"])
def test_another_path_does_not_take_a_service_from_its_folder(source):
    cluster = start(with_data(1, FOLDER))
    cluster.deploy(with_data(1, replace(FOLDER, source=source)))
    cluster.pass_time(60)
    assert cluster.nodes_of() == ["n1"]


# ---- sharing

SHARERS = {
    "web": in_stack(1, DATA),
    "writers": in_stack(3, DATA, name="writers"),
    "readers": in_stack(2, READ, name="readers"),
    "second": in_stack(1, DATA, name="second", placement=constraints("node.id==n3")),
}


@pytest.mark.parametrize("order", list(permutations(SHARERS)), ids=" ".join)
def test_the_sharers_of_a_volume_meet_in_any_order_of_one_deployment(order):
    cluster = DataCluster()
    for name in order:
        cluster.deploy(SHARERS[name])
    cluster.pass_time(60)
    assert [node for name in SHARERS for node in cluster.nodes_of(name)] == ["n3"] * 7
    assert len(list(bound_slots(cluster.tables))) == 1
    cluster.check_rest()


@pytest.mark.parametrize("order", list(permutations(["one", "two", "both"])), ids=" ".join)
def test_a_service_with_the_volumes_of_two_others_brings_them_together(order):
    specs = {"one": (DATA,), "two": (OTHER,), "both": (READ, replace(OTHER, read_only=True))}
    cluster = DataCluster()
    for name in order:
        cluster.deploy(in_stack(1, *specs[name], name=name))
    cluster.pass_time(60)
    assert len({node for name in specs for node in cluster.nodes_of(name)}) == 1
    assert not any(map(cluster.waiting, specs))


def test_a_service_whose_data_is_on_two_nodes_waits_and_names_the_move():
    cluster = start()
    cluster.deploy(with_data(1, OTHER, name="two"))
    cluster.settle()
    cluster.deploy(with_data(1, DATA, OTHER, name="both"))
    cluster.settle()
    assert "`swarmd volume move web.1 host-n2`" in cluster.waiting("both")[0]
    assert not cluster.misled


@pytest.mark.parametrize("mount", [DATA, FOLDER], ids=["volume", "folder"])
@pytest.mark.parametrize("is_removed", [False, True])
def test_a_job_runs_with_the_data(mount, is_removed):
    cluster = start(with_data(1, mount))
    if is_removed:
        remove(cluster)
    cluster.ask(as_job(with_data(1, replace(mount, read_only=True), name="job")))
    assert [task.node_id for task in cluster.tasks("job")] == ["n1"]


APART = {
    "global": (with_data(None, name="new"), ["n1", "n2", "n3"]),
    "constrained": (with_data(name="new", placement=constraints("node.id==n3")), ["n3"]),
    "limited": (with_data(3, name="new", placement=Placement(max_replicas=1)), ["n1", "n2", "n3"]),
}


@pytest.mark.parametrize(("wanted", "nodes"), APART.values(), ids=APART)
def test_a_service_that_cannot_share_keeps_volumes_of_its_own(wanted, nodes):
    cluster = start()
    cluster.deploy(wanted)
    cluster.settle()
    cluster.crash("new")
    assert (cluster.nodes_of(), cluster.nodes_of("new")) == (["n1"], nodes)


def test_a_cluster_keeps_its_volumes_apart_beside_a_single_replica_that_mounts_them():
    cluster = DataCluster()
    cluster.deploy(in_stack(1, DATA))
    cluster.deploy(in_stack(3, DATA, name="consul", image="hashicorp/consul"))
    cluster.settle()
    assert cluster.nodes_of("consul") == ["n1", "n2", "n3"]


def test_a_reader_with_a_new_constraint_does_not_leave_for_an_empty_volume():
    cluster = start()
    for placement in (None, constraints("node.id!=n1")):
        cluster.deploy(with_data(1, READ, name="reader", placement=placement))
        cluster.pass_time(60)
    assert not cluster.misled


@pytest.mark.parametrize(
    "wanted", [with_data(2, READ), with_data(), with_data(2), with_data(labels={STICKY: "yes"})]
)
def test_another_stack_runs_with_the_volume_but_gets_no_say_in_its_home(wanted):
    cluster = start(in_stack(1, DATA, OTHER))
    cluster.deploy(replace(wanted, name="foreign"))
    cluster.settle()
    assert set(cluster.nodes_of("foreign")) == {"n1"}
    assert [one.name for one in cluster.tables.sharers("web")] == ["web"]
    cluster.check_rest()


KEPT = {STICKY: "yes", SHARED_HOME: "web", KEPT_HOME: "yes"}


@pytest.mark.parametrize("labels", [{}, KEPT], ids=["derived", "from a take-over"])
def test_a_home_whose_owner_is_dropped_passes_to_a_sharer(labels):
    cluster = start(with_data(labels=labels))
    for name in ("second", "third"):
        cluster.deploy(with_data(name=name, labels=labels))
    cluster.settle()
    tasks = cluster.running("second")
    remove(cluster)
    ((owner, slot, node),) = bound_slots(cluster.tables)
    assert (slot, node.id) == (1, "n1")
    assert [one.name for one in cluster.tables.sharers(owner.name)] == ["second", "third"]
    assert cluster.running("second") == tasks
    cluster.check_rest()


# ---- one writer


@each_kind
@pytest.mark.parametrize(
    "parts", [{"update_config": START_FIRST}, {"labels": {MIN_RUNNING: "1"}}], ids=["order", "min"]
)
def test_a_single_replica_with_data_stops_first(mount, parts):
    cluster = start(with_data(1, mount))
    service = cluster.deploy(with_data(1, mount, force_update=1, **parts))
    cluster.pass_time(60)
    assert cluster.tables.service(service.id).update_status.state is UpdateState.COMPLETED
    assert (cluster.nodes_of(), cluster.most_writers) == (["n1"], 1)


@pytest.mark.parametrize(("image", "writers"), [("busybox", 2), ("postgres", 1)])
def test_a_label_allows_two_writers_but_not_two_servers(image, writers):
    cluster = start(with_data(image=image))
    parts = {"labels": {TWO_WRITERS: "yes"}, "update_config": START_FIRST, "force_update": 1}
    service = cluster.deploy(with_data(image=image, **parts))
    cluster.pass_time(60)
    assert cluster.tables.service(service.id).update_status.state is UpdateState.COMPLETED
    assert (cluster.nodes_of(), cluster.most_writers) == (["n1"], writers)


@pytest.mark.parametrize("mount", [DATA, FOLDER], ids=["volume", "folder"])
@pytest.mark.parametrize("prunes_first", [False, True])
def test_a_renamed_database_starts_on_its_files_once_the_old_server_is_gone(mount, prunes_first):
    cluster = start(with_data(1, mount, image="postgres"))
    if not prunes_first:
        cluster.deploy(with_data(1, mount, image="postgres", name="new"))
        cluster.settle()
        assert "another server has its database's files" in cluster.waiting("new")[0]
    cluster.remove("web")
    cluster.deploy(with_data(1, mount, image="postgres", name="new"))
    cluster.pass_time(60)
    cluster.crash("new")
    assert (cluster.nodes_of("new"), cluster.most_writers) == (["n1"], 1)


@pytest.mark.parametrize("mount", [DATA, FOLDER], ids=["volume", "folder"])
def test_scaling_starts_no_second_server_on_a_pinned_database(mount):
    parts = {"image": "postgres", "placement": constraints("node.id==n1")}
    cluster = start(with_data(1, mount, **parts))
    cluster.deploy(with_data(2, mount, **parts))
    cluster.settle()
    assert (cluster.nodes_of(), cluster.most_writers) == (["n1"], 1)
    assert "another server has its database's files" in cluster.waiting()[0]


# ---- scaling


@pytest.mark.parametrize("mount", [DATA, FOLDER, ANONYMOUS], ids=["volume", "folder", "anonymous"])
def test_new_replicas_share_the_data_of_the_first(mount):
    cluster = start(with_data(1, mount))
    cluster.deploy(with_data(3, mount))
    cluster.settle()
    assert cluster.nodes_of() == ["n1"] * 3
    assert len({cluster.list_mounts(task)[0].source for task in cluster.running()}) == 1


@pytest.mark.parametrize("parts", [{"image": "postgres"}, {"placement": Placement(max_replicas=1)}])
def test_replicas_that_cannot_share_leave_the_data_to_the_first(parts):
    cluster = start(with_data(**parts))
    cluster.deploy(with_data(2, **parts))
    cluster.settle()
    cluster.down("n2")
    cluster.settle()
    assert cluster.nodes_of() == ["n1", "n3"]
    cluster.down("n1")
    cluster.deploy(with_data(1, **parts))
    cluster.settle()
    assert not cluster.running()
    cluster.change_node("n1", state=NodeState.READY)
    cluster.settle()
    assert cluster.nodes_of() == ["n1"]


@pytest.mark.parametrize("name", ["web", "renamed"])
def test_a_further_server_does_not_start_in_the_folder_that_the_first_has_left(name):
    parts = {"image": "postgres", "placement": constraints("node.id!=n3")}
    cluster = start(with_data(1, FOLDER, **parts))
    label = home_label("web", 1)
    cluster.commit(*move_home(cluster.tables, label, cluster.tables.node("n2"), cluster.now))
    cluster.crash()
    remove(cluster)
    for replicas in (1, 2):
        cluster.deploy(with_data(replicas, FOLDER, name=name, **parts))
        cluster.pass_time(60)
    assert cluster.nodes_of(name) == ["n2"]
    assert re.search(r"old copy .*folder.* 1 node", cluster.waiting(name)[0])
    cluster.check_rest()


def test_a_further_replica_does_not_start_on_a_copy_that_was_given_up():
    cluster = start(with_data(image="postgres"))
    (record,) = cluster.tables.volumes().values()
    cluster.commit(PutVolume(record=replace(record, copies=(Copy(node_id="n2", generation=1),))))
    cluster.deploy(with_data(3, image="postgres"))
    cluster.settle()
    assert cluster.nodes_of() == ["n1", "n3"]


def test_replicas_that_began_with_a_volume_each_get_them_back():
    cluster = start(with_data(3))
    for replicas in (1, 3):
        cluster.deploy(with_data(replicas))
        cluster.settle()
    assert cluster.nodes_of() == ["n1", "n2", "n3"]


def test_each_slot_stays_with_the_volume_of_its_name():
    cluster = start(with_data(2, PER_SLOT))
    cluster.down("n2")
    cluster.pass_time(3600)
    assert cluster.nodes_of() == ["n1"]


# ---- removed services


@pytest.mark.parametrize(
    ("replicas", "placement"),
    [(1, constraints("node.id==n2")), (2, None)],
    ids=["pinned", "scaled"],
)
def test_a_renamed_database_keeps_its_folder_whatever_else_changes(replicas, placement):
    parts = {"image": "postgres", "labels": {NAMESPACE_LABEL: "app"}}
    cluster = start(with_data(1, FOLDER, **parts))
    cluster.remove("web")
    cluster.deploy(with_data(replicas, FOLDER, name="new", placement=placement, **parts))
    cluster.pass_time(60)
    assert cluster.home_of("new") == "n1"
    assert {task.node_id for task in cluster.running("new") if task.slot == 1} <= {"n1"}
    cluster.check_rest()


def test_another_image_under_a_former_name_inherits_no_anonymous_volume():
    cluster = start(with_data(1, ANONYMOUS))
    remove(cluster)
    cluster.down("n1")
    cluster.deploy(with_data(1, ANONYMOUS, image="nginx"))
    cluster.settle()
    assert cluster.nodes_of() == ["n2"]


@pytest.mark.parametrize(
    ("mount", "between"),
    [
        (ANONYMOUS, with_data(1, ANONYMOUS, image="nginx")),
        (FOLDER, with_data(1, replace(FOLDER, source="/typo"))),
    ],
)
def test_a_namesake_in_between_forgets_no_data(mount, between):
    cluster = start(with_data(1, mount))
    data = cluster.list_mounts(cluster.running()[0])
    for wanted in (between, with_data(1, mount)):
        remove(cluster)
        cluster.deploy(wanted)
        cluster.pass_time(60)
    (task,) = cluster.running()
    assert (task.node_id, cluster.list_mounts(task)) == ("n1", data)


def test_the_bindings_of_removed_services_are_bounded(monkeypatch):
    monkeypatch.setattr(bindings, "MAX_REMOVED", 2)
    cluster = DataCluster()
    for name in "abcde":
        cluster.deploy(with_data(1, DATA if name == "e" else ANONYMOUS, name=name))
        cluster.pass_time(1)
        remove(cluster, name)
    assert sorted(cluster.tables.bindings()) == ["c", "d"]


# ---- any sequence

NAMES = st.sampled_from(["a", "b", "c"])
NODES = st.sampled_from(["n1", "n2", "n3"])
MOUNTS = st.sampled_from([(DATA,), (READ,), (OTHER,), (DATA, OTHER), (FOLDER,), (PER_SLOT,)])
PLAIN = st.fixed_dictionaries(
    {"force_update": st.integers(0, 1), "update_config": st.sampled_from([None, START_FIRST])}
)
WILD = st.fixed_dictionaries(
    {
        "force_update": st.integers(0, 1),
        "image": st.sampled_from(["busybox", "postgres"]),
        "labels": st.sampled_from([{}, {}, {STICKY: "no"}, {STICKY: "yes"}]),
        "placement": st.sampled_from([None, Placement(max_replicas=1), constraints("node.id==n2")]),
    }
)


def sequences(replicas, mounts, parts):
    deployment = st.tuples(st.just("deploy"), NAMES, replicas, mounts, parts)
    step = st.one_of(
        deployment,
        deployment,
        st.tuples(st.sampled_from(["remove", "crash"]), NAMES),
        st.tuples(st.sampled_from(["down", "up"]), NODES),
    )
    return st.lists(st.tuples(step, st.booleans()), min_size=4, max_size=14)


def take_steps(steps, *, always_waits=False):
    cluster = DataCluster()
    for (action, name, *details), waits in steps:
        exists = cluster.tables.service_named(name)
        if action == "deploy":
            replicas, mounts, parts = details
            cluster.deploy(with_data(replicas, *mounts, name=name, **parts))
        elif action == "remove" and exists:
            cluster.remove(name)
        elif action == "crash" and exists and cluster.running(name):
            cluster.crash(name)
        elif action == "down":
            cluster.down(name)
        elif action == "up":
            cluster.change_node(name, state=NodeState.READY)
        cluster.think()
        if waits or always_waits:
            cluster.pass_time(30)
        cluster.check_rest()
    return cluster


@given(sequences(st.integers(0, 1), MOUNTS.filter(lambda mounts: PER_SLOT not in mounts), PLAIN))
@settings(max_examples=150)
def test_whatever_happens_no_single_replica_starts_without_its_data(steps):
    assert take_steps(steps, always_waits=True).misled == []


@given(sequences(st.integers(0, 3), MOUNTS, WILD))
@settings(max_examples=150)
def test_whatever_is_deployed_the_leader_comes_to_rest(steps):
    take_steps(steps)
