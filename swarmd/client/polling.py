"""Lets a command wait by repeating a request, even through an outage of the daemon or the leader.

    for tasks in poll(lambda: client.list("/tasks"), timeout_s=60, advice="See `swarmd ps`"):
        if not tasks:
            return
    raise PreconditionError("the tasks still run")

Only the function that `poll` calls is repeated after an error.  So that function must make all the
requests of one iteration, and be safe to repeat.  Use `retry` for a single read.
"""

import math
import time
from collections.abc import Callable, Iterator

from swarmd.errors import ErrorCode, SwarmError, UnavailableError

#: Enough for an election, or for a restart of the daemon.
MAX_OUTAGE_S = 60.0
_RETRY_INTERVAL_S = 0.5
_OUTAGE_STATUSES = (500, 502, 503, 504)  # Docker's API reports a missing leader with 500


class Deadline:
    """A moment that lies `seconds` ahead; `math.inf` for never."""

    def __init__(self, seconds: float) -> None:
        self._at = time.perf_counter() + seconds

    @property
    def has_passed(self) -> bool:
        """Whether the moment has come."""
        return time.perf_counter() >= self._at


def is_outage(error: Exception) -> bool:
    """Whether the daemon or the leader is away, as opposed to refusing the request."""
    if isinstance(error, SwarmError) and error.code is ErrorCode.INVALID_ARGUMENT:
        return False  # Docker's API refuses some requests with 500, too
    is_unanswered = isinstance(error, UnavailableError | ConnectionResetError | TimeoutError)
    return is_unanswered or getattr(error, "status", 0) in _OUTAGE_STATUSES


def retry[T](
    ask: Callable[[], T],
    *,
    advice: str = "",
    max_outage_s: float = MAX_OUTAGE_S,
    on_outage: Callable[[Exception], None] | None = None,
) -> T:
    """Return the result of `ask`, which is repeated during an outage.  A refusal is raised at once.

    `on_outage` is called with the first error.  After `max_outage_s`, this raises UnavailableError
    with the last error and with `advice`, a text that says what goes on without the command.
    """
    deadline = Deadline(max_outage_s)
    while True:
        try:
            return ask()
        except (SwarmError, OSError) as error:
            if not is_outage(error):
                raise
            if deadline.has_passed:
                raise UnavailableError(f"{error}\n{advice}".rstrip()) from error
            if on_outage:
                on_outage(error)
                on_outage = None
        pause(_RETRY_INTERVAL_S)


def poll[T](
    ask: Callable[[], T],
    *,
    interval_s: float = 0.1,
    timeout_s: float = math.inf,
    advice: str = "",
    max_outage_s: float = MAX_OUTAGE_S,
    on_outage: Callable[[Exception], None] | None = None,
) -> Iterator[T]:
    """Yield the result of `ask` now and after each interval.  Errors are handled as in `retry`.

    The iteration ends after the first result that arrives later than `timeout_s`.  So an outage
    is never mistaken for a timeout: it passes, or raises an error after `max_outage_s`.
    """
    deadline = Deadline(timeout_s)
    while True:
        yield retry(ask, advice=advice, max_outage_s=max_outage_s, on_outage=on_outage)
        if deadline.has_passed:
            return
        pause(interval_s)


def pause(seconds: float) -> None:
    """Sleep once, for something that cannot be polled.  A loop should use `poll`."""
    time.sleep(seconds)
