"""Copies the log of each ended task from the engine into files, and drops old files.

A log is copied when its container has ended, so `docker container prune` loses nothing.  A copy
resumes after the last line that is on the disk, so a restart or a power cut only delays it.  The
agent waits for a copy only before it removes that container, and not for long.

A task's log is stored in several files, called *parts*.  A `Local` is the agent's record of a task
on this node.
"""

import asyncio
import contextlib
import itertools
import logging
import zlib
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence

from swarmd.agent.local import Local
from swarmd.config import KeptLogsConfig
from swarmd.errors import EngineError
from swarmd.kept_logs import lines
from swarmd.kept_logs.parts import PART_BYTES, Part, lacking_bytes, oldest_kept, part_named, to_drop
from swarmd.kept_logs.query import Origin, origin_of
from swarmd.lib.bell import Bell
from swarmd.lib.turns import in_turns
from swarmd.model.cluster import HOUR
from swarmd.model.ids import ClusterID, TaskID
from swarmd.ports import DiskSpace, Seconds
from swarmd.ports.bundle import Ports

log = logging.getLogger(__name__)

#: Only this many lines from the end of a log are copied, because reading a log costs the engine and
#: the daemon CPU time.
MOST_LINES = 500_000
#: How long a container's removal waits for the copy of its whole log.  `WHOLE_S + LAST_S` is less
#: than the time that `swarmd down` waits for a volume to be free.
WHOLE_S = 15.0
#: How long a removal then waits for the last `LAST_LINES` lines alone.
LAST_S = 10.0
LAST_LINES = 1_000
#: How often the free space is checked.
TIDY_S: Seconds = 10.0
#: On a disk with room, the files are reviewed only once in this many checks.
_REVIEW_INTERVALS = 60
#: Logs that are younger than this are not dropped to make room for an image.
_SPARED_FOR_IMAGES = 24 * HOUR
_MAX_PARALLEL_COPIES = 2
_ENDED = ("exited", "dead")
#: zlib's setting for the format of gzip.
GZIP = 31


class Keeper:
    """The kept logs of one node."""

    def __init__(
        self,
        ports: Ports,
        config: KeptLogsConfig,
        cluster_id: ClusterID,
        tasks: Callable[[], Iterable[Local]],
    ) -> None:
        self._ports = ports
        self._config = config
        self._cluster_id = cluster_id
        #: Returns the tasks that the agent has now.
        self.tasks = tasks
        #: The parts by task and number.  None until the disk has been read.
        self._parts: dict[TaskID, dict[int, Part]] | None = None
        #: The agent's tasks for which a copy of the log was attempted.
        self._attempted_ids: set[TaskID] = set()
        #: The agent's tasks with nothing left to copy.
        self._finished_ids: set[TaskID] = set()
        self._copy_locks: dict[TaskID, asyncio.Lock] = {}
        self._copy_limit = asyncio.Semaphore(_MAX_PARALLEL_COPIES)
        #: held while files are listed, written or deleted
        self._files_lock = asyncio.Lock()
        self._wakeup = Bell()
        #: The pruner sets this.  It removes old images, which go before any log.
        self.free_images: Callable[[], Awaitable[None]] | None = None

    def look(self) -> None:
        """Wake `run`, because a container may have ended."""
        self._wakeup.ring()

    async def run(self) -> None:
        """Copy and drop logs until cancelled."""
        async with asyncio.TaskGroup() as group:
            group.create_task(self._keep_tidy())
            while self._config.size_bytes:
                local_tasks = {local.task.id: local for local in self.tasks()}
                self._attempted_ids &= local_tasks.keys()
                self._finished_ids &= local_tasks.keys()
                self._copy_locks = {
                    key: lock for key, lock in self._copy_locks.items() if key in local_tasks
                }
                for task_id, local in local_tasks.items():
                    has_ended = local.container and local.container.status in _ENDED
                    if has_ended and task_id not in self._attempted_ids:
                        self._attempted_ids.add(task_id)
                        await self._keep(local)
                await self._wakeup.wait()

    async def before_removal(self, container_id: str) -> None:
        """Kill the container, as its removal would, and keep its log.  Failures are only logged."""
        matching = (
            local
            for local in self.tasks()
            if local.container and local.container.id == container_id
        )
        local = next(matching, None)
        if not (self._config.size_bytes and local and local.container):
            return
        if local.container.status == "created":
            return
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(WHOLE_S):
                if local.container.status not in _ENDED:
                    with contextlib.suppress(EngineError):  # the removal tries it again
                        await self._ports.engine.kill_container(container_id, "SIGKILL")
                await self._keep(local)
                return
        log.warning(
            "copying a task's log takes too long: skipping to its last lines",
            extra={"task": local.task.id},
        )
        self._finished_ids.add(local.task.id)
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(LAST_S):
                await self._try_copy(local, LAST_LINES)

    async def parts(self) -> Mapping[TaskID, Sequence[Part]]:
        """Return the parts of each task, in their order.  Raises OSError."""
        parts_by_task = await self._load_parts()
        return {
            task_id: [task_parts[number] for number in sorted(task_parts)]
            for task_id, task_parts in parts_by_task.items()
        }

    async def drop_oldest(self, disk: DiskSpace) -> bool:
        """Delete the oldest logs on this disk to make room for an image.  Return whether any were.

        The logs of the last day stay, because the image may never fit however much is dropped.
        Raises OSError.
        """
        parts_by_task = await self._load_parts()
        if not parts_by_task:
            return False
        log_disk = await self._ports.log_files.space()
        if log_disk.total_bytes != disk.total_bytes:  # the logs are on another disk
            return False
        async with self._files_lock:
            now = self._ports.clock.wall()
            parts = (part for task_parts in parts_by_task.values() for part in task_parts.values())
            old = [part for part in parts if part.last < now - _SPARED_FOR_IMAGES]
            dropped = to_drop(old, self._config, now, PART_BYTES)
            await self._delete(parts_by_task, dropped)
        if dropped:
            log.warning(
                "dropped kept logs to make room for an image", extra={"files": len(dropped)}
            )
        return bool(dropped)

    async def erase(self) -> None:
        """Delete all kept logs; `run` must have ended.  Raises OSError."""
        files = self._ports.log_files
        await files.delete([name for name in await files.list() if part_named(name, 0)])
        self._parts = None

    async def _load_parts(self) -> dict[TaskID, dict[int, Part]]:
        """Return the parts, reading the disk on the first call.

        Logs of another swarm, which an interrupted leave has left behind, are deleted.
        """
        if self._parts is not None:
            return self._parts
        async with self._files_lock:
            if self._parts is None:
                files = self._ports.log_files
                parts: dict[TaskID, dict[int, Part]] = {}
                foreign = []
                async for name, size in in_turns((await files.list()).items()):
                    if (part := part_named(name, size)) and part.cluster_id != self._cluster_id:
                        foreign.append(name)
                    elif part:
                        parts.setdefault(part.origin.task_id, {})[part.number] = part
                await files.delete(foreign)
                self._parts = parts
            return self._parts

    async def _keep(self, local: Local) -> None:
        task_id = local.task.id
        async with self._copy_locks.setdefault(task_id, asyncio.Lock()):
            if task_id not in self._finished_ids:
                async with self._copy_limit:
                    if await self._try_copy(local, MOST_LINES):
                        self._finished_ids.add(task_id)

    async def _try_copy(self, local: Local, tail: int) -> bool:
        """Copy the log.  Return False if another attempt might keep more."""
        try:
            await self._copy(local, tail)
        except (EngineError, OSError) as error:
            if isinstance(error, EngineError) and error.status in (*lines.GONE, lines.UNREADABLE):
                return True
            extra = {"task": local.task.id, "reason": str(error)}
            log.warning("could not keep a task's log", extra=extra)
            return False
        return True

    async def _copy(self, local: Local, tail: int) -> None:
        assert local.container is not None
        origin = origin_of(local.task, local.spec)
        ports = self._ports
        copied_parts = (await self._load_parts()).get(origin.task_id, {}).values()
        oldest = oldest_kept(self._config, ports.clock.wall())
        since = max([oldest, *(part.last + 1 for part in copied_parts)])
        pieces = lines.from_engine(ports.engine, local.container.id, tail=tail, since=since)
        draft = _Draft()
        async with contextlib.aclosing(pieces):
            try:
                async for piece in pieces:
                    if tail != LAST_LINES and origin.task_id in self._finished_ids:
                        return  # `before_removal` has given up this copy for the last lines
                    draft.add(piece)
                    if draft.text_bytes >= PART_BYTES:
                        await self._write(origin, draft)
                        draft = _Draft()
            except EngineError:
                await self._write(origin, draft)  # a power cut may have damaged the log's end
                raise
        await self._write(origin, draft)

    async def _write(self, origin: Origin, draft: _Draft) -> None:
        if not draft.lines:
            return
        parts_by_task = await self._load_parts()
        data = draft.finish()
        async with self._files_lock:
            name = Part(
                cluster_id=self._cluster_id,
                origin=origin,
                number=max(parts_by_task.get(origin.task_id, ()), default=0) + 1,
                first=lines.time_of(draft.first),
                last=lines.time_of(draft.last),
                lines=draft.lines,
                size_bytes=len(data),
            ).name
            # Parse the name as a restart would.  That also refuses a name that leads out of the
            # folder.
            if (part := part_named(name, len(data))) is None:
                raise OSError(f"{name!r} is no name for a file")
            if await self._make_room(parts_by_task, part):
                # Record the part before the write, because a cancelled write still creates the
                # file.
                parts_by_task.setdefault(origin.task_id, {})[part.number] = part
                try:
                    await self._ports.log_files.write(name, data)
                except OSError:
                    _forget(parts_by_task, part)
                    raise

    async def _make_room(
        self, parts_by_task: dict[TaskID, dict[int, Part]], new: Part | None
    ) -> bool:
        """Drop the parts that must go, and return False if there is no room for `new`.

        Call with `_files_lock` held.
        """
        files = self._ports.log_files
        parts = [part for task_parts in parts_by_task.values() for part in task_parts.values()]
        lacking = lacking_bytes(await files.space())
        if new:
            parts.append(new)
            lacking += new.size_bytes
        dropped = to_drop(parts, self._config, self._ports.clock.wall(), lacking)
        if lacking > 0:
            log.warning(
                "the disk is almost full: dropping the oldest kept logs",
                extra={"files": len(dropped)},
            )
        old = [part for part in dropped if part is not new]
        await self._delete(parts_by_task, old)
        is_new_part_dropped = len(old) != len(dropped)
        return not is_new_part_dropped

    async def _delete(
        self, parts_by_task: dict[TaskID, dict[int, Part]], parts: list[Part]
    ) -> None:
        if parts:
            await self._ports.log_files.delete([part.name for part in parts])
        for part in parts:
            _forget(parts_by_task, part)

    async def _keep_tidy(self) -> None:
        has_failed = False
        for count in itertools.count():
            try:
                parts_by_task = await self._load_parts()
                is_full = (
                    bool(parts_by_task) and lacking_bytes(await self._ports.log_files.space()) > 0
                )
                if is_full and self.free_images:
                    await self.free_images()
                if is_full or (parts_by_task and count % _REVIEW_INTERVALS == 0):
                    async with self._files_lock:
                        await self._make_room(parts_by_task, None)
                has_failed = False
            except OSError as error:
                if not has_failed:
                    log.warning("could not drop old kept logs", extra={"reason": str(error)})
                has_failed = True
            await asyncio.sleep(TIDY_S)


def _forget(parts_by_task: dict[TaskID, dict[int, Part]], part: Part) -> None:
    task_parts = parts_by_task[part.origin.task_id]
    del task_parts[part.number]
    if not task_parts:
        del parts_by_task[part.origin.task_id]


class _Draft:
    """A part that is being compressed."""

    def __init__(self) -> None:
        self._compressor = zlib.compressobj(wbits=GZIP)
        self._data: list[bytes] = []
        self.text_bytes = 0
        self.lines = 0
        #: The earliest line.
        self.first = b""
        #: The latest line.
        self.last = b""

    def add(self, piece: Sequence[bytes]) -> None:
        text = b"\n".join([*piece, b""])
        self._data.append(self._compressor.compress(text))
        self.text_bytes += len(text)
        self.lines += len(piece)
        self.first = min(self.first or piece[0], *piece)
        self.last = max(self.last, *piece)

    def finish(self) -> bytes:
        return b"".join([*self._data, self._compressor.flush()])
