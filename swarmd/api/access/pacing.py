"""Limits how much of the daemon a client may take.

A client that asks too much is slowed down, not refused: Traefik asks once for each task, and would
drop the routes of those for which it gets an error.
"""

import asyncio
import contextlib
from collections.abc import Awaitable, Callable, Iterator

from swarmd.api.message import Response
from swarmd.errors import UnavailableError

REQUESTS_PER_S = 200
#: A client that has been quiet for this long may use up that time's requests at once.
BURST_S = 10.0
#: Each such number of bytes in a response counts as one more request.
REQUEST_BYTES = 16 * 1024
#: How many requests of one client are answered concurrently.
AT_ONCE = 4


class Pacer:
    """Limits the rate and the concurrency of one client's requests."""

    def __init__(self) -> None:
        #: Each request moves this time, on the event loop's clock, 1 / REQUESTS_PER_S ahead.  While
        #: it lies in the future, the client has to wait.
        self._used_until = float("-inf")
        self._concurrency = asyncio.Semaphore(AT_ONCE)
        self._open_responses = 0

    async def take(self, requests: float = 1) -> None:
        """Count requests, and wait until they are due."""
        now = asyncio.get_running_loop().time()
        self._used_until = max(self._used_until, now - BURST_S) + requests / REQUESTS_PER_S
        await asyncio.sleep(max(0, self._used_until - now))

    async def answer(self, ask: Callable[[], Awaitable[Response]]) -> Response:
        """Call `ask` when it is due.  A long answer is held back for its size."""
        async with self._concurrency:
            await self.take()
            response = await ask()
            if isinstance(response.body, bytes):
                await self.take(len(response.body) / REQUEST_BYTES)
            return response

    @contextlib.contextmanager
    def holding(self, most: int) -> Iterator[None]:
        """Count an open response during the block.  Raises UnavailableError if `most` are open."""
        if self._open_responses >= most:
            raise UnavailableError(f"{most} requests are open: close one, then try again")
        self._open_responses += 1
        try:
            yield
        finally:
            self._open_responses -= 1
