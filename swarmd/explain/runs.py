"""The runs of a job and how each ended, read from the history.  Pure.

The store keeps few ended tasks, so it knows only the last runs.  An event does not name its task's
run, but a task belongs to the run that had begun last when it was created.
"""

import bisect
from collections.abc import Iterable, Sequence

import msgspec

from swarmd.model.base import docker_name
from swarmd.model.history import Event, ServiceSummary, TaskSummary
from swarmd.model.task import TaskState
from swarmd.wire.times import rfc3339

_FAILED = (TaskState.FAILED, TaskState.REJECTED, TaskState.ORPHANED)
#: A run has the first of these states that the last task of one of its slots has.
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
    #: these are of the last task that failed, or else of the last task
    task_id: str = ""
    hostname: str = ""
    error: str = ""


def beginnings(events: Iterable[Event]) -> list[Event]:
    """Those of a service's events with which a run began."""
    return [
        event
        for event in events
        if isinstance(event.after, ServiceSummary)
        and event.after.run != getattr(event.before, "run", None)
    ]


def runs(begun: Sequence[Event], of_tasks: Sequence[Event], known_from: int) -> list[Run]:
    """A run for each beginning.  All events of tasks from the number `known_from` on are given."""
    numbers = [event.number for event in begun]
    tasks: list[dict[str, Event]] = [{} for _ in begun]
    home: dict[str, dict[str, Event]] = {}
    for event in of_tasks:
        task_id = event.subject.id
        if event.before is None and (place := bisect.bisect(numbers, event.number)):
            home[task_id] = tasks[place - 1]
        has_ended = isinstance(event.before, TaskSummary) and event.before.state.is_terminal
        if task_id in home and not has_ended:
            home[task_id][task_id] = event
    found = (
        _run(began, list(own.values())) if began.number >= known_from else _bare(began, "unknown")
        for began, own in zip(begun, tasks, strict=True)
    )
    # A scheduled job starts with a run 0 that does no work.
    return [run for run in found if run.number or run.task_id]


def _bare(began: Event, state: str) -> Run:
    assert isinstance(began.after, ServiceSummary)
    number = began.after.run or 0
    at = rfc3339(began.time)
    return Run(number=number, began_at=at, principal=began.principal, state=state)


def _run(began: Event, tasks: Sequence[Event]) -> Run:
    """`tasks` has the last event of each task, in the order of their creation."""
    if not tasks:
        return _bare(began, "no tasks")
    slots = {event.subject.name: _state(event) for event in tasks}
    state = min(slots.values(), key=_STATES.index)
    failed = [event for event in tasks if _state(event) == "failed"]
    told = (failed or tasks)[-1]
    has_ended = state not in ("running", "waiting")
    return msgspec.structs.replace(
        _bare(began, state),
        ended_at=rfc3339(max(event.time for event in tasks)) if has_ended else None,
        completed=list(slots.values()).count("complete"),
        failures=len(failed),
        task_id=told.subject.id,
        hostname=told.subject.hostname,
        error=told.after.error if isinstance(told.after, TaskSummary) else "",
    )


def _state(event: Event) -> str:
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
