"""The stamp on each copy of a kept volume, and the rule by which a node admits a task to a copy.

A *kept volume* is a named local volume that a sticky slot writes to.  Its stamp is a file beside
`_data`: no container sees it, and the engine removes it with the volume.  So a volume that was
removed and created again has none.
"""

from enum import StrEnum
from typing import NamedTuple

import msgspec

from swarmd.model.base import Record

#: The message of a task that its node does not start because of a stamp.
WAITING_FOR_DATA = "waiting for the current copy of its data"
#: A longer file is no stamp.
MAX_STAMP_BYTES = 2048
#: The most stamps that the leader takes from one node.
MAX_STAMPS = 5000


class CopyRole(StrEnum):
    """What a node was last told about its copy."""

    #: an operation has filled it, and no task has had it
    INCOMING = "incoming"
    #: tasks may write to it
    CURRENT = "current"
    #: another copy has taken its place
    OLD = "old"


class Stamp(Record, frozen=True, kw_only=True):
    """Says which data a copy is of."""

    #: the volume's name; a stamp that was copied to another volume counts for nothing
    name: str
    id: str
    #: the logical time at which the copy became the current one, so no restore repeats a number
    generation: int
    role: CopyRole
    #: its owner and the home label of its slot, for a swarm that has lost the volume's record
    stack: str = ""
    home: str = ""

    def is_of(self, other: "Stamp") -> bool:
        """Whether both name the same copy."""
        return (self.id, self.generation) == (other.id, other.generation)


class Condition(StrEnum):
    """What the leader knows of a volume's current copy."""

    #: it is yet to be stamped; the node takes a volume of that name, unless that is an old copy
    NEW = "new"
    #: likewise, but a person has chosen whatever is there
    CHOSEN = "chosen"
    #: likewise, but it was chosen for the stamp that it had shown, and so has to have one
    CLAIMED = "claimed"
    STAMPED = "stamped"
    #: a driver keeps the files, so there is no place for a stamp
    UNCHECKED = "unchecked"
    #: the volume is gone, or another has its name
    MISSING = "missing"
    #: its stamp cannot be read
    DAMAGED = "damaged"
    #: its stamp says that it is old, and the record does not know what has replaced it
    REPLACED = "replaced"

    @property
    def awaits_stamp(self) -> bool:
        """Whether the node is to write the first stamp."""
        return self in (Condition.NEW, Condition.CHOSEN, Condition.CLAIMED)

    @property
    def blocks_starts(self) -> bool:
        """Whether a person has to act before a task may start."""
        return self in (Condition.MISSING, Condition.DAMAGED, Condition.REPLACED)


class ExpectedCopy(Record, frozen=True, kw_only=True):
    """What a node should have, as a task or the node's session says it."""

    stamp: Stamp
    condition: Condition = Condition.STAMPED
    #: of the volume's record; only in a session
    revision: int = 0

    def is_confirmed_by(self, sighting: "Sighting | None") -> bool:
        """Whether the record says already what the node has found."""
        if sighting is None:
            return self.condition in (Condition.NEW, Condition.CHOSEN, Condition.MISSING)
        if sighting.is_unchecked:
            return self.condition is Condition.UNCHECKED
        return self.condition is Condition.STAMPED and sighting.stamp == self.stamp


class Sighting(Record, frozen=True, kw_only=True):
    """What a node finds beside a volume that exists."""

    stamp: Stamp | None = None
    is_damaged: bool = False
    #: the volume has a driver or options
    is_unchecked: bool = False


class StampReport(Record, frozen=True, kw_only=True):
    """A node's volumes that have a stamp, or should have one."""

    #: by name
    sightings: dict[str, Sighting] = {}
    #: by id, the `ExpectedCopy.revision` that it knew before it looked
    revisions: dict[str, int] = {}
    #: the volumes that it has removed on a user's request
    removed: tuple[str, ...] = ()


class KeptMount(NamedTuple):
    """A spec's mount of a kept volume."""

    #: before its templates are expanded
    source: str
    #: the stack that declares the volume; empty if it is external, or the service has no stack
    stack: str


_decoder = msgspec.json.Decoder(Stamp)


def encode_stamp(stamp: Stamp) -> bytes:
    """The content of a stamp's file."""
    return msgspec.json.encode(stamp) + b"\n"


def parse_stamp(name: str, data: bytes | None) -> Sighting:
    """Interpret the file beside a volume; `data` is None if there is none."""
    if data is None:
        return Sighting()
    try:
        stamp = _decoder.decode(data)
    except (msgspec.DecodeError, UnicodeDecodeError):
        return Sighting(is_damaged=True)
    if not 0 < stamp.generation < 1 << 63:
        return Sighting(is_damaged=True)
    return Sighting(stamp=stamp if stamp.name == name else None)


def admits(expected: ExpectedCopy, sighting: Sighting) -> bool:
    """Whether a task may write to the volume."""
    found = sighting.stamp
    if sighting.is_unchecked or expected.condition is Condition.CHOSEN:
        return True
    if expected.condition in (Condition.NEW, Condition.UNCHECKED):
        return not sighting.is_damaged and (found is None or found.role is CopyRole.CURRENT)
    if found is None or found.role is CopyRole.OLD:
        return False
    return expected.condition is Condition.CLAIMED or found.is_of(expected.stamp)


def needs_stamp(expected: ExpectedCopy, sighting: Sighting) -> bool:
    """Whether the node is to write the expected stamp.

    A copy of a later generation is never stamped as old: the leader's records may be outdated.
    """
    found = sighting.stamp
    if sighting.is_unchecked or found == expected.stamp:
        return False
    if expected.stamp.role is CopyRole.OLD:
        return found is None or found.generation <= expected.stamp.generation
    return admits(expected, sighting)
