"""Proxies the connections that turn into raw streams: attach, exec, session and grpc.

The client's socket and a fresh one to the engine are spliced byte for byte, from the request on: the
engine's `101` or raw `200` reaches the client as it is.  Each direction ends by itself (`docker exec
-i` closes its input and still reads), and a slow reader pauses the other side's writer.

aiohttp does not release the connection: its parser does not switch protocols after an upgrade
request with a body (exec start has one), and it closes on a half-close.  So the transport moves to
swarmd's own protocol, and aiohttp gets a response that writes nothing.

The request asks the engine to close the connection afterwards.  Otherwise the connection would stay
open after an error (no such container), and the client's next request would bypass swarmd.
"""

import asyncio
import socket
from typing import cast

from aiohttp import web
from aiohttp.abc import AbstractStreamWriter

from swarmd.errors import EngineError

_CONNECT_TIMEOUT_S = 10.0
_UPGRADED = b"HTTP/1.1 101 UPGRADED\r\nConnection: Upgrade\r\nUpgrade: tcp\r\n\r\n"
#: The headers that are not copied to the engine.  Connection and Content-Length are set anew.
_REPLACED_HEADERS = frozenset({"connection", "content-length", "expect", "transfer-encoding"})


class Spent(web.StreamResponse):
    """A placeholder response for a connection taken over from aiohttp.  It writes nothing."""

    def __init__(self) -> None:
        super().__init__()
        self.force_close()

    async def prepare(self, request: web.BaseRequest) -> AbstractStreamWriter | None:
        """Send no headers."""
        del request
        return None

    async def write_eof(self, data: bytes = b"") -> None:
        """Send nothing."""
        del data


def cut(request: web.BaseRequest) -> Spent:
    """Abort the connection, so that the client sees that the response is incomplete."""
    if request.transport is not None:
        request.transport.abort()
    return Spent()


class _Side(asyncio.Protocol):
    """One end of the splice: what comes in here goes out at `peer`."""

    #: This end's transport, set by `connection_made`.
    transport: asyncio.Transport
    #: The other end.  It is set before anything is received.
    peer: _Side

    def __init__(self) -> None:
        #: Whether this end has received EOF.
        self.has_ended = False
        #: Set when this end's connection is gone.
        self.lost = asyncio.Event()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        # uvloop's transports do not subclass those of asyncio.
        self.transport = cast(asyncio.Transport, transport)

    def data_received(self, data: bytes) -> None:
        self.peer.transport.write(data)

    def eof_received(self) -> bool:
        self.has_ended = True
        if self.peer.has_ended:
            self.peer.transport.close()
            return False  # which closes this end
        if not self.peer.transport.is_closing():
            self.peer.transport.write_eof()
        # Keep this end open for what the peer still sends.
        return True

    def pause_writing(self) -> None:
        self.peer.transport.pause_reading()

    def resume_writing(self) -> None:
        self.peer.transport.resume_reading()

    def connection_lost(self, exc: Exception | None) -> None:
        del exc
        self.lost.set()
        # What is still queued for the peer is written before it closes.
        self.peer.transport.close()


class _Front(_Side):
    """The client's end.  It is taken over from aiohttp, and tells aiohttp when it closes."""

    def __init__(self, taken_from: asyncio.Protocol, transport: asyncio.Transport) -> None:
        super().__init__()
        self._taken_from = taken_from
        self.connection_made(transport)

    def connection_lost(self, exc: Exception | None) -> None:
        super().connection_lost(exc)
        self._taken_from.connection_lost(exc)


async def splice(request: web.BaseRequest, body: bytes, socket_path: str, path: str) -> Spent:
    """Join the client's connection to the engine's until one of them closes.

    `body` is the whole request body.  `path` includes version and query.  Raises EngineError with
    status 0 if the engine is unreachable; the client can then still get an HTTP response.
    """
    client = request.transport
    if client is None:
        raise ConnectionResetError("the client is gone")
    try:
        async with asyncio.timeout(_CONNECT_TIMEOUT_S):
            engine, back = await asyncio.get_running_loop().create_unix_connection(
                _Side, socket_path
            )
    except OSError as error:
        raise EngineError.unreachable(socket_path, error) from error
    try:
        front = _Front(request.protocol, client)
        front.peer = back
        back.peer = front
        engine.write(_encode_head(request, path, len(body)) + body + _take_read_ahead(request))
        client.set_protocol(front)
        client.resume_reading()
        # After the engine has closed, the client gets the remaining data before its connection
        # ends.
        await back.lost.wait()
        await front.lost.wait()
    finally:
        engine.close()
        client.close()
    return Spent()


async def splice_socket(request: web.BaseRequest, connected: socket.socket) -> Spent:
    """Accept the client's upgrade, and join its connection to a socket that speaks no HTTP."""
    client = request.transport
    if client is None:
        connected.close()
        raise ConnectionResetError("the client is gone")
    # The server may speak first, so both ends are linked before its socket is read.
    front = _Front(request.protocol, client)
    back = _Side()
    front.peer = back
    back.peer = front
    client.pause_reading()
    client.write(_UPGRADED)
    server, _ = await asyncio.get_running_loop().create_connection(lambda: back, sock=connected)
    try:
        if not server.is_closing():
            server.write(_take_read_ahead(request))
            client.set_protocol(front)
            client.resume_reading()
            await back.lost.wait()
            await front.lost.wait()
    finally:
        server.close()
        client.close()
    return Spent()


def _encode_head(request: web.BaseRequest, path: str, body_bytes: int) -> bytes:
    """Encode the request's head, which asks the engine to close the connection afterwards."""
    upgrades = "Upgrade, " if "Upgrade" in request.headers else ""
    lines = [f"{request.method} {path} HTTP/1.1", f"Connection: {upgrades}close"]
    if body_bytes:
        lines.append(f"Content-Length: {body_bytes}")
    lines += [
        f"{name}: {value}"
        for name, value in request.headers.items()
        if name.lower() not in _REPLACED_HEADERS
    ]
    return ("\r\n".join(lines) + "\r\n\r\n").encode("utf-8", "surrogateescape")


def _take_read_ahead(request: web.BaseRequest) -> bytes:
    """Return what the client has sent after its request.  aiohttp has no public way to get it."""
    protocol = request.protocol
    tail = protocol._message_tail  # noqa: SLF001 (see above)
    protocol._message_tail = b""  # noqa: SLF001 (see above)
    return tail
