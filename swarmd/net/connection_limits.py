"""Counts and limits the connections to the node's TCP listener, without any I/O.

A connection counts against its source address during the handshake, and afterwards if it has no
certificate.  Otherwise it counts against its node.  The limit per address is high, because many
nodes may share one and connect at once.  A node has up to four connections (calls, withdrawals,
Raft, a liveness probe), and briefly twice that while it renews its certificate or reconnects.

Refusing newcomers at a limit would let idle connections shut the nodes out.  So the oldest
connection of the busiest address is closed to make room.
"""

from collections import Counter
from collections.abc import Callable

import msgspec

from swarmd.lib.clients import network_of


class Limits(msgspec.Struct, frozen=True, kw_only=True):
    """Limits on concurrent connections."""

    handshakes: int = 1024
    handshakes_of_address: int = 256
    #: Strangers are peers without a certificate.
    strangers: int = 256
    strangers_of_address: int = 128
    of_node: int = 16


DEFAULTS = Limits()


class Quota:
    """Counts and limits connections of one kind, in total and per peer."""

    def __init__(
        self, what: str, most_of_one: int, most: int | None = None, *, takes_all: bool = False
    ) -> None:
        """Allow `most_of_one` connections per peer, and `most` in total.

        If `most` is given, peers are IP addresses, and are also counted by network.  With
        `takes_all`, a new connection always evicts an old one, even if its peer is the busiest.
        """
        #: What kind of connections these are, in the plural, for the log.
        self.what = what
        self._max_per_peer = most_of_one
        self._max_total = most
        self._always_admits = takes_all
        #: The connections of each peer, oldest first.
        self._entries: dict[str, list[QuotaEntry]] = {}
        self._network_by_peer: dict[str, str] = {}
        self._count_by_network: Counter[str] = Counter()
        self._total = 0

    def is_full(self, who: str) -> bool:
        """Whether one more connection of `who` would exceed a limit."""
        return (
            self._total == self._max_total or len(self._entries.get(who, ())) >= self._max_per_peer
        )

    def enter(self, who: str, entry: QuotaEntry) -> bool:
        """Count a connection of the peer `who`, perhaps evicting another.  Return False if refused."""
        network = who if self._max_total is None else network_of(who)
        peer_count = len(self._entries.get(who, ()))
        if peer_count >= self._max_per_peer:
            if not self._always_admits:
                return False
            self._evict_oldest(who)
        elif self._total == self._max_total:
            busiest = max(self._entries, key=self._load)
            # Evict only from a peer that is busier than the newcomer would become.
            network_count = self._count_by_network[network]
            if network != self._network_by_peer[busiest]:
                network_count += 1
            newcomer_load = (network_count, peer_count + 1)
            if not self._always_admits and self._load(busiest) <= newcomer_load:
                return False
            self._evict_oldest(busiest)
        self._entries.setdefault(who, []).append(entry)
        self._network_by_peer[who] = network
        self._count_by_network[network] += 1
        self._total += 1
        return True

    def _evict_oldest(self, who: str) -> None:
        self._entries[who][0].evict()

    def _load(self, who: str) -> tuple[int, int]:
        """Return how busy a peer is: the connections of its network, and then its own."""
        network = self._network_by_peer[who]
        return self._count_by_network[network], len(self._entries[who])

    def leave(self, who: str, entry: QuotaEntry) -> None:
        """Release a connection of `who`.  Call once for each successful `enter`."""
        network = self._network_by_peer[who]
        self._total -= 1
        self._entries[who].remove(entry)
        self._count_by_network[network] -= 1
        if not self._entries[who]:
            del self._entries[who], self._network_by_peer[who]
        if not self._count_by_network[network]:
            del self._count_by_network[network]

    def check(self) -> None:
        """Assert the invariant."""
        assert self._total == self._count_by_network.total()
        assert self._total == sum(map(len, self._entries.values()))
        assert self._max_total is None or self._total <= self._max_total
        assert all(0 < len(entries) <= self._max_per_peer for entries in self._entries.values())


class QuotaEntry:
    """Records the one quota in which a connection is counted.  `close` ends the connection."""

    def __init__(self, close: Callable[[], None]) -> None:
        self._close = close
        #: The quota, and the peer that the connection is counted against there.
        self._counted_in: tuple[Quota, str] | None = None

    def take(self, quota: Quota, who: str) -> bool:
        """Leave the current quota and enter `quota`.  Return False if that is full."""
        self.leave()
        if quota.enter(who, self):
            self._counted_in = quota, who
        return self._counted_in is not None

    def leave(self) -> None:
        """Leave the current quota, if any.  Idempotent."""
        if self._counted_in is not None:
            quota, who = self._counted_in
            quota.leave(who, self)
            self._counted_in = None

    def evict(self) -> None:
        """End the connection, to make room for another."""
        self.leave()
        self._close()
