"""The state of probes and relayed probes, and the choice of the next target.

Targets are chosen in a shuffled round robin (SWIM, §4.3).  Every member is probed once per round,
so the time to detect a failure is bounded, which it would not be with random picks.
"""

from collections.abc import Sequence

import msgspec

from swarmd.gossip.messages import GossipMember
from swarmd.ports import Address, Random, Seconds


class Probe(msgspec.Struct, kw_only=True):
    """The probe in progress.  Times are own time (see `stall_clock`)."""

    target: GossipMember
    sequence: int
    #: when to ask other members if there is no answer by then; None once they were asked
    indirect_at: Seconds | None
    #: when the next probe begins; without an answer the target is suspected then
    ends_at: Seconds
    is_answered: bool = False
    #: how many members were asked to probe indirectly
    asked_count: int = 0
    #: how many of them sent a Nack
    nack_count: int = 0


class Relay(msgspec.Struct, kw_only=True):
    """A probe on behalf of another member."""

    #: the address of the requesting node
    origin: Address
    #: the sequence number of its request
    sequence: int
    #: when to send the requesting node a Nack; None once it was sent
    nack_at: Seconds | None
    #: when this relay is dropped
    ends_at: Seconds


class RoundRobin:
    """Chooses probe targets in shuffled rounds."""

    def __init__(self, random: Random) -> None:
        self._random = random
        #: the remaining targets of this round; the last one is next
        self._remaining: list[str] = []

    def next(self, live: Sequence[str]) -> str | None:
        """Return the next target among the sorted ids `live`; None if there are none."""
        if not live:
            return None
        live_ids = set(live)
        while True:
            while self._remaining:
                node_id = self._remaining.pop()
                if node_id in live_ids:
                    return node_id
            self._remaining = self._random.shuffled(live)

    def add(self, node_id: str) -> None:
        """Insert a new member at a random place in this round, so it need not wait for the next."""
        self._remaining.insert(self._random.below(len(self._remaining) + 1), node_id)


def some[T](
    items: Sequence[T], count: int, random: Random, *, excluding: T | None = None
) -> list[T]:
    """Return a random sample of at most `count` of the distinct `items`, without `excluding`."""
    pool = [item for item in items if item != excluding]
    if len(pool) <= count:
        return pool
    picked: dict[int, None] = {}
    while len(picked) < count:
        picked[random.below(len(pool))] = None
    return [pool[index] for index in picked]
