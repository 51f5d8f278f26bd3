"""Supervision: the one place where a loop that failed is started again.

Everything concurrent in swarmd belongs to a TaskGroup or to `supervise`; nothing is started and
forgotten.  Never re-raise in `except*`: it wraps a CancelledError in a group, and the task then
counts as failed.
"""

import asyncio
import logging
from collections import Counter
from collections.abc import Awaitable, Callable

from swarmd.lib.backoff import Backoff

log = logging.getLogger(__name__)


#: A loop counts as crashing if it has crashed this often within `_CRASH_WINDOW_MINUTES`.
_REPEATED_CRASHES = 3
_CRASH_WINDOW_MINUTES = 10


class Crashes:
    """Records the crashes of one daemon's loops.  Times are on the event loop's clock."""

    def __init__(self) -> None:
        #: How often each loop has crashed since the daemon started.
        self.counts = Counter[str]()
        #: For each loop, the times of its last crashes and the type of the last exception.
        self._last: dict[str, tuple[tuple[float, ...], str]] = {}

    def record(self, loop: str, error: BaseException, now: float) -> None:
        """Count a crash.  The exception's text is only logged, since it may quote a secret."""
        self.counts[loop] += 1
        times, _ = self._last.get(loop, ((), ""))
        recent_times = (*times, now)[-_REPEATED_CRASHES:]
        error_type = type(leaves(error)[0]).__name__
        self._last[loop] = recent_times, error_type

    def repeated(self, now: float) -> tuple[str, ...]:
        """Return a sentence, without its full stop, for each loop that keeps crashing."""
        return tuple(
            f'swarmd\'s "{loop}" loop keeps crashing ({self.counts[loop]} times, last with {kind} '
            f'{now - times[-1]:.0f} s ago): look for "internal error" in this node\'s log, and '
            "report it as a bug"
            for loop, (times, kind) in self._last.items()
            if len(times) == _REPEATED_CRASHES and now - times[0] < _CRASH_WINDOW_MINUTES * 60
        )


async def supervise(
    name: str,
    run: Callable[[], Awaitable[None]],
    uniform: Callable[[float, float], float],
    crashes: Crashes | None = None,
    *,
    fatal: tuple[type[Exception], ...] = (),
) -> None:
    """Run `run()` until it returns; restart it with fresh state and back-off after a failure.

    `uniform` draws the jitter (`Random.uniform`).  Cancellation propagates.  So does an exception
    of a type in `fatal`, unwrapped from its group.
    """
    crashes = crashes or Crashes()
    backoff = Backoff(uniform, first_s=0.1, most_s=8.0)
    while True:
        started_at = asyncio.get_running_loop().time()
        try:
            await run()
        except (Exception, BaseExceptionGroup) as error:
            _check_cancelled()
            for leaf in leaves(error):
                if isinstance(leaf, fatal):
                    raise leaf from error
            log.exception("internal error, starting this part again", extra={"loop": name})
            crashes.record(name, error, asyncio.get_running_loop().time())
        else:
            return
        if asyncio.get_running_loop().time() - started_at > backoff.most_s:
            backoff.reset()
        await asyncio.sleep(backoff.next_s())


async def convert_bugs[T](
    work: Awaitable[T], into: Callable[[str], Exception], *expected: type[Exception]
) -> T:
    """Await one operation, and raise `into(text)` for any exception that is not `expected`.

    The operation then fails in its usual way.  Otherwise its loop would crash, take the other
    operations along, and begin the same work again without end.
    """
    try:
        return await work
    except expected:
        raise
    except Exception as error:
        _check_cancelled()
        if all(isinstance(leaf, expected) for leaf in leaves(error)):
            raise leaves(error)[0] from error
        raise into(log_bug(error)) from error


def log_bug(error: Exception) -> str:
    """Log an unexpected exception, and return a text for users that does not quote it."""
    log.error("internal error in an operation", exc_info=error)
    return (
        f"internal error ({type(leaves(error)[0]).__name__}): find its traceback with "
        "`swarmd node logs`, and report it as a bug"
    )


def _check_cancelled() -> None:
    """Raise the cancellation that a failure during the clean-up has hidden."""
    task = asyncio.current_task()
    if task is not None and task.cancelling():
        raise asyncio.CancelledError


def expire(timeout: asyncio.Timeout | None, after_s: float = 0.0) -> None:
    """Make another task's timeout fire after `after_s`.  Do nothing if it has already fired."""
    if timeout is not None and not timeout.expired():
        timeout.reschedule(asyncio.get_running_loop().time() + after_s)


def leaves(error: BaseException) -> list[BaseException]:
    """Return the exceptions in a group, or the exception itself."""
    if not isinstance(error, BaseExceptionGroup):
        return [error]
    return [leaf for inner in error.exceptions for leaf in leaves(inner)]
