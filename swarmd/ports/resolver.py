"""What the resolver of a node needs of the world: its sockets, a probe, and a stand-in."""

from collections.abc import Awaitable, Callable
from typing import Protocol

Send = Callable[[bytes], None]


class Answer(Protocol):
    """A query handler.  It calls `send` at most once, now or later."""

    def __call__(self, packet: bytes, source: str, send: Send, *, is_tcp: bool) -> None:
        """Handle one query; `source` is the client's address."""
        ...


class Listening(Protocol):
    """Bound sockets of one address."""

    def close(self) -> None:
        """Close the sockets; pending queries get no answer."""
        ...


#: Binds a port of an address, for UDP and TCP.  Raises OSError if it is in use.
Listen = Callable[[str, int, Answer], Awaitable[Listening]]

#: Whether anything comes back from a node's own address in a cluster network; takes some seconds if not.
Probe = Callable[[str], Awaitable[bool]]


class StandbyResolver(Protocol):
    """A process that answers containers' queries while no daemon does."""

    async def start(self, known: bytes) -> None:
        """Start it with what the resolver knows, and return when it listens.  Raises OSError."""
        ...

    def save(self, known: bytes) -> None:
        """Keep what the resolver knows in case of a crash; empty to forget it.  Raises OSError."""
        ...

    def take(self) -> bytes:
        """What the previous daemon's resolver knew, once; empty if it left nothing."""
        ...
