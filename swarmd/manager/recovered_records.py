"""Computes the first changes to the records after a swarm is recovered or restored.

A recovery or restore makes this node the only manager, and begins a new *epoch*, which is
identified by `begun_at`.  All other managers become workers.
"""

from collections.abc import Sequence

from msgspec.structs import replace

from swarmd.ca.former import with_demoted
from swarmd.ca.issue import facts_of_node
from swarmd.dispatcher.control.homes import placed_again
from swarmd.model.node import Member, Node, NodeSpec, NodeStatus, Role
from swarmd.peers.identity import Identity
from swarmd.ports import Timestamp
from swarmd.stacks.branches import suspend_all
from swarmd.store.entry import FEATURE_LEVEL, Change, PutCluster, PutNode
from swarmd.store.view import View


def first_changes(view: View, identity: Identity, now: Timestamp) -> Sequence[Change]:
    """Return the changes that record a recovery or restore, or none if it is recorded."""
    cluster = view.cluster
    if cluster is None or cluster.begun_at >= identity.begun_at:
        return ()
    cluster = replace(cluster, former_epochs=(*cluster.former_epochs, cluster.begun_at))
    # The level can be raised at once, because there is no other manager that would have to know it.
    cluster = replace(cluster, begun_at=identity.begun_at, feature_level=FEATURE_LEVEL)
    # Stop following branches.  The records may lack a rollback or a failed commit, and volumes may
    # not be back yet.
    cluster = suspend_all(cluster, "the swarm was restored or recovered")
    expires_at = facts_of_node(identity.node_id, Role.MANAGER, cluster, now).not_after
    own_node = view.node(identity.node_id) or _make_own_node(identity, now)
    changes: list[Change] = [PutNode(record=_as_manager(own_node, identity, expires_at))]
    for node in view.nodes().values():
        is_manager = Role.MANAGER in (node.role, node.spec.role) or node.member is not None
        if node.id != own_node.id and is_manager:
            former = _as_worker(node, expires_at)
            cluster = with_demoted(cluster, former, now)
            changes.append(PutNode(record=former))
    return (*changes, *placed_again(view, now), PutCluster(record=cluster))


def _make_own_node(identity: Identity, now: Timestamp) -> Node:
    """Return the record for a host that never was a node of the swarm."""
    return Node(
        id=identity.node_id,
        spec=NodeSpec(labels={}, role=Role.MANAGER, availability=identity.availability),
        status=NodeStatus(addr=identity.host, since=now),
    )


def _as_manager(node: Node, identity: Identity, certificate_expires_at: Timestamp) -> Node:
    member = Member(
        raft_id=identity.raft_id,
        address=identity.advertise_address,
        feature_level=FEATURE_LEVEL,
    )
    spec = replace(node.spec, role=Role.MANAGER)
    expires_at = max(node.certificate_expires_at, certificate_expires_at)
    return replace(
        node, spec=spec, role=Role.MANAGER, member=member, certificate_expires_at=expires_at
    )


def _as_worker(node: Node, certificates_expire_at: Timestamp) -> Node:
    """Return a former manager as a worker.

    The node may have got certificates that these records lack.  So its serial is cleared, and its
    certificates are assumed to last as long as one that is issued now.
    """
    return replace(
        node,
        spec=replace(node.spec, role=Role.WORKER),
        role=Role.WORKER,
        member=None,
        certificate_serial="",
        certificate_expires_at=max(node.certificate_expires_at, certificates_expire_at),
    )
