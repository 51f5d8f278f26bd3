"""Connections and datagrams between nodes."""

from collections.abc import Awaitable, Callable, Collection
from typing import NewType, Protocol

import msgspec

from swarmd.lib.redact import redacted
from swarmd.ports.clock import Timestamp

#: "10.0.0.1:2377", "[fd00::1]:2377".
Address = NewType("Address", str)


class Peer(msgspec.Struct, frozen=True, kw_only=True):
    """Who is at the other end of a connection, by certificate.  All empty: anonymous."""

    node_id: str = ""
    #: "manager", "worker" or ""
    role: str = ""
    cluster_id: str = ""
    #: serial number of the certificate, for revocation
    serial: str = ""
    #: when the certificate expires; 0 = never
    expires_at: Timestamp = 0
    #: since when it is valid: some time before it was issued (`ca.issue.BACK_DATE`)
    valid_from: Timestamp = 0
    #: host part of the remote address
    host: str = ""


class Connection(Protocol):
    """An ordered stream of frames to one peer, encrypted and authenticated."""

    @property
    def peer(self) -> Peer:
        """As authenticated when the connection was made."""
        ...

    def send(self, frame: bytes) -> None:
        """Queue a frame; lost silently if the connection ends.  At most `net.frames.MAX_FRAME_BYTES`."""
        ...

    def pending_bytes(self) -> int:
        """Queued here and not yet taken by the kernel."""
        ...

    async def drain(self) -> None:
        """Returns when the queue is short again.  Raises ConnectionError when the connection ended."""
        ...

    async def receive(self) -> bytes:
        """The next frame.  Raises ConnectionError when there will be none."""
        ...

    def close(self) -> None:
        """Idempotent; frames already queued are still sent if the peer reads."""
        ...


class Credentials(msgspec.Struct, frozen=True, kw_only=True):
    """A process's identity and trusted roots, as PEM; no certificate = anonymous."""

    certificate: str = ""
    key: str = ""
    #: concatenated roots; empty = take any server (only the join call does, and compares the root)
    trusted: str = ""

    def __repr__(self) -> str:
        return redacted(self, "key")


class Listener(Protocol):
    """A bound port."""

    @property
    def port(self) -> int: ...

    def close(self) -> None: ...


class Datagrams(Protocol):
    """A bound UDP port."""

    def send(self, data: bytes, to: Address) -> None:
        """Best effort."""
        ...

    def close(self) -> None: ...


class Network(Protocol):
    """Streams and datagrams between nodes."""

    async def listen(
        self,
        address: Address,
        credentials: Callable[[], Credentials],
        accept: Callable[[Connection], Awaitable[None]],
    ) -> Listener:
        """Serve connections, with or without a client certificate; `accept` owns each one.

        `credentials` is called at each handshake, so a renewed certificate needs no restart.
        Raises OSError if the address cannot be bound.
        """
        ...

    async def connect(self, address: Address, credentials: Credentials) -> Connection:
        """Raises ConnectionError (refused, no answer, handshake) naming the address."""
        ...

    async def knock(self, address: Address) -> bool:
        """Whether a host accepts or refuses a TCP connection.  No program there has to answer."""
        ...

    async def open_datagrams(
        self, address: Address, receive: Callable[[bytes, Address], None]
    ) -> Datagrams:
        """Raises OSError if the address cannot be bound."""
        ...

    def is_own(self, host: str) -> bool:
        """Whether an IP address is one of this machine's."""
        ...

    def addresses(self) -> Collection[str]:
        """This machine's current IP addresses."""
        ...

    def source_to(self, host: str) -> str:
        """The source address that this machine uses to reach `host`; empty if there is no route."""
        ...
