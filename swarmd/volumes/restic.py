"""Implements the `Archive` interface, which stores backups, by running restic.

A snapshot of volumes and host folders has the directories `NAME/_data`, and any other snapshot has
the single file `dump`.  The output of a backup command passes from its container to restic through the helper
process `swarmd pipe`, and never through the daemon.

`restic unlock` removes a lock at once if it has this host's name and its process is absent here.
But cloned or rebuilt machines may have the same host name.  So a restic that takes or removes locks
runs under a host name that no other machine has.
"""

import asyncio
import contextlib
import functools
import hashlib
import logging
import os
import re
import socket
import subprocess
import tempfile
from collections import deque
from collections.abc import (
    AsyncGenerator,
    AsyncIterator,
    Callable,
    Coroutine,
    Iterator,
    Mapping,
    Sequence,
)
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import msgspec

from swarmd.errors import (
    DamagedRepositoryError,
    NotInBackupError,
    ProgramError,
    SwarmError,
    UnreadableSnapshotError,
)
from swarmd.lib.tasks import convert_bugs, expire
from swarmd.linux import programs
from swarmd.linux.background import own_command
from swarmd.linux.confinement import OldKernel
from swarmd.model.storage.credentials import PASSWORD
from swarmd.ports import Seconds
from swarmd.ports.volumes import Command, Content, Progress, Repository, Snapshot

log = logging.getLogger(__name__)

#: The first version of restic that can leave extended attributes out of a restore.
_MIN_VERSION = (0, 18, 0)
_EXIT_INCOMPLETE = 3
_EXIT_MISSING = 10
_EXIT_LOCKED = 11
_EXIT_WRONG_PASSWORD = 12
#: The timeout for opening a repository.  restic itself would retry an unreachable one for a quarter
#: of an hour.
OPEN_S: Seconds = 30.0
_LIST_TIMEOUT_S: Seconds = 120.0
#: restic considers a lock stale if it has not been renewed for this long.
_LOCK_LIFETIME = timedelta(minutes=30)
_DUMP = "dump"
_NO_PASSWORD = "an empty password is not allowed"  # noqa: S105  a message
_CHUNK_BYTES = 256 << 10
#: The host labels its files itself, and refuses to remove a label.
_EXCLUDE_SELINUX_LABELS = "--exclude-xattr=security.selinux"
_SSH = "--option=sftp.args=-oBatchMode=yes -oServerAliveInterval=15"
#: This is not the lowest priority, because a check holds the repository's lock.
_LOW_PRIORITY = ("nice", "-n10", "ionice", "--ignore", "-c2", "-n7")
_DAMAGE = re.compile(r"(?:pack|index|tree|blob|snapshot) <?\S*[0-9a-f]{8}.*|.*LoadIndex.*")
_SKIPPED_VOLUME = re.compile(r"([^ /]+)/_data .*, skipping")
_ADVICE = {
    _EXIT_MISSING: "there is no repository at {}: check the location, and that it is mounted",
    _EXIT_LOCKED: "another restic has locked {}: try again later. A stale lock clears after 30 minutes",
    _EXIT_WRONG_PASSWORD: "the password does not open {}: use the one that it was created with",
}


class _Message(msgspec.Struct):
    """A line of restic's JSON output.  Each command sets only some of the fields."""

    bytes_done: int = 0
    bytes_restored: int = 0
    snapshot_id: str = ""
    total_bytes_processed: int = 0
    backup_start: datetime | None = None
    message: str = ""
    error: _Message | None = None


class _ListedSnapshot(msgspec.Struct):
    """An entry in the output of `restic snapshots --json`."""

    id: str
    time: datetime
    hostname: str = ""
    tags: tuple[str, ...] = ()
    paths: tuple[str, ...] = ()
    summary: _Message | None = None


class _Lock(msgspec.Struct):
    time: datetime
    hostname: str = ""


class _ReadErrors(deque[str]):
    """Collects the errors of a backup.  A file that vanishes from a live volume is not an error."""

    has_unreadable = False
    #: a volume that restic has left out, for which version 0.18 still exits with 0
    skipped = ""

    def append(self, line: str) -> None:
        if match := _SKIPPED_VOLUME.fullmatch(line):
            self.skipped = match[1]
        if "no such file or directory" not in line or '"during"' not in line:
            self.has_unreadable |= '"message_type":"error"' in line
            super().append(line)


class Restic:
    """See `ports.volumes.Archive`.  `engine` is the path of the engine's socket."""

    def __init__(self, *, cache_dir: str = "", engine: str = "") -> None:
        self._cache = (
            ("--cache-dir", cache_dir, "--cleanup-cache") if cache_dir else ("--no-cache",)
        )
        self._engine = engine
        self._has_supported_version = False

    async def open(self, repository: Repository, *, creates: bool) -> None:
        """See `Archive`."""
        ended = await self._run_with_timeout(repository, OPEN_S, "cat", "config")
        if ended.status == _EXIT_MISSING and creates:
            ended = await self._run_with_timeout(repository, OPEN_S, "init")
        elif ended.status == _EXIT_LOCKED:
            await self._remove_stale_locks(repository)
            ended = await self._run_with_timeout(repository, OPEN_S, "cat", "config")
        _raise_on_failure(repository, ended)

    async def probe(self, repository: Repository, *, tries_password: bool) -> None:
        """See `Archive`.  restic looks for the repository before it notices that it has no password."""
        environment = dict(repository.environment)
        if not tries_password:
            del environment[PASSWORD]
        # Leave out the landmark, the local path that `_run` checks first.  On a hung mount, each
        # such check would block a thread forever.
        probed = Repository(location=repository.location, environment=environment)
        ended = await self._run_with_timeout(probed, OPEN_S, "cat", "config", "--no-lock")
        if tries_password or not any(_NO_PASSWORD in line for line in ended.errors):
            _raise_on_failure(repository, ended)

    async def snapshots(
        self, repository: Repository, *, skips_unreadable: bool = False
    ) -> Sequence[Snapshot]:
        """See `Archive`."""
        ended, lines = await self._list(repository, "snapshots", "--json")
        ids: list[str] | None = None
        while damage := _find_fatal_damage(ended):
            # restic 0.20 gives up at a damaged snapshot, unless it is asked for the others by id.
            ids = ids or await self._list_snapshot_ids(repository)
            damaged_id = next((one for one in ids if one.startswith(damage[1])), None)
            if damaged_id is None:
                break
            _report_unreadable(repository, damaged_id, damage[2], skips=skips_unreadable)
            ids.remove(damaged_id)
            if not ids:
                return []
            ended, lines = await self._list(repository, "snapshots", "--json", *ids)
        if ended.status == _EXIT_MISSING:
            return []
        _raise_on_failure(repository, ended)
        _check_listing(repository, ended.errors, skips=skips_unreadable)
        try:
            listed = msgspec.json.decode(b"".join(lines), type=list[_ListedSnapshot])
        except msgspec.DecodeError as error:
            raise ProgramError(f"restic's list of snapshots cannot be read: {error}") from error
        return sorted(map(_to_snapshot, listed), key=lambda snapshot: snapshot.at)

    async def _list_snapshot_ids(self, repository: Repository) -> list[str]:
        ended, lines = await self._list(repository, "list", "snapshots")
        _raise_on_failure(repository, ended)
        return b" ".join(lines).decode().split()

    async def _list(self, repository: Repository, *args: str) -> tuple[programs.Ended, list[bytes]]:
        """Run a command that only reads, and return its end and its output."""
        lines: list[bytes] = []
        ended = await self._run_with_timeout(
            repository, _LIST_TIMEOUT_S, *args, "--no-lock", stdout=lines.append
        )
        return ended, lines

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
        summary = _Message()
        errors = _ReadErrors(maxlen=programs.error_lines().maxlen)

        def on_line(line: bytes) -> None:
            nonlocal summary
            message = _parse_message(line)
            summary = message if message.snapshot_id else summary
            progress(message.bytes_done or message.total_bytes_processed)

        args = ["--json", f"--host={host}", "--group-by=host"]
        args += (f"--tag={tag}" for tag in tags)
        filename_option = f"--stdin-filename={_DUMP}"
        volumes = content if isinstance(content, tuple) else ()
        folders = folders or {}
        if volumes or folders:
            # Each volume is named by its last two components, `NAME/_data`.
            args += ["--", *(str(Path(*Path(path).parts[-2:])) for path in volumes)]
            args += (f"{name}/_data" for name in folders)
        elif isinstance(content, Command):
            args += [
                "--stdin-from-command",
                filename_option,
                "--",
                *self._make_pipe_command(content),
            ]
        else:
            args += ["--stdin", filename_option]
        with _find_common_parent(volumes, list(folders)) as cwd:
            binds = {f"{cwd}/{name}/_data": path for name, path in folders.items()}
            run = functools.partial(
                self._back_up,
                repository,
                *args,
                cwd=cwd,
                stdout=on_line,
                errors=errors,
                volumes=(*volumes, *binds),
                binds=binds,
                old_kernel=OldKernel.READ_LINK_TREE,
            )
            if isinstance(content, AsyncIterator):
                ended = await _feed(run, content)
            else:
                with programs.in_memory(content if isinstance(content, bytes) else b"") as file:
                    ended = await run(stdin=file.fileno())
        if errors.skipped:
            reason = f"volume {errors.skipped} cannot be read: check the disk that it is on"
            ended = programs.Ended(_EXIT_INCOMPLETE, [reason])
        if ended.status == _EXIT_INCOMPLETE and summary.snapshot_id:
            if errors.has_unreadable or errors.skipped:
                await self._run(repository, "forget", summary.snapshot_id)
            else:
                ended = programs.Ended(0, ())
        _raise_on_failure(repository, ended)
        return Snapshot(
            id=summary.snapshot_id,
            at=_to_nanoseconds(summary.backup_start),
            host=host,
            tags=tuple(tags),
            size_bytes=summary.total_bytes_processed,
        )

    async def restore(
        self, repository: Repository, snapshot_id: str, volume: str, path: str, progress: Progress
    ) -> None:
        """See `Archive`.  restic makes the directory anew, so that it gets its owner and mode.

        It checks each blob as it reads it.  `--verify` would only read all files a second time.
        """
        target = Path(path)
        await asyncio.to_thread(target.rmdir)
        args = ("restore", "--json", "--no-lock", "--sparse", _EXCLUDE_SELINUX_LABELS)
        # Others may own the parents of a host folder, so restic gets a path that they cannot change.
        with programs.make_mount_point() as parent:
            ended = await self._run(
                repository,
                *args,
                f"--target={parent}",
                f"--include=/{target.name}",
                f"{snapshot_id}:/{volume}",
                stdout=lambda line: progress(_parse_message(line).bytes_restored),
                volumes=[parent],
                binds={parent: str(target.parent)},
                old_kernel=OldKernel.RUN,  # a task that loads a dump has only the removed directory
            )
        if await asyncio.to_thread(target.is_symlink):  # the engine would delete what it leads to
            await asyncio.to_thread(target.unlink)
        if ended.status and any(f"{volume}: not found" in line for line in ended.errors):
            raise NotInBackupError(
                f"the backup has no volume {volume}: choose another one with --at"
            )
        _raise_on_failure(repository, ended)

    async def load(self, repository: Repository, snapshot_id: str, into: Command | None) -> None:
        """See `Archive`."""
        if into is None:
            await self._dump(repository, snapshot_id, "/", subprocess.DEVNULL)
            return
        loaded: list[programs.Ended] = []

        async def feed(descriptor: int) -> None:
            with os.fdopen(descriptor, "rb"):
                loaded.append(
                    await programs.run(self._make_pipe_command(into, "--input"), stdin=descriptor)
                )

        reading, writing = os.pipe()
        async with asyncio.TaskGroup() as group:
            group.create_task(feed(reading))
            with os.fdopen(writing, "wb"):
                args = ("dump", "--no-lock", snapshot_id, f"/{_DUMP}")
                dumped = await self._run(repository, *args, stdout=writing)
        # A negative status is a signal, which restic gets if the command stops reading early.
        if dumped.status > 0:
            _raise_on_failure(repository, dumped)
        if loaded[0].status or dumped.status:
            raise ProgramError(" ".join(loaded[0].errors) or "the command did not read the dump")

    async def read(self, repository: Repository, snapshot_id: str) -> bytes:
        """See `Archive`."""
        with programs.in_memory(b"") as file:
            await self._dump(repository, snapshot_id, f"/{_DUMP}", file.fileno())
            file.seek(0)
            return file.read()

    async def stream(self, repository: Repository, snapshot_id: str) -> AsyncGenerator[bytes]:
        """See `Archive`."""
        ours, theirs = socket.socketpair()

        async def dump() -> None:
            with theirs:
                await self._dump(repository, snapshot_id, f"/{_DUMP}", theirs.fileno())

        with ours, theirs:
            ours.setblocking(False)
            # A TaskGroup around a `yield` would cancel the caller, wherever that is then.
            dumping = asyncio.ensure_future(dump())  # noqa: TID251 - awaited below
            try:
                while chunk := await asyncio.get_running_loop().sock_recv(ours, _CHUNK_BYTES):
                    yield chunk
                await dumping
            finally:
                dumping.cancel()
                with contextlib.suppress(asyncio.CancelledError, ProgramError, OSError):
                    await dumping

    async def check(self, repository: Repository, part: int, parts: int) -> None:
        """See `Archive`.  restic bypasses its cache, and deletes nothing."""
        await self._remove_stale_locks(repository)
        args = ("check", f"--read-data-subset={part}/{parts}")
        ended = await self._run(repository, *args, wrapper=_LOW_PRIORITY)
        text = "\n".join(ended.errors)
        if ended.status == 1 and "repository contains errors" in text:
            detail = f" ({match[0][:200]})" if (match := _DAMAGE.search(text)) else ""
            raise DamagedRepositoryError(f"a part of {repository.location} cannot be read{detail}")
        _raise_on_failure(repository, ended)

    async def prune(
        self, repository: Repository, host: str, keep: Mapping[str, int], tag: str = ""
    ) -> None:
        """See `Archive`."""
        await self._remove_stale_locks(repository)
        keep = dict(keep)
        within = f"--keep-within={keep.pop('within', 1)}d"
        args = ("forget", "--prune", f"--host={host}", "--group-by=host", within)
        counts = (f"--keep-{period}={count}" for period, count in keep.items())
        tag_options = [f"--tag={tag}"] if tag else []
        _raise_on_failure(repository, await self._run(repository, *args, *tag_options, *counts))

    async def delete(self, repository: Repository, snapshot_ids: Sequence[str]) -> None:
        """See `Archive`."""
        await self._remove_stale_locks(repository)
        _raise_on_failure(
            repository, await self._run(repository, "forget", "--prune", "--", *snapshot_ids)
        )

    async def _remove_stale_locks(self, repository: Repository) -> None:
        has_unique_hostname = bool(_make_lock_hostname())
        if has_unique_hostname or await self._is_safe_to_unlock(repository):
            _raise_on_failure(
                repository, await self._run_with_timeout(repository, OPEN_S, "unlock")
            )

    async def _is_safe_to_unlock(self, repository: Repository) -> bool:
        """Return whether there are locks, and none may be in use on a host with the same name."""
        ids: list[bytes] = []
        args = ("list", "locks", "--no-lock")
        _raise_on_failure(
            repository, await self._run_with_timeout(repository, OPEN_S, *args, stdout=ids.append)
        )
        for lock_id in ids:
            lines: list[bytes] = []
            args = ("cat", "lock", "--no-lock")
            await self._run_with_timeout(
                repository, OPEN_S, *args, lock_id.decode(), stdout=lines.append
            )
            try:
                lock = msgspec.json.decode(b"".join(lines), type=_Lock)
            except msgspec.DecodeError:  # its holder may have replaced it just now
                return False
            age = datetime.now(UTC) - lock.time  # noqa: TID251 - the clock that restic reads
            if age <= _LOCK_LIFETIME and lock.hostname == socket.gethostname():
                return False
        return bool(ids)

    async def _back_up(
        self, repository: Repository, *args: str, errors: deque[str], **options: Any
    ) -> programs.Ended:
        """Run `restic backup`, and repeat it without a parent if a snapshot is damaged.

        Any damaged snapshot ends restic's search for a parent.  That happens before it reads any
        input, so the command can be repeated.
        """
        ended = await self._run(repository, "backup", *args, errors=errors, **options)
        if ended.status == 1 and any("Error loading snapshot" in line for line in errors):
            errors.clear()
            ended = await self._run(
                repository, "backup", "--force", *args, errors=errors, **options
            )
        return ended

    async def _dump(self, repository: Repository, snapshot_id: str, path: str, stdout: int) -> None:
        args = ("dump", "--no-lock", snapshot_id, path)
        _raise_on_failure(repository, await self._run(repository, *args, stdout=stdout))

    def _make_pipe_command(self, command: Command, *flags: str) -> tuple[str, ...]:
        return own_command("pipe", *flags, self._engine, command.container_id, *command.argv)

    async def _run_with_timeout(
        self, repository: Repository, limit_s: Seconds, *args: str, **options: Any
    ) -> programs.Ended:
        """Run a command that needs few requests, and give up early if the storage keeps failing."""
        errors = programs.error_lines()
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(limit_s) as deadline, asyncio.TaskGroup() as group:
                watching = group.create_task(_expire_after_retries(errors, deadline))
                ended = await self._run_without_raising(repository, args, errors=errors, **options)
                watching.cancel()
            return ended
        cause = re.sub(r".* retrying after [^ ]+ ", "", errors[-1]) if errors else "no answer"
        raise ProgramError(
            f"{repository.location} cannot be reached ({cause}): check the location, the network "
            "and the credentials"
        )

    async def _run_without_raising(
        self, repository: Repository, args: Sequence[str], **options: Any
    ) -> programs.Ended:
        try:
            return await self._run(repository, *args, **options)
        except (ProgramError, OSError) as error:
            return programs.Ended(1, [str(error)])

    async def _run(
        self,
        repository: Repository,
        *args: str,
        stdout: int | Callable[[bytes], None] = subprocess.DEVNULL,
        wrapper: Sequence[str] = (),
        **options: Any,
    ) -> programs.Ended:
        await self._check_version()
        landmark = Path(repository.landmark or "/")
        if not await asyncio.to_thread(landmark.exists):
            raise ProgramError(
                f"this host has no {landmark}: mount the same directory for backups on all nodes"
            )
        environment = {
            **repository.environment,
            "RESTIC_REPOSITORY": repository.location,
            "RESTIC_PROGRESS_FPS": "1",
        }
        argv = (
            *wrapper,
            programs.find("restic") if wrapper else "restic",
            *self._cache,
            _SSH,
            *args,
        )
        hostname = "" if "--no-lock" in args else _make_lock_hostname()
        return await programs.run(
            argv, environment=environment, stdout=stdout, hostname=hostname, **options
        )

    async def _check_version(self) -> None:
        if self._has_supported_version:
            return
        lines: list[bytes] = []
        await programs.run(("restic", "version"), stdout=lines.append)
        match = re.match(rb"restic (\d+)\.(\d+)\.(\d+)", b"".join(lines))
        self._has_supported_version = bool(
            match and tuple(map(int, match.groups())) >= _MIN_VERSION
        )
        if not self._has_supported_version:
            oldest = ".".join(map(str, _MIN_VERSION))
            raise ProgramError(f"{programs.find('restic')} is too old: install {oldest} or later")


def _make_lock_hostname() -> str:
    """Return a host name that is unique to this boot and PID namespace, or "" if none can be set.

    A clone of the host has everything that is on the disk, so the name must depend on the boot.
    """
    if not programs.can_set_hostname():
        return ""
    boot_id = Path("/proc/sys/kernel/random/boot_id").read_text()
    pid_namespace = Path("/proc/self/ns/pid").readlink()
    digest = hashlib.sha256(f"{boot_id}{pid_namespace}".encode()).hexdigest()
    return f"{socket.gethostname()[:40]}-{digest[:16]}"


@contextlib.contextmanager
def _find_common_parent(volumes: Sequence[str], folder_names: Sequence[str]) -> Iterator[str]:
    """Yield a directory that has each volume as `NAME/_data`, even if only some are in the pool.

    It also has such a mount point for each host folder.
    """
    parents = {str(Path(path).parents[1]) for path in volumes} or {"/"}
    if len(parents) == 1 and not folder_names:
        yield parents.pop()
        return
    with tempfile.TemporaryDirectory(prefix="swarmd-backup-", dir="/run") as directory:
        for place in (Path(path).parent for path in volumes):
            Path(directory, place.name).symlink_to(place)
        for name in folder_names:
            Path(directory, name, "_data").mkdir(parents=True)
        yield directory


async def _feed(
    run: Callable[..., Coroutine[None, None, programs.Ended]], chunks: AsyncIterator[bytes]
) -> programs.Ended:
    """Run restic with these chunks as its input.

    restic would save a truncated input as if it were complete.  So if reading the chunks fails,
    restic is ended before its input is closed.  If swarmd dies, the kernel kills restic.
    """
    ours, theirs = socket.socketpair()

    async def send() -> None:
        async for chunk in chunks:
            await asyncio.get_running_loop().sock_sendall(ours, chunk)
        ours.shutdown(socket.SHUT_WR)

    async def run_both() -> programs.Ended:
        async with asyncio.TaskGroup() as group:
            sending = group.create_task(send())
            ended = await run(stdin=theirs.fileno())
            sending.cancel()
        return ended

    with ours, theirs:
        ours.setblocking(False)
        return await convert_bugs(run_both(), ProgramError, SwarmError, OSError)


async def _expire_after_retries(errors: deque[str], deadline: asyncio.Timeout) -> None:
    """Expire the deadline once restic has failed twice to reach the storage."""
    while sum("retrying after" in line for line in errors) < 2:  # noqa: ASYNC110 - nothing announces it
        await asyncio.sleep(0.1)
    expire(deadline)


def _raise_on_failure(repository: Repository, ended: programs.Ended) -> None:
    if ended.status in _ADVICE:
        raise ProgramError(_ADVICE[ended.status].format(repository.location))
    if ended.status:
        messages = (_parse_message(line.encode()) for line in ended.errors)
        lines = [(line.error or line).message for line in messages]
        # If `swarmd pipe` has printed an error, that has the cause.
        pipe_errors = [line.partition(": ")[2] for line in lines if line.startswith("subprocess ")]
        text = " ".join(pipe_errors or lines[-3:]) or f"restic {ended.how}"
        if "SFTP" in text or "sftp" in text:
            text += ": root must be able to log in there with ssh, without any question"
        raise ProgramError(text)


def _check_listing(repository: Repository, errors: Sequence[str], *, skips: bool) -> None:
    """Raise if the listing is incomplete.  Before 0.20, `restic snapshots` exits with 0 even then."""
    text = "\n".join(errors)
    if match := re.search("could not load snapshots: (.*)", text):
        raise ProgramError(
            f"{repository.location} cannot be listed ({match[1]}): check the storage, and try again"
        )
    if match := re.search(r'Ignoring "(\w+)": (.*)', text):
        _report_unreadable(repository, match[1], match[2], skips=skips)


def _find_fatal_damage(ended: programs.Ended) -> re.Match[str] | None:
    """Match the short id and the cause, if restic has failed for one snapshot's file."""
    messages = (_parse_message(line.encode()) for line in ended.errors if ended.status)
    text = "\n".join((message.error or message).message for message in messages)
    return re.search(r"failed to load snapshot (\w+): (.*)", text)


def _report_unreadable(
    repository: Repository, snapshot_id: str, cause: str, *, skips: bool
) -> None:
    """Raise UnreadableSnapshotError, or only log it if the caller `skips` such snapshots."""
    text = (
        f"the file snapshots/{snapshot_id} of {repository.location} cannot be read ({cause}): "
        "if it is damaged, replace it from a copy, or move it out of the repository"
    )
    if not skips:
        raise UnreadableSnapshotError(text)
    log.warning("a list of backups is incomplete", extra={"reason": text})


def _parse_message(line: bytes) -> _Message:
    try:
        return msgspec.json.decode(line, type=_Message)
    except msgspec.DecodeError, UnicodeDecodeError:
        return _Message(message=line.decode(errors="replace"))


def _to_snapshot(listed: _ListedSnapshot) -> Snapshot:
    size = listed.summary.total_bytes_processed if listed.summary else 0
    at = _to_nanoseconds(listed.time)
    volumes = tuple(path.parent.name for path in map(Path, listed.paths) if path.name == "_data")
    return Snapshot(
        id=listed.id,
        at=at,
        host=listed.hostname,
        tags=listed.tags,
        size_bytes=size,
        volumes=volumes,
    )


def _to_nanoseconds(moment: datetime | None) -> int:
    return round(moment.timestamp() * 1e6) * 1000 if moment else 0
