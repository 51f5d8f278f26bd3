"""Maintains the configured number of managers when some are lost.

A *standby* is a worker that an operator has labelled as a spare manager.  One write promotes a
standby and demotes the lost manager.  The module `roles` then changes Raft's voters one at a time.
Removing an unreachable voter cannot cost the others their majority.  A new manager votes once it
has caught up.
"""

from collections import Counter
from collections.abc import Collection, Sequence

import msgspec

from swarmd.model.ids import NodeID
from swarmd.model.node import Node, NodeState, Role
from swarmd.model.settings import STANDBY, manager_grace, wanted_managers
from swarmd.ports import Timestamp
from swarmd.store.entry import Change, PutNode, level_of
from swarmd.store.marks import MANAGING
from swarmd.store.view import View

#: Nodes with the same value of this label may be lost together.
ZONE = "zone"


class Succeed(msgspec.Struct, frozen=True, tag=True):
    """Promote the worker `successor` and demote the manager `lost`; either may be None."""

    successor: NodeID | None
    lost: NodeID | None


def succession(view: View, heard: Collection[str], now: Timestamp) -> Succeed | None:
    """Return the next promotion or demotion, or None.

    `heard` are the Raft ids of the members that the leader can reach.
    """
    labels = view.cluster.spec.labels if view.cluster is not None else {}
    wanted_count = wanted_managers(labels)
    if not wanted_count:
        return None
    managers = [node for node in view.nodes_marked(MANAGING) if node.spec.role is Role.MANAGER]
    cutoff = now - manager_grace(labels)
    lost_ids = [node.id for node in managers if _is_lost(node, heard, cutoff)]
    live_managers = [node for node in managers if node.id not in lost_ids]
    first_lost = lost_ids[0] if lost_ids else None
    if len(live_managers) >= wanted_count:
        return Succeed(None, first_lost) if lost_ids else None
    successor = _pick_standby(standbys(view), live_managers)
    return Succeed(successor.id, first_lost) if successor else None


def _is_lost(node: Node, reachable: Collection[str], cutoff: Timestamp) -> bool:
    """Return whether a manager is unreachable, and has not been READY since `cutoff`.

    An engine outage alone costs a node its tasks, but not its vote.
    """
    is_reachable = node.member is not None and node.member.raft_id in reachable
    return (
        not is_reachable
        and node.status.state is not NodeState.READY
        and node.status.since <= cutoff
    )


def standbys(view: View) -> Sequence[Node]:
    """Return the workers labelled as standby that could be promoted now."""
    return [
        node
        for node in view.nodes().values()
        if node.spec.labels.get(STANDBY) == "yes"
        and (node.spec.role, node.role, node.member) == (Role.WORKER, Role.WORKER, None)
        and node.status.state is NodeState.READY
        and node.feature_level >= level_of(view.cluster)
    ]


def shortage(view: View) -> str:
    """Return advice for the operator if too few managers are up and no standby exists, else ""."""
    wanted_count = wanted_managers(view.cluster.spec.labels) if view.cluster is not None else 0
    managers = [node for node in view.nodes_marked(MANAGING) if node.spec.role is Role.MANAGER]
    up_count = sum(node.status.state is not NodeState.DOWN for node in managers)
    if up_count >= wanted_count or standbys(view):
        return ""
    return (
        f"{up_count} of the {wanted_count} managers that this swarm keeps are up, and no worker is "
        f"on standby. To add one: swarmd node update --label-add {STANDBY}=yes NODE"
    )


def _pick_standby(nodes: Sequence[Node], managers: Sequence[Node]) -> Node | None:
    """Pick a node in the zone that has the fewest managers."""
    zones = Counter(manager.spec.labels.get(ZONE, "") for manager in managers)
    return min(
        nodes, key=lambda node: (zones[node.spec.labels.get(ZONE, "")], node.id), default=None
    )


def changes(view: View, step: Succeed) -> Sequence[Change]:
    """Return the node changes that carry out the step.

    The lost manager's record gets the reason.
    """
    written: list[Change] = []
    message = "was lost as a manager"
    if step.successor is not None:
        successor = view.nodes()[step.successor]
        written.append(PutNode(record=_with_role(successor, Role.MANAGER)))
        message += f", {successor.hostname} takes its place"
    if step.lost is not None:
        lost = _with_role(view.nodes()[step.lost], Role.WORKER)
        status = msgspec.structs.replace(lost.status, message=message)
        written.append(PutNode(record=msgspec.structs.replace(lost, status=status)))
    return written


def _with_role(node: Node, role: Role) -> Node:
    return msgspec.structs.replace(node, spec=msgspec.structs.replace(node.spec, role=role))
