"""Replicas with a volume on each node return to their nodes, and what 0.6 has recorded counts."""

import pytest
from msgspec.structs import replace

from swarmd.dispatcher.control import slot_volumes
from swarmd.model.node import Availability, NodeState
from swarmd.model.service import UpdateState
from swarmd.model.settings import home_label
from swarmd.model.spec import Placement
from swarmd.model.storage.slot_volumes import LeftCopy
from swarmd.store.entry import FEATURE_LEVEL, PutCluster, PutSlotVolumes
from tests.unit.dispatcher.control.helpers.data import (
    DATA,
    PER_SLOT,
    START_FIRST,
    DataCluster,
    start,
    with_data,
)


def get_record(cluster, slot=1):
    return cluster.tables.slot_volumes().get(home_label("web", slot))


def set_level(cluster, level):
    cluster.commit(PutCluster(record=replace(cluster.tables.cluster, feature_level=level)))
    cluster.settle()


def start_under_0_6(wanted):
    cluster = DataCluster()
    set_level(cluster, 11)
    return start(wanted, cluster)


def test_each_replica_returns_to_the_volume_of_its_node():
    cluster = start(with_data(2))
    before = {task.slot: task.node_id for task in cluster.running()}
    cluster.deploy(with_data(2, force_update=1))
    cluster.pass_time(60)
    assert {task.slot: task.node_id for task in cluster.running()} == before
    assert not cluster.tables.bindings()


def test_they_wait_for_no_dead_node_and_spread_again_in_an_update():
    cluster = start(with_data(3))
    cluster.down("n3")
    cluster.settle()
    assert len(cluster.running()) == 3
    cluster.change_node("n3", state=NodeState.READY)
    cluster.deploy(with_data(3, force_update=1))
    cluster.pass_time(60)
    assert cluster.nodes_of() == ["n1", "n2", "n3"]


@pytest.mark.parametrize("parts", [{"image": "postgres"}, {"placement": Placement(max_replicas=1)}])
def test_a_task_that_cannot_run_twice_on_its_node_stops_first(parts):
    cluster = start(with_data(2, **parts))
    before = cluster.nodes_of()
    service = cluster.deploy(with_data(2, **parts, force_update=1, update_config=START_FIRST))
    cluster.pass_time(60)
    assert cluster.tables.service(service.id).update_status.state is UpdateState.COMPLETED
    assert cluster.nodes_of() == before
    assert cluster.most_writers == 1


def test_the_records_of_removed_services_are_bounded(monkeypatch):
    monkeypatch.setattr(slot_volumes, "MAX_REMOVED_SLOTS", 4)
    cluster = DataCluster()
    for name in "abcde":
        cluster.deploy(with_data(2, replace(DATA, source=f"data-{name}"), name=name))
        cluster.pass_time(1)
        cluster.remove(name)
    assert {record.service for record in cluster.tables.slot_volumes().values()} == set("cde")


def test_while_a_manager_is_older_a_single_replica_waits_for_its_node():
    cluster = start_under_0_6(with_data())
    cluster.change_node("n1", availability=Availability.DRAIN)
    cluster.pass_time(3600)
    assert not cluster.running()
    assert not cluster.tables.bindings()
    cluster.change_node("n1", availability=Availability.ACTIVE)
    cluster.settle()
    assert cluster.nodes_of() == ["n1"]


@pytest.mark.parametrize("wanted", [with_data(), with_data(2, PER_SLOT)], ids=["one", "each"])
def test_the_upgrade_binds_each_slot_where_it_runs(wanted):
    cluster = start_under_0_6(wanted)
    tasks = cluster.running()
    set_level(cluster, FEATURE_LEVEL)
    assert cluster.running() == tasks
    assert [cluster.home_of("web", task.slot) for task in tasks] == [one.node_id for one in tasks]
    assert not cluster.tables.slot_volumes()


@pytest.mark.parametrize("absence", ["no replicas", "renamed", "down"])
def test_the_upgrade_binds_a_slot_that_does_not_run(absence):
    cluster = start_under_0_6(with_data())
    if absence == "down":
        cluster.down("n1")
    elif absence == "renamed":
        cluster.remove("web")
    else:
        cluster.deploy(with_data(0))
    cluster.settle()
    set_level(cluster, FEATURE_LEVEL)
    name = "new" if absence == "renamed" else "web"
    cluster.deploy(with_data(name=name))
    cluster.settle()
    assert cluster.home_of(name) == "n1"


def test_the_upgrade_leaves_split_volumes_and_their_readers_where_they_are():
    cluster = start_under_0_6(with_data())
    cluster.deploy(with_data(name="second"))
    cluster.deploy(with_data(3, replace(DATA, read_only=True), name="reader"))
    cluster.settle()
    tasks = [cluster.running(name) for name in ("web", "second", "reader")]
    set_level(cluster, FEATURE_LEVEL)
    assert [cluster.running(name) for name in ("web", "second", "reader")] == tasks
    assert cluster.home_of("second") == tasks[1][0].node_id != "n1"


def test_a_slot_that_has_left_data_behind_keeps_its_question():
    cluster = start_under_0_6(with_data())
    left = (LeftCopy(node_id="n2", hostname="host-n2", names=("data",), left_at=1),)
    cluster.commit(PutSlotVolumes(record=replace(get_record(cluster), left=left)))
    set_level(cluster, FEATURE_LEVEL)
    assert (cluster.home_of("web"), get_record(cluster).left) == ("n1", left)
