"""A core that counts and limits the connections to the node's port.

A connection counts against its source address during the handshake, and afterwards if it has no
certificate.  Otherwise it counts against its node.  The limit per address is high, because many
nodes may share one and connect at once.  A node has up to four connections (calls, withdrawals,
Raft, a liveness probe), and briefly twice that while it renews its certificate or reconnects.
"""

from collections import Counter

import msgspec


class Limits(msgspec.Struct, frozen=True, kw_only=True):
    """Limits on concurrent connections."""

    handshakes: int = 1024
    handshakes_of_address: int = 256
    strangers: int = 256
    strangers_of_address: int = 128
    of_node: int = 16


DEFAULTS = Limits()


class Quota:
    """Counts and limits connections of one kind, in total and per peer."""

    def __init__(self, what: str, most_of_one: int, most: int | None = None) -> None:
        #: in the plural, for the log
        self.what = what
        self._most_of_one, self._most = most_of_one, most
        self._counts: Counter[str] = Counter()
        self._total = 0

    def enter(self, who: str) -> bool:
        """Count a connection of `who`; False, without counting it, if a limit is reached."""
        is_full = self._most is not None and self._total >= self._most
        if is_full or self._counts[who] >= self._most_of_one:
            return False
        self._counts[who] += 1
        self._total += 1
        return True

    def leave(self, who: str) -> None:
        """Release one connection of `who`.  Call once for each successful `enter`."""
        self._total -= 1
        self._counts[who] -= 1
        if not self._counts[who]:
            del self._counts[who]

    def check(self) -> None:
        """Assert the invariant."""
        assert self._total == self._counts.total()
        assert all(self._counts.values())


class QuotaEntry:
    """Where one connection is counted: in one quota at a time."""

    def __init__(self) -> None:
        self._held: tuple[Quota, str] | None = None

    def take(self, quota: Quota, who: str) -> bool:
        """Leave the current quota and enter `quota`; False if that is full."""
        self.leave()
        if quota.enter(who):
            self._held = quota, who
        return self._held is not None

    def leave(self) -> None:
        """Leave the current quota, if any.  Idempotent."""
        if self._held is not None:
            quota, who = self._held
            quota.leave(who)
            self._held = None
