"""Looks up the present, former and claimed homes of slots.  `data_location` tells where the data is."""

from swarmd.model.cluster import BEGINNING
from swarmd.model.node import Node
from swarmd.model.settings import home_service
from swarmd.model.storage.homes import NO_CHANGES, HomeChange
from swarmd.model.storage.volumes import SHARED_HOME
from swarmd.ports import Timestamp
from swarmd.store.marks import former_home_labels, former_home_mark
from swarmd.store.view import View


def is_down_since_restore(view: View, node: Node) -> bool:
    """Whether a node that is down has been so since the swarm's last restore or recovery."""
    return may_follow_former_managers(view, node, node.status.since)


def may_follow_former_managers(view: View, node: Node, down_at: Timestamp) -> bool:
    """Whether a node that goes down at that time may still serve the swarm from before a restore.

    A node that has joined since then has never followed the managers from before.
    """
    restored_at = view.cluster.restored_at if view.cluster else 0
    return node.meta.created_at < restored_at and down_at < restored_at + BEGINNING


def homes_of(view: View, label: str) -> list[Node]:
    """The homes of the slot with this `home_label`; several only if the operator added one."""
    return [node for node in view.nodes_marked(label) if label in node.homes]


def list_former_homes(view: View, label: str) -> list[Node]:
    """The nodes that the slot has left, or whose hosts remember it."""
    nodes = view.nodes_marked(former_home_mark(home_service(label)))
    return [node for node in nodes if label in former_home_labels(node)]


def find_binding(home: Node, label: str) -> HomeChange:
    """When the node became the slot's home; at time 0 if an older version has not noted that."""
    return home.home_changes.get(label) or HomeChange(is_home=True, at=0)


def find_report(node: Node, label: str) -> HomeChange | None:
    """The change of this home that the host has reported, unless the recorded one is as recent."""
    remembered = node.description.homes.get(label) if node.description else None
    known = node.home_changes.get(label)
    return None if remembered and known and known.at >= remembered.at else remembered


def claims(node: Node) -> dict[str, Timestamp]:
    """The homes that the node lacks but remembers getting, each with that time."""
    reported = node.description.homes if node.description else NO_CHANGES
    reports = ((label, find_report(node, label)) for label in reported if label not in node.homes)
    return {label: change.at for label, change in reports if change and change.is_home}


def is_owner(view: View, name: str) -> bool:
    """Whether a service of this name exists, and owns a shared home."""
    service = view.service_named(name)
    return service is not None and view.spec(service).labels.get(SHARED_HOME) == name
