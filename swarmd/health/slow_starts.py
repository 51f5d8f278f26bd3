"""Finds updates that are stuck because a new task takes too long to get ready.  Pure."""

from collections.abc import Iterator

from swarmd.dispatcher.control.slots import current_tasks, key_of
from swarmd.health.deployments import update_key
from swarmd.health.problem import SLOW, Problem, Topic, called
from swarmd.model.service import Service
from swarmd.model.settings import progress_deadline
from swarmd.model.task import Task, TaskState
from swarmd.ports import Timestamp
from swarmd.store.view import View


def find_stalled_update(view: View, service: Service, now: Timestamp) -> Iterator[Problem]:
    """Report an update that keeps waiting for a task which does not get ready."""
    status = service.update_status
    if status and status.state.is_under_way and (task := _find_never_ready(view, service, now)):
        yield Problem(
            key=update_key(service.id),
            topic=Topic.DEPLOYMENT,
            title=f"the update of {service.name} is stuck",
            cause=describe_start(view, task),
            command=f"swarmd service explain {service.name}",
            since=status.started_at,
            occasion=service.seen_version,
            task_id=task.id,
        )


def _find_never_ready(view: View, service: Service, now: Timestamp) -> Task | None:
    """Return an overdue task of the current version, even if an old task serves in its place."""
    spec = view.spec(service)
    max_start_time = max(SLOW, progress_deadline(spec.labels) or 0)
    if not spec.runs_to_completion:
        for task in current_tasks(view, service):
            is_starting = task.node_id and not (task.running_at or task.is_terminal)
            is_due = is_starting and task.desired_state is TaskState.RUNNING
            # The first comparison is cheap, and spares most tasks the search that the second needs.
            if (
                is_due
                and now - (task.tried_since or task.created_at) >= max_start_time
                and now - _find_start(view, task) >= max_start_time
            ):
                return task
    return None


def _find_start(view: View, task: Task) -> Timestamp:
    """Return when the slot first tried this version, not counting the wait for the old task."""
    stops = (
        old.observed_at
        for old in view.tasks_of(task.service_id).values()
        if key_of(old) == key_of(task) and old.running_at and old.is_terminal
    )
    return max(task.tried_since or task.created_at, max(stops, default=0))


def describe_start(view: View, task: Task) -> str:
    """Describe a slow start, as in "web.1 on node2 is still starting: not ready: status 503"."""
    why = f": {task.status.err}" if task.status.err else ""
    return f"{called(view, task)} is still {task.state.value}{why}"
