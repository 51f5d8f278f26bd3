"""Derives the voters and learners from the last snapshot and the log after it.

A change is in force from the moment its entry is in the log, committed or not (paper §6, diss.
§4.1), and taken back when the entry is cut.  So the configuration is never stored by itself but in
a snapshot, as of the snapshot's last entry.  There is no list of founders: the founder's log begins
with the entry that adds it, and every joiner receives that entry or a snapshot of it.
"""

from collections.abc import Collection, Sequence
from typing import Literal

import msgspec

from swarmd.errors import WireError
from swarmd.raft.interface import RaftID

#: First byte of a command: pysyncobj's types.  3 is its VERSION, which we never write (D15).
REGULAR = 0
NO_OP = 1
MEMBERSHIP = 2

#: command, index, term: pysyncobj's order
Entry = tuple[bytes, int, int]


class Change(msgspec.Struct, frozen=True, array_like=True):
    """A membership change.  "add" and "rem" (pysyncobj's) are for voters, the rest for learners."""

    verb: Literal["add", "rem", "learn", "forget"]
    member: RaftID

    def command(self) -> bytes:
        """Encode the change as a log entry's command."""
        return bytes((MEMBERSHIP,)) + msgspec.msgpack.encode(self)


_decode_change = msgspec.msgpack.Decoder(Change).decode


def parse_change(command: bytes) -> Change | None:
    """The change that a command makes, None for any other command.  Raises WireError if unreadable."""
    if command[:1] != b"\x02":
        return None
    try:
        return _decode_change(memoryview(command)[1:])
    except (msgspec.MsgspecError, ValueError) as error:  # ValueError: text that is not UTF-8
        raise WireError(f"membership entry: {error}") from error


class Configuration(msgspec.Struct, frozen=True):
    """Voters and learners, each sorted, without a member in both."""

    voters: tuple[RaftID, ...] = ()
    learners: tuple[RaftID, ...] = ()

    def after(self, change: Change) -> "Configuration":
        """The configuration with `change` applied; idempotent."""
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
        return 2 * sum(map(members.__contains__, self.voters)) > len(self.voters)


class Tracker:
    """Tracks the configuration while the log is appended to and truncated."""

    def __init__(self) -> None:
        #: the configuration as of entry `_base_index`; from a snapshot
        self._base = Configuration()
        self._base_index = 0
        #: (index, change) of the later membership entries, ascending
        self._changes: list[(tuple[int, Change])] = []
        #: the configuration in force now
        self.current = Configuration()

    def added(self, command: bytes, index: int) -> None:
        """Apply an appended entry, if it is a membership change."""
        if command[:1] == b"\x02" and index > self._base_index:
            change = parse_change(command)
            assert change is not None
            self._changes.append((index, change))
            self.current = self.current.after(change)

    def cut(self, first: int) -> None:
        """Undo the changes of the truncated entries, from index `first` on."""
        if self._changes and self._changes[-1][0] >= first:
            self._changes = [pair for pair in self._changes if pair[0] < first]
            self.current = self.at(None)

    def rebase(self, index: int, base: Configuration) -> None:
        """Take a snapshot's configuration at `index` as the new base."""
        self._base = base
        self._base_index = index
        self._changes = [pair for pair in self._changes if pair[0] > index]
        self.current = self.at(None)

    def last_voter_change(self) -> int:
        """The index of the newest change of voters after the snapshot; 0 if there is none."""
        return max(
            (index for index, change in self._changes if change.verb in ("add", "rem")), default=0
        )

    def at(self, index: int | None) -> Configuration:
        """The configuration at `index`, which must not precede the snapshot; None = the latest."""
        configuration = self._base
        for changed_at, change in self._changes:
            if index is not None and changed_at > index:
                break
            configuration = configuration.after(change)
        return configuration


def founding_entries(founders: Sequence[RaftID]) -> list[Entry]:
    """The log of a new cluster: pysyncobj's own first entry, then one for each founder.

    Every empty log begins with the same first entry, so that a joiner's fits the founder's.
    """
    entries: list[Entry] = [(bytes((NO_OP,)), 1, 0)]
    entries += [(Change("add", founder).command(), 2 + i, 1) for i, founder in enumerate(founders)]
    return entries
