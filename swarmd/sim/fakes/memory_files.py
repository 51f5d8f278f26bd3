"""Files in a host's memory: they outlive the daemon, and are gone when the host loses its power."""

import asyncio
import errno
from collections.abc import Callable, Sequence

from msgspec.structs import replace

from swarmd.ports import MemoryFile

_ROOT = "/memory"


class MemoryState:
    """The files in one host's memory, which outlive its processes."""

    def __init__(self) -> None:
        #: The files of each folder, by their paths.
        self.folders: dict[str, dict[str, MemoryFile]] = {}
        #: nothing can be written while it is set
        self.is_full = False

    def lacks(self, source: str) -> bool:
        """Whether a mount's source lies in this memory, but does not exist."""
        folder, _, path = source.removeprefix(f"{_ROOT}/").partition("/")
        files = self.folders.get(folder, {})
        is_there = any(f"{name}/".startswith(f"{path}/") for name in files)
        return source.startswith(f"{_ROOT}/") and not is_there


class SimMemoryFiles:
    """The MemoryFiles port of one process."""

    def __init__(self, state: MemoryState, is_alive: Callable[[], bool]) -> None:
        self._state = state
        self._is_alive = is_alive

    def path(self, folder: str) -> str:
        """As `MemoryFiles.path`."""
        return f"{_ROOT}/{folder}"

    async def has(self, folder: str) -> bool:
        """As `MemoryFiles.has`."""
        return folder in (await self._call()).folders

    async def write(
        self, folder: str, files: Sequence[MemoryFile], *, uid: int = 0, gid: int = 0
    ) -> None:
        """As `MemoryFiles.write`."""
        assert uid == gid == 0, "no simulated engine remaps users"
        state = await self._call()
        if state.is_full:
            raise OSError(errno.ENOSPC, "No space left on device")
        state.folders[folder] = {file.name: file for file in files}

    async def read(self, folder: str, name: str) -> bytes:
        """As `MemoryFiles.read`."""
        file = (await self._call()).folders.get(folder, {}).get(name)
        if file is None:
            raise OSError(errno.ENOENT, "No such file or directory")
        return file.data

    async def set_owner(self, folder: str, name: str, *, uid: int, mode: int) -> None:
        """As `MemoryFiles.set_owner`."""
        files = (await self._call()).folders.get(folder, {})
        if name not in files:
            raise OSError(errno.ENOENT, "No such file or directory")
        files[name] = replace(files[name], uid=uid, mode=mode)

    async def list(self) -> Sequence[str]:
        """As `MemoryFiles.list`."""
        return sorted((await self._call()).folders)

    async def remove(self, folder: str) -> None:
        """As `MemoryFiles.remove`."""
        (await self._call()).folders.pop(folder, None)

    async def run[T](self, call: Callable[[], T]) -> T:
        """As `MemoryFiles.run`."""
        await self._call()
        return call()

    async def clear(self) -> None:
        """As `MemoryFiles.clear`."""
        (await self._call()).folders.clear()

    async def _call(self) -> MemoryState:
        await asyncio.sleep(0.001)
        if not self._is_alive():
            raise asyncio.CancelledError
        return self._state
