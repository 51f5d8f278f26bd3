"""The effect of a recovery or restore ("beginning anew") on records and nodes.

The records stay: services, networks, secrets, nodes, the root of trust.  The other managers become
workers.  No node trusts them as managers any more, and they discard their Raft state when they
learn of the recovery.  `Cluster.begun_at` identifies each epoch of a swarm, and the later epoch wins.
"""

from collections.abc import Sequence

import msgspec

from swarmd.ca.former import with_demoted
from swarmd.ca.issue import BACK_DATE, facts_of_node
from swarmd.dispatcher.control.homes import placed_again
from swarmd.model.assignment import ManagerAddress
from swarmd.model.base import Record
from swarmd.model.cluster import Lock
from swarmd.model.node import Member, Node, NodeSpec, NodeStatus, Role
from swarmd.model.spec import SECOND
from swarmd.peers.identity import Identity
from swarmd.ports import CertificateFacts, Timestamp
from swarmd.stacks.branches import suspend_all
from swarmd.store.entry import FEATURE_LEVEL, Change, PutCluster, PutNode
from swarmd.store.view import View

_replace = msgspec.structs.replace

#: Within this time after a recovery or restore, the records show the demoted managers.
SETTLED: Timestamp = 30 * SECOND


class LeaderAnnouncement(Record, frozen=True, kw_only=True):
    """The managers' addresses, sent by the leader to a node that has not found it."""

    begun_at: Timestamp
    managers: tuple[ManagerAddress, ...]


class AnnouncementReply(Record, frozen=True, kw_only=True):
    """The reply to a `LeaderAnnouncement`: the managers that the node used until then.

    The sender may have no record of these managers.  They may still lead the rest of the old swarm,
    or a swarm that was recovered later than the sender's.
    """

    managers: tuple[ManagerAddress, ...] = ()


def alone(identity: Identity, now: Timestamp) -> Identity:
    """The identity of a manager that recovers or restores the swarm as its only manager."""
    return _replace(
        identity,
        managers=(own_address(identity),),
        # Also if the clock was set back since the last time.
        begun_at=max(now, identity.begun_at + 1),
        is_beginning_anew=True,
        lock=_of_former_life(identity.lock),
    )


def _of_former_life(lock: Lock) -> Lock:
    """Older than whatever the records of the new epoch have, which may have missed some changes."""
    return _replace(lock, number=-1)


def own_address(identity: Identity) -> ManagerAddress:
    """This manager's entry in a list of managers."""
    return ManagerAddress(
        node_id=identity.node_id, raft_id=identity.raft_id, address=identity.advertise_address
    )


def first_term(identity: Identity) -> int:
    """The first Raft term after this manager recovers or restores the swarm.

    It is the time of the recovery in seconds.  Elections happen less than once a second, so the
    terms of the earlier swarm never reach it.
    """
    return identity.begun_at // SECOND


def is_of_former_life(identity: Identity, certificate: CertificateFacts) -> bool:
    """Whether this manager's certificate was issued before the last recovery or restore.

    Another manager may have recovered the swarm a moment earlier.  It treats such a certificate as
    a worker's, and would reject the news of the later recovery.
    """
    issued = certificate.not_before + BACK_DATE
    return identity.role is Role.MANAGER and issued <= identity.begun_at


def following(identity: Identity, announcement: LeaderAnnouncement, key: bytes) -> Identity:
    """The identity of a node after it learns of a later recovery or restore.

    The node gives up its Raft membership.  `key` is the Raft key for a future one.
    """
    return _replace(
        identity,
        managers=announcement.managers or identity.managers,
        begun_at=announcement.begun_at,
        is_beginning_anew=False,
        lock=_of_former_life(identity.lock),
        raft_id="",
        raft_key=key,
        former_raft_key=b"",
    )


def first_changes(view: View, identity: Identity, now: Timestamp) -> Sequence[Change]:
    """The changes that record a recovery or restore; empty if it is recorded already."""
    cluster = view.cluster
    if cluster is None or cluster.begun_at >= identity.begun_at:
        return ()
    # There is no other manager that would have to understand it.
    cluster = _replace(cluster, begun_at=identity.begun_at, feature_level=FEATURE_LEVEL)
    # The records may lack a rollback or a failed commit, and volumes may not be back yet.
    cluster = suspend_all(cluster, "the swarm was restored or recovered")
    ends = facts_of_node(identity.node_id, Role.MANAGER, cluster, now).not_after
    own = view.node(identity.node_id) or _new(identity, now)
    changes: list[Change] = [PutNode(record=_as_manager(own, identity, ends))]
    for node in view.nodes().values():
        if node.id != own.id and (
            Role.MANAGER in (node.role, node.spec.role) or node.member is not None
        ):
            former = _as_worker(node, ends)
            cluster = with_demoted(cluster, former, now)
            changes.append(PutNode(record=former))
    return (*changes, *placed_again(view, now), PutCluster(record=cluster))


def _new(identity: Identity, now: Timestamp) -> Node:
    """On a host that never was a node of the swarm."""
    return Node(
        id=identity.node_id,
        spec=NodeSpec(labels={}, role=Role.MANAGER, availability=identity.availability),
        status=NodeStatus(addr=identity.host, since=now),
    )


def _as_manager(node: Node, identity: Identity, certificate_ends: Timestamp) -> Node:
    member = Member(
        raft_id=identity.raft_id,
        address=identity.advertise_address,
        feature_level=FEATURE_LEVEL,
    )
    spec = _replace(node.spec, role=Role.MANAGER)
    ends = max(node.certificate_expires_at, certificate_ends)
    return _replace(node, spec=spec, role=Role.MANAGER, member=member, certificate_expires_at=ends)


def _as_worker(node: Node, certificates_end: Timestamp) -> Node:
    """What is known of its certificates may be old: it was given others since."""
    return _replace(
        node,
        spec=_replace(node.spec, role=Role.WORKER),
        role=Role.WORKER,
        member=None,
        certificate_serial="",
        certificate_expires_at=max(node.certificate_expires_at, certificates_end),
    )
