"""Looks up the present, former and claimed homes of slots.

A slot's *home* is the node that has its data.  A node *claims* a home if its host remembers getting
it, but the managers' records do not show that, as after they were restored from a backup.
`data_location` combines all this into where a slot's data is.
"""

from swarmd.model.cluster import BEGINNING
from swarmd.model.node import Node
from swarmd.model.service import Service
from swarmd.model.settings import home_service, is_sticky
from swarmd.model.storage.homes import NO_CHANGES, HomeChange
from swarmd.model.storage.volumes import SHARED_HOME
from swarmd.ports import Timestamp
from swarmd.store.marks import former_home_labels, former_home_mark
from swarmd.store.view import View


def is_down_since_restore(view: View, node: Node) -> bool:
    """Return whether a node that is down has been so since the swarm's last restore or recovery."""
    return may_follow_former_managers(view, node, node.status.since)


def may_follow_former_managers(view: View, node: Node, down_at: Timestamp) -> bool:
    """Return whether a node that went down at `down_at` may still obey the former managers.

    Those are the managers from before the swarm's last restore or recovery.  It is possible if the
    node had joined before the restore, and went down before it or within `BEGINNING` after it.
    """
    restored_at = view.cluster.restored_at if view.cluster else 0
    return node.meta.created_at < restored_at and down_at < restored_at + BEGINNING


def homes_of(view: View, label: str) -> list[Node]:
    """Return the homes of the slot with this `home_label`.

    There are several only if the operator has added one.
    """
    return [node for node in view.nodes_marked(label) if label in node.homes]


def list_former_homes(view: View, label: str) -> list[Node]:
    """Return the nodes that the slot has left, or whose hosts remember it."""
    nodes = view.nodes_marked(former_home_mark(home_service(label)))
    return [node for node in nodes if label in former_home_labels(node)]


def find_binding(home: Node, label: str) -> HomeChange:
    """Return the change that made the node the slot's home.

    Its time is 0 if the node's record does not have it.
    """
    return home.home_changes.get(label) or HomeChange(is_home=True, at=0)


def find_report(node: Node, label: str) -> HomeChange | None:
    """Return the host's reported change of this home, unless the recorded one is as recent."""
    remembered = node.description.homes.get(label) if node.description else None
    recorded = node.home_changes.get(label)
    if remembered and recorded and recorded.at >= remembered.at:
        return None
    return remembered


def claims(node: Node) -> dict[str, Timestamp]:
    """Return the homes that the node lacks but remembers getting, each with the time of that."""
    reported = node.description.homes if node.description else NO_CHANGES
    reports = ((label, find_report(node, label)) for label in reported if label not in node.homes)
    return {label: change.at for label, change in reports if change and change.is_home}


def is_owner(view: View, name: str) -> bool:
    """Return whether a service of this name exists, and owns a shared home."""
    service = view.service_named(name)
    return service is not None and view.bound_spec(service).labels.get(SHARED_HOME) == name


def is_bound(view: View, service: Service, slot: int) -> bool:
    """Return whether the slot stays with its data, by a label or by its service's binding."""
    binding = view.binding_of(service)
    return is_sticky(view.bound_spec(service).labels) and (binding is None or binding.binds(slot))
