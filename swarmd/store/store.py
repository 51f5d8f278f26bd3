"""The store: the replicated records of this manager, and the loop through which the leader writes.

It is the state machine under Raft (`apply`, `snapshot`, `install`) and the only caller of the
sequencer.  Readers take a view; whoever must follow changes subscribes.  One batch is in flight at
a time: what arrives meanwhile is decided together as the next one (see `batching`).
"""

import asyncio
import contextlib
import itertools
import logging
from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Protocol, TypeVar

from swarmd.errors import (
    InvalidArgumentError,
    NoLeaderError,
    OutcomeUnknownError,
    StateError,
    SwarmError,
    WireError,
)
from swarmd.lib.bell import Bell
from swarmd.model.ids import Version
from swarmd.ports import Clock, Seconds, Timestamp
from swarmd.store.apply import Touched, apply, restore, snapshot
from swarmd.store.batching import Batching
from swarmd.store.clock import FAR_OFF_NS, ClusterTime
from swarmd.store.entry import (
    ARRAY_HEAD_BYTES,
    KEY_ROOM,
    Entry,
    Kind,
    count_time_resets,
    decode,
    encode,
    joined,
    keys_of,
)
from swarmd.store.sequencer import Decided, Write, nothing, sequence
from swarmd.store.tables import Tables
from swarmd.store.view import View

log = logging.getLogger(__name__)

T = TypeVar("T")

#: Maximum numbers of writes in a batch, and of waiting writes.
BATCH_WRITES = 256
QUEUE_WRITES = 4096
#: Maximum size of a proposal, unless a single write is larger.
PROPOSAL_BYTES = 1 << 20
#: The most that one write may be (raft.interface.RaftConfig.max_command_bytes, and its envelope).
MOST_BYTES = 3 << 19
#: A write that got no answer within this is of unknown outcome.
WRITE_TIMEOUT_S = 20.0

#: Called after each batch with what it changed; None = anything may have changed.
Watcher = Callable[[Sequence[Touched] | None], None]


class _UnfitError(InvalidArgumentError):
    """A write that no log entry can hold; nothing of its batch was proposed."""


class _UndecidedError(SwarmError):
    """A write whose decision failed by a bug; nothing of its batch was proposed."""


class Log(Protocol):
    """What the store needs of Raft."""

    async def propose(self, command: bytes) -> bytes:
        """The result of `Store.apply`, once applied here.  Raises NoLeaderError, OutcomeUnknownError."""
        ...

    async def barrier(self) -> int:
        """Returns when everything acknowledged before is applied here.  Raises NoLeaderError."""
        ...

    def leading_term(self) -> int | None:
        """The term in which this member leads, or None."""
        ...


class TimeSource(Protocol):
    """What the leader's store needs of the other managers' clocks."""

    async def synchronize(self) -> None:
        """Compare cluster time with the other managers, unless that was done."""
        ...

    def read_reference(self) -> Timestamp:
        """The time to slew towards."""
        ...


class Store:
    """The records; a Raft state machine."""

    def __init__(self, clock: Clock, node_id: str) -> None:
        self._clock = clock
        self.node_id = node_id
        self._tables = Tables()
        self._view: View | None = None
        self.time = ClusterTime(clock.wall(), clock.monotonic())
        #: None: only this host's clock counts
        self.time_source: TimeSource | None = None
        #: batches proposed here: what is applied are the very records, not decoded copies
        self._proposed: dict[bytes, tuple[Entry, ...]] = {}
        #: the entries that were applied last, for watchers
        self.last_batch: Sequence[Entry] = ()
        self._watchers: list[Watcher] = []
        self._bells: list[tuple[Kind, Callable[[], None]]] = []
        #: those who wait for an entry, and its index
        self._waiting: dict[asyncio.Future[None], Version] = {}
        self._queue: asyncio.Queue[tuple[Write, asyncio.Future[Version]]] = asyncio.Queue(
            QUEUE_WRITES
        )
        self._batching, self._is_due = Batching(BATCH_WRITES), Bell()
        #: clients and nodes that wait for a write; the control loop is not counted
        self._writers = 0
        #: the term in which a barrier has passed since the last unknown outcome
        self._ready_term: int | None = None
        #: while `run` runs
        self._raft: Log | None = None

    # ---- reading

    def view(self) -> View:
        """The committed records as of now."""
        if self._view is None:
            self._view = self._tables.view()
        return self._view

    def glance(self) -> View:
        """The live committed records; keep no record and no iterator of them across an await.

        It costs nothing, where a view copies the outer tables after each entry.
        """
        return self._tables

    def now(self) -> Timestamp:
        """Cluster time."""
        return self.time.now(self._clock.monotonic())

    @property
    def resets(self) -> int:
        """How often cluster time was reset."""
        return count_time_resets(self._tables.cluster)

    def watch(self, watcher: Watcher) -> Callable[[], None]:
        """Call `watcher` after each batch, inside the step that applied it.

        Returns a function that ends the subscription.
        """
        self._watchers.append(watcher)
        return lambda: self._watchers.remove(watcher)

    @contextlib.contextmanager
    def ringing(self, kind: Kind, ring: Callable[[], None]) -> Iterator[None]:
        """Within the context, call `ring` after each batch that touched an object of this kind."""
        self._bells.append((kind, ring))
        try:
            yield
        finally:
            self._bells.remove((kind, ring))

    async def wait_for(self, index: Version) -> None:
        """Returns when the entry at `index` is applied here."""
        if index <= self._tables.index:
            return
        applied: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._waiting[applied] = index
        try:
            await applied
        finally:
            del self._waiting[applied]

    # ---- the state machine

    def apply(self, index: int, command: bytes) -> bytes:
        """Apply a batch of entries.  Deterministic; the result is the index.

        Raises StateError for a batch that this version cannot read: to go on without it would be
        another state than the others'.
        """
        own, resets = self._proposed.pop(command, None), self.resets
        batch = own or _readable(lambda: decode(command))
        self._view = None
        self.last_batch = batch
        touched: list[Touched] = []
        for entry in batch:
            touched.extend(apply(self._tables, Version(index), entry))
            self.time.applied(entry.time, self._clock.monotonic())
        if self.resets != resets:
            self._step_time(is_proposer=own is not None)
        self._notify(touched if self.resets == resets else None)
        return index.to_bytes(8, "big")

    def snapshot(self) -> Iterator[bytes]:
        """The records at this moment, encoded slice by slice when asked for."""
        return snapshot(self.view())

    def install(self, index: int, chunks: Iterable[bytes]) -> None:
        """Replace everything by a snapshot.  Raises StateError if this version cannot read it."""
        resets, self._tables = self.resets, _readable(lambda: restore(chunks))
        assert self._tables.index <= index, (self._tables.index, index)
        self._view = None
        self.time.applied(self._tables.time, self._clock.monotonic())
        if self.resets != resets:
            self._step_time(is_proposer=False)
        self._notify(None)

    def _step_time(self, *, is_proposer: bool) -> None:
        """Follow a reset.  The other managers cannot tell its age, so they begin as at a start."""
        cluster = self._tables.cluster
        if is_proposer and cluster:
            time = self.now() + cluster.time_resets[-1].step
        else:
            time, self.time.is_synchronized = self._clock.wall(), False
        self.time.set(max(time, self._tables.time), self._clock.monotonic())
        self._refuse_queued()  # they may carry times from before

    def _refuse_queued(self) -> None:
        while not self._queue.empty():
            _refuse([self._queue.get_nowait()], NoLeaderError())

    def _notify(self, touched: Sequence[Touched] | None) -> None:
        for watcher in self._watchers:
            watcher(touched)
        kinds = set(Kind) if touched is None else {one.kind for one in touched}
        for kind, ring in self._bells:
            if kind in kinds:
                ring()
        for waiter, index in self._waiting.items():
            if index <= self._tables.index and not waiter.done():
                waiter.set_result(None)

    # ---- writing

    async def write(self, write: Write) -> Version:
        """Decide a write on the leader and commit it; return an index at which it is visible.

        Raises what `decide` raised, InvalidArgumentError (too large), NoLeaderError (not written),
        OutcomeUnknownError (retry with the same request id).  A write of `nothing` waits for no other.
        """
        if write.decide is nothing:
            return await self._current()
        future: asyncio.Future[Version] = asyncio.get_running_loop().create_future()
        await self._queue.put((write, future))
        self._writers += write.is_answered
        if not self._wait_s():
            self._is_due.ring()
        try:
            async with asyncio.timeout(WRITE_TIMEOUT_S):
                return await future
        except TimeoutError:
            raise OutcomeUnknownError("the write was not confirmed in time") from None
        finally:
            self._writers -= write.is_answered

    def _wait_s(self) -> Seconds:
        return self._batching.wait_s(self._writers, asyncio.get_running_loop().time())

    async def _current(self) -> Version:
        """Returns when the view shows all that any client was told: another manager may lead by now."""
        if self._raft is None:
            raise NoLeaderError
        return Version(await self._raft.barrier())

    async def run(self, raft: Log) -> None:
        """Decide and commit, batch by batch."""
        self._raft = raft
        try:
            while True:
                await self._commit(raft, [await self._queue.get()])
                self._batching.committed(self._writers, asyncio.get_running_loop().time())
                await asyncio.sleep(0)  # the answers leave before the next batch is decided
        finally:
            self._raft = None
            self._refuse_queued()

    async def _commit(self, raft: Log, batch: list[tuple[Write, asyncio.Future[Version]]]) -> None:
        try:
            while (wait_s := self._wait_s()) and await self._is_due.wait(wait_s):
                pass
            await self._be_ready(raft)
            self._fill(batch)
            try:
                await self._propose(raft, batch)
            except (_UnfitError, _UndecidedError):
                # What was decided after it may build on it: each by itself, and only it is refused.
                await self._propose_each(raft, batch)
        except SwarmError as error:
            if isinstance(error, OutcomeUnknownError):
                self._ready_term = None
            _refuse(batch, error)
        except asyncio.CancelledError:
            # Not the callers' cancellation: they are told, and ask another manager.
            _refuse(batch, OutcomeUnknownError("this manager has stopped"))
            raise

    async def _be_ready(self, raft: Log) -> None:
        """Everything that earlier leaders acknowledged is applied here; else plans would miss it."""
        term = raft.leading_term()
        if term is None:
            raise NoLeaderError
        if term != self._ready_term:
            await raft.barrier()
            if self.time_source:
                await self.time_source.synchronize()
            if raft.leading_term() != term:
                raise NoLeaderError
            self._ready_term = term

    def _fill(self, batch: list[tuple[Write, asyncio.Future[Version]]]) -> None:
        """Add what waits; a request that is in the batch already stays for the next."""
        ids = {write.request_id for write, _ in batch}
        later = []
        while len(batch) < BATCH_WRITES and not self._queue.empty():
            write, future = self._queue.get_nowait()
            if future.done():
                continue
            if write.request_id and write.request_id in ids:
                later.append((write, future))
            else:
                ids.add(write.request_id)
                batch.append((write, future))
        for item in later:
            self._queue.put_nowait(item)

    async def _propose(self, raft: Log, batch: list[tuple[Write, asyncio.Future[Version]]]) -> None:
        wall = self.time_source.read_reference() if self.time_source else self._clock.wall()
        offset = self.time.slew(wall, self._clock.monotonic())
        if abs(offset) > FAR_OFF_NS:
            log.warning(
                "the managers' clocks are far from the cluster's time",
                extra={"offset_s": offset / 1e9},
            )
        # Strictly later than any entry before, so that the order of records is that of their times.
        now = max(self.now(), self._tables.time + 1)
        writes = [write for write, _ in batch]
        try:
            decided = sequence(self._tables, writes, proposer=self.node_id, now=now)
        except Exception as error:
            raise _UndecidedError("internal error in the decision of a write") from error
        parts = _parts(decided)
        waiting = iter(batch)
        # A part that is in the log is answered for, whatever becomes of the next: if that fails, its
        # writes may be told "not written", those before it may not.
        for part, command in parts:
            asked = list(itertools.islice(waiting, len(part)))
            if command:
                index = await self._propose_part(raft, part, command)
            else:
                index = await self._unwritten([write for write, _ in asked])
            for one, (_, future) in zip(part, asked, strict=True):
                if not future.done():
                    _settle(future, one, index)

    async def _propose_each(
        self, raft: Log, batch: list[tuple[Write, asyncio.Future[Version]]]
    ) -> None:
        for write, future in batch:
            try:
                await self._propose(raft, [(write, future)])
            except _UnfitError as error:
                _refuse([(write, future)], error)
            except _UndecidedError as error:
                log.exception(
                    "internal error while deciding a write", extra={"principal": write.principal}
                )
                _refuse([(write, future)], error)

    async def _unwritten(self, writes: list[Write]) -> Version:
        """The state that answers these: no entry says by its commit that it was the newest."""
        if any(write.is_answered for write in writes):
            return await self._current()
        return self._tables.index

    async def _propose_part(self, raft: Log, part: list[Decided], command: bytes) -> Version:
        self._proposed = {command: tuple(one.entry for one in part if one.entry is not None)}
        return Version(int.from_bytes(await raft.propose(command), "big"))


def _readable(read: Callable[[], T]) -> T:
    try:
        return read()
    except WireError as error:
        raise StateError(str(error)) from error


def _refuse(batch: Iterable[tuple[Write, asyncio.Future[Version]]], error: SwarmError) -> None:
    for _, future in batch:
        if not future.done():
            future.set_exception(error)
            future.exception()  # the caller may have gone


def _settle(future: asyncio.Future[Version], decided: Decided, index: Version) -> None:
    if decided.refused is not None:
        future.set_exception(decided.refused)
        future.exception()  # the caller may have gone
    else:
        future.set_result(index if decided.done is None else decided.done)


def _parts(decided: list[Decided]) -> list[tuple[list[Decided], bytes]]:
    """What is decided, in parts that fit into the log, each with its command (empty: no entries).

    What needs no entry, and what was refused, was decided in sight of the entries before it, and
    stays behind them.  Raises _UnfitError.
    """
    parts: list[tuple[list[Decided], bytes]] = []
    part: list[Decided] = []
    encoded: list[bytes] = []
    size = ARRAY_HEAD_BYTES
    for one in decided:
        entry = b"" if one.entry is None else _encoded(one.entry)
        if encoded and size + len(entry) > PROPOSAL_BYTES:
            parts.append((part, _command(part, encoded)))
            part, encoded, size = [], [], ARRAY_HEAD_BYTES
        part.append(one)
        if entry:
            encoded.append(entry)
            size += len(entry)
    return [*parts, (part, _command(part, encoded) if encoded else b"")]


def _command(part: list[Decided], encoded: list[bytes]) -> bytes:
    """What goes into the log, with the keys of all secrets in it."""
    keys: dict[str, bytes] = {}
    for one in part:
        keys.update(keys_of(one.entry.changes) if one.entry else {})
    return joined(encoded, keys)


def _encoded(entry: Entry) -> bytes:
    """Raises _UnfitError."""
    try:
        data = encode(entry)
    except OverflowError as error:
        raise _UnfitError("the request holds a number that does not fit into 64 bits") from error
    if len(data) + ARRAY_HEAD_BYTES + KEY_ROOM * len(keys_of(entry.changes)) > MOST_BYTES:
        raise _UnfitError(
            f"the request is too large: it takes {len(data)} bytes of the swarm's log, and the "
            f"limit is {MOST_BYTES}"
        )
    return data
