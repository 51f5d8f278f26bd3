"""Queues the proposals and linearizable reads that wait for a Raft member's loop.

Nothing here awaits: the member resolves the futures in its *turns*, which are the iterations of its
loop.  The *core* is the member's Raft state (`core.Core`).  Cancelled futures are skipped.
"""

import asyncio
from collections import deque

from swarmd.errors import OutcomeUnknownError, SwarmError
from swarmd.raft.core import Core
from swarmd.raft.interface import (
    ChangeInProgressError,
    NotLeaderError,
    QueueFullError,
    RaftConfig,
)
from swarmd.raft.membership import Change
from swarmd.raft.syncobj import Done, Outcome

Future = asyncio.Future[bytes]


def _fail(future: asyncio.Future[bytes] | asyncio.Future[int], error: SwarmError) -> None:
    """Set the future's exception, unless it is already done."""
    if not future.done():
        future.set_exception(error)


class Proposals:
    """A bounded queue of commands for the next turn, and the proposals in flight."""

    def __init__(self, config: RaftConfig) -> None:
        self._config = config
        self._queue: deque[tuple[bytes | Change, Future]] = deque()
        self._queued_bytes = 0
        self._in_flight: dict[Future, None] = {}

    def add(self, command: bytes | Change) -> Future:
        """Queue a command and return the future of its result.  Raises QueueFullError."""
        size = len(command) if isinstance(command, bytes) else 0
        config = self._config
        if len(self._queue) >= config.queued_proposals or self._queued_bytes >= config.queued_bytes:
            raise QueueFullError("too many commands wait for the raft log")
        future: Future = asyncio.get_running_loop().create_future()
        self._queue.append((command, future))
        self._queued_bytes += size
        return future

    def hand_over(self, core: Core) -> None:
        """Pass all queued commands to the core, which appends them as one batch in its next tick."""
        if not self._queue:
            return
        queue = self._queue
        self._queue = deque()
        self._queued_bytes = 0
        for command, future in queue:
            if future.done():
                continue
            done = self._make_callback(core, command, future)
            try:
                if isinstance(command, bytes):
                    core.propose(command, done)
                else:
                    core.change(command, done)
            except SwarmError as error:
                _fail(future, error)
            else:
                self._in_flight[future] = None

    def _make_callback(self, core: Core, command: bytes | Change, future: Future) -> Done:
        """Return the callback that resolves `future` with the command's outcome."""

        def done(outcome: Outcome, result: object) -> None:
            self._in_flight.pop(future, None)
            if outcome is Outcome.UNKNOWN:
                _fail(future, OutcomeUnknownError("lost track of the command's log entry"))
            elif outcome is Outcome.REFUSED:
                _fail(future, _refusal_error(core, command))
            elif isinstance(result, SwarmError):
                _fail(future, result)
            elif not future.done():
                assert isinstance(result, bytes)
                future.set_result(result)

        return done

    def forget(self, future: Future) -> None:
        """Stop tracking a proposal whose caller no longer waits."""
        self._in_flight.pop(future, None)

    def refuse_queued(self, error: SwarmError) -> None:
        """Fail the commands that are still queued; they will never be applied."""
        queue = self._queue
        self._queue = deque()
        self._queued_bytes = 0
        for _, future in queue:
            _fail(future, error)

    def close(self) -> None:
        """At shutdown, refuse queued commands and fail the others with OutcomeUnknownError."""
        self.refuse_queued(NotLeaderError(None))
        for future in list(self._in_flight):
            _fail(future, OutcomeUnknownError("this raft member has stopped"))
        self._in_flight.clear()


def _refusal_error(core: Core, command: bytes | Change) -> SwarmError:
    """Return the error that explains why pysyncobj refused the command."""
    if isinstance(command, Change) and core.syncobj.leads:
        return ChangeInProgressError("another membership change is not finished yet")
    return NotLeaderError(None if core.syncobj.leads else core.syncobj.leader)


class Barriers:
    """Reads that wait for a majority; those that arrive during one round share the next."""

    def __init__(self) -> None:
        self._queued: list[asyncio.Future[int]] = []
        #: the read being confirmed, and the futures that wait for it
        self._read_id: int | None = None
        self._confirming: list[asyncio.Future[int]] = []

    def add(self) -> asyncio.Future[int]:
        """Queue a read; its future resolves to the applied index once a majority confirms."""
        future: asyncio.Future[int] = asyncio.get_running_loop().create_future()
        self._queued.append(future)
        return future

    def turn(self, core: Core) -> None:
        """Resolve the confirmed reads, and request confirmation for new ones."""
        if self._read_id is None and not self._queued:
            return
        self._resolve_current_read(core)
        if self._read_id is None and self._queued:
            self._start_read(core)
            self._resolve_current_read(core)  # a sole voter confirms its own read at once

    def _resolve_current_read(self, core: Core) -> None:
        """Resolve the current read's futures once it is confirmed, or leadership is lost."""
        if self._read_id is None:
            return
        # True means confirmed, None means still pending, and False means that the read has failed
        # or that no caller waits for it.
        is_confirmed: bool | None = False
        if all(future.done() for future in self._confirming):
            core.drop_read(self._read_id)
        else:
            is_confirmed = core.take_read(self._read_id)
        if is_confirmed is None:
            return
        for future in self._confirming:
            if not is_confirmed:
                _fail(future, NotLeaderError(core.syncobj.leader))
            elif not future.done():
                future.set_result(core.syncobj.applied)
        self._read_id = None
        self._confirming = []

    def _start_read(self, core: Core) -> None:
        """Request one confirmation for all queued reads, or fail them if we do not lead."""
        if not core.syncobj.leads:
            for future in self._queued:
                _fail(future, NotLeaderError(core.syncobj.leader))
            self._queued = []
            return
        self._read_id = core.start_read()
        if self._read_id is None:
            return  # our first entry is not committed yet: ask in the next turn
        self._confirming = self._queued
        self._queued = []

    def close(self) -> None:
        """At shutdown, fail all waiting reads with NotLeaderError."""
        for future in [*self._queued, *self._confirming]:
            _fail(future, NotLeaderError(None))
        self._queued = []
        self._confirming = []
        self._read_id = None
