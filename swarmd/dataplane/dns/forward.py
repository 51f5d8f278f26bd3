"""Forwards a query to the host's name servers.

Query and response pass unchanged; nothing is cached.
"""

import asyncio
import struct
from collections.abc import Awaitable, Callable, Sequence

from swarmd.dataplane.dns.packets import REFUSED, SERVFAIL
from swarmd.ports import Seconds

#: Total timeout for all servers; a container's engine waits about four seconds.
FORWARD_S: Seconds = 3.0
_LENGTH = struct.Struct("!H")
#: The byte whose lower half is the response code (RFC 1035, §4.1.1).
_RCODE_OFFSET = 3

#: A function of (packet, servers' addresses, is_tcp) that returns the answer, or None if no server
#: gives one.
Forward = Callable[[bytes, Sequence[str], bool], Awaitable[bytes | None]]


async def forward(
    packet: bytes, servers: Sequence[str], is_tcp: bool, *, port: int = 53
) -> bytes | None:
    """Query the servers in order, and return the answer or None if none answers.

    After SERVFAIL or REFUSED the next server is tried.  If none does better, the first such
    response is returned.
    """
    first_failure = None
    for server in servers:
        try:
            async with asyncio.timeout(FORWARD_S / len(servers)):
                ask = _ask_by_tcp if is_tcp else _ask_by_udp
                answer = await ask(packet, server, port)
        except OSError, TimeoutError, asyncio.IncompleteReadError:
            continue
        if not _is_failure(answer):
            return answer
        first_failure = first_failure or answer
    return first_failure


def _is_failure(answer: bytes) -> bool:
    if len(answer) <= _RCODE_OFFSET:
        return False
    rcode = answer[_RCODE_OFFSET] & 0x0F
    return rcode in (SERVFAIL, REFUSED)


async def _ask_by_tcp(packet: bytes, server: str, port: int) -> bytes:
    reader, writer = await asyncio.open_connection(server, port)
    try:
        writer.write(_LENGTH.pack(len(packet)) + packet)
        (length,) = _LENGTH.unpack(await reader.readexactly(_LENGTH.size))
        return await reader.readexactly(length)
    finally:
        writer.close()


async def _ask_by_udp(packet: bytes, server: str, port: int) -> bytes:
    loop = asyncio.get_running_loop()
    answer: asyncio.Future[bytes] = loop.create_future()
    transport, _ = await loop.create_datagram_endpoint(
        lambda: _ResponseWaiter(packet[:2], answer), remote_addr=(server, port)
    )
    try:
        transport.sendto(packet)
        return await answer
    finally:
        transport.close()


class _ResponseWaiter(asyncio.DatagramProtocol):
    """Waits for the response that has the query's id."""

    def __init__(self, query_id: bytes, answer: asyncio.Future[bytes]) -> None:
        self._query_id = query_id
        self._answer = answer

    def datagram_received(self, data: bytes, _addr: object) -> None:
        if data[:2] == self._query_id and not self._answer.done():
            self._answer.set_result(data)

    def error_received(self, exc: Exception) -> None:
        """Fail at once if the host reports that nothing listens at the server's address."""
        if not self._answer.done():
            self._answer.set_exception(exc)
