"""The helpers of `test_states` that other tests use too."""

from swarmd.model.spec import ContainerSpec, Mount
from swarmd.ports import Volume
from swarmd.volumes.states import node_volumes


def mounting(source: str) -> ContainerSpec:
    return ContainerSpec(image="x", mounts=(Mount(source=source, target="/d"),))


def seen(cluster, node_id: str, name: str, **more) -> tuple[str, ...]:
    volume = Volume(name=name, **{"driver": "local"} | more)
    (found,) = node_volumes(cluster.tables, {node_id: [volume]})
    return (found.state.value, *found.used_by)
