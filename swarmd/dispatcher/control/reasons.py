"""Attaches reasons to the control loop's changes.  The history shows them to users."""

from collections.abc import Iterable

import msgspec

from swarmd.model.ids import NodeID
from swarmd.model.node import NodeState
from swarmd.model.reason import Cause, Reason
from swarmd.store.entry import Change
from swarmd.store.view import View


def because(reason: Reason, changes: Iterable[Change]) -> tuple[Change, ...]:
    """Return copies of the changes, each with its `reason` field set to this reason."""
    return tuple(msgspec.structs.replace(change, reason=reason) for change in changes)


def node_reason(view: View, node_id: NodeID, otherwise: Cause = Cause.NODE_DRAINED) -> Reason:
    """Return the reason why tasks leave a node: it was removed, is down, or is draining.

    If none of these applies, the cause is `otherwise`.
    """
    node = view.node(node_id)
    if node is None:
        return Reason(Cause.NODE_REMOVED, node_id)
    cause = Cause.NODE_DOWN if node.status.state is NodeState.DOWN else Cause.NODE_DRAINED
    return Reason(cause if node.is_invalid else otherwise, node.hostname or node.id)
