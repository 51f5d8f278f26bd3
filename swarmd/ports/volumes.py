"""The interfaces to the files of local volumes, and to the restic repositories of their backups.

A `path` parameter is a `Volume.path`.  A *slot* is one replica of a service, such as `db.1`.  A
*stamp* is a file beside a volume's data, which tells which copy of the volume this is.

Every method raises ProgramError, whose message says what to do, or OSError.
"""

from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable, Mapping, Sequence
from contextlib import AbstractContextManager
from enum import StrEnum
from typing import Protocol

import msgspec

from swarmd.ports.clock import Timestamp
from swarmd.ports.network import Connection

#: The prefixes of the extended attributes that imports and exports keep.  Others belong to a host.
ARCHIVED_ATTRIBUTES = ("user.", "security.capability", "system.posix_acl_")
#: Called with the bytes that are done so far.
type Progress = Callable[[int], None]


class FolderKind(StrEnum):
    """What is at a path of the host.  Each value completes the words "the path is"."""

    MISSING = "missing"
    #: a directory without any file or link below it
    EMPTY = "an empty folder"
    FILLED = "a folder"
    FILE = "a single file"
    SPECIAL = "a socket or a device"
    SHARED = "on a network file system"


class VolumeFiles(Protocol):
    """The directories of this host's local volumes."""

    def check_programs(self) -> None:
        """Raise an error if this host lacks a program that copying a volume needs."""
        ...

    async def has_files(self, path: str) -> bool | None:
        """Return whether the volume has any files, or None if its directory is missing."""
        ...

    async def is_marked(self, path: str) -> bool:
        """Whether `mark` was called since the engine made the volume."""
        ...

    async def mark(self, path: str) -> None:
        """Note beside the volume's files that the slot's backups were made of this data."""
        ...

    async def unmark(self, path: str) -> None:
        """Remove the note that `mark` has made, if there is one."""
        ...

    async def can_stamp(self, mountpoint: str) -> bool:
        """Whether swarmd sees the directory in which the engine keeps the volume."""
        ...

    async def read_stamp(self, mountpoint: str) -> bytes | None:
        """Return the volume's stamp, or None if it has none.

        The stamp is a file beside the volume's data, which tells which copy of the volume this is.
        """
        ...

    async def write_stamp(self, mountpoint: str, data: bytes) -> None:
        """Replace the volume's stamp, atomically and durably."""
        ...

    async def list_stamps(self, engine_root: str) -> Mapping[str, bytes | None] | None:
        """Return the stamp of each local volume by name, or None if swarmd does not see the volumes."""
        ...

    async def size(self, path: str) -> int:
        """Return the bytes that the volume takes on the disk."""
        ...

    async def sync(self, path: str) -> None:
        """Write the volume to the disk.

        After this call, any change of a file also changes the file's timestamp.
        """
        ...

    async def send(self, path: str, connection: Connection) -> None:
        """Send the volume to the peer's `receive`.

        The peer can read no other files of this host, and can write none.
        """
        ...

    async def receive(
        self, path: str, connection: Connection, progress: Progress, *, live_since: Timestamp | None
    ) -> None:
        """Make the volume a durable copy of what the peer sends.

        If the sender's files may change meanwhile, `live_since` is the time of its `sync`.  The
        next call compares the content of the files that have changed since then.
        """
        ...

    async def resolve(self, source: str) -> str:
        """Resolve the links in a host's path.

        Return "" unless it is a directory or a regular file.
        """
        ...

    async def copy(
        self, source: str, path: str, progress: Progress, *, is_live: bool, file_name: str = ""
    ) -> None:
        """Copy a resolved directory durably to the volume, or a file into it as `file_name`.

        With `is_live` the source may change meanwhile, and the next call brings those changes.
        """
        ...

    async def pack(
        self, path: str, write: Callable[[bytes], Awaitable[None]], *, is_live: bool
    ) -> None:
        """Write the volume as a tar archive.

        A file that changes meanwhile is an error, unless `is_live`.
        """
        ...

    async def unpack(self, path: str, chunks: AsyncIterator[bytes]) -> None:
        """Fill an empty volume durably from a tar archive.

        The archive must be complete, and must not lead out of the volume.
        """
        ...

    async def edit[T](self, paths: Sequence[str], work: Callable[..., T]) -> T:
        """Call `work` with a `Tree` of each volume, and return its result.

        Such calls run one at a time, and cannot be cancelled.
        """
        ...

    async def rename(self, renames: Sequence[tuple[str, str]]) -> None:
        """Rename directories or links in order, durably, and all or none.

        Each target must be empty or missing.
        """
        ...

    async def find_newer(self, source: str, since: Timestamp) -> str:
        """Return any file at or below a host's path that was modified after `since`, or "".

        Raises ProgramError if the search fails.
        """
        ...

    async def was_written(self, path: str, since: Timestamp) -> bool:
        """Return whether a file at or below the path has changed since then, and is not empty.

        Files on network file systems do not count.
        """
        ...

    async def create_staged(self, root: str, name: str) -> None:
        """Make a private directory for the new content of a host's path at or below `root`.

        This method and the other `*_staged` methods follow no symbolic link.
        """
        ...

    def open_staged(self, root: str, name: str) -> AbstractContextManager[str]:
        """Yield a `path` of that directory, for `copy` and `receive`."""
        ...

    async def install_staged(
        self, root: str, name: str, path: str, suffix: str, file_name: str
    ) -> str:
        """Replace the host's `path` durably with the staged content, or with its file `file_name`.

        Returns where the former content is now, under a name with the suffix, or "" if there was
        none.
        """
        ...

    async def discard_staged(self, root: str) -> None:
        """Remove all that is staged for `root`."""
        ...

    async def inspect_folder(self, path: str) -> FolderKind:
        """Return what is at a host's path.  A link in the path, or a mount below it, is an error."""
        ...

    async def fingerprint_folder(self, path: str) -> str:
        """Return a text that is equal for two hosts' folders or files if they have the same files.

        That includes the directories, and the owner, mode and ACLs of each entry.
        """
        ...

    def open_folder(self, path: str) -> AbstractContextManager[str]:
        """Yield a `path` of a host's folder, which stays valid if the folder is swapped for a link."""
        ...

    async def stage_folder(self, root: str, name: str) -> None:
        """As `create_staged`, with the missing parents of `root`, and with a directory `_data`.

        If `root` exists, `_data` has its owner and mode.
        """
        ...

    def open_staged_folder(self, root: str, name: str) -> AbstractContextManager[str]:
        """Yield a `path` of that `_data`, which stays valid if `_data` is swapped for a link."""
        ...

    async def can_fill_staged(self, root: str, written: Sequence[str]) -> bool:
        """Return whether a copy stays inside that `_data` while containers write to these paths.

        It may not if one of them reaches it, on a kernel that cannot refuse to follow links.
        """
        ...

    async def switch_folder(self, root: str, name: str, suffix: str) -> str:
        """Give `root` the content of that `_data`, durably.  Returns as `install_staged` does.

        A second call finishes the work of one that was interrupted.
        """
        ...


class Repository(msgspec.Struct, frozen=True, kw_only=True):
    """One of restic's repositories."""

    location: str
    #: the password, and the credentials of the storage
    environment: Mapping[str, str]
    #: For a repository in a directory, a path that must exist.  If it is missing, the directory is
    #: not mounted.
    landmark: str = ""

    def __repr__(self) -> str:
        return f"Repository({self.location})"


class Snapshot(msgspec.Struct, frozen=True, kw_only=True):
    """What restic says of a snapshot."""

    id: str
    at: Timestamp
    host: str
    tags: tuple[str, ...] = ()
    size_bytes: int = 0
    #: the names of the volumes that it holds; only in a list of snapshots
    volumes: tuple[str, ...] = ()


class Command(msgspec.Struct, frozen=True, kw_only=True):
    """A program to run in a container of the local engine."""

    container_id: str
    argv: tuple[str, ...]


#: What is saved: volumes of one engine by their paths, a command's output, or these bytes.
type Content = tuple[str, ...] | Command | bytes | AsyncIterator[bytes]


class Archive(Protocol):
    """Makes backups, and reads them."""

    async def open(self, repository: Repository, *, creates: bool) -> None:
        """Verify that the repository can be written to, and remove stale locks."""
        ...

    async def probe(self, repository: Repository, *, tries_password: bool) -> None:
        """Verify that the repository exists, and that the storage accepts the keys.

        This writes nothing, not even a lock.  It is cheap unless it also `tries_password`.
        """
        ...

    async def snapshots(
        self, repository: Repository, *, skips_unreadable: bool = False
    ) -> Sequence[Snapshot]:
        """Return the snapshots, oldest first, or none if the repository does not exist.

        Raises UnreadableSnapshotError, unless `skips_unreadable` is set.  A list that skips
        snapshots must not be used to decide what to delete.
        """
        ...

    async def save(
        self,
        repository: Repository,
        content: Content,
        progress: Progress,
        *,
        host: str,
        tags: Sequence[str],
        folders: Mapping[str, str] | None = None,
    ) -> Snapshot:
        """Save the content as a snapshot.

        `folders` has paths from `open_folder`, which are saved like volumes with these names.

        An incomplete save leaves no snapshot.  That includes a command that fails or prints
        nothing.
        """
        ...

    async def restore(
        self, repository: Repository, snapshot_id: str, volume: str, path: str, progress: Progress
    ) -> None:
        """Fill an empty volume with what the snapshot has of `volume`.  Damaged data is an error."""
        ...

    async def load(self, repository: Repository, snapshot_id: str, into: Command | None) -> None:
        """Feed a saved output to a command; without one, only verify that the snapshot can be read."""
        ...

    async def read(self, repository: Repository, snapshot_id: str) -> bytes:
        """Return the bytes that a snapshot has saved."""
        ...

    def stream(self, repository: Repository, snapshot_id: str) -> AsyncGenerator[bytes]:
        """Stream the bytes that a snapshot has saved, in chunks, whatever their size."""
        ...

    async def check(self, repository: Repository, part: int, parts: int) -> None:
        """Verify the repository's structure, and read one part of its data, at a low priority.

        The first part is 1.  Raises DamagedRepositoryError.
        """
        ...

    async def prune(
        self, repository: Repository, host: str, keep: Mapping[str, int], tag: str = ""
    ) -> None:
        """Delete the host's snapshots, except those of its last day and those that `keep` counts.

        The keys of `keep` are last, hourly, daily, weekly, monthly and yearly, and `within` for
        more than one day.  With a `tag`, the snapshots that lack it are neither counted nor
        deleted.
        """
        ...

    async def delete(self, repository: Repository, snapshot_ids: Sequence[str]) -> None:
        """Delete these snapshots, and the data that only they have."""
        ...
