"""The btrfs file system that holds a host's mirrored volumes.

`model.storage.pool` has its layout.  Every method raises ProgramError, with what to do about it, or
OSError.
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
    #: it was made to grow by itself
    grows: bool = False
    #: the goal of a growth that has begun and not ended, and at least `size_bytes`; else 0
    unfinished_bytes: int = 0
    #: the file system that holds it
    disk: DiskSpace = DiskSpace()


class PoolInfo(msgspec.Struct, frozen=True, kw_only=True):
    """The state of a pool."""

    path: str
    #: why it cannot be used, and what to do
    problem: str = ""
    #: it is a file system of its own, and not a part of the engine's disk
    is_separate: bool = True
    space: DiskSpace = DiskSpace()
    #: a node before `features.POOL_GROWTH_LEVEL` reports none
    file: PoolFile | None = None


class Scrub(msgspec.Struct, frozen=True, kw_only=True):
    """The outcome of reading all of a pool."""

    #: when it ended, by the host's clock; 0 if there was none
    at: Timestamp = 0
    #: it has found blocks that btrfs cannot repair
    has_found_damage: bool = False


class PoolMaker(Protocol):
    """Gives a host its pool: on an empty device, or without one in a file.  Raises SwarmError too."""

    async def check(self, engine_root: str, device: str) -> int:
        """Raise unless that can work, given room.  Returns the device's size in bytes."""
        ...

    async def create(
        self, engine_root: str, device: str, size_bytes: int, *, grows: bool = False
    ) -> None:
        """Format and mount it, now and at each boot.  See `PoolFile.grows`."""
        ...

    async def grow(self, engine_root: str, size_bytes: int | None) -> None:
        """Let a pool in use fill a file of at least that size, or with None its device.

        If that is interrupted, `PoolFile.unfinished_bytes` tells, and it can be repeated.
        """
        ...


class Pool(Protocol):
    """Makes, copies and deletes trees and snapshots.  Each of those is complete, or has another name."""

    async def inspect(self, engine_root: str) -> PoolInfo | None:
        """The pool of the engine with this data directory; None if it has none."""
        ...

    async def probe(self, path: str, *, should_write: bool) -> str:
        """Why the pool takes no writes, if that is its disk's fault; else empty.  It may never return.

        Only with `should_write` it reaches the disk, which each such probe wears a little.
        """
        ...

    async def count_disk_writes(self, path: str) -> int:
        """How many writes the disk below the pool has completed, for anybody; 0 if unknown."""
        ...

    async def scrub(self, path: str) -> Scrub:
        """Verify all checksums at a low priority, which may take hours, and record the outcome."""
        ...

    async def read_scrub(self, path: str) -> Scrub:
        """The outcome that the pool has recorded last."""
        ...

    async def mount(self, path: str) -> None:
        """Mount the pool as the host does at a boot."""
        ...

    async def reclaim(self, path: str) -> None:
        """Wait until the space of all that was deleted is free."""
        ...

    async def list_names(self, directory: str) -> Sequence[str]:
        """The entries of a directory; none if it is missing."""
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
        """An engine that fills an empty volume from an image sets the link's owner: pass that on."""
        ...

    async def take_snapshot(self, tree: str, snapshot: str) -> None:
        """Make a durable snapshot of all that was written to the tree."""
        ...

    async def has_changed(self, tree: str, snapshot: str) -> bool:
        """Whether the tree may have been written since this snapshot was taken of it."""
        ...

    async def send(self, snapshot: str, parent: str, connection: Connection) -> None:
        """Let the peer `receive` it; only its changes, if the peer has the snapshot `parent`."""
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
        """Store durably what the peer sends, if it has these volumes and leaves the reserve free."""
        ...

    async def delete(self, path: str) -> None:
        """Delete a tree, a snapshot, a directory of snapshots, or a volume's place in a tree."""
        ...

    async def delete_if_unused(self, tree: str) -> None:
        """Delete a tree if the engine has removed all its volumes."""
        ...
