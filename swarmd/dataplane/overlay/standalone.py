"""The standalone containers of a node that are in cluster networks, as its engine has them.  Pure.

swarmd stores nothing about them on the node.  The engine keeps each container's address and aliases
across restarts.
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

#: Characters of a container's id that are a name of it.
_SHORT_ID = 12
_TABLE = "swarmd_macs"


def attachable(plane: DataPlane) -> tuple[NetworkID, ...]:
    """Networks of this node that standalone containers may join."""
    return tuple(network.id for network in plane.networks if network.is_attachable)


def told(plane: DataPlane, containers: Iterable[Container]) -> tuple[StandaloneContainer, ...]:
    """The records of these containers that the node reports to the managers."""
    return tuple(filter(None, (_told(plane, container) for container in containers)))


def _told(plane: DataPlane, container: Container) -> StandaloneContainer | None:
    ends = dict(_ends(plane, container))
    if not ends:
        return None
    names = (container.name, container.id[:_SHORT_ID], container.hostname)
    return StandaloneContainer(
        container_id=container.id,
        is_running=_is_running(container),
        names=tuple(dict.fromkeys(filter(None, names))),
        attachments=tuple(
            Attachment(network_id=network_id, addresses=(end.address,))
            for network_id, end in ends.items()
        ),
        aliases={network_id: end.aliases for network_id, end in ends.items() if end.aliases},
    )


def _ends(plane: DataPlane, container: Container) -> Iterator[tuple[NetworkID, ContainerEnd]]:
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
    """The running standalone containers as `LocalTask`s, so that the node's loops treat them as tasks."""
    if not containers:
        return ()
    ids = {
        (network.id, address): endpoint.task_id
        for network in plane.networks
        if network.is_attachable
        for endpoint in network.endpoints
        if endpoint.node_id == plane.node_id and endpoint.task_id != NO_TASK
        for address in endpoint.addresses
    }
    return tuple(filter(None, (_local_task(plane, container, ids) for container in containers)))


def _local_task(
    plane: DataPlane, container: Container, ids: Mapping[tuple[NetworkID, str], TaskID]
) -> LocalTask | None:
    addresses = {
        network_id: (end.address,)
        for network_id, end in _ends(plane, container)
        if (network_id, end.address) in ids
    }
    if not (addresses and _is_running(container)):
        return None
    first = next(iter(addresses))
    own = {n.id: n.node_addresses(plane.node_id) for n in plane.networks}
    is_told = any(
        server in resolvers
        for network in plane.networks
        for resolvers in gateways(network, plane.node_id)
        for server in container.name_servers
    )
    return LocalTask(
        task_id=ids[first, addresses[first][0]],
        service_id=ServiceID(""),
        container_id=container.id,
        pid=container.pid,
        addresses=addresses,
        resolver="" if is_told else own[first][0],
    )


def with_own_servers(
    tasks: Iterable[LocalTask], containers: Iterable[Container]
) -> frozenset[TaskID]:
    """The tasks with their own name servers, which the engine asks after a REFUSED."""
    ids = {container.id for container in containers if OWN_SERVERS_LABEL in container.labels}
    return frozenset(task.task_id for task in tasks if task.container_id in ids)


def mac_rules(plane: DataPlane, containers: Iterable[Container]) -> Table:
    """The table that delivers frames to containers whose MAC is not derived from their IP address.

    Engines 25 to 28 pick a random MAC when a container is connected after its creation, and users
    may set one.  Other nodes know only the derived one.
    """
    own = {
        mac_of((end.address,)): end.mac
        for container in containers
        for _, end in _ends(plane, container)
        if end.mac and end.mac != mac_of((end.address,))
    }
    table = Table(f"bridge {_TABLE}")
    if not own:
        return table
    pairs = frozenset(f"{wanted} : {mac}" for wanted, mac in own.items())
    rule = f'iifname "{VXLAN_PREFIX}*" ether daddr set ether daddr map @own'
    chain = Chain("arriving", (rule,), hook("filter", "prerouting", -300))
    return table.having([Set("own", "type ether_addr : ether_addr", pairs), chain])
