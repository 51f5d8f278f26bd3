"""Implements the interface `Network`: frames over TLS 1.3 over TCP, and UDP datagrams.

Both queues of a connection are bounded: reading pauses while the caller of `receive` falls behind,
and `drain` waits while the peer does.  Frames that arrived before the connection ended are still
delivered.  After them, `receive` raises an error with the reason.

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

#: The time allowed from the first SYN to the end of the handshake.
CONNECT_TIMEOUT_S: Seconds = 5.0
#: The number of connections that the kernel accepts for a daemon that is stalled.  Beyond that, the
#: host appears dead.
BACKLOG = 4096
#: Reading pauses while more than this is received and unread.  A longer frame still gets through.
MOST_UNREAD_BYTES = 1024 * 1024
#: What each unread frame counts beyond its payload, so that empty frames pause reading too.
_FRAME_OVERHEAD_BYTES = 8
#: `drain` waits while more than this is sent and not yet taken by the kernel.
MOST_UNSENT_BYTES = 256 * 1024
#: Frames are gathered until the end of the loop's step, or until they reach this size.
MOST_GATHERED_BYTES = 64 * 1024
#: Maximum frame from a peer without a certificate, since partial frames hold memory.
STRANGER_FRAME_BYTES = 64 * 1024
#: Connections refused at the limit are logged once per interval, since they may be a flood.
TOLD_EVERY_S: Seconds = 60.0
#: A peer whose kernel has acknowledged nothing for so long is gone (RFC 5482, RFC 1122 §4.2.3.6).
DEAD_AFTER_S = 8
#: How long a connection is idle before it is first probed.
PROBE_AFTER_S = 4
#: The pause between two probes.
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
    ) -> StreamListener:
        """Serve connections; port 0 takes a free one.

        Each connection gets a task that runs `accept`, and is closed when that returns.  Errors
        from `accept` are logged.  Raises OSError if the address cannot be bound.
        """
        listener = StreamListener(credentials, accept, self._limits)
        host, port = split_address(address)
        loop = asyncio.get_running_loop()
        # A host of "" binds every address of both families.
        listener.server = await loop.create_server(
            listener.new_protocol, host or None, port, backlog=BACKLOG
        )
        return listener

    async def connect(self, address: Address, credentials: Credentials) -> StreamConnection:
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
            # A refusal proves that the host is up, so it keeps its type for liveness checks.
            is_refused = isinstance(error, ConnectionRefusedError)
            error_class = ConnectionRefusedError if is_refused else ConnectionAbortedError
            raise error_class(f"cannot connect to {address}: {_describe_error(error)}") from error
        finally:
            if connection is None:
                connected.cancel()
                protocol.abort()
        return connection

    async def knock(self, address: Address) -> bool:
        """See `Network.knock`."""
        loop = asyncio.get_running_loop()
        try:
            transport, _ = await loop.create_connection(asyncio.Protocol, *split_address(address))
        except OSError as error:
            return isinstance(error, ConnectionRefusedError)
        transport.close()
        return True

    async def open_datagrams(
        self, address: Address, receive: Callable[[bytes, Address], None]
    ) -> UDPDatagrams:
        """Bind a UDP socket; port 0 takes a free port.

        Raises OSError if the address cannot be bound.
        """
        loop = asyncio.get_running_loop()
        _, protocol = await loop.create_datagram_endpoint(
            lambda: UDPDatagrams(receive), local_addr=split_address(address)
        )
        return protocol

    def is_own(self, host: str) -> bool:
        """See `Network.is_own`."""
        # Trying to bind the address would prove nothing.  With `ip_nonlocal_bind`, which is often
        # set for keepalived, any address can be bound.
        address = ip_address(host.partition("%")[0])
        return address.is_loopback or address in own_addresses()

    def addresses(self) -> Collection[str]:
        """See `Network.addresses`."""
        return frozenset(map(str, own_addresses()))

    def source_to(self, host: str) -> str:
        """See `Network.source_to`.  No packet is sent."""
        with _datagram_socket(host) as probe:
            try:
                probe.connect((host, 9))
            except OSError:
                return ""
            source: str = probe.getsockname()[0]
        return source


def _datagram_socket(host: str) -> socket.socket:
    """Open a UDP socket of the family of an IP address."""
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
        #: When a refusal was last logged.
        self._refusal_logged_at = -TOLD_EVERY_S
        #: The server, once the port is bound.
        self.server: asyncio.Server | None = None
        #: The task of each open connection.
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
        """Return the protocol for a new connection, with the current credentials."""
        return _IncomingProtocol(
            server_context(self._credentials()), self._on_connected, self._on_handshake_done
        )

    def _on_connected(self, entry: QuotaEntry, host: str) -> None:
        self._admit(entry, self._handshakes, host)

    def _admit(self, entry: QuotaEntry, quota: Quota, who: str) -> bool:
        now = asyncio.get_running_loop().time()
        if quota.is_full(who) and now - self._refusal_logged_at >= TOLD_EVERY_S:
            self._refusal_logged_at = now
            log.warning(
                "refusing a connection: there are too many", extra={"of": quota.what, "who": who}
            )
        return entry.take(quota, who)

    def _on_handshake_done(self, connection: StreamConnection, entry: QuotaEntry) -> None:
        """Count the connection against its peer's quota, and serve it if there is room."""
        peer = connection.peer
        if peer.node_id:
            is_admitted = self._admit(entry, self._nodes, peer.node_id)
        else:
            is_admitted = self._admit(entry, self._strangers, peer.host)
        if not is_admitted:
            connection.close()
            return
        task = asyncio.get_running_loop().create_task(self._serve(connection))
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    async def _serve(self, connection: StreamConnection) -> None:
        try:
            await self._accept(connection)
        except ConnectionError as error:
            log.debug("connection lost", extra={"peer": connection.peer, "reason": str(error)})
        except Exception:
            # Catch everything here, so that a failure ends only this connection.
            log.exception("connection failed", extra={"peer": connection.peer})
        finally:
            connection.close()


class _IncomingProtocol(TLSProtocol):
    """An incoming connection, which counts against the limits until it is closed."""

    def __init__(
        self,
        context: ssl.SSLContext,
        on_connected: Callable[[QuotaEntry, str], None],
        on_handshake_done: Callable[[StreamConnection, QuotaEntry], None],
    ) -> None:
        super().__init__(
            context,
            lambda: StreamConnection(
                lambda connection: on_handshake_done(connection, self._quota_entry)
            ),
            server_side=True,
        )
        self._on_connected = on_connected
        self._quota_entry = QuotaEntry(self._evict)

    def _evict(self) -> None:
        self._failed = lambda _: (
            None
        )  # Do not log the failed handshake: a flood would fill the log.
        self.abort()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Begin the handshake.  If there are too many, an older one is ended."""
        peer_name = transport.get_extra_info("peername")  # None if the peer has already gone
        host = str(peer_name[0]) if peer_name else ""
        self._on_connected(self._quota_entry, host)
        super().connection_made(transport)

    def connection_lost(self, exc: Exception | None) -> None:
        """Stop counting the connection against the limits."""
        self._quota_entry.leave()
        super().connection_lost(exc)


class StreamConnection(asyncio.Protocol):
    """A Connection: frames on a TLS transport.  `ready` is called once it is usable."""

    def __init__(self, ready: Callable[[StreamConnection], None]) -> None:
        self._ready = ready
        self._transport: asyncio.Transport | None = None
        self._peer = Peer()
        self._decoder = FrameDecoder()
        #: The received frames, in order.
        self._frames: deque[bytes] = deque()
        self._unread_bytes = 0
        self._max_unread_bytes = MOST_UNREAD_BYTES
        #: Why there will be no more frames, or None while the connection is open.
        self._ended: ConnectionError | None = None
        #: The future of the one task that waits in `receive`.
        self._receiver: asyncio.Future[None] | None = None
        #: The futures of the tasks that wait in `drain`.
        self._drainers: list[asyncio.Future[None]] = []
        self._is_write_paused = False
        #: The headers and frames that were sent in this step of the loop, and are not yet
        #: encrypted.
        self._gathered: list[bytes] = []
        self._gathered_bytes = 0

    @property
    def peer(self) -> Peer:
        """The identity of the other end, from the TLS handshake."""
        return self._peer

    def send(self, frame: bytes) -> None:
        """Queue a frame.  It is dropped silently if the connection has ended."""
        if self._ended is not None:
            return
        if not self._gathered:
            asyncio.get_running_loop().call_soon(self._flush)
        self._gathered += (frame_header(len(frame)), frame)
        self._gathered_bytes += len(frame)
        if self._gathered_bytes >= MOST_GATHERED_BYTES:
            self._flush()

    def pending_bytes(self) -> int:
        """Return the number of queued bytes that the kernel has not taken yet."""
        if self._ended is not None:
            return 0
        return self._gathered_bytes + self._tls_transport.get_write_buffer_size()

    async def drain(self) -> None:
        """Wait until less than MOST_UNSENT_BYTES are queued."""
        while self._is_write_paused and self._ended is None:
            waiter: asyncio.Future[None] = asyncio.get_running_loop().create_future()
            self._drainers.append(waiter)
            try:
                await waiter
            finally:
                self._drainers.remove(waiter)
        if self._ended is not None:
            raise _copy_error(self._ended)

    async def receive(self) -> bytes:
        """Wait for the next frame and return it.  Only one task may call this at a time."""
        while not self._frames:
            if self._ended is not None:
                raise _copy_error(self._ended)
            assert self._receiver is None, "two tasks receive from one connection"
            self._receiver = asyncio.get_running_loop().create_future()
            try:
                await self._receiver
            finally:
                self._receiver = None
        frame = self._frames.popleft()
        self._unread_bytes -= len(frame) + _FRAME_OVERHEAD_BYTES
        if self._unread_bytes <= self._max_unread_bytes // 2:
            self._tls_transport.resume_reading()
        return frame

    def close(self) -> None:
        """Close the connection.  Queued frames are still sent if the peer reads them soon."""
        if self._ended is None:
            self._flush()
            self._end(ConnectionAbortedError("the connection was closed at this end"))
            self._tls_transport.close()

    # The TLS protocol calls the following methods.

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Identify the peer, now that the handshake is done, and call `ready`."""
        self._transport = cast("asyncio.Transport", transport)
        self._transport.set_write_buffer_limits(high=MOST_UNSENT_BYTES)
        _watch_peer(cast("socket.socket", transport.get_extra_info("socket")))
        tls = cast("ssl.SSLObject", transport.get_extra_info("ssl_object"))
        self._peer = peer_of(tls, str(transport.get_extra_info("peername")[0]))
        if not self._peer.node_id:
            self._decoder = FrameDecoder(STRANGER_FRAME_BYTES)
            self._max_unread_bytes = STRANGER_FRAME_BYTES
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
        self._unread_bytes += sum(map(len, frames)) + len(frames) * _FRAME_OVERHEAD_BYTES
        if self._unread_bytes > self._max_unread_bytes:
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
    credentials: Credentials, connected: asyncio.Future[StreamConnection]
) -> TLSProtocol:
    """Return a client's protocol, which resolves `connected` with the connection or an error."""

    def ready(connection: StreamConnection) -> None:
        if not connected.done():
            connected.set_result(connection)

    def failed(error: ConnectionError) -> None:
        if not connected.done():
            connected.set_exception(error)

    context = client_context(credentials)
    return TLSProtocol(context, lambda: StreamConnection(ready), server_side=False, failed=failed)


def _watch_peer(stream: socket.socket) -> None:
    """Have the kernel end the connection once it has not heard from the peer for DEAD_AFTER_S."""
    stream.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPIDLE, PROBE_AFTER_S)
    stream.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPINTVL, PROBE_AGAIN_S)
    probes = (DEAD_AFTER_S - PROBE_AFTER_S) // PROBE_AGAIN_S
    stream.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPCNT, probes)
    stream.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, DEAD_AFTER_S * 1000)
    stream.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)


def _copy_error(error: ConnectionError) -> ConnectionError:
    """Return a copy, because an exception that is raised twice keeps its first traceback."""
    return type(error)(*error.args)


def _describe_error(error: OSError) -> str:
    """Return the system's text for the error without asyncio's additions, or else our own text."""
    if isinstance(error, socket.gaierror):
        return str(error.strerror)  # Its error numbers are not those of errno.
    return os.strerror(error.errno) if error.errno else str(error)
