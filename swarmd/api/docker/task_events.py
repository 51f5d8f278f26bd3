"""Turns the changes of tasks into events.  This runs only while a caller asks for them.

Every role that may list a task sees all attributes of the task's events.  The attributes therefore
include no error text, which could quote a command.
"""

from collections.abc import Iterator, Sequence

from swarmd.api.access.ownership import stack_of
from swarmd.model.spec import ServiceSpec
from swarmd.model.task import Task, task_name
from swarmd.store.apply import Touched
from swarmd.store.entry import Kind
from swarmd.store.view import View
from swarmd.wire.events import TASK, Event

#: A task with its spec.  The spec is kept here because the store may drop it with its last task.
type _TaskWithSpec = tuple[Task, ServiceSpec]


class TaskEvents:
    """Compares tasks with their records as last seen."""

    def __init__(self, view: View) -> None:
        self._last_seen: dict[str, _TaskWithSpec] = {
            task.id: (task, view.spec_of(task)) for task in view.tasks()
        }

    def advance(self, view: View, touched: Sequence[Touched] | None) -> list[Event]:
        """The events of one batch of changes; None means that any task may have changed."""
        if touched is None:
            task_ids = [*self._last_seen, *(task.id for task in view.tasks())]
        else:
            task_ids = [change.id for change in touched if change.kind is Kind.TASK]
        return [event for key in dict.fromkeys(task_ids) for event in self._compare(view, key)]

    def _compare(self, view: View, task_id: str) -> Iterator[Event]:
        before = self._last_seen.pop(task_id, None)
        task = view.task(task_id)
        if task is None:
            if before:
                yield _make_event(view, "remove", before, {})
            return
        after = (task, view.spec_of(task))
        self._last_seen[task_id] = after
        if before is None:
            yield _make_event(view, "create", after, {})
            return
        old_task, _ = before
        old = _describe_state(old_task)
        new = _describe_state(task)
        changes = {
            f"{key}.{age}": values[key]
            for key in new
            if old[key] != new[key]
            for age, values in (("old", old), ("new", new))
        }
        if changes:
            yield _make_event(view, "update", after, changes)


def _describe_state(task: Task) -> dict[str, str]:
    return {
        "state": task.state.value,
        "desiredstate": task.shown_desired_state.value,
        "ready": "true" if task.is_ready else "false",
    }


def _make_event(
    view: View, action: str, task_with_spec: _TaskWithSpec, changes: dict[str, str]
) -> Event:
    task, spec = task_with_spec
    node = view.node(task.node_id)
    container = task.status.container
    attributes = {
        "name": task_name(task, spec.name),
        "service.id": task.service_id,
        "service.name": spec.name,
        "node.id": task.node_id,
        "node.name": node.hostname if node else "",
        "stack": stack_of(spec),
        "exitCode": str(container.exit_code) if container and task.is_terminal else "",
        **_describe_state(task),
        **changes,
    }
    return Event(
        kind=TASK,
        action=action,
        id=task.id,
        attributes={key: value for key, value in attributes.items() if value},
        time=view.time,
        stack=stack_of(spec),
    )
