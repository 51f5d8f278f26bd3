"""Computes the network settings that a task's container is created with.

The settings follow from the *plane* (`DataPlane`), the network configuration that the leader sends
to this node.
"""

from collections.abc import Container, Sequence
from itertools import islice

from swarmd.model.ids import NetworkID, TaskID
from swarmd.model.networking.dataplane import DataPlane, Endpoint, PlaneNetwork
from swarmd.model.networking.devices import engine_name, mac_of
from swarmd.model.networking.segments import without_segment
from swarmd.wire.task_networks import TaskEndpoint, TaskNetworks

#: Replies to the clients of a published port leave by the default route.  That route leads back
#: through the ingress network, unless the replies can use the task's own gateway
#: (`wire.container_networks`).
_INGRESS_PRIORITY = 1000
#: The limit on service names passed to a new container.  Each one makes the request longer.
_MAX_NAMES = 1000


def task_networks(plane: DataPlane, task_id: TaskID) -> TaskNetworks:
    """Return the task's endpoints on this node.

    The task's resolver is the node's address in the first of its networks.
    """
    attachments = [
        (network, endpoint)
        for network in plane.networks
        if (endpoint := task_endpoint(plane, network, task_id)) is not None
    ]
    if not attachments:
        return TaskNetworks()
    # Earlier networks get a higher gateway priority, and the ingress network gets the highest.
    count = len(attachments)
    first_network, _ = attachments[0]
    return TaskNetworks(
        endpoints=tuple(
            TaskEndpoint(
                network=engine_name(network.id),
                addresses=endpoint.addresses,
                mac=mac_of(endpoint.addresses),
                gateway_priority=_INGRESS_PRIORITY if network.is_ingress else count - rank,
            )
            for rank, (network, endpoint) in enumerate(attachments)
        ),
        has_ingress=any(network.is_ingress for network, _ in attachments),
        own_gateway=_find_own_gateway([network for network, _ in attachments]),
        resolver=first_network.node_addresses(plane.node_id)[0],
        names=_service_names(
            plane,
            {
                NetworkID(without_segment(network.id))
                for network, _ in attachments
                if not network.is_ingress
            },
        ),
    )


def _find_own_gateway(networks: Sequence[PlaneNetwork]) -> str:
    """Return the network that would have the task's default route if it published no port.

    Return "" if the ingress network has a smaller MTU, because the replies must fit through it.
    """
    ingress = next((network for network in networks if network.is_ingress), None)
    if ingress is None or ingress.mtu or ingress.is_encrypted:
        return ""
    outward = (n for n in networks if not (n.is_ingress or n.is_internal))
    return next((engine_name(network.id) for network in outward), "")


def _service_names(plane: DataPlane, network_ids: Container[NetworkID]) -> tuple[str, ...]:
    """Return the names and aliases of the services in these networks."""
    names = (
        name
        for service in plane.services
        for service_network in service.networks
        if service_network.network_id in network_ids
        # Standalone containers are skipped, because their engines resolve their names.
        if service.name != service.id
        for name in (service.name, *service_network.aliases)
    )
    return tuple(islice(dict.fromkeys(names), _MAX_NAMES))


def task_endpoint(plane: DataPlane, network: PlaneNetwork, task_id: TaskID) -> Endpoint | None:
    """Return a task's endpoint on this node in one network, or None if it has none."""
    for endpoint in network.endpoints:
        if endpoint.task_id == task_id and endpoint.node_id == plane.node_id:
            return endpoint
    return None
