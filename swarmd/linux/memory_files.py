"""Implements the `MemoryFiles` interface: folders in a file system that never leaves memory.

These folders hold files such as the tasks' secrets, which must never reach a disk.

The daemon mounts the file system when the first folder is written, and the engine's containers get
parts of it as bind mounts.  It stays mounted when the daemon ends.  Every call opens the root,
checks that it is such a file system, and then works through that descriptor, so nothing can be
written to a disk by mistake.  A folder is created under a name that begins with a dot, and renamed
once it is complete.
"""

import asyncio
import contextlib
import hashlib
import os
import shutil
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

from swarmd.linux.mounts import is_memory, mount_memory, unmount
from swarmd.ports import MemoryFile

_OPEN_FOLDER = os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW | os.O_CLOEXEC
_OPEN_FILE = os.O_RDONLY | os.O_NOFOLLOW | os.O_CLOEXEC
_CREATE_FILE = os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_NOFOLLOW | os.O_CLOEXEC


def root_for(state_dir: str) -> Path:
    """Return the path at which the daemon with this state directory keeps its files in memory.

    Two daemons on one machine have different state directories, and so get different paths.
    """
    digest = hashlib.sha256(os.fsencode(Path(state_dir).resolve())).hexdigest()
    return Path(f"/run/swarmd-{digest[:12]}")


def proxy_root_for(state_dir: str) -> Path:
    """Return the path of the routes proxy's files in memory.  It exists while the proxy may run."""
    return Path(f"{root_for(state_dir)}-proxy")


def vrrp_root_for(state_dir: str) -> Path:
    """Return the path of keepalived's files in memory."""
    return Path(f"{root_for(state_dir)}-vrrp")


class MountedFiles:
    """In-memory folders under `root`, which holds nothing else."""

    def __init__(self, root: Path) -> None:
        self._root = root
        #: Calls run one at a time, so that none finds another's work half done.
        self._thread = ThreadPoolExecutor(max_workers=1, thread_name_prefix="memory files")

    def path(self, folder: str) -> str:
        """See `MemoryFiles`."""
        return str(self._root / _check_name(folder))

    async def has(self, folder: str) -> bool:
        """See `MemoryFiles`."""
        return folder in await self.run(self._list_names)

    async def write(
        self, folder: str, files: Sequence[MemoryFile], *, uid: int = 0, gid: int = 0
    ) -> None:
        """See `MemoryFiles`."""
        await self.run(partial(self._write, _check_name(folder), files, (uid, gid)))

    async def read(self, folder: str, name: str) -> bytes:
        """See `MemoryFiles`."""
        return await self.run(partial(self._read, _check_name(folder), _check_name(name)))

    async def set_owner(self, folder: str, name: str, *, uid: int, mode: int) -> None:
        """See `MemoryFiles`."""
        await self.run(partial(self._set_owner, _check_name(folder), _check_name(name), uid, mode))

    async def list(self) -> Sequence[str]:
        """See `MemoryFiles`."""
        return sorted({name.lstrip(".") for name in await self.run(self._list_names)})

    async def remove(self, folder: str) -> None:
        """See `MemoryFiles`."""
        await self.run(partial(self._remove, _check_name(folder)))

    async def clear(self) -> None:
        """See `MemoryFiles`."""
        await self.run(self._clear)

    def close(self) -> None:
        """Finish pending calls; the files stay.  Blocks."""
        self._thread.shutdown()

    async def run[T](self, call: Callable[[], T]) -> T:
        """See `MemoryFiles`."""
        return await asyncio.get_running_loop().run_in_executor(self._thread, call)

    # ---- in the thread

    def _open_root(self) -> int | None:
        """Return a descriptor of the root, or None if no memory file system is mounted there."""
        try:
            root = os.open(self._root, _OPEN_FOLDER)
        except FileNotFoundError:
            return None
        if is_memory(root):
            return root
        os.close(root)
        return None

    def _open_or_mount_root(self) -> int:
        """Return a descriptor of the root, after mounting it if necessary."""
        root = self._open_root()
        if root is None:
            self._root.mkdir(mode=0o711, parents=True, exist_ok=True)
            mount_memory(self._root)
            root = self._open_root()
        if root is None:
            raise OSError(
                f"{self._root} is not in memory, although a memory file system was mounted there"
            )
        return root

    def _list_names(self) -> Sequence[str]:
        root = self._open_root()
        if root is None:
            return ()
        with _closing(root):
            return _names_in(root)

    def _write(self, folder: str, files: Sequence[MemoryFile], owner: tuple[int, int]) -> None:
        unfinished = f".{folder}"
        with _closing(self._open_or_mount_root()) as root:
            _remove_tree(unfinished, root)
            try:
                os.mkdir(unfinished, 0o700, dir_fd=root)
                with _closing(os.open(unfinished, _OPEN_FOLDER, dir_fd=root)) as inside:
                    for file in files:
                        _write_file(file, inside)
                    os.fchown(inside, *owner)
                    os.fchmod(inside, 0o700)  # The daemon's umask must not affect the mode.
                _remove_tree(folder, root)
                os.rename(unfinished, folder, src_dir_fd=root, dst_dir_fd=root)
            except OSError:
                _remove_tree(unfinished, root)  # Half a folder would take space that others need.
                raise

    def _read(self, folder: str, name: str) -> bytes:
        with (
            _closing(self._open_or_mount_root()) as root,
            _closing(os.open(folder, _OPEN_FOLDER, dir_fd=root)) as inside,
            os.fdopen(os.open(name, _OPEN_FILE, dir_fd=inside), "rb") as file,
        ):
            return file.read()

    def _set_owner(self, folder: str, name: str, uid: int, mode: int) -> None:
        with (
            _closing(self._open_or_mount_root()) as root,
            _closing(os.open(folder, _OPEN_FOLDER, dir_fd=root)) as inside,
            _closing(os.open(name, _OPEN_FILE, dir_fd=inside)) as file,
        ):
            os.fchown(file, uid, -1)
            os.fchmod(file, mode)

    def _remove(self, folder: str) -> None:
        root = self._open_root()
        if root is not None:
            with _closing(root):
                _remove_tree(folder, root)
                _remove_tree(f".{folder}", root)

    def _clear(self) -> None:
        while (root := self._open_root()) is not None:
            with _closing(root):
                # Empty it first, because a container may still have a part of it mounted.
                for name in _names_in(root):
                    _remove_tree(name, root)
            unmount(self._root)
        with contextlib.suppress(FileNotFoundError):
            self._root.rmdir()


@contextlib.contextmanager
def _closing(descriptor: int) -> Iterator[int]:
    try:
        yield descriptor
    finally:
        os.close(descriptor)


def _names_in(root: int) -> list[str]:
    with os.scandir(root) as entries:
        return [entry.name for entry in entries]


def _write_file(file: MemoryFile, folder: int) -> None:
    assert "/" not in file.name, f"bad name {file.name!r}"
    with os.fdopen(os.open(file.name, _CREATE_FILE, 0o600, dir_fd=folder), "wb") as opened:
        opened.write(file.data)
        opened.flush()
        os.fchown(opened.fileno(), file.uid, file.gid)
        os.fchmod(opened.fileno(), file.mode)


def _remove_tree(name: str, root: int) -> None:
    with contextlib.suppress(FileNotFoundError):
        shutil.rmtree(name, dir_fd=root)


def _check_name(folder: str) -> str:
    assert folder.partition("/")[0].strip(".") == folder, f"bad folder {folder!r}"
    assert folder, "a folder needs a name"
    return folder
