"""Decides when a sticky slot must leave its home, and whether its tasks run on meanwhile.

A *sticky slot* is a replica that stays on its *home*, the node with its data.  It must leave a home
that is drained, or that the constraints exclude.  The leader then moves its volumes
(`volumes.drains`), and that move stops the tasks once nearly everything is copied.  So no pass
stops them earlier, unless the leader has *given up*: the move has failed on all nodes, has found no
node, or was cancelled.

A slot also leaves a home that has more replicas than a new limit allows (`crowding`).  If the leader
gives that move up, the slot's task runs on.
"""

from swarmd.dispatcher.control.crowding import is_crowded_out
from swarmd.dispatcher.scheduler.constraints import matches
from swarmd.model.containers.container_options import options_of
from swarmd.model.features import LEVEL_0_7
from swarmd.model.node import Availability, Node, NodeState
from swarmd.model.service import Service
from swarmd.model.settings import home_label, is_one_off
from swarmd.model.spec import ModeKind, ServiceSpec
from swarmd.model.storage.operation import Action, Operation, Phase, operation_id
from swarmd.model.storage.volumes import SHARED_HOME, home_slot
from swarmd.model.task import Task
from swarmd.store.entry import level_of
from swarmd.store.homes import homes_of, is_bound, is_owner
from swarmd.store.view import View


def moves_data(view: View) -> bool:
    """Return whether all managers know that a drain takes the data along."""
    return level_of(view.cluster) >= LEVEL_0_7


def limits_placement(spec: ServiceSpec) -> bool:
    """Return whether the placement rules of a service that shares a home matter for that home.

    A sidecar has no node while its partner is stopped, and a one-off never starts again.
    """
    return not (options_of(spec).shared or is_one_off(spec.labels))


def is_shut_out(view: View, service: Service, home: Node) -> bool:
    """Return whether the service may not stay on its home.

    A paused node keeps its tasks, and so does a paused update.
    """
    if home.spec.availability is not Availability.ACTIVE:
        return home.spec.availability is Availability.DRAIN
    spec = view.spec(service)
    if matches(spec.constraints, home) or not limits_placement(spec):
        return False
    status = service.update_status
    if status is None or not (status.state.is_paused or status.awaits):
        return True
    return not any(
        task.is_active and task.node_id == home.id and matches(view.spec_of(task).constraints, home)
        for task in view.tasks_of(service.id).values()
    )


def is_sent_away(view: View, service: Service, slot: int, home: Node) -> bool:
    """Return whether the service's slot is to leave its home, for any reason."""
    return is_shut_out(view, service, home) or is_crowded_out(view, service, slot, home)


def find_drain_move(view: View, service: str, slot: int, home: Node) -> Operation | None:
    """Return the open or failed move by which the leader takes the slot off this home."""
    move = view.operations().get(operation_id(service, slot, Action.MOVE))
    if move is None or not (move.is_for_drain and moves_data(view)):
        return None
    return move if move.source == home.id and move.phase is not Phase.DONE else None


def has_given_up(view: View, service: str, slot: int, home: Node) -> bool:
    """Return whether the slot's tasks stop without their data having left this home.

    That stays so while the leader tries the move again.
    """
    move = find_drain_move(view, service, slot, home)
    return not moves_data(view) or bool(move and (move.has_ended or move.retries))


def is_about_to_move(view: View, service: Service, slot: int, home: Node) -> bool:
    """Return whether the node is the slot's home, which the slot is going to leave with its data."""
    if home.status.state is NodeState.DOWN:
        return False
    spec = view.bound_spec(service)
    if not is_bound(view, service, slot) or spec.mode.kind is not ModeKind.REPLICATED:
        return False
    owner, number = home_slot(spec.labels, service.name, slot)
    label = home_label(owner, number)
    # A slot that has just become sticky gets its home later in this round.
    is_home = label in home.homes or not homes_of(view, label)
    if not (is_home and is_sent_away(view, service, slot, home)):
        return False
    has_owner = not spec.labels.get(SHARED_HOME) or is_owner(view, owner)
    return has_owner and not has_given_up(view, owner, number, home)


def awaits_move(view: View, service: Service, task: Task) -> bool:
    """Return whether the task stays where it is, until the move of its data stops it."""
    node = view.node(task.node_id)
    return node is not None and task.is_active and is_about_to_move(view, service, task.slot, node)
