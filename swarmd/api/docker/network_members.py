"""Lists the members of a cluster network, as `docker network inspect` shows them.  Pure.

In Docker's Swarm an engine learns them by gossip, only for networks in which it has tasks.  Here a
manager knows them for all networks.  Source: moby daemon/libnetwork/agent.go (Peers, Services).
"""

from typing import Any

from swarmd.dispatcher.control.addresses import count_addresses
from swarmd.model.ids import NetworkID
from swarmd.model.network import Network
from swarmd.model.node import Node
from swarmd.model.service import Service
from swarmd.model.settings import has_ipv6_vip
from swarmd.model.task import Task
from swarmd.store.view import View

_NAME_CHARS = 12


def members(view: View, network_id: NetworkID, *, is_verbose: bool) -> dict[str, Any]:
    """A network's `Peers` (nodes with containers in it) and, if verbose, its `Services`.

    Empty fields are omitted.  Standalone containers appear as tasks of an unnamed service, as in Docker.
    """
    holder_ids = view.holders(network_id).values()
    attached_tasks = list(filter(None, map(view.task, holder_ids)))
    service_ids = {*holder_ids, *(task.service_id for task in attached_tasks)} if is_verbose else ()
    services = {
        service.name: shown
        for service in filter(None, map(view.service, sorted(service_ids)))
        if (shown := _describe_service(view, service, network_id))
    }
    standalone = [
        (container, attachment.addresses[0])
        for container in view.containers().values()
        if container.is_running and (attachment := container.in_network(network_id))
    ]
    if standalone:
        tasks = [
            _describe_task(container.names[0], address, node)
            for container, address in standalone
            if container.names and (node := view.node(container.node_id))
        ]
        services[""] = _build_service_entry("", tasks)
    node_ids = {task.node_id for task in attached_tasks if _find_address(task, network_id)}
    node_ids |= {container.node_id for container, _ in standalone}
    nodes = sorted(filter(None, map(view.node, node_ids)), key=lambda node: node.id)
    peers = [{"Name": node.id[:_NAME_CHARS], "IP": node.status.addr} for node in nodes]
    shown = {"Peers": peers, "Services": services if is_verbose else None}
    return {name: part for name, part in shown.items() if part}


def build_status(view: View, network: Network) -> dict[str, Any]:
    """A network's `Status`: the counts of addresses in each subnet that the swarm manages.

    An IPv6 address is derived from an IPv4 address, so as many IPv6 as IPv4 addresses are free.
    """
    used_addresses = view.holders(network.id)
    ipv4 = [config for config in network.subnets if ":" not in config.subnet]
    counts = {config.subnet: count_addresses(network, config, used_addresses) for config in ipv4}
    available = sum(left for _, left in counts.values())
    for config in network.subnets:
        if config not in ipv4:
            reserved = 1 + bool(config.gateway) + len(config.auxiliary)  # 1 is its first address
            is_used = network.spec.enable_ipv6 and config.subnet in network.bridge_subnets
            counts[config.subnet] = (
                (reserved + len(used_addresses), available) if is_used else (reserved, 0)
            )
    subnets = {
        subnet: {"IPsInUse": in_use, "DynamicIPsAvailable": left}
        for subnet, (in_use, left) in counts.items()
    }
    return {"IPAM": {"Subnets": subnets} if subnets else {}}


def _describe_service(view: View, service: Service, network_id: NetworkID) -> dict[str, Any] | None:
    """Describe a service's address and tasks in the network, or return None if it has neither."""
    addresses = [vip.address for vip in service.virtual_ips if vip.network_id == network_id]
    tasks = [
        _describe_task(f"{service.name}.{task.place_name}.{task.id}", address, node)
        for task in view.tasks_of(service.id).values()
        if (address := _find_address(task, network_id)) and (node := view.node(task.node_id))
    ]
    if not (addresses or tasks):
        return None
    shown = _build_service_entry(addresses[0] if addresses else "", tasks)
    if has_ipv6_vip(view.spec(service).labels) and (network := view.network(network_id)):
        # Clients parse `VIP` as one address.
        for ipv6 in network.addresses(tuple(addresses))[1:]:
            shown["VIPv6"] = ipv6
    return shown


def _describe_task(name: str, address: str, node: Node) -> dict[str, Any]:
    info = {"Host IP": node.status.addr}
    return {"Name": name, "EndpointID": "", "EndpointIP": address, "Info": info}


def _build_service_entry(virtual_ip: str, tasks: list[dict[str, Any]]) -> dict[str, Any]:
    return {
        "VIP": virtual_ip,
        "Ports": [],
        "LocalLBIndex": 0,
        "Tasks": sorted(tasks, key=lambda task: str(task["Name"])),
    }


def _find_address(task: Task, network_id: NetworkID) -> str:
    """Return the task's address in the network, or "" unless it runs and is attached to it."""
    if not task.is_running:
        return ""
    return next(
        (
            attachment.addresses[0]
            for attachment in task.attachments
            if attachment.network_id == network_id
        ),
        "",
    )
