"""Drains a node after its replicas' data has been moved away.  Pure.

A node that holds the data of replicas is drained in two steps.  First their volumes are moved to
other nodes, by moves that have `Operation.is_for_drain` set.  When the last move is done, the
node's availability becomes `drain`.  If a move fails or is cancelled, the availability stays as it
is.  The leader does this, so the drain goes on even if the user's command has ended.
"""

from collections.abc import Iterator

from msgspec.structs import replace

from swarmd.model.ids import id_from
from swarmd.model.node import Availability
from swarmd.model.reason import Cause, Reason
from swarmd.model.storage.operation import Action, Operation, Phase, operation_id
from swarmd.ports import Timestamp
from swarmd.store.entry import Change, PutNode, PutOperation
from swarmd.store.view import View
from swarmd.volumes.requests import queued
from swarmd.volumes.slots import bound_slots


def continue_drain(view: View, move_id: str, now: Timestamp) -> Iterator[Change]:
    """If a drain's move has just finished, queue the remaining moves, or drain the node.

    The leader calls this after each step of any operation.
    """
    move = view.operations().get(move_id)
    if move is None or not (move.is_for_drain and move.phase is Phase.DONE):
        return
    if (node := view.node(move.source)) is None:
        return
    slots = [(service.name, slot) for service, slot, _ in bound_slots(view, [node])]
    if not slots:
        drained = replace(node, spec=replace(node.spec, availability=Availability.DRAIN))
        yield PutNode(record=drained, reason=Reason(Cause.OPERATION, move.title))
    latest_moves = {slot: view.operations().get(operation_id(*slot, Action.MOVE)) for slot in slots}
    if any(other and _has_failed_since(other, move) for other in latest_moves.values()):
        return
    for slot, other in latest_moves.items():
        if other is None or other.has_ended:
            next_move = queued(view, Action.MOVE, *slot, id_from("drain", move.run, *slot), now)
            yield PutOperation(record=replace(next_move, is_requested=True, is_for_drain=True))


def _has_failed_since(other: Operation, move: Operation) -> bool:
    return other.phase is Phase.FAILED and other.since >= move.queued_at
