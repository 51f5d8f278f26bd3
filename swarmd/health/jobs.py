"""Finds jobs and one-shot services that have failed, and schedules that missed a run.  Pure.

`Undecided` means that a run is under way, so it is too early both for an alarm and for an
all-clear.  `base` is the job's general problem, which is copied and made specific.
"""

from collections.abc import Iterator

from msgspec.structs import replace

from swarmd.dispatcher.control.jobs import LATE
from swarmd.dispatcher.control.slots import current_tasks, key_of
from swarmd.health.problem import (
    CERTAIN,
    MINUTE,
    Finding,
    Problem,
    Topic,
    Undecided,
    called,
    logs_command,
)
from swarmd.health.services import Examiner, service_key
from swarmd.model.receiver import Severity
from swarmd.model.scheduling.schedule import schedule_of
from swarmd.model.service import Service
from swarmd.model.task import Task, TaskState, ending
from swarmd.ports import Timestamp
from swarmd.store.view import View


def findings(view: View, service: Service, examiner: Examiner, now: Timestamp) -> Iterator[Finding]:
    """Yield the finding about a job.  A failure lasts until a later attempt or run completes."""
    tasks = _list_last_run_tasks(view, service)
    completed_slots = {key_of(task) for task in tasks if task.state is TaskState.COMPLETE}
    unfinished = [task for task in tasks if key_of(task) not in completed_slots]
    active_slots = {key_of(task) for task in unfinished if task.is_wanted}
    base = Problem(
        key=service_key(service.id),
        topic=Topic.JOB,
        title=f"the job {service.name} cannot start",
        command=f"swarmd service explain {service.name}",
    )
    if failed := [task for task in unfinished if task.has_failed or task.is_overdue]:
        last_failed = max(
            failed, key=lambda task: (key_of(task) not in active_slots, task.created_at)
        )
        is_retried = key_of(last_failed) in active_slots
        has_log = last_failed.state is not TaskState.REJECTED
        yield replace(
            base,
            severity=Severity.CRITICAL,
            title=f"the job {service.name} failed",
            cause=f"{called(view, last_failed)} {ending(last_failed)}"
            + ("; it is tried again" if is_retried else ""),
            command=logs_command(last_failed) if has_log else base.command,
            since=min(task.observed_at for task in failed),
            grace=2 * MINUTE if is_retried else CERTAIN,
            task_id=last_failed.id,
        )
    elif problem := examiner.waiting(service, base) or _find_missed_run(view, service, base, now):
        yield problem
    elif active_slots or (service.job and not tasks):  # a run begins before it has tasks
        yield Undecided(base.key)


def _list_last_run_tasks(view: View, service: Service) -> list[Task]:
    """Return the tasks of the last run, even if the job's spec has changed since."""
    if service.job is None:
        return current_tasks(view, service)
    tasks = view.tasks_of(service.id).values()
    return [task for task in tasks if task.job_iteration == service.job.iteration]


def _find_missed_run(view: View, service: Service, base: Problem, now: Timestamp) -> Problem | None:
    schedule = schedule_of(view.spec(service).labels)
    job = service.job
    if schedule is None or job is None:
        return None
    due = schedule.next_after(max(job.started_at, job.rescheduled_at))
    if due is None or now <= due + LATE:
        return None
    is_busy = any(task.is_wanted for task in view.tasks_of(service.id).values())
    why = "the run before has not ended" if is_busy else "the swarm could not start it in time"
    return replace(
        base,
        title=f"the job {service.name} missed a run",
        cause=f"it was due at {schedule.told(due)}, and {why}",
        command=f"swarmd service {'ps' if is_busy else 'run'} {service.name}",
        since=due,
    )
