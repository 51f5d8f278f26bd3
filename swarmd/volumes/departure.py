"""Decides what becomes of a node's data when the node leaves the swarm, or reboots.  Pure.

A *slot* is one replica of a service, and its *home* is the node with its data.  A node that is a
home may leave only by force.  The slots that have a *mirror* (a copy on a second node) then move
away first, with their latest writes.  The data of the other slots stays on the node's disk, and
those slots do not fail over.  An *evacuation* is the same kind of move before a host shuts down.
"""

from collections.abc import Iterator, Sequence
from contextlib import suppress

from swarmd.dispatcher.scheduler.lost_data import advise_if_lost, list_last_mirrors
from swarmd.dispatcher.scheduler.reverted_data import advise_on_conflict_at
from swarmd.errors import SwarmError
from swarmd.lib.advice import Advice, NextStep, chain_steps
from swarmd.model.ids import id_from
from swarmd.model.node import Node
from swarmd.model.node_steps import advise_emptying
from swarmd.model.settings import home_label, move_after
from swarmd.model.spec import SECOND
from swarmd.model.storage.mirror import Mirror
from swarmd.model.storage.operation import Action, Operation, operation_id
from swarmd.ports import Timestamp
from swarmd.store.entry import Change, PutNode, PutOperation, PutVolume
from swarmd.store.find import refer_to_node
from swarmd.store.losses import Slot, list_stranded_slots
from swarmd.store.node_data import switch_homes
from swarmd.store.view import View
from swarmd.volumes.lookups import name_of
from swarmd.volumes.messages import Departure
from swarmd.volumes.phases import failed, retry_or_fail
from swarmd.volumes.requests import Request, planned, requested
from swarmd.volumes.slots import tasks_in
from swarmd.volumes.stamps.switches import forecast_switch

#: How long a host that is shutting down waits for a move's copy.  A hypervisor or a UPS may cut the
#: power soon, and the tasks have yet to stop.
_MAX_EVACUATION_COPY = 30 * SECOND
#: How long such a move waits for a backup or prune of its slot before it interrupts that.
_MAX_BACKUP_WAIT = 10 * SECOND
#: A move that has been unable to go on for this long is given up.
_MAX_MOVE_WAIT = 60 * SECOND
_MAX_LISTED_MOVES = 3


def plan_departure(
    view: View, node: Node, run: str, now: Timestamp
) -> tuple[Departure, list[Change]]:
    """Return the answer to a node that wants to leave, and the changes that move its slots.

    `run` identifies one forced leave.  Without it, the answer is a forecast and nothing changes.
    """
    slots = list_stranded_slots(view, node)
    other_nodes = (other for other in view.nodes().values() if other is not node)
    is_last_manager = node.member and not any(other.member for other in other_nodes)
    if is_last_manager:
        names = ", ".join(map(_format_slot, slots))
        warning = f"the data of {names} stays in this host's volumes"
        return Departure(warnings=(warning,) if slots else ()), []
    moves: list[str] = []
    warnings = list(_describe_mirror_copies(view, node))
    changes: list[Change] = []
    for slot in slots:
        try:
            move = _find_move(view, slot, id_from(run, *slot), now)
        except SwarmError as error:
            warnings.append(_describe_unmoved_slot(view, slot, str(error), now))
            continue
        if move is None or move.has_ended:
            warnings.append(_describe_unmoved_slot(view, slot, move.problem if move else "", now))
        elif move.problem and _is_stalled(view, node, now):
            warnings.append(_describe_unmoved_slot(view, slot, move.problem, now))
            if not move.must_finish:
                changes += failed(view, move, move.problem, now)
        else:
            target = view.node(move.node_id)
            moves.append(move.subject + (f" to {name_of(target)}" if target else ""))
            if move.id not in view.open_operations():
                changes.append(PutOperation(record=move))
    refusal = _describe_refusal(view, node, slots)
    departure = Departure(refusal=refusal, moves=tuple(moves), warnings=tuple(warnings))
    return departure, changes if run else []


def plan_evacuation(
    view: View, node: Node, run: str, now: Timestamp
) -> tuple[Departure, list[Change]]:
    """Move the running slots off a host that is about to stop, if their mirrors make that quick."""
    moves = list[str]()
    changes = list[Change]()
    for _, mirror in sorted(view.mirrors().items()):
        if mirror.source != node.id:
            continue
        move = view.operations().get(operation_id(mirror.service, mirror.slot, Action.MOVE))
        evacuation_run = id_from(run, mirror.service, mirror.slot)
        if move and not move.has_ended:
            if move.has_stopped or now - move.queued_at <= _MAX_EVACUATION_COPY:
                moves.append(move.subject)
                changes += _interrupt_backups(view, move, now)
            elif move.run == evacuation_run:
                reason = move.problem or "its host could wait no longer for the copy"
                changes += failed(view, move, reason, now)
        elif move and move.run == evacuation_run:
            continue  # this evacuation has already tried to move the slot
        elif quick_move := _find_quick_move(view, mirror, evacuation_run, now):
            moves.append(quick_move.subject)
            changes.append(PutOperation(record=quick_move))
    return Departure(moves=tuple(moves)), changes


def _interrupt_backups(view: View, move: Operation, now: Timestamp) -> Iterator[Change]:
    """End any backup or prune of the slot that the move is waiting for.

    Nothing is lost by this, because the host's shutdown would end it anyway.
    """
    if move.is_under_way or now - move.queued_at < _MAX_BACKUP_WAIT:
        return
    for other in view.open_operations().values():
        is_upkeep = other.action in (Action.BACKUP, Action.PRUNE) and not other.has_stopped
        if is_upkeep and other.is_under_way and other.subject == move.subject:
            yield from retry_or_fail(view, other, "its host has shut down", now)


def _find_quick_move(view: View, mirror: Mirror, run: str, now: Timestamp) -> Operation | None:
    """Return a move that sends only the last changes to a node with the slot's images, or None."""
    service = view.service_named(mirror.service)
    if service is None or mirror.copy is None or mirror.is_late(now) or mirror.image_problem:
        return None
    if not any(task.is_wanted and task.is_running for task in tasks_in(view, service, mirror.slot)):
        return None
    with suppress(SwarmError):
        request = Request(action=Action.MOVE, slot=mirror.subject, node=mirror.copy.node_id)
        move = requested(view, request, run, now)
        return move if planned(view, move).uses_snapshots else None
    return None


def forecast_moves(view: View, node: Node, now: Timestamp) -> list[Change]:
    """Return the changes that a forced leave would make to homes and volumes, for use in a plan."""
    nodes = {node.id: view.nodes()[node.id]}
    changes: list[Change] = []
    for slot in list_stranded_slots(view, node):
        with suppress(SwarmError):  # the slot stays
            move = _find_move(view, slot, id_from("forecast", *slot), now)
            if move and (target := view.node(move.node_id or planned(view, move).node_id)):
                label = home_label(*slot)
                target = nodes.get(target.id, target)
                for changed in switch_homes(view, nodes[node.id], target, [label], (), now):
                    nodes[changed.id] = changed
                records = forecast_switch(view, label, target.id)
                changes += (PutVolume(record=record) for record in records)
    return changes + [PutNode(record=new) for new in nodes.values() if new != view.node(new.id)]


def _format_slot(slot: Slot) -> str:
    return f"{slot[0]}.{slot[1]}"


def _find_move(view: View, slot: Slot, run: str, now: Timestamp) -> Operation | None:
    """Return the slot's open move, its move of this `run`, or a new one if the slot has a mirror.

    Returns None if there is no such move.  Raises SwarmError if the slot cannot move.
    """
    move = view.operations().get(operation_id(*slot, Action.MOVE))
    if move and (not move.has_ended or move.run == run):
        return move
    if home_label(*slot) not in view.mirrors():
        return None
    request = Request(action=Action.MOVE, slot=_format_slot(slot))
    target = planned(view, requested(view, request, run, now)).node_id
    return requested(view, Request(action=Action.MOVE, slot=request.slot, node=target), run, now)


def _is_stalled(view: View, node: Node, now: Timestamp) -> bool:
    """Return whether no operation on the node's slots has made progress for a while."""
    return all(
        (operation.has_ended or operation.problem) and now - operation.since > _MAX_MOVE_WAIT
        for operation in view.operations().values()
        if operation.source == node.id
        or home_label(operation.service, operation.slot) in node.homes
    )


def _describe_refusal(view: View, node: Node, slots: Sequence[Slot]) -> str:
    """Return why the node may leave only by force, or "" if it may leave."""
    if conflict := advise_on_conflict_at(view, node):
        return f"This node {conflict}. To give this copy up, add --force."
    if mirrors := list_last_mirrors(view, node):
        lost = [(mirror.service, mirror.slot) for mirror in mirrors]
        return (
            f"This node has the mirror of {', '.join(map(_format_slot, lost))}, whose home is away. "
            f"Start that host first. {advise_if_lost(view, lost, None)} on a manager. "
            "To give the copy up, add --force."
        )
    if not slots:
        return ""
    names = list(map(_format_slot, slots))
    if len(names) > _MAX_LISTED_MOVES:
        moves = [advise_emptying(refer_to_node(view, node), "move that first, on a manager")]
    else:
        moves = [
            NextStep(f"move {name} first, on a manager", ("swarmd", "volume", "move", name))
            for name in names
        ]
    advice = Advice(f"This node has the data of {', '.join(names)}", (chain_steps(*moves),))
    return (
        f"{advice}. With --force, only slots with a mirror move, and the data of the others stays "
        "behind."
    )


def _describe_unmoved_slot(view: View, slot: Slot, problem: str, now: Timestamp) -> str:
    """Say what becomes of a slot that does not move.  `problem` is why it could not."""
    service = view.service_named(slot[0])
    name = _format_slot(slot)
    cause = f"{name} cannot move ({problem}), so its data" if problem else f"the data of {name}"
    if service and move_after(view.spec(service).labels):
        return (
            f"{cause} stays in this host's volumes. After its --move-after, the slot starts empty"
        )
    return (
        f"{cause} stays in this host's volumes, which a prune would now delete, and the slot waits "
        f"until this host joins again. {advise_if_lost(view, [slot], now)}"
    )


def _describe_mirror_copies(view: View, node: Node) -> Iterator[str]:
    for _, mirror in sorted(view.mirrors().items()):
        if mirror.copy and mirror.copy.node_id == node.id:
            yield (
                f"the mirror of {mirror.subject} is on this host, where it stays as an old copy. "
                "The slot has no mirror until another node with a pool has copied it"
            )
