"""Says why the data of a slot is still on a node that the slot must leave.  Pure.

A *slot* is one replica, and its *home* is the node with its data.  The leader moves that data when
the home is drained, or when the constraints exclude it.
"""

from collections.abc import Iterator

from swarmd.dispatcher.control.data_moves import find_drain_move, has_given_up, is_shut_out
from swarmd.dispatcher.scheduler.data_steps import advise_readying
from swarmd.dispatcher.scheduler.lost_data import format_slots
from swarmd.health.problem import Problem, Topic, of_service
from swarmd.lib.advice import Advice, NextStep
from swarmd.model.node import Availability, Node, NodeState
from swarmd.model.service import Service
from swarmd.model.storage.operation import Operation, Phase
from swarmd.store.losses import Slot
from swarmd.store.view import View
from swarmd.volumes.lookups import name_of
from swarmd.volumes.slots import has_new_home, slots_at_home, tasks_in


def advise_on_unmoved_data(view: View, service: Service, slot: Slot, home: Node) -> Advice | None:
    """Advise on a service that cannot run at its home, and whose data has not moved away."""
    is_there = home.status.state is NodeState.READY and home.status.engine_reachable
    if not (is_there and is_shut_out(view, service, home) and has_given_up(view, *slot, home)):
        return None
    is_drained = home.spec.availability is Availability.DRAIN
    move = find_drain_move(view, *slot, home)
    if not (is_drained or move):
        return None
    state = "is drained" if is_drained else "does not meet its constraints"
    cause = f"its data is on {name_of(home)}, which {state}"
    if move and move.is_cancelled:
        cause += f", and {move.problem.removesuffix(' it')} the move"
    elif move:
        cause += f", and cannot move: {move.failure}"
    steps = [advise_readying(view, home)] if is_drained else []
    return Advice(cause, [*steps, *_advise_moving(view, slot, home, move)])


def _advise_moving(view: View, slot: Slot, home: Node, move: Operation | None) -> list[NextStep]:
    owner = view.service_named(slot[0])
    args = ("swarmd", "volume", "move", format_slots([slot]))
    if owner is None or not has_new_home(view, owner, slot[1], home):
        return [NextStep("add a node that can run it, or change its constraints")]
    if move is None or move.is_cancelled:
        return [NextStep("move its data to another node", args)]
    return [NextStep("remove the cause, and wait for the next attempt")]


def find_unmoved_data(view: View) -> Iterator[Problem]:
    """Yield a problem for each failed move for which no task waits, as of a stopped service."""
    for move in view.operations().values():
        if not move.is_for_drain or move.phase is not Phase.FAILED or move.is_cancelled:
            continue
        service = view.service_named(move.service)
        home = view.node(move.source)
        if service is None or home is None or _has_wanted_task(view, service, move.slot):
            continue
        if advice := advise_on_unmoved_data(view, service, (move.service, move.slot), home):
            problem = Problem(
                key=f"move/{move.subject}",
                topic=Topic.NODE,
                title=f"{move.subject} has not left {name_of(home)}",
                cause=advice.cause,
                command="swarmd volume ps",
                since=move.since,
                grace=None,
                steps=advice.steps,
                needs_action=True,
            )
            yield of_service(view, service, problem)


def _has_wanted_task(view: View, owner: Service, slot: int) -> bool:
    slots = slots_at_home(view, owner, slot)
    return any(task.is_wanted for member in slots for task in tasks_in(view, *member))
