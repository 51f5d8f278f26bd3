"""Keeps a vacated node from being marked down while it stops a task whose slot may fail over.

A node is vacated before its host or engine stops.  A fail-over's delay counts from the moment at
which the slot's home is marked down.  So as long as we tell the node that it is still up, no
fail-over can begin: the node may renew its leases, and give the task its whole grace period.
"""

from swarmd.dispatcher.nodes import ENGINE_GRACE, without_engine
from swarmd.model.ids import NodeID
from swarmd.model.node import Node, NodeState
from swarmd.ports import Timestamp
from swarmd.store.view import View


class SlowStops:
    """The nodes that this leader has promised to keep up.  The next leader is not bound by that."""

    def __init__(self) -> None:
        self._kept_up: set[NodeID] = set()

    def hold(self, node: Node | None, now: Timestamp, *, is_wanted: bool) -> bool:
        """Return whether the node stays up until its next heartbeat, or its session's end."""
        if node is None:
            return False
        # After `ENGINE_GRACE` it is too late for a new promise, because the write that marks the
        # node down may be under way.
        is_in_time = node.id in self._kept_up or now - node.status.since < ENGINE_GRACE
        if is_wanted and is_in_time and node.status.state is NodeState.READY:
            self._kept_up.add(node.id)
        else:
            self._kept_up.discard(node.id)
        return node.id in self._kept_up

    def list_overdue(self, view: View, now: Timestamp) -> list[NodeID]:
        """Return the nodes to mark down, because their engine has been unreachable for too long."""
        return [node_id for node_id in without_engine(view, now) if node_id not in self._kept_up]
