"""The helpers of `test_update` that other tests use too."""

import msgspec

from swarmd.model.service import UpdateState
from swarmd.model.spec import (
    SECOND,
    ContainerSpec,
    RestartPolicy,
    ServiceSpec,
    UpdateConfig,
)
from swarmd.model.task import Task
from tests.unit.dispatcher.cluster import Cluster, spec


def config(**parts: object) -> UpdateConfig:
    base = UpdateConfig(parallelism=1, max_failure_ratio=0.0, monitor=SECOND)
    return msgspec.structs.replace(base, **parts)


def version(
    image: str,
    replicas: int | None = 3,
    *,
    update_config: UpdateConfig | None = None,
    **parts: object,
) -> ServiceSpec:
    made = spec(replicas, name="web", container_spec=ContainerSpec(image=image))
    template = msgspec.structs.replace(made.task_template, **parts)
    return msgspec.structs.replace(
        made, task_template=template, update_config=update_config or config()
    )


def images(cluster: Cluster) -> list[str]:
    return [image_of(cluster, task) for task in cluster.running()]


def image_of(cluster: Cluster, task: Task) -> str:
    container = cluster.tables.spec_of(task).task_template.container_spec
    assert container is not None
    return container.image


def status_of(cluster: Cluster) -> UpdateState | None:
    service = cluster.tables.service("svc-web")
    assert service is not None
    return service.update_status.state if service.update_status else None


def deployed(*, replicas: int = 3, restart_policy: RestartPolicy | None = None) -> Cluster:
    cluster = Cluster()
    cluster.deploy(version("v1", replicas, restart_policy=restart_policy))
    cluster.pass_time(60)
    assert status_of(cluster) is None
    return cluster
