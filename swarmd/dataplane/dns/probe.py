"""Tests whether another node's resolver is reachable through a cluster network.

Every node has a resolver and accepts queries (`ingress.firewall`), while many hosts ignore pings.
If its swarmd is stopped, the kernel refuses the query, which also proves that the path is open.
"""

import asyncio
import contextlib
import socket

from swarmd.dataplane.dns.packets import ARE_YOU_THERE
from swarmd.linux.networking.overlay_sockets import overlay_socket
from swarmd.model.networking.devices import RESOLVER_PORT, TO_OVERLAY
from swarmd.ports import Seconds

#: A datagram may be lost, and a busy daemon answers late.
_TRIES = 3
_PAUSE_S: Seconds = 1.0


async def is_answered(address: str, *, port: int = RESOLVER_PORT, mark: int = TO_OVERLAY) -> bool:
    """Whether the resolver at `address` answers one of three queries, sent a second apart."""
    loop = asyncio.get_running_loop()
    answered = asyncio.Event()
    try:
        with contextlib.ExitStack() as on_failure:
            sock = on_failure.enter_context(overlay_socket(address, socket.SOCK_DGRAM, mark=mark))
            sock.connect((address, port))
            transport, _ = await loop.create_datagram_endpoint(
                lambda: _ResponseWaiter(answered), sock=sock
            )
            on_failure.pop_all()
    except OSError:  # There is no route to the address.
        return False
    try:
        for _ in range(_TRIES):
            transport.sendto(ARE_YOU_THERE)
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(_PAUSE_S):
                    await answered.wait()
                return True
        return False
    finally:
        transport.close()


class _ResponseWaiter(asyncio.DatagramProtocol):
    """Waits for any answer."""

    def __init__(self, answered: asyncio.Event) -> None:
        self._answered = answered

    def datagram_received(self, _data: bytes, _addr: object) -> None:
        self._answered.set()

    def error_received(self, exc: Exception) -> None:
        """Count a refusal by the other host as an answer.  Other errors arise on this host."""
        if isinstance(exc, ConnectionRefusedError):
            self._answered.set()
