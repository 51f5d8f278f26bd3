"""The stamp on each copy of a kept volume, and the rule by which a node lets a task use a copy.

A *kept volume* is a named local volume of a replica (*slot*) that stays on the node with its data.
Several nodes may have a copy of it, for example after a move, and only one copy is *current*.  A
*stamp* is a small JSON file that identifies the data of one copy.  The file lies beside the
volume's `_data` directory, so no container sees it, and the engine removes it with the volume.  A
volume that was removed and created again therefore has no stamp.
"""

from enum import StrEnum
from typing import NamedTuple

import msgspec

from swarmd.model.base import Record

#: The message of a task that its node does not start because of a stamp.
WAITING_FOR_DATA = "waiting for the current copy of its data"
#: A longer file is not accepted as a stamp.
MAX_STAMP_BYTES = 2048
#: The most stamps that the leader accepts from one node.
MAX_STAMPS = 5000


class CopyRole(StrEnum):
    """What a node was last told about its copy."""

    #: an operation has filled the copy, and no task has used it yet
    INCOMING = "incoming"
    #: tasks may write to the copy
    CURRENT = "current"
    #: another copy has taken its place
    OLD = "old"


class Stamp(Record, frozen=True, kw_only=True):
    """The identity of the data that one copy holds."""

    #: the volume's name; a stamp that was copied to another volume counts for nothing
    name: str
    id: str
    #: the logical time at which the copy became the current one, so that a number is not repeated
    #: even after a restore
    generation: int
    role: CopyRole
    #: the stack that owns the volume, for a swarm that has lost the volume's record
    stack: str = ""
    #: the key that names the volume's slot (`settings.home_label`), for the same purpose
    home: str = ""

    def is_of(self, other: Stamp) -> bool:
        """Whether both stamps name the same copy."""
        return (self.id, self.generation) == (other.id, other.generation)


class Condition(StrEnum):
    """What the leader knows of a volume's current copy."""

    #: the copy is not stamped yet; the node accepts a volume of that name, unless it is an old copy
    NEW = "new"
    #: the copy is not stamped yet, and a person has chosen the node's volume, whatever it holds
    CHOSEN = "chosen"
    #: the copy awaits the stamp of a new generation.  It was chosen because of the stamp that it
    #: had, so the node must still find a stamp there
    CLAIMED = "claimed"
    STAMPED = "stamped"
    #: a driver keeps the files, so there is no place for a stamp
    UNCHECKED = "unchecked"
    #: the volume is gone, or another volume has its name
    MISSING = "missing"
    #: the stamp cannot be read
    DAMAGED = "damaged"
    #: the stamp says that the copy is old, and the record does not know what has replaced it
    REPLACED = "replaced"

    @property
    def awaits_stamp(self) -> bool:
        """Whether the node has yet to write the first stamp of this generation."""
        return self in (Condition.NEW, Condition.CHOSEN, Condition.CLAIMED)

    @property
    def blocks_starts(self) -> bool:
        """Whether a person has to act before a task may start."""
        return self in (Condition.MISSING, Condition.DAMAGED, Condition.REPLACED)


class ExpectedCopy(Record, frozen=True, kw_only=True):
    """The copy that a node should have, according to a task or the node's session."""

    stamp: Stamp
    condition: Condition = Condition.STAMPED
    #: the revision of the volume's record; set only in a session
    revision: int = 0

    def is_confirmed_by(self, sighting: Sighting | None) -> bool:
        """Whether the node's finding matches the record.  None means that it has no such volume."""
        if sighting is None:
            return self.condition in (Condition.NEW, Condition.CHOSEN, Condition.MISSING)
        if sighting.is_unchecked:
            return self.condition is Condition.UNCHECKED
        return self.condition is Condition.STAMPED and sighting.stamp == self.stamp


class Sighting(Record, frozen=True, kw_only=True):
    """The stamp that a node has found beside an existing volume, if any."""

    stamp: Stamp | None = None
    is_damaged: bool = False
    #: whether the volume has a driver or options, and so cannot have a stamp
    is_unchecked: bool = False


class StampReport(Record, frozen=True, kw_only=True):
    """A node's volumes that have a stamp, or should have one."""

    #: by volume name
    sightings: dict[str, Sighting] = {}
    #: volume id → the `ExpectedCopy.revision` that the node knew before it looked
    revisions: dict[str, int] = {}
    #: the volumes that the node has removed at a user's request
    removed: tuple[str, ...] = ()


class KeptMount(NamedTuple):
    """A spec's mount of a kept volume."""

    #: the mount's source, before its templates are expanded
    source: str
    #: the stack that declares the volume; empty if it is external, or the service has no stack
    stack: str


_decoder = msgspec.json.Decoder(Stamp)


def encode_stamp(stamp: Stamp) -> bytes:
    """Return the content of a stamp's file."""
    return msgspec.json.encode(stamp) + b"\n"


def parse_stamp(name: str, data: bytes | None) -> Sighting:
    """Interpret the file beside a volume; `data` is None if there is none."""
    if data is None:
        return Sighting()
    try:
        stamp = _decoder.decode(data)
    except msgspec.DecodeError, UnicodeDecodeError:
        return Sighting(is_damaged=True)
    if not 0 < stamp.generation < 1 << 63:
        return Sighting(is_damaged=True)
    return Sighting(stamp=stamp if stamp.name == name else None)


def admits(expected: ExpectedCopy, sighting: Sighting) -> bool:
    """Whether a task may write to the volume."""
    stamp = sighting.stamp
    if sighting.is_unchecked or expected.condition is Condition.CHOSEN:
        return True
    if expected.condition in (Condition.NEW, Condition.UNCHECKED):
        return not sighting.is_damaged and (stamp is None or stamp.role is CopyRole.CURRENT)
    if stamp is None or stamp.role is CopyRole.OLD:
        return False
    return expected.condition is Condition.CLAIMED or stamp.is_of(expected.stamp)


def needs_stamp(expected: ExpectedCopy, sighting: Sighting) -> bool:
    """Whether the node should write the expected stamp.

    A copy of a later generation is never stamped as old: the leader's records may be outdated.
    """
    stamp = sighting.stamp
    if sighting.is_unchecked or stamp == expected.stamp:
        return False
    if expected.stamp.role is CopyRole.OLD:
        return stamp is None or stamp.generation <= expected.stamp.generation
    return admits(expected, sighting)
