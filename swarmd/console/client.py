"""An asynchronous client for the daemon's API."""

import asyncio
import contextlib
import copy
from collections.abc import AsyncIterator, Mapping
from typing import Any
from urllib.parse import urlsplit

import aiohttp
import msgspec

from swarmd.defaults import AS_HEADER, ERROR_CODE_HEADER, USER_HEADER
from swarmd.errors import ErrorCode, SwarmError
from swarmd.model.user import User, UserRole
from swarmd.old_errors import resolve_code

type Json = dict[str, Any]

#: An id or name that is safe in a path.
ID = "[A-Za-z0-9][A-Za-z0-9_-]{0,127}"
#: Longer than the daemon waits for a leader, so that its own error arrives first.
_TIMEOUT = aiohttp.ClientTimeout(total=60)
_NO_TIMEOUT = aiohttp.ClientTimeout()


class HttpError(SwarmError):
    """An error for the browser, with its HTTP status."""

    def __init__(self, status: int, message: str, code: str = "") -> None:
        super().__init__(message)
        self.status = status
        self.code = resolve_code(code, message) or ErrorCode.UNKNOWN


def is_limited(user: User) -> bool:
    """Whether only the API can decide what the user may do.

    The console enforces the other roles itself.
    """
    return not user.rights.is_root and (bool(user.stacks) or user.role is UserRole.DEPLOY)


class Client:
    """Calls the daemon at `host`.  Every failure raises HttpError.

    Attributes:
        headers: sent with every request.
    """

    def __init__(self, host: str) -> None:
        self.host = host
        self.headers: Mapping[str, str] = {}
        self._address = urlsplit(host)
        self._is_unix = self._address.scheme == "unix"
        self._path = host.removeprefix("unix://")
        self._session = aiohttp.ClientSession(
            "http://localhost" if self._is_unix else f"http://{self._address.netloc}",
            connector=aiohttp.UnixConnector(self._path, limit=0)
            if self._is_unix
            else aiohttp.TCPConnector(limit=0),
            timeout=_TIMEOUT,
        )

    def of(self, user: User, *, with_limits: bool = True) -> Client:
        """A client on the same connections that asks in the user's name, and within its limits."""
        client = copy.copy(self)
        client.headers = {AS_HEADER if with_limits and is_limited(user) else USER_HEADER: user.name}
        return client

    async def aclose(self) -> None:
        """Close all connections."""
        await self._session.close()

    async def get(self, path: str, query: Mapping[str, str] = {}, kind: Any = Any) -> Any:
        """The JSON at `path`, decoded as `kind`."""
        async with self._request("GET", path, params=query) as response:
            return msgspec.json.decode(await response.read(), type=kind)

    async def post(self, path: str, body: object = None, query: Mapping[str, str] = {}) -> Any:
        """Post JSON.  Returns the response, or None if it is empty."""
        async with self._request("POST", path, params=query, json=body) as response:
            data = await response.read()
        return msgspec.json.decode(data) if data.strip() else None

    async def delete(self, path: str) -> None:
        """Delete what is at `path`."""
        async with self._request("DELETE", path):
            pass

    def stream(
        self, path: str, query: Mapping[str, str]
    ) -> contextlib.AbstractAsyncContextManager[aiohttp.ClientResponse]:
        """A response that may never end."""
        return self._request("GET", path, params=query, timeout=_NO_TIMEOUT)

    @contextlib.asynccontextmanager
    async def hijack(
        self, path: str, body: object
    ) -> AsyncIterator[tuple[asyncio.StreamReader, asyncio.StreamWriter]]:
        """Post JSON, then use the connection as a raw stream, which aiohttp's client cannot do."""
        data = msgspec.json.encode(body)
        header_lines = "".join(f"{name}: {value}\r\n" for name, value in self.headers.items())
        head = (
            f"POST {path} HTTP/1.1\r\nHost: localhost\r\nConnection: Upgrade\r\nUpgrade: tcp\r\n"
            f"{header_lines}Content-Type: application/json\r\nContent-Length: {len(data)}\r\n\r\n"
        )
        try:
            reader, writer = await (
                asyncio.open_unix_connection(self._path)
                if self._is_unix
                else asyncio.open_connection(self._address.hostname, self._address.port)
            )
            with contextlib.closing(writer):
                writer.write(head.encode() + data)
                response_head = await reader.readuntil(b"\r\n\r\n")
                status = int(response_head.split()[1])
                if status >= 400:
                    raise _refusal(status, await reader.read(4096))
                yield reader, writer
        except (OSError, EOFError) as error:
            raise self._unreachable() from error

    @contextlib.asynccontextmanager
    async def _request(
        self, method: str, path: str, **options: Any
    ) -> AsyncIterator[aiohttp.ClientResponse]:
        try:
            async with self._session.request(
                method, path, headers=self.headers, allow_redirects=False, **options
            ) as response:
                if response.status >= 300:
                    code = response.headers.get(ERROR_CODE_HEADER, "")
                    raise _refusal(response.status, await response.read(), code)
                yield response
        except (aiohttp.ClientError, TimeoutError) as error:
            raise self._unreachable() from error

    def _unreachable(self) -> HttpError:
        return HttpError(503, f"The swarmd daemon at {self.host} does not answer.")


def _refusal(status: int, body: bytes, code: str = "") -> HttpError:
    try:
        message = str(msgspec.json.decode(body)["message"])
    except msgspec.DecodeError, KeyError, TypeError:
        message = body.decode(errors="replace").strip()
    # To the browser, 401 means that its own session has ended.
    return HttpError(502 if status == 401 or status < 400 else status, message, code)
