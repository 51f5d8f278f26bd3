"""Queues membership updates for the next datagrams.

Each update is sent a few times, more often in a larger cluster (SWIM's λ·log n), so that it reaches
all nodes with high probability.  A newer update about a node replaces the queued one.
"""

import math

import msgspec

#: memberlist's RetransmitMult.
RETRANSMIT_MULTIPLIER = 4


class _Update(msgspec.Struct, kw_only=True):
    encoded: bytes
    is_urgent: bool
    #: the order of arrival; a later update has a higher number
    number: int
    sent_count: int = 0


class Broadcasts:
    """The queue of membership updates; at most one per node."""

    def __init__(self) -> None:
        #: node id → the queued update about it
        self._updates: dict[str, _Update] = {}
        self._last_number = 0

    def __len__(self) -> int:
        return len(self._updates)

    def put(self, node_id: str, encoded: bytes, *, is_urgent: bool) -> None:
        """Queue an update about a node.  Urgent ones go first: a death must not wait for joins."""
        self._last_number += 1
        self._updates[node_id] = _Update(
            encoded=encoded, is_urgent=is_urgent, number=self._last_number
        )

    def take(self, room_bytes: int, node_count: int) -> list[bytes]:
        """Return updates that fit into `room_bytes`; `node_count` sets how often each is sent.

        Updates that were sent least often come first, then urgent ones, then newer ones.
        """
        limit = RETRANSMIT_MULTIPLIER * math.ceil(math.log10(node_count + 1))
        selected = []
        for node_id, update in sorted(self._updates.items(), key=_send_priority):
            if len(update.encoded) > room_bytes:
                continue
            room_bytes -= len(update.encoded)
            selected.append(update.encoded)
            update.sent_count += 1
            if update.sent_count >= limit:
                del self._updates[node_id]
        return selected


def _send_priority(item: tuple[str, _Update]) -> tuple[int, bool, int]:
    """Sort key: least often sent first, then urgent, then newest."""
    _, update = item
    return update.sent_count, not update.is_urgent, -update.number
