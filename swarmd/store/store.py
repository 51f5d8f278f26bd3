"""The store: the replicated records of this manager, and the loop through which the leader writes.

It is the state machine under Raft (`apply`, `snapshot`, `install`) and the only caller of the
sequencer.  Readers take a view, and code that must follow changes subscribes.  One batch is in
flight at a time.  The writes that arrive meanwhile are decided together as the next one (see
`batching`).
"""

import asyncio
import contextlib
import itertools
import logging
from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Protocol

from swarmd.errors import (
    InvalidArgumentError,
    NoLeaderError,
    OutcomeUnknownError,
    StateError,
    SwarmError,
    WireError,
)
from swarmd.lib.bell import Bell
from swarmd.lib.timeouts import Timeouts
from swarmd.model.ids import RequestID, Version
from swarmd.ports import Clock, Seconds, Timestamp
from swarmd.store.apply import Touched, apply, restore, snapshot
from swarmd.store.batching import Batching
from swarmd.store.clock import FAR_OFF_NS, ClusterTime
from swarmd.store.entry import (
    ARRAY_HEAD_BYTES,
    KEY_ROOM,
    Change,
    Entry,
    Kind,
    PutSpec,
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


#: The maximum number of writes in a batch.
BATCH_WRITES = 256
#: The maximum number of writes that wait for a batch.
QUEUE_WRITES = 4096
#: The maximum size of a proposal, unless a single write is larger.
PROPOSAL_BYTES = 1 << 20
#: The size limit of one write: raft.interface.RaftConfig.max_command_bytes, envelope included.
MOST_BYTES = 3 << 19
#: A write that gets no answer within this time has an unknown outcome.
WRITE_TIMEOUT_S = 20.0

#: A function that is called after each batch with what it changed.  None means that anything may
#: have changed.
Watcher = Callable[[Sequence[Touched] | None], None]


class EntryTooLargeError(InvalidArgumentError):
    """A write that no log entry can hold; nothing of its batch was proposed."""


class _DecisionFailedError(SwarmError):
    """A write's `decide` raised an unexpected exception; nothing of its batch was proposed."""


class Log(Protocol):
    """The part of Raft that the store uses."""

    async def propose(self, command: bytes) -> bytes:
        """Replicate a command, and return the result of the local `Store.apply`.

        Raises NoLeaderError, OutcomeUnknownError.
        """
        ...

    async def barrier(self) -> int:
        """Wait until all acknowledged entries are applied here.  Raises NoLeaderError."""
        ...

    def leading_term(self) -> int | None:
        """Return the term in which this member leads, or None."""
        ...


class TimeSource(Protocol):
    """The leader's access to the other managers' clocks."""

    async def synchronize(self) -> None:
        """Compare cluster time with the other managers, unless that was done."""
        ...

    def read_reference(self) -> Timestamp:
        """Return the time to slew towards."""
        ...


class Store:
    """A manager's copy of the cluster's records, as a Raft state machine."""

    def __init__(self, clock: Clock, node_id: str) -> None:
        self._clock = clock
        self.node_id = node_id
        self._tables = Tables()
        self._view: View | None = None
        self.time = ClusterTime(clock.wall(), clock.monotonic())
        #: the other managers' clocks; if None, only this host's clock counts
        self.time_source: TimeSource | None = None
        #: the batch proposed here, by its command, so that applying it needs no decoded copy
        self._proposed: dict[bytes, tuple[Entry, ...]] = {}
        #: the entries that were applied last, for watchers
        self.last_batch: Sequence[Entry] = ()
        self._watchers: list[Watcher] = []
        self._kind_subscribers: list[tuple[Kind, Callable[[], None]]] = []
        #: the futures of `wait_for`, and the index that each waits for
        self._index_waiters: dict[asyncio.Future[None], Version] = {}
        self._queue: asyncio.Queue[tuple[Write, asyncio.Future[Version]]] = asyncio.Queue(
            QUEUE_WRITES
        )
        self._batching = Batching(BATCH_WRITES)
        self._batch_due = Bell()
        self._timeouts = Timeouts(WRITE_TIMEOUT_S)
        #: the number of clients and nodes that wait for a write; the control loop is not counted
        self._waiting_writers = 0
        #: the term in which this manager is known to have applied all earlier entries, so that it
        #: may decide writes.  It is cleared after a write whose outcome is unknown
        self._ready_term: int | None = None
        #: set while `run` is running
        self._raft: Log | None = None

    # ---- reading

    def view(self) -> View:
        """Return an immutable view of the committed records."""
        if self._view is None:
            self._view = self._tables.view()
        return self._view

    def glance(self) -> View:
        """Return the committed records without taking a snapshot, for a quick read.

        Unlike the result of `view`, this object changes when the next entry is applied, so do not
        use it across an await.  It is cheaper, because after `view` the next entry has to copy the
        outer tables.
        """
        return self._tables

    def now(self) -> Timestamp:
        """Return the current cluster time."""
        return self.time.now(self._clock.monotonic())

    @property
    def resets(self) -> int:
        """The number of times that cluster time was reset."""
        return count_time_resets(self._tables.cluster)

    def watch(self, watcher: Watcher) -> Callable[[], None]:
        """Call `watcher` after each batch, inside the step that applied it.

        Returns a function that ends the subscription.
        """
        self._watchers.append(watcher)
        return lambda: self._watchers.remove(watcher)

    @contextlib.contextmanager
    def ringing(self, kind: Kind, ring: Callable[[], None]) -> Iterator[None]:
        """Within the context, call the callback `ring` after each batch that changes this kind."""
        self._kind_subscribers.append((kind, ring))
        try:
            yield
        finally:
            self._kind_subscribers.remove((kind, ring))

    async def wait_for(self, index: Version) -> None:
        """Wait until the entry at `index` is applied here."""
        if index <= self._tables.index:
            return
        applied: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._index_waiters[applied] = index
        try:
            await applied
        finally:
            del self._index_waiters[applied]

    # ---- the state machine

    def apply(self, index: int, command: bytes) -> bytes:
        """Apply a batch of entries deterministically, and return the encoded index.

        Raises StateError for a batch that this version cannot read: skipping it would make this
        member diverge from the others.
        """
        own_batch = self._proposed.pop(command, None)
        resets_before = self.resets
        batch = own_batch or _decode_or_stop(lambda: decode(command))
        self._view = None
        self.last_batch = batch
        touched: list[Touched] = []
        for entry in batch:
            touched.extend(apply(self._tables, Version(index), entry))
            self.time.applied(entry.time, self._clock.monotonic())
        if self.resets == resets_before:
            self._notify(touched)
        else:
            # A reset of cluster time changes times in all records, so watchers must read them anew.
            self._step_time(is_proposer=own_batch is not None)
            self._notify(None)
        return index.to_bytes(8, "big")

    def snapshot(self) -> Iterator[bytes]:
        """Return the records at this moment, as slices that are encoded on demand."""
        return snapshot(self.view())

    def install(self, index: int, chunks: Iterable[bytes]) -> None:
        """Replace everything by a snapshot.  Raises StateError if this version cannot read it."""
        resets_before = self.resets
        self._tables = _decode_or_stop(lambda: restore(chunks))
        assert self._tables.index <= index, (self._tables.index, index)
        self._view = None
        self.time.applied(self._tables.time, self._clock.monotonic())
        if self.resets != resets_before:
            self._step_time(is_proposer=False)
        self._notify(None)

    def _step_time(self, *, is_proposer: bool) -> None:
        """Step the clock after a reset of cluster time.

        Only the proposer knows how old the reset is.  The others use their wall clock, as at
        startup.
        """
        cluster = self._tables.cluster
        if is_proposer and cluster:
            time = self.now() + cluster.time_resets[-1].step
        else:
            time = self._clock.wall()
            self.time.is_synchronized = False
        self.time.set(max(time, self._tables.time), self._clock.monotonic())
        self._refuse_queued()  # queued writes may carry times from before the reset

    def _refuse_queued(self) -> None:
        """Fail all queued writes with NoLeaderError."""
        while not self._queue.empty():
            _fail_writes([self._queue.get_nowait()], NoLeaderError())

    def _notify(self, touched: Sequence[Touched] | None) -> None:
        """Call watchers and subscribers, and wake the waiters whose index is applied.

        If a watcher raises an error, the others are still notified, because the batch is never
        applied again.  The first error is raised at the end.
        """
        errors = []
        for watcher in self._watchers:
            try:
                watcher(touched)
            except Exception as error:
                errors.append(error)
                # The watcher has missed changes, and must read everything anew.
                if touched is not None:
                    _resync_watcher(watcher)
        kinds = set(Kind) if touched is None else {item.kind for item in touched}
        for kind, callback in self._kind_subscribers:
            if kind in kinds:
                callback()
        for waiter, index in self._index_waiters.items():
            if index <= self._tables.index and not waiter.done():
                waiter.set_result(None)
        for later_error in errors[1:]:
            log.error("a watcher of the store has failed", exc_info=later_error)
        if errors:
            raise errors[0]

    # ---- writing

    async def write(self, write: Write) -> Version:
        """Decide a write on the leader and commit it; return an index at which it is visible.

        Raises what `decide` raised, InvalidArgumentError if the write is too large, NoLeaderError
        if it was not written, and OutcomeUnknownError if the caller should retry with the same
        request id.  A write whose `decide` is `nothing` waits for no other write.
        """
        if write.decide is nothing:
            return await self._read_barrier()
        future: asyncio.Future[Version] = asyncio.get_running_loop().create_future()
        await self._queue.put((write, future))
        has_waiting_client = write.is_answered
        if has_waiting_client:
            self._waiting_writers += 1
        if not self._batch_delay_s():
            self._batch_due.ring()
        try:
            with self._timeouts.start():
                return await future
        except TimeoutError:
            raise OutcomeUnknownError("the write was not confirmed in time") from None
        finally:
            if has_waiting_client:
                self._waiting_writers -= 1

    def _batch_delay_s(self) -> Seconds:
        return self._batching.wait_s(self._waiting_writers, asyncio.get_running_loop().time())

    async def _read_barrier(self) -> Version:
        """Wait until the view shows every acknowledged write, and return its index.

        Another manager may have become the leader without our knowledge, and have acknowledged
        writes that we lack.  So the barrier first confirms that we still lead.
        """
        if self._raft is None:
            raise NoLeaderError
        return Version(await self._raft.barrier())

    async def run(self, raft: Log) -> None:
        """Decide and commit the queued writes in batches, until cancelled."""
        self._raft = raft
        try:
            while True:
                await self._commit(raft, [await self._queue.get()])
                self._batching.committed(self._waiting_writers, asyncio.get_running_loop().time())
                await asyncio.sleep(0)  # the answers leave before the next batch is decided
        finally:
            self._raft = None
            self._refuse_queued()

    async def _commit(self, raft: Log, batch: list[tuple[Write, asyncio.Future[Version]]]) -> None:
        """Wait briefly for more writes, then commit the batch and answer its callers."""
        try:
            while wait_s := self._batch_delay_s():
                was_woken = await self._batch_due.wait(wait_s)
                if not was_woken:
                    break
            await self._ensure_ready(raft)
            self._fill_batch(batch)
            try:
                await self._propose(raft, batch)
            except EntryTooLargeError, _DecisionFailedError:
                # Later writes may build on the bad one.  Retry each alone, so that only it fails.
                await self._propose_each(raft, batch)
        except SwarmError as error:
            if isinstance(error, OutcomeUnknownError):
                self._ready_term = None
            _fail_writes(batch, error)
        except asyncio.CancelledError:
            # The callers were not cancelled: give them an error, so they ask another manager.
            _fail_writes(batch, OutcomeUnknownError("this manager has stopped"))
            raise

    async def _ensure_ready(self, raft: Log) -> None:
        """Wait until all entries of earlier leaders are applied, so that decisions see them."""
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

    def _fill_batch(self, batch: list[tuple[Write, asyncio.Future[Version]]]) -> None:
        """Move queued writes into the batch; a duplicate request id waits for the next one."""
        ids = {write.request_id for write, _ in batch}
        deferred = []
        while len(batch) < BATCH_WRITES and not self._queue.empty():
            write, future = self._queue.get_nowait()
            if future.done():
                continue
            if write.request_id and write.request_id in ids:
                deferred.append((write, future))
            else:
                ids.add(write.request_id)
                batch.append((write, future))
        for item in deferred:
            self._queue.put_nowait(item)

    async def _propose(self, raft: Log, batch: list[tuple[Write, asyncio.Future[Version]]]) -> None:
        """Decide the batch's writes, propose their entries, and resolve their futures."""
        wall = self.time_source.read_reference() if self.time_source else self._clock.wall()
        offset = self.time.slew(wall, self._clock.monotonic())
        if abs(offset) > FAR_OFF_NS:
            log.warning(
                "the managers' clocks are far from the cluster's time",
                extra={"offset_s": offset / 1e9},
            )
        # The batch is strictly later than all earlier entries, so that times give the order of
        # records.
        now = max(self.now(), self._tables.time + 1)
        writes = [write for write, _ in batch]
        try:
            decided = sequence(self._tables, writes, proposer=self.node_id, now=now)
        except Exception as error:
            raise _DecisionFailedError("internal error in the decision of a write") from error
        parts = _split_into_commands(decided)
        unanswered = iter(batch)
        # A large batch is split into parts, each of which is one Raft command.  The writes of a part
        # are answered as soon as it is committed.  If a later part fails, all unanswered writes are
        # told "not written", which would be false for those of a committed part.
        for part, command in parts:
            requests = list(itertools.islice(unanswered, len(part)))
            if command:
                index = await self._propose_part(raft, part, command)
            else:
                index = await self._index_without_commit([write for write, _ in requests])
            for decision, (_, future) in zip(part, requests, strict=True):
                if not future.done():
                    _resolve(future, decision, index)

    async def _propose_each(
        self, raft: Log, batch: list[tuple[Write, asyncio.Future[Version]]]
    ) -> None:
        """Propose each write alone, and fail only those that are too large or hit a bug."""
        for write, future in batch:
            try:
                await self._propose(raft, [(write, future)])
            except EntryTooLargeError as error:
                _fail_writes([(write, future)], error)
            except _DecisionFailedError as error:
                log.exception(
                    "internal error while deciding a write", extra={"principal": write.principal}
                )
                _fail_writes([(write, future)], error)

    async def _index_without_commit(self, writes: list[Write]) -> Version:
        """Return the index with which to answer writes that produced no entry.

        Nothing was committed, so we have no proof that we still lead, and the writes may have been
        decided on an outdated state.  If a client waits for the answer, a read barrier checks that.
        """
        if any(write.is_answered for write in writes):
            return await self._read_barrier()
        return self._tables.index

    async def _propose_part(self, raft: Log, part: list[Decided], command: bytes) -> Version:
        """Replicate one command, and return the index at which it was applied."""
        self._proposed = {
            command: tuple(decision.entry for decision in part if decision.entry is not None)
        }
        return Version(int.from_bytes(await raft.propose(command), "big"))


def _decode_or_stop[T](read: Callable[[], T]) -> T:
    """Call `read`, and turn a WireError into a StateError, which stops the Raft member."""
    try:
        return read()
    except WireError as error:
        raise StateError(str(error)) from error


def _resync_watcher(watcher: Watcher) -> None:
    try:
        watcher(None)
    except Exception:
        log.exception("a watcher of the store could not read the state anew")


def _fail_writes(batch: Iterable[tuple[Write, asyncio.Future[Version]]], error: SwarmError) -> None:
    for _, future in batch:
        if not future.done():
            future.set_exception(error)
            future.exception()  # mark it as retrieved: the caller may be gone


def _resolve(future: asyncio.Future[Version], decided: Decided, index: Version) -> None:
    """Complete a write's future with its refusal, or the index at which it is visible."""
    if decided.refused is not None:
        future.set_exception(decided.refused)
        future.exception()  # mark it as retrieved: the caller may be gone
    else:
        future.set_result(index if decided.done is None else decided.done)


def _split_into_commands(decided: list[Decided]) -> list[tuple[list[Decided], bytes]]:
    """Split decisions into parts that fit the log, each with its command (empty if no entries).

    A refusal, or a write that changes nothing, may depend on the entries that were decided before
    it.  So it keeps its place in the order, and is answered only once those entries are committed.
    Raises EntryTooLargeError.
    """
    parts: list[tuple[list[Decided], bytes]] = []
    part: list[Decided] = []
    encoded: list[bytes] = []
    size = ARRAY_HEAD_BYTES
    for decision in decided:
        entry = b"" if decision.entry is None else _encode_checked(decision.entry)
        if encoded and size + len(entry) > PROPOSAL_BYTES:
            parts.append((part, _build_command(part, encoded)))
            part = []
            encoded = []
            size = ARRAY_HEAD_BYTES
        part.append(decision)
        if entry:
            encoded.append(entry)
            size += len(entry)
    return [*parts, (part, _build_command(part, encoded) if encoded else b"")]


def _build_command(part: list[Decided], encoded: list[bytes]) -> bytes:
    """Join a part's encoded entries and the keys of their secrets into one Raft command."""
    keys: dict[str, bytes] = {}
    for decision in part:
        keys.update(keys_of(decision.entry.changes) if decision.entry else {})
    return joined(encoded, keys)


def check_fits(changes: Sequence[Change]) -> None:
    """Raise the EntryTooLargeError that a write of these changes would get, without writing."""
    _encode_checked(
        Entry(
            feature_level=0, time=0, proposer="", request_id=RequestID(""), changes=tuple(changes)
        )
    )


def _encode_checked(entry: Entry) -> bytes:
    """Encode an entry.  Raises EntryTooLargeError if it, or a number in it, is too large."""
    try:
        data = encode(entry)
    except OverflowError as error:
        raise EntryTooLargeError(
            "the request holds a number that does not fit into 64 bits"
        ) from error
    key_bytes = KEY_ROOM * len(keys_of(entry.changes))
    if len(data) + ARRAY_HEAD_BYTES + key_bytes > MOST_BYTES:
        has_spec = any(isinstance(change, PutSpec) for change in entry.changes)
        advice = ". Move a service's long variables and labels into configs" if has_spec else ""
        raise EntryTooLargeError(
            f"the request is too large: it takes {len(data)} bytes of the swarm's log, and the "
            f"limit is {MOST_BYTES}{advice}"
        )
    return data
