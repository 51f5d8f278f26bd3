"""Reads from the store what the dispatcher needs for its sessions, and what it tells each node.

A *lease* is the time for which a node may run a task on its data without hearing from the leader.
The *floating address* is an IP address that one of several candidate nodes holds at a time.  A
*pool* is the file system in which a node keeps the volumes that are mirrored to another node.
"""

from collections.abc import Iterable

import msgspec

from swarmd.ca.former import is_former_manager, issued_at
from swarmd.dispatcher.control.homes import leases_on
from swarmd.dispatcher.sessions import TICK_S
from swarmd.lib.memo import Memo
from swarmd.model.assignment import ManagerAddress, SessionMessage
from swarmd.model.cluster import BEGINNING, Cluster
from swarmd.model.deployment.stack import stack_in
from swarmd.model.features import LEVEL_0_7
from swarmd.model.ids import NodeID
from swarmd.model.networking.floating import FloatingPlan, plan_floating
from swarmd.model.node import Node, Role
from swarmd.model.settings import is_sticky
from swarmd.model.storage.mirror import Mirror
from swarmd.model.storage.stamps import ExpectedCopy
from swarmd.ports import Peer, Timestamp
from swarmd.store.apply import Touched
from swarmd.store.entry import Kind
from swarmd.store.homes import homes_of
from swarmd.store.record_gaps import recorded_changes
from swarmd.store.saves import NO_DATA, find_data, list_snapshots
from swarmd.store.view import View

#: The heartbeat interval grows by one period for every this many nodes.
NODES_PER_PERIOD = 5_000
#: The longest heartbeat interval, in periods.  A node may get a lease that long after its last
#: heartbeat, and the shortest lease lasts four periods.
MOST_PERIODS = 3


def session_message(
    view: View, peer: Peer, session_id: str, term: int, managers: tuple[ManagerAddress, ...]
) -> SessionMessage | None:
    """Build the message of a node's session, or return None if the node is not in the swarm."""
    node = view.node(peer.node_id)
    cluster = view.cluster
    if node is None or cluster is None:
        return None
    leases = leases_on(view, node)
    floating = _floating_plan_in(view)
    # A node with leases is never slowed down, because its heartbeats renew them.
    periods_per_heartbeat = 1 if leases else slowdown(view)
    return SessionMessage(
        session_id=session_id,
        term=term,
        cluster_id=cluster.id,
        managers=managers,
        heartbeat_period_s=heartbeat_period_s(view) * periods_per_heartbeat,
        role=announced_role(node, peer, cluster),
        availability=node.spec.availability,
        trusted=cluster.trusted,
        gossip_keys=cluster.gossip_keys,
        demoted=cluster.demoted,
        begun_at=cluster.begun_at,
        swarm_level=cluster.feature_level,
        rotates_logs=cluster.rotates_logs,
        watches_writes=cluster.feature_level >= LEVEL_0_7,
        floating=floating if floating and node.id in floating.candidates else None,
        resumes_planes=True,
        homes=recorded_changes(node),
        leases=leases,
        operations=tuple(
            msgspec.structs.replace(operation, done_bytes=0, problem="")
            for _, operation in sorted(view.open_operations().items())
            if operation.is_under_way and node.id in (operation.node_id, operation.source)
        ),
        mirrors=tuple(
            _without_progress(mirror if node.id == mirror.source else mirror.without_snapshot())
            for _, mirror in sorted(view.mirrors().items())
            if node.id in (*mirror.node_ids, *mirror.former_targets)
        ),
        copies=_list_copies(view, node),
        saves=list_snapshots(view, node.id) if node.pool else None,
        lists_pool=bool(node.pool) and cluster.feature_level >= LEVEL_0_7,
    )


def _list_copies(view: View, node: Node) -> tuple[ExpectedCopy, ...]:
    """Return the copies of volumes that the node should have.

    If two records name the same volume, the one whose current copy is on this node counts.
    """
    records = sorted(view.volumes_on(node.id), key=lambda record: record.node_id == node.id)
    last_by_name = {record.name: record for record in records}
    return tuple(
        msgspec.structs.replace(record.expect(node.id), revision=record.revision)
        for record in last_by_name.values()
    )


def _without_progress(mirror: Mirror) -> Mirror:
    """Clear the fields in which a mirror reports its progress and problems."""
    copy = mirror.copy and msgspec.structs.replace(mirror.copy, at=0, image_problem="")
    return msgspec.structs.replace(
        mirror, copy=copy, problem="", image_problem="", needs_move=False, is_refused=False
    )


def told_of(view: View, one: Touched) -> Iterable[NodeID]:
    """Return the nodes that must be told of the change `one`, because their messages may differ."""
    if one.kind is Kind.OPERATION and (operation := view.operations().get(one.id)):
        return operation.node_id, operation.source
    if one.kind is Kind.VOLUME:
        return one.copy_nodes
    if one.kind is Kind.FAILOVER:
        return [node.id for node in homes_of(view, one.id)]
    has_saves = one.kind is Kind.STACK and (
        one.is_deleted or find_data(view, stack_in(one.id)) is not NO_DATA
    )
    if has_saves or one.kind is Kind.MIRROR:
        # The record does not name the nodes that it had before, so wake all that have a pool.
        return [node.id for node in view.nodes().values() if node.pool]
    service = view.service(one.id) if one.kind is Kind.SERVICE else None
    if service and is_sticky(view.spec(service).labels):  # its labels set the nodes' leases
        return dict.fromkeys(task.node_id for task in view.tasks_of(service.id).values())
    return (one.node_id,) if one.node_id else ()


def announced_role(node: Node, peer: Peer, cluster: Cluster) -> Role:
    """Return the role to announce to a node, which is normally the recorded one.

    The exception is a node that missed a demotion and the promotion after it.  Its manager's
    certificate counts as a worker's, so it is told that it is a worker, which makes it renew the
    certificate.  A node that missed both promotions presents a worker's certificate, and gets its
    recorded role.
    """
    is_newest_certificate = node.certificate_serial in ("", peer.serial)
    has_manager_certificate = peer.role == Role.MANAGER
    if (
        has_manager_certificate
        and is_newest_certificate
        and is_former_manager(node.id, issued_at(peer), cluster.demoted)
    ):
        return Role.WORKER
    return node.role


def held_lost(cluster: Cluster | None, now: Timestamp) -> frozenset[NodeID]:
    """Return the managers that a recent recovery or restore has declared lost, and demoted.

    The result is empty once the time `BEGINNING` has passed since that recovery or restore.
    """
    if cluster is None or not cluster.begun_at or now > cluster.restored_at + BEGINNING:
        return frozenset()
    return frozenset(
        demotion.node_id for demotion in cluster.demoted if demotion.at >= cluster.begun_at
    )


def floating_plan(view: View) -> FloatingPlan | None:
    """Return the floating address and its candidates, or None if the swarm has none."""
    return plan_floating(view.cluster.spec.labels, view.nodes().values()) if view.cluster else None


#: The plan is cached, because all sessions ask about the same view.
_floating_plan_in = Memo(floating_plan)


def heartbeat_period_s(view: View) -> float:
    """Return the configured heartbeat period, but at least the interval between deadline checks."""
    period_s = view.cluster.spec.dispatcher.heartbeat_period / 1e9 if view.cluster else 5.0
    return max(period_s, TICK_S)


def slowdown(view: View) -> int:
    """Return the factor by which a node without leases lengthens its heartbeat interval.

    The factor grows with the size of the swarm.  Gossip keeps its pace.
    """
    return min(1 + len(view.nodes()) // NODES_PER_PERIOD, MOST_PERIODS)
