"""Relays the connections and datagrams of IPv6 clients, each over an IPv4 socket."""

import asyncio
import errno
import socket
import struct
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import NamedTuple, cast

import msgspec

from swarmd.ingress.marks import RELAY_ENTRY, RELAY_HOST_SOURCE, relayed_port

#: How many connections or datagrams one callback reads before other sockets get their turn.
_MAX_READS_PER_EVENT = 64
#: How long accepting pauses when the process has run out of file descriptors.
_ACCEPT_RETRY_DELAY_S = 0.1
_MAX_DATAGRAM_BYTES = 65_535
#: An idle UDP client is forgotten after this time, as the kernel forgets its NAT entry.
_UDP_IDLE_TIMEOUT_S = 120.0
#: Beyond this many UDP clients, the one that has been idle longest is evicted.
_MAX_UDP_CLIENTS = 10_000
#: TCP keep-alive: the idle time, the probe interval, and the probes after which a peer is dead.
_KEEPALIVE_OPTIONS = (
    (socket.TCP_KEEPIDLE, 60),
    (socket.TCP_KEEPINTVL, 15),
    (socket.TCP_KEEPCNT, 4),
)
#: `struct in6_pktinfo`: an address of ours and an interface.
_PKTINFO = struct.Struct("@16sI")
#: The SO_LINGER value with which closing a socket resets its connection.
_LINGER_RESET = struct.pack("ii", 1, 0)
#: linux/in.h
_IP_BIND_ADDRESS_NO_PORT = 24


class Streams:
    """Relays the TCP connections that arrive at one listening socket."""

    def __init__(self, listening: socket.socket, group: asyncio.TaskGroup) -> None:
        self._listener = listening
        self._group = group
        self._loop = asyncio.get_running_loop()
        self._sides: set[_Side] = set()
        self._connecting_count = 0
        #: how many clients have connected so far
        self.accepted = 0
        listening.setblocking(False)
        self._resume_accepting()

    @property
    def are_there(self) -> bool:
        """Whether a client is connected."""
        return bool(self._sides or self._connecting_count)

    def stop(self) -> None:
        """Stop accepting clients; open connections go on."""
        self._loop.remove_reader(self._listener)
        self._listener.close()

    def _resume_accepting(self) -> None:
        if self._listener.fileno() >= 0:
            self._loop.add_reader(self._listener, self._accept)

    def _accept(self) -> None:
        """Accept the waiting clients, and start a task for each."""
        for _ in range(_MAX_READS_PER_EVENT):
            try:
                client, _ = self._listener.accept()
            except BlockingIOError:
                return
            except OSError:  # no descriptor is left: clients wait for one
                self._loop.remove_reader(self._listener)
                self._loop.call_later(_ACCEPT_RETRY_DELAY_S, self._resume_accepting)
                return
            self.accepted += 1
            self._connecting_count += 1
            self._group.create_task(self._relay_client(client))

    async def _relay_client(self, client: socket.socket) -> None:
        """Connect a client to its published port, or reset its connection if that fails."""
        try:
            server = await self._connect_upstream(client)
        except OSError:
            _reset_on_close(client)
            client.close()
        else:
            upstream = _Side(server, self._sides)
            downstream = _Side(client, self._sides)
            upstream.other = downstream
            downstream.other = upstream
            await self._loop.connect_accepted_socket(lambda: upstream, server)
            await self._loop.connect_accepted_socket(lambda: downstream, client)
        finally:
            self._connecting_count -= 1

    async def _connect_upstream(self, client: socket.socket) -> socket.socket:
        """Connect over IPv4 to the published port that the client addressed.  Raises OSError."""
        server = socket.socket(socket.AF_INET, socket.SOCK_STREAM)
        try:
            for sock in (client, server):
                sock.setblocking(False)
                _enable_keepalive(sock)
            client_address, *_ = client.getpeername()
            _choose_source(server, client_address)
            relay_address, *_ = client.getsockname()
            address = (RELAY_ENTRY, relayed_port(relay_address))
            # `sock_connect` of uvloop would resolve the address in a thread.
            if server.connect_ex(address) == errno.EINPROGRESS:
                is_done = asyncio.Event()
                self._loop.add_writer(server, is_done.set)
                try:
                    await is_done.wait()
                finally:
                    self._loop.remove_writer(server)
            # This raises if the connection failed.
            server.getpeername()
        except OSError:
            server.close()
            raise
        return server


class _Side(asyncio.Protocol):
    """One of a relayed connection's two sockets; it writes what it receives to the other."""

    other: _Side

    def __init__(self, sock: socket.socket, sides: set[_Side]) -> None:
        self.sock = sock
        self._sides = sides
        self.transport: asyncio.Transport | None = None
        #: data that arrived before the other side connected; uvloop reads even if `connection_made`
        #: pauses reading
        self.buffered = b""
        self.has_eof = False
        self.is_lost = False

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """If the other side connected first, replay the data, EOF or loss that it has seen."""
        # uvloop's transports do not inherit from asyncio's.
        self.transport = cast(asyncio.Transport, transport)
        self._sides.add(self)
        if self.other.transport is None:
            return
        if self.other.is_lost:
            _reset_on_close(self.sock)
            self.transport.abort()
            return
        if self.other.buffered:
            self.transport.write(self.other.buffered)
            self.other.buffered = b""
        if self.other.has_eof:
            self.transport.write_eof()
        self.other.transport.resume_reading()

    def data_received(self, data: bytes) -> None:
        if self.other.transport is None:
            self.buffered += data
            assert self.transport is not None
            self.transport.pause_reading()
        else:
            self.other.transport.write(data)

    def eof_received(self) -> bool:
        """Handle a half-close: a peer that has finished sending may still receive."""
        self.has_eof = True
        if self.other.transport is None:
            return True
        if self.other.has_eof:
            self.other.transport.close()
            return False
        self.other.transport.write_eof()
        return True

    def pause_writing(self) -> None:
        if self.other.transport is not None:
            self.other.transport.pause_reading()

    def resume_writing(self) -> None:
        if self.other.transport is not None:
            self.other.transport.resume_reading()

    def connection_lost(self, error: Exception | None) -> None:
        self._sides.discard(self)
        self.is_lost = True
        other = self.other
        del self.other  # no callback follows, and the cycle would keep both sides in memory
        if other.transport is None:
            return
        if error is None:
            other.transport.close()
        elif not other.transport.is_closing():
            _reset_on_close(other.sock)
            other.transport.abort()


def _choose_source(upstream: socket.socket, client_address: str) -> None:
    """Tell the mesh, by the socket's address, if the client is a program of this host.

    The mesh takes every other connection of the relay for a visitor's.  Raises OSError.
    """
    if client_address == "::1":
        # A port that `bind` chooses could not serve connections to several published ports.
        upstream.setsockopt(socket.IPPROTO_IP, _IP_BIND_ADDRESS_NO_PORT, 1)
        upstream.bind((RELAY_HOST_SOURCE, 0))


def _enable_keepalive(sock: socket.socket) -> None:
    """Enable TCP keep-alive, to detect a peer that vanishes without closing."""
    sock.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    for option, value in _KEEPALIVE_OPTIONS:
        sock.setsockopt(socket.IPPROTO_TCP, option, value)


def _reset_on_close(sock: socket.socket) -> None:
    """Make closing this socket send a TCP reset to its peer."""
    sock.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, _LINGER_RESET)


class _Client(NamedTuple):
    """Identifies a UDP client: its source address, and the local address that it sent to."""

    source: tuple[str, int, int, int]
    local_address: bytes


class _UdpSession(msgspec.Struct):
    """The upstream socket of one UDP client, and when that client last sent."""

    upstream: socket.socket
    active_at: float


class Datagrams:
    """Relays the UDP datagrams that arrive at one socket, and sends the replies from it."""

    def __init__(self, arriving: socket.socket) -> None:
        self._socket = arriving
        self._loop = asyncio.get_running_loop()
        #: ordered by activity; the longest idle comes first
        self._sessions: dict[_Client, _UdpSession] = {}
        arriving.setblocking(False)
        self._loop.add_reader(arriving, self._read_requests)

    @property
    def are_there(self) -> bool:
        """Whether a client has a session, so that a reply may still come."""
        return bool(self._sessions)

    def stop(self) -> None:
        """Stop reading from clients; replies are still forwarded."""
        self._loop.remove_reader(self._socket)

    def close(self) -> None:
        """Forget all clients and release the port.  Call after `stop`."""
        for client in list(self._sessions):
            self._close_session(client)
        self._socket.close()

    def forget_silent(self) -> None:
        """Forget clients that have been idle for too long.  Called periodically."""
        cutoff = self._loop.time() - _UDP_IDLE_TIMEOUT_S
        idle = [client for client, session in self._sessions.items() if session.active_at < cutoff]
        for client in idle:
            self._close_session(client)

    def _read_requests(self) -> None:
        """Read the waiting datagrams of clients, and forward each."""
        for _ in range(_MAX_READS_PER_EVENT):
            try:
                data, ancillary, _, source = self._socket.recvmsg(
                    _MAX_DATAGRAM_BYTES, socket.CMSG_SPACE(_PKTINFO.size)
                )
            except OSError:
                return
            for level, kind, pktinfo in ancillary:
                if (level, kind) == (socket.IPPROTO_IPV6, socket.IPV6_PKTINFO):
                    local_address, _interface = _PKTINFO.unpack(pktinfo)
                    self._forward_request(_Client(source, local_address), data)

    def _forward_request(self, client: _Client, data: bytes) -> None:
        """Send a client's datagram upstream, opening a session if it has none."""
        session = self._sessions.pop(client, None)
        with suppress(OSError):  # UDP may lose a datagram anywhere
            if session is None:
                session = _UdpSession(self._open_upstream(client), 0.0)
            session.active_at = self._loop.time()
            self._sessions[client] = session
            with self._closing_on_error(client):
                session.upstream.send(data)

    @contextmanager
    def _closing_on_error(self, client: _Client) -> Iterator[None]:
        """End a session whose upstream socket fails, as when its port has no backend.

        uvloop stops watching a socket that has had an error.  The next datagram opens a new one.
        """
        try:
            yield
        except BlockingIOError:
            pass
        except OSError:
            self._close_session(client)

    def _open_upstream(self, client: _Client) -> socket.socket:
        """Open a socket to the client's published port; at the limit, evict the idlest client."""
        if len(self._sessions) >= _MAX_UDP_CLIENTS:
            self._close_session(next(iter(self._sessions)))
        upstream = socket.socket(socket.AF_INET, socket.SOCK_DGRAM | socket.SOCK_NONBLOCK)
        try:
            client_address, *_ = client.source
            _choose_source(upstream, client_address)
            upstream.connect((RELAY_ENTRY, relayed_port(client.local_address)))
        except OSError:
            upstream.close()
            raise
        self._loop.add_reader(upstream, self._forward_replies, client, upstream)
        return upstream

    def _forward_replies(self, client: _Client, upstream: socket.socket) -> None:
        """Send waiting replies to the client, from the address that it sent to and expects."""
        pktinfo = _PKTINFO.pack(client.local_address, 0)
        ancillary = [(socket.IPPROTO_IPV6, socket.IPV6_PKTINFO, pktinfo)]
        with self._closing_on_error(client):
            for _ in range(_MAX_READS_PER_EVENT):
                reply = upstream.recv(_MAX_DATAGRAM_BYTES)
                with suppress(OSError):
                    self._socket.sendmsg([reply], ancillary, 0, client.source)

    def _close_session(self, client: _Client) -> None:
        session = self._sessions.pop(client)
        self._loop.remove_reader(session.upstream)
        session.upstream.close()
