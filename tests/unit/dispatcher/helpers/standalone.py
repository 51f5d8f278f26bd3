"""The helpers of `test_standalone` that other tests use too."""

import msgspec

from swarmd.dispatcher.standalone import (
    attached,
    followed,
    misplaced,
    record_of,
)
from swarmd.model.ids import NetworkID, NodeID, TaskID
from swarmd.model.networking.standalone import (
    AttachRequest,
    Misplaced,
    Reserved,
    StandaloneContainer,
    StandaloneContainers,
)
from swarmd.model.task import Attachment
from tests.unit.dispatcher.cluster import Cluster

N1 = NodeID("n1")
N2 = NodeID("n2")
NET = NetworkID("net")
OTHER = NetworkID("other")


def attach(
    cluster: Cluster, network: str = NET, node_id: NodeID = N1, **wish: str
) -> StandaloneContainer:
    """The record, once the node was given addresses."""
    asked = AttachRequest(**{"id": TaskID("p1"), "network": network, **wish})  # type: ignore[arg-type]  # ids are texts
    view = cluster.tables.view()
    cluster.commit(*attached(view, node_id, asked, cluster.now))
    found = record_of(cluster.tables.view(), node_id, asked)
    assert found is not None
    return found


def seen(container_id: str, *places: tuple[str, str], **parts: object) -> StandaloneContainer:
    """A container as its node tells of it."""
    attachments = tuple(
        Attachment(network_id=NetworkID(network), addresses=(address,))
        for network, address in places
    )
    made = StandaloneContainer(container_id=container_id, is_running=True, attachments=attachments)
    return msgspec.structs.replace(made, **parts)


def tell(
    cluster: Cluster,
    *containers: StandaloneContainer,
    node_id: NodeID = N1,
    reserved: tuple[Reserved, ...] = (),
) -> Misplaced:
    told = StandaloneContainers(session_id="s", containers=containers, reserved=reserved)
    cluster.commit(*followed(cluster.tables.view(), node_id, told))
    assert list(followed(cluster.tables.view(), node_id, told)) == []
    return misplaced(cluster.tables.view(), node_id, told)


def places(cluster: Cluster) -> dict[str, dict[str, str]]:
    """Container → network → address."""
    return {
        container.container_id or container.id: {
            a.network_id: a.addresses[0] for a in container.attachments
        }
        for container in cluster.tables.containers().values()
    }
