"""Drain: the tasks of a replicated service leave a node without a gap, as far as the service allows.

With start-first, the replacement runs elsewhere before the old task is stopped.  Otherwise
`swarmd.min-running` tasks keep running; without that label, one of several does.  So two replicas
on one node do not stop together.

A task that fits on no other node is still stopped, as in Docker, unless the label forbids it.  Then
the task stays, and its pending replacement shows the reason.

This pass also finishes the moves that `rebalance` starts.
"""

import msgspec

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


class _Least(msgspec.Struct, frozen=True):
    """How many slots of a service run on."""

    count: int
    #: set by the service's label, not by default
    is_demanded: bool


def drain(view: View, service: Service, now: Timestamp) -> Step:
    """Begin, carry on and finish the moves of tasks that run on draining nodes."""
    listed = roster(view, service)
    slots = [
        alone(task)
        for node_id, tasks in listed.quiet.items()
        if is_draining(view, node_id)
        for task in tasks
        if is_leaving(view, service, (task,), task)
    ]
    slots += [slot for slot in listed.slots.values() if _is_moving(view, service, slot)]
    if not slots:
        return NOTHING
    spec = view.scaled_spec(service)
    least = _least(spec, listed)
    order = update_config(spec, is_rollback=False).order
    starts_first = order is UpdateOrder.START_FIRST or 0 < spec.replicas <= least.count
    running = running_count(listed)
    portion = Portion()
    for slot in sorted(slots, key=in_order):
        old = slot.wanted[-1]
        reason = node_reason(view, old.node_id)
        if old.is_running and not is_lost(view, old):
            changes, reason = _optional_move(view, slot)
        elif len(slot.wanted) > 1:
            changes = _finished(slot, least)
        else:
            new = replacement(view, service, slot.wanted[0], now, is_first=starts_first)
            if new and not starts_first and running <= least.count:
                continue
            running -= not (new and starts_first)
            changes = new if new and starts_first else [*_stop(slot), *new]
        if not portion.takes(changes, reason):
            break
    return portion.step()


def _least(spec: ServiceSpec, listed: Roster) -> _Least:
    demanded = min_running(spec.labels, spec.replicas)
    if demanded is not None:
        return _Least(demanded, is_demanded=True)
    wanted = (task for slot in listed.slots.values() for task in slot.wanted)
    is_in_vain = any(map(_is_homeless, wanted))
    return _Least(0 if is_in_vain or spec.replicas < 2 else 1, is_demanded=False)


def _is_moving(view: View, service: Service, slot: Slot) -> bool:
    """The next task is there already, or the old one is alone and to be followed."""
    if not (slot.wanted and have_one_spec(view, service, slot.wanted)):
        return False
    if any(find_successor(slot.wanted, task) for task in slot.wanted):
        return False
    return len(slot.wanted) > 1 or is_leaving(view, service, slot.wanted, slot.wanted[0])


def _optional_move(view: View, slot: Slot) -> tuple[list[Change], Reason]:
    """The old task may stay on its node, so it does if the new one cannot run."""
    new = slot.wanted[0]
    if new.is_terminal or is_lost(view, new) or _is_homeless(new):
        return _stop(slot, excluding=slot.wanted[-1]), Reason(Cause.MOVE_FAILED)
    changes = _stop(slot, excluding=new) if new.is_ready else []
    return changes, node_reason(view, new.node_id, Cause.REBALANCED)


def _finished(slot: Slot, least: _Least) -> list[Change]:
    """The old tasks go once the new one runs, or if it cannot and nobody insists."""
    new = slot.wanted[0]
    if new.is_ready or (_is_homeless(new) and not least.is_demanded):
        return _stop(slot, excluding=new)
    return []


def _stop(slot: Slot, excluding: Task | None = None) -> list[Change]:
    return [
        PatchTask(id=task.id, desired_state=TaskState.SHUTDOWN)
        for task in slot.wanted
        if task is not excluding
    ]


def _is_homeless(task: Task) -> bool:
    """No node takes it, and it says why."""
    return task.status.state in UNPLACED_STATES and bool(task.status.err)
