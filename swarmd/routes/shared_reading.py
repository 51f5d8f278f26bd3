"""Lets concurrent callers share one query of a proxy.

However many callers there are, they leave the proxy time for the leader's own queries.
"""

import asyncio
from collections.abc import Awaitable, Callable

from swarmd.ports import Seconds

#: The pause between the end of one reading and the start of the next.
_PAUSE_S: Seconds = 0.1


class SharedReading[Result]:
    """Runs one reading at a time.  If it fails or is cancelled, the next caller begins another."""

    def __init__(self, read: Callable[[], Awaitable[Result]]) -> None:
        self._read = read
        self._turn = asyncio.Lock()
        #: how many readings have begun
        self._count = 0
        #: the number and the result of the last one that succeeded
        self._last: tuple[int, Result] | None = None
        self._next_at: Seconds = 0

    async def read(self) -> Result:
        """Return the result of a reading that began after this call, so it lacks no earlier request."""
        begun_before = self._count
        clock = asyncio.get_running_loop().time
        async with self._turn:
            if self._last is not None:
                number, result = self._last
                if number > begun_before:
                    return result
            if (pause_s := self._next_at - clock()) > 0:
                await asyncio.sleep(pause_s)
            self._count += 1
            try:
                result = await self._read()
            finally:
                self._next_at = clock() + _PAUSE_S
            self._last = self._count, result
            return result
