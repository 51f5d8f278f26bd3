"""`/events`: merges the engine's events and the cluster's into one stream.

Past events, up to a cut-off time, are fetched from the engine in a separate request.  Later ones
are streamed, interleaved with the cluster's.  So past events can be sorted, and an error from the
engine arrives before anything was sent.  The engine filters its own events.
"""

import asyncio
import contextlib
import heapq
import re
from collections import deque
from collections.abc import AsyncGenerator, Awaitable, Callable, Iterator, Mapping
from http import HTTPStatus
from urllib.parse import urlencode

import msgspec

from swarmd.api import respond
from swarmd.api.docker.events import EventLog
from swarmd.api.message import Handler, Request, Response
from swarmd.api.proxy.documents import read
from swarmd.api.proxy.network_names import KnownNetworks
from swarmd.api.proxy.upstream import Upstream
from swarmd.api.read import Filters, filters_text, parse_filters
from swarmd.errors import EngineError, UnavailableError
from swarmd.lib.tasks import expire
from swarmd.ports import Timestamp
from swarmd.wire.events import TASK, Event, encode, matches

#: The most events that may queue up for a client.  A slower client is cut off.
_MAX_QUEUED = 4096
_SECOND = 10**9
_UNIX_TIME = re.compile(r"(\d{1,11})(?:\.(\d{1,9}))?")


class _Span(msgspec.Struct, frozen=True, kw_only=True):
    """The time range of the events that a client wants."""

    since: Timestamp | None
    until: Timestamp | None
    #: Events up to this time count as past.
    now: Timestamp

    @property
    def first(self) -> Timestamp:
        """The time of the first past event that is wanted, or a time after `now` if none is."""
        if self.since is None and self.until is None:
            return self.now + 1
        return self.since or 0

    @property
    def is_past(self) -> bool:
        """Whether the client wants no future events."""
        return self.until is not None and self.until <= self.now


class _Dated(msgspec.Struct, frozen=True):
    time: Timestamp = msgspec.field(name="timeNano", default=0)


class MergedEvents:
    """The handler of `/events`."""

    def __init__(
        self,
        upstream: Upstream,
        events: EventLog,
        networks: KnownNetworks,
        wall: Callable[[], Timestamp],
    ) -> None:
        self._upstream = upstream
        self._events = events
        self._networks = networks
        #: Returns the wall-clock time.
        self._wall = wall

    def handlers(self) -> Mapping[str, Handler]:
        """The handlers by route name."""
        return {"events": self.events}

    async def events(self, request: Request) -> Response:
        """Stream one JSON line per event, until the client disconnects or `until` is reached."""
        span = _parse_span(request, self._wall())
        if span is None:
            # Let the engine report what is wrong with these times.
            return await self._upstream.forward(request)
        first = min(span.first, span.now)
        last = span.now if span.until is None else min(span.until, span.now)
        filters = parse_filters(request.query.get("filters", ""))
        if (engine_filters := self._networks.asked(filters)) != filters:
            query = {**request.query, "filters": filters_text(engine_filters)}
            request = msgspec.structs.replace(request, query=query)
        past = await self._upstream.forward(request, target=_build_target(request, first, last))
        if past.status != HTTPStatus.OK:
            return past
        assert isinstance(past.body, bytes)
        stream = self._stream(request, span, filters, past.body)
        return respond.stream(stream, past.headers.get("Content-Type", "application/json"))

    async def _stream(
        self, request: Request, span: _Span, filters: Filters, past: bytes
    ) -> AsyncGenerator[bytes]:
        def is_wanted(event: Event) -> bool:
            is_seen = event.kind == "node" or request.rights.sees(event.stack)
            return is_seen and matches(event, filters)

        inbox = _Inbox(is_wanted)
        with_tasks = TASK in filters.get("type", ()) and not span.is_past
        stop = self._events.listen(inbox.put, with_tasks=with_tasks)
        try:
            last = span.until or self._wall()
            cluster_events = [
                event for event in self._events.past(span.first, last) if is_wanted(event)
            ]
            shown = self._filter_engine_events(request, past) if span.first <= span.now else b""
            lines = shown.splitlines(keepends=True)
            for _, line in heapq.merge(
                _add_times(lines),
                ((event.time, encode(event)) for event in cluster_events),
                key=_time_of,
            ):
                yield line
            if not span.is_past:
                async with contextlib.aclosing(self._stream_live(request, span, inbox)) as live:
                    async for chunk in live:
                        yield chunk
        finally:
            stop()

    async def _stream_live(
        self, request: Request, span: _Span, inbox: _Inbox
    ) -> AsyncGenerator[bytes]:
        """Yield both kinds of events as they come, in whole lines, until the engine's stream ends."""
        path = f"/v{request.version}{_build_target(request, span.now + 1, span.until)}"
        rest = b""
        async with self._upstream.request("GET", path) as answer:
            if answer.status != HTTPStatus.OK:
                raise EngineError(answer.status, "the engine ended its event stream")
            while (chunk := await inbox.interrupted(answer.content.readany)) != b"":
                complete_lines, newline, rest = (rest + (chunk or b"")).rpartition(b"\n")
                lines = self._filter_engine_events(request, complete_lines + newline) + inbox.take()
                if lines:
                    yield lines
        yield (b"" if request.rights.stacks else rest) + inbox.take()

    def _filter_engine_events(self, request: Request, lines: bytes) -> bytes:
        """Return the engine's events, or nothing if the caller is limited to some stacks."""
        return b"" if request.rights.stacks else self._networks.events(lines)


class _Inbox:
    """Queues the cluster's events for one client, and interrupts its read of the engine's."""

    def __init__(self, wants: Callable[[Event], bool]) -> None:
        self._wants = wants
        self._queued: deque[Event] = deque()
        #: The timeout that interrupts the current read, or None if there is no read to interrupt.
        self._read_timeout: asyncio.Timeout | None = None

    def put(self, event: Event) -> None:
        """Queue the event if it is wanted, and interrupt the current read."""
        if self._wants(event) and len(self._queued) <= _MAX_QUEUED:
            self._queued.append(event)
            self._interrupt_read()

    def _interrupt_read(self) -> None:
        expire(self._read_timeout)
        self._read_timeout = None

    def take(self) -> bytes:
        """Remove and return the queued events as lines.  Raises UnavailableError on overflow."""
        if len(self._queued) > _MAX_QUEUED:
            raise UnavailableError("the client reads its events too slowly")
        lines = b"".join(map(encode, self._queued))
        self._queued.clear()
        return lines

    async def interrupted(self, read: Callable[[], Awaitable[bytes]]) -> bytes | None:
        """Return the result of `read`, or None if an event comes first.

        `read` must lose no data when it is cancelled.
        """
        if self._queued:
            return None
        try:
            async with asyncio.timeout(None) as self._read_timeout:
                return await read()
        except TimeoutError:
            return None
        finally:
            self._read_timeout = None


def _time_of(dated: tuple[Timestamp, bytes]) -> Timestamp:
    return dated[0]


def _add_times(lines: list[bytes]) -> Iterator[tuple[Timestamp, bytes]]:
    """Pair the engine's lines with their times, which ascend except for a few backdated events."""
    for line in lines:
        message = read(line, _Dated)
        if message is not None:
            yield message.time, line


def _parse_span(request: Request, now: Timestamp) -> _Span | None:
    """Parse `since` and `until`.  Return None if they are malformed, or in the wrong order."""
    moments = []
    for name in ("since", "until"):
        text = request.query.get(name, "")
        match = _UNIX_TIME.fullmatch(text)
        if text and match is None:
            return None
        moments.append(None if match is None else _to_timestamp(*match.groups(default="")))
    since, until = moments
    if since is not None and until is not None and since > until:
        return None
    return _Span(since=since, until=until, now=now)


def _to_timestamp(seconds: str, fraction: str) -> Timestamp:
    return int(seconds) * _SECOND + int(fraction.ljust(9, "0"))


def _build_target(request: Request, first: Timestamp, last: Timestamp | None) -> str:
    """Return the request's target with another time range."""
    query = {key: value for key, value in request.query.items() if key not in ("since", "until")}
    query["since"] = _format_time(first)
    if last is not None:
        query["until"] = _format_time(last)
    return f"{request.path}?{urlencode(query)}"


def _format_time(moment: Timestamp) -> str:
    return f"{moment // _SECOND}.{moment % _SECOND:09d}"
