"""Implements the interface `Datagrams` with one bound UDP socket."""

import asyncio
import logging
from collections.abc import Callable
from typing import cast

from swarmd.errors import InvalidArgumentError
from swarmd.net.addresses import join_address, split_address
from swarmd.ports import Address

log = logging.getLogger(__name__)


class UDPDatagrams(asyncio.DatagramProtocol):
    """A bound UDP port."""

    def __init__(self, receive: Callable[[bytes, Address], None]) -> None:
        self._receive = receive
        self._transport: asyncio.DatagramTransport | None = None

    @property
    def port(self) -> int:
        """The bound port."""
        return int(self._bound.get_extra_info("sockname")[1])

    def send(self, data: bytes, to: Address) -> None:
        """Send a datagram, best effort; an invalid or unreachable address is skipped."""
        if self._bound.is_closing():
            return
        try:
            self._bound.sendto(data, split_address(to))
        except (InvalidArgumentError, OSError, ValueError) as error:
            log.debug("could not send a datagram", extra={"to": to, "reason": str(error)})

    def close(self) -> None:
        """Close the socket.  Idempotent."""
        self._bound.close()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """The socket is ready: keep its transport."""
        # uvloop's UDP transport does not subclass asyncio's.
        self._transport = cast("asyncio.DatagramTransport", transport)

    def datagram_received(self, data: bytes, addr: tuple[str, int]) -> None:
        """Pass the datagram and its source to the `receive` callback."""
        self._receive(data, join_address(addr[0], addr[1]))

    def error_received(self, exc: Exception) -> None:
        """Log an ICMP error for an earlier datagram; its sender notices the missing answer."""
        log.debug("a datagram did not arrive", extra={"reason": str(exc)})

    @property
    def _bound(self) -> asyncio.DatagramTransport:
        assert self._transport is not None
        return self._transport
