"""Decides what the containers in this host's extended bridges, and in their overlays, need.  Pure."""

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
    #: as the swarm calls it, also while Compose runs it; empty if the address is never forwarded
    service: str
    #: 0 while it has the address
    left_at: Timestamp = 0


def list_extensions(plane: DataPlane) -> list[PlaneNetwork]:
    """The overlays that extend a bridge of this node."""
    return [n for n in plane.networks if n.bridge and n.bridge_node_id == plane.node_id]


def list_virtual_ips(plane: DataPlane) -> dict[str, Owner]:
    """The virtual addresses in those overlays."""
    return {
        address: Owner(network.id, service.name)
        for network in list_extensions(plane)
        for service in plane.services
        if (part := service.in_network(network.id))
        for address in part.virtual_ips
    }


def list_missing(
    networks: Sequence[PlaneNetwork], containers: Sequence[Container]
) -> list[tuple[PlaneNetwork, Container]]:
    """The containers of a bridge that are yet to join its overlay."""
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
    added = []
    for network in list_extensions(plane):
        if network.bridge in present and any(a.network_id == network.id for a in task.attachments):
            aliases = tuple(dict.fromkeys(_list_task_names(plane, task, network.id)))
            added.append(
                TaskEndpoint(
                    network=network.bridge, gateway_priority=GATEWAY_PRIORITY, aliases=aliases
                )
            )
    if not added:
        return networks
    endpoints = (*networks.endpoints, *added)
    return replace(
        networks, endpoints=tuple(replace(e, swarm_names=networks.names) for e in endpoints)
    )


def _list_task_names(plane: DataPlane, task: Task, network_id: NetworkID) -> Iterator[str]:
    for service in plane.services:
        if service.id == task.service_id and (part := service.in_network(network_id)):
            yield from (service.name, *part.aliases)
            if service.stack and task.slot:
                short_name = service.name.removeprefix(f"{service.stack}_")
                yield f"{service.stack}-{short_name}-{task.slot}"


def track_owners(
    plane: DataPlane, containers: Sequence[Container], known: Mapping[str, Owner], now: Timestamp
) -> dict[str, Owner]:
    """The addresses in use, and the vacant ones that a running container may still remember."""
    running = [container for container in containers if container.pid]
    networks = list_extensions(plane)
    held = {}
    for network in networks:
        for endpoint in network.endpoints:
            if endpoint.node_id != plane.node_id:
                held[endpoint.addresses[0]] = Owner(network.id, "")
        for name in (engine_name(network.id), network.bridge):
            for container in running:
                if address := container.addresses.get(name):
                    held[address] = Owner(network.id, _name_service(container))
    first_start = min((container.started_at for container in running), default=now)
    vacant = {
        address: owner._replace(left_at=owner.left_at or now)
        for address, owner in known.items()
        if address not in held and owner.service and (owner.left_at or now) > first_start
        if any(network.id == owner.network_id for network in networks)
    }
    return vacant | held | list_virtual_ips(plane)


def _name_service(container: Container) -> str:
    labels = container.labels
    # Such a proxy uses an address the moment that it has a new owner, before forwarding has ended.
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
    """Yield the tasks; those in an extension with their resolver and their forwarded addresses."""
    extensions = list_extensions(plane)
    by_id = {c.id: c for c in containers}
    present = {owner: address for address, owner in owners.items() if not owner.left_at}
    present |= {owner: address for address, owner in list_virtual_ips(plane).items()}
    for task in tasks:
        own = [network for network in extensions if network.id in task.addresses]
        if not own or (container := by_id.get(task.container_id)) is None:
            yield task
            continue
        forwards = tuple(
            (address, target)
            for address, owner in sorted(owners.items())
            if owner.left_at > container.started_at and owner.network_id in task.addresses
            if (target := present.get(owner._replace(left_at=0)))
        )
        if task.service_id:
            # The engine would answer with a task's address in the bridge, not the virtual one.
            resolver = own[0].node_addresses(plane.node_id)[0]
            yield replace(task, forwards=forwards, resolver=resolver)
        else:
            names = frozenset(map(str.lower, _list_neighbour_names(container, containers)))
            yield replace(task, forwards=forwards, engine_names=names)


def _list_neighbour_names(container: Container, containers: Sequence[Container]) -> Iterator[str]:
    """Yield the names of the standalone containers that it finds without the swarm."""
    for other in containers:
        if other.pid and TASK_ID_LABEL not in other.labels:
            for network in container.ends.keys() & other.ends.keys():
                yield from (other.name, other.hostname, *other.ends[network].aliases)
