"""Explains the state of a service or a task, and why it does not run.

The routes are `GET /swarmd/services/{id}/explain` and `GET /swarmd/tasks/{id}/explain`.
"""

from collections.abc import Iterator, Mapping

import msgspec

from swarmd.api import respond
from swarmd.api.cluster import Call, CallHandler
from swarmd.api.extensions.history import newest
from swarmd.api.message import Response
from swarmd.dispatcher.scheduler.lost_data import describe_loss
from swarmd.dispatcher.scheduler.stateful import slot_of
from swarmd.explain.history import EventQuery
from swarmd.explain.service import explain, with_next_run
from swarmd.explain.task import explain_task
from swarmd.health.failovers import describe_failovers
from swarmd.health.mirrors import describe_mirrors
from swarmd.health.pools import describe_full_pools
from swarmd.health.stranded import assess_slots
from swarmd.model.service import Service
from swarmd.model.settings import home_label, is_sticky
from swarmd.ports import Timestamp
from swarmd.routes.table import addresses
from swarmd.store.data_location import is_lost
from swarmd.store.entry import Kind
from swarmd.store.find import find_named_task, find_service
from swarmd.store.homes import homes_of
from swarmd.store.recording import subject_of
from swarmd.store.view import View
from swarmd.volumes.status import data_lines

#: How many events of a slot are shown. That covers about ten tasks.
_MAX_EVENTS = 40


async def service(call: Call) -> Response:
    """Explain a service, given by id, name or id prefix."""
    now = await call.time()
    view = call.view
    record = find_service(view, call.request.params["id"])
    explanation = explain(view, record, now)
    if record.job is not None:
        explanation = with_next_run(explanation, view.bound_spec(record).labels, now)
    data = (
        *describe_full_pools(view, record),
        *describe_mirrors(view, record, now),
        *describe_failovers(view, record, now),
        *_describe_lost_data(view, record, now),
        *data_lines(view, record.name, now),
    )
    routes = addresses(view, record)
    return respond.json(msgspec.structs.replace(explanation, data=data, routes=routes))


def _describe_lost_data(view: View, record: Service, now: Timestamp) -> Iterator[str]:
    if not is_sticky(view.bound_spec(record).labels):
        return
    tasks = view.tasks_of(record.id).values()
    for slot in sorted({slot_of(view, task) for task in tasks if task.is_wanted}):
        if loss := view.losses().get(home_label(*slot)):
            yield describe_loss(view, loss, now)
        elif is_lost(view, slot):
            home = homes_of(view, home_label(*slot))[0]
            yield f"{home.hostname} is down, and {assess_slots(view, [slot], home, now)}"


async def task(call: Call) -> Response:
    """Explain a task, given by id, id prefix, name or slot."""
    view = call.view
    record = find_named_task(view, call.request.params["id"])
    name = subject_of(view, Kind.TASK, record).name.lower()
    events = await newest(view, EventQuery(object=name, kinds=frozenset({Kind.TASK})), _MAX_EVENTS)
    service_events = [event for event in events if event.subject.service_id == record.service_id]
    return respond.json(explain_task(view, record, service_events))


HANDLERS: Mapping[str, CallHandler] = {"service_explain": service, "task_explain": task}
