"""Moves a replicated service's tasks off a draining node, without a gap if the service allows.

With start-first, the replacement runs elsewhere before the old task is stopped.  Otherwise at least
`swarmd.min-running` tasks keep running.  Without that label, a service with several replicas keeps
one running, so two replicas on one node do not stop together.

A task that fits on no other node is still stopped, as in Docker, unless the label forbids it.  Then
the task stays, and its pending replacement shows the reason.

A task with data stays until the move of that data stops it (`data_moves`).

This pass also finishes the moves that `rebalance` starts.

A *slot* is one replica, and its *wanted* tasks are those meant to run.  A *quiet* slot is in a
steady state with a single wanted task, from which `alone` builds its `Slot` (see `slots`).
"""

import msgspec

from swarmd.dispatcher.control.data_moves import awaits_move
from swarmd.dispatcher.control.reasons import node_reason
from swarmd.dispatcher.control.restart import (
    have_one_spec,
    is_draining,
    is_leaving,
    is_lost,
    replacement,
)
from swarmd.dispatcher.control.slots import Roster, Slot, alone, in_order, roster, running_count
from swarmd.dispatcher.control.spared import find_successor
from swarmd.dispatcher.control.step import NOTHING, Portion, Step, update_config
from swarmd.model.reason import Cause, Reason
from swarmd.model.service import Service
from swarmd.model.settings import min_running
from swarmd.model.spec import ServiceSpec, UpdateOrder
from swarmd.model.task import UNPLACED_STATES, Task, TaskState
from swarmd.ports import Timestamp
from swarmd.store.entry import Change, PatchTask
from swarmd.store.view import View


class _MinRunning(msgspec.Struct, frozen=True):
    """How many slots of a service must keep running."""

    count: int
    #: set by the service's label, not by default
    is_explicit: bool


def drain(view: View, service: Service, now: Timestamp) -> Step:
    """Start, continue and finish the moves of tasks that run on draining nodes."""
    service_roster = roster(view, service)
    slots = [
        alone(task)
        for node_id, tasks in service_roster.quiet.items()
        if is_draining(view, node_id)
        for task in tasks
        if is_leaving(view, service, (task,), task)
    ]
    slots += [slot for slot in service_roster.slots.values() if _is_moving(view, service, slot)]
    slots = [slot for slot in slots if not awaits_move(view, service, slot.wanted[-1])]
    if not slots:
        return NOTHING
    spec = view.scaled_spec(service)
    minimum = _get_min_running(spec, service_roster)
    order = update_config(spec, is_rollback=False).order
    starts_first = order is UpdateOrder.START_FIRST or 0 < spec.replicas <= minimum.count
    running_slots = running_count(service_roster)
    batch = Portion()
    for slot in sorted(slots, key=in_order):
        old_task = slot.wanted[-1]
        reason = node_reason(view, old_task.node_id)
        if old_task.is_running and not is_lost(
            view, old_task
        ):  # its node is fine, as in a rebalancing
            changes, reason = _finish_optional_move(view, slot)
        elif len(slot.wanted) > 1:
            changes = _finish_forced_move(slot, minimum)
        else:
            new_task_changes = replacement(
                view, service, slot.wanted[0], now, is_first=starts_first
            )
            if new_task_changes and not starts_first and running_slots <= minimum.count:
                continue
            if new_task_changes and starts_first:
                changes = new_task_changes
            else:
                running_slots -= 1
                changes = [*_stop(slot), *new_task_changes]
        if not batch.takes(changes, reason):
            break
    return batch.step()


def _get_min_running(spec: ServiceSpec, service_roster: Roster) -> _MinRunning:
    """Return how many slots must keep running.

    The service's label decides.  Without it the minimum is 1, or 0 if the service has a single
    replica or an unschedulable task.
    """
    configured = min_running(spec.labels, spec.replicas)
    if configured is not None:
        return _MinRunning(configured, is_explicit=True)
    wanted_tasks = (task for slot in service_roster.slots.values() for task in slot.wanted)
    has_unschedulable = any(map(_is_unschedulable, wanted_tasks))
    return _MinRunning(0 if has_unschedulable or spec.replicas < 2 else 1, is_explicit=False)


def _is_moving(view: View, service: Service, slot: Slot) -> bool:
    """Return whether the slot already has a replacement, or its only task must leave its node."""
    if not (slot.wanted and have_one_spec(view, service, slot.wanted)):
        return False
    if any(find_successor(slot.wanted, task) for task in slot.wanted):
        return False
    return len(slot.wanted) > 1 or is_leaving(view, service, slot.wanted, slot.wanted[0])


def _finish_optional_move(view: View, slot: Slot) -> tuple[list[Change], Reason]:
    """Stop the old task once the new task is ready, or stop the new task if it cannot run."""
    successor = slot.wanted[0]
    if successor.is_terminal or is_lost(view, successor) or _is_unschedulable(successor):
        return _stop(slot, excluding=slot.wanted[-1]), Reason(Cause.MOVE_FAILED)
    changes = _stop(slot, excluding=successor) if successor.is_ready else []
    return changes, node_reason(view, successor.node_id, Cause.REBALANCED)


def _finish_forced_move(slot: Slot, minimum: _MinRunning) -> list[Change]:
    """Stop the old tasks once the new one is ready.

    They are also stopped if the new one is unschedulable, unless the service's label forbids that.
    """
    successor = slot.wanted[0]
    if successor.is_ready or (_is_unschedulable(successor) and not minimum.is_explicit):
        return _stop(slot, excluding=successor)
    return []


def _stop(slot: Slot, excluding: Task | None = None) -> list[Change]:
    return [
        PatchTask(id=task.id, desired_state=TaskState.SHUTDOWN)
        for task in slot.wanted
        if task is not excluding
    ]


def _is_unschedulable(task: Task) -> bool:
    """Return whether the task has no node, and an error that says why."""
    return task.status.state in UNPLACED_STATES and bool(task.status.err)
