"""Stores Raft's write-ahead journal on a disk, with one sync for each batch of records.

The journal is a series of files, called *segments*, in the format of `journal`.  All calls block:
make them inside `Disk.run`, one at a time.  Each segment is preallocated with zeros, in steps, so
that syncing a batch writes no metadata.  Whole segments are deleted once all their entries have
been dropped from the log, so trimming copies nothing.

If the disk is full before the sync, nothing is lost: the caller gets `NoSpaceError`, and writes the
same batch again later.  Any other error, above all a failed sync, is a `JournalError`.  The kernel
may have dropped the dirty pages, so this process never syncs the file again; a restart reads what
is on disk.
"""

from swarmd.ports import Disk, DiskFile
from swarmd.ports.disk import is_full
from swarmd.raft.interface import CorruptError, JournalError
from swarmd.raft.journal import begin_segment, frame_batch, parse_segment, resealed
from swarmd.raft.records import Batch, Log
from swarmd.raft.seal import Sealer

PREFIX = "raft/journal-"


def segments(disk: Disk) -> list[str]:
    """Return the segments' file names, oldest first.  Stray copies such as `….bak` are ignored."""
    return [name for name in disk.list(PREFIX) if name.removeprefix(PREFIX).isdecimal()]


class NoSpaceError(Exception):
    """The disk is full; the batch is not written, and may be written again."""


class JournalFile:
    """Reads and writes the segment files `raft/journal-*`."""

    def __init__(self, disk: Disk, sealer: Sealer, *, step_bytes: int, segment_bytes: int) -> None:
        self._disk = disk
        self._sealer = sealer
        self._step_bytes = step_bytes
        self._segment_bytes = segment_bytes
        #: the highest entry index in each segment, by file name and oldest first; the last segment
        #: is the one being written
        self._segments: dict[str, int] = {}
        self._file: DiskFile | None = None
        self._salt = b""
        #: the number of the last batch that was written
        self._last_batch_number = 0
        #: the offset of the next write
        self._end = 0
        #: the end of the preallocated space
        self._reserved = 0
        #: whether the open segment ends in a torn batch, so that the next batch needs a new one
        self._is_torn = False
        #: set when the open file may have been replaced on disk; every later write raises it
        self._failure: JournalError | None = None
        #: whether the disk is short of space: the last batch fitted, but preallocation failed
        self.is_short = False
        #: whether the last batch is empty, so that corruption of the one before it is detectable
        self.is_confirmed = True
        #: batches synced since the start
        self.sync_count = 0

    def wants_segment(self, batch: Batch) -> bool:
        """Return whether this batch must start a new segment, for which `write` needs a salt."""
        return self._file is None or self._is_torn or batch.is_trim or self._is_segment_full

    @property
    def _step_sizes(self) -> tuple[int, ...]:
        """The sizes to try to preallocate, largest first.

        The smaller sizes leave some space for other writers on a nearly full disk.
        """
        return tuple(self._step_bytes // divisor for divisor in (1, 4, 16))

    @property
    def _is_segment_full(self) -> bool:
        return self._end >= self._segment_bytes

    # ---- opening --------------------------------------------------------------------------------

    def open(self) -> Log:
        """Replay the segments and return the log.  Raises CorruptError, JournalError."""
        try:
            return self._open()
        except OSError as error:
            raise JournalError(f"journal: {error}") from error

    def _open(self) -> Log:
        log = Log()
        names = segments(self._disk)
        if not names:
            raise CorruptError("the journal is gone: this node must rejoin under a new raft id")
        previous_number: int | None = None
        for name in names:
            data = self._disk.read(name)
            assert data is not None
            try:
                segment = parse_segment(data, self._sealer, previous_number)
            except CorruptError as error:
                raise CorruptError(f"{name}: {error}") from error
            self._segments[name] = max(map(log.replay, segment.batches))
            previous_number = segment.number
            self._salt = segment.salt
            self._end = segment.end
            self._reserved = len(data)
            self._last_batch_number = segment.number
            self._is_torn = segment.is_torn
        self._file = self._disk.open(names[-1])
        # What was read may have been written but not synced, by a process that was killed.
        self._file.sync()
        return log

    # ---- writing --------------------------------------------------------------------------------

    def write(self, batch: Batch, salt: bytes | None) -> None:
        """Write and sync a batch, in a new segment if `salt` is given.

        Raises NoSpaceError, JournalError.
        """
        if self._failure is not None:
            raise self._failure
        if salt is not None:
            self._start_segment(batch, salt)
        else:
            self._append(batch)
        name = next(reversed(self._segments))
        self._segments[name] = max(self._segments[name], batch.last_index)
        self.is_confirmed = not batch.records
        self.sync_count += 1
        if salt is not None:
            self._delete_segments_before(batch.first_index)
        self._reserve_ahead()

    def _append(self, batch: Batch) -> None:
        """Write a batch at the end of the open segment, and sync it."""
        assert self._file is not None
        data = frame_batch(self._sealer, self._salt, self._last_batch_number + 1, batch.records)
        while self._reserved < self._end + len(data):
            self._grow()
        try:
            self._file.pwrite(data, self._end)
        except OSError as error:
            if not is_full(error):
                raise JournalError(f"journal: {error}") from error
            # Preallocation guarantees no space on a copy-on-write file system (btrfs, ZFS).
            self._is_torn = True
            raise NoSpaceError from error
        try:
            self._file.sync()
        except OSError as error:
            raise JournalError(f"journal: {error}") from error
        self._last_batch_number += 1
        self._end += len(data)

    def _start_segment(self, batch: Batch, salt: bytes) -> None:
        """Create and open the next segment, starting with the term, the vote and this batch."""
        number = self._last_batch_number + 1
        data = begin_segment(salt)
        data += frame_batch(self._sealer, salt, number, batch.state() + batch.records)
        last_name = next(reversed(self._segments), PREFIX + "0")
        segment_number = int(last_name.removeprefix(PREFIX)) + 1
        name = f"{PREFIX}{segment_number:010d}"
        try:
            reserved = self._write_segment(name, data)
            file = self._disk.open(name)
        except OSError as error:
            raise JournalError(f"journal: {error}") from error
        if self._file is not None:
            self._file.close()
        self._file = file
        self._salt = salt
        self._last_batch_number = number
        self._is_torn = False
        self._end = len(data)
        self._reserved = reserved
        self._segments[name] = 0

    def _write_segment(self, name: str, data: bytes) -> int:
        """Write a preallocated segment and return its size.  Raises NoSpaceError, OSError."""
        for size in self._step_sizes:
            try:
                self._disk.write(name, data + bytes(size))
            except OSError as error:
                if not is_full(error):
                    raise
            else:
                return len(data) + size
        raise NoSpaceError

    def _delete_segments_before(self, first_index: int) -> None:
        """Delete segments that end before `first_index`, oldest first: a crash leaves no gap."""
        for name in list(self._segments)[:-1]:
            if self._segments[name] >= first_index:
                return
            try:
                self._disk.delete(name)
            except OSError as error:
                raise JournalError(f"journal: {error}") from error
            del self._segments[name]

    def _reserve_ahead(self) -> None:
        """Preallocate space before it is needed, so that a full disk is noticed in time."""
        self.is_short = False
        while not self._is_segment_full and self._reserved - self._end < self._step_bytes // 2:
            try:
                self._grow()
            except NoSpaceError:
                self.is_short = True
                return

    def retry_reserve(self) -> None:
        """Try again to reserve disk space; `is_short` has the result."""
        self._reserve_ahead()

    def _grow(self) -> None:
        """Preallocate and sync the largest step that fits.  Raises NoSpaceError, JournalError."""
        assert self._file is not None
        try:
            size = next(size for size in self._step_sizes if self._try_reserve(size))
        except StopIteration:
            raise NoSpaceError from None
        try:
            self._file.sync()
        except OSError as error:
            raise JournalError(f"journal: {error}") from error
        self._reserved += size

    def _try_reserve(self, size: int) -> bool:
        """Append `size` zeros; if the disk is full, free those written and return False."""
        assert self._file is not None
        try:
            self._file.pwrite(bytes(size), self._reserved)
        except OSError as error:
            if not is_full(error):
                raise JournalError(f"journal: {error}") from error
            self._release_partial_step()
            return False
        return True

    def _release_partial_step(self) -> None:
        """Truncate the zeros that a failed preallocation left."""
        assert self._file is not None
        try:
            self._file.truncate(self._reserved)
        except OSError as error:
            # On btrfs and ZFS truncating needs space, too.  The extra zeros are harmless.
            if not is_full(error):
                raise JournalError(f"journal: {error}") from error

    def use(self, sealer: Sealer) -> None:
        """Encrypt with `sealer` from now on; it must also decrypt the existing segments."""
        self._sealer = sealer

    def reseal(self, name: str) -> None:
        """Rewrite a segment with the current key.  Raises JournalError.

        After OSError the segment is intact, and the call may be repeated.
        """
        data = self._disk.read(name)
        if data is None:
            return  # the segment was trimmed meanwhile
        data = resealed(data, self._sealer)
        newest_name = next(reversed(self._segments))
        if name != newest_name or self._file is None:
            self._disk.write(name, data)
            return
        is_replaced = False
        try:
            self._disk.write(name, data)
            is_replaced = True
            file = self._disk.open(name)
        except OSError as error:
            if is_full(error) and not is_replaced:
                raise
            # A write can fail after its rename.  Batches would then go to a deleted file.
            self._failure = JournalError(f"journal: {error}")
            raise self._failure from error
        self._file.close()
        self._file = file

    def close(self) -> None:
        """Close the open segment; idempotent."""
        if self._file is not None:
            self._file.close()
            self._file = None
