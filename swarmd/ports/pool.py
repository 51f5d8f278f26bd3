"""The btrfs file system that holds a host's mirrored volumes.

`model.storage.pool` has its layout.  Every method raises ProgramError, with what to do about it, or
OSError.
"""

from collections.abc import Sequence
from typing import Protocol

import msgspec

from swarmd.ports.meters import DiskSpace
from swarmd.ports.network import Connection
from swarmd.ports.volumes import Progress


class PoolInfo(msgspec.Struct, frozen=True, kw_only=True):
    """The state of a pool."""

    path: str
    #: why it cannot be used, and what to do
    problem: str = ""
    #: it is a file system of its own, and not a part of the engine's disk
    is_separate: bool = True
    space: DiskSpace = DiskSpace()


class Pool(Protocol):
    """Makes, copies and deletes trees and snapshots.  Each of those is complete, or has another name."""

    async def inspect(self, engine_root: str) -> PoolInfo | None:
        """The pool of the engine with this data directory; None if it has none."""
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

    async def add_volume(self, path: str) -> None:
        """Make a volume's directory in a tree durably, as the engine would, unless it exists."""
        ...

    async def link(self, mountpoint: str, path: str) -> None:
        """Replace the engine's directory of a volume by a link, atomically, and delete its files.

        `path` need not exist yet.
        """
        ...

    async def take_snapshot(self, tree: str, snapshot: str) -> None:
        """Make a durable snapshot of all that was written to the tree."""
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
