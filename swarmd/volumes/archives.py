"""Carries the tar archive of an import or export between a manager and the volume's node.

    client ─ HTTP ─ any manager ═ TLS ═ the operation's node ─ tar

The manager opens one connection and names the operation.  The node answers with an empty frame, or
with its refusal.  The archive follows, and an empty frame says that it is complete.
"""

import asyncio
import contextlib
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Sequence

from swarmd.errors import PreconditionError, UnavailableError
from swarmd.model.node import Node
from swarmd.model.storage.operation import Operation
from swarmd.peers import methods
from swarmd.peers.pool import ConnectionPool, address_of
from swarmd.ports import Connection, Seconds

#: How long a node waits for the client, or for the leader to tell it of the operation.
CONNECT_TIMEOUT_S: Seconds = 20.0
#: A client that stops reading must not keep a slot stopped.
_STALL_TIMEOUT_S: Seconds = 120.0
_POLL_INTERVAL_S: Seconds = 0.05
_FRAME_BYTES = 256 << 10
_INTERRUPTED = "the copy was interrupted, and the volume is unchanged: run the command again"


async def connect(peers: ConnectionPool, own_address: str, node: Node, run: str) -> Connection:
    """Open a manager's connection for the archive of an operation.  Raises SwarmError."""
    connection = await peers.dial(address_of(node, own_address), methods.ARCHIVE, node_id=node.id)
    with contextlib.ExitStack() as on_error:
        on_error.callback(connection.close)
        connection.send(run.encode())
        async with _detect_interruption(2 * CONNECT_TIMEOUT_S):
            if refusal := await connection.receive():
                raise PreconditionError(refusal.decode(errors="replace"))
        on_error.pop_all()
    return connection


async def send_chunk(connection: Connection, chunk: bytes) -> None:
    """Send a part of an archive, and wait while the peer is behind.  Raises UnavailableError."""
    for start in range(0, len(chunk), _FRAME_BYTES):
        async with _detect_interruption(_STALL_TIMEOUT_S):
            connection.send(chunk[start : start + _FRAME_BYTES])
            await connection.drain()
        await asyncio.sleep(0)  # yield to the event loop: nothing else does while both ends keep up


async def finish(connection: Connection) -> None:
    """Say that the archive is complete, and wait until the peer has read it or is gone."""
    connection.send(b"")
    with contextlib.suppress(UnavailableError):
        async with _detect_interruption(_STALL_TIMEOUT_S):
            await connection.receive()


async def receive_chunks(connection: Connection) -> AsyncGenerator[bytes]:
    """Yield an archive, and close the connection.  Raises UnavailableError unless it is complete."""
    with contextlib.closing(connection):
        while True:
            async with _detect_interruption(None):
                frame = await connection.receive()
            if not frame:
                return
            yield frame


@contextlib.asynccontextmanager
async def _detect_interruption(timeout_s: Seconds | None) -> AsyncIterator[None]:
    """Turn a timeout or a broken connection in the block into UnavailableError."""
    try:
        async with asyncio.timeout(timeout_s):
            yield
    except (ConnectionError, TimeoutError) as error:
        raise UnavailableError(_INTERRUPTED) from error


class ArchiveConnections:
    """Keeps a node's connections from managers, each until its import or export has ended.

    `operations` returns the operations that the leader currently assigns to this node.  An
    operation's `run` is its unique id.
    """

    def __init__(self, operations: Callable[[], Sequence[Operation]]) -> None:
        self._operations = operations
        self._connections: dict[str, Connection] = {}

    def _is_open(self, run: str) -> bool:
        return any(
            operation.run == run and operation.has_archive for operation in self._operations()
        )

    async def serve(self, connection: Connection) -> None:
        """Keep a manager's connection for the operation that it names."""
        try:
            async with asyncio.timeout(CONNECT_TIMEOUT_S):
                run = (await connection.receive()).decode(errors="replace")
                await poll(lambda: self._is_open(run))
        except TimeoutError:
            connection.send(b"the leader has not told the node of this operation: try again")
            return
        if self._connections.setdefault(run, connection) is not connection:
            connection.send(b"another client has the archive of this operation: begin a new one")
            return
        try:
            connection.send(b"")
            await poll(lambda: not self._is_open(run))
        finally:
            del self._connections[run]

    async def wait_for(self, operation: Operation) -> Connection:
        """Wait for the operation's connection.  Raises UnavailableError if none comes."""
        # A stopped slot must not wait for a client to connect.
        timeout_s = 0 if operation.holds_slot else CONNECT_TIMEOUT_S
        async with _detect_interruption(timeout_s):
            await poll(lambda: operation.run in self._connections)
        return self._connections[operation.run]


async def poll(condition: Callable[[], bool]) -> None:
    """Wait until the condition holds."""
    while not condition():  # noqa: ASYNC110 - it depends on several sources
        await asyncio.sleep(_POLL_INTERVAL_S)
