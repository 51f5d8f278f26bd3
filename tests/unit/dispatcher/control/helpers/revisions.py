"""The helpers of `test_revisions` that other tests use too."""

from collections.abc import Mapping

from swarmd.model.spec import ConfigReference, ContainerSpec, ServiceSpec
from tests.unit.dispatcher.cluster import Cluster, no_delay, spec


def web(*configs: str, **parts: object) -> ServiceSpec:
    references = tuple(ConfigReference(config_id=i, config_name="site") for i in configs)
    container = ContainerSpec(image="busybox", configs=references)
    return spec(2, container_spec=container, restart_policy=no_delay(), **parts)


def revisions(cluster: Cluster) -> Mapping[str, int]:
    """Revision → tasks that run with it."""
    found: dict[str, int] = {}
    for task in cluster.running("web"):
        (config,) = cluster.tables.spec_of(task).task_template.container_spec.configs
        found[config.config_id] = found.get(config.config_id, 0) + 1
    return found
