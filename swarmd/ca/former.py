"""Records removed nodes and demoted managers until their last certificates expire.

A certificate stays valid until it expires, whatever happens to its node.  So the cluster's record
lists removed nodes, whose certificates are refused, and the time of each demotion.  A manager
certificate issued before that time counts as a worker's.  One issued after a new promotion counts
as a manager's.
"""

from collections.abc import Iterable, Sequence

import msgspec

from swarmd.ca.issue import BACK_DATE
from swarmd.model.cluster import HOUR, Cluster, Demoted, Removed, to_logical_time
from swarmd.model.ids import NodeID
from swarmd.model.node import Node
from swarmd.ports import Peer, Timestamp

#: Assumed certificate lifetime of a node whose record shows no certificate.
UNKNOWN_LIFE: Timestamp = 90 * 24 * HOUR
#: The newest entries are kept even after they have expired, up to this number.  Cluster time may be
#: far ahead, and peers check a certificate's expiry by their own clocks.
_ALWAYS_KEPT = 50


def last_end(node: Node, now: Timestamp) -> Timestamp:
    """Return the time by which all of the node's certificates will have expired."""
    return node.certificate_expires_at or now + UNKNOWN_LIFE


def with_removed(cluster: Cluster, node: Node, now: Timestamp) -> Cluster:
    """Return the cluster's record with the node listed as removed."""
    old_entries = _prune(cluster.removed, now)
    new_entry = Removed(node_id=node.id, until=last_end(node, now))
    return msgspec.structs.replace(cluster, removed=(*old_entries, new_entry))


def with_demoted(cluster: Cluster, node: Node, now: Timestamp) -> Cluster:
    """Return the cluster's record with the node listed as demoted."""
    old_entries = _prune([entry for entry in cluster.demoted if entry.node_id != node.id], now)
    new_entry = Demoted(
        node_id=node.id, at=to_logical_time(cluster, now), until=last_end(node, now)
    )
    return msgspec.structs.replace(cluster, demoted=(*old_entries, new_entry))


def _prune[Entry: (Removed, Demoted)](entries: Sequence[Entry], now: Timestamp) -> list[Entry]:
    """Drop the entries that have expired, except for the newest `_ALWAYS_KEPT`."""
    first_kept = len(entries) - _ALWAYS_KEPT
    return [
        entry for index, entry in enumerate(entries) if index >= first_kept or entry.until > now
    ]


def issued_at(peer: Peer) -> Timestamp:
    """Return when the peer's certificate was issued, in whole seconds."""
    return peer.valid_from + BACK_DATE


def is_former_manager(node_id: NodeID | str, issued: Timestamp, demoted: Iterable[Demoted]) -> bool:
    """Whether the node was demoted since its certificate was issued at `issued`."""
    return any(demotion.node_id == node_id and issued <= demotion.at for demotion in demoted)
