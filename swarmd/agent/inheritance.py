"""Gives a new task of a Compose project the files that its predecessor wrote outside its volumes.

Compose starts the same container again after a stop, a crash or a reboot.  Here each task has a new
container, with its own addresses and secrets.  So just before its start, it *inherits* the files of
the container that its *slot* (its replica) has used last on this node.  As under Compose, a container
with another spec or image starts afresh.

Everything is derived from the engine's containers, so a crash of swarmd at any point loses nothing.
"""

import logging
from collections.abc import Callable, Sequence
from typing import NamedTuple

from swarmd.agent.local import Local
from swarmd.agent.task import is_alive, is_going
from swarmd.errors import EngineError, ProgramError
from swarmd.model.deployment.project import keeps_files
from swarmd.model.ids import TaskID
from swarmd.model.sameness import is_same_container
from swarmd.model.spec import ServiceSpec
from swarmd.ports import Container, Engine, Timestamp

log = logging.getLogger(__name__)


class Former(NamedTuple):
    """The container of an earlier task of the slot."""

    container: Container
    spec: ServiceSpec
    #: when it last ran, or inherited files without running; 0 if it has done neither
    used_at: Timestamp


def choose_donor(spec: ServiceSpec, image_id: str, formers: Sequence[Former]) -> Container | None:
    """Return the container whose files a new one with this spec and image gets, if any."""
    if any(is_alive(former.container) for former in formers):
        return None
    used = (former for former in formers if former.used_at)
    last = max(used, key=lambda former: former.used_at, default=None)
    if last and last.container.image_id == image_id and is_same_container(last.spec, spec):
        return last.container
    return None


class Inheritance:
    """Moves the files of this node's slots from task to task.

    `warn` adds a warning to a task's status.
    """

    def __init__(
        self,
        engine: Engine,
        list_tasks: Callable[[], Sequence[Local]],
        warn: Callable[[TaskID, str], None],
    ) -> None:
        self._engine = engine
        self._list_tasks = list_tasks
        self._warn = warn

    async def hand_down(self, container_id: str) -> None:
        """Give a container that is about to start its slot's files.  This may be repeated.

        Raises EngineError if the engine is unreachable.  After any other failure the task starts
        without the files, which stay in the former container.
        """
        tasks = self._list_tasks()
        heir = next((local for local in tasks if local.memory.container_id == container_id), None)
        if heir is None or not keeps_files(heir.spec):
            return
        siblings = [local for local in tasks if _is_sibling(local, heir)]
        try:
            if siblings:
                await self._inherit(heir, siblings)
        except (EngineError, ProgramError, OSError) as error:
            if isinstance(error, EngineError) and error.is_unreachable:
                raise
            text = (
                f"the task lacks the files that its predecessor wrote outside volumes ({error}): "
                "`docker cp` on its node gets them from the ended container"
            )
            log.warning(
                "could not keep a task's files", extra={"task": heir.task.id, "reason": str(error)}
            )
            self._warn(heir.task.id, text)

    async def _inherit(self, heir: Local, siblings: Sequence[Local]) -> None:
        container = await self._engine.inspect_container(heir.memory.container_id)
        if container is None or container.status != "created":
            return
        formers = [former for local in siblings if (former := await self._inspect(local))]
        donor = choose_donor(heir.spec, container.image_id, formers)
        if donor and not await self._engine.find_inheritance_time(container.id):
            await self._engine.inherit_files(container.id, donor.id)

    async def _inspect(self, local: Local) -> Former | None:
        container = await self._engine.inspect_container(local.memory.container_id)
        if container is None or is_going(container):
            return None
        if container.status == "created":  # Its start may have failed after it got the files.
            used_at = await self._engine.find_inheritance_time(container.id)
        else:
            used_at = max(container.started_at, container.finished_at)
        return Former(container, local.spec, used_at)


def _is_sibling(local: Local, heir: Local) -> bool:
    """Whether this is another task of the heir's slot that has had a container."""
    task = local.task
    is_of_slot = (task.service_id, task.slot) == (heir.task.service_id, heir.task.slot)
    has_container = bool(local.memory.container_id) and not local.is_condemned
    return is_of_slot and has_container and task.id != heir.task.id
