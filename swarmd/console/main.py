"""Runs the console on a port."""

import asyncio
import contextlib
import os
import socket
import ssl
import time
from collections import Counter
from collections.abc import AsyncIterator, Callable
from typing import Any

from aiohttp import web

from swarmd.console.access import Authenticator
from swarmd.console.client import Client
from swarmd.console.feed import Feed
from swarmd.console.server import Console
from swarmd.console.volumes import Volumes
from swarmd.errors import InvalidArgumentError, StateError
from swarmd.lib.clients import network_of
from swarmd.lib.http_log import server_logger

#: Each connection may need a second one to the daemon, and a process may usually open 1,024 files.
MAX_CONNECTIONS = 400


class Listener(socket.socket):
    """A listening socket.  When it is full, the busiest address loses its oldest connection.

    Refusing new connections instead would let one idle client lock everybody out.  Counting
    here includes the connections that never finish a TLS handshake.
    """

    def __init__(self, bound: socket.socket) -> None:
        super().__init__(fileno=bound.detach())
        #: connection → the client's address, oldest first
        self._open: dict[socket.socket, str] = {}

    def accept(self) -> tuple[socket.socket, Any]:
        """Called by the event loop, which owns and closes the connection."""
        connection, address = super().accept()
        self._open = {
            connection: host for connection, host in self._open.items() if connection.fileno() >= 0
        }
        self._open[connection] = network_of(address[0])
        if len(self._open) > MAX_CONNECTIONS:
            counts = Counter(self._open.values())
            busiest = max(counts, key=counts.__getitem__)
            oldest = next(connection for connection, host in self._open.items() if host == busiest)
            del self._open[oldest]
            with contextlib.suppress(OSError):  # the client has just gone
                oldest.shutdown(socket.SHUT_RDWR)
        return connection, address


def bind(address: str, port: int) -> socket.socket:
    """A listening socket.  Raises StateError."""
    family = socket.AF_INET6 if ":" in address else socket.AF_INET
    try:
        return Listener(socket.create_server((address, port), family=family))
    except OSError as error:
        raise StateError(
            f"cannot listen on {address}:{port}: {os.strerror(error.errno or 0).lower()}. "
            "Choose another address with --listen"
        ) from error


def tls_context(certificate: str, key: str) -> ssl.SSLContext:
    """A server's context from two PEM files.  Raises InvalidArgumentError."""
    context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    try:
        context.load_cert_chain(certificate, key)
    except OSError as error:
        raise InvalidArgumentError(
            f"cannot load {certificate} and {key}: {error.strerror}. They must be a certificate "
            "and its key, as PEM files"
        ) from error
    return context


def _uptime() -> float:
    """Return a clock that includes suspended time, so that sessions expire on a sleeping laptop.

    On macOS, CLOCK_MONOTONIC does that, but the clock behind `time.monotonic` does not.
    """
    return time.clock_gettime(getattr(time, "CLOCK_BOOTTIME", time.CLOCK_MONOTONIC))


@contextlib.asynccontextmanager
async def serving(
    host: str,
    listener: socket.socket,
    *,
    owner: str | None,
    tls: ssl.SSLContext | None = None,
    clock: Callable[[], float] = _uptime,
    catalogue: str = "",
) -> AsyncIterator[Authenticator]:
    """Serve the daemon at `host` to its `owner`, or else to the cluster's users."""
    async with contextlib.aclosing(Client(host)) as client, asyncio.TaskGroup() as group:
        access = Authenticator(client, owner, clock)
        feed = Feed(client)
        volumes = Volumes(client)
        application = Console(client, access, feed, volumes, catalogue).application()
        runner = web.AppRunner(
            application,
            access_log=None,
            logger=server_logger(),
            auto_decompress=False,
            keepalive_timeout=60,
            shutdown_timeout=0.5,
        )
        await runner.setup()
        polling = group.create_task(feed.run())
        loading = group.create_task(volumes.run())
        try:
            await web.SockSite(runner, listener, ssl_context=tls).start()
            yield access
        finally:
            await runner.cleanup()
            polling.cancel()
            loading.cancel()
