"""Decides whether the move of a drain is still needed, and which node it tries next.  Pure.

A *slot* is one replica, and its *home* is the node with its data.  Such a move has
`Operation.is_for_drain`; see `drains`.
"""

from collections.abc import Iterator
from itertools import islice

from swarmd.dispatcher.control.data_moves import is_sent_away, moves_data
from swarmd.errors import PreconditionError
from swarmd.model.features import LEVEL_0_7
from swarmd.model.ids import NodeID, id_from
from swarmd.model.node import Node, NodeState
from swarmd.model.service import Service
from swarmd.model.spec import SECOND
from swarmd.model.storage.operation import Action, Operation
from swarmd.ports import Timestamp
from swarmd.store.view import View
from swarmd.volumes.lookups import absence, name_of, sharers
from swarmd.volumes.slots import bound_slots, list_new_homes, refusal

#: Each node gets a second attempt, after a pause.  The first may have failed because swarmd has
#: restarted, which must not stop a task.
_ATTEMPTS_PER_NODE = 2
_PAUSE = 15 * SECOND
_MAX_NAMED_NODES = 3


def is_drain_move(view: View, operation: Operation) -> bool:
    """Return whether the rules of this module apply to the operation."""
    return operation.is_for_drain and moves_data(view)


def is_reachable(home: Node) -> bool:
    """Return whether the home's swarmd and engine answer."""
    return home.status.state is NodeState.READY and home.status.engine_reachable


def must_leave(view: View, owner: Service, slot: int, home: Node) -> bool:
    """Return whether the slot, or a service that shares its home, may not stay there."""
    return any(is_sent_away(view, member, slot, home) for member in sharers(view, owner, slot))


def describe_moot_move(view: View, move: Operation) -> str:
    """Return why the move is no longer needed, or "" if it is."""
    home = view.node(move.source)
    if home is None:
        return f"the home of {move.subject} was removed from the swarm"
    for service, slot, node in bound_slots(view, [home]):
        if (service.name, slot) == (move.service, move.slot):
            is_needed = must_leave(view, service, slot, node)
            return "" if is_needed else f"{move.subject} may stay on {name_of(node)} now"
    return f"{move.subject} was removed, or has another home now"


def queue_again(
    move: Operation, why: str, failed_nodes: tuple[NodeID, ...], now: Timestamp
) -> Operation:
    """Return the next attempt of a move that has failed or was interrupted."""
    return Operation(
        action=Action.MOVE,
        service=move.service,
        slot=move.slot,
        run=id_from("retry", move.run, now),
        queued_at=now,
        since=now,
        is_requested=True,
        is_for_drain=True,
        source=move.source,
        earlier_problem=why,
        retries=move.retries,
        failed_nodes=failed_nodes,
    )


def resumes_at(move: Operation) -> Timestamp:
    """Return when a queued move may go to a node on which it has failed."""
    return move.since + _PAUSE if move.failed_nodes else 0


def choose_target(view: View, move: Operation, service: Service, home: Node) -> Node:
    """Return the best of the nodes on which the move has failed least.  Raises PreconditionError."""
    second_choice = None
    for node in list_new_homes(view, service, move.slot, home):
        failures = move.failed_nodes.count(node.id)
        if node.feature_level < LEVEL_0_7:  # it would fill its disk
            continue
        if not failures:
            return node
        if failures < _ATTEMPTS_PER_NODE:
            second_choice = second_choice or node
    if second_choice:
        return second_choice
    if move.failed_nodes:
        raise PreconditionError(move.earlier_problem)
    reasons = "; ".join(islice(_explain_nodes(view, move, service, home), _MAX_NAMED_NODES))
    raise PreconditionError(f"no other node can run it ({reasons or 'the swarm has none'})")


def _explain_nodes(view: View, move: Operation, service: Service, home: Node) -> Iterator[str]:
    for node in sorted(view.nodes().values(), key=name_of):
        if node.id != home.id and not node.is_witness:
            reason = absence(node) or refusal(view, service, move.slot, node)
            yield f"{name_of(node)} {reason or 'runs an older swarmd'}"
