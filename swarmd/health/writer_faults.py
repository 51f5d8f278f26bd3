"""Lists, on a node, the containers outside the swarm that write to the data of a task.

Such a container is a *foreign writer*, and a *guarded* task is one whose data is watched for them.
The node reports each conflict as a fault, and on the leader `writers` turns the faults into
problems.
"""

from collections.abc import Awaitable, Callable, Collection, Iterator, Mapping, Sequence

from swarmd.model.faults import Fault, FaultKind
from swarmd.model.ids import NodeID, TaskID
from swarmd.model.storage.writers import find_conflicts, find_shared_source
from swarmd.ports.engine import Writer
from swarmd.store.view import View

CollectWriters = Callable[[View, Collection[NodeID]], Awaitable[Mapping[NodeID, Sequence[Writer]]]]


def list_writer_faults(
    guarded: Mapping[TaskID, Mapping[str, str]], writers: Sequence[Writer]
) -> Iterator[Fault]:
    """Yield the faults that a node reports about its own `writers`.

    `guarded` has the service's labels for each of its guarded tasks. A fault's count is the number
    of running tasks that share data with the foreign container.
    """
    running = [writer for writer in writers if writer.task_id and writer.is_running]
    for task_writer in (writer for writer in writers if writer.task_id in guarded):
        for foreign, source in find_conflicts(
            task_writer, guarded[TaskID(task_writer.task_id)], writers
        ):
            yield Fault(
                kind=FaultKind.FOREIGN_WRITER,
                subject=f"{task_writer.task_id}/{foreign.id[:12]}",
                detail=f"{foreign.name} {source}",
                count=sum(
                    bool(find_shared_source(other.sources, foreign.sources)) for other in running
                ),
            )
