"""The messages of the gossip protocol.

An update is a whole `GossipMember`: id, address, incarnation and status.  The update with the
higher (incarnation, status) wins.  So updates may arrive late, twice or out of order, and all
tables still converge.  Only a node itself raises its incarnation, to refute a suspicion or after a
restart.
"""

import enum

import msgspec

from swarmd.ports import Address

#: Maximum size of a node's metadata.
MOST_META_BYTES = 256
#: Upper bound of incarnations; a higher one could not be refuted.
MOST_INCARNATION = 2**62
#: The highest incarnation that a node refutes, which leaves it enough for later refutations.
MOST_REFUTED = 2**61
_MAX_ID_LENGTH = 64
_MAX_ADDRESS_LENGTH = 64


class Status(enum.IntEnum):
    """A member's state; within one incarnation, a later value overrides an earlier one."""

    ALIVE = 0
    #: the member did not answer a probe, but counts as alive while it can refute that
    SUSPECT = 1
    DEAD = 2
    #: the member announced that it leaves
    LEFT = 3


class GossipMember(msgspec.Struct, frozen=True, array_like=True):
    """A node's address, incarnation and status, as known at some moment."""

    node_id: str
    #: the address at which the node listens for gossip
    address: Address
    #: the version of this record, which only the node itself raises
    incarnation: int
    status: Status = Status.ALIVE
    #: the node's metadata, opaque here
    meta: bytes = b""

    @property
    def is_live(self) -> bool:
        """Whether the member counts as running, which a suspect still does."""
        return self.status <= Status.SUSPECT

    @property
    def is_sane(self) -> bool:
        """Whether all fields are within bounds; if not, the record must not be passed on."""
        return (
            0 < len(self.node_id) <= _MAX_ID_LENGTH
            and 0 < len(self.address) <= _MAX_ADDRESS_LENGTH
            and 0 <= self.incarnation < MOST_INCARNATION
            and len(self.meta) <= MOST_META_BYTES
        )

    def overrules(self, other: GossipMember) -> bool:
        """Return whether this record supersedes `other`, a record of the same node."""
        return (self.incarnation, self.status) > (other.incarnation, other.status)

    def seen_as(self, status: Status) -> GossipMember:
        """Return a copy with another status, in the same incarnation."""
        return msgspec.structs.replace(self, status=status)

    def reborn(self, incarnation: int, meta: bytes) -> GossipMember:
        """Return this member as ALIVE in a later incarnation; only the node itself announces that."""
        assert incarnation > self.incarnation
        return msgspec.structs.replace(
            self, incarnation=incarnation, status=Status.ALIVE, meta=meta
        )


class Ping(msgspec.Struct, frozen=True, array_like=True, tag=1):
    """A probe, which the receiver acknowledges only if it is `target`."""

    sequence: int
    #: the intended node: addresses are reused, and another node must not answer
    target: str


class Ack(msgspec.Struct, frozen=True, array_like=True, tag=2):
    """Answers the Ping or PingRequest with this sequence number: the target is alive."""

    sequence: int


class PingRequest(msgspec.Struct, frozen=True, array_like=True, tag=3):
    """Asks the receiver to probe `target`, which did not answer the sender."""

    sequence: int
    target: str
    address: Address


class Nack(msgspec.Struct, frozen=True, array_like=True, tag=4):
    """Answers a PingRequest: the target is silent, but the relay is reachable (Lifeguard)."""

    sequence: int


class News(msgspec.Struct, frozen=True, array_like=True, tag=5):
    """A membership update, passed on from node to node."""

    member: GossipMember
    #: the reporting node; a suspicion times out sooner when several report it
    by: str


class Digest(msgspec.Struct, frozen=True, array_like=True, tag=6):
    """A hash of the sender's member table, for the receiver to compare with its own."""

    value: int


class Rows(msgspec.Struct, frozen=True, array_like=True, tag=7):
    """A part of the sender's member table."""

    members: tuple[GossipMember, ...]
    #: requests the receiver's table; set in the last part
    wants_reply: bool = False


Message = Ping | Ack | PingRequest | Nack | News | Digest | Rows
