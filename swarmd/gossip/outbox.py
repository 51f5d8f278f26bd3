"""Packs gossip's outgoing messages into datagrams, and fills the remaining room with updates.

A *step* is the handling of one packet or timer.  An *update* is news about a member that waits in
`Broadcasts` to be spread.
"""

from collections.abc import Sequence

import msgspec

from swarmd.gossip import wire
from swarmd.gossip.broadcast import Broadcasts
from swarmd.gossip.messages import GossipMember, Message, Rows
from swarmd.gossip.table import Table
from swarmd.ports import Address

#: The encoded size of a Rows message without its members, including the array header.
_ROWS_HEADER_BYTES = 8


class Send(msgspec.Struct, frozen=True):
    """A packet to be sealed and sent."""

    to: Address
    packet: bytes


class Outbox:
    """Collects the outgoing messages of one step, until `drain`."""

    def __init__(self, table: Table, broadcasts: Broadcasts) -> None:
        self._table = table
        self._broadcasts = broadcasts
        self._capacity_bytes = wire.room(table.me_id)
        #: address → encoded messages
        self._messages: dict[Address, list[bytes]] = {}

    def add(self, to: Address, message: Message) -> None:
        """Queue `message` for the address `to`."""
        self._messages.setdefault(to, []).append(wire.encode(message))

    def touch(self, to: Address) -> None:
        """Send queued membership updates to `to`, even if there is no message for it."""
        self._messages.setdefault(to, [])

    def add_rows(self, to: Address, members: Sequence[GossipMember], *, wants_reply: bool) -> None:
        """Send rows of the table, in as many packets as they need."""
        parts: list[list[GossipMember]] = [[]]
        free_bytes = self._capacity_bytes - _ROWS_HEADER_BYTES
        for member in members:
            size = len(msgspec.msgpack.encode(member))
            if size > free_bytes:
                parts.append([])
                free_bytes = self._capacity_bytes - _ROWS_HEADER_BYTES
            parts[-1].append(member)
            free_bytes -= size
        for index, part in enumerate(parts, start=1):
            is_last = index == len(parts)
            self.add(to, Rows(members=tuple(part), wants_reply=wants_reply and is_last))

    def drain(self) -> list[Send]:
        """Empty the outbox and return its content as packets."""
        messages = self._messages
        self._messages = {}
        return [
            send for to, encoded in messages.items() for send in self._build_packets(to, encoded)
        ]

    def _build_packets(self, to: Address, encoded: Sequence[bytes]) -> list[Send]:
        """Pack messages into packets, and piggyback queued updates on the last one."""
        packets: list[list[bytes]] = [[]]
        free_bytes = self._capacity_bytes
        for message in encoded:
            if len(message) > free_bytes:
                packets.append([])
                free_bytes = self._capacity_bytes
            packets[-1].append(message)
            free_bytes -= len(message)
        packets[-1] += self._broadcasts.take(free_bytes, self._table.live_count)
        return [Send(to, wire.pack(self._table.me_id, packet)) for packet in packets if packet]
