"""A manager gathers the nodes' last failed requests, for `route logs`."""

from collections.abc import Callable, Collection

import msgspec
from msgspec.structs import replace

from swarmd.model.node import Node
from swarmd.peers import methods
from swarmd.ports import Timestamp
from swarmd.ports.proxy import RouteKey
from swarmd.ports.traffic import Ending
from swarmd.routes.messages import proxy_nodes
from swarmd.routes.meter import FailedRequest
from swarmd.routes.samples import ProxyCalls
from swarmd.store.view import View
from swarmd.wire.packed import pack
from swarmd.wire.times import rfc3339

DEFAULT_TAIL = 50
MAX_TAIL = 1000
#: A request may really have begun this much earlier than its reported age suggests, because the
#: call to the node takes time, and so does an answer that breaks off.
_TOLERANCE_MS = 30_000
#: Who has ended a request, and how.
_ENDINGS = {
    Ending.ANSWERED: ("task", "answered"),
    Ending.DROPPED: ("task", "closed without an answer"),
    Ending.TRUNCATED: ("task", "closed during its answer"),
    Ending.REFUSED: ("task", "nothing listens on port {port}"),
    Ending.INVALID: ("proxy", "invalid HTTP or too large headers"),
    Ending.TIMED_OUT: ("proxy", "no answer in time"),
    Ending.UNREACHABLE: ("proxy", "no connection to port {port} in time"),
    Ending.NO_TASK: ("proxy", "no task to send it to"),
    Ending.NO_AUTH: ("proxy", "the auth service failed, or lacks the path"),
    Ending.RATE_LIMITED: ("proxy", "over the rate limit"),
    Ending.PROXY_ERROR: ("proxy", "internal error"),
    Ending.CANCELLED: ("client", "left before the answer"),
}


class FailureRow(msgspec.Struct, frozen=True, kw_only=True, rename="pascal"):
    """One failed request, as the API shows it."""

    time: str
    #: The node whose proxy got the request.
    node: str
    service: str
    host: str
    method: str
    path: str
    #: The HTTP status, or 0 if the client got none.
    status: int
    #: A name such as "web.2".  It is empty if no task got the request, or the task's record is
    #: gone.
    task: str
    task_id: str = msgspec.field(name="TaskID")
    duration_ms: int
    #: "task", "proxy" or "client"
    ended_by: str
    reason: str


async def gather_failures(
    view: View,
    calls: ProxyCalls,
    keys: Collection[RouteKey],
    host: str,
    tail: int,
    now: Callable[[], Timestamp],
) -> tuple[list[FailureRow], list[str]]:
    """Return these routes' last failures, oldest first, and a warning for each missing node.

    `host` selects one of the names that a wildcard serves.  An empty `host` selects all.
    """
    node_ids = proxy_nodes(view)
    service_ids = {service_id for service_id, _ in keys}
    query = pack((list(keys), host, tail))
    answers = await calls.ask(view, node_ids, methods.FAILED_REQUESTS, query, list[FailedRequest])
    nodes = [
        node for node in view.nodes().values() if node.id in node_ids and not node.status.has_left
    ]
    now_ms = now() // 1_000_000
    failures = [
        (node, _correct_time(failure, now_ms))
        for node in nodes
        for failure in answers.get(node.id, [])[-tail:]
        if failure.service_id in service_ids
    ]
    failures.sort(key=lambda item: item[1].request.time_ms)
    rows = [_build_row(view, node, failure) for node, failure in failures[-tail:]]
    return rows, [_describe_missing(node) for node in nodes if node.id not in answers]


def _correct_time(failure: FailedRequest, now_ms: int) -> FailedRequest:
    """Correct a request's time by the age that its node reports.

    Otherwise a node's wrong clock would push its own requests, or those of others, out of the list.
    """
    request = failure.request
    time_ms = min(request.time_ms, now_ms - failure.min_age_ms - request.duration_ms)
    if failure.max_age_ms is not None:
        earliest_ms = now_ms - failure.max_age_ms - request.duration_ms
        if time_ms < earliest_ms - _TOLERANCE_MS:
            time_ms = earliest_ms
    return replace(failure, request=replace(request, time_ms=max(0, time_ms)))


def _describe_missing(node: Node) -> str:
    name = node.hostname or node.id
    return f"the requests to node {name} are missing: it did not answer. Run `swarmd doctor`"


def _build_row(view: View, node: Node, failure: FailedRequest) -> FailureRow:
    request = failure.request
    service = view.service(failure.service_id)
    task = view.task(failure.task_id)
    name = service.name if service else ""
    (ended_by, reason) = _ENDINGS[request.ending]
    return FailureRow(
        time=rfc3339(request.time_ms * 1_000_000),
        node=node.hostname or node.id,
        service=name,
        host=request.host,
        method=request.method,
        path=request.path,
        status=request.status,
        task=task.short_name(name) if task and task.service_id == failure.service_id else "",
        task_id=failure.task_id,
        duration_ms=request.duration_ms,
        ended_by=ended_by,
        reason=reason.format(port=request.port),
    )
