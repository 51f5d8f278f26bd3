"""Timeouts of equal length that share one timer.

`asyncio.timeout` sets and cancels a timer for each `with` block.  That is too slow for frequent
calls: a single write passes through three such blocks.
"""

import asyncio
from typing import Any


class Timeouts:
    """`with timeouts.start():` acts as `async with asyncio.timeout(seconds):`."""

    def __init__(self, seconds: float) -> None:
        self._seconds = seconds
        #: the deadlines of the open blocks, earliest first
        self._deadlines: dict[Timeout, float] = {}
        self._has_timer = False

    def start(self) -> Timeout:
        """Start a timeout for the current task.  Enter it at once."""
        task = asyncio.current_task()
        assert task is not None
        timeout = Timeout(task, self._deadlines)
        deadline = task.get_loop().time() + self._seconds
        self._deadlines[timeout] = deadline
        if not self._has_timer:
            self._set_timer(deadline)
        return timeout

    def _set_timer(self, deadline: float) -> None:
        self._has_timer = True
        asyncio.get_running_loop().call_at(deadline, self._expire, deadline)

    def _expire(self, due: float) -> None:
        self._has_timer = False
        now = max(due, asyncio.get_running_loop().time())  # a timer may fire a little early
        for timeout, deadline in list(self._deadlines.items()):
            if deadline > now:
                self._set_timer(deadline)
                return
            del self._deadlines[timeout]
            timeout.task.cancel()


class Timeout:
    """A block that raises TimeoutError if its deadline has cancelled it."""

    __slots__ = ("_cancellations", "_deadlines", "task")

    def __init__(self, task: asyncio.Task[Any], deadlines: dict[Timeout, float]) -> None:
        self.task = task
        self._deadlines = deadlines
        self._cancellations = task.cancelling()

    def __enter__(self) -> None:
        pass

    def __exit__(self, _kind: object, error: BaseException | None, _traceback: object) -> None:
        if self._deadlines.pop(self, None) is not None:
            return  # The block has ended before its deadline.
        is_only_cause = self.task.uncancel() <= self._cancellations
        if is_only_cause and isinstance(error, asyncio.CancelledError):
            raise TimeoutError from error
