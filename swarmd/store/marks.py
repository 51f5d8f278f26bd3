"""The index keys of nodes, which are called *marks*.

`marks_of` derives a set of strings from each node, and the store keeps an index from each string to
its nodes.  So `View.nodes_marked` finds, say, the managers without scanning all nodes.

A *home* is the node that has the data of one replica of a service, and a *home label* such as
`swarmd.home.db.1` says so.  A host also *remembers* on its own disk which home labels it has got
and lost.  An *old copy* is a volume that stayed behind when its data moved to another node.
"""

from swarmd.model.networking.encryption import is_private
from swarmd.model.node import Node, NodeState, Role
from swarmd.model.settings import home_service
from swarmd.model.storage.data_labels import OLD_COPY, old_copy_label
from swarmd.model.storage.homes import NO_CHANGES

#: A node that is a manager, is about to become one, or is still being demoted.
MANAGING = "managing"
#: A node that remembers getting or losing a home label which it does not have.
REMEMBERING = "remembering"
#: A node that is not down, although its engine does not answer.
ENGINELESS = "engineless"
#: A node whose data path is a public address.
PUBLIC = "public"
#: A node with any copy that is marked as old.
WITH_OLD_COPIES = OLD_COPY


def with_tunnel_key(key: str) -> str:
    """Return the mark of the nodes that have this public WireGuard key."""
    return f"tunnel key {key}"


def with_name(name: str) -> str:
    """Return the mark of the nodes that have this hostname, or this name in their spec."""
    return f"name {name}"


def with_old_copy(volume: str) -> str:
    """Return the mark of the nodes whose copy of this volume is marked as old."""
    return old_copy_label(volume)


def with_remote_volume(volume: str) -> str:
    """Return the mark of the nodes on which this volume has a driver or options."""
    return f"remote volume {volume}"


def former_home_mark(service: str) -> str:
    """Return the mark of the nodes that a slot of this service has left."""
    return f"former home of {service}"


def former_home_labels(node: Node) -> set[str]:
    """Return the home labels that the node lacks, and that it or its host once had."""
    remembered = node.description.homes if node.description else NO_CHANGES
    return {*node.home_changes, *remembered} - node.homes.keys()


def marks_of(node: Node) -> set[str]:
    """Return a node's index keys: the marks above, and the homes that it has or remembers."""
    remembered = node.description.homes if node.description else NO_CHANGES
    marks = {*node.homes, *filter(home_service, remembered)}
    if node.old_copies:
        marks.update((WITH_OLD_COPIES, *map(with_old_copy, node.old_copies)))
    marks.update(former_home_mark(home_service(label)) for label in former_home_labels(node))
    if Role.MANAGER in (node.spec.role, node.role) or node.member is not None:
        marks.add(MANAGING)
    if any(label not in node.homes for label in remembered):
        marks.add(REMEMBERING)
    if not node.status.engine_reachable and node.status.state is not NodeState.DOWN:
        marks.add(ENGINELESS)
    marks.update(with_name(name) for name in (node.hostname, node.spec.name) if name)
    if node.description:
        marks.update(map(with_remote_volume, node.description.remote_volumes))
    if node.description and node.description.tunnel_key:
        marks.add(with_tunnel_key(node.description.tunnel_key))
    if node.data_path and not is_private(node.data_path):
        marks.add(PUBLIC)
    return marks
