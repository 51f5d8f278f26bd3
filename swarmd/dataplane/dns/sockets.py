"""The resolver's UDP and TCP sockets on one address.

With IP_FREEBIND they can be bound before the address exists, and outlive its bridge.  So the
resolver and the networks can start in any order.
"""

import asyncio
import socket
import struct
from collections.abc import Iterator
from typing import cast

from swarmd.ports.resolver import Answer, Listening

#: linux/in.h; Python's socket module does not name it.
_IP_FREEBIND = 15
#: A connection that sends nothing for this long is closed.
_IDLE_TIMEOUT_S = 10.0
#: The limit on TCP connections that are open at once.
_MAX_CONNECTIONS = 128
#: A connection is closed if its client leaves more than this unread.
_MAX_PENDING_BYTES = 256 * 1024
_LENGTH = struct.Struct("!H")

#: A TCP socket and a UDP socket that are bound to the same address.
Pair = tuple[socket.socket, socket.socket]


class _Listening:
    """Bound sockets of one address."""

    def __init__(self, datagrams: asyncio.DatagramTransport, streams: asyncio.Server) -> None:
        self._datagrams = datagrams
        self._streams = streams

    def close(self) -> None:
        """Close both sockets.  Queries in progress get no answer."""
        self._datagrams.close()
        self._streams.close()


async def listen(address: str, port: int, answer: Answer) -> Listening:
    """Serve queries over UDP and TCP.  Raises OSError if the port is in use."""
    return await serve(bound_pair(address, port), answer)


def bound_pair(address: str, port: int) -> Pair:
    """Bind and return a TCP and a UDP socket.  Raises OSError if the port is in use."""
    stream = _bind_socket(address, port, socket.SOCK_STREAM)
    try:
        return stream, _bind_socket(address, port, socket.SOCK_DGRAM)
    except OSError:
        stream.close()
        raise


async def serve(pair: Pair, answer: Answer) -> Listening:
    """Serve queries on sockets that are bound."""
    loop = asyncio.get_running_loop()
    connections: set[_Stream] = set()
    tcp_socket, udp_socket = pair
    streams = await loop.create_server(lambda: _Stream(answer, connections), sock=tcp_socket)
    datagrams, _ = await loop.create_datagram_endpoint(lambda: _Datagrams(answer), sock=udp_socket)
    return _Listening(datagrams, streams)


def _bind_socket(address: str, port: int, kind: socket.SocketKind) -> socket.socket:
    family = socket.AF_INET6 if ":" in address else socket.AF_INET
    bound = socket.socket(family, kind)
    try:
        bound.setblocking(False)
        bound.setsockopt(socket.IPPROTO_IP, _IP_FREEBIND, 1)
        # The port is shared with `standby`.  The kernel allows that only for the same user.
        bound.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEPORT, 1)
        if kind is socket.SOCK_STREAM:
            bound.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        bound.bind((address, port))
    except OSError:
        bound.close()
        raise
    return bound


class _Datagrams(asyncio.DatagramProtocol):
    """Serves queries over UDP, one in each datagram."""

    def __init__(self, answer: Answer) -> None:
        self._answer = answer
        self._transport: asyncio.DatagramTransport | None = None

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        # An isinstance check would fail, because uvloop's transports do not subclass asyncio's.
        self._transport = cast(asyncio.DatagramTransport, transport)

    def datagram_received(self, packet: bytes, source: tuple[str, int]) -> None:
        self._answer(packet, source[0], lambda reply: self._send(reply, source), is_tcp=False)

    def _send(self, reply: bytes, to: tuple[str, int]) -> None:
        if self._transport is not None and not self._transport.is_closing():
            self._transport.sendto(reply, to)


def take_packets(buffer: bytearray) -> Iterator[bytes]:
    """Remove the complete messages from the start of a TCP stream, without copying the rest."""
    while len(buffer) >= _LENGTH.size:
        end = _LENGTH.size + _LENGTH.unpack_from(buffer)[0]
        if len(buffer) < end:
            return
        packet = bytes(buffer[_LENGTH.size : end])
        del buffer[:end]
        yield packet


class _Stream(asyncio.Protocol):
    """Serves queries over TCP, where each has a length prefix (RFC 1035, §4.2.2)."""

    def __init__(self, answer: Answer, connections: set[_Stream]) -> None:
        self._answer = answer
        self._connections = connections
        self._transport: asyncio.Transport | None = None
        self._source = ""
        self._buffer = bytearray()
        self._idle_timer: asyncio.TimerHandle | None = None

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)
        self._source = str(transport.get_extra_info("peername")[0])
        self._connections.add(self)
        if len(self._connections) > _MAX_CONNECTIONS:
            self._transport.abort()
        else:
            self._restart_idle_timer()

    def connection_lost(self, _: Exception | None) -> None:
        self._connections.discard(self)
        if self._idle_timer is not None:
            self._idle_timer.cancel()

    def data_received(self, data: bytes) -> None:
        self._buffer += data
        self._restart_idle_timer()
        for packet in take_packets(self._buffer):
            self._answer(packet, self._source, self._send, is_tcp=True)

    def _send(self, reply: bytes) -> None:
        transport = self._transport
        if transport is None or transport.is_closing():
            return
        transport.write(_LENGTH.pack(len(reply)) + reply)
        if transport.get_write_buffer_size() > _MAX_PENDING_BYTES:
            transport.abort()

    def _restart_idle_timer(self) -> None:
        """Close the connection unless more data arrives within `_IDLE_TIMEOUT_S`."""
        assert self._transport is not None
        if self._idle_timer is not None:
            self._idle_timer.cancel()
        loop = asyncio.get_running_loop()
        self._idle_timer = loop.call_later(_IDLE_TIMEOUT_S, self._transport.abort)
