"""The Network port of production: frames over TLS 1.3 over TCP, and UDP datagrams.

A connection's two queues are bounded: reading stops while `receive` is behind, `drain` waits while
the peer is.  Frames that arrived before an end are still handed out; then `receive` raises, with
the reason in words.

Frames that are sent in one step of the loop leave together, in as few TLS records and system calls
as they fit into.

A peer that lost power or its network sends nothing.  By default TCP never notices that on an idle
connection, and takes a quarter of an hour on a busy one.  So keep-alive probes and a limit on
unacknowledged data close the connection after DEAD_AFTER_S.
"""

import asyncio
import logging
import os
import socket
import ssl
from collections import deque
from collections.abc import Awaitable, Callable, Collection
from ipaddress import ip_address
from typing import cast

from swarmd.errors import WireError
from swarmd.linux.networking.netlink import own_addresses
from swarmd.net.addresses import split_address
from swarmd.net.connection_limits import DEFAULTS, Limits, Quota, QuotaEntry
from swarmd.net.contexts import client_context, peer_of, server_context
from swarmd.net.datagrams import UDPDatagrams
from swarmd.net.frames import FrameDecoder, frame_header
from swarmd.net.tls import TLSProtocol
from swarmd.ports import Address, Connection, Credentials, Peer, Seconds

log = logging.getLogger(__name__)

#: From the first SYN to the end of the handshake.
CONNECT_TIMEOUT_S: Seconds = 5.0
#: Connections that the kernel accepts for a daemon that stands still.  Beyond them its host seems dead.
BACKLOG = 4096
#: Received and not yet taken: reading stops above it.  A longer frame still gets through.
MOST_UNREAD_BYTES = 1024 * 1024
#: Sent and not yet taken by the kernel: `drain` waits above it.
MOST_UNSENT_BYTES = 256 * 1024
#: Sent and not yet encrypted: more than this does not wait for the end of the loop's step.
MOST_GATHERED_BYTES = 64 * 1024
#: Maximum frame from a peer without a certificate, since partial frames hold memory.
STRANGER_FRAME_BYTES = 64 * 1024
#: Connections refused at the limit are logged once per interval, since they may be a flood.
TOLD_EVERY_S: Seconds = 60.0
#: A peer whose kernel has acknowledged nothing for so long is gone (RFC 5482, RFC 1122 §4.2.3.6).
DEAD_AFTER_S = 8
#: When an idle connection is first probed, and the pause between two probes.
PROBE_AFTER_S = 4
PROBE_AGAIN_S = 1


class TLSNetwork:
    """Streams and datagrams of this machine."""

    def __init__(self, limits: Limits = DEFAULTS) -> None:
        self._limits = limits

    async def listen(
        self,
        address: Address,
        credentials: Callable[[], Credentials],
        accept: Callable[[Connection], Awaitable[None]],
    ) -> "StreamListener":
        """Serve connections; port 0 takes a free one.

        Each connection gets a task with `accept` in it, and is closed when that returns.  What
        `accept` raises is logged.  Raises OSError if the address cannot be bound.
        """
        listener = StreamListener(credentials, accept, self._limits)
        host, port = split_address(address)
        loop = asyncio.get_running_loop()
        # A host of "" binds every address of both families.
        listener.server = await loop.create_server(
            listener.new_protocol, host or None, port, backlog=BACKLOG
        )
        return listener

    async def connect(self, address: Address, credentials: Credentials) -> "StreamConnection":
        """Open a connection.

        Raises ConnectionError (refusal, timeout, handshake) with the address.

        In TLS 1.3, a client whose certificate is rejected learns that only at its first `receive`.
        """
        host, port = split_address(address)
        loop = asyncio.get_running_loop()
        connected: asyncio.Future[StreamConnection] = loop.create_future()
        protocol = _client_protocol(credentials, connected)
        connection: StreamConnection | None = None
        try:
            async with asyncio.timeout(CONNECT_TIMEOUT_S):
                await loop.create_connection(lambda: protocol, host, port)
                connection = await connected
        except TimeoutError:
            reason = f"no answer within {CONNECT_TIMEOUT_S:g} s"
            raise ConnectionAbortedError(f"cannot connect to {address}: {reason}") from None
        except OSError as error:
            # Refused, there is a host: that is worth a type of its own to whoever asks if it lives.
            is_refused = isinstance(error, ConnectionRefusedError)
            kind = ConnectionRefusedError if is_refused else ConnectionAbortedError
            raise kind(f"cannot connect to {address}: {_words(error)}") from error
        finally:
            if connection is None:
                connected.cancel()
                protocol.abort()
        return connection

    async def knock(self, address: Address) -> bool:
        """As `Network.knock`."""
        loop = asyncio.get_running_loop()
        try:
            transport, _ = await loop.create_connection(asyncio.Protocol, *split_address(address))
        except OSError as error:
            return isinstance(error, ConnectionRefusedError)
        transport.close()
        return True

    async def open_datagrams(
        self, address: Address, receive: Callable[[bytes, Address], None]
    ) -> "UDPDatagrams":
        """Bind a UDP socket; port 0 takes a free port.

        Raises OSError if the address cannot be bound.
        """
        loop = asyncio.get_running_loop()
        _, protocol = await loop.create_datagram_endpoint(
            lambda: UDPDatagrams(receive), local_addr=split_address(address)
        )
        return protocol

    def is_own(self, host: str) -> bool:
        """As `Network.is_own`."""
        # Not by binding it: with `ip_nonlocal_bind`, as keepalived wants it, any address can be bound.
        address = ip_address(host.partition("%")[0])
        return address.is_loopback or address in own_addresses()

    def addresses(self) -> Collection[str]:
        """As `Network.addresses`."""
        return frozenset(map(str, own_addresses()))

    def source_to(self, host: str) -> str:
        """As `Network.source_to`; nothing is sent."""
        with _datagram_socket(host) as probe:
            try:
                probe.connect((host, 9))
            except OSError:
                return ""
            source: str = probe.getsockname()[0]
        return source


def _datagram_socket(host: str) -> socket.socket:
    """Of the family of an IP address."""
    return socket.socket(socket.AF_INET6 if ":" in host else socket.AF_INET, socket.SOCK_DGRAM)


class StreamListener:
    """A listening TCP port and the tasks that serve its connections."""

    def __init__(
        self,
        credentials: Callable[[], Credentials],
        accept: Callable[[Connection], Awaitable[None]],
        limits: Limits,
    ) -> None:
        self._credentials = credentials
        self._accept = accept
        self._handshakes = Quota(
            "handshakes", limits.handshakes_of_address, limits.handshakes, takes_all=True
        )
        self._strangers = Quota(
            "connections without a certificate", limits.strangers_of_address, limits.strangers
        )
        self._nodes = Quota("connections of one node", limits.of_node)
        #: when a refusal was last logged
        self._told_at = -TOLD_EVERY_S
        #: set once bound
        self.server: asyncio.Server | None = None
        #: one per open connection
        self._tasks: set[asyncio.Task[None]] = set()

    @property
    def port(self) -> int:
        """The bound port."""
        assert self.server is not None
        return int(self.server.sockets[0].getsockname()[1])

    def close(self) -> None:
        """Stop listening and cancel the tasks of accepted connections."""
        assert self.server is not None
        self.server.close()
        for task in tuple(self._tasks):
            task.cancel()

    def new_protocol(self) -> asyncio.Protocol:
        """The protocol for a new connection, with the current credentials."""
        return _Arrival(server_context(self._credentials()), self._greet, self._begin)

    def _greet(self, place: QuotaEntry, host: str) -> None:
        self._has_room(place, self._handshakes, host)

    def _has_room(self, place: QuotaEntry, quota: Quota, who: str) -> bool:
        now = asyncio.get_running_loop().time()
        if quota.is_full(who) and now - self._told_at >= TOLD_EVERY_S:
            self._told_at = now
            log.warning(
                "refusing a connection: there are too many", extra={"of": quota.what, "who": who}
            )
        return place.take(quota, who)

    def _begin(self, connection: "StreamConnection", place: QuotaEntry) -> None:
        peer = connection.peer
        quota, who = (self._nodes, peer.node_id) if peer.node_id else (self._strangers, peer.host)
        if not self._has_room(place, quota, who):
            connection.close()
            return
        task = asyncio.get_running_loop().create_task(self._own(connection))
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    async def _own(self, connection: "StreamConnection") -> None:
        try:
            await self._accept(connection)
        except ConnectionError as error:
            log.debug("connection lost", extra={"peer": connection.peer, "reason": str(error)})
        except Exception:
            # The last frame above a connection: what fails here ends this connection alone.
            log.exception("connection failed", extra={"peer": connection.peer})
        finally:
            connection.close()


class _Arrival(TLSProtocol):
    """A connection from elsewhere: it has a place among the others until its last packet."""

    def __init__(
        self,
        context: ssl.SSLContext,
        greet: Callable[[QuotaEntry, str], None],
        begin: Callable[["StreamConnection", QuotaEntry], None],
    ) -> None:
        super().__init__(
            context,
            lambda: StreamConnection(lambda connection: begin(connection, self._place)),
            server_side=True,
        )
        self._greet = greet
        self._place = QuotaEntry(self._make_room)

    def _make_room(self) -> None:
        self._failed = lambda _: None  # a flood must not fill the log
        self.abort()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Begin the handshake; at a limit, an older one ends."""
        # There is no name any more if the peer has already gone.
        host = str((transport.get_extra_info("peername") or ("",))[0])
        self._greet(self._place, host)
        super().connection_made(transport)

    def connection_lost(self, exc: Exception | None) -> None:
        """Stop counting the connection against the limits."""
        self._place.leave()
        super().connection_lost(exc)


class StreamConnection(asyncio.Protocol):
    """A Connection: frames on a TLS transport.  `ready` is called once it is usable."""

    def __init__(self, ready: Callable[["StreamConnection"], None]) -> None:
        self._ready = ready
        self._transport: asyncio.Transport | None = None
        self._peer = Peer()
        self._decoder = FrameDecoder()
        #: received, in order
        self._frames: deque[bytes] = deque()
        self._unread_bytes = 0
        self._most_unread_bytes = MOST_UNREAD_BYTES
        #: why there will be no more frames
        self._ended: ConnectionError | None = None
        #: those who wait in receive (one) and in drain
        self._receiver: asyncio.Future[None] | None = None
        self._drainers: list[asyncio.Future[None]] = []
        self._is_write_paused = False
        #: sent in this step of the loop, headers and frames by turns, and not yet encrypted
        self._gathered: list[bytes] = []
        self._gathered_bytes = 0

    @property
    def peer(self) -> Peer:
        """The identity of the other end, from the TLS handshake."""
        return self._peer

    def send(self, frame: bytes) -> None:
        """Queue a frame; lost silently if the connection has ended."""
        if self._ended is not None:
            return
        if not self._gathered:
            asyncio.get_running_loop().call_soon(self._flush)
        self._gathered += (frame_header(len(frame)), frame)
        self._gathered_bytes += len(frame)
        if self._gathered_bytes >= MOST_GATHERED_BYTES:
            self._flush()

    def pending_bytes(self) -> int:
        """The number of queued bytes that the kernel has not taken yet."""
        if self._ended is not None:
            return 0
        return self._gathered_bytes + self._tls_transport.get_write_buffer_size()

    async def drain(self) -> None:
        """Returns when less than MOST_UNSENT_BYTES are queued."""
        while self._is_write_paused and self._ended is None:
            waiter: asyncio.Future[None] = asyncio.get_running_loop().create_future()
            self._drainers.append(waiter)
            try:
                await waiter
            finally:
                self._drainers.remove(waiter)
        if self._ended is not None:
            raise _again(self._ended)

    async def receive(self) -> bytes:
        """The next frame.  One caller at a time."""
        while not self._frames:
            if self._ended is not None:
                raise _again(self._ended)
            assert self._receiver is None, "two tasks receive from one connection"
            self._receiver = asyncio.get_running_loop().create_future()
            try:
                await self._receiver
            finally:
                self._receiver = None
        frame = self._frames.popleft()
        self._unread_bytes -= len(frame)
        if self._unread_bytes <= self._most_unread_bytes // 2:
            self._tls_transport.resume_reading()
        return frame

    def close(self) -> None:
        """Close the connection.  Queued frames are still sent if the peer reads them soon."""
        if self._ended is None:
            self._flush()
            self._end(ConnectionAbortedError("the connection was closed at this end"))
            self._tls_transport.close()

    # What the TLS protocol calls.

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """The handshake is done."""
        self._transport = cast("asyncio.Transport", transport)
        self._transport.set_write_buffer_limits(high=MOST_UNSENT_BYTES)
        _watch_peer(cast("socket.socket", transport.get_extra_info("socket")))
        tls = cast("ssl.SSLObject", transport.get_extra_info("ssl_object"))
        self._peer = peer_of(tls, str(transport.get_extra_info("peername")[0]))
        if not self._peer.node_id:
            self._decoder = FrameDecoder(STRANGER_FRAME_BYTES)
            self._most_unread_bytes = STRANGER_FRAME_BYTES
        self._ready(self)

    def data_received(self, data: bytes) -> None:
        """Split received bytes into frames and queue them for `receive`."""
        try:
            frames = self._decoder.feed(data)
        except WireError as error:
            self._end(ConnectionAbortedError(str(error)))
            self._tls_transport.abort()
            return
        if self._ended is not None:
            return
        self._frames.extend(frames)
        self._unread_bytes += sum(map(len, frames))
        if self._unread_bytes > self._most_unread_bytes:
            self._tls_transport.pause_reading()
        if frames:
            self._wake_receiver()

    def eof_received(self) -> bool:
        """Close both directions when the peer closes one; these connections never half-close."""
        return False

    def connection_lost(self, exc: Exception | None) -> None:
        """Record why the connection ended, so that waiting calls fail."""
        reason = exc or ConnectionResetError("the peer closed the connection")
        if not isinstance(reason, ConnectionError):
            reason = ConnectionAbortedError(str(reason))
        self._end(reason)

    def pause_writing(self) -> None:
        """Make drain wait."""
        self._is_write_paused = True

    def resume_writing(self) -> None:
        """Let drain go on."""
        self._is_write_paused = False
        self._wake_drainers()

    @property
    def _tls_transport(self) -> asyncio.Transport:
        assert self._transport is not None, "the handshake is not done"
        return self._transport

    def _flush(self) -> None:
        gathered = self._gathered
        self._gathered = []
        self._gathered_bytes = 0
        if gathered and self._ended is None:
            self._tls_transport.writelines(gathered)

    def _end(self, reason: ConnectionError) -> None:
        if self._ended is not None:
            return
        self._ended = reason
        self._wake_receiver()
        self._wake_drainers()

    def _wake_drainers(self) -> None:
        for waiter in self._drainers:
            if not waiter.done():
                waiter.set_result(None)

    def _wake_receiver(self) -> None:
        if self._receiver is not None and not self._receiver.done():
            self._receiver.set_result(None)


def _client_protocol(
    credentials: Credentials, connected: "asyncio.Future[StreamConnection]"
) -> TLSProtocol:
    """A client's protocol that reports to `connected`: the connection, or why there is none."""

    def ready(connection: StreamConnection) -> None:
        if not connected.done():
            connected.set_result(connection)

    def failed(error: ConnectionError) -> None:
        if not connected.done():
            connected.set_exception(error)

    context = client_context(credentials)
    return TLSProtocol(context, lambda: StreamConnection(ready), server_side=False, failed=failed)


def _watch_peer(stream: socket.socket) -> None:
    """Have the kernel end the connection DEAD_AFTER_S after it last heard of the peer's."""
    stream.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPIDLE, PROBE_AFTER_S)
    stream.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPINTVL, PROBE_AGAIN_S)
    probes = (DEAD_AFTER_S - PROBE_AFTER_S) // PROBE_AGAIN_S
    stream.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPCNT, probes)
    stream.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, DEAD_AFTER_S * 1000)
    stream.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)


def _again(error: ConnectionError) -> ConnectionError:
    """A fresh copy: an exception that is raised twice drags its first traceback along."""
    return type(error)(*error.args)


def _words(error: OSError) -> str:
    """The system's sentence without asyncio's wrapping, or our own."""
    if isinstance(error, socket.gaierror):
        return str(error.strerror)  # its numbers are not the system's
    return os.strerror(error.errno) if error.errno else str(error)
