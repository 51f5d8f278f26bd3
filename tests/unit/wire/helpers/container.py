"""The helpers of `test_container` that other tests use too."""

from typing import Any

import msgspec

from swarmd.model.ids import ClusterID, NetworkID, NodeID, ServiceID, TaskID, Version
from swarmd.model.node import NodeDescription
from swarmd.model.spec import (
    ContainerSpec,
    EndpointSpec,
    Platform,
    PortConfig,
    Replicated,
    ServiceMode,
    ServiceSpec,
    TaskSpec,
)
from swarmd.model.task import Attachment, Task
from swarmd.wire.container import ContainerHost, ContainerRequest, container_request
from swarmd.wire.task_networks import TaskNetworks

TASK = Task(
    id=TaskID("t1"),
    service_id=ServiceID("s1"),
    spec_version=Version(3),
    slot=2,
    node_id=NodeID("n1"),
    attachments=(Attachment(network_id=NetworkID("net"), addresses=("10.0.1.5",)),),
)
PLACE = ContainerHost(
    cluster_id=ClusterID("c1"),
    node_id=NodeID("n1"),
    description=NodeDescription(
        hostname="alpha", platform=Platform(architecture="x86_64", os="linux")
    ),
    api_version=(1, 51),
)
ALONE = TaskNetworks()


def spec(
    container: ContainerSpec, *, ports: tuple[PortConfig, ...] = (), **template: object
) -> ServiceSpec:
    made = TaskSpec(container_spec=container, force_update=0)
    return ServiceSpec(
        name="web",
        labels={"tier": "front"},
        task_template=msgspec.structs.replace(made, **template),
        mode=ServiceMode(replicated=Replicated()),
        endpoint_spec=EndpointSpec(ports=ports),
    )


def request(
    container: ContainerSpec, networks: TaskNetworks = ALONE, **parts: Any
) -> ContainerRequest:
    return container_request(TASK, spec(container, **parts), PLACE, networks)


def body(container: ContainerSpec, networks: TaskNetworks = ALONE, **parts: Any) -> Any:
    return msgspec.json.decode(request(container, networks, **parts).body)
