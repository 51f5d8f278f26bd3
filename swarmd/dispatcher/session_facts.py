"""What the dispatcher reads from the records for its sessions: managers, roles and periods."""

from swarmd.ca.former import is_former_manager, issued_at
from swarmd.dispatcher.sessions import TICK_S
from swarmd.model.assignment import (
    ManagerAddress,
)
from swarmd.model.cluster import Cluster
from swarmd.model.ids import NodeID
from swarmd.model.node import Node, Role
from swarmd.model.spec import SECOND
from swarmd.ports import Peer, Timestamp
from swarmd.store.view import View

#: For this long after a recovery or restore, the former managers count as lost.
BEGINNING: Timestamp = 600 * SECOND


def announced_role(node: Node, peer: Peer, cluster: Cluster) -> Role:
    """The role to tell a node: its recorded one, unless it missed a demotion and a promotion.

    Its manager's certificate then counts as a worker's.  Told that it is a worker, it renews that.
    A node that missed both promotions shows a worker's certificate, and gets its recorded role.
    """
    is_newest = node.certificate_serial in ("", peer.serial)
    says_manager = peer.role == Role.MANAGER
    if says_manager and is_newest and is_former_manager(node.id, issued_at(peer), cluster.demoted):
        return Role.WORKER
    return node.role


def held_lost(cluster: Cluster | None, now: Timestamp) -> frozenset[NodeID]:
    """The managers demoted by a recovery or restore within the last `BEGINNING`."""
    if cluster is None or not cluster.begun_at or now > cluster.begun_at + BEGINNING:
        return frozenset()
    return frozenset(one.node_id for one in cluster.demoted if one.at >= cluster.begun_at)


def managers_of(view: View) -> tuple[ManagerAddress, ...]:
    """The addresses of all managers, which an agent may ask for the leader."""
    return tuple(
        ManagerAddress(node_id=n.id, raft_id=n.member.raft_id, address=n.member.address)
        for n in view.nodes().values()
        if n.member is not None
    )


def heartbeat_period_s(view: View) -> float:
    """The configured heartbeat period, but at least the interval at which deadlines are checked."""
    period_s = view.cluster.spec.dispatcher.heartbeat_period / 1e9 if view.cluster else 5.0
    return max(period_s, TICK_S)
