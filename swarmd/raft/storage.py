"""Stores a member's journal, snapshot and keys on disk, in an order that is safe after a crash.

The *keys* are encryption keys inside commands, which are stored apart so that they can be destroyed
(see `keys`).  They are written before the entries and snapshots that contain them.  A received
snapshot is written before the journal that follows it.  All I/O goes through `Disk.run`, which runs
calls one at a time and in order.  So an older snapshot never replaces a newer one, provided that
the caller checks which is newer before it starts the rename.
"""

from collections.abc import Collection
from functools import partial

from swarmd.errors import WireError
from swarmd.ports import Disk, Random
from swarmd.ports.disk import is_full
from swarmd.raft.interface import CorruptError, JournalError, RaftConfig
from swarmd.raft.journalfile import JournalFile, NoSpaceError, segments
from swarmd.raft.keys import KeyFile
from swarmd.raft.reconcile import reconcile
from swarmd.raft.records import Batch, Log
from swarmd.raft.seal import SALT_BYTES, Sealer
from swarmd.raft.snapshot import keys_in
from swarmd.raft.snapshotfile import (
    SnapshotWriter,
    Stored,
    clear,
    names,
    read_snapshot,
    reseal,
    write_image,
)


class Storage:
    """All of a member's durable state except its id."""

    def __init__(self, disk: Disk, sealer: Sealer, random: Random, config: RaftConfig) -> None:
        self._disk = disk
        self._sealer = sealer
        self._random = random
        self._config = config
        self.journal = JournalFile(
            disk,
            sealer,
            step_bytes=config.journal_step_bytes,
            segment_bytes=config.segment_bytes,
        )
        self._keys = KeyFile(disk, sealer)

    async def open(self) -> tuple[Log, Stored | None]:
        """Load the log and the snapshot, and reconcile them.  Raises CorruptError, JournalError."""
        try:
            return await self._disk.run(self._open)
        except OSError as error:
            raise JournalError(f"raft files: {error}") from error

    def _open(self) -> tuple[Log, Stored | None]:
        self._keys.open()
        clear(self._disk)
        log = self.journal.open()
        stored = self._read_snapshot()
        log.put_back(self._keys.keys)
        reconcile(log, stored.head if stored else None, self._config.keep_entries)
        return log, stored

    async def save(self, batch: Batch, image: bytes | None) -> None:
        """Durably write the received snapshot `image`, if any, and then the batch.

        Raises JournalError, or NoSpaceError, after which the whole call may be repeated.
        """
        salt = self._new_salt() if self.journal.wants_segment(batch) else None
        image_salt = b"" if image is None else self._new_salt()
        await self._disk.run(partial(self._save, batch, salt, image, image_salt))

    def _save(
        self, batch: Batch, salt: bytes | None, image: bytes | None, image_salt: bytes
    ) -> None:
        try:
            if image is not None:
                self._keys.keep(keys_in(image))
                write_image(self._disk, self._sealer, image_salt, image)
            self._keys.keep(batch.keys)
        except OSError as error:
            if is_full(error):
                raise NoSpaceError from error
            raise JournalError(f"raft snapshot or keys: {error}") from error
        self.journal.write(batch, salt)

    async def retain_keys(self, names: Collection[str]) -> None:
        """Destroy all keys except `names`.  Raises OSError, after which it may be tried again."""
        await self._disk.run(partial(self._keys.retain, names))

    async def reseal(self, sealer: Sealer) -> None:
        """Re-encrypt all files with `sealer`, which must also decrypt with the former key.

        Raises CorruptError, JournalError, and OSError, after which it may be tried again.
        """
        self._sealer = sealer
        run = self._disk.run
        await run(partial(self.journal.use, sealer))
        await run(partial(self._keys.reseal, sealer))
        for name in await run(partial(segments, self._disk)):
            await run(partial(self.journal.reseal, name))
        try:
            for name in await run(partial(names, self._disk)):
                await run(partial(reseal, self._disk, sealer, name))
        except WireError as error:
            raise CorruptError(f"a raft snapshot is damaged: {error}") from error

    def is_current(self, writer: SnapshotWriter) -> bool:
        """Return whether the snapshot is sealed with the present key."""
        return writer.sealer is self._sealer

    async def retry_reserve(self) -> None:
        """Check whether a full disk has free space again."""
        await self._disk.run(self.journal.retry_reserve)

    async def read_snapshot(self) -> Stored | None:
        """Return the newest snapshot.  Raises CorruptError, OSError."""
        return await self._disk.run(self._read_snapshot)

    def _read_snapshot(self) -> Stored | None:
        return read_snapshot(self._disk, self._sealer, self._keys.keys)

    def snapshot_writer(self) -> SnapshotWriter:
        """Return a writer for a local snapshot; call its methods inside `Disk.run`."""
        return SnapshotWriter(self._disk, self._sealer, self._new_salt(), name="own")

    async def close(self) -> None:
        """Close the journal, after all pending disk operations."""
        await self._disk.run(self.journal.close)

    def _new_salt(self) -> bytes:
        return self._random.token(SALT_BYTES)
