"""Implements the `VolumeFiles` interface, which reads, copies and renames the files of volumes.

Volumes are copied between nodes with rsync.  The sender runs rsync's daemon for one connection.
The daemon's only module is read-only and in a chroot, so the receiver's arguments cannot lead to
other files.  Every program that walks a volume is kept from following symbolic links out of it.

swarmd keeps two files of its own beside a volume's data.  The *mark* says that the replica's
backups were made of this data, and the *stamp* says which copy of the volume this is.
"""

import asyncio
import contextlib
import errno
import functools
import os
import stat
import subprocess
import tempfile
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, Mapping, Sequence
from pathlib import Path

from swarmd.errors import ProgramError
from swarmd.linux import programs
from swarmd.linux.confinement import OldKernel
from swarmd.linux.patching import patch_files
from swarmd.linux.peer_socket import run_connected
from swarmd.linux.storage import host_folders, staging, tar
from swarmd.linux.storage.file_systems import list_network_file_systems
from swarmd.linux.storage.trees import run_with_trees
from swarmd.model.storage.stamps import MAX_STAMP_BYTES
from swarmd.model.storage.writers import is_within
from swarmd.ports import Connection, Timestamp
from swarmd.ports.volumes import FolderKind, Progress

_CONFIG = b"""
log file = /dev/null
reverse lookup = no
[volume]
path = %VOLUME%
use chroot = yes
read only = yes
uid = 0
gid = 0
numeric ids = yes
munge symlinks = no
"""
#: The directory for rsync's configuration.  Only root can create files there.
_CONFIG_DIR = "/run"
#: `--modify-window=-1` compares times to the nanosecond, because a database may change a file
#: within a second without changing its size.
OPTIONS = (
    *("--archive", "--hard-links", "--acls", "--xattrs", "--sparse", "--numeric-ids"),
    *("--delete", "--modify-window=-1", "--timeout=600"),
    # Each host sets its own SELinux labels.  Any rule for attributes replaces rsync's default rule,
    # so the second filter repeats that default.
    *("--filter=-x security.selinux", "--filter=-x system.*"),
)
#: rsync reaches its peer only through another program.  So this wrapper makes the socket descriptor
#: 3, and the two `cat` processes of `_RELAY` copy to and from it.
_SOCKET_ON_FD_3 = ("sh", "-c", 'exec "$@" 3<&0 </dev/null', "sh")
_RELAY = "exec 4<&0 2>/dev/null; cat <&4 >&3 & cat <&3; kill $!"
#: The relay runs as a remote shell.  With RSYNC_CONNECT_PROG, rsync would listen on a loopback
#: port.
_THROUGH_RELAY = ("--blocking-io", f"--rsh=sh -c '{_RELAY}; exit 0'")
#: The exit statuses that mean that files vanished or shrank while rsync read them.
_CHANGED_MEANWHILE = (23, 24)
#: Some file systems round the times of files.
_ROUNDING_S = 3
#: Finds the large files, which are patched only where they differ.  Files with several hard links
#: are left out, because a patch would change all of them.
_FIND_PATCHABLE = ("find", ".", "-type", "f", "-links", "1", "-size", "+4M", "-print0")
_DAMAGE_ERRNOS = (errno.EIO, errno.EUCLEAN, errno.EBADMSG, errno.EISDIR)
_MARK = "swarmd-known"
_STAMP = "swarmd-stamp"


class HostVolumeFiles:
    """See `ports.volumes.VolumeFiles`."""

    def check_programs(self) -> None:
        """See `VolumeFiles`."""
        programs.find("rsync")

    async def has_files(self, path: str) -> bool | None:
        """See `VolumeFiles`."""
        return await asyncio.to_thread(_has_files, Path(path))

    async def is_marked(self, path: str) -> bool:
        """See `VolumeFiles`."""
        return await asyncio.to_thread(Path(path).with_name(_MARK).exists)

    async def mark(self, path: str) -> None:
        """See `VolumeFiles`.  The engine removes the file with the volume."""
        await asyncio.to_thread(Path(path).with_name(_MARK).touch)

    async def unmark(self, path: str) -> None:
        """See `VolumeFiles`."""
        await asyncio.to_thread(Path(path).with_name(_MARK).unlink, missing_ok=True)

    async def can_stamp(self, mountpoint: str) -> bool:
        """See `VolumeFiles`."""
        return await asyncio.to_thread(Path(mountpoint).parent.is_dir)

    async def read_stamp(self, mountpoint: str) -> bytes | None:
        """See `VolumeFiles`."""
        return await asyncio.to_thread(_read_stamp, Path(mountpoint).parent)

    async def write_stamp(self, mountpoint: str, data: bytes) -> None:
        """See `VolumeFiles`.  The engine removes the file with the volume."""
        await asyncio.to_thread(_write_stamp, Path(mountpoint).parent, data)

    async def list_stamps(self, engine_root: str) -> Mapping[str, bytes | None] | None:
        """See `VolumeFiles`."""
        return await asyncio.to_thread(_list_stamps, Path(engine_root, "volumes"))

    async def size(self, path: str) -> int:
        """See `VolumeFiles`.  `du` prints the sum even if files vanish meanwhile."""
        if stat.S_ISREG((status := await asyncio.to_thread(os.stat, path)).st_mode):
            return status.st_blocks * 512
        lines: list[bytes] = []
        argv = ("du", "--summarize", "--block-size=1")
        ended = await programs.run(
            argv, cwd=path, stdout=lines.append, volumes=[path], old_kernel=OldKernel.RUN
        )
        if not lines:
            raise _make_error("du", ended)
        return int(lines[0].split()[0])

    async def sync(self, path: str) -> None:
        """See `VolumeFiles`."""
        await _run(path, "sync", "--file-system", ".")

    async def send(self, path: str, connection: Connection) -> None:
        """See `VolumeFiles`."""
        # rsync cannot open a file that is only in memory.  The path is passed in a variable, so
        # that it needs no quoting in the configuration.
        with (
            tempfile.NamedTemporaryFile(
                prefix="swarmd-rsyncd-", dir=_CONFIG_DIR, buffering=0
            ) as config,
            programs.make_mount_point() as module,
        ):
            config.write(_CONFIG)
            # Without --server, rsync 3.5.1 ignores a Unix socket, detaches and listens on port 873.
            argv = ("rsync", "--server", "--daemon", f"--config={config.name}", ".")
            await run_connected(
                connection,
                lambda end: programs.run(
                    argv,
                    environment={"VOLUME": module},
                    stdin=end,
                    stdout=end,
                    volumes=[module],
                    binds={module: path},
                    old_kernel=OldKernel.RUN,
                ),
            )

    async def receive(
        self, path: str, connection: Connection, progress: Progress, *, live_since: Timestamp | None
    ) -> None:
        """See `VolumeFiles`."""
        argv = (
            *_SOCKET_ON_FD_3,
            programs.find("rsync"),
            *OPTIONS,
            *_THROUGH_RELAY,
            "rsync://source/volume/",
            "./",
        )
        ended = await run_connected(connection, lambda end: _run_inside(path, argv, end), progress)
        if ended.status and (live_since is None or ended.status not in _CHANGED_MEANWHILE):
            raise _make_error("rsync", ended)
        if live_since is not None:
            await _outdate_recent_files(path, live_since)
        await self.sync(path)

    async def resolve(self, source: str) -> str:
        """See `VolumeFiles`."""
        return await asyncio.to_thread(_resolve, Path(source))

    async def copy(
        self, source: str, path: str, progress: Progress, *, is_live: bool, file_name: str = ""
    ) -> None:
        """See `VolumeFiles`."""
        if is_live and not await programs.can_refuse_links(path):
            raise ProgramError(
                "before Linux 5.10, the files of a running container cannot be copied safely: "
                "stop the containers, and try again"
            )
        started_at = time.time_ns()
        done_bytes = 0
        old_kernel = OldKernel.REFUSE if is_live else OldKernel.RUN
        run = functools.partial(
            programs.run,
            cwd=path,
            volumes=[path] if file_name else [source, path],
            old_kernel=old_kernel,
        )

        def count(line: bytes) -> None:
            nonlocal done_bytes
            done_bytes += int(line) if line.isdigit() else 0
            progress(done_bytes)

        if is_live:
            synced = await programs.run(("sync", "--file-system", source))
            if synced.status:
                raise _make_error("sync", synced)
        if not file_name:
            with programs.in_memory(b"") as names:
                await run(_FIND_PATCHABLE, stdout=names.fileno())
                names.seek(0)
                large_files = os.fsdecode(names.read()).split("\0")[:-1]
            await patch_files(source, path, large_files, old_kernel)
        operands = (source, f"./{file_name}") if file_name else (f"{source}/", "./")
        ended = await run(("rsync", *OPTIONS, "--out-format=%b", *operands), stdout=count)
        if ended.status and not (is_live and ended.status in _CHANGED_MEANWHILE):
            raise _make_error("rsync", ended)
        if is_live:
            await _outdate_recent_files(path, started_at)
        await self.sync(path)

    async def pack(
        self, path: str, write: Callable[[bytes], Awaitable[None]], *, is_live: bool
    ) -> None:
        """See `VolumeFiles`."""
        await tar.pack(path, write, is_live=is_live)

    async def unpack(self, path: str, chunks: AsyncIterator[bytes]) -> None:
        """See `VolumeFiles`."""
        await tar.unpack(path, chunks)
        await self.sync(path)

    async def edit[T](self, paths: Sequence[str], work: Callable[..., T]) -> T:
        """See `VolumeFiles`."""
        return await asyncio.to_thread(run_with_trees, paths, work)

    async def rename(self, renames: Sequence[tuple[str, str]]) -> None:
        """See `VolumeFiles`."""
        await asyncio.to_thread(_rename, [(Path(old), Path(new)) for old, new in renames])

    async def find_newer(self, source: str, since: Timestamp) -> str:
        """See `VolumeFiles`."""
        lines: list[bytes] = []
        newer = ("-type", "f", "-newermt", f"@{since / 10**9:.6f}")
        ended = await programs.run(("find", source, *newer, "-print", "-quit"), stdout=lines.append)
        if ended.status and not await asyncio.to_thread(_is_absent, Path(source)):
            raise _make_error("find", ended)
        return lines[0].decode(errors="replace") if lines else ""

    async def was_written(self, path: str, since: Timestamp) -> bool:
        """See `VolumeFiles`.

        The inode's time counts, because a program that unpacks files keeps their old times.  The
        status of `find` does not, because files may vanish during the search.
        """
        shared = await asyncio.to_thread(list_network_file_systems)
        skipped = [word for kind in shared for word in ("-fstype", kind, "-prune", "-o")]
        changed = ("-type", "f", "-size", "+0", "-newerct", f"@{since / 10**9:.6f}")
        lines: list[bytes] = []
        argv = ("find", "-H", path, *skipped, *changed, "-printf", "changed\\n", "-quit")
        await programs.run(argv, stdout=lines.append)
        return bool(lines)

    async def create_staged(self, root: str, name: str) -> None:
        """See `VolumeFiles`."""
        await asyncio.to_thread(staging.create, root, name)

    def open_staged(self, root: str, name: str) -> contextlib.AbstractContextManager[str]:
        """See `VolumeFiles`."""
        return staging.open_staged(root, name)

    async def install_staged(
        self, root: str, name: str, path: str, suffix: str, file_name: str
    ) -> str:
        """See `VolumeFiles`."""
        return await asyncio.to_thread(staging.install, root, name, path, suffix, file_name)

    async def discard_staged(self, root: str) -> None:
        """See `VolumeFiles`."""
        await asyncio.to_thread(staging.discard, root)

    async def inspect_folder(self, path: str) -> FolderKind:
        """See `VolumeFiles`."""
        return await asyncio.to_thread(host_folders.inspect, path)

    async def fingerprint_folder(self, path: str) -> str:
        """See `VolumeFiles`."""
        return await asyncio.to_thread(host_folders.fingerprint, path)

    @contextlib.contextmanager
    def open_folder(self, path: str) -> Iterator[str]:
        """See `VolumeFiles`."""
        with staging.pin(Path(path)) as pinned:
            yield str(pinned)

    async def stage_folder(self, root: str, name: str) -> None:
        """See `VolumeFiles`."""
        await asyncio.to_thread(staging.create_for_folder, root, name)

    def open_staged_folder(self, root: str, name: str) -> contextlib.AbstractContextManager[str]:
        """See `VolumeFiles`."""
        return staging.open_staged_folder(root, name)

    async def can_fill_staged(self, root: str, written: Sequence[str]) -> bool:
        """See `VolumeFiles`."""
        area = str(await asyncio.to_thread(staging.locate_area, Path(root)))
        is_reachable = any(is_within(area, path) for path in written)
        return not is_reachable or await programs.can_refuse_links(area)

    async def switch_folder(self, root: str, name: str, suffix: str) -> str:
        """See `VolumeFiles`."""
        return await asyncio.to_thread(staging.switch, root, name, suffix)


async def _run_inside(
    path: str, argv: Sequence[str], stdin: int = subprocess.DEVNULL
) -> programs.Ended:
    """Run a program in a directory, which it gets at a path that nobody else can rearrange."""
    with programs.make_mount_point() as inside:
        return await programs.run(
            argv,
            cwd=inside,
            stdin=stdin,
            volumes=[inside],
            binds={inside: path},
            old_kernel=OldKernel.RUN,
        )


async def _run(path: str, *argv: str) -> None:
    ended = await _run_inside(path, argv)
    if ended.status:
        raise _make_error(argv[0], ended)


async def _outdate_recent_files(path: str, since: Timestamp) -> None:
    """Give recently changed files a wrong modification time, so that the next rsync compares them.

    Writes to a memory-mapped file change its time only once, so the time cannot be trusted.
    """
    newer = ("-type", "f", "-newermt", f"@{since // 10**9 - _ROUNDING_S}")
    await _run(path, "find", ".", *newer, "-exec", "touch", "--date=@1", "{}", "+")


def _is_absent(path: Path) -> bool:
    try:
        path.lstat()
    except OSError as error:
        return isinstance(error, FileNotFoundError)
    return False


def _resolve(path: Path) -> str:
    return str(path.resolve()) if path.is_dir() or path.is_file() else ""


def _make_error(name: str, ended: programs.Ended) -> ProgramError:
    """Build the error of a program from its first line.  rsync's later lines are consequences."""
    reason = next(iter(ended.errors), f"it {ended.how}")
    return ProgramError(f"{name} failed: {reason}")


def _has_files(path: Path) -> bool | None:
    if path.is_symlink() or not path.is_dir():
        return None
    with os.scandir(path) as entries:
        return any(entries)


def _rename(renames: Sequence[tuple[Path, Path]]) -> None:
    with contextlib.ExitStack() as undo:
        for old, new in renames:
            if new.is_dir():
                undo.callback(new.mkdir, exist_ok=True)
                if old.is_symlink():  # a link into the pool cannot replace a directory
                    new.rmdir()
            old.rename(new)
            undo.callback(new.rename, old)
        for folder in {path.parent for pair in renames for path in pair}:
            _sync_directory(folder)
        undo.pop_all()


def _sync_directory(folder: Path) -> None:
    descriptor = os.open(folder, os.O_RDONLY | os.O_DIRECTORY)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)


def _read_stamp(folder: Path) -> bytes | None:
    """Read the stamp, if there is one.

    An unreadable one is returned empty, and counts as damaged.
    """
    try:
        with (folder / _STAMP).open("rb") as file:
            return file.read(MAX_STAMP_BYTES)
    except FileNotFoundError, NotADirectoryError:
        return None
    except OSError as error:
        if error.errno not in _DAMAGE_ERRNOS:
            raise
        return b""


def _write_stamp(folder: Path, data: bytes) -> None:
    partial = folder / f"{_STAMP}.partial"
    with partial.open("wb") as file:
        file.write(data)
        file.flush()
        os.fsync(file.fileno())
    partial.replace(folder / _STAMP)
    _sync_directory(folder)


def _list_stamps(volumes: Path) -> dict[str, bytes | None] | None:
    if not volumes.is_dir():
        return None
    with os.scandir(volumes) as entries:
        return {entry.name: _read_stamp(Path(entry.path)) for entry in entries if entry.is_dir()}
