"""Implements the `Tree` interface on the host's file system.

A `Tree` reads and edits the files of one volume.  Each component of a path is opened relative to
its parent directory, so that no symbolic link leads out of the volume.  New files are first
*staged*: they are written to a directory beside the volume, and then renamed into place.
"""

import contextlib
import ctypes
import errno
import fcntl
import hashlib
import io
import os
import shutil
import stat
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path

from swarmd.ports import Timestamp
from swarmd.ports.trees import ROOT, Entry, EntryKind, Tree

#: This folder lies beside a volume's files.  Its presence also shows that the volume was filled.
_STAGING = "swarmd-staging"
_CHUNK_BYTES = 1 << 20
_SELINUX_LABEL = "security.selinux"
_ABSENT = (FileNotFoundError, NotADirectoryError)


def run_with_trees[T](paths: Sequence[str], work: Callable[..., T]) -> T:
    """See `VolumeFiles.edit`."""
    with contextlib.ExitStack() as stack:
        trees = {}
        for path in sorted(paths):
            # Lock the parent, because a container could lock the volume's own directory.
            lock = os.open(Path(path).parent, os.O_RDONLY | os.O_DIRECTORY)
            stack.callback(os.close, lock)
            fcntl.flock(lock, fcntl.LOCK_EX)
            trees[path] = _HostTree(Path(path), lock)
            stack.callback(trees[path].discard_staged)
        return work(*(trees[path] for path in paths))


class _HostTree:
    def __init__(self, root: Path, descriptor: int) -> None:
        self._root = root
        self._descriptor = descriptor
        self._staging = root.with_name(_STAGING)
        self._staged: dict[str, Path] = {}

    @contextlib.contextmanager
    def _pin(self, path: str) -> Iterator[Path]:
        """Open `path` without following symbolic links, and yield its `/proc/self/fd/N` path.

        The yielded path keeps referring to the same entry, even if a container replaces `path`
        meanwhile.
        """
        descriptor = os.open(self._root, os.O_PATH | os.O_NOFOLLOW)
        try:
            for part in _split(path):
                parent = descriptor
                descriptor = os.open(part, os.O_PATH | os.O_NOFOLLOW, dir_fd=parent)
                os.close(parent)
            yield Path(f"/proc/self/fd/{descriptor}")
        finally:
            os.close(descriptor)

    @contextlib.contextmanager
    def locate(self, path: str) -> Iterator[Path]:
        """Open the parent directory of `path` safely, and yield `/proc/self/fd/N/NAME`.

        Use the result only in calls that do not follow a link at `NAME`, such as `rename`.
        """
        *parents, name = _split(path)
        with self._pin("/".join([*parents, "."])) as parent:
            yield parent / name

    def inspect(self, path: str) -> Entry | None:
        with contextlib.suppress(*_ABSENT), self._pin(path) as pinned:
            info = pinned.stat()
            kind = EntryKind.UNTOUCHABLE
            content = ""
            size = 0
            if stat.S_ISDIR(info.st_mode):
                kind = EntryKind.DIRECTORY
                size = sum(1 for _ in pinned.iterdir())
            elif stat.S_ISLNK(info.st_mode):
                link_descriptor = int(pinned.name)  # `pinned` is /proc/self/fd/DESCRIPTOR
                # With an empty path, readlink reads the link that the descriptor itself refers to.
                target = os.readlink(b"", dir_fd=link_descriptor)
                kind = EntryKind.LINK
                content = target.decode(errors="replace")
            elif stat.S_ISREG(info.st_mode):
                with pinned.open("rb") as file:
                    content = hashlib.file_digest(file, "sha256").hexdigest()
                kind = EntryKind.FILE
                size = info.st_size
            mode = stat.S_IMODE(info.st_mode)
            modified_at = min(max(info.st_mtime_ns, 0), 1 << 62)
            return Entry(kind, content, mode, info.st_uid, info.st_gid, modified_at, size)
        return None

    def list_names(self, path: str = ROOT) -> Sequence[str]:
        with contextlib.suppress(*_ABSENT), self._pin(f"{path}/.") as pinned:
            return sorted(child.name for child in pinned.iterdir())
        return ()

    def open_file(self, path: str) -> io.BufferedIOBase:
        with contextlib.suppress(*_ABSENT), self._pin(path) as pinned:
            if pinned.is_file():
                return pinned.open("rb")
        return io.BytesIO()

    def read(self, path: str, max_bytes: int, offset: int = 0) -> bytes:
        with self.open_file(path) as file:
            file.seek(offset)
            return file.read(max_bytes)

    def is_new(self) -> bool:
        """Return whether the volume is empty, and swarmd has never filled it."""
        has_marker = any(self._root.parent.glob("swarmd-*"))  # such as the staging directory
        return not has_marker and not self.list_names()

    def get_arrival_time(self) -> Timestamp:
        """Return when the volume was created or imported on this node, or a later time."""
        return self._root.parent.stat().st_mtime_ns

    def _make_staging_path(self) -> Path:
        self._staging.mkdir(mode=0o700, exist_ok=True)
        _copy_label(self._root, self._staging)
        return self._staging / os.urandom(12).hex()

    def stage(self, path: str, source: bytes | tuple[Tree, str]) -> str:
        file: io.BufferedIOBase
        if isinstance(source, bytes):
            file = io.BytesIO(source)
        else:
            source_tree, source_path = source
            assert isinstance(source_tree, _HostTree)
            file = source_tree.open_file(source_path)
        digest = hashlib.sha256()
        self._staged[path] = self._make_staging_path()
        with file, self._staged[path].open("xb") as staged:
            while chunk := file.read(_CHUNK_BYTES):
                digest.update(chunk)
                staged.write(chunk)
        return digest.hexdigest()

    def put(self, path: str, entry: Entry) -> None:
        staged = self._staged.pop(path, None)
        if entry.kind is EntryKind.LINK:
            staged = self._make_staging_path()
            staged.symlink_to(entry.content)
            os.lchown(staged, entry.uid, entry.gid)
        elif staged:
            _set_access(staged, entry)
            os.utime(staged, ns=(entry.modified_at, entry.modified_at))
        elif entry.kind is EntryKind.DIRECTORY and self.inspect(path) is None:
            staged = self._make_staging_path()
            staged.mkdir()
            _set_access(staged, entry)
        else:
            with self._pin(path) as pinned:
                _set_access(pinned, entry)
            return
        with self.locate(path) as target:
            staged.rename(target)

    def remove(self, path: str) -> None:
        with self.locate(path) as target:
            try:
                target.unlink()
            except IsADirectoryError:
                target.rmdir()

    def move(self, name: str, target: Tree) -> None:
        assert isinstance(target, _HostTree)
        with self.locate(name) as old, target.locate(name) as new:
            old.rename(new)

    def sync(self) -> None:
        sync_file_system(self._descriptor)

    def discard_staged(self) -> None:
        """Delete the staged files, including those that a crash has left."""
        if self._staging.exists() and any(self._staging.iterdir()):
            shutil.rmtree(self._staging)
            self._staging.mkdir(mode=0o700)


def sync_file_system(descriptor: int, path: str | None = None) -> None:
    """Flush the file system of an open file.  Raises an OSError that names `path`."""
    if ctypes.CDLL(None, use_errno=True).syncfs(descriptor):
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()), path)


def _split(path: str) -> list[str]:
    parts = path.split("/")
    if "" in parts or ".." in parts or "\0" in path:
        raise OSError(errno.EINVAL, "the path leaves its volume", path)
    return parts


def _set_access(path: Path, entry: Entry) -> None:
    os.chown(path, entry.uid, entry.gid)
    path.chmod(entry.mode)


def _copy_label(source: Path, target: Path) -> None:
    """Copy the SELinux label of `source` to `target`.

    A file keeps the label of the folder where it was created, and the engine relabels files only
    when a container starts.
    """
    try:
        os.setxattr(target, _SELINUX_LABEL, os.getxattr(source, _SELINUX_LABEL))
    except OSError as error:
        if error.errno not in (errno.ENODATA, errno.ENOTSUP):
            raise
