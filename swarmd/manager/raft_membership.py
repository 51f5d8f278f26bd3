"""The leader's loop that keeps Raft's members in line with the nodes' records.

The nodes' records say which nodes should be managers.  `roles` compares them with Raft's members
and names the next change, and this loop carries it out.  The loop also replaces lost managers if
the swarm is set to do so (`succession`).  It raises the *feature level*, the version of the records
that all managers understand.
"""

import asyncio
import logging
from collections.abc import Collection, Sequence
from functools import partial
from typing import assert_never

import msgspec

from swarmd.ca.former import with_demoted
from swarmd.dispatcher.control.roles import (
    AddLearner,
    Grant,
    NoteVote,
    Promote,
    RaiseLevel,
    Remove,
    RoleChange,
    StepDown,
    raise_level,
    roles,
)
from swarmd.dispatcher.control.succession import Succeed, changes, succession
from swarmd.errors import SwarmError
from swarmd.lib.bell import Bell
from swarmd.model.ids import RequestID
from swarmd.model.node import Node, Role
from swarmd.model.settings import wanted_managers
from swarmd.ports import Timestamp
from swarmd.raft.interface import NotCaughtUpError, Raft, RaftID
from swarmd.store.entry import Change, Kind, PutCluster, PutNode
from swarmd.store.sequencer import Write
from swarmd.store.store import Store
from swarmd.store.view import View

log = logging.getLogger(__name__)

#: Retry interval of a membership change: no event signals that a learner has caught up, or that a
#: peer is reachable again.
AGAIN_S = 0.25
#: Interval of checks for lost managers, since no record changes when the grace period ends.
LOOK_S = 5.0
PRINCIPAL = "membership"


class Membership:
    """Updates Raft's membership during one leadership term."""

    def __init__(self, store: Store, raft: Raft) -> None:
        self._store = store
        self._raft = raft
        #: signalled when a node's record or the settings have changed; Raft's members need no
        #: watch, because only this loop changes them
        self._wakeup = Bell()

    async def run(self) -> None:
        """Make one membership change at a time, until cancelled."""
        with (
            self._store.ringing(Kind.NODE, self._wakeup.ring),
            self._store.ringing(Kind.CLUSTER, self._on_cluster_change),
        ):
            while True:
                change = self._choose_change()
                if change is None:
                    await self._wakeup.wait(LOOK_S if self._replaces_lost_managers() else None)
                elif not await self._try_change(change):
                    await asyncio.sleep(AGAIN_S)

    def _replaces_lost_managers(self) -> bool:
        """Whether the swarm is set to replace lost managers automatically."""
        cluster = self._store.glance().cluster
        return cluster is not None and wanted_managers(cluster.spec.labels) > 0

    def _on_cluster_change(self) -> None:
        if self._replaces_lost_managers():
            self._wakeup.ring()

    async def _try_change(self, change: RoleChange | Succeed) -> bool:
        try:
            await self._carry_out(change)
        except NotCaughtUpError:
            return False
        except SwarmError as error:
            log.info(
                "could not change the set of managers yet",
                extra={"change": str(change), "reason": str(error)},
            )
            return False
        return True

    def _choose_change(self) -> RoleChange | Succeed | None:
        status = self._raft.status()
        voters = [member.id for member in status.members if member.is_voter]
        learners = [member.id for member in status.members if not member.is_voter]
        view = self._store.view()
        change = roles(view, voters, learners, status.id)
        if change is None and self._replaces_lost_managers():
            return succession(view, self._list_connected_members(), self._store.now())
        return change

    def _list_connected_members(self) -> Collection[str]:
        return [member.id for member in self._raft.status().members if member.is_connected]

    async def _carry_out(self, change: RoleChange | Succeed) -> None:
        match change:
            case Grant(node_id=node_id, role=role):
                await self._write_node(node_id, role=role)
            case AddLearner(raft_id=raft_id):
                await self._raft.add_learner(RaftID(raft_id))
            case Promote(raft_id=raft_id):
                await self._raft.promote(RaftID(raft_id))
            case NoteVote(node_id=node_id):
                await self._write_node(node_id, is_learner=False)
            case Remove(raft_id=raft_id):
                await self._raft.remove(RaftID(raft_id))
            case StepDown():
                await self._raft.transfer()
            case RaiseLevel():
                await self._raise_level()
            case Succeed():
                await self._replace_lost_manager()
            case _:
                assert_never(change)
        log.info("changed the set of managers", extra={"change": str(change)})

    async def _write_node(
        self, node_id: str, *, role: Role | None = None, is_learner: bool | None = None
    ) -> None:
        def decide(view: View, now: Timestamp) -> Sequence[Change]:
            node = view.node(node_id)
            if node is None:
                return ()
            return remembering(view, (PutNode(record=_update_node(node, role, is_learner)),), now)

        await self._store.write(Write(request_id=RequestID(""), principal=PRINCIPAL, decide=decide))

    async def _raise_level(self) -> None:
        def decide(view: View, _: Timestamp) -> Sequence[Change]:
            # An older manager may have enlisted since the change was chosen.
            change = raise_level(view)
            if change is None or view.cluster is None:
                return ()
            cluster = msgspec.structs.replace(view.cluster, feature_level=change.level)
            return (PutCluster(record=cluster),)

        await self._rewrite_nodes()
        await self._store.write(Write(request_id=RequestID(""), principal=PRINCIPAL, decide=decide))

    async def _rewrite_nodes(self) -> None:
        """Replicate the nodes' records again, now that all managers can read all of their fields.

        A node describes itself in full at any feature level, and an older manager has dropped the
        fields that it did not know.  As a leader, it would later act on their absence.
        """
        for node_id in list(self._store.view().nodes()):
            decide = partial(_rewrite_node, node_id)
            await self._store.write(
                Write(request_id=RequestID(""), principal=PRINCIPAL, decide=decide)
            )

    async def _replace_lost_manager(self) -> None:
        def decide(view: View, now: Timestamp) -> Sequence[Change]:
            # The lost manager may have returned since the change was chosen.
            step = succession(view, self._list_connected_members(), now)
            return changes(view, step) if step is not None else ()

        await self._store.write(Write(request_id=RequestID(""), principal=PRINCIPAL, decide=decide))


def _rewrite_node(node_id: str, view: View, _now: Timestamp) -> Sequence[Change]:
    node = view.node(node_id)
    return () if node is None else (PutNode(record=node),)


def remembering(view: View, changes: Sequence[Change], now: Timestamp) -> Sequence[Change]:
    """Extend `changes` so that the cluster's record lists each manager that they demote."""
    cluster = view.cluster
    for change in changes:
        if cluster is None or not isinstance(change, PutNode):
            continue
        before = view.node(change.record.id)
        if before is None:
            continue
        if before.role is Role.MANAGER and change.record.role is Role.WORKER:
            cluster = with_demoted(cluster, before, now)
    if cluster is None or cluster is view.cluster:
        return changes
    return (*changes, PutCluster(record=cluster))


def _update_node(node: Node, role: Role | None, is_learner: bool | None) -> Node:
    if role is not None:
        member = None if role is Role.WORKER else node.member
        return msgspec.structs.replace(node, role=role, member=member)
    if node.member is not None and is_learner is not None:
        member = msgspec.structs.replace(node.member, is_learner=is_learner)
        return msgspec.structs.replace(node, member=member)
    return node
