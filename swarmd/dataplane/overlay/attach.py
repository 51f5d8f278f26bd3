"""The network settings that a task's container is created with."""

from collections.abc import Container, Sequence
from itertools import islice

from swarmd.model.ids import NetworkID, TaskID
from swarmd.model.networking.dataplane import DataPlane, Endpoint, PlaneNetwork
from swarmd.model.networking.devices import engine_name, mac_of
from swarmd.model.networking.segments import without_segment
from swarmd.wire.task_networks import TaskEndpoint, TaskNetworks

#: Answers to clients of a published port leave by the default route.  It leads back the way they
#: came, unless they can take the task's own (`wire.container_networks`).
_INGRESS_PRIORITY = 1000
#: Names that a container is created with: each makes the request longer.
_MOST_NAMES = 1000


def task_networks(plane: DataPlane, task_id: TaskID) -> TaskNetworks:
    """The task's endpoints on this node.  The resolver is the node's address in the first network."""
    places = [
        (network, endpoint)
        for network in plane.networks
        if (endpoint := task_endpoint(plane, network, task_id)) is not None
    ]
    if not places:
        return TaskNetworks()
    count = len(places)
    return TaskNetworks(
        endpoints=tuple(
            TaskEndpoint(
                network=engine_name(network.id),
                addresses=endpoint.addresses,
                mac=mac_of(endpoint.addresses),
                gateway_priority=_INGRESS_PRIORITY if network.is_ingress else count - rank,
            )
            for rank, (network, endpoint) in enumerate(places)
        ),
        has_ingress=any(network.is_ingress for network, _ in places),
        own_gateway=_find_own_gateway([network for network, _ in places]),
        resolver=places[0][0].node_addresses(plane.node_id)[0],
        names=_service_names(
            plane,
            {
                NetworkID(without_segment(network.id))
                for network, _ in places
                if not network.is_ingress
            },
        ),
    )


def _find_own_gateway(networks: Sequence[PlaneNetwork]) -> str:
    """The network that would have a published task's default route if it published nothing.

    It is of no use if the ingress network takes shorter packets, since the answers must fit there.
    """
    ingress = next((network for network in networks if network.is_ingress), None)
    if ingress is None or ingress.mtu or ingress.is_encrypted:
        return ""
    outward = (n for n in networks if not (n.is_ingress or n.is_internal))
    return next((engine_name(network.id) for network in outward), "")


def _service_names(plane: DataPlane, network_ids: Container[NetworkID]) -> tuple[str, ...]:
    """By which services are asked for in these networks."""
    names = (
        name
        for service in plane.services
        for part in service.networks
        if part.network_id in network_ids
        # Not those of standalone containers: their engines answer for them.
        if service.name != service.id
        for name in (service.name, *part.aliases)
    )
    return tuple(islice(dict.fromkeys(names), _MOST_NAMES))


def task_endpoint(plane: DataPlane, network: PlaneNetwork, task_id: TaskID) -> Endpoint | None:
    """A task's endpoint on this node in one network."""
    for endpoint in network.endpoints:
        if endpoint.task_id == task_id and endpoint.node_id == plane.node_id:
            return endpoint
    return None
