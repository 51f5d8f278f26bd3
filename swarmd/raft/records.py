"""The journal's records, and the in-memory log that they build.

    record = u32 length | u8 kind | payload
             ENTRY  u64 index | u64 term | command
             STATE  u64 term | id voted for, or nothing
             CUT    u64 index: entries from it on are void

`Log` replaces the journal of pysyncobj, the library that runs the Raft algorithm.  pysyncobj
changes the log in memory, and `Log` also buffers every change as a record.  `take` returns the
buffer as one `Batch`, which the caller writes to disk.  No vote or acknowledgement that depends on
a record may be sent before the record's batch is durable.

A *segment* is one file of the journal.  A command may contain encryption *keys*, which are stored
apart from the journal so that they can be destroyed (see `keys`).
"""

import struct
from collections.abc import Collection, Iterator, Sequence
from typing import overload

import msgspec

from swarmd.lib.redact import redacted
from swarmd.raft.interface import CorruptError, RaftID
from swarmd.raft.keys import MARK, NO_KEYS, Keys, put_back, taken_out
from swarmd.raft.membership import Entry, Tracker

ENTRY = 1
STATE = 2
CUT = 3
_RECORD = struct.Struct("<IB")
_ENTRY = struct.Struct("<IBQQ")
_INDEX_AND_TERM = struct.Struct("<QQ")
_INDEX = struct.Struct("<Q")
#: The offset of a proposed command in its entry, after the type byte.
_BODY_OFFSET = 1
#: The size limit of the entries that are kept before a snapshot.
_MAX_KEPT_BYTES = 4 << 20


def keys_of(entry: Entry) -> Keys:
    """Return the keys contained in the entry's command."""
    command, _, _ = entry
    keys, _ = taken_out(command, _BODY_OFFSET)
    return keys


def without_keys(entry: Entry) -> Entry:
    """Return the entry with its keys zeroed, as it is stored on disk."""
    command, index, term = entry
    _, stripped = taken_out(command, _BODY_OFFSET)
    return stripped, index, term


def with_keys_of(keys: Keys, entry: Entry) -> Entry:
    """Return the entry with its keys restored from `keys`; missing ones are zero."""
    command, index, term = entry
    return put_back(command, keys, _BODY_OFFSET), index, term


class Batch(msgspec.Struct, frozen=True, kw_only=True):
    """The log's changes from one iteration of the member's loop, to be made durable together."""

    records: bytes
    #: the term after these records; a new segment begins with the term and the vote
    term: int
    #: the member that we voted for in that term
    vote: RaftID | None
    #: the log's first index after these records; segments with only earlier entries may be deleted
    first_index: int
    #: the highest entry index among the records, or 0 if they hold no entry
    last_index: int
    #: whether entries were dropped from the front of the log
    is_trim: bool = False
    #: the keys of these entries, which must be durable before the records (see `keys.py`)
    keys: Keys = NO_KEYS

    def __repr__(self) -> str:
        return redacted(self, "records", "keys")

    def state(self) -> bytes:
        """Return the STATE record with which a segment begins."""
        return encode_state(self.term, self.vote)


def encode_state(term: int, vote: RaftID | None) -> bytes:
    """Encode a term and vote as a STATE record."""
    payload = _INDEX.pack(term) + (vote or "").encode()
    return _RECORD.pack(len(payload), STATE) + payload


def encode_entry(entry: Entry) -> bytes:
    """Encode an entry as an ENTRY record, with its keys zeroed."""
    command, index, term = without_keys(entry)
    return _ENTRY.pack(_INDEX_AND_TERM.size + len(command), ENTRY, index, term) + command


def parse_records(data: bytes) -> Iterator[tuple[int, bytes]]:
    """Yield (kind, payload) for each record.  Raises CorruptError at a truncated one."""
    offset = 0
    while offset < len(data):
        if len(data) - offset < _RECORD.size:
            raise CorruptError("journal: half a record at the end of a batch")
        length, kind = _RECORD.unpack_from(data, offset)
        offset += _RECORD.size
        if len(data) - offset < length:
            raise CorruptError("journal: a record is longer than its batch")
        yield kind, data[offset : offset + length]
        offset += length


class Log:
    """Entries, term and vote, as pysyncobj changes them, and the records of what changed."""

    def __init__(self) -> None:
        #: (command, index, term); indexes are consecutive
        self.entries: list[Entry] = []
        #: the current term
        self.term = 0
        #: the member that we voted for in this term, or "" if we have not voted
        self.vote = RaftID("")
        #: the configuration that results from the entries
        self.membership = Tracker()
        self._records: list[bytes] = []
        self._keys: dict[str, bytes] = {}
        self._highest_index = 0
        self._is_trim = False

    # ---- reading ---------------------------------------------------------------------------------

    @property
    def first_index(self) -> int:
        """Index of the first entry held.  The log is never empty once pysyncobj runs on it."""
        _, index, _ = self.entries[0]
        return index

    @property
    def last_index(self) -> int:
        """Index of the last entry."""
        _, index, _ = self.entries[-1]
        return index

    @property
    def last_term(self) -> int:
        """Term of the last entry."""
        _, _, term = self.entries[-1]
        return term

    def term_at(self, index: int) -> int | None:
        """Return the term of entry `index`, or None if it is not held."""
        _, first_index, _ = self.entries[0]
        position = index - first_index
        if not 0 <= position < len(self.entries):
            return None
        _, _, term = self.entries[position]
        return term

    def entry(self, index: int) -> Entry:
        """Return the entry at `index`, which must be in the log."""
        _, first_index, _ = self.entries[0]
        return self.entries[index - first_index]

    # ---- persistence -----------------------------------------------------------------------------

    @property
    def is_dirty(self) -> bool:
        """Whether the log has changed since the last `take`."""
        return bool(self._records) or self._is_trim

    def take(self) -> Batch:
        """Return the changes since the last call as one batch, and clear the buffer."""
        batch = Batch(
            records=b"".join(self._records),
            term=self.term,
            vote=self.vote or None,
            first_index=self.first_index if self.entries else 0,
            last_index=self._highest_index,
            is_trim=self._is_trim,
            keys=self._keys,
        )
        self._records = []
        self._keys = {}
        self._highest_index = 0
        self._is_trim = False
        return batch

    def replay(self, data: bytes) -> int:
        """Apply the records of a batch; return the highest entry index among them."""
        highest = 0
        for kind, payload in parse_records(data):
            if kind == ENTRY and len(payload) > _INDEX_AND_TERM.size:
                index, term = _INDEX_AND_TERM.unpack_from(payload)
                self._replay_entry((payload[_INDEX_AND_TERM.size :], index, term))
                highest = max(highest, index)
            elif kind == STATE and len(payload) >= _INDEX.size:
                self.term = _INDEX.unpack_from(payload)[0]
                self.vote = RaftID(payload[_INDEX.size :].decode())
            elif kind == CUT and len(payload) == _INDEX.size:
                self._truncate_from(_INDEX.unpack(payload)[0])
            else:
                raise CorruptError(f"journal: record of kind {kind}: written by a newer version?")
        return highest

    def _replay_entry(self, entry: Entry) -> None:
        command, index, _ = entry
        if self.entries and index != self.last_index + 1:
            raise CorruptError(f"journal: entry {index} follows entry {self.last_index}")
        self.entries.append(entry)
        self.membership.added(command, index)

    def _truncate_from(self, first: int) -> None:
        if self.entries:
            position = max(0, first - self.first_index)
            del self.entries[position:]
        self.membership.cut(first)

    def put_back(self, keys: Keys) -> None:
        """Put the keys that still exist back into the replayed entries."""
        self.entries = [with_keys_of(keys, entry) for entry in self.entries]

    def compact(self, snapshot_index: int, keep_entries: int) -> None:
        """Drop the entries that a snapshot covers, except up to `keep_entries` for slow followers."""
        # The snapshot's last two entries stay: pysyncobj looks at both ends of the log (defect D16
        # in `tests/unit/raft`).
        drop_count = snapshot_index - self.first_index - 1
        droppable = self.entries[: max(0, drop_count)]
        keepable = droppable[max(0, drop_count - keep_entries) :]
        size = 0
        for command, _, _ in reversed(keepable):
            size += len(command)
            if size > _MAX_KEPT_BYTES:
                break
            drop_count -= 1
        self.deleteEntriesTo(drop_count)

    def destroy_keys(self, needed: Collection[str], last: int) -> None:
        """Zero all but the `needed` keys in entries up to `last`, so no other member gets them."""
        for position, entry in enumerate(self.entries):
            command, index, _ = entry
            if index <= last and command.startswith(MARK, _BODY_OFFSET):
                needed_keys = {name: key for name, key in keys_of(entry).items() if name in needed}
                self.entries[position] = with_keys_of(needed_keys, entry)

    # ---- the journal interface that pysyncobj calls ----------------------------------------------

    def add(self, command: bytes, index: int, term: int) -> None:
        """Append an entry."""
        entry = (command, index, term)
        self.entries.append(entry)
        self.membership.added(command, index)
        self._records.append(encode_entry(entry))
        self._keys.update(keys_of(entry))
        self._highest_index = max(self._highest_index, index)

    def clear(self) -> None:
        """Drop all entries, to restart the log after a snapshot."""
        self.deleteEntriesFrom(0)

    def deleteEntriesFrom(self, at: int) -> None:  # noqa: N802  pysyncobj's name
        """Drop the entries from position (not index) `at` on."""
        if at < len(self.entries):
            if at:
                _, first, _ = self.entries[at]
            else:
                # Index 0 also voids entries that were trimmed, but are still in an old segment.
                first = 0
            self._records.append(_RECORD.pack(_INDEX.size, CUT) + _INDEX.pack(first))
            self._truncate_from(first)

    def deleteEntriesTo(self, at: int) -> None:  # noqa: N802  pysyncobj's name
        """Drop the entries before position `at`.

        Their segments are deleted once they hold no later entries.
        """
        if at > 0:
            del self.entries[:at]
            self._is_trim = True

    def setCurrentTerm(self, term: int, vote: str | None) -> None:  # noqa: N802  pysyncobj's name
        """Record the term and the vote together, since a vote counts only in its term."""
        if (term, vote or "") == (self.term, self.vote):
            return
        self.term = term
        self.vote = RaftID(vote or "")
        self._records.append(encode_state(term, self.vote))

    def getCurrentTerm(self) -> int:  # noqa: N802  pysyncobj's name
        """Return the stored term."""
        return self.term

    def getVotedForNodeId(self) -> str | None:  # noqa: N802  pysyncobj's name
        """Return the stored vote."""
        return self.vote or None

    def setRaftCommitIndex(self, index: int) -> None:  # noqa: N802  pysyncobj's name
        """Do nothing: the commit index is volatile in Raft (paper, figure 2)."""

    def getRaftCommitIndex(self) -> int:  # noqa: N802  pysyncobj's name
        """Return 1: at startup only the first entry is known to be committed."""
        return 1

    def onOneSecondTimer(self) -> None:  # noqa: N802  pysyncobj's name
        """Do nothing: the member's loop syncs the journal."""

    @overload
    def __getitem__(self, at: int) -> Entry: ...
    @overload
    def __getitem__(self, at: slice) -> list[Entry]: ...
    def __getitem__(self, at: int | slice) -> Entry | list[Entry]:
        return self.entries[at]

    def __len__(self) -> int:
        return len(self.entries)


def extend(log: Log, entries: Sequence[Entry]) -> None:
    """Append several entries."""
    for entry in entries:
        log.add(*entry)
