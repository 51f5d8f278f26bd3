"""Brings Raft's membership in line with the nodes' records, one operation at a time.

An operator changes `spec.role`.  On promotion the record's `role` follows at once, and the node
then renews its certificate and joins Raft.  On demotion `role` follows only after the member has
left Raft.  A member without a node is removed.

Once the membership is right, the cluster's feature level is raised.  Managers are upgraded one by
one, and any of them may lead meanwhile, so new records and fields are written only once all managers
understand them.  The level never falls, since the log and the snapshots hold data written at it.

Source: swarmkit manager/role_manager.go.
"""

from collections.abc import Collection

import msgspec

from swarmd.model.ids import NodeID
from swarmd.model.node import Node, Role
from swarmd.store.marks import MANAGING
from swarmd.store.view import View


class Grant(msgspec.Struct, frozen=True, tag=True):
    """Let the node renew its certificate in another role."""

    node_id: NodeID
    role: Role


class Promote(msgspec.Struct, frozen=True, tag=True):
    """Give a learner its vote, if it has caught up."""

    raft_id: str


class NoteVote(msgspec.Struct, frozen=True, tag=True):
    """Record in the node that its member has become a voter.

    This is a separate step: the leader that promoted the member may fail before it records that.
    """

    node_id: NodeID


class AddLearner(msgspec.Struct, frozen=True, tag=True):
    """Add a new member as a learner, so that it receives the log."""

    raft_id: str


class Remove(msgspec.Struct, frozen=True, tag=True):
    """Remove a member from Raft."""

    raft_id: str


class StepDown(msgspec.Struct, frozen=True, tag=True):
    """Transfer leadership, so that the new leader can remove this member."""


class RaiseLevel(msgspec.Struct, frozen=True, tag=True):
    """Raise the cluster's feature level to one that all managers support."""

    level: int


type RoleChange = Grant | Promote | NoteVote | AddLearner | Remove | StepDown | RaiseLevel


def roles(
    view: View, voters: Collection[str], learners: Collection[str], own: str
) -> RoleChange | None:
    """Return the next change of membership, role or feature level, or None if none is needed.

    `voters` and `learners` are the ids in Raft's configuration, and `own` is the leader's.
    """
    members = {
        node.member.raft_id: node for node in view.nodes_marked(MANAGING) if node.member is not None
    }
    for raft_id in sorted((*voters, *learners)):
        if raft_id not in members and raft_id != own:
            return Remove(raft_id)
    for node in view.nodes_marked(MANAGING):
        change = _next_change_for(node, voters, learners, own)
        if change is not None:
            return change
    return raise_level(view)


def raise_level(view: View) -> RaiseLevel | None:
    """Return the step to the highest feature level that all managers support, or None."""
    levels = [
        node.member.feature_level for node in view.nodes_marked(MANAGING) if node.member is not None
    ]
    if view.cluster is None or not levels or min(levels) <= view.cluster.feature_level:
        return None
    return RaiseLevel(min(levels))


def _next_change_for(
    node: Node, voters: Collection[str], learners: Collection[str], leader_id: str
) -> RoleChange | None:
    desired_role = node.spec.role
    member = node.member
    if desired_role is Role.MANAGER:
        if node.role is not Role.MANAGER:
            return Grant(node.id, Role.MANAGER)
        if member is not None and member.raft_id not in voters:
            is_known = member.raft_id in learners
            return Promote(member.raft_id) if is_known else AddLearner(member.raft_id)
        return NoteVote(node.id) if member is not None and member.is_learner else None
    if member is not None and member.raft_id in (*voters, *learners):
        return StepDown() if member.raft_id == leader_id else Remove(member.raft_id)
    if node.role is not Role.WORKER or member is not None:
        return Grant(node.id, Role.WORKER)
    return None
