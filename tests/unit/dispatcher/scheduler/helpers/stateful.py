"""The helpers of `test_stateful` that other tests use too."""

from swarmd.model.settings import STICKY
from swarmd.model.spec import ServiceSpec
from tests.unit.dispatcher.cluster import spec
from tests.unit.dispatcher.scheduler.helpers.relations import Checked


def sticky(
    count: int | None = 3, more: dict[str, str] | None = None, **parts: object
) -> ServiceSpec:
    return spec(count, name="web", labels={STICKY: "yes", **(more or {})}, **parts)


def places(cluster: Checked) -> dict[int, str]:
    cluster.settle()
    return {task.slot: task.node_id for task in cluster.running()}


def started(wanted: ServiceSpec) -> tuple[Checked, dict[int, str]]:
    cluster = Checked()
    cluster.deploy(wanted)
    return cluster, places(cluster)
