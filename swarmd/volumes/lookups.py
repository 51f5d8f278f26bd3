"""Looks up in the cluster's records which nodes hold data, and whether they can work.

A *slot* is one replica of a service, and its *home* is the node with its volumes.  Services that
mount the same volumes share one home.  A *pool* is a node's btrfs file system for mirrored data.
This module imports none of the scheduler's code.
"""

from collections.abc import Collection

from swarmd.lib.printable import quote_word
from swarmd.model.node import Availability, Node, NodeState, PoolState
from swarmd.model.service import Service
from swarmd.model.settings import home_label
from swarmd.model.storage.volumes import SHARED_HOME
from swarmd.store import homes
from swarmd.store.find import refer_to_node
from swarmd.store.marks import MANAGING
from swarmd.store.view import View

#: With fewer voters, one manager's death ends the quorum.  Slots that may fail over run only while
#: a leader renews their leases, so they would then stop on all other hosts too.
_MIN_VOTERS = 3


def name_of(node: Node) -> str:
    """Return the node's display name: its hostname, or else its id."""
    return node.hostname or node.id


def homes_of(view: View, service: str, slot: int) -> list[Node]:
    """Return the nodes that are homes of the slot."""
    return homes.homes_of(view, home_label(service, slot))


def sharers(view: View, service: Service, slot: int) -> list[Service]:
    """Return the service, followed by the other services that share the home of this slot."""
    if (view.bound_spec(service).labels.get(SHARED_HOME), slot) != (service.name, 1):
        return [service]
    return [service, *(other for other in view.sharers(service.name) if other.id != service.id)]


def absence(node: Node) -> str:
    """Return why the node cannot work on volumes now, such as "is down", or "" if it can."""
    if node.status.state is not NodeState.READY:
        return f"is {node.status.state}"
    return "" if node.status.engine_reachable else "cannot reach its engine"


def describe_unavailability(view: View, node: Node) -> str:
    """Say that the node is drained or paused, and how to end that.  Returns "" if it is active."""
    if node.spec.availability is Availability.ACTIVE:
        return ""
    state = "drained" if node.spec.availability is Availability.DRAIN else "paused"
    name = quote_word(refer_to_node(view, node))
    return f"is {state} (`swarmd node update --availability active {name}` ends that)"


def describe_idle_pool(view: View, home: Node) -> str:
    """Name another node that is up and has a pool, but takes no tasks.

    Returns "" if there is none.
    """
    for node in view.nodes().values():
        is_candidate = node.id != home.id and node.pool and not absence(node)
        if is_candidate and (state := describe_unavailability(view, node)):
            return f"{name_of(node)}, which has a pool, {state}"
    return ""


def describe_full_pool(view: View, node_id: str) -> str:
    """Say that the node's pool is full, or return "" if it has room.

    A full pool takes no copy, and may refuse a task's writes.
    """
    node = view.node(node_id)
    return f"the pool of {name_of(node)} is full" if node and node.pool is PoolState.FULL else ""


def is_in_pool(node: Node, volumes: Collection[str]) -> bool:
    """Return whether the node has reported that one snapshot of its pool covers these volumes."""
    groups = (node.description.pooled_volumes or ()) if node.description and node.pool else ()
    return bool(volumes) and any(set(volumes).issubset(group) for group in groups)


def is_lost(view: View, home: Node, service: str, slot: int) -> bool:
    """Return whether the slot's home cannot work, or has had its lease revoked."""
    record = view.failovers().get(home_label(service, slot))
    return bool(absence(home) or (record and record.is_revoked))


def list_voters(view: View) -> list[Node]:
    """Return the managers that count for the quorum."""
    return [node for node in view.nodes_marked(MANAGING) if node.is_voter]


def has_quorum_without(view: View, node: Node) -> bool:
    """Return whether most managers would still be up if this node were down."""
    voters = list_voters(view)
    survivors = [
        voter for voter in voters if voter.id != node.id and voter.status.state is NodeState.READY
    ]
    return 2 * len(survivors) > len(voters)


def has_enough_managers(view: View) -> bool:
    """Return whether the swarm has enough managers to survive the loss of any one host."""
    return len(list_voters(view)) >= _MIN_VOTERS
