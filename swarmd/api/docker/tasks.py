"""`/tasks`: lists and inspects tasks, and records in the history who opens a terminal in one."""

from collections.abc import Iterable, Iterator, Mapping, Sequence

from swarmd.api import respond
from swarmd.api.access.ownership import sees, visible_id
from swarmd.api.cluster import Call, CallHandler
from swarmd.api.listing import encoded_list
from swarmd.api.message import Response
from swarmd.api.read import Filters, read_filters
from swarmd.api.routes import Scope
from swarmd.dispatcher.control.slots import Cleanliness
from swarmd.errors import ConflictError
from swarmd.model.ids import ServiceID
from swarmd.model.reason import Cause, Reason
from swarmd.model.task import Task, TaskState
from swarmd.model.user import Rights
from swarmd.ports import Timestamp
from swarmd.store.entry import Change, PatchTask
from swarmd.store.find import find_node, find_task
from swarmd.store.view import View
from swarmd.wire.filters import TASK_KEYS, check_task_filters, task_matches, wants_up_to_date
from swarmd.wire.task import TaskEncoder


async def inspect(call: Call) -> Response:
    """One task, by id or prefix of it."""
    view = call.view
    task = find_task(view, call.request.params["id"])
    return respond.encoded(TaskEncoder(view.networks()).encode(task, view.spec_of(task)))


async def list_(call: Call) -> Response:
    """List the tasks that match the filters, including those of removed services."""
    filters = read_filters(call.request, TASK_KEYS)
    check_task_filters(filters)
    return await encoded_list(_encode_matching(call.view, call.rights, filters))


async def record_terminal(call: Call) -> Response:
    """Record in the history that the caller opens a terminal in a task (204)."""

    def decide(view: View, _now: Timestamp) -> Sequence[Change]:
        task = find_task(view, call.request.params["id"])
        if task.state is not TaskState.RUNNING:
            raise ConflictError(f"task {task.id} is not running")
        return [PatchTask(id=task.id, reason=Reason(Cause.TERMINAL))]

    await call.write(decide)
    return respond.empty(204)


HANDLERS: Mapping[str, CallHandler] = {
    "task_list": list_,
    "task_inspect": inspect,
    "task_terminal": record_terminal,
}


def _encode_matching(view: View, rights: Rights, filters: Filters) -> Iterator[bytes | None]:
    encoder = TaskEncoder(view.networks())
    up_to_date = _UpToDateFilter(view) if wants_up_to_date(filters) else None
    for task in _candidates(view, rights, filters):
        spec = view.spec_of(task)
        is_shown = sees(rights, "service", spec) and task_matches(task, spec, filters)
        if is_shown and (up_to_date is None or up_to_date.shows(task)):
            yield encoder.encode(task, spec)
        else:
            yield None


def _candidates(view: View, rights: Rights, filters: Filters) -> Iterator[Task]:
    """Tasks of the named services and nodes; raises NotFoundError if one of them is unknown."""
    services = [
        visible_id(view, rights, Scope.SERVICE, reference)
        for reference in filters.get("service", ())
    ]
    nodes = {find_node(view, reference).id for reference in filters.get("node", ())}
    task_groups: Iterable[Iterable[Task]]
    if services:
        task_groups = [view.tasks_of(service_id).values() for service_id in dict.fromkeys(services)]
    elif nodes:
        task_groups = [view.tasks_on(node_id).values() for node_id in sorted(nodes)]
    else:
        task_groups = [view.tasks()]
    for task_group in task_groups:
        for task in task_group:
            if not nodes or task.node_id in nodes:
                yield task


class _UpToDateFilter:
    """Which tasks are as their services' specs say; each service's specs are compared once."""

    def __init__(self, view: View) -> None:
        self._view = view
        self._by_service: dict[ServiceID, Cleanliness] = {}

    def shows(self, task: Task) -> bool:
        service = self._view.service(task.service_id)
        if service is None:
            return False
        if service.id not in self._by_service:
            self._by_service[service.id] = Cleanliness(self._view, service)
        return self._by_service[service.id].is_clean(task)
