"""Fails an update whose new task stays unhealthy while no other task serves.

The task's own start deadline is long, because missing it kills the task.  The wait in this module
only fails the deployment.  It applies only if an automatic rollback is possible, and would end the
outage.  This module does no I/O.
"""

from swarmd.dispatcher.control.rollback import judge_rollback
from swarmd.dispatcher.control.slots import current_tasks
from swarmd.dispatcher.control.versions import last_good
from swarmd.dispatcher.scheduler.readiness import is_up
from swarmd.lib.golang import duration_text
from swarmd.model.deployment.rollout import AUTO_ROLLBACK, HEALTH_WAIT
from swarmd.model.service import Failure, Service
from swarmd.model.settings import value
from swarmd.model.spec import SECOND
from swarmd.model.task import NOT_READY, Task, TaskState
from swarmd.ports import Timestamp
from swarmd.store.view import View

#: A new task may always take this many times as long as the last successful start.
_SLOWDOWN_FACTOR = 2


def find_unhealthy_update(view: View, service: Service, now: Timestamp) -> Failure | None:
    """Return a failure if a new task is still unhealthy after the wait, and no task serves."""
    wait: int | None = value(view.spec(service).labels, HEALTH_WAIT)
    if not (wait and _can_roll_back(view, service)):
        return None
    started = [task for task in view.tasks_of(service.id).values() if task.running_at]
    if any(task.is_wanted and task.is_ready for task in started):
        return None
    if last_started := max(started, key=lambda task: task.running_at, default=None):
        start_duration = last_started.running_at - max(
            last_started.created_at, last_started.not_before
        )
        allowed_s = _SLOWDOWN_FACTOR * start_duration // SECOND
        wait = max(wait, allowed_s * SECOND)
    for task in current_tasks(view, service):
        is_failing = task.state is TaskState.STARTING and task.status.err and is_up(view, task)
        if is_failing and task.observed_at + wait <= now:
            cause = f"its new task was not healthy within {duration_text(wait)} ({HEALTH_WAIT})"
            return Failure(cause=cause + _describe_check(task), task_id=task.id)
    return None


def _can_roll_back(view: View, service: Service) -> bool:
    current = view.current(service)
    good = last_good(view, service)
    if good is None or not current.is_untried or current.spec.runs_to_completion:
        return False
    if not value(current.spec.labels, AUTO_ROLLBACK):
        return False
    return not judge_rollback(view, service, [good], is_guarded=True).objection


def _describe_check(task: Task) -> str:
    """The cause of a failed probe, or else the output of the health check."""
    status = task.status
    if status.err.startswith(NOT_READY):
        return f"; it is {status.err}"
    return status.full_error.removeprefix(status.err)
