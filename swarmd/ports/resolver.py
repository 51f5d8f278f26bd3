"""The interfaces that a node's DNS resolver needs: sockets, a probe of nodes, and a standby.

The *standby* is a process that answers the containers' queries while the daemon is stopped.
"""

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

#: Returns whether anything comes back from a node's own address in a cluster network.  It takes
#: some seconds if nothing does.
Probe = Callable[[str], Awaitable[bool]]


class StandbyResolver(Protocol):
    """A process that answers containers' queries while no daemon does."""

    async def start(self, known: bytes) -> None:
        """Start it with what the resolver knows, and return when it listens.  Raises OSError."""
        ...

    def save(self, known: bytes) -> None:
        """Keep what the resolver knows in case of a crash, or forget it if `known` is empty.

        Raises OSError.
        """
        ...

    def take(self) -> bytes:
        """Return, only once, what the previous daemon's resolver knew.

        Empty if it left nothing.
        """
        ...
