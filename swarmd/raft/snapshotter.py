"""Takes snapshots in the background, and loads a snapshot from disk when a peer needs it.

The state is encoded and written a little at a time, so that heartbeats are not delayed.  Once the
snapshot is on disk, a later *turn* (an iteration of the member's loop) trims the log.  A snapshot
replaces the stored one only if it is still the newest.  An *image* is a serialized snapshot, and
its *head* is its metadata.
"""

import asyncio
import logging
from collections.abc import Callable, Iterable, Iterator
from functools import partial

from swarmd.ports import Disk, Seconds
from swarmd.raft.core import Core
from swarmd.raft.interface import CorruptError, RaftConfig
from swarmd.raft.snapshot import Head
from swarmd.raft.storage import Storage

log = logging.getLogger(__name__)

#: The delay after a failed attempt, which is usually due to a full disk.
_RETRY_DELAY_S: Seconds = 10.0
#: How long the snapshot's image stays in memory after a peer last needed it.
_IMAGE_IDLE_TIMEOUT_S: Seconds = 5.0
#: About this many bytes of a snapshot are encoded and written at a time.
_BATCH_BYTES = 256 << 10
#: A snapshot is due once the new entries have this total size, however few they are, because the
#: log is held in memory.
_SNAPSHOT_INTERVAL_BYTES = 16 << 20


class Snapshotter:
    """A member's background task that writes and loads snapshots."""

    def __init__(
        self, core: Core, storage: Storage, disk: Disk, config: RaftConfig, wake: Callable[[], None]
    ) -> None:
        self._core = core
        self._storage = storage
        self._disk = disk
        self._wake = wake
        #: replaced when the settings change
        self.config = config
        self._has_work = asyncio.Event()
        #: a snapshot that is on disk, and for which the log is not trimmed yet
        self._finished: Head | None = None
        #: the error from reading back the snapshot on disk; the next `turn` raises it
        self._failure: CorruptError | None = None
        #: when a peer last needed the image in memory
        self._image_used_at: Seconds = 0.0
        #: the core's `applied_bytes` that the last written snapshot covers
        self._covered_bytes = 0

    def turn(self, now: Seconds) -> None:
        """At the start of a turn, compact the log after a finished snapshot and start the next.

        Raises CorruptError if the snapshot on disk cannot be read back.
        """
        if self._failure is not None:
            raise self._failure
        core = self._core
        if self._finished is not None:
            core.finish_snapshot(self._finished, self.config.keep_entries)
            self._finished = None
        if core.transfers.is_sending:
            self._image_used_at = now
        elif now - self._image_used_at >= _IMAGE_IDLE_TIMEOUT_S:
            core.transfers.unload()
        if core.transfers.wants_image or self._is_snapshot_due():
            self._has_work.set()

    def _is_snapshot_due(self) -> bool:
        new_entries = self._core.syncobj.applied - self._core.transfers.index
        is_large = self._core.applied_bytes - self._covered_bytes >= _SNAPSHOT_INTERVAL_BYTES
        interval = 1 if is_large else self.config.snapshot_interval
        return new_entries >= interval and self._finished is None

    async def run(self) -> None:
        """Write and load snapshots until cancelled, or until a failure that `turn` will raise."""
        while self._failure is None:
            await self._has_work.wait()
            self._has_work.clear()
            try:
                if self._core.transfers.wants_image:
                    stored = await self._storage.read_snapshot()
                    if stored is not None:
                        self._core.transfers.load(stored.image, stored.sha256)
                if self._is_snapshot_due():
                    await self._write_snapshot()
            except CorruptError as error:
                self._failure = error
                self._wake()
            except OSError as error:
                extra = {"reason": str(error), "retry_s": _RETRY_DELAY_S}
                log.warning("could not write a snapshot, trying again", extra=extra)
                await asyncio.sleep(_RETRY_DELAY_S)

    async def _write_snapshot(self) -> None:
        snapshot = self._core.begin_snapshot()
        if snapshot is None:
            return
        head, parts = snapshot
        applied_bytes = self._core.applied_bytes
        writer = self._storage.snapshot_writer()
        run = self._disk.run
        try:
            await run(partial(writer.begin, head))
            for batch in _batch_parts(parts):
                await run(partial(writer.add, batch))
                await asyncio.sleep(0)
            archive = partial(
                writer.set_aside, self._core.transfers.index, self.config.old_snapshots
            )
            await run(archive)
            # Nothing is awaited between this check and the rename.
            is_newest = head.index > self._core.transfers.index
            if not is_newest or not self._storage.is_current(writer):
                # A newer snapshot arrived, or the key changed and this one must be retaken.
                await run(writer.abort)
                return
            await run(writer.finish)
        except OSError:
            await run(writer.abort)
            raise
        log.info("wrote a snapshot", extra={"index": head.index})
        self._finished = head
        self._covered_bytes = applied_bytes
        self._wake()


def _batch_parts(parts: Iterable[bytes]) -> Iterator[list[bytes]]:
    """Group the parts into lists of about `_BATCH_BYTES`."""
    batch: list[bytes] = []
    size = 0
    for part in parts:
        batch.append(part)
        size += len(part)
        if size >= _BATCH_BYTES:
            yield batch
            batch = []
            size = 0
    if batch:
        yield batch
