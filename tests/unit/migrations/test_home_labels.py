"""The labels that versions before 0.6 have stored become a node's homes and old copies."""

import msgspec
from msgspec.structs import replace

from swarmd.model.node import Node
from swarmd.model.settings import home_label
from swarmd.store.apply import restore, snapshot
from swarmd.store.entry import PutNode
from swarmd.store.homes import homes_of
from swarmd.store.node_data import mark_old, remove_homes, switch_homes
from tests.unit.dispatcher.scheduler.helpers.stateful import started, sticky

HOME = home_label("web", 1)


def bound():
    """A cluster with one sticky slot; its home; another node."""
    cluster, homes = started(sticky(1))
    nodes = cluster.tables.nodes()
    return cluster, nodes[homes[1]], nodes[min(nodes.keys() - {homes[1]})]


def as_older_version(node: Node) -> Node:
    """The node as a manager of 0.5.0 writes it, after it has read it."""
    fields = msgspec.to_builtins(node)
    known = {name: value for name, value in fields.items() if name not in ("Homes", "OldCopies")}
    return msgspec.convert(known, Node)


def test_an_older_log_entry_has_the_same_homes_and_old_copies() -> None:
    cluster, home, other = bound()
    for node in switch_homes(cluster.tables, home, other, [HOME], ["data"], cluster.now):
        assert as_older_version(node) != node
        cluster.commit(PutNode(record=as_older_version(node)))
        assert replace(cluster.tables.node(node.id), meta=node.meta) == node
    released = remove_homes(cluster.tables, cluster.tables.node(other.id), [HOME], cluster.now)
    cluster.commit(PutNode(record=as_older_version(released)))
    assert not homes_of(cluster.tables, HOME)


def test_an_older_snapshot_opens_with_its_homes_and_old_copies() -> None:
    cluster, _, other = bound()
    cluster.commit(PutNode(record=mark_old(other, ["data"])))
    slices = list(snapshot(cluster.tables))
    # Under names of the same length that nobody knows, the fields are skipped.
    older = [part.replace(b"\xa5Homes", b"\xa5Xomes") for part in slices]
    older = [part.replace(b"\xa9OldCopies", b"\xa9XldCopies") for part in older]
    assert older != slices
    assert restore(older).nodes() == cluster.tables.nodes()
    assert list(snapshot(restore(older))) == slices
