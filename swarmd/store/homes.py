"""Looks up the homes of sticky slots.  `data_location` tells whether the data is there."""

from swarmd.legacy.hook import keep_old_names
from swarmd.model.cluster import BEGINNING
from swarmd.model.node import Node
from swarmd.model.storage.volumes import SHARED_HOME
from swarmd.ports import Timestamp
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


def is_owner(view: View, name: str) -> bool:
    """Whether a service of this name exists, and owns a shared home."""
    service = view.service_named(name)
    return service is not None and view.spec(service).labels.get(SHARED_HOME) == name


keep_old_names(__name__)
