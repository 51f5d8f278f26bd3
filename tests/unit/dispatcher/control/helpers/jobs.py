"""The helpers of `test_jobs` that other tests use too."""

from swarmd.model.service import Service
from swarmd.model.spec import (
    ConfigReference,
    ContainerSpec,
    ReplicatedJob,
    ServiceMode,
    ServiceSpec,
)
from swarmd.model.task import Task, TaskState
from tests.unit.dispatcher.cluster import Cluster, no_delay, spec


def job(total: int = 5, at_once: int = 2, **parts: object) -> ServiceSpec:
    """The spec of a replicated job whose failed tasks are followed at once."""
    asked = ReplicatedJob(max_concurrent=at_once, total_completions=total)
    return spec(
        **{"mode": ServiceMode(replicated_job=asked), "restart_policy": no_delay(), **parts}
    )


def files(*configs: str) -> ContainerSpec:
    references = tuple(ConfigReference(config_id=i, config_name="site") for i in configs)
    return ContainerSpec(image="busybox", configs=references)


def service(cluster: Cluster) -> Service:
    found = cluster.tables.service(cluster.tables.id_by_name("service", "web") or "")
    assert found is not None
    return found


def finish(cluster: Cluster, *tasks: Task, state: TaskState = TaskState.COMPLETE) -> None:
    """These tasks end, or all that run."""
    for task in tasks or cluster.running():
        cluster.set_status(task, state)
    cluster.settle()
