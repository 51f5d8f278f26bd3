"""Reads from the cluster's history the runs of a job, and how each run ended.

The store keeps few ended tasks, so the store alone knows only the last runs.  A history event does
not say which run its task belongs to.  A task therefore counts for the last run that had begun when
the task was created.  This module does no I/O.
"""

import bisect
from collections.abc import Iterable, Sequence

import msgspec

from swarmd.model.base import docker_name
from swarmd.model.history import Event, ServiceSummary, TaskSummary
from swarmd.model.task import TaskState
from swarmd.wire.times import rfc3339

_FAILED = (TaskState.FAILED, TaskState.REJECTED, TaskState.ORPHANED)
#: A run's state is the first of these that any of its slots is in, judged by the slot's last task.
_STATES = ("running", "waiting", "failed", "stopped", "complete")


class Run(msgspec.Struct, frozen=True, kw_only=True, rename=docker_name):
    """A run as the API returns it (docs/reference/api.md)."""

    number: int
    began_at: str
    principal: str
    state: str
    ended_at: str | None = None
    completed: int = 0
    failures: int = 0
    #: The last task that failed, or else the last task.  `hostname` and `error` describe it too.
    task_id: str = ""
    hostname: str = ""
    error: str = ""


def beginnings(events: Iterable[Event]) -> list[Event]:
    """Return those of a service's events with which a run began."""
    return [
        event
        for event in events
        if isinstance(event.after, ServiceSummary)
        and event.after.run != getattr(event.before, "run", None)
    ]


def runs(begun: Sequence[Event], of_tasks: Sequence[Event], known_from: int) -> list[Run]:
    """Return a run for each event in `begun`.

    `of_tasks` has all task events from the number `known_from` on.  Earlier runs get the state
    "unknown".
    """
    start_numbers = [event.number for event in begun]
    # For each run, the last event of each of its tasks, by the task's id.
    last_events_by_run: list[dict[str, Event]] = [{} for _ in begun]
    run_of_task: dict[str, dict[str, Event]] = {}
    for event in of_tasks:
        task_id = event.subject.id
        if event.before is None and (begun_count := bisect.bisect(start_numbers, event.number)):
            run_of_task[task_id] = last_events_by_run[begun_count - 1]
        has_ended = isinstance(event.before, TaskSummary) and event.before.state.is_terminal
        if task_id in run_of_task and not has_ended:
            run_of_task[task_id][task_id] = event
    all_runs = (
        _summarize_run(began, list(last_events.values()))
        if began.number >= known_from
        else _make_empty_run(began, "unknown")
        for began, last_events in zip(begun, last_events_by_run, strict=True)
    )
    # A scheduled job starts with a run 0 that does no work.
    return [run for run in all_runs if run.number or run.task_id]


def _make_empty_run(began: Event, state: str) -> Run:
    assert isinstance(began.after, ServiceSummary)
    number = began.after.run or 0
    at = rfc3339(began.time)
    return Run(number=number, began_at=at, principal=began.principal, state=state)


def _summarize_run(began: Event, tasks: Sequence[Event]) -> Run:
    """Summarize a run.  `tasks` has the last event of each task, in the order of creation."""
    if not tasks:
        return _make_empty_run(began, "no tasks")
    state_by_slot = {event.subject.name: _task_state(event) for event in tasks}
    state = min(state_by_slot.values(), key=_STATES.index)
    failed = [event for event in tasks if _task_state(event) == "failed"]
    shown_event = (failed or tasks)[-1]
    has_ended = state not in ("running", "waiting")
    return msgspec.structs.replace(
        _make_empty_run(began, state),
        ended_at=rfc3339(max(event.time for event in tasks)) if has_ended else None,
        completed=list(state_by_slot.values()).count("complete"),
        failures=len(failed),
        task_id=shown_event.subject.id,
        hostname=shown_event.subject.hostname,
        error=shown_event.after.error if isinstance(shown_event.after, TaskSummary) else "",
    )


def _task_state(event: Event) -> str:
    task = event.after
    if not isinstance(task, TaskSummary):
        return "stopped"
    if task.state in _FAILED:
        return "failed"
    if task.state is TaskState.COMPLETE:
        return "complete"
    if task.state.is_terminal or task.desired_state.rank >= TaskState.SHUTDOWN.rank:
        return "stopped"
    return "running" if task.state is TaskState.RUNNING else "waiting"
