"""Sends HTTP requests to the Docker engine, and remembers its last seen versions (`facts`).

Every request opens a connection of its own: a unix socket costs a tenth of a millisecond, and a
connection that was kept over an engine's restart would fail a POST that cannot be repeated.

A request about the swarm must not wait for an engine that hangs.  So it makes its calls within
`unless_hung`.  The node's agent alone decides whether the engine is lost, as it does for the leader.
"""

import asyncio
import contextlib
import io
import sys
from collections.abc import AsyncIterator, Iterable, Mapping
from typing import Protocol

import aiohttp
import msgspec
from yarl import URL

from swarmd.api.message import Request, Response
from swarmd.api.versions import EngineFacts
from swarmd.engine.version import ApiVersion, parse_version
from swarmd.errors import EngineError
from swarmd.lib.reading import up_to
from swarmd.lib.tasks import expire

#: The timeout of `ask`.  The engine answers most calls at once, but image lists can take seconds.
_ASK_TIMEOUT_S = 30.0
#: How often a waiting call looks whether the engine is lost.  Even a lost engine gets this long,
#: because it may be back before the agent has noticed.
_LOOK_INTERVAL_S = 0.25
#: At this look, the agent is asked to check the engine.  That is before a ping gives up.
_SUSPICIOUS_LOOK = 3
_CHUNK_BYTES = 256 * 1024
_HEADER_BYTES = 1024 * 1024

#: The headers that concern only one connection (RFC 9110 §7.6.1), and Expect and Host.
_HOP_BY_HOP = frozenset(
    {
        "connection",
        "expect",
        "host",
        "keep-alive",
        "proxy-authenticate",
        "proxy-authorization",
        "proxy-connection",
        "te",
        "trailer",
        "transfer-encoding",
        "upgrade",
    }
)

#: swarmd sets these headers itself: its body may have another length, and it offers its own
#: version.
_OWN_HEADERS = frozenset({"content-length", "api-version"})


def end_to_end(headers: Mapping[str, str]) -> list[tuple[str, str]]:
    """The headers without hop-by-hop ones.  Order and repetitions are kept."""
    connection_options = {
        word.strip().lower()
        for name, value in headers.items()
        if name.lower() == "connection"
        for word in value.split(",")
    }
    dropped = _HOP_BY_HOP | connection_options
    return [(name, value) for name, value in headers.items() if name.lower() not in dropped]


class _Version(msgspec.Struct, frozen=True):
    min_api_version: str = msgspec.field(default="", name="MinAPIVersion")


class EngineHealth(Protocol):
    """The node's own checks of its engine."""

    def is_engine_lost(self) -> bool:
        """Whether the engine has failed its last check."""
        ...

    def suspect_engine(self) -> None:
        """Begin a check now."""
        ...


class Upstream:
    """HTTP to the engine's socket, on behalf of clients."""

    def __init__(self, socket_path: str, most_bytes: int = sys.maxsize) -> None:
        self.socket_path = socket_path
        #: The size limit for a response that is read as a whole.
        self._most_bytes = most_bytes
        #: The engine's facts as last seen.
        self.facts = EngineFacts()
        #: None if nobody checks what is behind the socket.
        self.health: EngineHealth | None = None
        self._session: aiohttp.ClientSession | None = None

    async def open(self) -> None:
        """Open the HTTP session.  Unlike the constructor, this needs a running event loop."""
        self._session = aiohttp.ClientSession(
            connector=aiohttp.UnixConnector(path=self.socket_path, limit=0, force_close=True),
            timeout=aiohttp.ClientTimeout(total=None),
            auto_decompress=False,
            read_bufsize=_CHUNK_BYTES,
            max_line_size=_HEADER_BYTES,
            max_field_size=_HEADER_BYTES,
            skip_auto_headers=("Accept", "Accept-Encoding", "Content-Type", "User-Agent"),
        )

    async def close(self) -> None:
        """Ends all requests under way."""
        if self._session is not None:
            await self._session.close()

    @contextlib.asynccontextmanager
    async def unless_hung(self) -> AsyncIterator[None]:
        """End the block with EngineError if it waits while the engine is lost.

        An engine that is only slow is waited for.
        """
        loop = asyncio.get_running_loop()
        limit = asyncio.timeout(None)
        timer: asyncio.TimerHandle

        def look(number: int) -> None:
            nonlocal timer
            if self.health is None:
                return
            if self.health.is_engine_lost():
                expire(limit)
                return
            if number == _SUSPICIOUS_LOOK:
                self.health.suspect_engine()
            timer = loop.call_later(_LOOK_INTERVAL_S, look, number + 1)

        timer = loop.call_later(_LOOK_INTERVAL_S, look, 1)
        try:
            async with limit:
                yield
        except TimeoutError as error:
            raise self._describe_silence() from error
        finally:
            timer.cancel()

    def _describe_silence(self) -> EngineError:
        return EngineError(0, f"the engine at unix://{self.socket_path} does not answer")

    @contextlib.asynccontextmanager
    async def request(
        self,
        method: str,
        path: str,
        *,
        headers: Iterable[tuple[str, str]] = (),
        body: io.BytesIO | AsyncIterator[bytes] | None = None,
    ) -> AsyncIterator[aiohttp.ClientResponse]:
        """Send a request and yield the response.  Leaving the block early aborts the request.

        `path` is percent-encoded, with version and query.  Raises EngineError with status 0 if the
        engine is unreachable, or disconnects while the block reads the body.
        """
        assert self._session is not None, "used before open()"
        url = URL("http://engine" + path, encoded=True)
        try:
            async with self._session.request(
                method, url, headers=headers, data=body, allow_redirects=False
            ) as answer:
                yield answer
        except aiohttp.ClientError as error:
            raise EngineError.unreachable(self.socket_path, error) from error

    async def ask(
        self,
        method: str,
        path: str,
        *,
        headers: Iterable[tuple[str, str]] = (),
        body: bytes | None = None,
    ) -> Response:
        """Return the engine's whole response, even an error.  Raises EngineError without one."""
        try:
            async with (
                asyncio.timeout(_ASK_TIMEOUT_S),
                self.request(
                    method, path, headers=headers, body=io.BytesIO(body) if body else None
                ) as answer,
            ):
                data = await up_to(self._most_bytes + 1, answer.content.iter_any())
                if len(data) > self._most_bytes:
                    raise EngineError(0, f"the answer of unix://{self.socket_path} is too long")
                answer_headers = {
                    name: value
                    for name, value in end_to_end(answer.headers)
                    if name.lower() not in _OWN_HEADERS
                }
                return Response(status=answer.status, headers=answer_headers, body=data)
        except TimeoutError as error:
            raise self._describe_silence() from error

    async def forward(
        self, request: Request, *, target: str = "", body: bytes | None = None
    ) -> Response:
        """Send a client's request through `ask`, optionally with another target or body."""
        headers = [
            (name, value) for name, value in end_to_end(request.headers) if name != "content-length"
        ]
        path = f"/v{request.version}{target or request.target}"
        body = request.body if body is None else body
        return await self.ask(request.method, path, headers=headers, body=body or None)

    async def refresh(self, limit_s: float) -> None:
        """Refresh the facts about the engine.  The old ones stay if it does not answer in time."""
        with contextlib.suppress(EngineError, TimeoutError):
            async with asyncio.timeout(limit_s), self.unless_hung():
                async with self.request("GET", "/_ping") as pong:
                    facts = _parse_facts(pong.headers)
                if (facts.newest, facts.server) == (self.facts.newest, self.facts.server):
                    oldest = self.facts.oldest
                else:
                    oldest = _parse_oldest_version(await self.ask("GET", "/version"))
                self.facts = msgspec.structs.replace(facts, oldest=oldest)


def _parse_facts(headers: Mapping[str, str]) -> EngineFacts:
    """Read the engine's facts, except its oldest version, from the headers of a ping."""
    return EngineFacts(
        newest=parse_version(headers.get("Api-Version", "")) or EngineFacts().newest,
        server=headers.get("Server", ""),
        os=headers.get("Ostype", "linux"),
        experimental=headers.get("Docker-Experimental", "false"),
        builder=headers.get("Builder-Version", ""),
    )


def _parse_oldest_version(answer: Response) -> ApiVersion:
    """Read the oldest supported API version from the response to `/version`."""
    assert isinstance(answer.body, bytes)
    try:
        reported = msgspec.json.decode(answer.body, type=_Version).min_api_version
    except msgspec.DecodeError:
        reported = ""
    return parse_version(reported) or EngineFacts().oldest
