"""Allocates VNIs and subnets to networks, VIPs and ports to services, and addresses.

A VNI is the id of a VXLAN network, and a VIP is a service's virtual address.

`View.holders` indexes the addresses in use, so nothing is searched.  A failed allocation is
reported in the task's `err` and retried when its service is next processed.

A node gets its address in a network together with its first task there.  So the allocation of tasks
that have no node yet leaves addresses free for the nodes that they may go to, and the scheduler
avoids nodes that can get none.

Source: swarmkit manager/allocator, which only logs failures, so that tasks stay NEW without an
explanation.
"""

import itertools
from collections import deque
from collections.abc import Collection, Iterator, Sequence

import msgspec

from swarmd.dispatcher.control.addresses import (
    DYNAMIC_PORTS,
    free_addresses,
    free_port,
    next_vni,
    own_subnet6,
    subnet_config,
    vni_position,
)
from swarmd.dispatcher.control.ipv6_pools import by_family, ipv6_subnet
from swarmd.dispatcher.control.pools import subnet_beside
from swarmd.dispatcher.control.published import own_ports
from swarmd.dispatcher.control.step import CHANGE_TASKS
from swarmd.model.ids import NetworkID, NodeID
from swarmd.model.network import IPAMConfig, Network
from swarmd.model.networking.extensions import read_extended
from swarmd.model.node import Node, NodeAddress
from swarmd.model.reason import Cause, Reason
from swarmd.model.routing.routes import is_in_mesh
from swarmd.model.service import Service, VirtualIP
from swarmd.model.spec import PortConfig, ServiceSpec
from swarmd.model.task import Attachment, Task, TaskState, TaskStatus
from swarmd.ports import Timestamp
from swarmd.store.entry import Change, PatchTask, PutNetwork, PutNode, PutService, PutTask
from swarmd.store.view import View

PENDING = "pending task scheduling"
_ALLOCATION = Reason(Cause.ALLOCATION)


def allocate_networks(view: View) -> list[Change]:
    """Allocate a VNI and subnets for each network that has none."""
    networks = dict(view.networks())
    changed_ids: list[NetworkID] = []
    ingress = view.ingress()
    # The ingress network's record stores the VNI and the subnet that were allocated last.
    vni = ingress.last_vni if ingress else 0
    subnet = ingress.last_subnet if ingress else ""
    for network in view.networks().values():
        if network.vni or network.spec.is_node_local:
            continue
        subnets = _choose_subnets(view, network, networks.values(), subnet, vni)
        if not subnets:
            continue  # the pool is exhausted: the tasks that use the network report it
        vni_count = 1 + len(network.more_vnis)
        vnis = list(network.vnis[:vni_count])
        while len(vnis) < vni_count:
            vni = next_vni(networks.values(), vni)
            vnis.append(vni)
        if not _requested_subnets(network, ipv6=False):
            subnet = subnets[0].subnet
        networks[network.id] = msgspec.structs.replace(
            network, vni=vnis[0], more_vnis=tuple(vnis[1:]), subnets=subnets
        )
        changed_ids.append(network.id)
    if changed_ids and ingress:
        networks[ingress.id] = msgspec.structs.replace(
            networks[ingress.id], last_vni=vni, last_subnet=subnet
        )
        changed_ids.append(ingress.id)
    return [
        PutNetwork(record=networks[network_id], reason=_ALLOCATION)
        for network_id in dict.fromkeys(changed_ids)
    ]


def _requested_subnets(network: Network, *, ipv6: bool) -> list[IPAMConfig]:
    configs = network.spec.ipam_configs
    return [config for config in configs if config.subnet and (":" in config.subnet) == ipv6]


def _choose_subnets(
    view: View, network: Network, others: Collection[Network], after: str, last_vni: int
) -> tuple[IPAMConfig, ...]:
    """Return the requested subnets, or free ones from the pools, or () if a pool is exhausted."""
    assert view.cluster is not None
    taken = [
        config.subnet
        for other in others
        for config in other.subnets or other.spec.ipam_configs
        if config.subnet
    ]
    host_ranges = [node.host_subnets() for node in view.nodes().values()]
    pools, pools6 = by_family(view.cluster.default_addr_pool)
    subnets6 = [subnet_config(config) for config in _requested_subnets(network, ipv6=True)]
    if network.spec.enable_ipv6 and not subnets6:
        serial = vni_position(last_vni)
        chosen = ipv6_subnet(host_ranges, pools6, taken, serial) if pools6 else own_subnet6(network)
        if chosen is None:
            return ()
        subnets6 = [chosen]
    if requested := _requested_subnets(network, ipv6=False):
        return (*map(subnet_config, requested), *subnets6)
    chosen = subnet_beside(host_ranges, pools, view.cluster.subnet_size, taken, after)
    return (chosen, *subnets6) if chosen else ()


def allocate_service(view: View, service: Service, now: Timestamp) -> list[Change]:
    """Allocate the service's VIPs and published ports, and addresses for its NEW tasks.

    If this returns CHANGE_TASKS changes or more, there may be more to do.
    """
    return _Allocation(view, service, now).changes()


def _overlay_ids(view: View, spec: ServiceSpec) -> list[NetworkID]:
    """Return the overlays that a task of this spec is attached to: ingress first, then as listed."""
    ids = [
        NetworkID(config.target)
        for config in spec.task_template.networks
        if view.network(config.target) is not None and not config.node_local
    ]
    ingress = view.ingress()
    return [ingress.id, *ids] if ingress and is_in_mesh(spec) else ids


def _shared_subnet_ids(view: View, spec: ServiceSpec) -> list[NetworkID]:
    """Return the spec's node-local networks that have one subnet for all nodes, such as a macvlan.

    The leader allocates their addresses, because the engines would choose the same ones.
    """
    return [
        NetworkID(config.target)
        for config in spec.task_template.networks
        if config.node_local and (network := view.network(config.target)) and network.subnets
    ]


def _host_addresses(view: View) -> dict[str, str]:
    """Map the hosts' own addresses, which may lie in a macvlan network's range, to node ids."""
    return {
        address: node.id
        for node in view.nodes().values()
        for address in (node.status.addr, node.description and node.description.data_path_address)
        if address
    }


class _AddressAllocator:
    """Allocates addresses within one round, and tracks the last one of each network."""

    def __init__(self, view: View) -> None:
        self._view = view
        self._free: dict[NetworkID, Iterator[str]] = {}
        #: the addresses that were drawn from `_free`, and are not allocated yet
        self._drawn: dict[NetworkID, deque[str]] = {}
        self._last: dict[NetworkID, str] = {}

    def has_free(self, network_id: NetworkID, count: int) -> bool:
        """Return whether a network has this many free addresses.  Without a subnet it has none."""
        if network_id not in self._free:
            network = self._view.network(network_id)
            holders = self._view.holders(network_id)
            if network is not None and network.spec.is_node_local:
                holders = {**_host_addresses(self._view), **holders}
            self._free[network_id] = free_addresses(network, holders) if network else iter(())
            self._drawn[network_id] = deque()
        drawn = self._drawn[network_id]
        if len(drawn) < count:
            drawn.extend(itertools.islice(self._free[network_id], count - len(drawn)))
        return len(drawn) >= count

    def take(self, network_id: NetworkID) -> str:
        """Allocate an address that `has_free` has found."""
        self._last[network_id] = self._drawn[network_id].popleft()
        return self._last[network_id]

    def next(self, network_id: NetworkID) -> str | None:
        """Allocate an address, or return None if there is none."""
        return self.take(network_id) if self.has_free(network_id, 1) else None

    def cursor_changes(self) -> list[Change]:
        """Return the changes that store each network's last allocated address."""
        changes: list[Change] = []
        for network_id, address in self._last.items():
            network = self._view.network(network_id)
            if network is not None:
                updated = msgspec.structs.replace(network, last_address=address)
                changes.append(PutNetwork(record=updated, reason=_ALLOCATION))
        return changes


class _Allocation:
    """Allocates for one service.  An instance lives for one call of `allocate_service`."""

    def __init__(self, view: View, service: Service, now: Timestamp) -> None:
        self._view = view
        self._service = service
        self._now = now
        self._spec = view.spec(service)
        self._addresses = _AddressAllocator(view)

    def changes(self) -> list[Change]:
        service = self._allocate_endpoint()
        changes: list[Change] = []
        if service != self._service:
            changes.append(PutService(record=service, reason=_ALLOCATION))
        changes.extend(itertools.islice(self._allocate_tasks(), CHANGE_TASKS - len(changes)))
        return [*changes, *self._addresses.cursor_changes()]

    def _allocate_endpoint(self) -> Service:
        """Return the service with its published ports and VIPs allocated."""
        ports = allocate_ports(self._view, self._service, self._spec)
        return msgspec.structs.replace(
            self._service, ports=ports, virtual_ips=tuple(self._allocate_virtual_ips())
        )

    def _allocate_virtual_ips(self) -> Iterator[VirtualIP]:
        existing = {vip.network_id: vip for vip in self._service.virtual_ips}
        if not self._spec.uses_vip:
            return
        for network_id in _overlay_ids(self._view, self._spec):
            vip = existing.get(network_id)
            if vip is not None:
                yield vip
            elif (address := self._addresses.next(network_id)) is not None:
                yield VirtualIP(network_id=network_id, address=address)

    def _allocate_tasks(self) -> Iterator[Change]:
        """Give the NEW tasks their addresses, or record why that failed."""
        tasks = self._view.tasks_of(self._service.id).values()
        new = TaskState.NEW
        waiting = [task for task in tasks if task.status.state is new and task.is_wanted]
        if not waiting:
            return
        pending = TaskState.PENDING
        unplaced_count = sum(task.is_wanted for task in tasks if task.status.state is pending)
        has_allocated = False
        for task in waiting:
            spec = self._view.spec_of(task)
            overlays = _overlay_ids(self._view, spec)
            shared = _shared_subnet_ids(self._view, spec)
            full_network_id = self._find_full_network(overlays, shared, unplaced_count)
            if full_network_id is None:
                yield self._make_pending(task, overlays, shared)
                unplaced_count += 1
                has_allocated = True
            elif not has_allocated:
                # If this round has allocated a task, wait with the report: the next round knows how
                # many addresses the nodes really needed.
                yield from self._report_full(task, full_network_id)

    def _find_full_network(
        self, overlays: Sequence[NetworkID], shared: Sequence[NetworkID], unplaced: int
    ) -> NetworkID | None:
        """Return the first network that has no address for one more task, or None.

        `unplaced` tasks are already waiting for a node, and each may go to a node that needs an
        address too.  A single task may take the last address, because it can run on a node that has
        one already.
        """
        for network_id in overlays:
            nodes_without_address = self._view.count_nodes_outside(network_id) if unplaced else 0
            reserved_for_nodes = min(unplaced + 1, nodes_without_address)
            if not self._addresses.has_free(network_id, 1 + reserved_for_nodes):
                return network_id
        for network_id in shared:
            if not self._addresses.has_free(network_id, 1):
                return network_id
        return None

    def _make_pending(
        self, task: Task, overlays: Sequence[NetworkID], shared: Sequence[NetworkID]
    ) -> Change:
        """Give a task its addresses in networks that have room for it."""
        attachments = tuple(
            Attachment(network_id=network_id, addresses=(self._addresses.take(network_id),))
            for network_id in (*overlays, *shared)
        )
        status = TaskStatus(state=TaskState.PENDING, timestamp=self._now, message=PENDING)
        task = msgspec.structs.replace(
            task,
            attachments=attachments[: len(overlays)],
            local_attachments=attachments[len(overlays) :],
        )
        return PutTask(record=task.observed(status, self._now), reason=_ALLOCATION)

    def _report_full(self, task: Task, network_id: NetworkID) -> Iterator[Change]:
        err = no_address(self._view, self._view.networks()[network_id])
        if task.status.err != err:
            status = TaskStatus(
                state=TaskState.NEW, timestamp=self._now, message="created", err=err
            )
            yield PatchTask(id=task.id, status=status, reason=Reason(Cause.NO_ADDRESS))


def no_address(view: View, network: Network) -> str:
    """Return the error text for a network without a free address, with the remedy."""
    if network.subnets:
        return f"network {network.spec.name} has no address left: give it a larger subnet"
    assert view.cluster is not None
    ipv4, ipv6 = map(", ".join, by_family(view.cluster.default_addr_pool))
    pools = f"{ipv4} or all of {ipv6}" if ipv6 and network.spec.enable_ipv6 else ipv4
    return (
        f"network {network.spec.name} has no subnet: other networks use all of {pools}; create it "
        "with --subnet"
    )


def allocate_ports(view: View, service: Service, spec: ServiceSpec) -> tuple[PortConfig, ...]:
    """Return the spec's ports with published ports filled in; earlier allocations are kept."""
    if all(port.published_port for port in spec.ports):
        return spec.ports
    numbers = _retained_port_numbers(service, spec)
    taken: dict[str, set[int]] = {}
    if any(
        port.is_ingress and not number for port, number in zip(spec.ports, numbers, strict=True)
    ):
        taken = _taken_ports(view, service)
        for port, number in zip(spec.ports, numbers, strict=True):
            taken.setdefault(port.protocol, set()).add(number)
    ports = []
    for port, number in zip(spec.ports, numbers, strict=True):
        published = number
        if port.is_ingress and not published:
            used = taken.setdefault(port.protocol, set())
            published = free_port(used) or 0
            used.add(published)
        ports.append(msgspec.structs.replace(port, published_port=published))
    return tuple(ports)


def _retained_port_numbers(service: Service, spec: ServiceSpec) -> list[int]:
    """Return a number for each port of the spec.

    That is the requested number, else a previous one that no other port uses, else 0.
    """
    requested = {(port.protocol, port.published_port) for port in spec.ports}
    reusable: dict[tuple[str, str, int, str], list[int]] = {}
    for port in sorted(service.ports, key=lambda port: port.published_port not in DYNAMIC_PORTS):
        if (port.protocol, port.published_port) not in requested:
            reusable.setdefault(_port_key(port), []).append(port.published_port)
    numbers = []
    for port in spec.ports:
        number = port.published_port
        if not number and (previous := reusable.get(_port_key(port))):
            number = previous.pop(0)
        numbers.append(number)
    return numbers


def _port_key(port: PortConfig) -> tuple[str, str, int, str]:
    return (port.name, port.protocol, port.target_port, port.publish_mode)


def _taken_ports(view: View, service: Service) -> dict[str, set[int]]:
    """Return the port numbers that swarmd or other services use, by protocol."""
    taken: dict[str, set[int]] = {}
    for protocol, number in own_ports(view):
        taken.setdefault(protocol, set()).add(number)
    for (protocol, number), services in view.publishers().items():
        if len(services) > 1 or service.id not in services:
            taken.setdefault(protocol, set()).add(number)
    return taken


def allocate_nodes(view: View) -> list[Change]:
    """Give nodes their ingress addresses, and drop their addresses in removed networks.

    One round handles a limited number of nodes, and its changes make the next round due.
    """
    addresses = _AddressAllocator(view)
    ingress = [network.id] if (network := view.ingress()) else []
    changes: list[Change] = []
    nodes: list[Node] = []
    for network_id in ingress:
        nodes.extend(itertools.islice(view.nodes_outside(network_id), CHANGE_TASKS))
    nodes.extend(itertools.islice(view.nodes_in_removed_networks(), CHANGE_TASKS))
    distinct_nodes = {node.id: node for node in nodes}
    for node in distinct_nodes.values():
        changes.extend(_allocate_node_addresses(view, node, ingress, addresses))
    return [*changes, *addresses.cursor_changes()]


def allocate_bridge_nodes(view: View) -> list[Change]:
    """Give a node its address in an overlay that extends its bridge, even without a task there.

    One round handles one such overlay, and its changes make the next round due.
    """
    for network in view.networks().values():
        bridge = read_extended(network.spec.labels)
        node = view.node(bridge.node_id) if bridge else None
        if node is None or node.address_in(network.id):
            continue
        if changes := allocate_node(view, node.id, [network.id]):
            return changes
    return []


def allocate_node(view: View, node_id: NodeID, also: Sequence[NetworkID] = ()) -> list[Change]:
    """Give a node its own addresses in the networks of its tasks, and in those of `also`."""
    node = view.node(node_id)
    if node is None:
        return []
    addresses = _AddressAllocator(view)
    tasks = view.tasks_on(node_id).values()
    needed = [attachment.network_id for task in tasks for attachment in task.attachments]
    needed.extend(also)
    return [*_allocate_node_addresses(view, node, needed, addresses), *addresses.cursor_changes()]


def _allocate_node_addresses(
    view: View, node: Node, network_ids: list[NetworkID], addresses: _AddressAllocator
) -> Iterator[Change]:
    """Add the node's missing addresses in these networks, and drop those in removed networks."""
    entries = [entry for entry in node.addresses if view.network(entry.network_id) is not None]
    attached = {entry.network_id for entry in entries}
    for network_id in dict.fromkeys(network_ids):
        if network_id in attached:
            continue
        address = addresses.next(network_id)
        if address is not None:
            entries.append(NodeAddress(network_id=network_id, address=address))
    if tuple(entries) != node.addresses:
        yield PutNode(
            record=msgspec.structs.replace(node, addresses=tuple(entries)), reason=_ALLOCATION
        )
