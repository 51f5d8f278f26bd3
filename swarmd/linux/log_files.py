"""Implements the `LogFiles` interface, which stores the kept logs of tasks and searches them.

A search pattern comes from a user, and may be very costly to match.  So the daemon leaves the
matching to grep, which runs one process at a time, with a low priority and limits on CPU time and
memory.
"""

import asyncio
import contextlib
import os
from collections.abc import Mapping, Sequence
from pathlib import Path

from swarmd.errors import BadRequestError
from swarmd.linux import programs
from swarmd.linux.disk import LOGS_FOLDER, replace_file
from swarmd.linux.storage.free_space import commit_deletions, is_nearly_full
from swarmd.linux.thread import CallThread
from swarmd.ports import DiskSpace

#: grep's limit of CPU time.  A usual pattern takes a hundredth of it for a few megabytes of text.
_MAX_CPU_S = 2
_MAX_MEMORY_BYTES = 256 << 20
_NO_MATCH_STATUS = 1


class HostLogFiles:
    """Files in a folder of the state directory.  The folder may be a link to another disk."""

    def __init__(self, state_dir: Path) -> None:
        self._root = state_dir / LOGS_FOLDER
        self._thread = CallThread("kept logs")
        self._grep_lock = asyncio.Lock()

    async def list(self) -> Mapping[str, int]:
        """See `LogFiles`.  Also delete the files that a killed process has left half written."""

        def list_sizes() -> Mapping[str, int]:
            sizes = {}
            for path in self._root.rglob("*.gz*"):
                if path.match(".*.gz.new"):
                    path.unlink()
                elif path.is_file():
                    sizes[str(path.relative_to(self._root))] = path.stat().st_size
            return sizes

        return await self._thread.run(list_sizes)

    async def read(self, name: str, offset: int, size: int) -> bytes:
        """See `LogFiles`."""

        def read_piece() -> bytes:
            with (self._root / name).open("rb", buffering=0) as file:
                return os.pread(file.fileno(), size, offset)

        return await self._thread.run(read_piece)

    async def write(self, name: str, data: bytes) -> None:
        """See `LogFiles`."""
        await self._thread.run(lambda: replace_file(self._root / name, data))

    async def delete(self, names: Sequence[str]) -> None:
        """See `LogFiles`.  A folder is deleted with its last file."""

        def unlink() -> None:
            for name in names:
                (self._root / name).unlink(missing_ok=True)
                with contextlib.suppress(OSError):
                    for folder in Path(name).parents[:-1]:
                        (self._root / folder).rmdir()
            if is_nearly_full(self._root):
                commit_deletions(self._root)

        await self._thread.run(unlink)

    async def space(self) -> DiskSpace:
        """See `LogFiles`."""

        def measure() -> DiskSpace:
            status = os.statvfs(self._root if self._root.exists() else self._root.parent)
            used = (status.f_blocks - status.f_bfree) * status.f_frsize
            return DiskSpace(used_bytes=used, total_bytes=used + status.f_bavail * status.f_frsize)

        return await self._thread.run(measure)

    async def matching(self, pattern: str, text: bytes, *, ignores_case: bool) -> Sequence[int]:
        """See `LogFiles`."""
        line_indexes: list[int] = []
        limits = ["prlimit", f"--cpu={_MAX_CPU_S}", f"--as={_MAX_MEMORY_BYTES}", "--core=0", "nice"]
        grep = [programs.find("grep"), "-aEni" if ignores_case else "-aEn"]
        async with self._grep_lock:
            # Every user of the host can read a command line, and a pattern may be a password.
            with (
                programs.in_memory(text) as file,
                programs.in_memory(f"{pattern}\n".encode()) as pattern_file,
            ):
                path = f"/proc/self/fd/{pattern_file.fileno()}"
                # grep begins each line with its number, counted from 1, and a colon.
                ended = await programs.run(
                    [*limits, *grep, "-f", path],
                    environment={"LC_ALL": "C"},
                    stdin=file.fileno(),
                    stdout=lambda line: line_indexes.append(int(line[: line.index(b":")]) - 1),
                    inherits=[pattern_file.fileno()],
                )
        if ended.status in (0, _NO_MATCH_STATUS):
            return line_indexes
        reason = ended.errors[-1].rpartition("grep: ")[2] if ended.errors else ""
        reason = reason.removeprefix(f"{path}:1: ")
        if ended.status < 0 or "exhausted" in reason or "overflow" in reason:
            raise BadRequestError(
                "the pattern takes too much time or memory: "
                "simplify it, and avoid back-references and large counts"
            )
        raise BadRequestError(f"grep refuses the pattern: {reason or ended.how}")

    def close(self) -> None:
        """Finish pending calls.  Blocks."""
        self._thread.close()
