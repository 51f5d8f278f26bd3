"""A bounded, immutable log of history events.

Events are kept encoded, and compressed in chunks, so they cost little memory and no time in the
garbage collector.  An append returns a new log that shares the old one's data.  The oldest chunks are
dropped when the log exceeds its size or its age.
"""

import zlib
from collections.abc import Iterable, Iterator

import msgspec

from swarmd.errors import WireError
from swarmd.lib.decoding import UNREADABLE
from swarmd.model.history import Event, NodeSummary
from swarmd.model.spec import SECOND
from swarmd.model.time_reset import TimeReset
from swarmd.ports import Timestamp

#: The size limit of the log of objects, before compression.
OBJECT_BYTES = 16 << 20
#: The size limit of the log of tasks and schedules.  It is separate, so that their events evict no
#: user's change.
TASK_BYTES = 32 << 20
MAX_AGE = 30 * 24 * 3600 * SECOND
#: A chunk is closed at this size, which takes under a millisecond to compress.
CHUNK_BYTES = 64 << 10
#: A chunk is also closed at this age.
CHUNK_AGE = 24 * 3600 * SECOND
#: One node's quota in a chunk, for changes of its name and status.
NODE_STATUS_BYTES = 16 << 10
#: Once the open chunk has this size, changes of nodes' names and statuses go into the task log, so
#: that they close no chunk.
ALL_NODES_STATUS_BYTES = 48 << 10
#: The longest header of a msgpack array.
_ARRAY_HEADER_BYTES = 5

#: A linked list of encoded events, newest first.
type _Tail = tuple[bytes, _Tail] | None


class Chunk(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A compressed run of consecutive events."""

    first_time: Timestamp
    last_time: Timestamp
    first_number: int
    #: the size in bytes before compression
    size: int
    #: a compressed msgpack array, newest event first
    data: bytes

    def events(self, containing: Iterable[bytes] = ()) -> list[Event]:
        """Return the events, newest first, or none if the chunk lacks one of the search terms.

        The terms in `containing` must be in lower case.  Raises WireError if the chunk is damaged.
        """
        limit = min(max(self.size, 0), TASK_BYTES) + _ARRAY_HEADER_BYTES
        try:
            data = zlib.decompressobj().decompress(self.data, limit)
            if not all(term in data.lower() for term in containing):
                return []
            return _events_decoder.decode(data)
        except (zlib.error, *UNREADABLE) as error:
            raise WireError(f"a chunk of the history is damaged: {error}") from error


class _Head(msgspec.Struct, frozen=True, array_like=True):
    """The first snapshot slice of a log.  One slice follows for each closed chunk."""

    count: int
    complete_since: Timestamp
    chunks: int
    tail: list[bytes]
    tail_time: Timestamp


_encode = msgspec.msgpack.Encoder().encode
_event_decoder = msgspec.msgpack.Decoder(Event)
_events_decoder = msgspec.msgpack.Decoder(list[Event])


class History(msgspec.Struct, frozen=True, gc=False):
    """One log of events."""

    max_bytes: int
    #: the number of events ever appended
    count: int = 0
    #: no event after this time is missing; 0 until recording begins
    complete_since: Timestamp = 0
    #: the closed chunks, oldest first
    closed: tuple[Chunk, ...] = ()
    #: the events that are in no closed chunk yet
    tail: _Tail = None
    #: the size of those events in bytes
    tail_size: int = 0
    #: the time of the first of them
    tail_time: Timestamp = 0

    def appended(self, event: Event) -> History:
        """Return a copy of the log with `event` appended."""
        log = self._rotate(event.time) if self._should_close_chunk(event.time) else self
        data = _encode(event)
        return History(
            log.max_bytes,
            log.count + 1,
            log.complete_since,
            log.closed,
            (data, log.tail),
            log.tail_size + len(data),
            log.tail_time or event.time,
        )

    def _should_close_chunk(self, now: Timestamp) -> bool:
        is_due = self.tail_size >= CHUNK_BYTES or now - self.tail_time > CHUNK_AGE
        return self.tail is not None and is_due

    def is_over_quota(self, event: Event) -> bool:
        """Return whether this is a status event of a node that has used its share of the open chunk.

        A worker can change its name and status as often as it likes.  Without a quota, it could
        fill the log with such events, and so evict all others.
        """
        if not _is_node_status(event) or self._should_close_chunk(event.time):
            return False
        used_bytes = 0
        encoded_id = event.subject.id.encode()
        for data in self._tail_events():
            if encoded_id in data:
                earlier = _event_decoder.decode(data)
                if earlier.subject.id == event.subject.id and _is_node_status(earlier):
                    used_bytes += len(data)
        return used_bytes >= NODE_STATUS_BYTES

    def is_crowded_by(self, event: Event) -> bool:
        """Return whether this is a node's status event, and the open chunk has no room for those."""
        if self.tail_size < ALL_NODES_STATUS_BYTES or self._should_close_chunk(event.time):
            return False
        return _is_node_status(event)

    def expired(self, now: Timestamp) -> History:
        """Return the log without the chunks that are too old, even if no event followed them."""
        oldest = self.closed[0].last_time if self.closed else self.tail_time
        return self._rotate(now) if oldest and now - oldest > MAX_AGE else self

    def chunks(self) -> tuple[Chunk, ...]:
        """Return all events in chunks, oldest chunk first."""
        tail = self._tail_events()
        if not tail:
            return self.closed
        first = _event_decoder.decode(tail[-1])
        last = _event_decoder.decode(tail[0])
        array = _encode([msgspec.Raw(event) for event in tail])
        data = zlib.compress(array, level=1)
        return (*self.closed, Chunk(first.time, last.time, first.number, self.tail_size, data))

    def _tail_events(self) -> list[bytes]:
        """Return the encoded events of the open chunk, newest first."""
        events = []
        link = self.tail
        while link is not None:
            data, link = link
            events.append(data)
        return events

    def _rotate(self, now: Timestamp) -> History:
        """Return the log with its tail closed, and without the chunks beyond its limits."""
        chunks = self.chunks()
        since = self.complete_since
        size = sum(chunk.size for chunk in chunks)
        while chunks and (size > self.max_bytes or now - chunks[0].last_time > MAX_AGE):
            size = size - chunks[0].size
            since = chunks[0].last_time
            chunks = chunks[1:]
        return History(self.max_bytes, self.count, since, chunks)

    def shift_times(self, reset: TimeReset) -> History:
        """Return the log with its times corrected for a reset of cluster time."""
        chunks = tuple(_shift_chunk(chunk, reset) for chunk in self.chunks())
        return History(self.max_bytes, self.count, reset.shift(self.complete_since), chunks)

    def slices(self) -> Iterator[bytes]:
        """Yield the log as slices of a snapshot."""
        tail = self._tail_events()
        yield _encode(
            _Head(self.count, self.complete_since, len(self.closed), tail, self.tail_time)
        )
        yield from map(_encode, self.closed)

    def restored(self, slices: Iterator[bytes]) -> History:
        """Read a log with this one's limit from the next slices.  Raises WireError."""
        decode = msgspec.msgpack.decode
        try:
            head = decode(next(slices, b""), type=_Head)
            closed = tuple(decode(next(slices, b""), type=Chunk) for _ in range(head.chunks))
            for data in head.tail:  # a later log entry decodes them, and must not fail
                _event_decoder.decode(data)
        except UNREADABLE as error:
            raise WireError(f"history in a snapshot: {error}") from error
        tail: _Tail = None
        for data in reversed(head.tail):
            tail = (data, tail)
        size = sum(map(len, head.tail))
        return History(
            self.max_bytes, head.count, head.complete_since, closed, tail, size, head.tail_time
        )


def _shift_chunk(chunk: Chunk, reset: TimeReset) -> Chunk:
    """Return the chunk with its events' times corrected for a reset.

    The other fields stay encoded, so managers of different versions produce the same bytes.
    """
    if chunk.last_time <= reset.right_until:
        return chunk
    decode = msgspec.msgpack.decode
    raw_events = decode(zlib.decompress(chunk.data), type=list[list[msgspec.Raw]])
    events = [(number, reset.shift(decode(time)), *rest) for number, time, *rest in raw_events]
    first = reset.shift(chunk.first_time)
    last = reset.shift(chunk.last_time)
    data = _encode(events)
    return Chunk(first, last, chunk.first_number, len(data), zlib.compress(data, 1))


def _is_node_status(event: Event) -> bool:
    """Return whether a node's name or status changed, and nothing that an operator sets."""
    before = event.before
    after = event.after
    return (
        isinstance(before, NodeSummary)
        and isinstance(after, NodeSummary)
        and before.spec == after.spec
    )


NO_OBJECT_HISTORY = History(OBJECT_BYTES)
NO_TASK_HISTORY = History(TASK_BYTES)
