"""Limits the rate and the concurrency of a client's requests.

A client that asks too much is slowed down, and not refused. Traefik sends one request for each
task, and would drop the route to every task whose request fails.
"""

import asyncio
import contextlib
from collections.abc import Awaitable, Callable, Iterator

from swarmd.api.message import Response
from swarmd.errors import UnavailableError

REQUESTS_PER_S = 200
#: A client that has been idle may send up to this many seconds' worth of requests at once.
BURST_S = 10.0
#: A response counts as one more request for every this many bytes of its body.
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
        """Call `ask` once the rate allows it.  A large response is delayed further, by its size."""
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
