"""The interface for the test packets that `swarmd doctor` sends over a cluster network."""

from typing import Protocol


class Echo(Protocol):
    """Sends test packets.

    Each call ends within seconds, and an unreachable host is a result, not an error.

    Pings raise OSError if this process may not send any.  Sizes count the IP header too.
    """

    async def connects(self, host: str, port: int) -> bool:
        """Whether a TCP connection is accepted or refused, rather than ignored."""
        ...

    async def ping(self, host: str, size: int = 0) -> tuple[bool, int]:
        """Return whether `host` replied, and the size sent.  Size 0 means the path MTU."""
        ...

    async def find_largest_size(self, host: str, fits: int, too_large: int) -> int:
        """Return the largest ping that `host` answers, between two sizes whose results are known."""
        ...
