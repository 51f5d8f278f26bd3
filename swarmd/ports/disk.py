"""The files that a node keeps."""

import errno
from collections.abc import Callable, Sequence
from typing import Protocol

RAFT_FOLDER = "raft/"
AGENT_FOLDER = "agent/"
#: Each of these may be a symbolic link to another disk.
FOLDERS = (RAFT_FOLDER, AGENT_FOLDER)


def is_full(error: OSError) -> bool:
    """Whether a write failed because the disk or a quota is full (ZFS, XFS projects)."""
    return error.errno in (errno.ENOSPC, errno.EDQUOT)


class DiskFile(Protocol):
    """An open file.  Calls block: make them inside `Disk.run`."""

    def size(self) -> int:
        """Return length in bytes."""
        ...

    def pread(self, size: int, offset: int) -> bytes:
        """Read at most `size` bytes from `offset`.

        The result is shorter only at the end of the file.
        """
        ...

    def pwrite(self, data: bytes, offset: int) -> None:
        """Write all of `data` at `offset`, growing the file if need be; not durable before `sync`."""
        ...

    def truncate(self, size: int) -> None:
        """Cut the file to `size` bytes; durable with the next `sync`."""
        ...

    def sync(self) -> None:
        """Make all writes durable.  After an OSError, the content on disk is unknown."""
        ...

    def close(self) -> None:
        """Close the file.  Closing it again does nothing."""
        ...


class Disk(Protocol):
    """A directory of files, whose names may contain `/`.

    Folders are created as needed, with mode 0700.  Files have mode 0600.

    All methods but `run` block and raise OSError.
    """

    def list(self, prefix: str = "") -> Sequence[str]:
        """Return names that begin with `prefix`, sorted."""
        ...

    def read(self, name: str) -> bytes | None:
        """Return the whole file, or None if there is none."""
        ...

    def write(self, name: str, data: bytes) -> None:
        """Replace the file atomically and durably: write a copy, sync, rename, sync the folder."""
        ...

    def rename(self, old: str, new: str) -> None:
        """Rename a file atomically and durably, replacing `new` if it exists."""
        ...

    def delete(self, name: str) -> None:
        """Delete a file durably.  A missing file is no error."""
        ...

    def open(self, name: str) -> DiskFile:
        """Open for reading and writing, created empty if absent."""
        ...

    async def run[T](self, call: Callable[[], T]) -> T:
        """Run blocking calls off the loop, one at a time, in the order they were given."""
        ...
