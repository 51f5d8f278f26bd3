"""Runs a program with a socket that leads to another node.

Programs such as rsync and `btrfs send` cannot use swarmd's TLS connections.  So the program gets
one end of a socket pair, and this module relays between the other end and the connection.
"""

import asyncio
import contextlib
import socket
from collections.abc import Awaitable, Callable

from swarmd.errors import ProgramError
from swarmd.linux import programs
from swarmd.ports import Connection
from swarmd.ports.volumes import Progress

_CHUNK_BYTES = 1 << 20


async def run_connected(
    connection: Connection,
    run: Callable[[int], Awaitable[programs.Ended]],
    progress: Progress = lambda _: None,
) -> programs.Ended:
    """Run a program on a socket that leads to the peer.

    Its input ends when the connection is lost, or when `progress` raises ConnectionError.
    """
    our_end, program_end = socket.socketpair()
    with our_end, program_end:
        our_end.setblocking(False)
        for end in (our_end, program_end):
            end.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, _CHUNK_BYTES)
        async with asyncio.TaskGroup() as group:
            sending = group.create_task(_to_peer(our_end, connection))
            receiving = group.create_task(_from_peer(connection, our_end, progress))
            try:
                ended = await run(program_end.fileno())
            except (ProgramError, OSError) as error:
                ended = programs.Ended(1, [str(error)])
            with contextlib.suppress(OSError):
                program_end.shutdown(socket.SHUT_RDWR)
            await sending
            receiving.cancel()
    return ended


async def _to_peer(end: socket.socket, connection: Connection) -> None:
    with contextlib.suppress(ConnectionError):
        while data := await asyncio.get_running_loop().sock_recv(end, _CHUNK_BYTES):
            connection.send(data)
            await connection.drain()
            await asyncio.sleep(0)  # Yield, since neither call does while both ends keep up.
    connection.close()
    end.shutdown(socket.SHUT_RD)


async def _from_peer(connection: Connection, end: socket.socket, progress: Progress) -> None:
    received_bytes = 0
    with contextlib.suppress(ConnectionError):
        while True:
            frame = await connection.receive()
            await asyncio.get_running_loop().sock_sendall(end, frame)
            received_bytes += len(frame)
            progress(received_bytes)
    end.shutdown(socket.SHUT_RDWR)
