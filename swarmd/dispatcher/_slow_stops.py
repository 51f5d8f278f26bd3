"""Keeps a node from being marked down while it stops a task that may fail over to another node.

A node stops its tasks before its host or engine shuts down.  The delay of a fail-over counts from
the moment at which the node with the task's data is marked down.  So as long as the leader tells
the node that it is still up, no fail-over can begin.  The node may then renew its *leases*, its
permission to keep running such tasks, and give each task its whole stop grace period.
"""

from swarmd.dispatcher.nodes import ENGINE_GRACE, without_engine
from swarmd.model.ids import NodeID
from swarmd.model.node import Node, NodeState
from swarmd.ports import Timestamp
from swarmd.store.view import View


class SlowStops:
    """The nodes that this leader has promised to keep up.  A new leader makes its own promises."""

    def __init__(self) -> None:
        self._kept_up: set[NodeID] = set()

    def hold(self, node: Node | None, now: Timestamp, *, is_wanted: bool) -> bool:
        """Return whether the leader promises to keep the node up until its next heartbeat.

        `is_wanted` says whether the node has asked for that.  The promise also ends with the node's
        session.
        """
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
