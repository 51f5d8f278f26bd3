"""The volumes of all nodes, and the operations on them.  All pages share each answer."""

import asyncio

import msgspec

from swarmd.console.client import Client, HttpError, Json
from swarmd.console.operations import SLOT_LISTS
from swarmd.linux.clock import SystemClock

#: How long a list of volumes is reused.  For each one, the manager asks every node.
_VOLUMES_MAX_AGE_S = 30.0
#: How long a list of operations is reused.
_OPERATIONS_MAX_AGE_S = 1.0
#: How long an error is reused.
_ERROR_MAX_AGE_S = 2.0
#: A slow answer is reused for this multiple of the time that it took.
_PAUSE_FACTOR = 4
#: Longer than the manager waits for one node, and shorter than a page waits for the console.
_ANSWER_TIMEOUT_S = 27.0


class _SharedAnswer:
    """An answer that all pages share.

    It is loaded by one request at a time, and only on demand.  The request goes on if its page
    closes.
    """

    def __init__(self, client: Client, path: str, max_age_s: float, *keys: str) -> None:
        self._client = client
        self._path = path
        self._max_age_s = max_age_s
        self._keys = keys
        self._requested = asyncio.Event()
        self._fresh = asyncio.Event()
        self._answer = msgspec.Raw()
        self._error: HttpError | None = None

    async def get(self) -> msgspec.Raw:
        """The answer's `keys`, and its `Time` in milliseconds.  Raises HttpError."""
        self._requested.set()
        try:
            async with asyncio.timeout(_ANSWER_TIMEOUT_S):
                await self._fresh.wait()
        except TimeoutError:
            raise HttpError(504, "The manager has not answered yet.") from None
        if error := self._error:
            raise HttpError(error.status, str(error))
        return self._answer

    async def run(self) -> None:
        """Load the answer whenever it is wanted and not fresh."""
        clock = SystemClock()
        while True:
            await self._requested.wait()
            began = clock.monotonic()
            try:
                answer = await self._client.get(self._path, kind=dict[str, msgspec.Raw])
            except HttpError as error:
                self._error = error
            else:
                shown: Json = {key: part for key, part in answer.items() if key in self._keys}
                shown["Time"] = clock.wall() // 10**6
                self._answer = msgspec.Raw(msgspec.json.encode(shown))
                self._error = None
            self._fresh.set()
            min_pause_s = _ERROR_MAX_AGE_S if self._error else self._max_age_s
            await asyncio.sleep(max(min_pause_s, _PAUSE_FACTOR * (clock.monotonic() - began)))
            self._fresh.clear()
            self._requested.clear()


class Volumes:
    """What the page of volumes loads."""

    def __init__(self, client: Client) -> None:
        lists = ("Volumes", "Missing")
        self.listed = _SharedAnswer(client, "/swarmd/volumes", _VOLUMES_MAX_AGE_S, *lists)
        self.measured = _SharedAnswer(client, "/swarmd/volumes?sizes=1", _VOLUMES_MAX_AGE_S, *lists)
        self.operations = _SharedAnswer(
            client, "/swarmd/operations", _OPERATIONS_MAX_AGE_S, "Problems", *SLOT_LISTS
        )

    async def run(self) -> None:
        """Run until cancelled.  Without a page it makes no request."""
        async with asyncio.TaskGroup() as group:
            for shared in (self.listed, self.measured, self.operations):
                group.create_task(shared.run())
