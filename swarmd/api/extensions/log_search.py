"""`GET /swarmd/logs/search`: the logs of present and past tasks, merged by time.

The nodes do the searching, but the leader cannot call a node behind NAT. If the search has no
pattern, the present tasks of such nodes are read as for Docker's logs call, after the other lines.
"""

import contextlib
from collections.abc import AsyncGenerator, Iterable, Mapping, Sequence

import msgspec

from swarmd.api import respond
from swarmd.api.access.ownership import stack_of, visible_id
from swarmd.api.cluster import Call, CallHandler
from swarmd.api.docker.logs import (
    NODE_IS_GONE,
    Asked,
    is_node_gone,
    read_options,
    read_tasks,
    read_until,
)
from swarmd.api.message import Response
from swarmd.api.routes import Scope
from swarmd.errors import BadRequestError, NotFoundError
from swarmd.kept_logs import lines
from swarmd.kept_logs.gather import Found, Gathering
from swarmd.kept_logs.query import Limit, Origin, Query, Selector, origin_of
from swarmd.lib import golang
from swarmd.model import labels
from swarmd.model.ids import NodeID, TaskID
from swarmd.model.node import Node
from swarmd.model.task import Task
from swarmd.model.user import Rights
from swarmd.store.find import find_named_task, find_service
from swarmd.store.view import View
from swarmd.wire import logs as wire

PATTERN_CHARS = 1_000
#: A task that is gone is found by at least this many characters of its id, as in the history.
_MIN_ID_CHARS = 8
_MAX_NAME_CHARS = 256
_MAX_TIMESTAMP = 2**63 - 1


async def search_logs(call: Call) -> Response:
    """Stream the matching lines in frames, and then warnings about logs that were not read."""
    request = call.request
    view = call.view
    log_request = msgspec.structs.replace(read_options(request), until=read_until(request))
    options = log_request.options
    if options.follow:
        raise BadRequestError("a search cannot follow: use /swarmd/logs")
    query = Query(
        any_of=_read_selectors(view, call.rights, request.query),
        limit=_make_limit(view, call.rights),
        since=min(golang.moment_ns(options.since, 0), _MAX_TIMESTAMP) if options.since else 0,
        until=None if log_request.until is None else min(log_request.until, _MAX_TIMESTAMP),
        tail=None if options.tail == "all" or len(options.tail) > 9 else int(options.tail),
        stdout=options.stdout,
        stderr=options.stderr,
        pattern=_check_pattern(request.query.get("grep", "")),
        ignores_case=request.flag("ignorecase"),
    )
    gathering = await call.cluster.search_logs(query, request.caller.name if request.caller else "")
    return respond.stream(_stream_results(call, log_request, query, gathering), wire.MULTIPLEXED)


HANDLERS: Mapping[str, CallHandler] = {"search_logs": search_logs}


def _check_pattern(text: str) -> str:
    if len(text) > PATTERN_CHARS:
        raise BadRequestError(f"the pattern has more than {PATTERN_CHARS} characters: shorten it")
    if any(char in "\n\0" or "\ud800" <= char <= "\udfff" for char in text):
        raise BadRequestError("a pattern is one line of UTF-8: write a|b for either of two")
    return text


def _read_selectors(view: View, rights: Rights, query: Mapping[str, str]) -> tuple[Selector, ...]:
    match [(key, query[key]) for key in ("name", "stack") if query.get(key)]:
        case [(_, name)] if len(name) > _MAX_NAME_CHARS or not name.isprintable():
            raise BadRequestError("no service, task or stack has such a name")
        case [("stack", name)]:
            return (Selector(stack=visible_id(view, rights, Scope.STACK, name)),)
        case [("name", name)]:
            return _resolve_name(view, rights, name, has_pattern=bool(query.get("grep")))
    raise BadRequestError("give either the name of a service or task, or a stack")


def _resolve_name(
    view: View, rights: Rights, name: str, *, has_pattern: bool
) -> tuple[Selector, ...]:
    """Resolve `web`, `web.1`, `web.1.ID` or an id.  What the caller cannot see counts as gone.

    The name of a present service means that service alone, as for Docker.  With a pattern or a
    task's id, it also means the removed services of that name.
    """
    service, _, rest = name.partition(".")
    slot, _, task_id = rest.partition(".")
    with contextlib.suppress(NotFoundError):
        live_service = find_service(view, visible_id(view, rights, Scope.SERVICE, service))
        service = live_service.name if has_pattern or task_id else live_service.id
        if not rest:
            return (Selector(service=service),)
    with contextlib.suppress(NotFoundError):
        task = find_named_task(view, visible_id(view, rights, Scope.TASK, name))
        if not slot or task_id:
            return (Selector(task=task.id),)
        slot = origin_of(task, view.spec_of(task)).slot
    if not service:
        return ()
    by_past_task_id = (Selector(task=name),) if not rest and len(name) >= _MIN_ID_CHARS else ()
    return (Selector(service=service, slot=slot, task=task_id), *by_past_task_id)


def _make_limit(view: View, rights: Rights) -> Limit | None:
    """Return the stacks and services that the caller may search, or None if it may search all."""
    if not rights.stacks:
        return None
    visible_ids = (
        service_id
        for service_id, service in view.services().items()
        if rights.sees(stack_of(view.spec(service)))
    )
    stacks = {*rights.stacks, *filter(rights.sees, view.stacks_with_services())}
    return Limit(stacks=frozenset(stacks), service_ids=frozenset(visible_ids))


def _find_only_task(view: View, query: Query) -> Task | None:
    return view.task(TaskID(query.any_of[0].task)) if len(query.any_of) == 1 else None


def _is_log_gone(view: View, query: Query) -> bool:
    task = _find_only_task(view, query)
    if task is None or not query.selects(origin_of(task, view.spec_of(task))):
        return False
    return is_node_gone(view, task)


def _list_nodes(view: View, query: Query) -> Sequence[Node]:
    """Return the nodes that may have a selected log.

    That is every node unless one stored task is selected, because the swarm forgets where past
    tasks ran.
    """
    task = _find_only_task(view, query)
    nodes = (node for node in view.nodes().values() if not node.status.has_left)
    return [node for node in nodes if task is None or node.id == task.node_id]


async def _stream_results(
    call: Call, log_request: Asked, query: Query, gathering: Gathering
) -> AsyncGenerator[bytes]:
    async with contextlib.aclosing(
        gathering.lines(call.view, _list_nodes(call.view, query))
    ) as rounds:
        async for found_lines in rounds:
            yield b"".join(
                _encode_frames(found_lines, log_request, is_filtered=bool(query.pattern))
            )
    if _is_log_gone(call.view, query):
        yield wire.warning_frame(NODE_IS_GONE)
    for service in sorted(gathering.unreadable):
        yield wire.warning_frame(f"the log driver of {service} cannot be read")
    problems = gathering.problems
    silent = gathering.silent
    if query.pattern:
        problems = [*silent.values(), *problems]
    elif silent:
        for why in silent.values():
            yield wire.warning_frame(f"{why}, so the logs of its past tasks are missing")
        view = call.view
        unsearched = (task for task in view.tasks() if task.node_id in silent)
        tasks = [task for task in unsearched if query.selects(origin_of(task, view.spec_of(task)))]
        async with contextlib.aclosing(read_tasks(call, log_request, tasks, problems)) as pieces:
            async for piece in pieces:
                yield piece
        return
    if problems:
        yield wire.incomplete(problems)


def _encode_frames(
    found_lines: Iterable[Found], log_request: Asked, *, is_filtered: bool
) -> Iterable[bytes]:
    details: dict[tuple[NodeID, str], bytes] = {}
    for node_id, origin, line in found_lines:
        head = line[lines.STAMP] + b" " if log_request.timestamps else b""
        if log_request.options.details:
            if (key := (node_id, origin.task_id)) not in details:
                details[key] = _encode_details(node_id, origin)
            head += details[key]
        # The rest of a long line may not match the pattern, so each matching piece gets its own
        # line end.
        end = b"\n" if is_filtered or lines.is_whole(line) else b""
        stream = 2 if line[lines.STREAM] == lines.STDERR else 1
        yield wire.frame(stream, head + line[lines.TEXT] + end)


def _encode_details(node_id: NodeID, origin: Origin) -> bytes:
    """Encode a line's details, with the task's name, which a client cannot look up later."""
    attributes = {
        labels.NODE_ID_LABEL: node_id,
        labels.SERVICE_ID_LABEL: origin.service_id,
        labels.TASK_ID_LABEL: origin.task_id,
        labels.TASK_NAME_LABEL: f"{origin.service}.{origin.slot}.{origin.task_id}",
    }
    return f"{wire.details_text(attributes)} ".encode()
