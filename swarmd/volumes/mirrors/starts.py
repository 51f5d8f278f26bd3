"""Copies a pooled slot's small volumes into the pool before a task starts with them.

A *slot* is one replica of a service, and the *pool* is the btrfs file system for mirrored volumes.
Volumes that are outside the pool normally enter it by a move, which stops the slot.  For a new
service, that could stop a database while it creates its first files.  So small volumes are copied
into the pool just before the task starts.
"""

import contextlib
import logging
from collections import Counter
from collections.abc import AsyncIterator, Callable, Collection, Sequence
from http import HTTPStatus

from swarmd.agent.local import Local
from swarmd.errors import EngineError, SwarmError
from swarmd.model.settings import mirror_interval
from swarmd.model.storage.folders import STORE_SUFFIX, is_folder_volume
from swarmd.model.storage.homes import volumes_of
from swarmd.model.storage.mirror import Mirror
from swarmd.model.storage.protection import is_protected
from swarmd.model.storage.stamps import Condition
from swarmd.model.storage.volumes import home_slot
from swarmd.ports import Seconds, Volume
from swarmd.ports.bundle import Ports
from swarmd.volumes.mirrors.keeper import MirrorKeeper
from swarmd.volumes.mirrors.pool import LocalPool, describe_removed_volumes, find_own_tree

log = logging.getLogger(__name__)

#: How long to wait for the leader to name the mirror, which it does just after a slot's first task.
_SESSION_TIMEOUT_S: Seconds = 2.0


class TaskStarts:
    """Prepares pooled volumes for task starts.  `list_tasks` returns the agent's tasks."""

    def __init__(
        self, ports: Ports, keeper: MirrorKeeper, list_tasks: Callable[[], Sequence[Local]]
    ) -> None:
        self._ports = ports
        self._keeper = keeper
        self._list_tasks = list_tasks
        #: the ids of the tasks whose containers are about to start
        self._starting = Counter[str]()

    @contextlib.asynccontextmanager
    async def guard(self, container_id: str) -> AsyncIterator[None]:
        """Wrap a container's start: prepare its volumes, and keep them in place meanwhile."""
        tasks = self._list_tasks()
        local = next(
            (task for task in tasks if task.container and task.container.id == container_id), None
        )
        if local is None or not volumes_of(local.spec) or not await self._has_pool(local):
            yield
            return
        owner, slot = home_slot(local.spec.labels, local.spec.name, local.task.slot)
        subject = f"{owner}.{slot}"
        # The task's labels may be older than its service's, so ask what the leader has sent.
        wait_s = _SESSION_TIMEOUT_S if mirror_interval(local.spec.labels) else 0
        mirror = await self._keeper.find_mirror(subject, wait_s)
        async with self._keeper.rearranging:
            # A removed volume is normally noticed by its missing stamp, the file that identifies
            # its data.  That fails if the volume was removed before it got its first stamp.
            conditions = {copy.condition for copy in local.task.copies}
            if mirror and (not conditions or Condition.NEW in conditions):
                await self._check_volumes(local, mirror)
            is_pooled = mirror is not None or await self._joins_tree(local, subject)
            if is_pooled and not self._keeper.is_busy(subject):
                await self._adopt(local, subject)
            self._keeper.on_volumes_changed()
            await self._copy_ownership(local)
            self._starting[local.task.id] += 1
        try:
            yield
        finally:
            self._starting -= Counter([local.task.id])

    async def _has_pool(self, local: Local) -> bool:
        if mirror_interval(local.spec.labels):
            return await self._keeper.detect_pool()
        return bool(self._keeper.pool_state)

    async def _joins_tree(self, local: Local, subject: str) -> bool:
        """Return whether the slot is protected and has volumes in the pool, which new ones join."""
        if not is_protected(local.spec.labels):
            return False
        trees = map(find_own_tree, await self._ports.engine.list_volumes())
        return any(tree and tree.subject == subject for tree in trees)

    async def _check_volumes(self, local: Local, mirror: Mirror) -> None:
        """Fail the start if the engine has made an empty volume in place of a removed one."""
        volumes = await self._list_task_volumes(local)
        if problem := describe_removed_volumes(
            mirror, [volume.name for volume in volumes], volumes
        ):
            raise EngineError(HTTPStatus.PRECONDITION_FAILED, problem)

    async def _list_task_volumes(self, local: Local) -> list[Volume]:
        return [
            volume
            for volume in await self._ports.engine.list_volumes()
            if any(name.endswith(f".{local.task.id}") for name in volume.stopped)
        ]

    async def _adopt(self, local: Local, subject: str) -> None:
        """Move the task's small volumes into the pool.  A failure is only logged."""
        try:
            if pool := await LocalPool.find(self._ports):
                volumes = await self._ports.engine.list_volumes()
                await pool.adopt(subject, _select_adoptable(local, volumes, self._starting))
        except (SwarmError, OSError) as error:
            extra = {"slot": subject, "reason": str(error) or "it took too long"}
            log.warning("a task starts with a volume outside the pool", extra=extra)

    async def _copy_ownership(self, local: Local) -> None:
        assert self._ports.pool is not None
        for volume in await self._list_task_volumes(local):
            if volume.link:
                with contextlib.suppress(FileNotFoundError):  # the engine will report it
                    await self._ports.pool.pass_owner(volume.link)


def _select_adoptable(
    local: Local, volumes: Sequence[Volume], starting: Collection[str]
) -> set[str]:
    """Return the task's named volumes with data that no other container is using, and their stores."""
    read_only = {volume.name for volume in volumes_of(local.spec) if not volume.is_writable}
    names = set()
    for volume in volumes:
        task_ids = {name.rpartition(".")[2] for name in volume.stopped}
        is_plain = volume.driver == "local" and not volume.options and not volume.target
        is_free = not volume.running and task_ids.isdisjoint(starting)
        has_data = volume.name not in read_only or is_folder_volume(volume.name)
        if local.task.id in task_ids and is_plain and is_free and has_data:
            names |= {volume.name, volume.name + STORE_SUFFIX}
    return names
