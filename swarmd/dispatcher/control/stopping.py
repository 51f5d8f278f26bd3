"""Stops, starts and restarts a service on a user's order.

The spec does not change, so the replicas, the autoscaler's target and the rollback target are kept.
Stopped tasks remain in the history of their slot (their replica), with their logs.
"""

from msgspec.structs import replace

from swarmd.dispatcher.control.global_services import takes_updates
from swarmd.dispatcher.control.restart import blocker
from swarmd.dispatcher.control.slots import Cleanliness, Slot, in_version, new_task, slots_of
from swarmd.dispatcher.control.step import NOTHING, Portion, Step
from swarmd.dispatcher.control.versions import slot_version
from swarmd.model.ids import NO_NODE
from swarmd.model.reason import Cause, Reason
from swarmd.model.service import Order, Service
from swarmd.model.settings import is_one_off
from swarmd.model.task import TaskState
from swarmd.ports import Timestamp
from swarmd.store.entry import Change, PatchTask, PutService, PutTask
from swarmd.store.view import View

_STOPPED = Reason(Cause.STOPPED)
_STARTED = Reason(Cause.STARTED)


def stop_tasks(view: View, service: Service, _now: Timestamp) -> Step:
    """Shut down all tasks of the service.  An order to restart then becomes an order to start."""
    if service.order not in (Order.STOP, Order.RESTART):
        return NOTHING
    batch = Portion()
    for task in view.tasks_of(service.id).values():
        change = PatchTask(id=task.id, desired_state=TaskState.SHUTDOWN)
        if task.is_wanted and not batch.takes([change], _STOPPED):
            return batch.step()
    if service.order is Order.RESTART:
        batch.takes([PutService(record=replace(service, order=Order.START))], _STOPPED)
    return batch.step()


def start_tasks(view: View, service: Service, now: Timestamp) -> Step:
    """Give each idle slot a task, whatever the restart policy says.

    A job's tasks are created by `jobs` instead.
    """
    batch = Portion()
    if service.job is None:
        for slot in slots_of(view, service).values():
            changes = _start_slot(view, service, slot, now)
            if changes and not batch.takes(changes, _STARTED):
                return batch.step()
    status = service.update_status
    if status and status.state.is_under_way:  # the stop does not count towards its deadline
        status = replace(status, resumed_at=now)
    batch.takes([PutService(record=replace(service, order=None, update_status=status))], _STARTED)
    return batch.step()


def _start_slot(view: View, service: Service, slot: Slot, now: Timestamp) -> list[Change]:
    spec = view.spec(service)
    last_task = slot.newest
    if is_one_off(spec.labels):
        held_tasks = (task for task in slot.wanted if task.desired_state is TaskState.READY)
        return [PatchTask(id=task.id, desired_state=TaskState.RUNNING) for task in held_tasks]
    is_update = service.order is Order.RESUME
    if slot.wanted or (is_update and last_task.state is TaskState.COMPLETE):
        return []
    if not last_task.slot:
        node = view.node(last_task.node_id)
        if node is None or not takes_updates(spec, node):
            return []
    predecessor = blocker(view, last_task)
    node_id = NO_NODE if last_task.slot else last_task.node_id
    task = new_task(
        view, service, now, slot=last_task.slot, node_id=node_id, is_held=bool(predecessor)
    )
    if not Cleanliness(view, service).is_clean(last_task):
        task = in_version(view, task, slot_version(view, service, None if is_update else last_task))
    return [PutTask(record=replace(task, replaces=predecessor))]
