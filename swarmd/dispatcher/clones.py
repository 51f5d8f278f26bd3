"""Detects hosts that share a node identity, such as a cloned virtual machine.

The leader keeps one session for each node.  So two hosts with the same identity keep replacing each
other's session.  A node that merely moves to another address changes its host only once.
"""

from swarmd.model.ids import NodeID
from swarmd.ports import Seconds

#: This many changes of host within `WITHIN_S` indicate a clone, not a move.
CHANGES = 4
#: The window in which those changes are counted.
WITHIN_S: Seconds = 60.0


class Clones:
    """Counts how often each node changes hosts.  Times are on the leader's monotonic clock."""

    def __init__(self) -> None:
        #: node → the host of its session, and the times of its recent changes of host
        self._hosts: dict[NodeID, tuple[str, tuple[Seconds, ...]]] = {}

    def came(self, node_id: NodeID, host: str, now: Seconds) -> str:
        """Record that a node has opened a session from `host`.

        Return the other host if two hosts share the node's identity, or else "".  The count starts
        again after each such result, so the same pair is not reported at every change.
        """
        previous_host, changes = self._hosts.get(node_id, (host, ()))
        if host != previous_host:
            changes = (*(at for at in changes if now - at < WITHIN_S), now)
        is_clone = len(changes) >= CHANGES
        self._hosts[node_id] = (host, () if is_clone else changes)
        return previous_host if is_clone else ""

    def forget(self, node_id: NodeID) -> None:
        """Forget a node whose session has expired."""
        self._hosts.pop(node_id, None)
