"""Decides when a task of a Compose project returns to the node on which its slot ran last.

A *slot* is one replica of a service.  On that node, the task gets the files that its predecessor has
written outside its volumes (`agent.inheritance`).  Those files are often a mere cache, so they never
keep a service down: if the node cannot take the task, another one does.
"""

from collections.abc import Mapping

from swarmd.dispatcher.control.restart import is_lost, may_run
from swarmd.model.deployment.project import keeps_files
from swarmd.model.sameness import is_same_container
from swarmd.model.service import Service
from swarmd.model.task import Task, TaskState
from swarmd.store.view import View

#: How Docker's error about a container that could not be started begins.
_NOT_STARTED = "starting container failed"


def find_last_runs(view: View, service: Service) -> dict[str, Task]:
    """Return the task that has its slot's files, by `Task.slot_key`.  It may still be running."""
    if not keeps_files(view.spec(service)):
        return {}
    started = [
        task for task in view.tasks_of(service.id).values() if task.running_at or _has_exited(task)
    ]
    # A task that an update has failed to replace outlasts its successor.
    started.sort(key=lambda task: (not task.is_terminal, task.observed_at, task.created_at))
    return {task.slot_key: task for task in started}


def _has_exited(task: Task) -> bool:
    return task.is_terminal and task.status.container is not None


def find_predecessor(view: View, task: Task, last_runs: Mapping[str, Task]) -> Task | None:
    """Return the task whose files a pending one would inherit, if its node is still in service."""
    last = last_runs.get(task.slot_key)
    if last is None or last.is_wanted or is_lost(view, last):
        return None
    return last if is_same_container(view.spec_of(last), view.spec_of(task)) else None


def explain_wait(view: View, predecessor: Task) -> str:
    """Return why a task that its predecessor's node refuses waits all the same, or "".

    The predecessor may still take the room or the port that the task needs.
    """
    node = view.node(predecessor.node_id)
    if node and node.is_ready and may_run(view, predecessor):
        return f"waiting for the previous task on {node.hostname or node.id} to stop"
    return ""


def may_leave(view: View, service: Service, task: Task) -> bool:
    """Return whether the slot gives its files up if its tasks keep failing on their node.

    A single replica that has worked stays while it merely crashes, as it does when its database is
    away.
    """
    stored = view.specs_of(service.id)[task.spec_version]
    if view.scaled_spec(service).replicas > 1 or stored.is_untried:
        return True
    ended = (other for other in view.tasks_of(service.id).values() if other.is_terminal)
    last = max(ended, key=lambda other: other.created_at, default=task)
    return last.state is TaskState.REJECTED or last.status.err.startswith(_NOT_STARTED)
