"""Decides which networks and addresses the containers of an extended bridge need.  It does no I/O.

Several Compose projects on a host may share a bridge network.  When one of them moves into the
swarm, its tasks must still reach the others' containers.  So swarmd creates an overlay that
*extends* the bridge: on the bridge's host, the bridge's containers also join the overlay, and the
overlay's tasks also join the bridge.  That overlay is called an *extension*.  `_bridges` does the I/O.

A container such as nginx may resolve a name once, and keep the address.  So this module also tracks
which service *owns* each address.  An address that its owner has given up is *vacant*.  In the
containers that may have cached a vacant address, connections to it are *forwarded* to the owner's
current address.

`Container.ends` has a container's endpoints by network name, so its keys are the networks that the
container is in.

The `plane` arguments are the network configuration that the leader sends to this node.
"""

from collections.abc import Collection, Iterator, Mapping, Sequence
from typing import NamedTuple

from msgspec.structs import replace

from swarmd.model.ids import NetworkID
from swarmd.model.labels import SERVICE_NAME_LABEL, TASK_ID_LABEL
from swarmd.model.networking.dataplane import DataPlane, LocalTask, PlaneNetwork
from swarmd.model.networking.devices import engine_name
from swarmd.model.storage.writers import COMPOSE_PROJECT_LABEL, COMPOSE_SERVICE_LABEL
from swarmd.model.task import Task
from swarmd.ports import Container, Timestamp
from swarmd.wire.task_networks import TaskEndpoint, TaskNetworks

#: Below the engine's default, so that an added network does not take the default route.
GATEWAY_PRIORITY = -1


class Owner(NamedTuple):
    """The service that has an address, or was the last to have it."""

    network_id: NetworkID
    #: The swarm's name for the service, even while Compose runs it.  It is empty if the address is
    #: never forwarded.
    service: str
    #: When the service gave up the address, or 0 while it still has it.
    left_at: Timestamp = 0


def list_extensions(plane: DataPlane) -> list[PlaneNetwork]:
    """Return the overlays that extend a bridge of this node."""
    return [n for n in plane.networks if n.bridge and n.bridge_node_id == plane.node_id]


def list_virtual_ips(plane: DataPlane) -> dict[str, Owner]:
    """Return the owner of each virtual IP in the overlays that extend this node's bridges."""
    return {
        address: Owner(network.id, service.name)
        for network in list_extensions(plane)
        for service in plane.services
        if (service_network := service.in_network(network.id))
        for address in service_network.virtual_ips
    }


def list_missing(
    networks: Sequence[PlaneNetwork], containers: Sequence[Container]
) -> list[tuple[PlaneNetwork, Container]]:
    """Return the containers of each bridge that have yet to join its overlay."""
    return [
        (network, container)
        for network in networks
        for container in containers
        if TASK_ID_LABEL not in container.labels and container.status in ("created", "running")
        if network.bridge in container.ends and engine_name(network.id) not in container.ends
    ]


def add_bridges(
    plane: DataPlane, task: Task, networks: TaskNetworks, present: Collection[str]
) -> TaskNetworks:
    """Add an endpoint in each of the `present` bridges that one of the task's overlays extends."""
    bridge_endpoints = []
    for network in list_extensions(plane):
        if network.bridge in present and any(a.network_id == network.id for a in task.attachments):
            aliases = tuple(dict.fromkeys(_list_task_names(plane, task, network.id)))
            bridge_endpoints.append(
                TaskEndpoint(
                    network=network.bridge, gateway_priority=GATEWAY_PRIORITY, aliases=aliases
                )
            )
    if not bridge_endpoints:
        return networks
    endpoints = (*networks.endpoints, *bridge_endpoints)
    return replace(
        networks, endpoints=tuple(replace(e, swarm_names=networks.names) for e in endpoints)
    )


def _list_task_names(plane: DataPlane, task: Task, network_id: NetworkID) -> Iterator[str]:
    for service in plane.services:
        if service.id == task.service_id and (service_network := service.in_network(network_id)):
            yield from (service.name, *service_network.aliases)
            if service.stack and task.slot:
                short_name = service.name.removeprefix(f"{service.stack}_")
                yield f"{service.stack}-{short_name}-{task.slot}"


def track_owners(
    plane: DataPlane, containers: Sequence[Container], known: Mapping[str, Owner], now: Timestamp
) -> dict[str, Owner]:
    """Return the owners of addresses in use, and of vacant ones that a container may remember.

    `known` is the previous result.  A container may have cached an address that a service has given
    up since, so the former owner is kept while any running container is older than that moment.
    """
    running = [container for container in containers if container.pid]
    networks = list_extensions(plane)
    in_use = {}
    for network in networks:
        for endpoint in network.endpoints:
            if endpoint.node_id != plane.node_id:
                in_use[endpoint.addresses[0]] = Owner(network.id, "")
        for name in (engine_name(network.id), network.bridge):
            for container in running:
                if address := container.addresses.get(name):
                    in_use[address] = Owner(network.id, _name_service(container))
    oldest_started_at = min((container.started_at for container in running), default=now)
    # A known address is kept as vacant if nobody uses it now, it may be forwarded (it has a service),
    # some running container started before it was given up, and its overlay still extends a bridge
    # here.  A `left_at` of 0 means that it was in use until this call, so it is given up `now`.
    vacant = {
        address: owner._replace(left_at=owner.left_at or now)
        for address, owner in known.items()
        if address not in in_use and owner.service and (owner.left_at or now) > oldest_started_at
        if any(network.id == owner.network_id for network in networks)
    }
    return vacant | in_use | list_virtual_ips(plane)


def _name_service(container: Container) -> str:
    """Return the container's `Owner.service`, or "" if its address must never be forwarded."""
    labels = container.labels
    # A container with such labels is served by Traefik or Caddy, which learn addresses from the
    # engine.  If another container got its address, the proxy would use that at once, while we
    # still forwarded it to the former owner.  The requests would then reach the wrong service.
    if any(label.startswith(("traefik.", "caddy")) for label in labels):
        return ""
    if TASK_ID_LABEL not in labels and COMPOSE_SERVICE_LABEL in labels:
        return f"{labels.get(COMPOSE_PROJECT_LABEL)}_{labels[COMPOSE_SERVICE_LABEL]}"
    return labels.get(SERVICE_NAME_LABEL, "")


def adapt_tasks(
    plane: DataPlane,
    tasks: Sequence[LocalTask],
    containers: Sequence[Container],
    owners: Mapping[str, Owner],
) -> Iterator[LocalTask]:
    """Yield the tasks, adding a resolver and forwarded addresses to those in an extended bridge."""
    extensions = list_extensions(plane)
    containers_by_id = {c.id: c for c in containers}
    addresses_by_owner = {owner: address for address, owner in owners.items() if not owner.left_at}
    addresses_by_owner |= {owner: address for address, owner in list_virtual_ips(plane).items()}
    for task in tasks:
        task_networks = [network for network in extensions if network.id in task.addresses]
        if not task_networks or (container := containers_by_id.get(task.container_id)) is None:
            yield task
            continue
        # An address that a service has given up since the container started is forwarded to the
        # service's current address.
        forwards = tuple(
            (address, target)
            for address, owner in sorted(owners.items())
            if owner.left_at > container.started_at and owner.network_id in task.addresses
            if (target := addresses_by_owner.get(owner._replace(left_at=0)))
        )
        if task.service_id:
            # The engine would answer with a task's address in the bridge, not the virtual one.
            resolver = task_networks[0].node_addresses(plane.node_id)[0]
            yield replace(task, forwards=forwards, resolver=resolver)
        else:
            names = frozenset(map(str.lower, _list_neighbour_names(container, containers)))
            yield replace(task, forwards=forwards, engine_names=names)


def _list_neighbour_names(container: Container, containers: Sequence[Container]) -> Iterator[str]:
    """Yield the names of the standalone containers that `container` resolves without the swarm."""
    for other in containers:
        if other.pid and TASK_ID_LABEL not in other.labels:
            for network in container.ends.keys() & other.ends.keys():
                yield from (other.name, other.hostname, *other.ends[network].aliases)
