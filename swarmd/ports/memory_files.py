"""Files that containers can read and that never reach a disk."""

from collections.abc import Callable, Sequence
from typing import Protocol

import msgspec


class MemoryFile(msgspec.Struct, frozen=True, kw_only=True):
    """One file of a folder, with the ids that its owner has on this machine."""

    name: str
    data: bytes
    uid: int = 0
    gid: int = 0
    mode: int = 0o444

    def __repr__(self) -> str:
        """Without the data: nothing that is logged may show it."""
        return f"MemoryFile({self.name}, {len(self.data)} bytes)"


class MemoryFiles(Protocol):
    """Folders of files in this machine's memory: they survive a restart of swarmd, not a reboot.

    What is written here is never on a disk, not even as swapped memory.  All coroutines raise
    OSError.
    """

    def path(self, folder: str) -> str:
        """Return where other programs of this machine find a folder."""
        ...

    async def has(self, folder: str) -> bool:
        """Whether the folder exists and is complete."""
        ...

    async def write(
        self, folder: str, files: Sequence[MemoryFile], *, uid: int = 0, gid: int = 0
    ) -> None:
        """Make or replace a folder with its files: all or nothing.  Only `uid` may read it."""
        ...

    async def read(self, folder: str, name: str) -> bytes:
        """Return the content of one file."""
        ...

    async def set_owner(self, folder: str, name: str, *, uid: int, mode: int) -> None:
        """Give one file another owner and mode.  Its group stays."""
        ...

    async def list(self) -> Sequence[str]:
        """Return all folders, including those that a crash left unfinished."""
        ...

    async def remove(self, folder: str) -> None:
        """Remove a folder.  A missing folder is no error."""
        ...

    async def run[T](self, call: Callable[[], T]) -> T:
        """Run a slow, blocking call off the event loop."""
        ...

    async def clear(self) -> None:
        """Remove all folders and the file system that holds them."""
        ...
