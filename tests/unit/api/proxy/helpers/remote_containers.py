"""The helpers of `test_remote_containers` that other tests use too."""

import aiohttp
import msgspec
import pytest

from swarmd.model.ids import Version
from swarmd.model.task import ContainerStatus, Task, TaskState, TaskStatus
from swarmd.store.apply import apply
from swarmd.store.entry import PutNode, PutService, PutSpec, PutTask
from swarmd.store.tables import Tables
from tests.unit.api.parts import Swarm
from tests.unit.store.records import entry, node, service, stored, task

FAR = "f" * 64
NEAR = "e" * 64


def contained(name: str, on: str, slot: int, container: str) -> Task:
    status = TaskStatus(state=TaskState.RUNNING, container=ContainerStatus(container_id=container))
    return msgspec.structs.replace(task(name, "s1", on=on), slot=slot, status=status)


@pytest.fixture
def managing(swarm: Swarm) -> Swarm:
    """A manager, n1, with the container of one task; n2 has that of another."""
    tables = Tables()
    changes = (
        PutNode(record=node("n1")),
        PutNode(record=node("n2")),
        PutSpec(record=stored("s1", 1)),
        PutService(record=service("s1", 1)),
        PutTask(record=contained("t1", "n1", 1, NEAR)),
        PutTask(record=contained("t2", "n2", 2, FAR)),
    )
    apply(tables, Version(1), entry(*changes))
    swarm.records = tables
    return swarm


async def text(client: aiohttp.ClientSession, method: str, path: str, **options: object) -> str:
    async with client.request(method, path, **options) as answer:  # type: ignore[arg-type]
        return f"{answer.status} {await answer.text()}"
