"""Tells a server that has stopped from a one-shot command that has done its work.

A *server* is meant to keep running, and a *one-shot* is meant to exit.  A Compose file need not say
which of the two a service is, and both may exit with 0.  A *slot* is one replica of a service.
"""

from swarmd.defaults import UPDATE_MONITOR
from swarmd.dispatcher.control.restart import is_given_up, is_lost
from swarmd.dispatcher.control.slots import roster
from swarmd.dispatcher.scheduler.readiness import may_finish
from swarmd.model.routing.routes import is_in_mesh
from swarmd.model.service import Service
from swarmd.model.settings import ONE_SHOT
from swarmd.model.spec import SECOND, ContainerSpec, ServiceSpec
from swarmd.model.task import Task, TaskState
from swarmd.ports import Timestamp
from swarmd.store.view import View

#: A command that ran for longer counts as a server, unless the service is declared a one-shot.
_MAX_ONE_SHOT_TIME = 300 * SECOND


def find_stopped_servers(view: View, service: Service, now: Timestamp) -> list[Task]:
    """Return the last task of each slot that should be running, but will not be started again."""
    spec = view.scaled_spec(service)
    if spec.runs_to_completion or spec.slots == 0:
        return []
    slots = roster(view, service).slots.values()
    return [
        task
        for task in (slot.newest for slot in slots if is_given_up(view, service, slot, now))
        if task.desired_state is not TaskState.REMOVE and (task.slot or not is_lost(view, task))
        if task.state is not TaskState.COMPLETE or _was_server(view, service, task)
    ]


def is_declared_server(spec: ServiceSpec) -> bool:
    """Whether the spec has a port, a route or a health check, or says that it is no one-shot."""
    container = spec.task_template.container_spec or ContainerSpec()
    is_checked = container.healthcheck is not None and container.healthcheck.test != ("NONE",)
    return bool(is_checked or spec.ports or is_in_mesh(spec) or spec.labels.get(ONE_SHOT) == "no")


def _was_server(view: View, service: Service, task: Task) -> bool:
    spec = view.spec(service)
    if spec.labels.get(ONE_SHOT) == "no":
        return True
    if not task.running_at or may_finish(view, service):
        return False
    if is_declared_server(spec):
        return True
    container = spec.task_template.container_spec or ContainerSpec()
    has_own_command = container.command or container.args
    return not task.ended_within(_MAX_ONE_SHOT_TIME if has_own_command else UPDATE_MONITOR)
