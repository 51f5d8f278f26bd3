"""`GET /swarmd/history`: lists the swarm's past events.

The module also derives past states, a job's runs and a service's timeline from those events, and
records the accesses that `api.audit` reports.
"""

import asyncio
import heapq
from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from functools import partial

import msgspec

from swarmd.api import respond
from swarmd.api.access.ownership import sees_event
from swarmd.api.cluster import Call, CallHandler
from swarmd.api.extensions._values import shows_values
from swarmd.api.message import Request, Response
from swarmd.api.read import read_number, read_time
from swarmd.errors import BadRequestError
from swarmd.explain.event_text import ShownEvent, shown
from swarmd.explain.hiding import hide_quoted_values
from swarmd.explain.history import EventQuery, Objects, rewind, search
from swarmd.explain.runs import beginnings, runs
from swarmd.explain.timeline import find_deployments, find_past_tasks
from swarmd.lib.turns import in_turns
from swarmd.model.cluster import HOUR
from swarmd.model.history import (
    Event,
    NetworkSummary,
    NodeSummary,
    PayloadSummary,
    ServiceSummary,
    Subject,
    Summary,
    TaskSummary,
)
from swarmd.model.reason import Cause, Reason
from swarmd.model.task import UNPLACED_STATES, UNREACHABLE, TaskState
from swarmd.ports import Timestamp
from swarmd.store.entry import Change, Kind, PatchTask, PutNode
from swarmd.store.find import find_node, find_service, find_task
from swarmd.store.recording import SUMMARIES
from swarmd.store.view import View
from swarmd.wire.times import rfc3339

DEFAULT_LIMIT = 100
MAX_LIMIT = 1_000
#: How many of a job's newest runs are listed.
MAX_RUNS = 50
#: How many events of tasks are read for that list.
_MAX_RUN_EVENTS = 5_000
#: How many events of each kind are read for a timeline.
_MAX_TIMELINE_EVENTS = 2_000
#: How far back a timeline's deployments go.
_DEPLOYMENTS_PERIOD = 24 * HOUR
_MAX_REFUSAL_CHARS = 400


async def events(call: Call) -> Response:
    """Respond with the newest events that the query selects, oldest first."""
    view = call.view
    limit = read_number(call.request, "limit") or DEFAULT_LIMIT
    if limit > MAX_LIMIT:
        raise BadRequestError(f"limit is at most {MAX_LIMIT}: use before to get older events")
    query = _read_query(call.request)
    with_values = shows_values(call.request)
    if call.rights.stacks:
        query = msgspec.structs.replace(query, is_seen=partial(sees_event, view, call.rights))
    selected = await newest(view, query, limit + 1)
    hostnames = await _find_removed_hostnames(view, selected)
    described = []
    async for event in in_turns(selected[-limit:]):
        entry = shown(view, event, hostnames, with_values=with_values)
        described.append(entry if call.rights.sees_specs else _without_specs(entry))
    return respond.json(
        {"Events": described, "HasMore": len(selected) > limit, **_describe_coverage(view)}
    )


async def _find_removed_hostnames(view: View, selected: Sequence[Event]) -> dict[str, str]:
    """Return the names, by id, of the nodes whose removal has caused any of these events."""
    reasons = (event.reason for event in selected if event.reason)
    hostnames = {}
    for node_id in sorted(
        {reason.subject for reason in reasons if reason.cause is Cause.NODE_REMOVED}
    ):
        for event in await newest(view, EventQuery(node=node_id, kinds=frozenset({Kind.NODE})), 1):
            hostnames[node_id] = event.subject.hostname
    return hostnames


def _without_specs(event: ShownEvent) -> ShownEvent:
    """Hide the changed fields, which are parts of specs, and a refusal's text, which quotes some."""
    text = "refused" if event.action == Cause.REFUSAL else event.text
    return msgspec.structs.replace(event, fields=(), text=text)


async def newest(view: View, query: EventQuery, limit: int) -> list[Event]:
    """Return the newest `limit` selected events, oldest first.  Other work runs meanwhile."""
    selected: list[Event] = []
    for batch in search(view, query, limit):
        selected += batch
        await asyncio.sleep(0)
    newest_first = heapq.nlargest(limit, selected, key=lambda event: event.number)
    return newest_first[::-1]


async def job_runs(call: Call) -> Response:
    """Respond with the newest runs of a job, oldest first.  Another service has none."""
    view = call.view
    service = find_service(view, call.request.params["id"])
    run_starts_query = EventQuery(
        object=service.id,
        kinds=frozenset([Kind.SERVICE]),
        is_seen=lambda event: bool(beginnings([event])),
    )
    run_starts = await newest(view, run_starts_query, MAX_RUNS)
    if not run_starts:
        return respond.json([])
    query = EventQuery(object=service.id, kinds=frozenset([Kind.TASK]), since=run_starts[0].time)
    task_events = await newest(view, query, _MAX_RUN_EVENTS)
    fully_recorded = [
        event.number for event in run_starts if event.time >= view.task_history.complete_since
    ]
    known_from = min(fully_recorded, default=run_starts[-1].number + 1)
    if len(task_events) == _MAX_RUN_EVENTS:
        known_from = max(known_from, task_events[0].number)
    return respond.json(runs(run_starts, task_events, known_from))


async def _show_timeline(call: Call) -> Response:
    """Respond with a service's last deployments, and its past tasks that are no longer stored."""
    now = await call.time()
    view = call.view
    service = find_service(view, call.request.params["id"])

    def is_own(event: Event) -> bool:
        is_seen = not call.rights.stacks or sees_event(view, call.rights, event)
        return is_seen and service.id in (event.subject.id, event.subject.service_id)

    async def read(kind: Kind, since: Timestamp) -> list[Event]:
        query = EventQuery(
            object=service.id,
            kinds=frozenset([kind]),
            since=since,
            is_seen=is_own,
            skips_routine=True,
        )
        return await newest(view, query, _MAX_TIMELINE_EVENTS)

    stored = view.tasks_of(service.id)
    oldest = min((task.created_at for task in stored.values()), default=now)
    since = max(oldest, view.task_history.complete_since)
    task_events = await read(Kind.TASK, since)
    if len(task_events) == _MAX_TIMELINE_EVENTS:
        since = task_events[0].time
    service_events = await read(Kind.SERVICE, now - _DEPLOYMENTS_PERIOD)
    return respond.json(
        {
            "Now": rfc3339(now),
            "Deployments": list(find_deployments(service_events)),
            "Tasks": find_past_tasks(task_events, stored),
            "TasksSince": rfc3339(since),
        }
    )


async def state(call: Call) -> Response:
    """Respond with the objects that existed at the time `at`."""
    view = call.view
    at = read_time(call.request, "at")
    query = _read_query(call.request)
    if at is None:
        raise BadRequestError("name a time with the parameter at")
    start = view.object_history.complete_since or view.time
    if at < start:
        raise BadRequestError(f"the history begins at {rfc3339(start)}: name a later time")
    with_values = shows_values(call.request)
    objects: Objects = {}
    for _ in rewind(view, at, objects):
        await asyncio.sleep(0)
    has_tasks = at >= view.task_history.complete_since
    running = _count_running_tasks(objects) if has_tasks else None
    rows: dict[str, list[object]] = {kind: [] for kind in SUMMARIES if kind is not Kind.CLUSTER}
    async for subject, summary in in_turns(objects.values()):
        # A task in such a state had no node yet, although the later event from which its state was
        # reconstructed may name one.
        is_unplaced = isinstance(summary, TaskSummary) and summary.state in UNPLACED_STATES
        placed = (
            msgspec.structs.replace(subject, node_id="", hostname="") if is_unplaced else subject
        )
        if subject.kind in rows and query.selects(placed):
            details = _describe_object(placed, summary, running, with_labels=call.rights.sees_specs)
            if isinstance(summary, TaskSummary) and summary.error and not with_values:
                details["Error"] = hide_quoted_values(view, subject.service_id, summary.error)
            rows[subject.kind].append({"ID": subject.id, "Name": subject.name, **details})
    lists = {f"{kind.capitalize()}s": kind_rows for kind, kind_rows in rows.items()}
    return respond.json(
        {"At": rfc3339(at), "HasTasks": has_tasks, **_describe_coverage(view), **lists}
    )


def _count_running_tasks(objects: Objects) -> Counter[str]:
    """Count the tasks that ran and were not asked to stop, by service id."""
    return Counter(
        subject.service_id
        for subject, summary in objects.values()
        if isinstance(summary, TaskSummary)
        and summary.state is TaskState.RUNNING
        and summary.error != UNREACHABLE
        and summary.desired_state.rank < TaskState.SHUTDOWN.rank
    )


def _describe_object(
    subject: Subject, summary: Summary, running: Counter[str] | None, *, with_labels: bool
) -> dict[str, object]:
    match summary:
        case TaskSummary():
            return {
                "ServiceID": subject.service_id,
                "NodeID": subject.node_id,
                "Hostname": subject.hostname,
                "State": summary.state,
                "DesiredState": summary.desired_state,
                "Error": summary.error,
            }
        case ServiceSummary(spec=spec):
            return {
                "Image": spec.image,
                "Mode": spec.mode.kind,
                "Replicas": (summary.scaling or spec).replicas if spec.mode.replicated else None,
                "Running": None if running is None else running[subject.id],
                "Update": summary.update or "",
            }
        case NodeSummary(spec=node):
            return {
                "State": summary.state,
                "Availability": node.availability,
                "Role": node.role,
                "Labels": node.labels if with_labels else {},
            }
        case NetworkSummary():
            return {"Driver": summary.spec.driver}
        case _:
            assert isinstance(summary, PayloadSummary), summary
            return {"Revision": summary.revision}


async def record_exec(call: Call) -> Response:
    """Record that the caller runs a command in a task (204)."""
    reference = call.request.params["id"]
    reason = Reason(Cause.EXEC)
    return await _record(
        call, lambda view: PatchTask(id=find_task(view, reference).id, reason=reason)
    )


async def record_backup(call: Call) -> Response:
    """Record that the caller takes a backup on a node (204)."""
    reference = call.request.params["id"]
    reason = Reason(Cause.BACKUP)
    return await _record(
        call, lambda view: PutNode(record=find_node(view, reference), reason=reason)
    )


async def record_refusal(call: Call) -> Response:
    """Record that a node has refused the caller; the body says what (204)."""
    text = " ".join(call.request.body.decode(errors="replace").split())[:_MAX_REFUSAL_CHARS]
    reference = call.request.params["id"]
    reason = Reason(Cause.REFUSAL, text)
    return await _record(
        call, lambda view: PutNode(record=find_node(view, reference), reason=reason)
    )


async def _record(call: Call, access: Callable[[View], Change]) -> Response:
    def decide(view: View, _now: Timestamp) -> Sequence[Change]:
        return [access(view)]

    await call.write(decide)
    return respond.empty(204)


def _describe_coverage(view: View) -> dict[str, str]:
    return {
        "Since": rfc3339(view.object_history.complete_since or view.time),
        "TasksSince": rfc3339(view.task_history.complete_since or view.time),
    }


def _read_query(request: Request) -> EventQuery:
    kinds = frozenset(filter(None, request.query.get("kind", "").split(",")))
    if unknown := kinds.difference(SUMMARIES):
        raise BadRequestError(f"unknown kind {min(unknown)}: use one of {', '.join(SUMMARIES)}")
    return EventQuery(
        object=request.query.get("object", "").lower(),
        node=request.query.get("node", "").lower(),
        kinds=kinds,
        since=read_time(request, "since") or 0,
        until=read_time(request, "until"),
        before=read_number(request, "before"),
        skips_routine=request.flag("skip-routine"),
    )


HANDLERS: Mapping[str, CallHandler] = {
    "history": events,
    "history_state": state,
    "service_runs": job_runs,
    "service_timeline": _show_timeline,
    "history_exec": record_exec,
    "history_backup": record_backup,
    "history_refusal": record_refusal,
}
