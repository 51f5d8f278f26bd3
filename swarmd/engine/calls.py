"""Calls and streams over the engine's unix socket.

Each call has its own connection, because engines up to 23 keep answering on open ones while they
stop all containers.  Connections are unlimited: the default of 100 would silently queue the agent's
long calls.  Every call has a timeout; for a stream it covers only the headers.  The API version is
the older of the engine's and swarmd's newest.  It is negotiated on the first call and again after
an outage, since the engine may have been upgraded.
"""

import asyncio
import contextlib
import re
from collections.abc import AsyncIterator, Iterator, Mapping
from urllib.parse import urlencode

import aiohttp
from yarl import URL

from swarmd.engine import observe
from swarmd.engine.version import NEWEST_API, OLDEST_API, ApiVersion, parse_version
from swarmd.errors import EngineError
from swarmd.lib.reading import up_to

#: A create or a start on a busy machine takes seconds; Docker's own clients wait for ever.
CALL_S = 120.0
#: A refusal is a sentence; what is longer is cut.
_REFUSAL_BYTES = 64 * 1024
_CHUNK_BYTES = 256 * 1024
_VANISHED_CONTENT = re.compile(r"(content digest|snapshot) \S+( does not exist)?: not found")
_STORE_RETRIES = 4
_STORE_RETRY_INTERVAL_S = 0.2

Query = Mapping[str, str]
NO_QUERY: Query = {}


class EngineCalls:
    """HTTP to one engine; every failure is an EngineError, with status 0 if there was no answer."""

    def __init__(self, socket_path: str, *, call_s: float = CALL_S) -> None:
        self._path = socket_path
        #: seconds that a call which is no stream may take
        self._call_s = call_s
        self._pool: aiohttp.ClientSession | None = None
        #: as negotiated; None before the first call and after the engine was away
        self._version: ApiVersion | None = None

    async def open(self) -> None:
        """Open the HTTP session.  Unlike the constructor, this needs a running event loop."""
        self._pool = aiohttp.ClientSession(
            connector=aiohttp.UnixConnector(path=self._path, limit=0, force_close=True),
            read_bufsize=_CHUNK_BYTES,
        )

    async def close(self) -> None:
        """Ends all calls and streams."""
        if self._pool is not None:
            await self._pool.close()

    def forget_version(self) -> None:
        """Negotiate the API version again on the next call: the engine may have been upgraded."""
        self._version = None

    async def api_version(self) -> ApiVersion:
        """The version that calls are made in.  Raises EngineError when none can be agreed on."""
        if self._version is None:
            with self._reaching():
                async with (
                    asyncio.timeout(self._call_s),
                    await self._request("GET", "/_ping") as answer,
                ):
                    await self._check(answer)
                    said = answer.headers.get("Api-Version", "")
            offered = parse_version(said)
            if offered is None or offered < OLDEST_API:
                message = f"the engine offers API {said or '(none)'}; swarmd needs {OLDEST_API}"
                raise EngineError(400, message)
            self._version = min(offered, NEWEST_API)
        return self._version

    async def call(
        self, method: str, path: str, query: Query = NO_QUERY, *, body: bytes | None = None
    ) -> bytes:
        """Make a request, and return the whole response body."""
        path = f"/v{await self.api_version()}{path}"
        with self._reaching():
            async with (
                asyncio.timeout(self._call_s),
                await self._request(method, path, query, body=body) as answer,
            ):
                await self._check(answer)
                data: bytes = await answer.read()
                return data

    async def read_image_store(self, path: str, query: Query = NO_QUERY) -> bytes:
        """GET something for which the engine reads every image, such as their list.

        With the containerd store that fails if any image is removed meanwhile (moby/moby#52688).
        """
        for _ in range(_STORE_RETRIES):
            try:
                return await self.call("GET", path, query)
            except EngineError as error:
                if not _VANISHED_CONTENT.search(error.message):
                    raise
            await asyncio.sleep(_STORE_RETRY_INTERVAL_S)
        return await self.call("GET", path, query)

    async def upload(self, path: str, query: Query, body: AsyncIterator[bytes]) -> bytes:
        """POST a body of any size, and return the response body.  The caller sets the timeout."""
        path = f"/v{await self.api_version()}{path}"
        with self._reaching():
            async with await self._request("POST", path, query, body=body) as answer:
                await self._check(answer)
                data: bytes = await answer.read()
                return data

    @contextlib.asynccontextmanager
    async def stream(
        self,
        method: str,
        path: str,
        query: Query,
        *,
        headers: Mapping[str, str] = NO_QUERY,
        silence_s: float | None = None,
    ) -> AsyncIterator[aiohttp.ClientResponse]:
        """Yield a streaming response.  Reading fails after `silence_s` without data."""
        path = f"/v{await self.api_version()}{path}"
        with self._reaching():
            async with asyncio.timeout(silence_s or self._call_s):
                answer = await self._request(
                    method, path, query, headers=headers, silence_s=silence_s
                )
            async with answer:
                await self._check(answer)
                yield answer

    async def _request(
        self,
        method: str,
        path: str,
        query: Query = NO_QUERY,
        *,
        body: bytes | AsyncIterator[bytes] | None = None,
        headers: Mapping[str, str] = NO_QUERY,
        silence_s: float | None = None,
    ) -> aiohttp.ClientResponse:
        """The head of the answer; its body is read, or not, by whoever enters it."""
        assert self._pool is not None, "used outside of its `async with`"
        url = URL(f"http://engine{path}?{urlencode(query)}", encoded=True)
        if isinstance(body, bytes):
            headers = {**headers, "Content-Type": "application/json"}
        timeout = aiohttp.ClientTimeout(total=None, sock_read=silence_s)
        return await self._pool.request(
            method, url, data=body, headers=headers, timeout=timeout, allow_redirects=False
        )

    async def _check(self, answer: aiohttp.ClientResponse) -> None:
        """Raise what the engine refused, in its words."""
        if answer.status < 400:
            return
        message = observe.problem(await up_to(_REFUSAL_BYTES, answer.content.iter_any()))
        if answer.status == 400 and "client version" in message:
            self.forget_version()
        raise EngineError(answer.status, message)

    @contextlib.contextmanager
    def _reaching(self) -> Iterator[None]:
        """Turns whatever breaks on the way to the engine into EngineError with status 0."""
        try:
            yield
        except TimeoutError as error:
            raise EngineError(0, f"the engine at unix://{self._path} does not answer") from error
        except (aiohttp.ClientError, OSError) as error:
            self.forget_version()
            raise EngineError.unreachable(self._path, error) from error
