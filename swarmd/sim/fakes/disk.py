"""A simulated disk: a crash loses all or part of the unsynced writes."""

import asyncio
import errno
import re
from collections.abc import Callable, Mapping, Sequence
from random import Random

from swarmd.errors import InvalidArgumentError
from swarmd.ports import DiskSpace

#: How often a waiting call checks whether the disk still hangs.
_POLL_INTERVAL_S = 0.05


class _Content:
    """One file: what readers see, what is durable, and the writes that are not durable yet."""

    def __init__(self) -> None:
        self.seen = bytearray()
        self.durable = bytearray()
        #: The offset and data of each write since the last sync.
        self.unsynced: list[tuple[int, bytes]] = []


class DiskState:
    """The contents of one host's disk, which outlive its processes."""

    def __init__(self) -> None:
        self.files: dict[str, _Content] = {}
        #: The files of `SimLogFiles`, which are always written whole.
        self.logs: dict[str, bytes] = {}
        #: Whether syncs have no effect. A test of the simulator sets this as a planted fault.
        self.lies = False
        #: writes that need room fail while it is set
        self.is_full = False
        #: no call returns while it is set
        self.is_hanging = False

    def crash(self, chance: Random) -> None:
        """Lose power. Of each file's unsynced writes, the first few survive, and the next is torn."""
        for name in sorted(self.files):
            content = self.files[name]
            kept = chance.randrange(len(content.unsynced) + 1)
            for offset, data in content.unsynced[:kept]:
                put(content.durable, offset, data)
            if kept < len(content.unsynced):
                offset, data = content.unsynced[kept]
                put(content.durable, offset, data[: chance.randrange(len(data) + 1)])
            content.seen = bytearray(content.durable)
            content.unsynced.clear()


def put(content: bytearray, offset: int, data: bytes) -> None:
    """Write into a file's bytes, growing them."""
    if len(content) < offset:
        content.extend(bytes(offset - len(content)))
    content[offset : offset + len(data)] = data


class SimDisk:
    """The Disk port of one process."""

    def __init__(self, state: DiskState, is_alive: Callable[[], bool], chance: Random) -> None:
        self._state = state
        self._is_alive = is_alive
        self._chance = chance
        self._lock = asyncio.Lock()

    def list(self, prefix: str = "") -> Sequence[str]:
        """As `Disk.list`."""
        return sorted(name for name in self._state.files if name.startswith(prefix))

    def read(self, name: str) -> bytes | None:
        """As `Disk.read`."""
        content = self._state.files.get(name)
        return None if content is None else bytes(content.seen)

    def write(self, name: str, data: bytes) -> None:
        """As `Disk.write`."""
        if self._is_alive():
            self.check_room(len(data))
            content = self._state.files[name] = _Content()
            content.seen = bytearray(data)
            content.durable = bytearray(data)

    def rename(self, old: str, new: str) -> None:
        """As `Disk.rename`."""
        if self._is_alive():
            self._state.files[new] = self._state.files.pop(old)

    def delete(self, name: str) -> None:
        """As `Disk.delete`."""
        if self._is_alive():
            self._state.files.pop(name, None)

    def open(self, name: str) -> SimFile:
        """As `Disk.open`."""
        content = self._state.files.get(name) or _Content()
        if self._is_alive():
            self._state.files[name] = content
        return SimFile(self, content)

    async def run[T](self, call: Callable[[], T]) -> T:
        """Run `call` with a delay before and after, so that a crash or hang can hit either side."""
        async with self._lock:
            await self._wait_for_disk()
            result = call()
            await self._wait_for_disk()
            return result

    async def _wait_for_disk(self) -> None:
        await asyncio.sleep(self._chance.uniform(0.00005, 0.001))
        while self._state.is_hanging:  # noqa: ASYNC110 - until the world says so
            await asyncio.sleep(_POLL_INTERVAL_S)

    def check_room(self, size: int) -> None:
        """Raises OSError(ENOSPC) if the disk is full and `size` is not 0."""
        if size and self._state.is_full:
            raise OSError(errno.ENOSPC, "No space left on device")

    @property
    def lies(self) -> bool:
        """Whether syncs have no effect."""
        return self._state.lies

    @property
    def is_alive(self) -> bool:
        """Whether the process still runs: a dead one writes nothing."""
        return self._is_alive()


class SimFile:
    """An open file."""

    def __init__(self, disk: SimDisk, content: _Content) -> None:
        self._disk = disk
        self._content = content

    def size(self) -> int:
        """As `DiskFile.size`."""
        return len(self._content.seen)

    def pread(self, size: int, offset: int) -> bytes:
        """As `DiskFile.pread`."""
        return bytes(self._content.seen[offset : offset + size])

    def pwrite(self, data: bytes, offset: int) -> None:
        """As `DiskFile.pwrite`."""
        if self._disk.is_alive:
            self._disk.check_room(max(0, offset + len(data) - self.size()))
            put(self._content.seen, offset, data)
            self._content.unsynced.append((offset, bytes(data)))

    def truncate(self, size: int) -> None:
        """As `DiskFile.truncate`. The part that is cut off must never have been synced."""
        if self._disk.is_alive:
            content = self._content
            del content.seen[size:]
            content.unsynced = [(at, data) for at, data in content.unsynced if at < size]

    def sync(self) -> None:
        """As `DiskFile.sync`."""
        if self._disk.is_alive and not self._disk.lies:
            for offset, data in self._content.unsynced:
                put(self._content.durable, offset, data)
            self._content.unsynced.clear()

    def close(self) -> None:
        """Does nothing: a simulated file holds no resources."""


class SimLogFiles:
    """The LogFiles port of one process.  Its patterns are Python's."""

    def __init__(self, state: DiskState, is_alive: Callable[[], bool]) -> None:
        self._state = state
        self._is_alive = is_alive

    async def _files(self) -> dict[str, bytes]:
        await asyncio.sleep(0)
        while self._state.is_hanging:  # noqa: ASYNC110 - nothing announces its end
            await asyncio.sleep(_POLL_INTERVAL_S)
        if not self._is_alive():
            raise asyncio.CancelledError
        return self._state.logs

    async def list(self) -> Mapping[str, int]:
        """As `LogFiles.list`."""
        return {name: len(data) for name, data in (await self._files()).items()}

    async def read(self, name: str, offset: int, size: int) -> bytes:
        """As `LogFiles.read`."""
        if (data := (await self._files()).get(name)) is None:
            raise FileNotFoundError(name)
        return data[offset : offset + size]

    async def write(self, name: str, data: bytes) -> None:
        """As `LogFiles.write`."""
        (await self._files())[name] = data

    async def delete(self, names: Sequence[str]) -> None:
        """As `LogFiles.delete`."""
        files = await self._files()
        for name in names:
            files.pop(name, None)

    async def space(self) -> DiskSpace:
        """As `LogFiles.space`: empty or full."""
        await self._files()
        return DiskSpace(used_bytes=self._state.is_full << 40, total_bytes=1 << 40)

    async def matching(self, pattern: str, text: bytes, *, ignores_case: bool) -> Sequence[int]:
        """As `LogFiles.matching`."""
        try:
            search = re.compile(pattern.encode(), re.IGNORECASE if ignores_case else 0).search
        except re.error as error:
            raise InvalidArgumentError(f"grep refuses the pattern: {error}") from error
        return [index for index, line in enumerate(text.split(b"\n")[:-1]) if search(line)]
