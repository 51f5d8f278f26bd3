"""The Disk port of production: a directory of files that survive a power cut.

A whole file is replaced by writing beside it, syncing, renaming, and syncing the folder: after a
crash there is the old one or the new one.  Names that begin with a dot are this module's own.
Blocking calls run in one thread, in the order they were given, so that the order of writes on the
disk is the order in which the loop decided them.
"""

import errno
import fcntl
import os
from collections.abc import Callable, Iterator, Sequence
from contextlib import closing, suppress
from pathlib import Path
from typing import TypeVar

from swarmd.errors import StateError
from swarmd.linux.thread import CallThread
from swarmd.ports.disk import FOLDERS

T = TypeVar("T")

#: Belongs to `log_files`.  It may have thousands of files, which must not slow a listing.
LOGS_FOLDER = "task-logs"
_LOCK = ".lock"
#: Ends the names of files that are being written.
_BESIDE = ".new"
#: The page cache keeps a large write in folios of up to 2 MiB.  Each small change to one, such as a
#: batch in the journal, then dirties and scans all of it.
_PIECE_BYTES = 64 * 1024


class FileDisk:
    """Files under `root`, which is made (0700) if need be.

    Raises StateError if it cannot be made, has a broken link or is in use by another daemon.
    """

    def __init__(self, root: Path) -> None:
        self._root = root
        _check_links(root)
        self._lock = _lock(root)
        for half_written in _find(root, f".*{_BESIDE}"):
            half_written.unlink()  # of a process that was killed: it may hold a key
        self._thread = CallThread("disk")

    def list(self, prefix: str = "") -> Sequence[str]:
        """Names that begin with `prefix`, sorted."""
        names = (
            str(path.relative_to(self._root))
            for path in _find(self._root, "*")
            if path.is_file() and not path.name.startswith(".")
        )
        return sorted(name for name in names if name.startswith(prefix))

    def read(self, name: str) -> bytes | None:
        """The whole file, or None if there is none."""
        try:
            return self._path(name).read_bytes()
        except FileNotFoundError:
            return None

    def write(self, name: str, data: bytes) -> None:
        """Replace the file as a whole, durably."""
        replace_file(self._path(name), data)

    def rename(self, old: str, new: str) -> None:
        """Rename a file atomically and durably, replacing `new`."""
        source = self._path(old)
        target = self._path(new)
        _make_folder(target.parent)
        source.replace(target)
        _sync_folder(target.parent)
        if source.parent != target.parent:
            _sync_folder(source.parent)

    def delete(self, name: str) -> None:
        """Delete a file durably; a missing file is no error."""
        path = self._path(name)
        with suppress(FileNotFoundError):
            path.unlink()
            _sync_folder(path.parent)

    def open(self, name: str) -> "OpenFile":
        """Open a file for reading and writing; a missing one is created empty, durably."""
        path = self._path(name)
        _make_folder(path.parent)
        descriptor = os.open(path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
        # Also for an existing file: a killed process may have renamed it and not synced.
        _sync_folder(path.parent)
        return OpenFile(descriptor)

    async def run(self, call: Callable[[], T]) -> T:
        """Run blocking calls off the loop, one at a time, in the order they were given.

        Cancelling the caller does not stop the call: it is finished, unseen.
        """
        return await self._thread.run(call)

    def close(self) -> None:
        """Finish pending calls and unlock the directory.  Blocks."""
        self._thread.close()
        os.close(self._lock)

    def _path(self, name: str) -> Path:
        parts = name.split("/")
        assert all(part and not part.startswith(".") for part in parts), f"bad file name {name!r}"
        return self._root.joinpath(*parts)


class OpenFile:
    """A DiskFile on a descriptor, which it owns."""

    def __init__(self, descriptor: int) -> None:
        self._descriptor = descriptor
        self._is_closed = False

    def size(self) -> int:
        """Length in bytes."""
        return os.fstat(self._descriptor).st_size

    def pread(self, size: int, offset: int) -> bytes:
        """At most `size` bytes from `offset`; shorter only at the end of the file."""
        parts = []
        while size and (part := os.pread(self._descriptor, size, offset)):
            parts.append(part)
            size = size - len(part)
            offset = offset + len(part)
        return b"".join(parts)

    def pwrite(self, data: bytes, offset: int) -> None:
        """Write all of `data` at `offset`; not durable before `sync`."""
        rest = memoryview(data)
        while rest:
            # A full disk shows as a short write first and as ENOSPC at the next.
            size = os.pwrite(self._descriptor, rest[:_PIECE_BYTES], offset)
            rest = rest[size:]
            offset = offset + size

    def truncate(self, size: int) -> None:
        """Cut the file to `size` bytes."""
        os.ftruncate(self._descriptor, size)

    def sync(self) -> None:
        """Returns when everything written is on the disk."""
        os.fdatasync(self._descriptor)

    def close(self) -> None:
        """Close the descriptor.  Idempotent."""
        if not self._is_closed:
            self._is_closed = True
            os.close(self._descriptor)


def replace_file(path: Path, data: bytes) -> None:
    """Write a file (0600) and its folders (0700), atomically and durably."""
    _make_folder(path.parent)
    beside = path.parent / f".{path.name}{_BESIDE}"
    descriptor = os.open(beside, os.O_WRONLY | os.O_CREAT | os.O_TRUNC | os.O_CLOEXEC, 0o600)
    try:
        with closing(OpenFile(descriptor)) as file:
            file.pwrite(data, 0)
            os.fsync(descriptor)
    except OSError:
        beside.unlink()  # half a file would keep the room that others need on a full disk
        raise
    beside.replace(path)
    try:
        _sync_folder(path.parent)
    except OSError as error:
        # Never ENOSPC, which tells callers that the old file is still there.
        raise OSError(errno.EIO, f"cannot sync {path.parent}: {error.strerror}") from error


def _links(root: Path) -> list[Path]:
    """Those of our folders that are symbolic links; none if `root` cannot be read."""
    return list(filter(os.path.islink, (root / name for name in FOLDERS)))


def _check_links(root: Path) -> None:
    """A disk that is not mounted must not look like an empty one."""
    for link in _links(root):
        if not link.is_dir():
            raise StateError(
                f"{link} links to {link.readlink()}, which is not a directory: "
                "mount its disk, or correct the link"
            )


def _find(root: Path, pattern: str) -> Iterator[Path]:
    """Like `rglob`, but also in our linked folders.  Other links lead to the operator's files."""
    yield from root.glob(pattern)
    links = _links(root)
    for folder in root.glob("*"):
        if folder in links or not (folder.is_symlink() or folder.name == LOGS_FOLDER):
            yield from folder.rglob(pattern)


def _lock(root: Path) -> int:
    """A descriptor whose lock says that this process owns `root`; the kernel frees it at death."""
    try:
        _make_folder(root)
        descriptor = os.open(root / _LOCK, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
    except OSError as error:
        reason = f"{error.filename}: {error.strerror}"
        raise StateError(f"cannot use {root} as state directory: {reason}") from error
    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        owner = os.pread(descriptor, 32, 0).decode(errors="replace").strip()
        os.close(descriptor)
        raise StateError(
            f"another swarmd (process {owner}) uses {root}: "
            "stop it first, or give this one another --state-dir"
        ) from None
    owner_line = f"{os.getpid()}\n".encode()
    with suppress(OSError):  # a disk that is full; the lock is what counts
        os.pwrite(descriptor, owner_line, 0)
        os.ftruncate(descriptor, len(owner_line))
    return descriptor


def _make_folder(folder: Path) -> None:
    """With its parents, 0700, and durably."""
    if folder.is_dir():
        return
    _make_folder(folder.parent)
    folder.mkdir(mode=0o700, exist_ok=True)
    _sync_folder(folder.parent)


def _sync_folder(folder: Path) -> None:
    descriptor = os.open(folder, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)
