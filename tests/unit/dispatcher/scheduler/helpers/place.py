"""The helpers of `test_place` that other tests use too."""

from swarmd.model.spec import Reservations, ResourceRequirements
from swarmd.model.task import TaskState
from tests.unit.dispatcher.cluster import Cluster


def reserved(*, cpus: float = 0, memory: int = 0) -> ResourceRequirements:
    nano = int(cpus * 10**9)
    return ResourceRequirements(reservations=Reservations(nano_cpus=nano, memory_bytes=memory))


def reasons(cluster: Cluster, name: str = "web") -> set[str]:
    return {task.status.err for task in cluster.tasks(name) if task.state is TaskState.PENDING}
