"""The simulated Pool port.  Trees and snapshots are prefixes of the engine's `directories`."""

import asyncio
from collections.abc import Iterable, Sequence

import msgspec

from swarmd.errors import PoolFullError, PreconditionError, ProgramError
from swarmd.model.storage.pool import (
    PARTIAL_SUFFIX,
    RECEIVED,
    SUBVOLUME,
    VOLUME_ID,
    make_volume_path,
)
from swarmd.ports import Connection
from swarmd.ports.meters import DiskSpace
from swarmd.ports.pool import MissingParentError, PoolFile, PoolInfo, Scrub
from swarmd.ports.volumes import Progress
from swarmd.sim.fakes.engine_state import POOL_PATH, EngineState
from swarmd.sim.fakes.volumes import Programs, make_large_write, measure

_DEVICE_BYTES = 100 << 30
_Files = dict[str, tuple[str, ...]]


def write_data(state: EngineState, volume: str, text: str, size_bytes: int) -> str | None:
    """Write to a volume as a task would.  Returns the write, or None if its pool lacks the room."""
    path = state.locate(volume)
    write = make_large_write(text, size_bytes)
    if path.startswith(POOL_PATH) and _count_used(state, [write]) > state.pool_bytes:
        return None
    state.directories[path] += (write,)
    return write


def _count_used(state: EngineState, added: Iterable[str] = ()) -> int:
    """Return the bytes in use. Equal writes share their blocks, as in snapshots and clones."""
    contents = (writes for path, writes in state.directories.items() if path.startswith(POOL_PATH))
    return measure(set(added).union(*contents))


def _inspect_file(state: EngineState) -> PoolFile:
    size = state.pool_bytes + state.pool_slack_bytes
    used = state.disk_bytes if state.is_full else min(state.other_bytes + size, state.disk_bytes)
    return PoolFile(
        size_bytes=size,
        grows=state.pool_grows,
        unfinished_bytes=state.pool_goal_bytes,
        disk=DiskSpace(used_bytes=used, total_bytes=state.disk_bytes),
    )


class SimPoolMaker(Programs):
    """See `ports.pool.PoolMaker`."""

    async def check(self, engine_root: str, device: str) -> int:
        """See `PoolMaker`."""
        del engine_root
        return _DEVICE_BYTES if device else 0

    async def create(
        self, engine_root: str, device: str, size_bytes: int, *, grows: bool = False
    ) -> None:
        """See `PoolMaker`."""
        del engine_root
        await self._work()
        state = self._state
        state.has_pool = True
        state.is_pool_device = bool(device)
        state.pool_grows = grows
        state.pool_bytes = _DEVICE_BYTES if device else size_bytes

    async def grow(self, engine_root: str, size_bytes: int | None) -> None:
        """See `PoolMaker`.  The process may die between the steps."""
        del engine_root
        state = self._state
        await self._work()
        file = _inspect_file(state)
        if size_bytes and size_bytes > file.size_bytes:
            if size_bytes - file.size_bytes > file.disk.free_bytes:
                raise PreconditionError("the disk has no room for that: choose a smaller size")
            state.pool_goal_bytes = size_bytes
            await self._work(0.2)
            state.pool_slack_bytes = max(size_bytes - state.pool_bytes, state.pool_slack_bytes)
        await self._work(0.2)
        if state.pool_fault:
            raise ProgramError("btrfs failed: Read-only file system")
        state.pool_bytes += state.pool_slack_bytes
        state.pool_slack_bytes = 0
        state.pool_goal_bytes = 0


class SimPool(Programs):
    """See `ports.pool.Pool`."""

    async def inspect(self, engine_root: str) -> PoolInfo | None:
        """See `Pool`."""
        del engine_root
        state = self._state
        if not state.has_pool:
            return None
        used = state.pool_bytes if state.is_full else min(_count_used(state), state.pool_bytes)
        return PoolInfo(
            path=POOL_PATH,
            space=DiskSpace(used_bytes=used, total_bytes=state.pool_bytes),
            file=None if state.is_pool_device else _inspect_file(state),
        )

    async def probe(self, path: str, *, should_write: bool) -> str:
        """See `Pool`.  A disk that hangs shows only in a write."""
        del path
        if self._state.pool_fault == "hung" and not should_write:
            return ""
        await asyncio.sleep(self._state.pool_delay_s if should_write else 0)
        try:
            await self._check_writable()
        except ProgramError as error:
            return str(error)
        return ""

    async def count_disk_writes(self, path: str) -> int:
        """See `Pool`."""
        del path
        return 0 if self._state.pool_fault == "hung" else int(asyncio.get_running_loop().time())

    async def scrub(self, path: str) -> Scrub:
        """See `Pool`."""
        state = self._state
        state.last_scrub = Scrub(at=state.clock.wall(), has_found_damage=state.is_pool_damaged)
        return await self.read_scrub(path)

    async def read_scrub(self, path: str) -> Scrub:
        """See `Pool`."""
        del path
        return self._state.last_scrub

    async def _check_writable(self) -> None:
        while self._state.pool_fault in ("frozen", "hung"):  # noqa: ASYNC110 - nothing announces a thaw
            await asyncio.sleep(1)
        if self._state.pool_fault:
            raise ProgramError("Read-only file system")

    def _read(self, directory: str) -> _Files:
        """Return the writes of each directory below this one, by its relative path."""
        prefix = f"{directory}/"
        items = self._state.directories.items()
        return {
            path.removeprefix(prefix): writes for path, writes in items if path.startswith(prefix)
        }

    async def _write(self, directory: str, files: _Files) -> None:
        """Write the files below a directory. A crash may leave a part of them, under another name."""
        await self._check_writable()
        (await self._work())[f"{directory}{PARTIAL_SUFFIX}/part"] = ()
        directories = await self._work(0.2)
        directories.pop(f"{directory}{PARTIAL_SUFFIX}/part", None)
        if self._state.is_full:
            raise ProgramError("No space left on device")
        directories |= {f"{directory}/{path}": writes for path, writes in files.items()}

    async def list_names(self, directory: str) -> Sequence[str]:
        """See `Pool`."""
        return sorted({path.partition("/")[0] for path in self._read(directory)})

    async def create_tree(self, tree: str) -> None:
        """See `Pool`."""
        del tree
        await self._work()

    async def clone(self, snapshot: str, tree: str, volumes: Sequence[str]) -> None:
        """See `Pool`."""
        files = self._read(f"{snapshot}/{SUBVOLUME}")
        await self._write(
            tree,
            {path: writes for path, writes in files.items() if path.partition("/")[0] in volumes},
        )

    async def add_volume(self, path: str, volume_id: str) -> None:
        """See `Pool`."""
        if path not in (directories := await self._work()):
            directories |= {path: (), f"{path.rpartition('/')[0]}/{volume_id}": ()}

    async def set_volume_id(self, path: str, volume_id: str) -> None:
        """See `Pool`."""
        directories = await self._work()
        place = path.rpartition("/")[0]
        for name in filter(VOLUME_ID.fullmatch, self._read(place)):
            directories[f"{place}/{volume_id}"] = directories.pop(f"{place}/{name}")

    async def mount(self, path: str) -> None:
        """See `Pool`.  It is always mounted."""

    async def reclaim(self, path: str) -> None:
        """See `Pool`.  Space is free at once."""

    async def pass_owner(self, mountpoint: str) -> None:
        """See `Pool`.  Nothing has an owner."""

    async def link(self, mountpoint: str, path: str) -> None:
        """See `Pool`."""
        del (await self._work())[mountpoint]
        self._state.links[mountpoint] = path

    async def take_snapshot(self, tree: str, snapshot: str) -> None:
        """See `Pool`."""
        files = self._read(tree).items()
        await self._write(snapshot, {f"{SUBVOLUME}/{path}": writes for path, writes in files})

    async def has_changed(self, tree: str, snapshot: str) -> bool:
        """See `Pool`.  A database writes to a disk that hangs."""
        is_hung = self._state.pool_fault == "hung"
        return is_hung or self._read(tree) != self._read(f"{snapshot}/{SUBVOLUME}")

    async def send(self, snapshot: str, parent: str, connection: Connection) -> None:
        """See `Pool`."""
        await self._work(self._state.copy_s)
        self._state.sent_snapshots.append(bool(parent))
        connection.send(msgspec.json.encode((parent, self._read(f"{snapshot}/{SUBVOLUME}"))))

    async def receive(
        self,
        snapshot: str,
        volumes: Sequence[str],
        connection: Connection,
        progress: Progress,
        *,
        reserve_bytes: int,
    ) -> None:
        """See `Pool`."""
        parent, files = msgspec.json.decode(await connection.receive(), type=tuple[str, _Files])
        files = {f"{SUBVOLUME}/{path}": writes for path, writes in files.items()}
        if parent and not self._read(parent):
            raise MissingParentError("cannot find parent subvolume")
        if any(make_volume_path(SUBVOLUME, name) not in files for name in volumes):
            raise ProgramError("the snapshot lacks a volume")
        writes = [write for content in files.values() for write in content]
        if _count_used(self._state, writes) + reserve_bytes > self._state.pool_bytes:
            raise PoolFullError("btrfs failed: too little is free in the pool: make room")
        await self._write(snapshot, files | {f"{RECEIVED}/{name}": () for name in volumes})
        progress(sum(map(len, files.values())))

    async def delete(self, path: str) -> None:
        """See `Pool`."""
        directories = await self._work()
        for rest in self._read(path):
            del directories[f"{path}/{rest}"]
            self._state.marked.discard(f"{path}/{rest}")

    async def delete_if_unused(self, tree: str) -> None:
        """See `Pool`."""
        if not any(path.endswith("/_data") for path in self._read(tree)):
            await self.delete(tree)
