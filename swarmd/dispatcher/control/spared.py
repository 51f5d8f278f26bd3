"""Keeps a running task whose node is down, until its successor has a node.

Such a task is *spared*: it stays *wanted* (meant to run) in its slot (its replica), because its
container may still be running.  These events change its state:

    the node goes down         `restart` adds a successor to the slot, and the task stays wanted
    the successor is placed    the task is stopped in the same commit, which is usually the first
    the host does not answer   the task is marked unreachable, until its node reports on it again
    the node returns           the successor is removed

So a task stays for as long as the scheduler cannot place its successor.  That happens if the slot
must stay on the node with its data (its *home*), if a constraint pins the service to the node, or
if no other node has room.  A task that gets no successor, such as a task of a global service, is
spared too.
"""

from collections.abc import Iterator, Sequence
from itertools import islice

from msgspec.structs import replace

from swarmd.dispatcher.control.reasons import node_reason
from swarmd.dispatcher.control.slots import Cleanliness, Slot, alone, key_of, roster
from swarmd.dispatcher.control.step import CHANGE_TASKS, Portion, Step
from swarmd.dispatcher.scheduler.constraints import matches
from swarmd.model.ids import NodeID
from swarmd.model.node import Availability, Node, NodeState
from swarmd.model.reason import Cause, Reason
from swarmd.model.service import Service
from swarmd.model.settings import home_label, is_one_off
from swarmd.model.storage.volumes import home_slot
from swarmd.model.task import EXITED, UNREACHABLE, Task, TaskState
from swarmd.ports import Timestamp
from swarmd.store.entry import Change, PatchTask
from swarmd.store.homes import is_bound
from swarmd.store.view import View


def is_spared(view: View, service: Service, wanted: Sequence[Task], task: Task) -> bool:
    """Return whether the task may stay although its node is down.

    `wanted` are the wanted tasks of its slot.
    """
    node = view.node(task.node_id)
    spec = view.bound_spec(service)
    if node is None or not _may_return(node):
        return False
    if task.state is not TaskState.RUNNING or task.status.err == EXITED:
        return False
    if spec.runs_to_completion or is_one_off(spec.labels):
        return False
    has_placed_successor = any(other.node_id for other in wanted if other.id != task.id)
    if has_placed_successor or not Cleanliness(view, service).is_clean(task):
        return False
    if spec.mode.kind.is_per_node:
        return matches(spec.constraints, node)
    return not is_bound(view, service, task.slot) or _is_home(view, service, task, node)


def _may_return(node: Node) -> bool:
    """Return whether the node is down, but has neither left nor been drained."""
    is_retired = node.status.has_left or node.spec.availability is Availability.DRAIN
    return node.status.state is NodeState.DOWN and not is_retired


def _is_home(view: View, service: Service, task: Task, node: Node) -> bool:
    """Return whether the node is the slot's home.

    If the slot may move to another node, its home has a lease, and stops the spared task by itself
    before the move.
    """
    labels = view.bound_spec(service).labels
    return home_label(*home_slot(labels, service.name, task.slot)) in node.homes


def find_successor(wanted: Sequence[Task], task: Task) -> Task | None:
    """Return the task that takes over from a wanted one if it gets a node."""
    return next((other for other in wanted if other.replaces == task.id), None)


def is_serving_unattended(view: View, task: Task) -> bool:
    """Return whether the task gets traffic although its node is down, and would not report its end."""
    node = view.node(task.node_id)
    return task.is_wanted and task.is_ready and node is not None and node.status.is_host_up


def remove_successors(view: View, service: Service, _now: Timestamp) -> Step:
    """Remove the successors of tasks whose node has returned."""
    batch = Portion()
    for _, task, successor in _list_successors(view, service):
        node = view.node(task.node_id)
        if node is None or _is_down(view, node.id):
            continue
        if not task.is_terminal and not successor.node_id:
            removal = PatchTask(id=successor.id, desired_state=TaskState.REMOVE)
            if not batch.takes([removal], Reason(Cause.NODE_RETURNED, node.hostname or node.id)):
                break
    return batch.step()


def settle_spared(view: View, service: Service) -> list[Change]:
    """Stop the tasks whose successor has just been placed, and mark those on silent hosts."""
    wanted_tasks = [task for task in view.tasks_of(service.id).values() if task.is_wanted]
    node_ids = {task.node_id for task in wanted_tasks}
    down_nodes = {node_id for node_id in node_ids if _is_down(view, node_id)}
    if not down_nodes:
        return []
    slots = roster(view, service).slots
    stops: list[Change] = []
    unreachable_marks: list[Change] = []
    for task in [task for task in wanted_tasks if task.node_id in down_nodes]:
        slot = slots.get(key_of(task)) or alone(task)
        successor = find_successor(slot.wanted, task)
        reason = node_reason(view, task.node_id)
        if successor and successor.node_id:
            stops.append(PatchTask(id=task.id, desired_state=TaskState.SHUTDOWN, reason=reason))
        elif (
            task.is_running
            and not view.nodes()[task.node_id].status.is_host_up
            and is_spared(view, service, slot.wanted, task)
        ):
            status = replace(task.status, is_unready=True, err=UNREACHABLE)
            unreachable_marks.append(PatchTask(id=task.id, status=status, reason=reason))
    return [*stops, *islice(unreachable_marks, CHANGE_TASKS)]


def _is_down(view: View, node_id: NodeID) -> bool:
    node = view.node(node_id)
    return node is not None and node.status.state is NodeState.DOWN


def _list_successors(view: View, service: Service) -> Iterator[tuple[Slot, Task, Task]]:
    """Yield the slot, the task and the successor for each wanted task that has a successor."""
    for slot in roster(view, service).slots.values():
        for task in slot.wanted[1:]:
            if successor := find_successor(slot.wanted, task):
                yield slot, task, successor
