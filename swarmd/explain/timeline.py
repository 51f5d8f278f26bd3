"""A service's deployments, and the tasks whose records are gone, read from the history.  Pure."""

from collections.abc import Container, Iterable, Iterator

import msgspec

from swarmd.model.base import docker_name
from swarmd.model.history import Event, ServiceSummary, TaskSummary
from swarmd.model.reason import Cause
from swarmd.model.sameness import in_one_order
from swarmd.model.service import UpdateState
from swarmd.model.task import TaskState
from swarmd.wire.times import rfc3339


class Deployment(msgspec.Struct, frozen=True, kw_only=True, rename=docker_name):
    """A change of what a service's tasks run, as the API returns it (docs/reference/api.md)."""

    time: str
    #: create | update | rollback
    action: str
    image: str


class PastTask(msgspec.Struct, frozen=True, kw_only=True, rename=docker_name):
    """A task that only the history knows, as the API returns it (docs/reference/api.md)."""

    id: str
    name: str
    node_id: str
    #: None if the task was created before the first of the events.
    created_at: str | None
    ended_at: str
    state: str
    error: str


def find_deployments(events: Iterable[Event]) -> Iterator[Deployment]:
    """Find the deployments among a service's events.  Scaling does not count as one."""
    for event in events:
        before = event.before
        after = event.after
        if not isinstance(after, ServiceSummary):
            continue
        if not isinstance(before, ServiceSummary):
            action = "create"
        elif in_one_order(before.spec).task_template == in_one_order(after.spec).task_template:
            continue
        else:
            action = "rollback" if after.update is UpdateState.ROLLBACK_STARTED else "update"
        yield Deployment(time=rfc3339(event.time), action=action, image=after.spec.image)


def find_past_tasks(events: Iterable[Event], stored_ids: Container[str]) -> list[PastTask]:
    """Find the tasks that end in these events, which come oldest first, and are not stored."""
    created_at_by_id: dict[str, str] = {}
    tasks: dict[str, PastTask] = {}
    for event in events:
        subject = event.subject
        if subject.id in stored_ids or subject.id in tasks:
            continue
        if event.before is None:
            created_at_by_id[subject.id] = rfc3339(event.time)
        if subject.node_id and (state := _find_final_state(event)):
            tasks[subject.id] = PastTask(
                id=subject.id,
                name=subject.name,
                node_id=subject.node_id,
                created_at=created_at_by_id.get(subject.id),
                ended_at=rfc3339(event.time),
                state=state,
                error=event.after.error if isinstance(event.after, TaskSummary) else "",
            )
    return list(tasks.values())


def _find_final_state(event: Event) -> str:
    """Return the state in which this event ended the task, or "" if it did not end it."""
    before = event.before
    after = event.after
    if isinstance(before, TaskSummary) and before.state.is_terminal:
        return ""
    if not isinstance(after, TaskSummary):
        return TaskState.SHUTDOWN
    if after.state.is_terminal:
        return after.state
    # A node that is down reports the end only when it returns.
    is_given_up = after.desired_state.rank >= TaskState.SHUTDOWN.rank
    return "lost" if is_given_up and event.reason and event.reason.cause is Cause.NODE_DOWN else ""
