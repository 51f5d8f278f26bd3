"""Connections and datagrams between nodes."""

from collections.abc import Awaitable, Callable, Collection
from typing import NewType, Protocol

import msgspec

from swarmd.lib.redact import redacted
from swarmd.ports.clock import Timestamp

#: "10.0.0.1:2377", "[fd00::1]:2377".
Address = NewType("Address", str)


class Peer(msgspec.Struct, frozen=True, kw_only=True):
    """The other end of a connection, as its certificate names it.

    If all is empty, it is anonymous.
    """

    node_id: str = ""
    #: "manager", "worker" or ""
    role: str = ""
    cluster_id: str = ""
    #: serial number of the certificate, for revocation
    serial: str = ""
    #: when the certificate expires; 0 = never
    expires_at: Timestamp = 0
    #: When the certificate became valid, which is some time before it was issued
    #: (`ca.issue.BACK_DATE`).
    valid_from: Timestamp = 0
    #: host part of the remote address
    host: str = ""


class Connection(Protocol):
    """An ordered stream of frames to one peer, encrypted and authenticated."""

    @property
    def peer(self) -> Peer:
        """The peer, as it was authenticated when the connection was made."""
        ...

    def send(self, frame: bytes) -> None:
        """Queue a frame of at most `net.frames.MAX_FRAME_BYTES`.

        The frame is silently lost if the connection ends.
        """
        ...

    def pending_bytes(self) -> int:
        """Return the bytes that are queued here and not yet taken by the kernel."""
        ...

    async def drain(self) -> None:
        """Wait until the queue is short again.

        Raises ConnectionError if the connection has ended.
        """
        ...

    async def receive(self) -> bytes:
        """Return the next frame.  Raises ConnectionError when there will be none."""
        ...

    def close(self) -> None:
        """Close the connection, if it is open.  Queued frames are still sent if the peer reads."""
        ...


class Credentials(msgspec.Struct, frozen=True, kw_only=True):
    """A process's identity and trusted roots, as PEM.  Without a certificate it is anonymous."""

    certificate: str = ""
    key: str = ""
    #: The concatenated roots.  If there are none, any server is accepted.  Only the join call does
    #: that, and it compares the root itself.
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
        """Send a datagram, which may be lost."""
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
        """Open a connection.

        Raises ConnectionError, naming the address, if that or the handshake fails.
        """
        ...

    async def knock(self, address: Address) -> bool:
        """Whether a host accepts or refuses a TCP connection.  No program there has to answer."""
        ...

    async def open_datagrams(
        self, address: Address, receive: Callable[[bytes, Address], None]
    ) -> Datagrams:
        """Bind a UDP port.  Raises OSError if the address cannot be bound."""
        ...

    def is_own(self, host: str) -> bool:
        """Whether an IP address is one of this machine's."""
        ...

    def addresses(self) -> Collection[str]:
        """Return this machine's current IP addresses."""
        ...

    def source_to(self, host: str) -> str:
        """Return the source address that this machine uses to reach `host`, or "" without a route."""
        ...
