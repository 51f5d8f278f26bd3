"""The helpers of `test_readiness` that other tests use too."""

from swarmd.model.task import Task, TaskState
from tests.unit.dispatcher.cluster import Cluster

WHY = "not ready: status 503 (http://:80/up)"


def report(cluster: Cluster, *tasks: Task, is_ready: bool = False) -> None:
    for task in tasks:
        err = "" if is_ready else WHY
        cluster.set_status(task, TaskState.RUNNING, is_unready=not is_ready, err=err)
    cluster.think()
