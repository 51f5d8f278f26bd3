"""Tunnels requests for containers on other nodes to those nodes' APIs.

A manager opens one node-to-node connection per HTTP connection, and the remote node connects it to
its own API socket.  The local end is a unix socket too, so code that talks to the engine can talk
to another node in the same way.

    client ─ swarmd's API ─ a unix socket for node B ═ TLS ═ node B ─ its own API's socket
"""

import asyncio
import re
import shutil
from collections.abc import Awaitable, Callable
from http import HTTPStatus
from pathlib import Path

import msgspec

from swarmd.defaults import ERROR_CODE_HEADER
from swarmd.errors import ErrorCode, NotPermittedError, SwarmError, UnavailableError
from swarmd.model.ids import NodeID
from swarmd.peers import methods
from swarmd.ports import Connection, Peer, Seconds

_CHUNK_BYTES = 256 * 1024
#: The start of the error message if no connection can be made.  The reason follows it.
UNREACHED = "the node of this container cannot be reached: "
#: The reason given when a node closes the connection silently.
_CLOSED_REASON = "its swarmd is stopping: try again when it is back"
#: The interval at which the connecting manager's role is checked again.
_ROLE_CHECK_INTERVAL_S: Seconds = 1.0
#: The allowed starts of a node's answer.  Redirects are excluded, because a client would follow one
#: with its rights on this manager.
_ALLOWED_STATUS_LINE = re.compile(rb"HTTP/1\.[01] (101|[245][0-9][0-9]) ")
_STATUS_LINE_START_BYTES = len("HTTP/1.1 200 ")
_BAD_ANSWER_MESSAGE = "the node of this container answered with a redirect, or not in HTTP: run the command on that node"


class ApiTunnels:
    """Unix sockets that proxy to other nodes' APIs, until `close`."""

    def __init__(self, dial: Callable[[NodeID], Awaitable[Connection]], folder: Path) -> None:
        #: Connects to a node.  It raises UnavailableError.
        self._dial = dial
        #: The folder of the sockets, which is created on first use and is private to root.  Its
        #: path must be short, because a socket's path is limited to 108 bytes.
        self._folder = folder
        #: The server of each node's socket, by the node's id.
        self._servers: dict[str, asyncio.Server] = {}

    async def socket_of(self, node_id: NodeID) -> str:
        """Return the path of the socket for a node's API, creating it on first use.  Raises OSError."""
        if not self._servers:
            self.close()  # A daemon that was killed may have left the folder.
            self._folder.mkdir(mode=0o700)
        path = str(self._folder / node_id)
        if node_id not in self._servers:

            async def visit(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
                await self._tunnel(node_id, reader, writer)

            self._servers[node_id] = await asyncio.start_unix_server(visit, path)
        return path

    def close(self) -> None:
        """Close and delete the sockets.  Open connections end with the event loop."""
        for server in self._servers.values():
            server.close()
        self._servers.clear()
        shutil.rmtree(self._folder, ignore_errors=True)

    async def _tunnel(
        self, node_id: NodeID, reader: asyncio.StreamReader, writer: asyncio.StreamWriter
    ) -> None:
        try:
            connection = await self._dial(node_id)
            try:
                # The node's first frame is empty if it accepts, and otherwise says why it does not.
                refusal = (await connection.receive()).decode(errors="replace")
            except ConnectionError:
                refusal = _CLOSED_REASON
            if refusal:
                connection.close()
                raise UnavailableError(refusal)
        except SwarmError as error:
            writer.write(_build_error_response(f"{UNREACHED}{error}", ErrorCode.UNREACHABLE))
            writer.close()
            return
        await carry(connection, reader, writer, is_visitor=True)


async def admit(
    connection: Connection, own_socket: str, permit: Callable[[str, Peer], None]
) -> None:
    """Run `receive` while the peer is a manager.  Raises NotPermittedError if it is not one."""

    async def close_when_demoted() -> None:
        try:
            while True:
                await asyncio.sleep(_ROLE_CHECK_INTERVAL_S)
                permit(methods.VISIT, connection.peer)
        except NotPermittedError:
            receiving.cancel()

    permit(methods.VISIT, connection.peer)
    async with asyncio.TaskGroup() as group:
        receiving = group.create_task(receive(connection, own_socket))
        watching = group.create_task(close_when_demoted())
        receiving.add_done_callback(lambda _: watching.cancel())


async def receive(connection: Connection, own_socket: str) -> None:
    """Proxy a manager's connection to this node's API until both sides have finished."""
    try:
        reader, writer = await asyncio.open_unix_connection(own_socket)
    except OSError as error:
        connection.send(f"its API's socket {own_socket!r} cannot be reached: {error}".encode())
        return
    connection.send(b"")
    await carry(connection, reader, writer)


async def carry(
    connection: Connection,
    reader: asyncio.StreamReader,
    writer: asyncio.StreamWriter,
    *,
    is_visitor: bool = False,
) -> None:
    """Copy bytes both ways until both sides have finished, or one disconnects.

    An empty frame is a half-close, because `docker exec -i` closes its input and keeps reading.
    `is_visitor` is true at the manager's end, which checks how the node's answer begins.
    """
    try:
        async with asyncio.TaskGroup() as group:
            group.create_task(_send(connection, reader))
            copy_from_peer = _receive_answer if is_visitor else _receive
            group.create_task(copy_from_peer(connection, writer))
    except* ConnectionError:
        pass  # One end is gone, so there is nothing more to copy.
    finally:
        connection.close()
        writer.close()


async def _send(connection: Connection, reader: asyncio.StreamReader) -> None:
    while data := await reader.read(_CHUNK_BYTES):
        connection.send(data)
        await connection.drain()
    connection.send(b"")


async def _receive_answer(connection: Connection, writer: asyncio.StreamWriter) -> None:
    start = b""
    while len(start) < _STATUS_LINE_START_BYTES and (frame := await connection.receive()):
        start += frame
    if _ALLOWED_STATUS_LINE.match(start):
        writer.write(start)
        await _receive(connection, writer)
    else:
        writer.write(_build_error_response(_BAD_ANSWER_MESSAGE) if start else b"")
        writer.write_eof()


async def _receive(connection: Connection, writer: asyncio.StreamWriter) -> None:
    while frame := await connection.receive():
        writer.write(frame)
        await writer.drain()
    writer.write_eof()


def _build_error_response(message: str, code: ErrorCode = ErrorCode.UNAVAILABLE) -> bytes:
    """Build an HTTP 503 response in the engine's format."""
    status = HTTPStatus.SERVICE_UNAVAILABLE
    body = msgspec.json.encode({"message": message})
    head = (
        f"HTTP/1.1 {status.value} {status.phrase}\r\n{ERROR_CODE_HEADER}: {code}\r\n"
        f"Content-Type: application/json\r\nContent-Length: {len(body)}\r\nConnection: close\r\n\r\n"
    )
    return head.encode() + body
