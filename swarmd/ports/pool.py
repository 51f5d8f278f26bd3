"""The interface to the *pool*: the btrfs file system that holds a host's mirrored volumes.

A *mirrored* volume is copied to another node by sending snapshots.  A *tree* is a writable btrfs
subvolume that holds volumes as directories, so that one snapshot covers them all at the same
instant.  `model.storage.pool` describes the pool's layout.

Every method raises ProgramError, whose message says what to do, or OSError.
"""

from collections.abc import Sequence
from typing import Protocol

import msgspec

from swarmd.errors import ProgramError
from swarmd.ports.clock import Timestamp
from swarmd.ports.meters import DiskSpace
from swarmd.ports.network import Connection
from swarmd.ports.volumes import Progress


class MissingParentError(ProgramError):
    """A stream of differences refers to a snapshot that the receiver cannot find."""


class PoolFile(msgspec.Struct, frozen=True, kw_only=True):
    """The file of a pool that has no device."""

    size_bytes: int = 0
    #: True if the pool was created to grow by itself.
    grows: bool = False
    #: The target size of a growth that has begun and not ended, which is at least `size_bytes`.
    #: Otherwise 0.
    unfinished_bytes: int = 0
    #: the file system that holds it
    disk: DiskSpace = DiskSpace()


class PoolInfo(msgspec.Struct, frozen=True, kw_only=True):
    """The state of a pool."""

    path: str
    #: why it cannot be used, and what to do
    problem: str = ""
    #: True if the pool is a file system of its own, and not a part of the engine's disk.
    is_separate: bool = True
    space: DiskSpace = DiskSpace()
    #: the file that holds the pool, if any
    file: PoolFile | None = None


class Scrub(msgspec.Struct, frozen=True, kw_only=True):
    """The outcome of reading all of a pool."""

    #: when it ended, by the host's clock; 0 if there was none
    at: Timestamp = 0
    #: True if the scrub has found blocks that btrfs cannot repair.
    has_found_damage: bool = False


class PoolMaker(Protocol):
    """Creates a host's pool, on an empty device or else in a file.

    Methods also raise SwarmError.
    """

    async def check(self, engine_root: str, device: str) -> int:
        """Check that a pool can be created there, and return the device's size in bytes.

        Whether there is enough room is not checked.
        """
        ...

    async def create(
        self, engine_root: str, device: str, size_bytes: int, *, grows: bool = False
    ) -> None:
        """Format the pool, and mount it now and at each boot.  See `PoolFile.grows`."""
        ...

    async def grow(self, engine_root: str, size_bytes: int | None) -> None:
        """Grow a pool that is in use.

        The pool's file grows to at least `size_bytes`.  With None, the pool fills its device.
        After an interruption, `PoolFile.unfinished_bytes` is set, and the call can be repeated.
        """
        ...


class Pool(Protocol):
    """Creates, copies and deletes trees and snapshots.

    A tree or snapshot has its final name only when it is complete.
    """

    async def inspect(self, engine_root: str) -> PoolInfo | None:
        """Return the pool of the engine with this data directory, or None if it has none."""
        ...

    async def probe(self, path: str, *, should_write: bool) -> str:
        """Return the reason if a fault of the disk blocks writes to the pool, and otherwise "".

        The call may never return if the disk hangs.  Only with `should_write` does the probe reach
        the disk itself, and each such probe wears the disk a little.
        """
        ...

    async def count_disk_writes(self, path: str) -> int:
        """Return how many writes the disk below the pool has completed for anybody, or 0 if unknown."""
        ...

    async def scrub(self, path: str) -> Scrub:
        """Verify all checksums at a low priority, which may take hours, and record the outcome."""
        ...

    async def read_scrub(self, path: str) -> Scrub:
        """Return the outcome that the pool has recorded last."""
        ...

    async def mount(self, path: str) -> None:
        """Mount the pool as the host does at a boot."""
        ...

    async def reclaim(self, path: str) -> None:
        """Wait until the space of all that was deleted is free."""
        ...

    async def list_names(self, directory: str) -> Sequence[str]:
        """Return the entries of a directory, or none if it is missing."""
        ...

    async def create_tree(self, tree: str) -> None:
        """Make an empty tree, unless it exists."""
        ...

    async def clone(self, snapshot: str, tree: str, volumes: Sequence[str]) -> None:
        """Make a tree with those of these volumes that the snapshot has."""
        ...

    async def add_volume(self, path: str, volume_id: str) -> None:
        """Make a volume's directory in a tree durably, as the engine would, unless it exists."""
        ...

    async def set_volume_id(self, path: str, volume_id: str) -> None:
        """Replace the id of the volume with this directory durably."""
        ...

    async def link(self, mountpoint: str, path: str) -> None:
        """Replace the engine's directory of a volume by a link, atomically, and delete its files.

        `path` need not exist yet.
        """
        ...

    async def pass_owner(self, mountpoint: str) -> None:
        """Give the volume's directory the owner of its link.

        An engine that fills an empty volume from an image sets the owner on the link.
        """
        ...

    async def take_snapshot(self, tree: str, snapshot: str) -> None:
        """Make a durable snapshot of all that was written to the tree."""
        ...

    async def has_changed(self, tree: str, snapshot: str) -> bool:
        """Whether the tree may have been written since this snapshot was taken of it."""
        ...

    async def send(self, snapshot: str, parent: str, connection: Connection) -> None:
        """Send a snapshot to the peer's `receive`, or only its changes if the peer has `parent`."""
        ...

    async def receive(
        self,
        snapshot: str,
        volumes: Sequence[str],
        connection: Connection,
        progress: Progress,
        *,
        reserve_bytes: int,
    ) -> None:
        """Store the snapshot that the peer sends, durably.

        The snapshot must have these volumes, and must leave `reserve_bytes` of the pool free.
        """
        ...

    async def delete(self, path: str) -> None:
        """Delete a tree, a snapshot, a directory of snapshots, or a volume's place in a tree."""
        ...

    async def delete_if_unused(self, tree: str) -> None:
        """Delete a tree if the engine has removed all its volumes."""
        ...
