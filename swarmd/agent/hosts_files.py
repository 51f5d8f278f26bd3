"""Writes and removes the files that tasks mount as /etc/hosts (`wire.hosts_file`)."""

from collections.abc import Callable

from swarmd.agent.files import container_root
from swarmd.errors import PreconditionError
from swarmd.model.ids import TaskID
from swarmd.ports import Engine, EngineInfo
from swarmd.wire.hosts_file import locate_hosts_folder


class HostsFiles:
    """The files of one engine's tasks."""

    def __init__(self, engine: Engine, info: EngineInfo) -> None:
        self._engine = engine
        self._info = info
        self._folder = locate_hosts_folder(info.root_dir)

    def locate(self, task_id: TaskID) -> str:
        """Return the path of a task's file."""
        return f"{self._folder}/{task_id}"

    async def write(self, task_id: TaskID, text: str) -> None:
        """Write the file of a container that does not run.  Raises SwarmError."""
        owner = container_root(self._info)
        try:
            await self._engine.write_hosts_file(self.locate(task_id), text, owner)
        except OSError as error:
            raise PreconditionError(
                f"the task's /etc/hosts cannot be written to {self._folder}: {error.strerror}. "
                "`swarmd doctor` checks this node's disks"
            ) from error

    async def sweep(self, is_needed: Callable[[TaskID], bool]) -> None:
        """Remove the files that no task needs any more.  Raises OSError."""
        for task_id in map(TaskID, await self._engine.list_hosts_files(self._folder)):
            if not is_needed(task_id):
                await self._engine.remove_hosts_file(self.locate(task_id))
