"""Pure functions that describe a node's standalone containers in cluster networks.

A *standalone* container belongs to no service.  The *plane* (`DataPlane`) is the network
configuration that the leader sends to this node.  swarmd stores nothing about standalone containers
on the node.  The engine keeps each container's address and aliases across restarts.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence

from swarmd.linux.firewall.ruleset import Chain, Set, Table, hook
from swarmd.model.ids import NetworkID, ServiceID, TaskID
from swarmd.model.networking.dataplane import NO_TASK, DataPlane, LocalTask
from swarmd.model.networking.devices import VXLAN_PREFIX, mac_of
from swarmd.model.networking.segments import engine_names, gateways
from swarmd.model.networking.standalone import StandaloneContainer
from swarmd.model.task import Attachment
from swarmd.ports import Container, ContainerEnd
from swarmd.wire.standalone import OWN_SERVERS_LABEL

#: A prefix of this length of a container's id resolves as one of its names.
_SHORT_ID_LENGTH = 12
_TABLE = "swarmd_macs"


def attachable(plane: DataPlane) -> tuple[NetworkID, ...]:
    """Return the networks of this node that standalone containers may join."""
    return tuple(network.id for network in plane.networks if network.is_attachable)


def told(plane: DataPlane, containers: Iterable[Container]) -> tuple[StandaloneContainer, ...]:
    """Return the records of these containers that the node reports to the managers."""
    return tuple(filter(None, (_build_record(plane, container) for container in containers)))


def _build_record(plane: DataPlane, container: Container) -> StandaloneContainer | None:
    endpoints = dict(_list_endpoints(plane, container))
    if not endpoints:
        return None
    names = (container.name, container.id[:_SHORT_ID_LENGTH], container.hostname)
    return StandaloneContainer(
        container_id=container.id,
        is_running=_is_running(container),
        names=tuple(dict.fromkeys(filter(None, names))),
        attachments=tuple(
            Attachment(network_id=network_id, addresses=(endpoint.address,))
            for network_id, endpoint in endpoints.items()
        ),
        aliases={
            network_id: endpoint.aliases
            for network_id, endpoint in endpoints.items()
            if endpoint.aliases
        },
    )


def _list_endpoints(
    plane: DataPlane, container: Container
) -> Iterator[tuple[NetworkID, ContainerEnd]]:
    for network in plane.networks:
        if not network.is_attachable:
            continue
        for name in engine_names(network):
            end = container.ends.get(name)
            if end is not None and end.address:
                yield network.id, end


def _is_running(container: Container) -> bool:
    return container.pid != 0


def local_tasks(plane: DataPlane, containers: Sequence[Container]) -> tuple[LocalTask, ...]:
    """Return the running standalone containers as `LocalTask`s, for the network loops."""
    if not containers:
        return ()
    task_ids = {
        (network.id, address): endpoint.task_id
        for network in plane.networks
        if network.is_attachable
        for endpoint in network.endpoints
        if endpoint.node_id == plane.node_id and endpoint.task_id != NO_TASK
        for address in endpoint.addresses
    }
    return tuple(
        filter(None, (_local_task(plane, container, task_ids) for container in containers))
    )


def _local_task(
    plane: DataPlane, container: Container, task_ids: Mapping[tuple[NetworkID, str], TaskID]
) -> LocalTask | None:
    addresses = {
        network_id: (end.address,)
        for network_id, end in _list_endpoints(plane, container)
        if (network_id, end.address) in task_ids
    }
    if not (addresses and _is_running(container)):
        return None
    first_network_id = next(iter(addresses))
    node_addresses = {n.id: n.node_addresses(plane.node_id) for n in plane.networks}
    has_resolver = any(
        server in resolvers
        for network in plane.networks
        for resolvers in gateways(network, plane.node_id)
        for server in container.name_servers
    )
    return LocalTask(
        task_id=task_ids[first_network_id, addresses[first_network_id][0]],
        service_id=ServiceID(""),
        container_id=container.id,
        pid=container.pid,
        addresses=addresses,
        resolver="" if has_resolver else node_addresses[first_network_id][0],
    )


def with_own_servers(
    tasks: Iterable[LocalTask], containers: Iterable[Container]
) -> frozenset[TaskID]:
    """Return the tasks with their own name servers, which the engine asks after a REFUSED."""
    ids = {container.id for container in containers if OWN_SERVERS_LABEL in container.labels}
    return frozenset(task.task_id for task in tasks if task.container_id in ids)


def mac_rules(plane: DataPlane, containers: Iterable[Container]) -> Table:
    """Return the table that delivers frames to containers with an arbitrary MAC address.

    Engines 25 to 28 pick a random MAC address when a container is connected after its creation, and
    users may set one.  Other nodes know only the one that is derived from the IP address.
    """
    actual_macs = {
        mac_of((end.address,)): end.mac
        for container in containers
        for _, end in _list_endpoints(plane, container)
        if end.mac and end.mac != mac_of((end.address,))
    }
    table = Table(f"bridge {_TABLE}")
    if not actual_macs:
        return table
    pairs = frozenset(f"{derived} : {mac}" for derived, mac in actual_macs.items())
    rule = f'iifname "{VXLAN_PREFIX}*" ether daddr set ether daddr map @own'
    chain = Chain("arriving", (rule,), hook("filter", "prerouting", -300))
    return table.having([Set("own", "type ether_addr : ether_addr", pairs), chain])
