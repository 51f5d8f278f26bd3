"""Implements the `Pool` interface with the `btrfs` command.

A *pool* is the btrfs file system in which a node keeps mirrored volumes.  It lies on a device, in a
file, or on the engine's own btrfs disk.  A *tree* is the subvolume with all volumes of one replica.
The engine reaches such a volume through a symbolic link.  A snapshot or clone is built under a
*partial* name, and renamed once it is complete.
"""

import asyncio
import contextlib
import ctypes
import fcntl
import os
import re
import shutil
import sys
import time
import uuid
from collections.abc import Sequence
from pathlib import Path

import msgspec

from swarmd.errors import PoolFullError, ProgramError
from swarmd.lib.decoding import UNREADABLE
from swarmd.lib.golang import size_text
from swarmd.linux import programs
from swarmd.linux.confinement import OldKernel
from swarmd.linux.peer_socket import run_connected
from swarmd.linux.storage._scrub_speed import find_limit_options, limit_scrub_speed
from swarmd.linux.storage.exchange import exchange_paths
from swarmd.model.storage.pool import (
    PARTIAL_SUFFIX,
    POOL_NAME,
    RECEIVED,
    SUBVOLUME,
    UNMOUNTED_MARK,
    VOLUME_ID,
    resolve_link,
)
from swarmd.ports import Connection, Volume
from swarmd.ports.meters import DiskSpace
from swarmd.ports.pool import MissingParentError, PoolFile, PoolInfo, Scrub
from swarmd.ports.volumes import Progress

NO_PROGRAM = "btrfs is not installed: install the package btrfs-progs"
#: The file system label of a pool that grows automatically.  It is set when the pool is created.
GROWING_LABEL = "swarmd-growing"
_BTRFS_MAGIC = 0x9123683E
#: The root directory of every subvolume has this inode number.
_SUBVOLUME_INODE = 256
#: The mode of the engine's directory of volumes, which a remapped user must be able to traverse.
_DIRECTORY_MODE = 0o701
#: Before 6.10.1, `btrfs receive` finds no source of a clone in a snapshot that its own host has sent.
_MISSING_PARENT = re.compile("cannot find parent|did not find source subvol")
_DISK_FAULT = re.compile("Read-only file system|Input/output error")
_PROBE_FILE = ".probe"
_SCRUB_FILE = ".scrub"
#: The exit status of a scrub that has found uncorrectable errors.
_SCRUB_DAMAGE_STATUS = 3
#: BTRFS_IOC_GET_SUBVOL_INFO, and some fields of its `btrfs_ioctl_get_subvol_info_args`.
_GET_SUBVOL_INFO = 0x81F8943C
_SUBVOL_INFO_BYTES = 504
_UUID = slice(296, 312)
_PARENT_UUID = slice(312, 328)
_CTRANSID = slice(344, 352)
_GENERATION = slice(280, 288)
_OTRANSID = slice(352, 360)
#: BTRFS_IOC_FS_INFO, and the file system's id in its answer.
_GET_FS_INFO = 0x8400941F
_FS_INFO_BYTES = 1024
_FSID = slice(16, 32)
#: FS_IOC_GETFSLABEL
_GET_LABEL = 0x81009431
_LABEL_BYTES = 256
_LOOP_SET_DIRECT_IO = 0x4C08

_libc = ctypes.CDLL(None, use_errno=True)


def is_btrfs(path: Path) -> bool:
    """Whether the path lies in a btrfs file system.  Raises OSError."""
    fields = (ctypes.c_ulong * 32)()  # `struct statfs` begins with the type
    if _libc.statfs(bytes(path), fields):
        raise _make_os_error(path)
    return bool(fields[0] & 0xFFFFFFFF == _BTRFS_MAGIC)


def locate_file(engine_root: Path) -> Path:
    """Return the path of the file that backs a pool without a device."""
    return engine_root / f"{POOL_NAME}.img"


def locate_growth_note(engine_root: Path) -> Path:
    """Return the path of the note that holds the target size in bytes while the pool grows."""
    return engine_root / f"{POOL_NAME}.growth"


def allocate(file: Path, size_bytes: int, start: int = 0) -> None:
    """Reserve the file's blocks from `start` up to `size_bytes`.

    This avoids `posix_fallocate`, which may fall back to writes that would damage the pool.
    """
    offset = ctypes.c_int64(start)
    length = ctypes.c_int64(size_bytes - start)
    with file.open("r+b") as opened:
        if _libc.fallocate64(opened.fileno(), 0, offset, length):
            raise _make_os_error(file)
        os.fsync(opened.fileno())


def follow_link(volume: Volume) -> Volume:
    """Return the volume with the path of its files in the pool, if it links there."""
    if volume.driver == "local" and not volume.options:  # Access to any other volume may hang.
        with contextlib.suppress(OSError):
            if path := resolve_link(volume.path, str(Path(volume.path).readlink())):
                return msgspec.structs.replace(volume, path=path, link=volume.path)
    return volume


def inspect_pool(engine_root: Path) -> PoolInfo | None:
    """See `Pool.inspect`."""
    path = engine_root / POOL_NAME
    has_pool_directory = path.is_dir()
    place = path if has_pool_directory else engine_root
    if not _is_usable(place):
        problem = f"its pool is not mounted: run `mount {path}` there"
        return PoolInfo(path=str(path), problem=problem) if has_pool_directory else None
    try:
        programs.find("btrfs")
    except ProgramError:
        return PoolInfo(path=str(path), problem=NO_PROGRAM) if has_pool_directory else None
    is_separate = path.is_mount()
    # The file is inspected before the space is measured.  A growth that runs meanwhile then shows
    # either as unfinished, or as added space.
    file = _inspect_file(engine_root) if is_separate else None
    space = _measure(place)
    if file and file.grows:
        used = min(space.used_bytes + _count_unwritten(path), space.total_bytes)
        space = DiskSpace(used_bytes=used, total_bytes=space.total_bytes)
    return PoolInfo(path=str(path), is_separate=is_separate, space=space, file=file)


def _measure(path: Path) -> DiskSpace:
    usage = shutil.disk_usage(path)
    return DiskSpace(used_bytes=usage.used, total_bytes=usage.used + usage.free)


def _count_unwritten(pool: Path) -> int:
    """Return the bytes of writes that are still in memory, which `statfs` counts as free."""
    try:
        return int((_locate_in_sysfs(pool) / "allocation/data/bytes_may_use").read_text())
    except OSError:  # Without /sys, they count only once they are on the disk.
        return 0


def _inspect_file(engine_root: Path) -> PoolFile | None:
    try:
        size = locate_file(engine_root).stat().st_size
    except FileNotFoundError:
        return None
    try:
        growth_note = locate_growth_note(engine_root).read_bytes()
    except FileNotFoundError:
        unfinished_bytes = 0
    else:
        # A crash may leave the note empty.
        target_bytes = int(growth_note) if growth_note.isdigit() else 0
        unfinished_bytes = max(target_bytes, size)
    label = _read_ioctl(engine_root / POOL_NAME, _GET_LABEL, _LABEL_BYTES).partition(b"\0")[0]
    return PoolFile(
        size_bytes=size,
        grows=label == GROWING_LABEL.encode(),
        unfinished_bytes=unfinished_bytes,
        disk=_measure(engine_root),
    )


def _differs(tree: Path, snapshot: Path) -> bool:
    """Whether the tree may have changed since the snapshot was taken.

    A snapshot records its origin's id, and the last transaction that had changed the origin.
    Writes that btrfs replays from its log after a crash show only in the tree's generation.
    """
    tree_info = _read_ioctl(tree, _GET_SUBVOL_INFO, _SUBVOL_INFO_BYTES)
    snapshot_info = _read_ioctl(snapshot, _GET_SUBVOL_INFO, _SUBVOL_INFO_BYTES)
    tree_generation = int.from_bytes(tree_info[_GENERATION], sys.byteorder)
    snapshot_generation = int.from_bytes(snapshot_info[_OTRANSID], sys.byteorder)
    has_other_origin = snapshot_info[_PARENT_UUID] != tree_info[_UUID]
    has_other_transaction = snapshot_info[_CTRANSID] != tree_info[_CTRANSID]
    return has_other_origin or has_other_transaction or tree_generation > snapshot_generation


def _read_ioctl(directory: Path, request: int, size: int) -> bytes:
    descriptor = os.open(directory, os.O_RDONLY | os.O_DIRECTORY)
    try:
        return fcntl.ioctl(descriptor, request, bytes(size))
    finally:
        os.close(descriptor)


def _locate_in_sysfs(directory: Path) -> Path:
    fsid = uuid.UUID(bytes=_read_ioctl(directory, _GET_FS_INFO, _FS_INFO_BYTES)[_FSID])
    return Path(f"/sys/fs/btrfs/{fsid}")


def _list_devices(btrfs: Path) -> list[Path]:
    """Return the directories in /sys of the file system's block devices."""
    return list(_locate_in_sysfs(btrfs).glob("devices/*"))


def bypass_page_cache(pool: Path) -> None:
    """Make the pool's loop device write directly to its file.  No mount option can ask for that.

    Commits get faster, and nothing is cached twice.  A disk that cannot do it works as before.
    """
    with contextlib.suppress(OSError):
        for device in _list_devices(pool):
            if (device / "loop/dio").read_text().strip() == "0":
                with Path("/dev", device.name).open("rb", buffering=0) as opened:
                    fcntl.ioctl(opened, _LOOP_SET_DIRECT_IO, 1)


def _count_disk_writes(pool: Path) -> int:
    """Return how many writes the disk under the pool has completed.

    For a pool in a file this is the disk below that file, because a loop device completes nothing
    during a flush.
    """
    place = pool.parent if locate_file(pool.parent).exists() else pool
    if is_btrfs(place):
        files = [device / "stat" for device in _list_devices(place)]
    else:
        device = place.stat().st_dev
        files = [Path(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}/stat")]
    # Column 4 counts the completed writes.
    return sum(int(file.read_text().split()[4]) for file in files)


def _is_usable(place: Path) -> bool:
    return place.is_dir() and is_btrfs(place) and not (place / UNMOUNTED_MARK).exists()


def _inspect_and_refill(engine_root: Path) -> PoolInfo | None:
    """Inspect the pool, and reserve its file's blocks again if the file has become sparse.

    `fstrim` makes the file sparse, and before util-linux 2.38 no mount option prevents that.
    """
    info = inspect_pool(engine_root)
    file = locate_file(engine_root)
    if info and not info.problem and file.exists():
        bypass_page_cache(Path(info.path))
        status = file.stat()
        try:
            if status.st_blocks * 512 < status.st_size:
                allocate(file, status.st_size)
        except OSError as error:
            problem = (
                f"the space of {file} is no longer reserved ({error.strerror}): make room beside it"
            )
            return msgspec.structs.replace(info, problem=problem)
    return info


class BtrfsPool:
    """See `ports.pool.Pool`."""

    async def inspect(self, engine_root: str) -> PoolInfo | None:
        """See `Pool`."""
        return await asyncio.to_thread(_inspect_and_refill, Path(engine_root))

    async def probe(self, path: str, *, should_write: bool) -> str:
        """See `Pool`.  It uses a process, because a call to a frozen file system cannot be ended."""
        if not await asyncio.to_thread(_is_usable, Path(path)):
            return ""  # Containers may still write to a pool that was unmounted here.
        # Removing what is absent fails on a read-only file system, and blocks on a frozen one.
        argv = ["rmdir", f"{path}/{_PROBE_FILE}.absent"]
        if should_write:
            argv = ["dd", "if=/dev/urandom", f"of={path}/{_PROBE_FILE}", "count=8", "conv=fsync"]
        ended = await programs.run(argv, environment={"LC_ALL": "C"})
        fault = _DISK_FAULT.search(" ".join(ended.errors))
        return fault[0] if fault else ""

    async def count_disk_writes(self, path: str) -> int:
        """See `Pool`."""
        try:
            return await asyncio.to_thread(_count_disk_writes, Path(path))
        except OSError:  # No disk is known for a file on ZFS or NFS, for example.
            return 0

    async def scrub(self, path: str) -> Scrub:
        """See `Pool`.  `-f` ignores the status file of a scrub that a crash has ended."""
        options = ("-B", "-f", "-c3", *await find_limit_options())
        with limit_scrub_speed(await asyncio.to_thread(_locate_in_sysfs, Path(path))):
            ended = await programs.run(("btrfs", "scrub", "start", *options, path))
        if ended.status != _SCRUB_DAMAGE_STATUS:
            _check(ended)
        outcome = Scrub(at=time.time_ns(), has_found_damage=ended.status == _SCRUB_DAMAGE_STATUS)
        with contextlib.suppress(OSError):  # A full or read-only pool is reported elsewhere.
            await asyncio.to_thread(
                Path(path, _SCRUB_FILE).write_bytes, msgspec.json.encode(outcome)
            )
        return outcome

    async def read_scrub(self, path: str) -> Scrub:
        """See `Pool`.  A record that cannot be read counts as none, so the pool is scrubbed."""
        try:
            data = await asyncio.to_thread(Path(path, _SCRUB_FILE).read_bytes)
            return msgspec.json.decode(data, type=Scrub)
        except (OSError, *UNREADABLE):
            return Scrub()

    async def mount(self, path: str) -> None:
        """See `Pool`."""
        if not await asyncio.to_thread(_is_usable, Path(path)):
            _check(await programs.run(("mount", "--target", path)), "mount")

    async def reclaim(self, path: str) -> None:
        """See `Pool`."""
        for kind in ("filesystem", "subvolume", "filesystem"):
            await _btrfs(kind, "sync", path)

    async def list_names(self, directory: str) -> Sequence[str]:
        """See `Pool`."""
        return [path.name for path in await asyncio.to_thread(_list_entries, Path(directory))]

    async def create_tree(self, tree: str) -> None:
        """See `Pool`."""
        await _create_subvolume(Path(tree))

    async def clone(self, snapshot: str, tree: str, volumes: Sequence[str]) -> None:
        """See `Pool`.  Anything but the volumes is deleted, because another node has made it."""
        partial = Path(tree + PARTIAL_SUFFIX)
        await self.delete(str(partial))
        await asyncio.to_thread(_make_directories, partial.parent)
        await _btrfs("subvolume", "snapshot", Path(snapshot, SUBVOLUME), partial)
        for path in await asyncio.to_thread(_list_strays, partial, volumes):
            await self.delete(str(path))
        await asyncio.to_thread(partial.rename, tree)
        await _btrfs("filesystem", "sync", tree)

    async def add_volume(self, path: str, volume_id: str) -> None:
        """See `Pool`."""
        if await asyncio.to_thread(_add_volume, Path(path), volume_id):
            await _btrfs("filesystem", "sync", path)

    async def set_volume_id(self, path: str, volume_id: str) -> None:
        """See `Pool`."""
        await asyncio.to_thread(_set_volume_id, Path(path), volume_id)

    async def link(self, mountpoint: str, path: str) -> None:
        """See `Pool`."""
        former = Path(mountpoint).with_name("swarmd-replaced")
        await self.delete(str(former))
        # This is not awaited, so that a cancellation cannot overtake it.
        _exchange_for_link(Path(mountpoint), Path(path), former)
        await asyncio.to_thread(_sync_directory, former.parent)
        await self.delete(str(former))

    async def pass_owner(self, mountpoint: str) -> None:
        """See `Pool`."""
        status = await asyncio.to_thread(os.lstat, mountpoint)
        if status.st_uid or status.st_gid:
            os.chown(mountpoint, status.st_uid, status.st_gid)
            os.lchown(mountpoint, 0, 0)

    async def take_snapshot(self, tree: str, snapshot: str) -> None:
        """See `Pool`."""
        if nested := await _btrfs("subvolume", "list", "-o", tree):
            raise ProgramError(
                f"a snapshot would leave out the subvolume {nested[0].partition(' path ')[2]}: "
                "make it a plain directory"
            )
        partial = await self._create_partial(snapshot)
        await _btrfs("subvolume", "snapshot", "-r", tree, partial / SUBVOLUME)
        await asyncio.to_thread(partial.rename, snapshot)
        await asyncio.to_thread(_sync_directory, partial.parent)

    async def has_changed(self, tree: str, snapshot: str) -> bool:
        """See `Pool`.  Writes that are still in memory count only after a flush."""
        tree_path = Path(tree)
        snapshot_path = Path(snapshot) / SUBVOLUME
        if await asyncio.to_thread(_differs, tree_path, snapshot_path):
            return True
        ended = await programs.run(("sync", "--file-system", tree))
        return bool(ended.status) or await asyncio.to_thread(_differs, tree_path, snapshot_path)

    async def _create_partial(self, snapshot: str) -> Path:
        partial = Path(snapshot + PARTIAL_SUFFIX)
        # `btrfs receive` finds a parent only below a mount of a subvolume.
        await _create_subvolume(partial.parent)
        await self.delete(str(partial))
        await asyncio.to_thread(partial.mkdir, 0o700)
        return partial

    async def send(self, snapshot: str, parent: str, connection: Connection) -> None:
        """See `Pool`."""
        options = ("-p", f"{parent}/{SUBVOLUME}") if parent else ()
        argv = ("btrfs", "send", "-q", *options, f"{snapshot}/{SUBVOLUME}")
        _check(await run_connected(connection, lambda end: programs.run(argv, stdout=end)))

    async def receive(
        self,
        snapshot: str,
        volumes: Sequence[str],
        connection: Connection,
        progress: Progress,
        *,
        reserve_bytes: int,
    ) -> None:
        """See `Pool`.  The stream is applied in a chroot, and can open no device that it makes."""
        partial = await self._create_partial(snapshot)
        is_full = False
        directory = str(partial.parent)
        # The reported free space shrinks only once a write has reached the disk.  So `check_room`
        # also subtracts the received bytes from the space that was free at the start.
        usage_before = shutil.disk_usage(directory)

        def check_room(done_bytes: int) -> None:
            nonlocal is_full
            progress(done_bytes)
            usage = shutil.disk_usage(directory)
            grown_bytes = usage.total - usage_before.total
            free = min(usage.free, usage_before.free + grown_bytes - done_bytes)
            is_full = free < reserve_bytes
            if is_full:
                raise ConnectionAbortedError  # A closed connection would still deliver its buffer.

        argv = ("btrfs", "receive", "--chroot", "-e", "-m", directory, str(partial))
        try:
            ended = await run_connected(
                connection,
                lambda descriptor: programs.run(
                    argv, stdin=descriptor, volumes=[directory], old_kernel=OldKernel.RUN
                ),
                check_room,
            )
            if is_full and ended.status:
                reason = f"less than {size_text(reserve_bytes)} are free in the pool: make room"
                raise PoolFullError(f"btrfs failed: {reason}")
            _check(ended)
            await _verify(partial, volumes)
            await asyncio.to_thread(_note_volumes, partial / RECEIVED, volumes)
            # Any commit would make the final name durable, but not the files' data.
            await _btrfs("filesystem", "sync", partial)
            await asyncio.to_thread(partial.rename, snapshot)
        except ProgramError, OSError:
            await self.delete(str(partial))
            raise
        await asyncio.to_thread(_sync_directory, partial.parent)

    async def delete(self, path: str) -> None:
        """See `Pool`."""
        for subvolume in await asyncio.to_thread(_list_subvolumes, Path(path)):
            await _btrfs("subvolume", "delete", subvolume)
        if await asyncio.to_thread(os.path.lexists, path):
            _check(await programs.run(("rm", "-rf", "--", path)), "rm")

    async def delete_if_unused(self, tree: str) -> None:
        """See `Pool`."""
        volume_dirs = await asyncio.to_thread(_list_entries, Path(tree))
        if not any(
            [await asyncio.to_thread((volume_dir / "_data").exists) for volume_dir in volume_dirs]
        ):
            await self.delete(tree)


async def _btrfs(*words: str | Path) -> list[str]:
    lines: list[bytes] = []
    _check(await programs.run(("btrfs", *map(str, words)), stdout=lines.append))
    return [line.decode(errors="replace") for line in lines]


def _check(ended: programs.Ended, name: str = "btrfs") -> None:
    if ended.status:
        errors = [line.removeprefix("ERROR: ") for line in ended.errors if "ERROR" in line]
        reason = next(iter(errors or ended.errors), f"it {ended.how}")
        error_type = MissingParentError if _MISSING_PARENT.search(reason) else ProgramError
        raise error_type(f"{name} failed: {reason}")


async def _create_subvolume(path: Path) -> None:
    if not await asyncio.to_thread(path.exists):
        await asyncio.to_thread(_make_directories, path.parent)
        await _btrfs("subvolume", "create", path)
    await asyncio.to_thread(path.chmod, _DIRECTORY_MODE)  # The umask must not affect the mode.


async def _verify(partial: Path, volumes: Sequence[str]) -> None:
    """Raise ProgramError unless a complete snapshot with these volumes was received.

    `btrfs receive` makes a subvolume read-only once its stream has ended.
    """
    subvolume = partial / SUBVOLUME
    is_alone = await asyncio.to_thread(_list_entries, partial) == [subvolume]
    if not (is_alone and _is_subvolume(subvolume)):
        raise ProgramError("the other node has sent no snapshot of a tree")
    if await _btrfs("property", "get", "-ts", subvolume, "ro") != ["ro=true"]:
        raise ProgramError("the transfer broke off")
    if missing := [name for name in volumes if not _has_volume(subvolume / name)]:
        raise ProgramError(f"the snapshot lacks volume {', '.join(missing)}")


def _note_volumes(directory: Path, volumes: Sequence[str]) -> None:
    directory.mkdir()
    for name in volumes:
        (directory / name).touch()


def _is_directory(path: Path) -> bool:
    return not path.is_symlink() and path.is_dir()


def _is_subvolume(path: Path) -> bool:
    return _is_directory(path) and path.lstat().st_ino == _SUBVOLUME_INODE and is_btrfs(path)


def _has_volume(volume_dir: Path) -> bool:
    return _is_directory(volume_dir) and _is_directory(volume_dir / "_data")


def _list_entries(directory: Path) -> list[Path]:
    return sorted(directory.iterdir()) if _is_directory(directory) else []


def _list_subvolumes(path: Path) -> list[Path]:
    """Return the subvolumes at the path and up to two levels below it, innermost first."""
    entries = _list_entries(path)
    below = [inner for entry in entries for inner in _list_entries(entry)]
    return list(filter(_is_subvolume, (*below, *entries, path)))


def _list_strays(tree: Path, volumes: Sequence[str]) -> list[Path]:
    """Return what a tree has besides these volumes, with their `_data` and their id files."""
    entries = _list_entries(tree)
    volume_dirs = [entry for entry in entries if entry.name in volumes and _has_volume(entry)]
    strays_in_tree = [entry for entry in entries if entry not in volume_dirs]
    strays_in_volumes = [
        path
        for volume_dir in volume_dirs
        for path in _list_entries(volume_dir)
        if path.name != "_data" and not VOLUME_ID.fullmatch(path.name)
    ]
    return strays_in_tree + strays_in_volumes


def _make_directories(directory: Path) -> None:
    """Create a top-level directory of the pool, and the pool's own if it is on the engine's disk."""
    pool = directory.parent
    if not _is_usable(pool if pool.exists() else directory.parents[1]):
        raise ProgramError(f"the pool is not mounted: run `mount {pool}`")
    for path in (pool, directory):
        path.mkdir(exist_ok=True)
        path.chmod(_DIRECTORY_MODE)


def _add_volume(path: Path, volume_id: str) -> bool:
    """Create a volume's directory, and return whether it is new.

    If the engine remaps users, the directory belongs to the remapped root.
    """
    if path.exists():
        return False
    # Such an engine names its root directory `UID.GID`.
    engine_root = path.parents[4]
    remapped = re.fullmatch(r"([0-9]+)\.([0-9]+)", engine_root.name)
    path.parent.mkdir(exist_ok=True)
    path.parent.chmod(_DIRECTORY_MODE)
    path.with_name(volume_id).touch()
    path.mkdir()
    path.chmod(0o755)
    if remapped:
        os.chown(path, int(remapped[1]), int(remapped[2]))
    return True


def _set_volume_id(path: Path, volume_id: str) -> None:
    for entry in _list_entries(path.parent):
        if VOLUME_ID.fullmatch(entry.name):
            entry.rename(path.with_name(volume_id))
    _sync_directory(path.parent)


def _exchange_for_link(mountpoint: Path, path: Path, former: Path) -> None:
    """Atomically replace the mount point by a link to `path`, and move it to `former`.

    The link is relative, so that it survives a move of the engine's data directory.
    """
    link_text = os.path.relpath(path, mountpoint.parent)
    if (
        not resolve_link(str(mountpoint), link_text)
        or (mountpoint.parent / link_text).resolve() != path.resolve()
    ):
        raise ProgramError(
            f"a link in {mountpoint.parent} does not reach the pool: mount the engine's directory "
            "of volumes, instead of linking to it"
        )
    former.symlink_to(link_text)
    exchange_paths(former, mountpoint)


def _sync_directory(directory: Path) -> None:
    descriptor = os.open(directory, os.O_RDONLY | os.O_DIRECTORY)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)


def _make_os_error(path: Path) -> OSError:
    number = ctypes.get_errno()
    return OSError(number, os.strerror(number), str(path))
