"""A node's homes and old copies are records, which its labels show."""

from msgspec.structs import replace

from swarmd.api.writes import node as node_writes
from swarmd.model.settings import home_label
from swarmd.model.storage.data_labels import old_copy_label
from swarmd.model.task import TaskState
from swarmd.store.entry import PutNode
from swarmd.store.homes import homes_of
from swarmd.store.node_data import mark_old, switch_homes, unmark_old
from tests.unit.dispatcher.scheduler.helpers.stateful import places, started, sticky

HOME = home_label("web", 1)
OLD = old_copy_label("data")


def bound():
    """A cluster with one sticky slot; its home; another node."""
    cluster, homes = started(sticky(1))
    nodes = cluster.tables.nodes()
    return cluster, nodes[homes[1]], nodes[min(nodes.keys() - {homes[1]})]


def test_the_labels_show_each_change_and_other_labels_stay() -> None:
    cluster, home, other = bound()
    home = replace(home, spec=replace(home.spec, labels={**home.spec.labels, "zone": "a"}))
    other = mark_old(other, ["data"])
    assert other.spec.labels == {OLD: "yes"}
    left, arrived = switch_homes(cluster.tables, home, other, [HOME], ["data"], cluster.now)
    assert (left.homes, left.old_copies) == ({}, {"data": "yes"})
    assert left.spec.labels == {"zone": "a", OLD: "yes"}
    assert (arrived.homes, arrived.old_copies) == ({HOME: "yes"}, {})
    assert arrived.spec.labels == {HOME: "yes"}
    assert unmark_old(left, ["data"]).spec.labels == {"zone": "a"}


def test_a_users_labels_become_records_and_keep_their_texts() -> None:
    cluster, _, other = bound()
    labels = {"swarmd.home.gone.1": "anyway", OLD: "", "swarmd.home.no-slot": "yes"}
    spec = replace(other.spec, labels=labels)
    cluster.commit(*node_writes.put_spec(cluster.tables, other, spec, cluster.now))
    node = cluster.tables.node(other.id)
    assert (node.homes, node.old_copies) == ({"swarmd.home.gone.1": "anyway"}, {"data": ""})
    assert mark_old(node, ["logs"]).spec.labels == {**labels, old_copy_label("logs"): "yes"}


def test_a_slot_returns_to_its_home_whatever_the_labels_show() -> None:
    cluster, home, other = bound()
    misleading = mark_old(other, ["data"])
    cluster.commit(
        PutNode(record=replace(home, spec=replace(home.spec, labels={}))),
        PutNode(record=replace(misleading, spec=replace(other.spec, labels={HOME: "yes"}))),
    )
    cluster.set_status(cluster.running()[0], TaskState.FAILED)
    cluster.pass_time(60)
    assert places(cluster) == {1: home.id}
    assert [node.id for node in homes_of(cluster.tables, HOME)] == [home.id]
