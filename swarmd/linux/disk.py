"""Implements the `Disk` interface: a directory of files that survive a power cut.

A file is replaced by writing a temporary file beside it, syncing that, renaming it, and syncing the
folder.  A crash therefore leaves either the old file or the new one.  Names that begin with a dot
are reserved for this module.  Blocking calls run in one thread, in the order they were given, so
writes reach the disk in the order in which the event loop decided them.
"""

import errno
import fcntl
import os
from collections.abc import Callable, Iterator, Sequence
from contextlib import closing, suppress
from pathlib import Path

from swarmd.errors import StateError
from swarmd.linux.thread import CallThread
from swarmd.ports.disk import FOLDERS

#: This folder belongs to `log_files`.  It may have thousands of files, so listings skip it.
LOGS_FOLDER = "task-logs"
_LOCK = ".lock"
#: The suffix of files that are still being written.
_TEMPORARY_SUFFIX = ".new"
#: The page cache keeps a large write in folios of up to 2 MiB.  Each small change to such a
#: folio, as by an append to Raft's journal, then dirties and scans all of it.
_MAX_WRITE_BYTES = 64 * 1024


class FileDisk:
    """The files under `root`, which is created with mode 0700 if it is missing.

    Raises StateError if `root` cannot be created, has a broken link or is in use by another daemon.
    """

    def __init__(self, root: Path) -> None:
        self._root = root
        _check_links(root)
        self._lock = _lock(root)
        for half_written in _find(root, f".*{_TEMPORARY_SUFFIX}"):
            half_written.unlink()  # A killed process left it, and it may hold a key.
        self._thread = CallThread("disk")

    def list(self, prefix: str = "") -> Sequence[str]:
        """Return the sorted names that begin with `prefix`."""
        names = (
            str(path.relative_to(self._root))
            for path in _find(self._root, "*")
            if path.is_file() and not path.name.startswith(".")
        )
        return sorted(name for name in names if name.startswith(prefix))

    def read(self, name: str) -> bytes | None:
        """Return the whole file, or None if it does not exist."""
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

    def open(self, name: str) -> OpenFile:
        """Open a file for reading and writing; a missing one is created empty, durably."""
        path = self._path(name)
        _make_folder(path.parent)
        descriptor = os.open(path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
        # Sync even if the file existed, because a killed process may have renamed it without
        # syncing.
        _sync_folder(path.parent)
        return OpenFile(descriptor)

    async def run[T](self, call: Callable[[], T]) -> T:
        """Run blocking calls off the loop, one at a time, in the order they were given.

        Cancelling the caller does not stop the call.  It finishes, and its result is dropped.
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
        """Return the file's length in bytes."""
        return os.fstat(self._descriptor).st_size

    def pread(self, size: int, offset: int) -> bytes:
        """Read `size` bytes at `offset`.  The result is shorter only at the end of the file."""
        parts = []
        while size and (part := os.pread(self._descriptor, size, offset)):
            parts.append(part)
            size -= len(part)
            offset += len(part)
        return b"".join(parts)

    def pwrite(self, data: bytes, offset: int) -> None:
        """Write all of `data` at `offset`.  It is not durable until `sync` returns."""
        rest = memoryview(data)
        while rest:
            # A full disk shows as a short write first and as ENOSPC at the next.
            size = os.pwrite(self._descriptor, rest[:_MAX_WRITE_BYTES], offset)
            rest = rest[size:]
            offset += size

    def truncate(self, size: int) -> None:
        """Cut the file to `size` bytes."""
        os.ftruncate(self._descriptor, size)

    def sync(self) -> None:
        """Wait until everything that was written is on the disk."""
        os.fdatasync(self._descriptor)

    def close(self) -> None:
        """Close the descriptor.  Idempotent."""
        if not self._is_closed:
            self._is_closed = True
            os.close(self._descriptor)


def replace_file(path: Path, data: bytes) -> None:
    """Write a file (0600) and its folders (0700), atomically and durably."""
    _make_folder(path.parent)
    temporary = path.parent / f".{path.name}{_TEMPORARY_SUFFIX}"
    descriptor = os.open(temporary, os.O_WRONLY | os.O_CREAT | os.O_TRUNC | os.O_CLOEXEC, 0o600)
    try:
        with closing(OpenFile(descriptor)) as file:
            file.pwrite(data, 0)
            os.fsync(descriptor)
    except OSError:
        temporary.unlink()  # On a full disk, half a file would take space that other files need.
        raise
    temporary.replace(path)
    try:
        _sync_folder(path.parent)
    except OSError as error:
        # Never raise ENOSPC here, because it tells callers that the old file is still in place.
        raise OSError(errno.EIO, f"cannot sync {path.parent}: {error.strerror}") from error


def _list_linked_folders(root: Path) -> list[Path]:
    """Return the state folders that are symbolic links, or [] if `root` cannot be read."""
    return list(filter(os.path.islink, (root / name for name in FOLDERS)))


def _check_links(root: Path) -> None:
    """Refuse a broken link, because a disk that is not mounted must not look like an empty one."""
    for link in _list_linked_folders(root):
        if not link.is_dir():
            raise StateError(
                f"{link} links to {link.readlink()}, which is not a directory: "
                "mount its disk, or correct the link"
            )


def _find(root: Path, pattern: str) -> Iterator[Path]:
    """Like `rglob`, but follow linked state folders.  Other links lead to the operator's files."""
    yield from root.glob(pattern)
    links = _list_linked_folders(root)
    for folder in root.glob("*"):
        if folder in links or not (folder.is_symlink() or folder.name == LOGS_FOLDER):
            yield from folder.rglob(pattern)


def _lock(root: Path) -> int:
    """Lock `root`, and return the descriptor.  The kernel frees the lock when the process ends."""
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
    with suppress(OSError):  # The disk may be full.  Only the lock matters.
        os.pwrite(descriptor, owner_line, 0)
        os.ftruncate(descriptor, len(owner_line))
    return descriptor


def _make_folder(folder: Path) -> None:
    """Create a folder and its parents durably, with mode 0700."""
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
