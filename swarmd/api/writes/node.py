"""Decides the writes of nodes against the cluster's state.

A node can be the home of a slot: it has the volumes of that replica, which therefore runs there.
Node labels show the homes, so changing labels or removing a node can move a slot or give up its
data. A mirror is a copy of a slot's volumes that is kept up to date on a second node.

Source: swarmkit manager/controlapi/node.go.
"""

from collections.abc import Mapping, Sequence

import msgspec

from swarmd.api.cluster import Decide
from swarmd.api.writes.transaction import Transaction
from swarmd.ca.authorize import READMITTED_WITHIN
from swarmd.ca.former import with_removed
from swarmd.dispatcher.control.homes import evict_slots
from swarmd.dispatcher.scheduler.data_steps import advise_reaching
from swarmd.dispatcher.scheduler.lost_data import advise_restoring, format_slots, list_last_mirrors
from swarmd.dispatcher.scheduler.reverted_data import advise_on_conflict_at
from swarmd.errors import PreconditionError, SwarmError
from swarmd.health.stranded import assess_slots
from swarmd.lib.advice import Advice, NextStep
from swarmd.model.ids import NodeID
from swarmd.model.node import Node, NodeSpec, NodeState, Role
from swarmd.model.node_steps import advise_demoting, advise_joining, advise_removing
from swarmd.model.reason import Cause, Reason
from swarmd.model.settings import (
    STANDBY,
    check_node_settings,
    move_after,
)
from swarmd.ports import Timestamp
from swarmd.store.entry import Change, Delete, Kind, PutCluster, PutNode
from swarmd.store.find import find_unique_node, refer_to_node
from swarmd.store.losses import (
    find_newest_copy,
    list_stranded_slots,
    list_switched_homes,
    record_relabelling,
    record_removal,
)
from swarmd.store.node_data import relabelled
from swarmd.store.sequencer import check_version
from swarmd.store.view import View
from swarmd.store.volume_requests import forget_node, record_requests, unmark_named_copies
from swarmd.volumes.lookups import name_of
from swarmd.wire.node import ManagerStatus

Managers = Mapping[NodeID, ManagerStatus]


def update(reference: str, version: int, spec: NodeSpec, managers: Managers) -> Decide:
    """Return the write that updates a node's spec.  The role changes later, with Raft's membership.

    A manual demotion removes the standby label, so that the node is not promoted automatically.
    """

    def decide(view: View, now: Timestamp) -> Sequence[Change]:
        node = find_unique_node(view, reference)
        check_version(view, node.meta.spec_version, version)
        check_node_settings(spec.labels)
        labels = unmark_named_copies(view, node, spec.labels)
        if node.spec.role is Role.MANAGER and spec.role is Role.WORKER:
            _check_demotion(view, node, managers)
            labels.pop(STANDBY, None)
        return put_spec(view, node, msgspec.structs.replace(spec, labels=labels), now)

    return decide


def put_spec(view: View, node: Node, spec: NodeSpec, now: Timestamp) -> list[Change]:
    """Return the changes that store a user's spec of a node, and apply its labels to homes."""
    updated = msgspec.structs.replace(relabelled(view, node, spec.labels, now), spec=spec)
    losses = list(record_relabelling(view, node, updated.homes, now))
    tasks = list(evict_slots(view, node, list_switched_homes(view, node, updated.homes), now))
    volumes = list(record_requests(view, node, spec.labels))
    return [PutNode(record=updated), *losses, *volumes, *tasks]


def lacks_managers(view: View, reference: str, spec: NodeSpec, managers: Managers) -> bool:
    """Return whether this demotion must wait for another manager to connect or become a voter."""
    if spec.role is not Role.WORKER:
        return False
    try:
        node = find_unique_node(view, reference)
    except SwarmError:  # the write reports the error, unless it repeats one that has succeeded
        return False
    return (
        _is_staying_voter(node)
        and _count_wanted_managers(view) > 1
        and not _keeps_quorum(view, node, managers)
    )


def _count_wanted_managers(view: View) -> int:
    return sum(node.spec.role is Role.MANAGER for node in view.nodes().values())


def _is_staying_voter(node: Node) -> bool:
    return node.is_voter and node.spec.role is Role.MANAGER


def _check_demotion(view: View, node: Node, managers: Managers) -> None:
    if _count_wanted_managers(view) == 1:
        raise PreconditionError("attempting to demote the last manager of the swarm")
    if node.member is not None and not _keeps_quorum(view, node, managers):
        raise PreconditionError(
            "can't remove member from the raft: this would result in a loss of quorum"
            + _describe_promotions(view)
        )


def _describe_promotions(view: View) -> str:
    names = ", ".join(
        node.hostname or node.id
        for node in view.nodes().values()
        if node.spec.role is Role.MANAGER and not _is_staying_voter(node)
    )
    return names and f". Wait until the promotion of {names} is complete: see `swarmd node ls`"


def _keeps_quorum(view: View, leaving: Node, managers: Managers) -> bool:
    """Return whether enough of the remaining voters are reachable to commit without `leaving`."""
    staying = [
        node.id
        for node in view.nodes().values()
        if _is_staying_voter(node) and node.id != leaving.id
    ]
    reachable = sum(managers[node_id].is_reachable for node_id in staying if node_id in managers)
    return reachable >= len(staying) // 2 + 1


def readmit(reference: str) -> Decide:
    """Return the write that lets a node renew an expired certificate, once and within a day.

    The expiry in the node's record does not matter, because the node may never have received its
    newest certificate.
    """

    def decide(view: View, now: Timestamp) -> Sequence[Change]:
        node = find_unique_node(view, reference)
        if node.status.has_left:
            raise PreconditionError(f"node {node.id} has left the swarm: join its host again")
        if node.status.state is NodeState.READY:
            raise PreconditionError(f"node {node.id} is ready, so it needs no readmission")
        node = msgspec.structs.replace(node, readmitted_until=now + READMITTED_WITHIN)
        return [PutNode(record=node, reason=Reason(Cause.READMISSION))]

    return decide


def remove(reference: str, *, force: bool) -> Decide:
    """Return the write that removes a down worker, or any by force, and revokes its certificates."""

    def decide(view: View, now: Timestamp) -> Sequence[Change]:
        node = find_unique_node(view, reference)
        # After a demotion, `node.role` changes later than the spec. Until then, other nodes still
        # accept this node's certificates as a manager's.
        if Role.MANAGER in (node.spec.role, node.role) or node.member is not None:
            raise PreconditionError.from_advice(_advise_on_manager(view, node))
        if not force and node.status.state is NodeState.READY:
            raise PreconditionError(f"node {node.id} is not down and can't be removed")
        _check_data(view, node, now, force=force)
        if not force:
            _check_mirrors(view, node)
        assert view.cluster is not None
        cluster = with_removed(view.cluster, node, now).with_expired_gossip_keys(now)
        write = Transaction(view, now)
        losses = record_removal(view, node, now)
        write.add([PutCluster(record=cluster), Delete(kind=Kind.NODE, id=node.id), *losses])
        write.add(forget_node(write.view, node))
        return write.changes

    return decide


def _advise_on_manager(view: View, node: Node) -> Advice:
    """Return Docker's refusal to remove a manager, with next steps if the manager is down.

    The steps depend on whether the manager has the data of any slot.
    """
    cause = (
        f"node {node.id} is a cluster manager and is a member of the raft cluster. "
        "It must be demoted to worker before removal"
    )
    if node.status.state is not NodeState.DOWN:
        return Advice(cause)
    name = name_of(node)
    reference = refer_to_node(view, node)
    condition = ", if it is lost for good"
    slots = list_stranded_slots(view, node)
    if not slots:
        return Advice(cause, (advise_removing(reference, name, condition, is_manager=True),))
    cause += (
        f". {name} has the data of {format_slots(slots)}. After the demotion, a removal without "
        "--force says what becomes of that"
    )
    demotion = advise_demoting(reference, f"demote {name}{condition}")
    return Advice(cause, (advise_reaching(node), demotion))


def _check_mirrors(view: View, node: Node) -> None:
    """Raise PreconditionError if the node mirrors a slot whose home is down, gone or reverted."""
    name = name_of(node)
    force = _advise_force(view, node, "give this copy up", "only it has the newest writes")
    if conflict := advise_on_conflict_at(view, node):
        raise PreconditionError(f"{name} {conflict.cause}").with_steps(*conflict.steps, force)
    if mirrors := list_last_mirrors(view, node):
        cause = f"{name} has the mirror of {mirrors[0].subject}, whose home is away"
        raise PreconditionError(f"{cause}, so restore that slot first").with_steps(
            advise_reaching(node), force
        )


def _check_data(view: View, node: Node, now: Timestamp, *, force: bool) -> None:
    """Raise PreconditionError if removing the node would give up data without consent."""
    name = name_of(node)
    slots = list_stranded_slots(view, node)
    condition = f", if {name} is lost for good"
    services = filter(None, (view.service_named(service) for service, _ in slots))
    if force or all(move_after(view.spec(service).labels) is not None for service in services):
        return
    cause = f"{name} has the data of {format_slots(slots)}"
    outlook = assess_slots(view, slots, node, now)
    if outlook.is_any_coming_back:
        raise PreconditionError(f"{cause}: {outlook.text}. Remove the node afterwards").with_steps(
            *outlook.advice.steps
        )
    remarks, restores = advise_restoring(view, slots, now, condition=condition)
    slots_with_copy = [slot for slot in slots if find_newest_copy(view, slot)]
    fate = "waits for a restore" if slots_with_copy else "starts elsewhere with empty volumes"
    if slots_with_copy and slots_with_copy != slots:
        fate += ", or starts empty without a backup"
    raise PreconditionError(". ".join(filter(None, (cause, remarks)))).with_steps(
        advise_joining(name, ", before you remove this node"),
        *restores,
        _advise_force(view, node, "remove it with that data", f"a slot that is still there {fate}"),
    )


def _advise_force(view: View, node: Node, purpose: str, cost: str) -> NextStep:
    args = ("swarmd", "node", "rm", "--force", refer_to_node(view, node))
    return NextStep(purpose, args, cost, loses_data=True)
