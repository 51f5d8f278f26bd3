"""Derives the voters and learners from the last snapshot and the log after it.

A change takes effect as soon as its entry is in the log, committed or not (paper §6, diss. §4.1),
and is undone if the entry is truncated.  So the configuration is stored only in snapshots, as of a
snapshot's last entry.  There is no separate list of founding members: the founder's log begins with
the entry that adds it, and every joining member receives that entry or a snapshot that covers it.

"paper" is the Raft paper by Ongaro and Ousterhout, and "diss." is Ongaro's dissertation.
"""

from collections.abc import Collection, Sequence
from typing import Literal

import msgspec

from swarmd.errors import WireError
from swarmd.raft.interface import RaftID

#: The first byte of a command is one of pysyncobj's types.  This one marks a command for the state
#: machine.  Type 3 is pysyncobj's VERSION, which we never write (defect D15 in `tests/unit/raft`).
REGULAR = 0
#: The type of the empty entry that begins a log or a leadership.
NO_OP = 1
#: The type of an encoded `Change`.
MEMBERSHIP = 2
_MEMBERSHIP_TYPE_BYTE = bytes((MEMBERSHIP,))

#: A log entry as pysyncobj holds it: (command, index, term).
Entry = tuple[bytes, int, int]


class Change(msgspec.Struct, frozen=True, array_like=True):
    """A membership change.

    "add" and "rem", which are pysyncobj's verbs, add and remove a voter.  "learn" and "forget" add
    and remove a learner.
    """

    verb: Literal["add", "rem", "learn", "forget"]
    member: RaftID

    def command(self) -> bytes:
        """Encode the change as a log entry's command."""
        return bytes((MEMBERSHIP,)) + msgspec.msgpack.encode(self)


_decode_change = msgspec.msgpack.Decoder(Change).decode


def parse_change(command: bytes) -> Change | None:
    """Return the membership change in a command, or None if it is of another type.

    Raises WireError if the change is malformed.
    """
    if command[:1] != _MEMBERSHIP_TYPE_BYTE:
        return None
    try:
        return _decode_change(memoryview(command)[1:])
    except (msgspec.MsgspecError, ValueError) as error:  # ValueError: text that is not UTF-8
        raise WireError(f"membership entry: {error}") from error


class Configuration(msgspec.Struct, frozen=True):
    """The voters and the learners.  Both are sorted, and no member is in both."""

    voters: tuple[RaftID, ...] = ()
    learners: tuple[RaftID, ...] = ()

    def after(self, change: Change) -> Configuration:
        """Return the configuration with `change` applied; idempotent."""
        voters = set(self.voters)
        learners = set(self.learners)
        voters.discard(change.member)
        learners.discard(change.member)
        if change.verb == "add":
            voters.add(change.member)
        elif change.verb == "learn":
            learners.add(change.member)
        return Configuration(tuple(sorted(voters)), tuple(sorted(learners)))

    def is_majority(self, members: Collection[RaftID]) -> bool:
        """Return whether `members` includes more than half of the voters."""
        vote_count = sum(map(members.__contains__, self.voters))
        return 2 * vote_count > len(self.voters)


class Tracker:
    """Tracks the configuration while the log is appended to and truncated."""

    def __init__(self) -> None:
        #: the configuration as of entry `_base_index`, taken from a snapshot
        self._base = Configuration()
        self._base_index = 0
        #: (index, change) of the later membership entries, ascending
        self._changes: list[tuple[int, Change]] = []
        #: the configuration in force now
        self.current = Configuration()

    def added(self, command: bytes, index: int) -> None:
        """Apply an appended entry, if it is a membership change."""
        if command[:1] == _MEMBERSHIP_TYPE_BYTE and index > self._base_index:
            change = parse_change(command)
            assert change is not None
            self._changes.append((index, change))
            self.current = self.current.after(change)

    def cut(self, first: int) -> None:
        """Undo the changes of the truncated entries, from index `first` on."""
        remaining = [(index, change) for index, change in self._changes if index < first]
        if len(remaining) < len(self._changes):
            self._changes = remaining
            self.current = self.at(None)

    def rebase(self, index: int, base: Configuration) -> None:
        """Take a snapshot's configuration at `index` as the new base."""
        self._base = base
        self._base_index = index
        self._changes = [
            (changed_at, change) for changed_at, change in self._changes if changed_at > index
        ]
        self.current = self.at(None)

    def last_voter_change(self) -> int:
        """Return the index of the newest change of voters after the snapshot, or 0 if none."""
        return max(
            (index for index, change in self._changes if change.verb in ("add", "rem")), default=0
        )

    def at(self, index: int | None) -> Configuration:
        """Return the configuration at `index`, or the latest one if `index` is None.

        `index` must not precede the snapshot.
        """
        configuration = self._base
        for changed_at, change in self._changes:
            if index is not None and changed_at > index:
                break
            configuration = configuration.after(change)
        return configuration


def founding_entries(founders: Sequence[RaftID]) -> list[Entry]:
    """Return the log of a new cluster: pysyncobj's own first entry, then one for each founder.

    Every empty log begins with the same first entry, so a joining member's log matches the
    founder's at index 1.
    """
    entries: list[Entry] = [(bytes((NO_OP,)), 1, 0)]
    for index, founder in enumerate(founders, start=2):
        entries.append((Change("add", founder).command(), index, 1))
    return entries
