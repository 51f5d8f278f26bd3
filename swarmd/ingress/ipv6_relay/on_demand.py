"""Holds the relay's sockets in the daemon, and starts the relay when a client arrives.

The *relay* is the process that forwards IPv6 clients of published ports to IPv4 (see `main`).  Most
hosts never have an IPv6 client.  The first client waits in the sockets' queues until the relay has
taken over the sockets.  The daemon relays nothing itself, because a restart of the daemon would cut
the connections.
"""

import asyncio
import logging
import socket
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from functools import partial

from swarmd.ingress.ipv6_relay import _sockets, rules
from swarmd.ingress.ipv6_relay.loop import start_relay
from swarmd.lib.bell import Bell
from swarmd.linux.background import is_shutting_down
from swarmd.linux.thread import run_in_new_thread
from swarmd.ports import Kernel

log = logging.getLogger(__name__)

_START_TIMEOUT_S = 5.0


class OnDemandRelay:
    """Implements `IdleRelay`: holds the sockets until a client needs the relay process."""

    def __init__(self, kernel: Kernel) -> None:
        self._kernel = kernel
        #: the relay's sockets and the control socket, while the daemon holds them
        self._held: tuple[_sockets.Sockets, socket.socket] | None = None
        self._client_arrived = Bell()
        #: whether the last attempt to start the relay failed
        self._has_failed = False

    async def listen(self) -> None:
        """Bind and hold the relay's sockets; see `IdleRelay.listen`."""
        if self._has_failed:
            # Do not bind the sockets, because clients would wait there for a relay that may never
            # start.  Start it now instead; if that fails again, the caller reports the error.
            await start_relay(self._kernel)
            self._has_failed = False
        elif self._held is None:
            self._hold(_sockets.bind_sockets())

    async def take_over(self) -> None:
        """Take the sockets from a relay that is idle; see `IdleRelay.take_over`."""
        if self._held is None:
            request_sockets = partial(_sockets.send_command, _sockets.HAND_OVER_IF_IDLE)
            if sockets := await run_in_new_thread("relay", request_sockets):
                self._hold(sockets)

    @asynccontextmanager
    async def running(self) -> AsyncIterator[None]:
        """Start the relay whenever a client arrives, and also when the daemon stops."""
        try:
            async with asyncio.TaskGroup() as group:
                starter_task = group.create_task(self._start_for_clients())
                yield
                await self._hand_over()
                starter_task.cancel()
        finally:
            self._close()

    async def _start_for_clients(self) -> None:
        # After a crash the rules still redirect clients to the relay's port.  If the relay's route
        # exists (`SHOW_WAY` prints it), listen at once, because it may take long until a leader
        # sends the network configuration.
        with suppress(OSError):
            if not _sockets.has_holder() and await self._kernel.output(*rules.SHOW_WAY):
                await self.listen()
        while True:
            await self._client_arrived.wait()
            try:
                await start_relay(self._kernel)
            except OSError as error:
                log.warning("could not start the IPv6 relay", extra={"reason": str(error)})
                self._has_failed = True
                self._close()

    async def _hand_over(self) -> None:
        """Start a relay that takes the sockets, unless the host is shutting down."""
        try:
            async with asyncio.timeout(_START_TIMEOUT_S):
                if self._held is not None and not await is_shutting_down(self._kernel):
                    await start_relay(self._kernel, is_stopping=True)
        except OSError as error:
            log.warning(
                "IPv6 clients may be refused here until swarmd is back",
                extra={"reason": str(error)},
            )

    def _close(self) -> None:
        if self._held is not None:
            sockets, control = self._held
            self._held = None
            for sock in (*sockets, control):
                if sock.fileno() >= 0:
                    asyncio.get_running_loop().remove_reader(sock)
                sock.close()

    def _hold(self, sockets: _sockets.Sockets) -> None:
        """Keep the sockets, and watch them for clients and the control socket for commands."""
        try:
            control = _sockets.listen_for_commands()
        except OSError:
            for sock in sockets:
                sock.close()
            raise
        self._held = (sockets, control)
        loop = asyncio.get_running_loop()
        loop.add_reader(control, self._handle_command, sockets, control)
        for sock in sockets:
            loop.add_reader(sock, self._handle_client, sockets)

    def _handle_client(self, sockets: _sockets.Sockets) -> None:
        for sock in sockets:
            asyncio.get_running_loop().remove_reader(sock)
        self._client_arrived.ring()

    def _handle_command(self, sockets: _sockets.Sockets, control: socket.socket) -> None:
        with _sockets.accept_command(control) as (command, caller):
            if command == _sockets.HAND_OVER:
                asyncio.get_running_loop().remove_reader(control)
                _sockets.send_sockets(sockets, control, caller)
            if command in (_sockets.HAND_OVER, _sockets.END):
                self._close()
