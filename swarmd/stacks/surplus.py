"""Finds the containers that a deployment has yet to stop, and that no new task replaces.

They are left over after a service was scaled down or removed, or an update was taken back.  This
module does no I/O.
"""

from collections.abc import Sequence

from swarmd.dispatcher.control.restart import may_run
from swarmd.dispatcher.control.slots import Cleanliness, key_of
from swarmd.model.names import NAMESPACE_LABEL
from swarmd.model.service import Service
from swarmd.model.task import Task
from swarmd.store.view import View


def list_stopping_services(view: View, stack: str) -> list[str]:
    """Return the names of the stack's services with surplus containers, even removed services."""
    names = set()
    for service_id, tasks in view.services_with_tasks().items():
        service = view.service(service_id)
        first = next(iter(tasks.values()), None)
        if service:
            spec = view.spec(service)
        elif first:
            spec = view.spec_of(first)
        else:
            continue
        if spec.labels.get(NAMESPACE_LABEL) == stack:
            placed = [task for task in tasks.values() if may_run(view, task)]
            if placed and (service is None or _has_surplus(view, service, placed)):
                names.add(spec.name)
    return sorted(names)


def _has_surplus(view: View, service: Service, placed: Sequence[Task]) -> bool:
    if service.job:
        return False
    if _has_abandoned_task(view, service, placed):
        return True
    wanted_slots = {key_of(task) for task in view.tasks_of(service.id).values() if task.is_wanted}
    slot_count = view.scaled_spec(service).slots
    is_scale_down_pending = slot_count is not None and len(wanted_slots) > slot_count
    return is_scale_down_pending or not wanted_slots.issuperset(map(key_of, placed))


def _has_abandoned_task(view: View, service: Service, placed: Sequence[Task]) -> bool:
    """Whether a slot still has the new task of an aborted update beside its old task."""
    if service.update_status is not None:
        return False
    wanted_tasks = [task for task in placed if task.is_wanted]
    cleanliness = Cleanliness(view, service)
    up_to_date_slots = {key_of(task) for task in wanted_tasks if cleanliness.is_clean(task)}
    return any(
        key_of(task) in up_to_date_slots and not cleanliness.is_clean(task) for task in wanted_tasks
    )
