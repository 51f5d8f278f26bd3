"""Streams the logs of a service, a task, a slot (one replica's successive tasks) or a stack.

The nodes' agents send the lines to the leader's log broker, from which this module reads them.
`log_relay` carries the stream to the client, and asks the next leader for the rest.

Without `follow`, the logs of the tasks that had run when the request came are read to their end.
Tasks whose nodes cannot be asked are named at the end of the stream.  With `follow`, later tasks
join as they appear.  Unlike Docker, swarmd skips the tasks of a node that is no longer in the
swarm, because that node will never answer.
The leader applies `until` itself, so it holds for nodes of every version.
Source: moby daemon/cluster/services.go (ServiceLogs), swarmkit manager/logbroker.
"""

import contextlib
import re
from collections.abc import AsyncGenerator, Callable, Iterable, Mapping, Sequence

import msgspec

from swarmd.api import respond
from swarmd.api.access.ownership import sees_task, visible_id
from swarmd.api.cluster import Call, CallHandler, SelectTasks
from swarmd.api.docker.log_relay import Piece, read_resumption, respond_in_pieces
from swarmd.api.message import Request, Response
from swarmd.api.routes import Scope
from swarmd.errors import (
    InvalidArgumentError,
    NotFoundError,
    SwarmError,
    UnavailableError,
    UnclassifiedError,
)
from swarmd.lib import golang
from swarmd.model.assignment import LogBatch, LogMessage, LogOptions
from swarmd.model.ids import TaskID
from swarmd.model.log_position import LogProgress
from swarmd.model.node import NodeState
from swarmd.model.service import Service
from swarmd.model.spec import SECOND, ServiceSpec
from swarmd.model.task import Task
from swarmd.model.user import Rights
from swarmd.ports import Timestamp
from swarmd.store.find import find_named_task, find_service, find_task
from swarmd.store.view import View
from swarmd.wire import logs as wire

_UNIX_TIME = re.compile(r"\d+(\.\d{1,9})?")
#: How long after `until` a following stream still waits for lines that are in transit.
_UNTIL_GRACE = 2 * SECOND
#: The reason that a client gets if it asks for the log of one task whose node is gone.
NODE_IS_GONE = "the node with this task's log is no longer in the swarm"


class Asked(msgspec.Struct, frozen=True, kw_only=True):
    """The options of a client's request for logs."""

    options: LogOptions
    timestamps: bool
    #: Lines that were written after this time are left out.
    until: Timestamp | None = None


class _Source(msgspec.Struct, frozen=True):
    """The tasks whose logs are read."""

    select: SelectTasks
    #: Returns whether more tasks may still appear.  It is None if a single task is read.
    may_grow: Callable[[View], bool] | None = None
    #: For a single task, the reason that the client gets if the task's node is gone.
    if_gone: str = ""


def read_options(request: Request) -> Asked:
    """Parse the log options.  Raises UnclassifiedError, as Docker answers 500 to invalid ones."""
    options = LogOptions(
        follow=request.flag("follow"),
        stdout=request.flag("stdout"),
        stderr=request.flag("stderr"),
        tail=request.query.get("tail", "") or "all",
        since=request.query.get("since", ""),
        details=request.flag("details"),
    )
    if not (options.stdout or options.stderr):
        raise UnclassifiedError("Bad parameters: you must choose at least one stream")
    if options.since and not _UNIX_TIME.fullmatch(options.since):
        raise UnclassifiedError(f"could not parse since timestamp: {options.since}")
    if options.tail != "all":
        _check_tail(options.tail)
    return Asked(options=options, timestamps=request.flag("timestamps"))


def read_until(request: Request) -> Timestamp | None:
    """Parse `until`, which Docker's endpoints lack.  Raises InvalidArgumentError."""
    until = request.query.get("until", "")
    if until and not _UNIX_TIME.fullmatch(until):
        raise InvalidArgumentError(f"could not parse until timestamp: {until}")
    return golang.moment_ns(until, 0) if until else None


def _check_tail(tail: str) -> None:
    if re.fullmatch(r"-\d+", tail):
        raise UnclassifiedError("negative tail values not supported")
    if not (tail.isascii() and tail.isdecimal()):
        raise UnclassifiedError('tail value must be a positive integer or "all"')


async def service_logs(call: Call) -> Response:
    """Stream the logs of a service's tasks."""
    asked = read_options(call.request)
    service = find_service(call.view, call.request.params["id"])
    return _stream(call, asked, _service_source(service), call.view.spec(service))


async def task_logs(call: Call) -> Response:
    """Stream the logs of one task."""
    asked = read_options(call.request)
    task = find_task(call.view, call.request.params["id"])
    source = _task_source(task, if_gone=_describe_unavailable(task))
    return _stream(call, asked, source, call.view.spec_of(task))


async def any_logs(call: Call) -> Response:
    """Stream the logs of a service, slot, task or stack, up to `until`; always in frames."""
    asked = read_options(call.request)
    query = call.request.query
    if (end := read_until(call.request)) is not None:
        follows = asked.options.follow and end > await call.time()
        options = msgspec.structs.replace(asked.options, follow=follows)
        asked = msgspec.structs.replace(asked, options=options, until=end)
    return _stream(call, asked, _choose_source(call.view, call.rights, query), None)


def read_tasks(
    call: Call, asked: Asked, tasks: Sequence[Task], reasons: Iterable[str]
) -> AsyncGenerator[bytes]:
    """Stream these tasks' logs in frames.

    `reasons` explain what is already known to be missing.
    """
    reader = _LogReader(call, asked, _Source(lambda _: tasks, lambda _: False), reasons)
    return reader.stream(is_tty=False)


def is_node_gone(view: View, task: Task) -> bool:
    """Whether the task's node was removed, or has left the swarm."""
    node = view.node(task.node_id)
    return node.status.has_left if node else bool(task.node_id)


HANDLERS: Mapping[str, CallHandler] = {
    "service_logs": service_logs,
    "task_logs": task_logs,
    "any_logs": any_logs,
}


def _choose_source(view: View, rights: Rights, query: Mapping[str, str]) -> _Source:
    named = [(key, query[key]) for key in ("service", "task", "stack") if query.get(key)]
    if rights.stacks:
        for key, name in named:
            visible_id(view, rights, Scope(key), name)
    match named:
        case [("service", name)]:
            return _service_source(find_service(view, name))
        case [("task", name)] if name.count(".") == 1:
            task = find_named_task(view, name)
            return _service_source(find_service(view, task.service_id), task.slot_key)
        case [("task", name)]:
            return _task_source(find_named_task(view, name))
        case [("stack", name)]:
            return _stack_source(view, name)
    raise InvalidArgumentError("name one service, task or stack")


def _task_source(task: Task, if_gone: str = NODE_IS_GONE) -> _Source:
    return _Source(lambda view: filter(None, [view.task(task.id)]), if_gone=if_gone)


def _service_source(service: Service, slot_key: str = "") -> _Source:
    """All tasks of a service, or those of one slot."""

    def select(view: View) -> Iterable[Task]:
        return (
            task for task in view.tasks_of(service.id).values() if slot_key in ("", task.slot_key)
        )

    return _Source(select, lambda view: view.service(service.id) is not None)


def _stack_source(view: View, stack: str) -> _Source:
    """The tasks of a stack's services, also of those that a later deployment adds."""

    def select(view: View) -> Iterable[Task]:
        services = view.services_in(stack)
        return (task for service in services for task in view.tasks_of(service.id).values())

    if not view.services_in(stack):
        raise NotFoundError("stack", stack)
    return _Source(select, lambda view: bool(view.services_in(stack)))


def _had_container(task: Task) -> bool:
    """Whether the task may have written lines.  Its process runs before its health check passes."""
    return task.status.container is not None or task.running_at > 0


def _stream(call: Call, asked: Asked, source: _Source, spec: ServiceSpec | None) -> Response:
    """Return the response with the logs.  With a `spec` it has Docker's form, and else frames."""
    resumption = read_resumption(call.request)
    if resumption is not None and resumption.is_tty is not None:
        is_tty = resumption.is_tty  # An update must not change the form within a stream.
    else:
        container = spec.task_template.container_spec if spec else None
        is_tty = container is not None and container.tty
    knows_type = spec is None or call.request.version >= wire.MULTIPLEXED_SINCE
    content_type = wire.MULTIPLEXED if knows_type and not is_tty else wire.RAW
    reader = _LogReader(call, asked, source)
    if resumption is None:
        return respond.stream(reader.stream(is_tty=is_tty), content_type)
    pieces = reader.pieces(resumption.progress, is_tty=is_tty)
    return respond_in_pieces(pieces, content_type, is_tty=is_tty)


class _LogReader:
    """Streams logs to one client, and ends with the reasons for any missing lines."""

    def __init__(
        self, call: Call, asked: Asked, source: _Source, reasons: Iterable[str] = ()
    ) -> None:
        self._call = call
        self._cluster = call.cluster
        self._log_request = asked

        def select(view: View) -> Iterable[Task]:
            return (task for task in source.select(view) if sees_task(view, call.rights, task))

        # A reader that does not follow must wait for exactly the tasks whose nodes were asked.
        is_single_task = source.may_grow is None
        initial_tasks = [
            task for task in select(call.view) if is_single_task or _had_container(task)
        ]
        self._select: SelectTasks = select if asked.options.follow else lambda _: initial_tasks
        self._may_grow = source.may_grow
        self._node_gone_reason = source.if_gone
        self._ended: set[TaskID] = set()
        #: Why lines are missing, in the order of discovery.
        self._reasons = dict.fromkeys(reasons)
        #: The selected tasks as last seen.  They provide the details that mark each line.
        self._tasks: dict[TaskID, Task] = {}

    async def stream(self, *, is_tty: bool) -> AsyncGenerator[bytes]:
        """Yield a body that no other leader will continue."""
        try:
            async with contextlib.aclosing(self.pieces(LogProgress(), is_tty=is_tty)) as pieces:
                async for piece in pieces:
                    if piece.data:
                        yield piece.data
        except UnavailableError as error:
            yield wire.incomplete([*self._reasons, str(error)])

    async def pieces(self, progress: LogProgress, *, is_tty: bool) -> AsyncGenerator[Piece]:
        """Yield what comes after `progress`: frames, or plain lines if the task has a terminal.

        Raises UnavailableError when this manager no longer leads.
        """
        options = self._log_request.options
        try:
            if not options.follow:
                self._record_removals(progress)
            if not self._is_done():
                batches = self._cluster.read_logs(self._select, options, progress)
                async with contextlib.aclosing(batches):
                    async for batch in batches:
                        messages = self._filter_until(batch)
                        lines = [self._encode_message(one, is_tty=is_tty) for one in messages]
                        yield Piece(data=b"".join(lines), positions=batch.positions)
                        self._record_batch(batch)
                        if self._is_done() or (not messages and await self._is_past_until()):
                            break
        except UnavailableError:
            raise
        except SwarmError as error:
            # The headers were sent long ago, so the error goes into the stream.
            self._reasons[str(error)] = None
        if self._reasons:
            yield Piece(data=wire.incomplete(self._reasons))

    def _record_removals(self, progress: LogProgress) -> None:
        """Name the tasks whose logs an earlier leader has begun, and that are gone now."""
        view = self._cluster.view()
        for task_id in progress.positions:
            if view.task(task_id) is None:
                self._reasons[f"task {task_id} was removed while its log was read"] = None

    def _filter_until(self, batch: LogBatch) -> Sequence[LogMessage]:
        """Return the lines up to `until`.  A task that wrote a later line counts as ended."""
        until = self._log_request.until
        if until is None:
            return batch.messages
        self._ended.update(
            message.task_id for message in batch.messages if message.timestamp > until
        )
        return [message for message in batch.messages if message.timestamp <= until]

    async def _is_past_until(self) -> bool:
        """Whether a follower's `until` has passed."""
        until = self._log_request.until
        follows = self._log_request.options.follow
        return follows and until is not None and await self._call.time() > until + _UNTIL_GRACE

    def _encode_message(self, message: LogMessage, *, is_tty: bool) -> bytes:
        task = self._tasks.get(message.task_id) or self._cluster.view().task(message.task_id)
        asked = self._log_request
        line = wire.line(message, task, timestamps=asked.timestamps, details=asked.options.details)
        return line if is_tty else wire.frame(message.stream, line)

    def _record_batch(self, batch: LogBatch) -> None:
        self._ended.update(batch.ended)
        for task_id, error in batch.errors.items():
            task = self._cluster.view().task(task_id) or self._tasks.get(task_id)
            if task is None or _had_container(task) or not task.is_terminal:
                self._reasons[error] = None
        if self._log_request.options.follow and not (batch.messages or batch.ended):
            # No node reports the end of a removed task.  An empty batch means that no lines came
            # for a while, so the last lines of such a task have arrived.
            view = self._cluster.view()
            self._ended.update(task_id for task_id in self._tasks if view.task(task_id) is None)

    def _is_done(self) -> bool:
        """Whether every selected task has ended or cannot be asked, and no more can join."""
        view = self._cluster.view()
        self._tasks |= {task.id: task for task in self._select(view)}
        for task in self._tasks.values():
            if task.id not in self._ended and is_node_gone(view, task):
                self._ended.add(task.id)
                if self._node_gone_reason:
                    self._reasons[self._node_gone_reason] = None
        if self._log_request.options.follow:
            may_grow = self._may_grow is not None and self._may_grow(view)
            return not may_grow and self._tasks.keys() <= self._ended
        for task in self._tasks.values():
            if task.id not in self._ended:
                reason = _describe_unreachable(view, task)
                if reason is not None:
                    self._ended.add(task.id)
                    self._reasons[reason] = None
        return self._tasks.keys() <= self._ended


def _describe_unreachable(view: View, task: Task) -> str | None:
    """Return why a task's log is unavailable, or None if its node can be asked."""
    if not task.node_id:
        return f"task {task.id} has not been scheduled"
    node = view.node(task.node_id)
    if node is None or node.status.state is not NodeState.READY:
        return _describe_unavailable(task)
    return None


def _describe_unavailable(task: Task) -> str:
    """Return Docker's message for a task whose node is unavailable."""
    return f"node {task.node_id} is not available"
