"""Helpers for the agent's loops: waiting for the first of several tasks, and a steady clock."""

import asyncio
import contextlib
from collections.abc import AsyncGenerator, AsyncIterator, Coroutine

from swarmd.agent.records import ClockOrigin
from swarmd.ports import Clock, Seconds, Timestamp

_NS_PER_SECOND = 1_000_000_000


class SteadyClock:
    """The wall-clock time at start-up, advanced by the monotonic clock.

    It never jumps while the process runs, so deadlines stay valid.  It is still comparable with
    times that the previous process saved.
    """

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._offset = clock.wall() - int(clock.monotonic() * _NS_PER_SECOND)

    def now(self) -> Timestamp:
        """Return the nanoseconds since 1970."""
        return self._offset + int(self._clock.monotonic() * _NS_PER_SECOND)

    def find_origin(self) -> ClockOrigin:
        """Return what a later process needs to convert these times, even after a clock change."""
        return ClockOrigin(boot=self._clock.boot(), offset=self._offset)

    def as_shown(self, at: Timestamp) -> Timestamp:
        """Convert `at` to wall-clock time, which may have been set since start-up.

        The offset is rounded to seconds, so that converting a time twice gives the same result.
        """
        return at + round((self._clock.wall() - self.now()) / _NS_PER_SECOND) * _NS_PER_SECOND

    def until(self, at: Timestamp | None) -> Seconds | None:
        """Return the seconds from now until `at`, or None if `at` is None."""
        return None if at is None else max(0, at - self.now()) / _NS_PER_SECOND


async def first_end(
    *runs: Coroutine[None, None, None], expected: tuple[type[Exception], ...]
) -> Exception | None:
    """Run coroutines until one returns or raises an `expected` error, then cancel the rest.

    Returns that error, if any.  Other errors propagate in an ExceptionGroup.
    """
    result: asyncio.Future[Exception | None] = asyncio.get_running_loop().create_future()

    async def watch(run: Coroutine[None, None, None]) -> None:
        failure: Exception | None = None
        try:
            await run
        except expected as error:
            failure = error
        if not result.done():
            result.set_result(failure)

    async with asyncio.TaskGroup() as group:
        tasks = [group.create_task(watch(run)) for run in runs]
        try:
            return await result
        finally:
            for task in tasks:
                task.cancel()


@contextlib.asynccontextmanager
async def closing[T](stream: AsyncIterator[T]) -> AsyncIterator[AsyncIterator[T]]:
    """Close the stream when the block ends, without waiting for the garbage collector."""
    try:
        yield stream
    finally:
        if isinstance(stream, AsyncGenerator):
            await stream.aclose()
