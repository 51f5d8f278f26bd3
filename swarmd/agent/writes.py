"""Finds the host's folders and the anonymous volumes that this node's tasks have written to.

The leader binds a service to this node for them (`model.storage.written`).  A running task's mounts
are searched at intervals, and once more after its end, before that end is reported.  So only a
host's death can hide a write, and only a task's first one.
"""

import asyncio
import logging
from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import partial

from swarmd.agent.local import Local
from swarmd.agent.statuses import with_written
from swarmd.agent.task import is_alive
from swarmd.errors import SwarmError
from swarmd.lib.bell import Bell
from swarmd.model.ids import TaskID
from swarmd.model.storage.writers import holds_data
from swarmd.model.storage.written import (
    ANONYMOUS,
    is_anonymous,
    keeps_anonymous_volume,
    may_be_bound,
    with_image_volumes,
)
from swarmd.model.task import WrittenMount
from swarmd.ports import Clock, Container, Engine, Seconds, Timestamp
from swarmd.ports.engine import ContainerMount
from swarmd.ports.volumes import VolumeFiles

log = logging.getLogger(__name__)

#: A new task is searched at the first interval, which doubles up to the last.
_FIRST_INTERVAL_S: Seconds = 0.5
_LAST_INTERVAL_S: Seconds = 10.0
#: A container with large folders rests so many times as long as its search has taken.
_REST_FACTOR = 50
_LONGEST_REST_S: Seconds = 300.0
#: The search after a task's end delays the report of that end by at most so long.
_LAST_SEARCH_S: Seconds = 10.0


def _list_watched(
    local: Local, container: Container
) -> Iterator[tuple[ContainerMount, WrittenMount]]:
    """Yield each mount that may come to hold the task's data, with the report of a write to it."""
    if not (container.mounts and may_be_bound(local.spec)):
        return
    spec = with_image_volumes(local.spec, local.task.image_volumes)
    known = {mount.target for mount in local.memory.status.written}
    for mount in container.mounts:
        if mount.target in known:
            continue
        if not is_anonymous(spec, mount.target):
            if holds_data(mount.volume or mount.path):
                yield mount, WrittenMount(target=mount.target)
        elif ANONYMOUS.fullmatch(mount.volume) and keeps_anonymous_volume(spec, mount.target):
            others = tuple(other.target for other in container.mounts if other is not mount)
            finding = WrittenMount(target=mount.target, volume=mount.volume, other_targets=others)
            yield mount, finding


def _log_failure(local: Local, mount: ContainerMount, error: Exception) -> None:
    extra = {"task": local.task.id, "target": mount.target, "reason": repr(error)}
    log.warning("could not see whether a task has written to a mount", extra=extra)


class WriteWatch:
    """Searches the mounts of this node's tasks for changed files."""

    def __init__(
        self,
        engine: Engine,
        files: VolumeFiles,
        clock: Clock,
        list_remote_volumes: Callable[[], Sequence[str]],
    ) -> None:
        self._list_remote_volumes = list_remote_volumes
        self._engine = engine
        self._files = files
        self._clock = clock
        #: when each container was asked to start.  Older engines note a start only after the
        #: program's first writes
        self._started_at: dict[str, Timestamp] = {}
        #: the loop's time before which each container is not searched again
        self._rests_until: dict[str, Seconds] = {}
        self._is_on = False
        self._wakeup = Bell()

    def turn_on(self) -> None:
        """Begin to search running tasks, now that the managers store what is found."""
        if not self._is_on:
            self._is_on = True
            self._wakeup.ring()

    def note_start(self, container_id: str) -> None:
        """Note that a container is about to start."""
        self._started_at[container_id] = self._clock.wall()
        self._wakeup.ring()

    async def run(
        self,
        list_tasks: Callable[[], Sequence[Local]],
        update: Callable[[TaskID, Callable[[Local], Local]], None],
    ) -> None:
        """Report the writes of running tasks through `update`, until cancelled."""
        interval_s = _FIRST_INTERVAL_S
        while True:
            if await self._wakeup.wait(interval_s):
                interval_s = _FIRST_INTERVAL_S
                await asyncio.sleep(interval_s)
            if not self._is_on:
                interval_s = _LAST_INTERVAL_S
                continue
            tasks = list_tasks()
            self._forget_others(local.memory.container_id for local in tasks)
            for local in tasks:
                if written := await self._search_running(local):
                    update(local.task.id, partial(with_written, written=written))
            interval_s = min(2 * interval_s, _LAST_INTERVAL_S)

    def _forget_others(self, container_ids: Iterable[str]) -> None:
        kept = set(container_ids)
        self._started_at = {key: at for key, at in self._started_at.items() if key in kept}
        self._rests_until = {key: at for key, at in self._rests_until.items() if key in kept}

    async def _search_running(self, local: Local) -> list[WrittenMount]:
        """Return what a running task has written to.  A mount that fails is searched again later."""
        loop = asyncio.get_running_loop()
        began_at = loop.time()
        container = local.container
        if container is None or not is_alive(container):
            return []
        if began_at < self._rests_until.get(container.id, began_at):
            return []
        written = []
        for mount, finding in _list_watched(local, container):
            try:
                if await self._was_written(container, mount, finding):
                    written.append(finding)
            except (SwarmError, OSError) as error:
                _log_failure(local, mount, error)
        rest_s = min(_REST_FACTOR * (loop.time() - began_at), _LONGEST_REST_S)
        self._rests_until[container.id] = loop.time() + rest_s
        return written

    async def search_ended(self, local: Local, container: Container) -> list[WrittenMount]:
        """Return what a task has written to since the last search, if it has just ended.

        No search follows this one, so a mount that cannot be searched in time counts as written.
        """
        if local.state.is_terminal or is_alive(container) or container.status == "created":
            return []
        deadline = asyncio.get_running_loop().time() + _LAST_SEARCH_S
        written = []
        for mount, finding in _list_watched(local, container):
            try:
                async with asyncio.timeout_at(deadline):
                    if await self._was_written(container, mount, finding):
                        written.append(finding)
            except (SwarmError, OSError) as error:  # a timeout is an OSError
                _log_failure(local, mount, error)
                written.append(finding)
        return written

    async def _was_written(
        self, container: Container, mount: ContainerMount, finding: WrittenMount
    ) -> bool:
        since = self._started_at.get(container.id, container.started_at)
        path = await self._locate(mount, is_unnamed=bool(finding.volume))
        return bool(path) and await self._files.was_written(path, since)

    async def _locate(self, mount: ContainerMount, *, is_unnamed: bool) -> str:
        """Return the directory to search, or "" if the mount needs no search.

        A plain named volume needs none: it binds its service anyway.  One with options does, if
        they lead to a folder of the host.
        """
        if mount.volume not in self._list_remote_volumes():
            return mount.path if is_unnamed or not mount.volume else ""
        volume = None if is_unnamed else await self._engine.inspect_volume(mount.volume)
        if volume is None or volume.driver != "local":
            return ""
        is_folder = not {"bind", "rbind"}.isdisjoint(volume.options.get("o", "").split(","))
        device = volume.options.get("device", "")
        return device if is_folder and holds_data(device) else ""
