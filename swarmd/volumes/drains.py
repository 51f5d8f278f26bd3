"""Moves the data of the slots that must leave their homes.  Pure.

A *slot* is one replica, and its *home* is the node with its data.  `dispatcher.control.data_moves`
says when a slot must leave: its home is drained, or the constraints exclude it.  The leader then
queues a move with `Operation.is_for_drain`.  If that fails on a node, `phases` queues it again for
another.  It ends as failed only if no node is left, and is then tried again when that may help.
"""

from collections.abc import Iterator, Sequence

from msgspec.structs import replace

from swarmd.dispatcher.control.data_moves import find_drain_move, moves_data
from swarmd.dispatcher.control.draft import Draft
from swarmd.dispatcher.control.step import NOTHING, Step
from swarmd.errors import SwarmError
from swarmd.model.ids import NO_NODE, id_from
from swarmd.model.node import Node
from swarmd.model.service import Service
from swarmd.model.spec import SECOND
from swarmd.model.storage.operation import Action, Operation, Phase, operation_id
from swarmd.ports import Timestamp
from swarmd.store.entry import Change, PutOperation
from swarmd.store.view import View
from swarmd.volumes._drain_attempts import (
    describe_moot_move,
    is_reachable,
    must_leave,
    queue_again,
    resumes_at,
)
from swarmd.volumes.phases import advance_one
from swarmd.volumes.requests import planned, queued
from swarmd.volumes.slots import bound_slots

#: The pause before nodes on which a move has failed get another chance.  It doubles each time.
_FIRST_PAUSE = 60 * SECOND
_MAX_DOUBLINGS = 4


def plan_drains(view: View, now: Timestamp) -> Step:
    """Queue the moves that are due, and forget the failures of those that are no longer needed."""
    if not moves_data(view):
        return NOTHING
    changes: list[Change] = []
    wake_times = []
    for move in view.operations().values():
        if not move.is_for_drain:
            continue
        if move.phase is Phase.FAILED and describe_moot_move(view, move):
            changes.append(PutOperation(record=replace(move, is_for_drain=False)))
        elif move.phase is Phase.QUEUED:
            wake_times.append(resumes_at(move))
    for service, slot, home in bound_slots(view):
        if is_reachable(home) and must_leave(view, service, slot, home):
            moves = _plan_slot(view, service, slot, home, now)
            changes += (PutOperation(record=move) for move in moves)
    wake_at = min((at for at in wake_times if at > now), default=None)
    return Step(changes=tuple(changes), wake_at=wake_at)


def _plan_slot(
    view: View, service: Service, slot: int, home: Node, now: Timestamp
) -> Iterator[Operation]:
    if operation_id(service.name, slot, Action.MOVE) in view.open_operations():
        return
    failure = find_drain_move(view, service.name, slot, home)
    if failure is None:
        run = id_from("drain", service.name, slot, now)
        move = queued(view, Action.MOVE, service.name, slot, run, now)
        yield replace(
            move, is_requested=True, is_for_drain=True, source=home.id, earlier_problem=""
        )
    elif not failure.is_cancelled:
        yield from _retry(view, failure, now)


def _retry(view: View, failure: Operation, now: Timestamp) -> Iterator[Operation]:
    """Yield the next attempt if one can begin, or else the failure if its reason has changed."""
    failed_nodes = () if _may_have_recovered(view, failure, now) else failure.failed_nodes
    retry = queue_again(failure, failure.problem, failed_nodes, now)
    try:
        planned(view, retry)
    except SwarmError as error:
        if str(error) != failure.problem:
            yield replace(failure, problem=str(error), failed_nodes=failed_nodes)
    else:
        yield replace(retry, retries=failure.retries + 1)


def _may_have_recovered(view: View, failure: Operation, now: Timestamp) -> bool:
    """Return whether time has passed since the failure, or one of its nodes has restarted."""
    nodes = filter(None, map(view.node, (failure.source, *failure.failed_nodes)))
    pause = _FIRST_PAUSE << min(failure.retries, _MAX_DOUBLINGS)
    return now - failure.since >= pause or any(node.status.since > failure.since for node in nodes)


def forecast_drains(view: View, now: Timestamp) -> Sequence[Change]:
    """Return the next changes of these moves in a forecast, in which every copy succeeds at once."""
    draft = Draft(view, now)
    draft.add(plan_drains(view, now).changes)
    moves = [move for move in draft.after.open_operations().values() if move.action is Action.MOVE]
    for move in sorted(moves, key=lambda move: (not move.is_under_way, move.queued_at, move.id)):
        if move.awaits_node:
            draft.add([PutOperation(record=replace(move, is_reported=True))])
        else:
            draft.add(advance_one(draft.after, move, now, NO_NODE))
    return draft.changes()
