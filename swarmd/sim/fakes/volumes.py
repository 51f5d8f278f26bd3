"""The simulated VolumeFiles and Archive ports.

A volume's content is the list of the writes that it has received. A copy takes time and arrives in
parts, so an interrupted copy leaves only some of the writes. A write takes one byte, unless it
names its size.
"""

import asyncio
import contextlib
import hashlib
import itertools
import re
from collections.abc import (
    AsyncGenerator,
    AsyncIterator,
    Awaitable,
    Callable,
    Iterable,
    Mapping,
    Sequence,
)

import msgspec

from swarmd.errors import (
    DamagedRepositoryError,
    NotInBackupError,
    ProgramError,
    UnreadableSnapshotError,
)
from swarmd.model.storage.folders import STORE_SUFFIX
from swarmd.ports import Connection, Timestamp
from swarmd.ports.volumes import Command, Content, FolderKind, Progress, Repository, Snapshot
from swarmd.sim.fakes.engine_state import EngineState, volume_path
from swarmd.sim.fakes.trees import open_tree, unpack_files

_STAGED = ".swarmd-incoming/"
#: Where each simulated host has mounted a network file system.
SHARED_MOUNT = "/nfs"
_DUMP = "dump"
_CHUNK_BYTES = 256 << 10
_PROBE_S = 0.1
_SIZE = re.compile(r" \(([0-9]+) bytes\)$")


def make_large_write(text: str, size_bytes: int) -> str:
    """Return a write that takes `size_bytes` of room, wherever it is copied to."""
    return f"{text} ({size_bytes} bytes)"


def measure(writes: Iterable[str]) -> int:
    """The room that these writes take."""
    return sum(int(size[1]) if (size := _SIZE.search(write)) else 1 for write in writes)


class Storage:
    """The repositories that all hosts reach."""

    def __init__(self) -> None:
        self.is_reachable = True
        self.passwords: dict[str, str] = {}
        #: by location, oldest first
        self.snapshots: dict[str, list[Snapshot]] = {}
        #: the ids of damaged snapshots
        self.unreadable: set[str] = set()
        #: the locations and parts of repositories with damaged data
        self.damaged_parts: set[tuple[str, int]] = set()
        #: The content of each snapshot, by its id and then by the volume's name or `_DUMP`.
        self.contents: dict[str, dict[str, tuple[str, ...] | bytes]] = {}
        #: The counter from which the ids of snapshots are made.
        self.numbers = itertools.count()
        #: the ids of the keys that cannot write to a bucket
        self.read_only_keys: set[str] = set()
        self._issued_keys: list[Mapping[str, str]] = []
        #: The keys that open a bucket. Until the first revocation this is None, and all keys do.
        self._valid_keys: list[Mapping[str, str]] | None = None

    def issue_keys(self) -> dict[str, str]:
        """Return new keys for all buckets, as variables.  The earlier ones stay valid."""
        number = len(self._issued_keys) + 1
        keys = {"AWS_ACCESS_KEY_ID": f"key-{number}", "AWS_SECRET_ACCESS_KEY": f"secret-{number}"}
        self._issued_keys.append(keys)
        if self._valid_keys is not None:
            self._valid_keys.append(keys)
        return dict(keys)

    def revoke_keys(self, *, keep: Mapping[str, str] | None = None) -> None:
        """Refuse all keys but `keep` and those that are issued later."""
        self._valid_keys = [keep] if keep else []

    def check_access(self, repository: Repository, *, writes: bool = False) -> None:
        """Raise ProgramError, in restic's words, unless the storage serves these credentials."""
        if not self.is_reachable:
            raise ProgramError(f"{repository.location} cannot be reached")
        if not repository.location.startswith("s3:"):
            return
        given = repository.environment
        if self._valid_keys is not None and not any(
            keys.items() <= given.items() for keys in self._valid_keys
        ):
            cause = "Stat: The Access Key Id you provided does not exist in our records."
        elif writes and given.get("AWS_ACCESS_KEY_ID") in self.read_only_keys:
            cause = "client.PutObject: Access Denied."
        else:
            return
        raise ProgramError(f"{repository.location} cannot be reached ({cause})")


class Programs:
    """The base of the ports that stand for external programs."""

    def __init__(self, state: EngineState, is_alive: Callable[[], bool]) -> None:
        self._state = state
        self._is_alive = is_alive

    async def _work(self, most_s: float = 0.02) -> dict[str, tuple[str, ...]]:
        """Sleep for a random time, as if a program worked, and return the host's directories."""
        await asyncio.sleep(self._state.chance.uniform(0.001, most_s))
        if not self._is_alive():
            raise asyncio.CancelledError
        return self._state.directories

    async def _fill(self, path: str, writes: Sequence[str], progress: Progress) -> None:
        for count in (len(writes) // 2, len(writes)):
            directories = await self._work(self._state.copy_s)
            if path not in directories or self._state.is_full:
                raise ProgramError(
                    "No space left on device" if self._state.is_full else "No such file"
                )
            directories[path] = tuple(writes[:count])
            progress(count)


class SimVolumeFiles(Programs):
    """See `ports.volumes.VolumeFiles`."""

    def check_programs(self) -> None:
        """See `VolumeFiles`."""

    async def has_files(self, path: str) -> bool | None:
        """See `VolumeFiles`."""
        writes = (await self._work()).get(path)
        return None if writes is None else bool(writes)

    async def is_marked(self, path: str) -> bool:
        """See `VolumeFiles`."""
        return path in self._state.marked

    async def mark(self, path: str) -> None:
        """See `VolumeFiles`."""
        self._state.marked.add(path)

    async def unmark(self, path: str) -> None:
        """See `VolumeFiles`."""
        self._state.marked.discard(path)

    async def can_stamp(self, mountpoint: str) -> bool:
        """See `VolumeFiles`."""
        del mountpoint
        return True

    async def read_stamp(self, mountpoint: str) -> bytes | None:
        """See `VolumeFiles`."""
        return self._state.stamps.get(mountpoint)

    async def write_stamp(self, mountpoint: str, data: bytes) -> None:
        """See `VolumeFiles`."""
        if not self._is_alive():
            raise asyncio.CancelledError
        self._state.stamps[mountpoint] = data

    async def list_stamps(self, engine_root: str) -> Mapping[str, bytes | None] | None:
        """See `VolumeFiles`."""
        del engine_root
        return {name: self._state.stamps.get(volume_path(name)) for name in self._state.volumes}

    async def size(self, path: str) -> int:
        """See `VolumeFiles`."""
        return measure((await self._work()).get(path, ()))

    async def sync(self, path: str) -> None:
        """See `VolumeFiles`."""
        del path
        await self._work()

    async def send(self, path: str, connection: Connection) -> None:
        """See `VolumeFiles`."""
        connection.send(msgspec.json.encode((await self._work(self._state.copy_s)).get(path)))
        await connection.receive()

    async def receive(
        self, path: str, connection: Connection, progress: Progress, *, live_since: Timestamp | None
    ) -> None:
        """See `VolumeFiles`."""
        del live_since
        if (writes := msgspec.json.decode(await connection.receive())) is None:
            raise ProgramError("the sender's directory is gone")
        await self._fill(path, writes, progress)

    async def resolve(self, source: str) -> str:
        """See `VolumeFiles`.  There are no links."""
        return source if source in await self._work() else ""

    async def copy(
        self, source: str, path: str, progress: Progress, *, is_live: bool, file_name: str = ""
    ) -> None:
        """See `VolumeFiles`."""
        del is_live, file_name
        await self._fill(path, (await self._work())[source], progress)

    async def pack(
        self, path: str, write: Callable[[bytes], Awaitable[None]], *, is_live: bool
    ) -> None:
        """See `VolumeFiles`.  Each write is one chunk."""
        del is_live
        for entry in (await self._work(self._state.copy_s)).get(path, ()):
            await write(entry.encode())

    async def unpack(self, path: str, chunks: AsyncIterator[bytes]) -> None:
        """See `VolumeFiles`."""
        if STORE_SUFFIX in path:
            archive = b"".join([chunk async for chunk in chunks])
            await self._fill(path, unpack_files(archive), lambda _: None)
            return
        writes = []
        async for chunk in chunks:
            writes.append(chunk.decode(errors="replace"))
            await self._fill(path, writes, lambda _: None)

    async def edit[T](self, paths: Sequence[str], work: Callable[..., T]) -> T:
        """See `VolumeFiles`."""
        await self._work()
        return work(*(open_tree(self._state, path) for path in paths))

    async def rename(self, renames: Sequence[tuple[str, str]]) -> None:
        """See `VolumeFiles`.  The process may die between two of them."""
        for old, new in renames:
            directories = await self._work(0.2)
            assert not directories.get(new), new
            if old in self._state.links:
                directories.pop(new, None)
                self._state.links[new] = self._state.links.pop(old)
            else:
                directories[new] = directories.pop(old)

    async def find_newer(self, source: str, since: Timestamp) -> str:
        """See `VolumeFiles`.  Writes have no times."""
        del source, since
        return ""

    async def was_written(self, path: str, since: Timestamp) -> bool:
        """See `VolumeFiles`.  Writes have no times, so each one counts.  It takes no time."""
        del since
        return bool(self._state.directories.get(path))

    async def create_staged(self, root: str, name: str) -> None:
        """See `VolumeFiles`."""
        (await self._work())[f"{root}{_STAGED}{name}"] = ()

    def open_staged(self, root: str, name: str) -> contextlib.AbstractContextManager[str]:
        """See `VolumeFiles`."""
        return contextlib.nullcontext(f"{root}{_STAGED}{name}")

    async def install_staged(
        self, root: str, name: str, path: str, suffix: str, file_name: str
    ) -> str:
        """See `VolumeFiles`."""
        del file_name
        kept = path + suffix if await self.has_files(path) else ""
        if kept:
            await self.rename([(path, kept)])
        await self.rename([(f"{root}{_STAGED}{name}", path)])
        return kept

    async def discard_staged(self, root: str) -> None:
        """See `VolumeFiles`."""
        directories = await self._work()
        for path in [path for path in directories if path.startswith(root + _STAGED)]:
            del directories[path]

    async def inspect_folder(self, path: str) -> FolderKind:
        """See `VolumeFiles`.  A folder is shared if it is below `SHARED_MOUNT`."""
        writes = (await self._work()).get(path)
        if path.startswith(f"{SHARED_MOUNT}/"):
            return FolderKind.SHARED
        if writes is None:
            return FolderKind.MISSING
        return FolderKind.FILLED if writes else FolderKind.EMPTY

    async def fingerprint_folder(self, path: str) -> str:
        """See `VolumeFiles`."""
        return hashlib.sha256(msgspec.json.encode((await self._work()).get(path))).hexdigest()

    def open_folder(self, path: str) -> contextlib.AbstractContextManager[str]:
        """See `VolumeFiles`."""
        return contextlib.nullcontext(path)

    async def stage_folder(self, root: str, name: str) -> None:
        """See `VolumeFiles`."""
        await self.create_staged(root, f"{name}/_data")

    def open_staged_folder(self, root: str, name: str) -> contextlib.AbstractContextManager[str]:
        """See `VolumeFiles`."""
        place = f"{root}{_STAGED}{name}"
        if self._state.directories.keys().isdisjoint((f"{place}/_data", f"{place}/switched")):
            raise FileNotFoundError(place)
        return contextlib.nullcontext(f"{place}/_data")

    async def can_fill_staged(self, root: str, written: Sequence[str]) -> bool:
        """See `VolumeFiles`.  There are no links."""
        del root, written
        return True

    async def switch_folder(self, root: str, name: str, suffix: str) -> str:
        """See `VolumeFiles`."""
        directories = await self._work()
        if (marker := f"{root}{_STAGED}{name}/switched") not in directories:
            await self.install_staged(root, f"{name}/_data", root, suffix, "")
            directories[marker] = ()
        return root + suffix if root + suffix in directories else ""


class SimArchive(Programs):
    """See `ports.volumes.Archive`.  A dump is the content of the container's first volume."""

    def __init__(self, state: EngineState, is_alive: Callable[[], bool], storage: Storage) -> None:
        super().__init__(state, is_alive)
        self._storage = storage

    async def _open_repository(
        self, repository: Repository, *, creates: bool = False
    ) -> list[Snapshot]:
        await self._work(0.3)
        storage = self._storage
        password = repository.environment["RESTIC_PASSWORD"]
        storage.check_access(repository)
        if creates:
            storage.passwords.setdefault(repository.location, password)
        if storage.passwords.get(repository.location) != password:
            raise ProgramError(f"the password does not open {repository.location}")
        return storage.snapshots.setdefault(repository.location, [])

    async def open(self, repository: Repository, *, creates: bool) -> None:
        """See `Archive`."""
        await self._open_repository(repository, creates=creates)
        self._storage.check_access(repository, writes=True)

    async def probe(self, repository: Repository, *, tries_password: bool) -> None:
        """See `Archive`. It takes a fixed time, so that it draws no random number."""
        await asyncio.sleep(_PROBE_S)
        if not self._is_alive():
            raise asyncio.CancelledError
        self._storage.check_access(repository)
        password = self._storage.passwords.get(repository.location)
        if password is None:
            raise ProgramError(f"there is no repository at {repository.location}")
        if tries_password and password != repository.environment["RESTIC_PASSWORD"]:
            raise ProgramError(f"the password does not open {repository.location}")

    async def snapshots(
        self, repository: Repository, *, skips_unreadable: bool = False
    ) -> Sequence[Snapshot]:
        """See `Archive`."""
        if self._storage.is_reachable and repository.location not in self._storage.passwords:
            self._storage.check_access(repository)
            return []
        listed = await self._open_repository(repository)
        readable = [snapshot for snapshot in listed if snapshot.id not in self._storage.unreadable]
        if len(readable) < len(listed) and not skips_unreadable:
            raise UnreadableSnapshotError(f"a snapshot in {repository.location} cannot be read")
        return readable

    def _find_volume_of(self, command: Command) -> str:
        container = self._state.containers.get(command.container_id)
        if container is None or container.status != "running":
            raise ProgramError(f"{command.argv[0]} exited with 137")
        return self._state.locate(self._state.volumes_of(container.id)[0])

    async def save(
        self,
        repository: Repository,
        content: Content,
        progress: Progress,
        *,
        host: str,
        tags: Sequence[str],
        folders: Mapping[str, str] | None = None,
    ) -> Snapshot:
        """See `Archive`."""
        listed = await self._open_repository(repository)
        directories = await self._work(self._state.copy_s)
        saved: dict[str, tuple[str, ...] | bytes]
        if isinstance(content, tuple):
            saved = {path.split("/")[-2]: directories[path] for path in content}
            saved |= {name: directories[path] for name, path in (folders or {}).items()}
        elif isinstance(content, AsyncIterator):
            saved = {_DUMP: b"".join([chunk async for chunk in content])}
        elif isinstance(content, bytes):
            saved = {_DUMP: content}
        else:
            saved = {_DUMP: directories[self._find_volume_of(content)]}
        identity = hashlib.sha256(str(next(self._storage.numbers)).encode()).hexdigest()
        size = sum(
            len(part) if isinstance(part, bytes) else measure(part) for part in saved.values()
        )
        now = self._state.clock.wall()
        self._storage.contents[identity] = saved
        volumes = tuple(saved) if isinstance(content, tuple) else ()
        listed.append(
            Snapshot(
                id=identity, at=now, host=host, tags=tuple(tags), size_bytes=size, volumes=volumes
            )
        )
        progress(size)
        return listed[-1]

    async def _read_writes(
        self, repository: Repository, snapshot_id: str, name: str
    ) -> tuple[str, ...]:
        await self._open_repository(repository)
        found = self._storage.contents[snapshot_id].get(name)
        if not isinstance(found, tuple):
            raise NotInBackupError(f"the backup has no volume {name}")
        return found

    async def restore(
        self, repository: Repository, snapshot_id: str, volume: str, path: str, progress: Progress
    ) -> None:
        """See `Archive`."""
        try:
            writes = await self._read_writes(repository, snapshot_id, volume)
        except NotInBackupError:
            self._state.directories.pop(path, None)
            raise
        await self._fill(path, writes, progress)

    async def load(self, repository: Repository, snapshot_id: str, into: Command | None) -> None:
        """See `Archive`."""
        if into is None:
            await self._open_repository(repository)
            if not self._storage.contents[snapshot_id]:
                raise ProgramError(f"snapshot {snapshot_id[:8]} is damaged")
            return
        writes = await self._read_writes(repository, snapshot_id, _DUMP)
        await self._fill(self._find_volume_of(into), writes, lambda _: None)
        self._find_volume_of(into)

    async def read(self, repository: Repository, snapshot_id: str) -> bytes:
        """See `Archive`."""
        await self._open_repository(repository)
        found = self._storage.contents[snapshot_id][_DUMP]
        assert isinstance(found, bytes)
        return found

    async def stream(self, repository: Repository, snapshot_id: str) -> AsyncGenerator[bytes]:
        """See `Archive`."""
        data = await self.read(repository, snapshot_id)
        for start in range(0, len(data), _CHUNK_BYTES):
            await self._work(self._state.copy_s)
            yield data[start : start + _CHUNK_BYTES]

    async def check(self, repository: Repository, part: int, parts: int) -> None:
        """See `Archive`."""
        del parts
        if (repository.location, part) in self._storage.damaged_parts:
            raise DamagedRepositoryError(f"a part of {repository.location} cannot be read")

    async def prune(
        self, repository: Repository, host: str, keep: Mapping[str, int], tag: str = ""
    ) -> None:
        """See `Archive`.  A simulation is too short for any snapshot to expire."""
        del host, keep, tag
        await self._open_repository(repository)

    async def delete(self, repository: Repository, snapshot_ids: Sequence[str]) -> None:
        """See `Archive`."""
        listed = await self._open_repository(repository)
        listed[:] = [snapshot for snapshot in listed if snapshot.id not in snapshot_ids]
