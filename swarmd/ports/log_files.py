"""The files in which a node keeps the logs of ended tasks, and the search in their text."""

from collections.abc import Mapping, Sequence
from typing import Protocol

from swarmd.ports.meters import DiskSpace


class LogFiles(Protocol):
    """A directory of files; names may contain `/`.  Methods raise OSError.

    It shares no queue with `Disk`, so Raft never waits behind a log.
    """

    async def list(self) -> Mapping[str, int]:
        """Return the size of each file, by its name."""
        ...

    async def read(self, name: str, offset: int, size: int) -> bytes:
        """Read at most `size` bytes, and none at the end of the file.  Raises FileNotFoundError."""
        ...

    async def write(self, name: str, data: bytes) -> None:
        """Create a file that only swarmd's user can read.  A power cut leaves all of it or none.

        The write goes on if its caller is cancelled.  Later calls see the file.
        """
        ...

    async def delete(self, names: Sequence[str]) -> None:
        """Delete these files.  A missing file is no error."""
        ...

    async def space(self) -> DiskSpace:
        """Return the space of the disk that holds the files."""
        ...

    async def matching(self, pattern: str, text: bytes, *, ignores_case: bool) -> Sequence[int]:
        """Return the indexes, from 0, of the lines that an extended regular expression matches.

        Raises InvalidArgumentError if the pattern is malformed or too costly, and ProgramError.
        """
        ...
