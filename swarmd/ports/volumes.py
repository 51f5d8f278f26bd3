"""The files of local volumes, and the repositories that hold their backups.

A `path` is a `Volume.path`.  Every method raises ProgramError, with what to do about it, or
OSError.
"""

from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable, Mapping, Sequence
from contextlib import AbstractContextManager
from typing import Protocol, TypeAlias, TypeVar

import msgspec

from swarmd.ports.clock import Timestamp
from swarmd.ports.network import Connection

_T = TypeVar("_T")
#: How the extended attributes begin that imports and exports keep.  Others belong to a host.
ARCHIVED_ATTRIBUTES = ("user.", "security.capability", "system.posix_acl_")
#: Called with the bytes that are done so far.
Progress: TypeAlias = Callable[[int], None]


class VolumeFiles(Protocol):
    """The directories of this host's local volumes."""

    def check_programs(self) -> None:
        """Raise unless this host has the programs that a copy needs."""
        ...

    async def has_files(self, path: str) -> bool | None:
        """None if the directory is missing."""
        ...

    async def is_marked(self, path: str) -> bool:
        """Whether `mark` was called since the engine made the volume."""
        ...

    async def mark(self, path: str) -> None:
        """Note beside its files that it has the data which the slot's backups are of."""
        ...

    async def can_stamp(self, mountpoint: str) -> bool:
        """Whether swarmd sees the directory in which the engine keeps the volume."""
        ...

    async def read_stamp(self, mountpoint: str) -> bytes | None:
        """The stamp beside a volume's files; None if it has none."""
        ...

    async def write_stamp(self, mountpoint: str, data: bytes) -> None:
        """Replace that stamp, atomically and durably."""
        ...

    async def list_stamps(self, engine_root: str) -> Mapping[str, bytes | None] | None:
        """`read_stamp` of each local volume, by name.  None if swarmd does not see them."""
        ...

    async def size(self, path: str) -> int:
        """The bytes that it takes on the disk."""
        ...

    async def sync(self, path: str) -> None:
        """Write it to the disk.  Any later change of a file then changes the file's time."""
        ...

    async def send(self, path: str, connection: Connection) -> None:
        """Let the peer `receive` it.  The peer can read nothing else, and write nothing."""
        ...

    async def receive(
        self, path: str, connection: Connection, progress: Progress, *, live_since: Timestamp | None
    ) -> None:
        """Make it a durable copy of what the peer sends.

        `live_since` is the sender's time of its `sync`, if its files may change meanwhile.  The next
        call compares the content of the files that changed since.
        """
        ...

    async def resolve(self, source: str) -> str:
        """Any directory or regular file of the host, without links; empty if it is neither."""
        ...

    async def copy(
        self, source: str, path: str, progress: Progress, *, is_live: bool, file_name: str = ""
    ) -> None:
        """Make it a durable copy of a resolved directory, or give it that file as `file_name`.

        With `is_live` the source may change meanwhile, and the next call brings those changes.
        """
        ...

    async def pack(
        self, path: str, write: Callable[[bytes], Awaitable[None]], *, is_live: bool
    ) -> None:
        """Write it as a tar archive.  A file that changes meanwhile is an error, unless `is_live`."""
        ...

    async def unpack(self, path: str, chunks: AsyncIterator[bytes]) -> None:
        """Fill an empty one durably from a tar archive, which must be complete and stay inside."""
        ...

    async def edit(self, paths: Sequence[str], work: Callable[..., _T]) -> _T:
        """Call `work` with a `Tree` of each, after any other such work.  It cannot be cancelled."""
        ...

    async def rename(self, renames: Sequence[tuple[str, str]]) -> None:
        """Rename directories or links, in order, durably, all or none.  A target is empty or missing."""
        ...

    async def find_newer(self, source: str, since: Timestamp) -> str:
        """Any file at or below a host's path that was modified after that time; else empty.

        Raises ProgramError if the search fails.
        """
        ...

    async def create_staged(self, root: str, name: str) -> None:
        """Make a private directory for the new content of a host's path at or below `root`.

        Like the next three methods, it follows no link.
        """
        ...

    def open_staged(self, root: str, name: str) -> AbstractContextManager[str]:
        """Yield a `path` of that directory, for `copy` and `receive`."""
        ...

    async def install_staged(
        self, root: str, name: str, path: str, suffix: str, file_name: str
    ) -> str:
        """Give the host's `path` that content, or its file `file_name`, durably.

        Returns where the former content is now, under a name with the suffix; empty if there was none.
        """
        ...

    async def discard_staged(self, root: str) -> None:
        """Remove all that is staged for `root`."""
        ...


class Repository(msgspec.Struct, frozen=True, kw_only=True):
    """One of restic's repositories."""

    location: str
    #: the password, and the credentials of the storage
    environment: Mapping[str, str]
    #: of one in a directory: a path that must exist, or the directory is not mounted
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
Content: TypeAlias = tuple[str, ...] | Command | bytes | AsyncIterator[bytes]


class Archive(Protocol):
    """Makes backups, and reads them."""

    async def open(self, repository: Repository, *, creates: bool) -> None:
        """Verify that it can be written to.  Removes stale locks."""
        ...

    async def probe(self, repository: Repository, *, tries_password: bool) -> None:
        """Verify that it exists, and that the storage accepts the keys.  Writes nothing, not even a lock.

        It is cheap unless it also `tries_password`.
        """
        ...

    async def snapshots(
        self, repository: Repository, *, skips_unreadable: bool = False
    ) -> Sequence[Snapshot]:
        """Oldest first; none if the repository does not exist.

        Raises UnreadableSnapshotError, unless it `skips_unreadable`.  Delete nothing by such a list.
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
    ) -> Snapshot:
        """Leaves no snapshot unless it is complete.  A command that fails or prints nothing is not."""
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
        """Saved bytes."""
        ...

    def stream(self, repository: Repository, snapshot_id: str) -> AsyncGenerator[bytes, None]:
        """Saved bytes of any size, in chunks."""
        ...

    async def check(self, repository: Repository, part: int, parts: int) -> None:
        """Verify its structure, and read one part of its data, at a low priority.

        The first part is 1.  Raises DamagedRepositoryError.
        """
        ...

    async def prune(
        self, repository: Repository, host: str, keep: Mapping[str, int], tag: str = ""
    ) -> None:
        """Delete the host's snapshots, except those of its last day and those that `keep` counts.

        Its keys are last, hourly, daily, weekly, monthly and yearly, and `within` for more days than one.
        With a `tag`, the snapshots that lack it are neither counted nor deleted.
        """
        ...

    async def delete(self, repository: Repository, snapshot_ids: Sequence[str]) -> None:
        """Delete these snapshots, and the data that only they have."""
        ...
