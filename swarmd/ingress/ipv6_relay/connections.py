"""Relays the connections and datagrams of IPv6 clients, each over an IPv4 socket."""

import asyncio
import errno
import socket
import struct
from contextlib import suppress
from typing import NamedTuple, cast

import msgspec

from swarmd.ingress.marks import RELAY_ENTRY, relayed_port

#: What is read before others have their turn.
_AT_ONCE = 64
#: Pause when there are more clients than descriptors.
_REST_S = 0.1
_DATAGRAM_BYTES = 65_535
#: A client of UDP that is silent for so long is forgotten, as the kernel forgets where it was led.
_SILENT_S = 120.0
#: Clients of UDP at once; then the one goes that has been silent for the longest.
_CLIENTS = 10_000
#: Silence, pause between questions, questions: then a peer is gone.
_ALIVE = ((socket.TCP_KEEPIDLE, 60), (socket.TCP_KEEPINTVL, 15), (socket.TCP_KEEPCNT, 4))
#: `struct in6_pktinfo`: an address of ours and an interface.
_PLACE = struct.Struct("@16sI")
#: A socket that is closed so tells its peer that the connection broke.
_BREAK = struct.pack("ii", 1, 0)


class Streams:
    """Relays the TCP connections that arrive at one listening socket."""

    def __init__(self, listening: socket.socket, group: asyncio.TaskGroup) -> None:
        self._listening, self._group = listening, group
        self._loop = asyncio.get_running_loop()
        self._sides: set[_Side] = set()
        self._connecting = 0
        listening.setblocking(False)
        self._listen()

    @property
    def are_there(self) -> bool:
        """Whether a client is connected."""
        return bool(self._sides or self._connecting)

    def stop(self) -> None:
        """Take no more clients."""
        self._loop.remove_reader(self._listening)
        self._listening.close()

    def _listen(self) -> None:
        if self._listening.fileno() >= 0:
            self._loop.add_reader(self._listening, self._accept)

    def _accept(self) -> None:
        for _ in range(_AT_ONCE):
            try:
                client, _ = self._listening.accept()
            except BlockingIOError:
                return
            except OSError:  # no descriptor is left: clients wait for one
                self._loop.remove_reader(self._listening)
                self._loop.call_later(_REST_S, self._listen)
                return
            self._connecting += 1
            self._group.create_task(self._connect(client))

    async def _connect(self, client: socket.socket) -> None:
        try:
            server = await self._asked(client)
        except OSError:
            _break(client)
            client.close()
        else:
            far, near = _Side(server, self._sides), _Side(client, self._sides)
            far.other, near.other = near, far
            await self._loop.connect_accepted_socket(lambda: far, server)
            await self._loop.connect_accepted_socket(lambda: near, client)
        finally:
            self._connecting -= 1

    async def _asked(self, client: socket.socket) -> socket.socket:
        """Connected to what the client asked for.  Raises OSError."""
        server = socket.socket(socket.AF_INET, socket.SOCK_STREAM)
        try:
            for one in (client, server):
                one.setblocking(False)
                _watch(one)
            place = RELAY_ENTRY, relayed_port(client.getsockname()[0])
            # `sock_connect` of uvloop would resolve the address in a thread.
            if server.connect_ex(place) == errno.EINPROGRESS:
                is_done = asyncio.Event()
                self._loop.add_writer(server, is_done.set)
                try:
                    await is_done.wait()
                finally:
                    self._loop.remove_writer(server)
            # Raises if it is not.
            server.getpeername()
        except OSError:
            server.close()
            raise
        return server


class _Side(asyncio.Protocol):
    """One of the two sockets of a relayed connection: what comes here goes to the other."""

    other: "_Side"

    def __init__(self, own: socket.socket, sides: "set[_Side]") -> None:
        self.own, self._sides = own, sides
        self.transport: asyncio.Transport | None = None
        #: data received before the other side connected; uvloop reads even if `connection_made`
        #: pauses
        self.early = b""
        self.has_ended = False
        self.is_lost = False

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """The second of the two hears what the first has heard already."""
        # uvloop's transports are none of asyncio's classes.
        self.transport = cast(asyncio.Transport, transport)
        self._sides.add(self)
        if self.other.transport is None:
            return
        if self.other.is_lost:
            _break(self.own)
            self.transport.abort()
            return
        if self.other.early:
            self.transport.write(self.other.early)
        if self.other.has_ended:
            self.transport.write_eof()
        self.other.transport.resume_reading()

    def data_received(self, data: bytes) -> None:
        if self.other.transport is None:
            self.early += data
            assert self.transport is not None
            self.transport.pause_reading()
        else:
            self.other.transport.write(data)

    def eof_received(self) -> bool:
        """Handle a half-close: a peer that has finished sending may still receive."""
        self.has_ended = True
        if self.other.transport is None:
            return True
        if self.other.has_ended:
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
        there = self.other.transport
        if there is None:
            return
        if error is None:
            there.close()
        elif not there.is_closing():
            _break(self.other.own)
            there.abort()


def _watch(one: socket.socket) -> None:
    """A peer that is gone without a word is noticed."""
    one.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    for option, value in _ALIVE:
        one.setsockopt(socket.IPPROTO_TCP, option, value)


def _break(one: socket.socket) -> None:
    """Its peer will be told that the connection broke, once it is closed."""
    one.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, _BREAK)


class _Client(NamedTuple):
    """Who asks by UDP, and which of our addresses."""

    source: tuple[str, int, int, int]
    place: bytes


class _Asking(msgspec.Struct):
    """The socket that asks for one client."""

    socket: socket.socket
    heard_at: float


class Datagrams:
    """Relays the UDP datagrams that arrive at one socket, and sends the replies from it."""

    def __init__(self, arriving: socket.socket) -> None:
        self._arriving = arriving
        self._loop = asyncio.get_running_loop()
        #: the one that was silent for the longest comes first
        self._asking: dict[_Client, _Asking] = {}
        arriving.setblocking(False)
        self._loop.add_reader(arriving, self._arrive)

    @property
    def are_there(self) -> bool:
        """Whether an answer may be under way."""
        return bool(self._asking)

    def stop(self) -> None:
        """Stop reading from clients; replies are still forwarded."""
        self._loop.remove_reader(self._arriving)

    def close(self) -> None:
        """Forget all clients and release the port.  Call after `stop`."""
        for client in list(self._asking):
            self._forget(client)
        self._arriving.close()

    def forget_silent(self) -> None:
        """Forget clients that have been idle for too long.  Called periodically."""
        silent_since = self._loop.time() - _SILENT_S
        for client in [c for c, asking in self._asking.items() if asking.heard_at < silent_since]:
            self._forget(client)

    def _arrive(self) -> None:
        for _ in range(_AT_ONCE):
            try:
                data, notes, _, source = self._arriving.recvmsg(
                    _DATAGRAM_BYTES, socket.CMSG_SPACE(_PLACE.size)
                )
            except OSError:
                return
            for level, kind, place in notes:
                if (level, kind) == (socket.IPPROTO_IPV6, socket.IPV6_PKTINFO):
                    self._ask(_Client(source, _PLACE.unpack(place)[0]), data)

    def _ask(self, client: _Client, data: bytes) -> None:
        asking = self._asking.pop(client, None)
        with suppress(OSError):  # as on any way, a datagram may be lost
            if asking is None:
                asking = _Asking(self._socket_for(client), 0.0)
            asking.heard_at = self._loop.time()
            self._asking[client] = asking
            asking.socket.send(data)

    def _socket_for(self, client: _Client) -> socket.socket:
        if len(self._asking) >= _CLIENTS:
            self._forget(next(iter(self._asking)))
        made = socket.socket(socket.AF_INET, socket.SOCK_DGRAM | socket.SOCK_NONBLOCK)
        try:
            made.connect((RELAY_ENTRY, relayed_port(client.place)))
        except OSError:
            made.close()
            raise
        self._loop.add_reader(made, self._answer, client, made)
        return made

    def _answer(self, client: _Client, asking: socket.socket) -> None:
        """Sent from the address at which the client arrived, as it expects."""
        place = _PLACE.pack(client.place, 0)
        notes = [(socket.IPPROTO_IPV6, socket.IPV6_PKTINFO, place)]
        with suppress(OSError):  # none is left, or the port is refused at the moment
            for _ in range(_AT_ONCE):
                self._arriving.sendmsg([asking.recv(_DATAGRAM_BYTES)], notes, 0, client.source)

    def _forget(self, client: _Client) -> None:
        asking = self._asking.pop(client)
        self._loop.remove_reader(asking.socket)
        asking.socket.close()
