"""Renews the leases of a node that has no session, or is about to stop.  Pure.

A *lease* is the time for which a node may run a replica (a *slot*) without hearing from the leader.
Normally the node's connection to the leader, its *session*, renews it.  A node that has lost its
session can ask through another manager, and a node that is about to restart can ask for an
extension.

Only the leader grants a renewal, and it does so in a commit.  Normally, a leader counts a node's
leases from the time at which the node was marked down.  They last longer if the node is down
already when it renews them, or gets an extension for a planned stop.  Such a renewal is stored in
`NodeStatus.renewed_at`, so that every later leader waits for it too.
"""

from collections.abc import Sequence

from msgspec.structs import replace

from swarmd.dispatcher.control.homes import leases_on
from swarmd.errors import PreconditionError
from swarmd.model.node import Node, NodeState
from swarmd.model.settings import failover_max_loss, home_label
from swarmd.model.spec import SECOND
from swarmd.model.storage.homes import LeaseRenewal
from swarmd.model.storage.operation import Action
from swarmd.ports import Timestamp
from swarmd.store.entry import Change, PutNode
from swarmd.store.view import View
from swarmd.volumes.failover import find_fence, forecast, list_failover_slots

#: The most that a planned stop adds to the leases.  A restart on an overloaded host has taken 25
#: seconds.
_MAX_EXTENSION = 60 * SECOND


def grant_renewal(
    view: View, node: Node | None, request: LeaseRenewal, now: Timestamp
) -> tuple[int, Sequence[Change]]:
    """Return the nanoseconds by which the leases are extended, and the changes to commit.

    Raises PreconditionError if the renewal is refused.
    """
    if node is None or node.status.has_left:
        raise PreconditionError("this node's leases are renewed only in a session")
    _check_homes(view, node, request.labels)
    extension = _compute_extension(view, node, now) if request.is_stopping else 0
    if not (extension or node.status.state is NodeState.DOWN):
        return 0, ()
    status = replace(node.status, renewed_at=max(node.status.renewed_at, now + extension))
    return extension, [PutNode(record=replace(node, status=status))]


def _check_homes(view: View, node: Node, labels: Sequence[str]) -> None:
    """Raise PreconditionError if one of these slots has left the node, or is about to."""
    leases = leases_on(view, node)
    is_given_up = any(
        home_label(operation.service, operation.slot) in node.homes
        for operation in view.open_operations().values()
        if operation.action is Action.RESTORE and operation.node_id != node.id
    )
    has_left = any(label not in leases and label not in node.homes for label in labels)
    if is_given_up or has_left or any(lease.is_revoked for lease in leases.values()):
        raise PreconditionError("a slot of this node goes on elsewhere")


def _compute_extension(view: View, node: Node, now: Timestamp) -> int:
    """Return the nanoseconds that a stopping node's leases may be extended by.

    If the node does not return, it must not have taken more writes than a fail-over may lose.
    """
    extension = _MAX_EXTENSION
    for service, slot, home in list_failover_slots(view):
        if home.id == node.id and (lease := find_fence(view, service, slot, home)):
            copy = forecast(view, service, slot, home, now).backup
            max_loss = failover_max_loss(view.spec(service).labels) or 0
            spare_time = copy.at + max_loss - now - lease.kill_after if copy else 0
            extension = min(extension, spare_time)
    return max(extension, 0)
