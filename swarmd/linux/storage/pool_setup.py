"""Creates, enlarges and removes this host's pool.

A *pool* is the btrfs file system in which a node keeps mirrored volumes.  It lies on a device, or
in a file that is mounted through a loop device.  A line in `/etc/fstab` mounts it at each boot.

Every function needs root, and raises SwarmError or OSError.
"""

import asyncio
import contextlib
import fcntl
import os
import shutil
import stat
import subprocess
import threading
import time
from collections.abc import Iterator
from pathlib import Path

from swarmd.errors import InvalidArgumentError, PreconditionError, ProgramError
from swarmd.lib.golang import size_text
from swarmd.linux.storage.pool import (
    GROWING_LABEL,
    NO_PROGRAM,
    allocate,
    bypass_page_cache,
    is_btrfs,
    locate_file,
    locate_growth_note,
)
from swarmd.model.storage.pool import (
    LIVE,
    POOL_NAME,
    SAVED,
    SNAPSHOTS,
    UNMOUNTED_MARK,
    resolve_link,
)
from swarmd.model.storage.saves import KEPT_DAYS

FSTAB = Path("/etc/fstab")
MIN_BYTES = 1 << 30
#: The space that a pool's file must leave free on the engine's disk.
_RESERVE_BYTES = 1 << 30
#: The pool's writes wait during an allocation, so a large one is made in parts.
_ALLOCATION_BYTES = 1 << 30
#: The host boots even if the pool is missing, and the engine starts after the pool is mounted.
_OPTIONS = "noatime,nofail,x-systemd.before=docker.service"
#: A discard would make the file sparse, and the pool would then fail when its disk is full.
_FILE_OPTIONS = f"loop,nodiscard,X-fstrim.notrim,{_OPTIONS}"
_DEVICE_OPTIONS = f"{_OPTIONS},x-systemd.device-timeout=20s"
_SCRUB_END_TRIES = 20
_PATH = "/usr/sbin:/usr/bin:/sbin:/bin"
#: The unit of `st_blocks`.
_STAT_BLOCK_BYTES = 512


def check_programs() -> None:
    """Raise unless the host can make and use a pool."""
    if not all(shutil.which(name, path=_PATH) for name in ("btrfs", "mkfs.btrfs")):
        raise PreconditionError(NO_PROGRAM)


def create_in_file(engine_root: Path, size_bytes: int, *, grows: bool = False) -> None:
    """Create the pool in a new file, all of whose blocks are allocated."""
    _check_absent(engine_root)
    if is_btrfs(engine_root):
        raise PreconditionError("the engine's disk is btrfs, and serves as the pool: nothing to do")
    if size_bytes < MIN_BYTES:
        raise InvalidArgumentError(f"a pool needs at least {size_text(MIN_BYTES)}")
    file = locate_file(engine_root)
    _check_room(engine_root, size_bytes)
    locate_growth_note(engine_root).unlink(missing_ok=True)
    file.touch(0o600, exist_ok=False)
    with contextlib.ExitStack() as undo:
        undo.callback(file.unlink)
        allocate(file, size_bytes)
        _check_reserved(file, size_bytes)
        label = ("--label", GROWING_LABEL) if grows else ()
        _run("mkfs.btrfs", "--nodiscard", *label, file)
        _mount(engine_root, str(file), _FILE_OPTIONS)
        undo.pop_all()
    bypass_page_cache(engine_root / POOL_NAME)


def _check_reserved(file: Path, size_bytes: int) -> None:
    """Refuse a sparse file, as ZFS makes one.  The pool would promise room that the disk may lack."""
    if file.stat().st_blocks * _STAT_BLOCK_BYTES < size_bytes:
        raise PreconditionError(
            f"the file system of {file.parent} reserves no room for a file, as ZFS does not: give "
            "the pool a device, such as a zvol, with `swarmd volume pool create DEVICE`"
        )


def _check_device(device: Path) -> None:
    if not (device.exists() and stat.S_ISBLK(device.stat().st_mode)):
        raise InvalidArgumentError(f"{device} is no block device: name one that `lsblk` lists")
    if signatures := _run("wipefs", "--noheadings", "--output=TYPE", device).split():
        raise PreconditionError(
            f"{device} is not empty ({', '.join(sorted(set(signatures)))}): choose another device"
        )


def create_on_device(engine_root: Path, device: Path) -> None:
    """Create the pool on an empty block device."""
    _check_absent(engine_root)
    _check_device(device)
    _run("mkfs.btrfs", device)
    with contextlib.ExitStack() as undo:
        undo.callback(_run, "wipefs", "--all", device)
        uuid = _run("blkid", "--probe", "--match-tag=UUID", "--output=value", device).strip()
        _mount(engine_root, f"UUID={uuid}", _DEVICE_OPTIONS, device)
        undo.pop_all()


def _check_kernel(*, needs_loop: bool) -> None:
    with contextlib.suppress(ProgramError):  # btrfs may be built into the kernel.
        _run("modprobe", "btrfs")
    if "btrfs" not in Path("/proc/filesystems").read_text().split():
        raise PreconditionError("its kernel lacks btrfs: install that module")
    if needs_loop and not Path("/dev/loop-control").exists():
        raise PreconditionError("it has no loop devices: name a disk with --pool-device")


class HostPoolMaker:
    """See `ports.pool.PoolMaker`."""

    def __init__(self) -> None:
        #: This lock is for threads, because a thread keeps running when its caller is cancelled.
        self._lock = threading.Lock()
        #: Callers wait here, so that a pool that hangs does not hold a thread for each of them.
        self._growth_lock = asyncio.Lock()

    async def check(self, engine_root: str, device: str) -> int:
        """See `PoolMaker`."""
        return await asyncio.to_thread(self._check, Path(engine_root), device)

    def _check(self, engine_root: Path, device: str) -> int:
        with self._lock:
            _check_absent(engine_root)
        _check_kernel(needs_loop=not device)
        if not device:
            return 0
        _check_device(Path(device))
        with Path(device).open("rb") as opened:
            return opened.seek(0, os.SEEK_END)

    async def create(
        self, engine_root: str, device: str, size_bytes: int, *, grows: bool = False
    ) -> None:
        """See `PoolMaker`."""
        await asyncio.to_thread(self._create, Path(engine_root), device, size_bytes, grows=grows)

    def _create(self, engine_root: Path, device: str, size_bytes: int, *, grows: bool) -> None:
        with self._lock:
            if device:
                create_on_device(engine_root, Path(device))
            else:
                create_in_file(engine_root, size_bytes, grows=grows)

    async def grow(self, engine_root: str, size_bytes: int | None) -> None:
        """See `PoolMaker`."""
        async with self._growth_lock:
            await asyncio.to_thread(_enlarge, Path(engine_root), size_bytes)


def grow(engine_root: Path, size_bytes: int | None) -> None:
    """Enlarge the pool's file to that size, and let the pool fill its file or device."""
    path = engine_root / POOL_NAME
    file = locate_file(engine_root)
    if not path.is_mount():
        raise PreconditionError("no pool of its own is mounted here: see `swarmd volume pool show`")
    if file.exists() != (size_bytes is not None):
        raise InvalidArgumentError(
            "give the new size of the pool's file with --size"
            if size_bytes is None
            else "this pool is on a device: enlarge that, and run this command without --size"
        )
    if size_bytes is not None:
        current_bytes = file.stat().st_size
        if size_bytes < current_bytes:
            raise InvalidArgumentError(f"the pool has {size_text(current_bytes)}: it cannot shrink")
    _enlarge(engine_root, size_bytes)


def _enlarge(engine_root: Path, size_bytes: int | None) -> None:
    """Grow the file, then its loop device, then btrfs, so that the pool is sound after each step."""
    path = engine_root / POOL_NAME
    file = locate_file(engine_root)
    if not path.is_mount():  # Otherwise this could resize the engine's own btrfs disk.
        raise PreconditionError(f"the pool is not mounted: run `mount {path}`")
    if size_bytes is None:
        _run("btrfs", "filesystem", "resize", "max", path)
        return
    note = locate_growth_note(engine_root)
    with file.open("rb") as opened:
        fcntl.flock(opened, fcntl.LOCK_EX)  # The daemon and a command may do this at once.
        added_bytes = size_bytes - file.stat().st_size
        if added_bytes > 0:
            _check_room(engine_root, added_bytes)
            _extend(file, size_bytes, note)
        devices = _run("losetup", "--noheadings", "--output=NAME", "--associated", file)
        for device in devices.split():
            _run("losetup", "--set-capacity", device)
        _run("btrfs", "filesystem", "resize", "max", path)
        note.unlink(missing_ok=True)


def _write_note(note: Path, size_bytes: int) -> None:
    with note.open("w") as opened:
        opened.write(str(size_bytes))
        opened.flush()
        os.fsync(opened.fileno())


def _extend(file: Path, size_bytes: int, note: Path) -> None:
    """Extend the file.  Shrink it back after a failed allocation, which may have filled the disk."""
    current_bytes = file.stat().st_size
    _write_note(note, size_bytes)
    try:
        for start in range(current_bytes, size_bytes, _ALLOCATION_BYTES):
            allocate(file, min(start + _ALLOCATION_BYTES, size_bytes), start)
    except OSError:
        os.truncate(file, current_bytes)
        _write_note(note, current_bytes)  # An earlier growth may still be unfinished.
        raise


def remove(engine_root: Path, *, is_in_swarm: bool = True) -> None:
    """Unmount a pool that holds nothing, and delete its file.  A device is left as it is."""
    path = engine_root / POOL_NAME
    if not path.is_mount():
        raise PreconditionError("no pool of its own is mounted here: see `swarmd volume pool show`")
    if names := list_volumes(engine_root):
        advice = (
            "remove --mirror from their services and move those slots, also to this very node. "
            "Then remove the old copies"
            if is_in_swarm
            else "this host is in no swarm, and may have the only copy. Save what you need of "
            "those volumes, and remove them with docker"
        )
        raise PreconditionError(f"the pool has volume {', '.join(names)}: {advice}")
    if orphans := list_orphans(engine_root):
        raise PreconditionError(
            f"no volume leads to {', '.join(map(str, orphans))} any more: save what you need of that, and delete it"
        )
    if slots := list_snapshot_slots(engine_root):
        advice = (
            "drain this node, or remove --mirror"
            if is_in_swarm
            else f"save what you need of {path / SNAPSHOTS}, delete its snapshots with "
            "`btrfs subvolume delete`, and then that directory"
        )
        raise PreconditionError(f"the pool has the mirror of {', '.join(slots)}: {advice}")
    if is_in_swarm and any(path.glob(f"{SAVED}/*")):
        raise PreconditionError(
            f"the pool has data from before a release, which stays for {KEPT_DAYS} days: try again then"
        )
    _unmount(path)
    _write_fstab(path, "")
    _remove_mount_point(path)
    locate_file(engine_root).unlink(missing_ok=True)
    locate_growth_note(engine_root).unlink(missing_ok=True)


def _unmount(path: Path) -> None:
    """Cancel any scrub, and unmount the pool.  A cancelled scrub keeps it busy for a moment."""
    with contextlib.suppress(ProgramError):  # Cancelling fails if no scrub runs.
        _run("btrfs", "scrub", "cancel", path)
        for _ in range(_SCRUB_END_TRIES):
            with contextlib.suppress(ProgramError):
                _run("umount", path)
                return
            time.sleep(0.5)
    _run("umount", path)


def _read_links(engine_root: Path) -> dict[str, Path]:
    links = (path for path in (engine_root / "volumes").glob("*") if (path / "_data").is_symlink())
    targets = {
        path.name: resolve_link(str(path / "_data"), str((path / "_data").readlink()))
        for path in links
    }
    return {name: Path(target) for name, target in targets.items() if target}


def list_volumes(engine_root: Path) -> list[str]:
    """Return the names of the engine's volumes that are in the pool."""
    return sorted(_read_links(engine_root))


def list_orphans(engine_root: Path) -> list[Path]:
    """Return the directories of volumes that were removed while the pool was not mounted."""
    paths = (engine_root / POOL_NAME / LIVE).glob("*/*/_data")
    return sorted(set(paths) - set(_read_links(engine_root).values()))


def list_snapshot_slots(engine_root: Path) -> list[str]:
    """Return the names of the replicas, such as `db.1`, of which the pool has snapshots."""
    return sorted({path.parent.name for path in (engine_root / POOL_NAME / SNAPSHOTS).glob("*/*")})


def _check_absent(engine_root: Path) -> None:
    check_programs()
    path = engine_root / POOL_NAME
    if path.is_mount():
        raise PreconditionError("this host has a pool already: see `swarmd volume pool show`")
    if locate_file(engine_root).exists() or any(_is_entry(line, path) for line in _read_fstab()):
        raise PreconditionError(
            f"this host has a pool that is not mounted: run `mount {path}`. Only if it is lost, "
            f"delete its line in {FSTAB} and its file {locate_file(engine_root)} first"
        )
    if list_snapshot_slots(engine_root) or any(path.glob(f"{LIVE}/*")):
        raise PreconditionError("the engine's disk serves as the pool, and holds mirrored data")


def _check_room(directory: Path, size_bytes: int) -> None:
    if (free := shutil.disk_usage(directory).free) < size_bytes + _RESERVE_BYTES:
        raise PreconditionError(
            f"that takes {size_text(size_bytes)}, and {size_text(free)} are free in {directory}, of "
            f"which {size_text(_RESERVE_BYTES)} must stay: choose a smaller size, or use a device"
        )


def _mount(engine_root: Path, source: str, options: str, device: Path | None = None) -> None:
    """Mount the pool and add it to fstab.  Pass `device` if udev may not know `source` yet."""
    path = engine_root / POOL_NAME
    with contextlib.ExitStack() as undo:
        path.mkdir(exist_ok=True)
        undo.callback(_remove_mount_point, path)
        (path / UNMOUNTED_MARK).touch()
        _run("mount", "-t", "btrfs", "-o", options, device or source, path)
        undo.callback(_run, "umount", path)
        _write_fstab(path, f"{_escape(source)} {_escape(str(path))} btrfs {options} 0 0\n")
        undo.pop_all()


def _remove_mount_point(path: Path) -> None:
    (path / UNMOUNTED_MARK).unlink(missing_ok=True)
    for directory in (*path.iterdir(), path):
        directory.rmdir()


def _escape(field: str) -> str:
    return "".join(f"\\{ord(char):03o}" if char in " \t\n\\" else char for char in field)


def _read_fstab() -> Iterator[str]:
    with contextlib.suppress(FileNotFoundError):
        text = FSTAB.read_text(errors="surrogateescape")
        yield from (f"{line}\n" for line in text.removesuffix("\n").split("\n") if text)


def _is_entry(line: str, path: Path) -> bool:
    return not line.lstrip().startswith("#") and line.split()[1:2] == [_escape(str(path))]


def _write_fstab(path: Path, entry: str) -> None:
    """Replace the line of this mount point, atomically."""
    lines = [line for line in _read_fstab() if not _is_entry(line, path)]
    target = FSTAB.resolve()
    new = target.with_name(f".{target.name}.swarmd")
    with new.open("w", errors="surrogateescape") as file:
        file.write("".join((*lines, entry)))
        file.flush()
        os.fchmod(file.fileno(), stat.S_IMODE(target.stat().st_mode) if target.exists() else 0o644)
        os.fsync(file.fileno())
    new.rename(target)
    if Path("/run/systemd/system").is_dir():
        subprocess.run(["systemctl", "daemon-reload"], check=False, capture_output=True)


def _run(name: str, *words: str | Path) -> str:
    program = shutil.which(name, path=_PATH)
    if program is None:
        raise ProgramError(f"{name} is not installed on this host: install it, and try again")
    ended = subprocess.run([program, *words], check=False, capture_output=True, text=True)
    if ended.returncode:
        raise ProgramError(f"{name} failed: {' '.join(ended.stderr.split())}")
    return ended.stdout
