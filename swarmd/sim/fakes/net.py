"""The simulated network: streams and datagrams between hosts, with every fault that IP knows.

Streams are ordered and reliable, like TCP.  Data waits during a partition, and the stream breaks if
that lasts.  A killed process resets its streams.  A host without power sends nothing, so its
streams time out, even idle ones.  Datagrams may be delayed, duplicated, reordered or lost.
Certificates identify peers and are checked as in TLS.
"""

import asyncio
from collections import deque
from collections.abc import Awaitable, Callable, Collection
from functools import partial
from random import Random

import msgspec

from swarmd.net.streams import DEAD_AFTER_S
from swarmd.ports import Address, Connection, Credentials, Datagrams, Listener, Peer
from swarmd.sim.fakes.crypto import is_trusted, read
from swarmd.sim.host import Process
from swarmd.sim.loop import SimLoop

#: A stream breaks if it cannot deliver for this long. So does an idle one whose peer has no power.
BREAK_S = float(DEAD_AFTER_S)
CONNECT_S = 3.0
LATENCY_S = (0.0002, 0.002)
#: The range of the extra delay of a late datagram, in seconds.
FAR = (0.01, 0.2)


class Fabric:
    """The links between all hosts. It belongs to the world."""

    def __init__(self, loop: SimLoop, chance: Random, trace: Callable[..., None]) -> None:
        self.loop = loop
        self.chance = chance
        self.trace = trace
        #: The pairs of source and target host between which nothing passes.
        self.cut: set[tuple[str, str]] = set()
        #: pairs of hosts between which only the overlay networks are blocked
        self.blocked_overlays: set[frozenset[str]] = set()
        #: The probabilities that a datagram is lost, duplicated or late.
        self.loss = self.double = self.late = 0.0
        self.listeners: dict[tuple[str, int], _Listener] = {}
        self.sockets: dict[tuple[str, int], _Socket] = {}
        #: in the order in which they were opened
        self.streams: dict[_End, None] = {}

    def passes(self, source: str, target: str) -> bool:
        """Whether a packet gets from host to host now."""
        return source == target or (source, target) not in self.cut

    def latency(self) -> float:
        """A random delay for one packet, in seconds."""
        return self.chance.uniform(*LATENCY_S)

    def lost_power(self, host: str) -> None:
        """Drop the host's connections without notifying their peers."""
        for end in [end for end in self.streams if end.process.host.name == host]:
            end.vanish()

    def killed(self, process: Process) -> None:
        """The host's kernel resets the process's streams and closes its ports."""
        for end in [end for end in self.streams if end.process is process]:
            end.reset()
        for key in [
            address for address, listener in self.listeners.items() if listener.process is process
        ]:
            del self.listeners[key]
        for socket_key in [
            address for address, socket in self.sockets.items() if socket.process is process
        ]:
            del self.sockets[socket_key]


class SimNetwork:
    """The Network port of one process."""

    def __init__(self, fabric: Fabric, process: Process) -> None:
        self._fabric = fabric
        self._process = process

    async def listen(
        self,
        address: Address,
        credentials: Callable[[], Credentials],
        accept: Callable[[Connection], Awaitable[None]],
    ) -> Listener:
        """As `Network.listen`; a host part of 0.0.0.0 means the host's address."""
        key = (self._process.host.address, _parse_port(address))
        if key in self._fabric.listeners:
            raise OSError(98, f"Address already in use: {address}")
        listener = _Listener(self._fabric, self._process, key, credentials, accept)
        self._fabric.listeners[key] = listener
        return listener

    async def connect(self, address: Address, credentials: Credentials) -> Connection:
        """As `Network.connect`."""
        host, port = address.rsplit(":", 1)
        await asyncio.sleep(self._fabric.latency() * 2)
        if not self._reaches(host):
            await asyncio.sleep(CONNECT_S)
            raise TimeoutError(f"{address}: no answer")
        target = self._fabric.listeners.get((host, int(port)))
        if target is None:
            raise ConnectionRefusedError(f"{address}: connection refused")
        return target.accepted(self._process, credentials, address)

    async def knock(self, address: Address) -> bool:
        """As `Network.knock`."""
        is_up = self._reaches(address.rsplit(":", 1)[0])
        await asyncio.sleep(0 if is_up else CONNECT_S)
        return is_up

    def _reaches(self, host: str) -> bool:
        here = self._process.host
        there = self._process.host.world_host(host)
        passes = self._fabric.passes
        return there.has_power and passes(here.name, there.name) and passes(there.name, here.name)

    async def open_datagrams(
        self, address: Address, receive: Callable[[bytes, Address], None]
    ) -> Datagrams:
        """As `Network.open_datagrams`."""
        key = (self._process.host.address, _parse_port(address))
        if key in self._fabric.sockets:
            raise OSError(98, f"Address already in use: {address}")
        socket = self._fabric.sockets[key] = _Socket(self._fabric, self._process, key, receive)
        return socket

    def is_own(self, host: str) -> bool:
        """As `Network.is_own`."""
        return host == self._process.host.address

    def addresses(self) -> Collection[str]:
        """As `Network.addresses`."""
        return (self._process.host.address,)

    def source_to(self, _host: str) -> str:
        """As `Network.source_to`."""
        return self._process.host.address


def _parse_port(address: str) -> int:
    return int(address.rsplit(":", 1)[1])


class _Listener:
    """A bound TCP port."""

    def __init__(
        self,
        fabric: Fabric,
        process: Process,
        key: tuple[str, int],
        credentials: Callable[[], Credentials],
        accept: Callable[[Connection], Awaitable[None]],
    ) -> None:
        self.process = process
        self._fabric = fabric
        self._key = key
        self._credentials = credentials
        self._accept = accept

    @property
    def port(self) -> int:
        """The number of the port."""
        return self._key[1]

    def close(self) -> None:
        """Stop accepting new streams."""
        if self._fabric.listeners.get(self._key) is self:
            del self._fabric.listeners[self._key]

    def accepted(self, client: Process, shown: Credentials, address: Address) -> Connection:
        """Open a stream, pass the server's end to `accept`, and return the client's end."""
        server_credentials = self._credentials()
        server_peer = _verify_peer(server_credentials.certificate, shown.trusted, str(address))
        client_peer = Peer(host=client.host.address)
        if shown.certificate:
            client_peer = _verify_peer(shown.certificate, server_credentials.trusted, "client")
        client_end = _End(
            self._fabric, client, msgspec.structs.replace(server_peer, host=self._key[0])
        )
        server_end = _End(
            self._fabric,
            self.process,
            msgspec.structs.replace(client_peer, host=client.host.address),
        )
        client_end.other = server_end
        server_end.other = client_end
        self._fabric.streams |= {client_end: None, server_end: None}
        self.process.spawn(self._accept(server_end))
        return client_end


def _verify_peer(certificate: str, trusted: str, who: str) -> Peer:
    if trusted and not is_trusted(certificate, trusted):
        raise ConnectionError(f"{who}: certificate refused")
    facts = read(certificate).facts
    return Peer(
        node_id=facts.node_id,
        role=facts.organizational_unit.removeprefix("swarm-"),
        cluster_id=facts.cluster_id,
        serial=facts.serial,
        expires_at=facts.not_after,
        valid_from=facts.not_before,
    )


class _End:
    """One end of a stream: the Connection of its process."""

    def __init__(self, fabric: Fabric, process: Process, peer: Peer) -> None:
        self.process = process
        self.peer = peer
        self.other: _End | None = None
        self._fabric = fabric
        self._received: deque[bytes] = deque()
        self._news = asyncio.Event()
        self._end_reason: str | None = None
        #: The frames that are on their way to the other end, in order.
        self._sent: deque[bytes] = deque()
        self._delivery_timer: asyncio.TimerHandle | None = None
        self._stuck_since: float | None = None

    def send(self, frame: bytes) -> None:
        """As `Connection.send`."""
        if self._end_reason is None and self.process.is_alive:
            self._sent.append(frame)
            self._schedule(self._fabric.latency())

    def pending_bytes(self) -> int:
        """As `Connection.pending_bytes`."""
        return sum(map(len, self._sent)) if self._stuck_since is not None else 0

    async def drain(self) -> None:
        """As `Connection.drain`."""
        if self._end_reason is not None:
            raise ConnectionError(self._end_reason)
        await asyncio.sleep(0)

    async def receive(self) -> bytes:
        """As `Connection.receive`."""
        while not self._received:
            if self._end_reason is not None:
                raise ConnectionError(self._end_reason)
            self._news.clear()
            await self._news.wait()
        return self._received.popleft()

    def close(self) -> None:
        """As `Connection.close`: what was sent still arrives."""
        if self._end_reason is None:
            self._end("closed at this end")
            delay = self._fabric.latency() + len(self._sent) * 0.002
            self._fabric.loop.call_later(delay, self._tell_other, "closed by the peer")

    # ---- what the world does to it

    def reset(self) -> None:
        """End the stream because the process died. The peer gets a reset."""
        self._sent.clear()
        self._end("the process died")
        self._tell_other("connection reset by peer")

    def vanish(self) -> None:
        """End the stream because the host died. The peer notices only when its keepalives time out."""
        self._sent.clear()
        self._end("the host died")
        assert self.other is not None
        self._fabric.loop.call_later(BREAK_S, self.other.ended_by_peer, "no answer")

    def _tell_other(self, why: str) -> None:
        other = self.other
        assert other is not None
        here = self.process.host.name
        there = other.process.host.name
        if self._fabric.passes(here, there):
            other.ended_by_peer(why)
        else:
            self._fabric.loop.call_later(BREAK_S, other.ended_by_peer, "no answer")

    @property
    def is_ended(self) -> bool:
        """Whether this end has stopped reading."""
        return self._end_reason is not None

    def ended_by_peer(self, why: str) -> None:
        """End the stream from the other side. Frames that have already arrived can still be read."""
        self._end(why)

    def _end(self, why: str) -> None:
        if self._end_reason is None:
            self._end_reason = why
            self._news.set()
            self._fabric.streams.pop(self, None)

    # ---- delivery

    def _schedule(self, delay: float) -> None:
        if self._delivery_timer is None:
            self._delivery_timer = self._fabric.loop.call_later(delay, self._deliver)

    def _deliver(self) -> None:
        self._delivery_timer = None
        other = self.other
        now = self._fabric.loop.now
        assert other is not None
        if not self._sent:
            return
        here = self.process.host
        there = other.process.host
        if not self._fabric.passes(here.name, there.name) or not there.has_power:
            since = self._stuck_since = self._stuck_since or now
            if now - since >= BREAK_S:
                self._end("no answer")
                return
            self._schedule(0.2)
            return
        self._stuck_since = None
        if other.is_ended:
            # The other end is already closed, so its kernel answers with a reset.
            self.ended_by_peer("connection reset by peer")
            return
        while self._sent:
            other.arrived(self._sent.popleft(), here.name)

    def arrived(self, frame: bytes, source: str) -> None:
        """Queue a frame that has arrived at this end."""
        if self._end_reason is None:
            self._fabric.trace("frame", source, self.process.host.name, frame)
            self._received.append(frame)
            self._news.set()


class _Socket:
    """A bound UDP port."""

    def __init__(
        self,
        fabric: Fabric,
        process: Process,
        key: tuple[str, int],
        receive: Callable[[bytes, Address], None],
    ) -> None:
        self.process = process
        self.receive = receive
        self._fabric = fabric
        self._key = key

    def send(self, data: bytes, to: Address) -> None:
        """As `Datagrams.send`."""
        if not self.process.is_alive:
            return
        fabric = self._fabric
        chance = self._fabric.chance
        host, port = to.rsplit(":", 1)
        for _ in range(2 if chance.random() < fabric.double else 1):
            if chance.random() < fabric.loss:
                continue
            delay = fabric.latency()
            if chance.random() < fabric.late:
                delay += chance.uniform(*FAR)
            fabric.loop.call_later(delay, self._arrive, data, (host, int(port)))

    def _arrive(self, data: bytes, key: tuple[str, int]) -> None:
        target = self._fabric.sockets.get(key)
        if target is None or not target.process.is_alive:
            return
        source = self.process.host
        there = target.process.host
        if self._fabric.passes(source.name, there.name):
            self._fabric.trace("datagram", source.name, there.name, data)
            origin = Address(f"{self._key[0]}:{self._key[1]}")
            self._fabric.loop.run_on(there.name, partial(target.receive, data, origin))

    def close(self) -> None:
        """As `Datagrams.close`."""
        if self._fabric.sockets.get(self._key) is self:
            del self._fabric.sockets[self._key]
