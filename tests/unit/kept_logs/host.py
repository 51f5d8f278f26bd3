"""One node's keeper and searcher, with real files and grep, and an engine that holds given logs."""

import asyncio
from collections.abc import AsyncGenerator
from pathlib import Path
from types import SimpleNamespace
from typing import Any

from swarmd.agent.local import Local, Memory, Sighting
from swarmd.config import KeptLogsConfig
from swarmd.errors import EngineError
from swarmd.kept_logs.keeper import Keeper
from swarmd.kept_logs.lines import TEXT
from swarmd.kept_logs.query import Batch, Query, Selector
from swarmd.kept_logs.search import Searcher
from swarmd.lib.golang import moment_ns
from swarmd.linux.log_files import HostLogFiles
from swarmd.model.mode import ServiceMode
from swarmd.model.names import NAMESPACE_LABEL
from swarmd.model.spec import SECOND, ServiceSpec, TaskSpec
from swarmd.model.task import Task
from swarmd.ports import Container, DiskSpace, LogChunk

NOW = 1_800_000_000 * SECOND


class Files(HostLogFiles):
    """On a disk whose free space the test sets."""

    free_bytes = 1 << 39

    async def space(self) -> DiskSpace:
        return DiskSpace(used_bytes=(1 << 40) - self.free_bytes, total_bytes=1 << 40)


class Host:
    """Also the engine and the clock."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.files = Files(folder)
        self.now = NOW
        self.tasks: dict[str, Local] = {}
        #: by container; an error is raised when the reading gets there, and None hangs
        self.written: dict[str, list[LogChunk | EngineError | None]] = {}
        self.killed: list[str] = []
        self.start()

    def start(self, cluster_id: str = "cluster", **config: int) -> None:
        """As a new process."""
        ports: Any = SimpleNamespace(engine=self, clock=self, log_files=self.files)
        self.keeper = Keeper(ports, KeptLogsConfig(**config), cluster_id, self.tasks.values)
        self.searcher = Searcher(ports, self.keeper)

    def wall(self) -> int:
        return self.now

    async def kill_container(self, container_id: str, signal: str) -> None:
        self.killed.append(f"{container_id} {signal}")

    async def logs(
        self, container_id: str, *, tail: str, since: str, **_: object
    ) -> AsyncGenerator[LogChunk]:
        if container_id not in self.written:
            raise EngineError(404, "No such container")
        after = moment_ns(since or "0", 0)
        written = self.written[container_id]
        for one in written if tail == "all" else written[max(0, len(written) - int(tail)) :]:
            if one is None:
                await asyncio.Event().wait()
            elif isinstance(one, EngineError):
                raise one
            elif one.at >= after:
                yield one

    def ran(
        self, task_id: str, texts: dict[float, str], service: str = "web", status: str = "exited"
    ) -> None:
        """A task that wrote each text so many seconds after an hour ago.  `a_b` is in the stack `a`."""
        labels = {NAMESPACE_LABEL: service.rpartition("_")[0]}
        chunks = [
            LogChunk(stream=1, at=NOW + int((at - 3600) * SECOND), data=f"{text}\n".encode())
            for at, text in texts.items()
        ]
        task = Task(id=task_id, service_id=f"id{service}", spec_version=1, slot=1)
        container = Container(id=task_id, name=task_id, labels={}, status=status)
        self.written[task_id] = [*chunks]
        self.tasks[task_id] = Local(
            task=task,
            spec=ServiceSpec(
                name=service,
                labels=labels,
                task_template=TaskSpec(force_update=0),
                mode=ServiceMode(),
            ),
            memory=Memory(task_id=task_id, status=task.status, container_id=task_id),
            sighting=Sighting(container=container),
        )

    async def remove(self, *task_ids: str) -> None:
        """As the agent does."""
        for task_id in task_ids:
            await self.keeper.before_removal(task_id)
            del self.tasks[task_id], self.written[task_id]

    async def batches(self, **query: Any) -> list[Batch]:
        return [one async for one in self.searcher.search(Query(any_of=(Selector(),), **query))]

    async def texts(self, **query: Any) -> list[str]:
        batches = await self.batches(**query)
        assert not batches[-1].problems
        return [line[TEXT].decode() for batch in batches for _, line in batch.lines]

    def paths(self) -> list[Path]:
        return sorted(self.folder.rglob("*.gz"))
