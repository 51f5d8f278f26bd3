"""The helpers of `test_timeline` that other tests use too."""

from swarmd.model.task import TaskState, TaskStatus
from swarmd.store.entry import PatchTask
from tests.unit.api.fake_cluster import service
from tests.unit.console.parts import Daemon

MINUTE = 60 * 10**9


async def create_web(daemon: Daemon) -> None:
    spec = service()
    spec["TaskTemplate"] |= {"RestartPolicy": {"Condition": "any", "Delay": 0}}
    await daemon.api.create(spec)
    await daemon.cluster.settle()


async def end_first_slot(daemon: Daemon, *errors: str) -> None:
    cluster = daemon.cluster
    for error in errors:
        cluster.now += 10 * MINUTE
        (task,) = (task for task in cluster.view().tasks() if task.slot == 1 and task.is_running)
        status = TaskStatus(state=TaskState.FAILED, timestamp=cluster.now, err=error)
        await cluster.commit(PatchTask(id=task.id, status=status))
        await cluster.settle()
