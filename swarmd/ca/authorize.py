"""Decides which nodes may call which methods of other nodes.

A server accepts connections with and without a certificate, so every call is authorised.  A method
without a rule is refused.  TLS has verified the certificate against the root.  This module checks
it against the cluster's id (clusters may share a root), the clock, removed and demoted nodes, and
the node's record.  A caller also checks the server that it calls, because otherwise a worker could
pose as a manager.

A lagging manager may not know yet that a node was admitted or promoted.  So a record overrules only
certificates that are older than it.
"""

import enum
from collections.abc import Mapping

import msgspec

from swarmd.ca.former import is_former_manager, issued_at
from swarmd.errors import WAS_REMOVED, ErrorCode, NotPermittedError
from swarmd.model.cluster import HOUR, Cluster, Demoted, to_logical_time
from swarmd.model.node import Node
from swarmd.model.spec import SECOND
from swarmd.ports import Peer, Timestamp

#: Longest time between issuing a certificate and writing its record.
WRITTEN_WITHIN: Timestamp = 60 * SECOND


#: For this long after a recovery, a restore or `node readmit`, expired certificates can be renewed.
READMITTED_WITHIN: Timestamp = 24 * HOUR


class Access(enum.Enum):
    """Who may call a method."""

    #: even callers without a certificate, which read the root or ask to join
    ANYBODY = "anybody"
    #: managers and workers
    NODES = "nodes"
    #: also nodes with an expired certificate, while they are readmitted
    RETURNING = "returning nodes"
    MANAGERS = "managers"


_ROLES: Mapping[Access, frozenset[str]] = {
    Access.NODES: frozenset({"manager", "worker"}),
    Access.RETURNING: frozenset({"manager", "worker"}),
    Access.MANAGERS: frozenset({"manager"}),
}


#: How much of an unknown method's name an error shows, because the caller can send any text.
_SHOWN_METHOD_CHARS = 64


class AccessPolicy(msgspec.Struct, frozen=True, kw_only=True):
    """The rules and cluster facts that a node uses to authorize calls."""

    #: method → who may call it
    rules: Mapping[str, Access]
    cluster_id: str
    #: ids of removed nodes whose certificates have not expired
    removed: frozenset[str] = frozenset()
    #: managers that became workers
    demoted: tuple[Demoted, ...] = ()
    #: until when expired certificates can be renewed
    readmits_until: Timestamp = 0


class Standing(msgspec.Struct, frozen=True, kw_only=True):
    """A node's role according to a manager's copy of the records, and that copy's time."""

    #: empty if the node has no record
    role: str
    #: logical time of the newest entry in that copy
    as_of: Timestamp
    #: whether an administrator lets the node renew an expired certificate
    is_readmitted: bool = False


def read_standing(node: Node | None, cluster: Cluster | None, now: Timestamp) -> Standing:
    """Return what a node's record, if it has one, says at the cluster time `now`."""
    return Standing(
        role=node.role.value if node else "",
        as_of=to_logical_time(cluster, now),
        is_readmitted=node is not None and now < node.readmitted_until,
    )


def access_policy(
    rules: Mapping[str, Access], cluster: Cluster, told: tuple[Demoted, ...] = ()
) -> AccessPolicy:
    """Build the policy from the cluster's record and the leader's possibly newer demotions."""
    readmits_until = cluster.restored_at + READMITTED_WITHIN if cluster.begun_at else 0
    return AccessPolicy(
        rules=rules,
        cluster_id=cluster.id,
        removed=frozenset(str(entry.node_id) for entry in cluster.removed),
        demoted=cluster.demoted + told,
        readmits_until=readmits_until,
    )


def authorize(
    method: str,
    peer: Peer,
    policy: AccessPolicy,
    now: Timestamp,
    standing: Standing | None = None,
) -> None:
    """Raise NotPermittedError with the reason unless `peer` may call `method`.

    `standing` is what the records say of the peer.  It is None on a node that has no records.
    """
    access = policy.rules.get(method)
    if access is None:
        raise NotPermittedError(f"nobody may call {method[:_SHOWN_METHOD_CHARS]}").with_code(
            ErrorCode.UNKNOWN_CALL
        )
    if access is Access.ANYBODY:
        return
    may_be_expired = access is Access.RETURNING and _is_readmitted(policy, now, standing)
    _check_member(peer, policy, now, standing, may_be_expired=may_be_expired)
    if peer.role not in _ROLES[access]:
        role = peer.role or "node without a role"
        raise NotPermittedError(f"a {role} may not call {method}: only {access.value} may")
    if access is Access.MANAGERS and not is_manager(peer, policy, standing):
        raise NotPermittedError(
            f"node {peer.node_id} is a worker now: it may not call {method}"
        ).with_code(ErrorCode.NODE_DEMOTED)


def authorize_server(
    peer: Peer,
    policy: AccessPolicy,
    now: Timestamp,
    standing: Standing | None = None,
    *,
    node_id: str = "",
) -> None:
    """Raise NotPermittedError unless the server is a manager, and is `node_id` if given."""
    _check_member(peer, policy, now, standing)
    if peer.role != "manager":
        raise NotPermittedError(f"{peer.host} shows the certificate of a worker, {peer.node_id}")
    if not is_manager(peer, policy, standing):
        raise NotPermittedError(f"{peer.host} is node {peer.node_id}, which is a worker now")
    if node_id and peer.node_id != node_id:
        raise NotPermittedError(f"{peer.host} is node {peer.node_id}, not {node_id}")


def is_manager(peer: Peer, policy: AccessPolicy, standing: Standing | None) -> bool:
    """Whether the peer has a manager's certificate and was not demoted after it was issued."""
    if peer.role != "manager" or is_former_manager(peer.node_id, issued_at(peer), policy.demoted):
        return False
    return standing is None or standing.role == "manager" or _is_newer_than_record(peer, standing)


def has_ended(
    peer: Peer, policy: AccessPolicy, now: Timestamp, standing: Standing | None = None
) -> bool:
    """Whether to close a connection because `peer` was removed or its certificate expired.

    A peer that may still renew its expired certificate stays connected.  A certificate from the
    same root but not for this cluster is always refused.
    """
    if peer.node_id in policy.removed:
        return True
    has_certificate = peer.node_id != ""
    if has_certificate and peer.cluster_id != policy.cluster_id:
        return True
    return _is_expired(peer, now) and not _is_readmitted(policy, now, standing)


def _is_readmitted(policy: AccessPolicy, now: Timestamp, standing: Standing | None) -> bool:
    return now < policy.readmits_until or (standing is not None and standing.is_readmitted)


def _is_expired(peer: Peer, now: Timestamp) -> bool:
    return 0 < peer.expires_at <= now


def _is_newer_than_record(peer: Peer, standing: Standing) -> bool:
    """Whether the certificate is so new that our copy of the records may not reflect it yet."""
    return issued_at(peer) + WRITTEN_WITHIN > standing.as_of


def _check_member(
    peer: Peer,
    policy: AccessPolicy,
    now: Timestamp,
    standing: Standing | None,
    *,
    may_be_expired: bool = False,
) -> None:
    """Raise NotPermittedError unless the peer is a present member of this swarm."""
    if not peer.node_id:
        raise NotPermittedError(f"{peer.host} shows no certificate: join the swarm first")
    if peer.cluster_id != policy.cluster_id:
        raise NotPermittedError(f"node {peer.node_id} belongs to another swarm")
    if peer.node_id in policy.removed:
        raise NotPermittedError(f"node {peer.node_id} {WAS_REMOVED}").with_code(
            ErrorCode.NODE_REMOVED
        )
    if _is_expired(peer, now) and not may_be_expired:
        raise NotPermittedError(f"the certificate of node {peer.node_id} has expired")
    if standing is not None and not standing.role and not _is_newer_than_record(peer, standing):
        raise NotPermittedError(f"node {peer.node_id} is not in the swarm any more: join it again")
