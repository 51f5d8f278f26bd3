"""Calls and streams over the engine's unix socket.

Each call has its own connection.  An engine up to version 23 that shuts down refuses new
connections, but keeps answering on open ones while it stops all containers.  The number of
connections is unlimited, because aiohttp's default of 100 would silently queue the agent's long
calls.  Every call has a timeout; for a stream it covers only the headers.

The API version is the newest one that both the engine and swarmd support.  It is negotiated on the
first call and again after an outage, since the engine may have been upgraded.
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

#: The timeout of a call.  A create or a start takes seconds on a busy machine, and Docker's own
#: clients have no timeout.
CALL_S = 120.0
#: The body of an error response is cut off after this.
_MAX_ERROR_BYTES = 64 * 1024
_CHUNK_BYTES = 256 * 1024
_VANISHED_CONTENT = re.compile(r"(content digest|snapshot) \S+( does not exist)?: not found")
_STORE_RETRIES = 4
_STORE_RETRY_INTERVAL_S = 0.2

Query = Mapping[str, str]
NO_QUERY: Query = {}


class EngineCalls:
    """Makes HTTP calls to one engine.  Each failure is an EngineError, with status 0 if unanswered."""

    def __init__(self, socket_path: str, *, call_s: float = CALL_S) -> None:
        self._path = socket_path
        #: The timeout of a call that is not a stream.
        self._call_s = call_s
        self._session: aiohttp.ClientSession | None = None
        #: The negotiated version, or None before the first call and after an outage.
        self._version: ApiVersion | None = None

    async def open(self) -> None:
        """Open the HTTP session.  Unlike the constructor, this needs a running event loop."""
        self._session = aiohttp.ClientSession(
            connector=aiohttp.UnixConnector(path=self._path, limit=0, force_close=True),
        )

    async def close(self) -> None:
        """Close the HTTP session, which ends all calls and streams."""
        if self._session is not None:
            await self._session.close()

    def forget_version(self) -> None:
        """Negotiate the API version again on the next call: the engine may have been upgraded."""
        self._version = None

    async def api_version(self) -> ApiVersion:
        """Return the API version, negotiating it if needed.  Raises EngineError if none fits."""
        if self._version is None:
            with self._translating_errors():
                async with (
                    asyncio.timeout(self._call_s),
                    await self._request("GET", "/_ping") as answer,
                ):
                    await self._raise_for_status(answer)
                    header = answer.headers.get("Api-Version", "")
            offered = parse_version(header)
            if offered is None or offered < OLDEST_API:
                message = f"the engine offers API {header or '(none)'}; swarmd needs {OLDEST_API}"
                raise EngineError(400, message)
            self._version = min(offered, NEWEST_API)
        return self._version

    async def call(
        self, method: str, path: str, query: Query = NO_QUERY, *, body: bytes | None = None
    ) -> bytes:
        """Make a request, and return the whole response body."""
        path = f"/v{await self.api_version()}{path}"
        with self._translating_errors():
            async with (
                asyncio.timeout(self._call_s),
                await self._request(method, path, query, body=body) as answer,
            ):
                await self._raise_for_status(answer)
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
        with self._translating_errors():
            async with await self._request("POST", path, query, body=body) as answer:
                await self._raise_for_status(answer)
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
        buffer_bytes: int = _CHUNK_BYTES,
    ) -> AsyncIterator[aiohttp.ClientResponse]:
        """Yield a streaming response.  Reading fails after `silence_s` without data.

        The connection is not read while more than twice `buffer_bytes` wait for the caller.
        """
        path = f"/v{await self.api_version()}{path}"
        with self._translating_errors():
            async with asyncio.timeout(silence_s or self._call_s):
                answer = await self._request(
                    method,
                    path,
                    query,
                    headers=headers,
                    silence_s=silence_s,
                    buffer_bytes=buffer_bytes,
                )
            async with answer:
                await self._raise_for_status(answer)
                yield answer

    async def _request(  # noqa: PLR0913 - the parts of a request
        self,
        method: str,
        path: str,
        query: Query = NO_QUERY,
        *,
        body: bytes | AsyncIterator[bytes] | None = None,
        headers: Mapping[str, str] = NO_QUERY,
        silence_s: float | None = None,
        buffer_bytes: int = _CHUNK_BYTES,
    ) -> aiohttp.ClientResponse:
        """Send a request, and return the response before its body has been read."""
        assert self._session is not None, "used outside of its `async with`"
        url = URL(f"http://engine{path}?{urlencode(query)}", encoded=True)
        if isinstance(body, bytes):
            headers = {**headers, "Content-Type": "application/json"}
        timeout = aiohttp.ClientTimeout(total=None, sock_read=silence_s)
        return await self._session.request(
            method,
            url,
            data=body,
            headers=headers,
            timeout=timeout,
            allow_redirects=False,
            read_bufsize=buffer_bytes,
        )

    async def _raise_for_status(self, answer: aiohttp.ClientResponse) -> None:
        """Raise EngineError with the engine's own message if the response is an error."""
        if answer.status < 400:
            return
        message = observe.problem(await up_to(_MAX_ERROR_BYTES, answer.content.iter_any()))
        if answer.status == 400 and "client version" in message:
            self.forget_version()
        raise EngineError(answer.status, message)

    @contextlib.contextmanager
    def _translating_errors(self) -> Iterator[None]:
        """Turn any failure to reach the engine into an EngineError with status 0."""
        try:
            yield
        except TimeoutError as error:
            raise EngineError(0, f"the engine at unix://{self._path} does not answer") from error
        except (aiohttp.ClientError, OSError) as error:
            self.forget_version()
            raise EngineError.unreachable(self._path, error) from error
