"""Events that wake waiting asyncio tasks.

A `Bell` is an auto-reset event for one loop: `ring` sets it, and `wait` clears it.  A `Broadcast`
wakes all tasks that are waiting at that moment.
"""

import asyncio
import contextlib


class Bell:
    """Wakes one waiting loop.  A ring is kept until the next wait, and several count as one."""

    def __init__(self) -> None:
        self._event = asyncio.Event()

    def ring(self) -> None:
        """Wake the waiting loop, or make its next wait return at once."""
        self._event.set()

    async def wait(self, at_most_s: float | None = None) -> bool:
        """Wait up to `at_most_s` for a ring.  Returns whether there was one since the last wait."""
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(at_most_s):
                await self._event.wait()
        is_rung = self._event.is_set()
        self._event.clear()
        return is_rung


class Broadcast:
    """Wakes all tasks that wait.  A notification is not kept, so they check their condition first."""

    def __init__(self) -> None:
        self._event = asyncio.Event()

    def notify(self) -> None:
        """Wake every task that waits now."""
        self._event.set()
        self._event.clear()

    async def wait(self) -> None:
        """Wait for the next notification."""
        await self._event.wait()


class TimedEvent(asyncio.Event):
    """An event that a timer can set."""

    _timer: asyncio.TimerHandle | None = None

    def start_timer(self, delay_s: float) -> None:
        """Set the event after the delay.  If a timer is running, that one is kept instead."""
        if self._timer is None:
            self._timer = asyncio.get_running_loop().call_later(delay_s, self._expire)

    def cancel_timer(self) -> None:
        """Stop the timer, if one is running."""
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None

    def _expire(self) -> None:
        self._timer = None
        self.set()
