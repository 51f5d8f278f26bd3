"""Translates virtual addresses of services in the *client container's* network namespace.

A *VIP* is the virtual IP address of a service.  The rules are built from the *plane* (`DataPlane`),
the network configuration that the leader sends to this node.

Replies always pass through the client's namespace.  So no source NAT is needed, a task that calls
its own VIP needs no hairpin, and a VIP exists only as a key of the nftables map `vips`.  The
engine's own rules in that namespace, for 127.0.0.11, stay.

A container has a second table, for IPv6, only while it needs IPv6 rules.

The same table closes a published task's ingress interface to everything but its published ports.
A *routed* port is one to which the nodes' reverse proxy (HAProxy) forwards a route's requests.  It
is open only to the nodes, so that no other task can bypass a route's rules.
"""

from collections.abc import Collection, Iterable, Iterator, Mapping
from ipaddress import IPv4Address
from itertools import islice, takewhile

import msgspec

from swarmd.ingress._confinement import build_container_chain
from swarmd.ingress.balance import IPV4, IPV6, Family
from swarmd.ingress.marks import UDP_COUNTER
from swarmd.ingress.udp_flows import PortMap, Reachability, has_lost, has_same_goals
from swarmd.ingress.virtual_ips.counters import counting_received
from swarmd.ingress.virtual_ips.shared_rules import (
    NO_VIPS,
    Shared,
    Sharing,
    Vips,
    following,
    no_sharing,
    no_table,
)
from swarmd.lib.layered import Members
from swarmd.linux.firewall.ruleset import Chain, Part, Set, Table, hook
from swarmd.model.ids import NetworkID, ServiceID, TaskID
from swarmd.model.network import with_ipv6
from swarmd.model.networking.dataplane import DataPlane, LocalTask
from swarmd.model.networking.dataplane_diff import changed_services, has_same_networks, narrowed

#: The engine's resolver, as containers know it.
_ENGINE_RESOLVER = "127.0.0.11"
#: The conntrack zone of the queries that go to our resolver instead.
_DNS_ZONE = 53
#: Where a DNS query's name begins: after the UDP and DNS headers, of 8 and 12 bytes.
_QNAME_OFFSET_BITS = 8 * (8 + 12)
#: The most bytes that nftables compares in one match.
_COMPARED_BYTES = 16
#: The limit of redirected DNS names, each of which needs a rule.
_MAX_NAMES = 1000
#: Older kernels refuse the whole table if a comparison starts beyond a header's byte 255.
_MAX_NAME_BYTES = 238
#: The match on `ct` keeps connection tracking on while no service has a backend; without tracking,
#: the kernel skips NAT.  IPv4 needs no such match, because the engine's own rules keep tracking on.
_TO_VIPS6 = "ct state new ip6 daddr vmap @vips"


def _udp_counter_rule(family: Family) -> str:
    """Return the rule that counts UDP flows to VIPs, before a backend is chosen.

    The count shows whether the container needs `ingress.udp_flows`.
    """
    return f'meta l4proto udp {family.keyword} daddr @virtual counter name "{UDP_COUNTER}"'


class ContainerTable(msgspec.Struct, frozen=True):
    """The wanted rules of one container."""

    shared: Shared
    #: the container's own rules, which are not about VIPs
    own: Table
    #: whether DNS queries are redirected to swarmd, which needs `route_localnet` in the container
    is_led: bool = False
    #: the container's IPv6 rules; None if it needs none
    ipv6: ContainerTable | None = None
    #: whether the container is in a network with IPv6, and so may have IPv6 rules left from before
    is_dual_stack: bool = False

    @property
    def rules(self) -> Table:
        """The whole table."""
        return self.shared.rules.having(self.own.parts)

    @property
    def ways(self) -> Reachability:
        """The backends' addresses of each VIP that has any."""
        return self.shared.ways

    @property
    def port_map(self) -> PortMap:
        """The backends' port for each (VIP, UDP port) where the two differ."""
        return self.shared.port_map

    @property
    def families(self) -> Mapping[Family, ContainerTable]:
        """The rules of each family that the container has."""
        return {IPV4: self, IPV6: self.ipv6} if self.ipv6 else {IPV4: self}

    def only_adds_to(self, before: ContainerTable) -> bool:
        """Return whether the only changes from `before` are additional backends."""
        if self.families.keys() != before.families.keys():
            return False
        if self.ipv6 and before.ipv6 and not self.ipv6.only_adds_to(before.ipv6):
            return False
        if before.own != self.own or not has_same_goals(before.ways, self.ways):
            return False
        return before.port_map == self.port_map and not has_lost(before.ways, self.ways)


#: The first value of `ContainerRules.proxies`.  The *proxies* are the nodes, whose HAProxy may
#: reach a task's routed ports.
_NO_PROXIES: tuple[DataPlane, Members[str]] = DataPlane(), Members()


class _TaskRules(msgspec.Struct, frozen=True):
    """A container's rules that are not about VIPs."""

    task: LocalTask
    ipv4: Table
    ipv6: Table
    #: whether the task has an IPv6 ingress address, and so needs IPv6 rules even without a VIP
    is_guarded: bool
    #: the nodes' addresses, which may reach the task's routed ports; None if it has no such port
    proxies: Members[str] | None = None
    is_confined: bool = False


class _PlaneDiff(msgspec.Struct, frozen=True):
    """Where the services of two planes differ."""

    #: the networks of the changed services
    networks: set[NetworkID]
    #: the services whose published or routed ports changed
    republished: set[ServiceID]
    #: all services that changed
    services: set[ServiceID]


class ContainerRules:
    """Builds the containers' tables for one data plane, once per set of networks.

    What has not changed is reused from `before`.
    """

    def __init__(self, plane: DataPlane, before: ContainerRules | None = None) -> None:
        self.plane = plane
        #: the VIPs of each network, as far as they were needed for this plane
        self.vips: dict[tuple[NetworkID, Family], Vips] = {}
        #: the shared rules of each set of networks that a container is in
        self.sharing: dict[tuple[frozenset[NetworkID], Family], Sharing] = {}
        #: each task's own rules, which are not about VIPs
        self.own: dict[TaskID, _TaskRules] = {}
        self._earlier_vips = before.vips if before else {}
        self._earlier_sharing = before.sharing if before else {}
        self._earlier_own = before.own if before else {}
        self._diff = _diff_planes(before.plane, plane) if before else None
        #: a plane and the nodes' ingress addresses in it; only tasks with routes need them
        self.proxies: tuple[DataPlane, Members[str]] = before.proxies if before else _NO_PROXIES
        self._dual_stack = frozenset(network.id for network in plane.networks if network.has_ipv6)
        #: Tasks do not reach each other in the ingress network, so they get none of its VIPs.
        self._ingress_ids = {network.id for network in plane.networks if network.is_ingress}

    def of(self, task: LocalTask) -> ContainerTable:
        """Return the wanted table of this task's container."""
        task_rules = self._task_rules(task)
        self.own[task.task_id] = task_rules
        ipv6 = None
        if dual_stack_networks := self._dual_stack.intersection(task.addresses):
            shared = self._shared_by(dual_stack_networks - self._ingress_ids, IPV6)
            ipv6 = (
                ContainerTable(shared, task_rules.ipv6)
                if shared.vips or task_rules.is_guarded
                else None
            )
        return ContainerTable(
            self._shared_by(frozenset(task.addresses) - self._ingress_ids, IPV4),
            task_rules.ipv4,
            is_led=bool(task.resolver),
            ipv6=ipv6,
            is_dual_stack=bool(dual_stack_networks),
        )

    def _task_rules(self, task: LocalTask) -> _TaskRules:
        """Return a task's own rules, reusing the earlier object if they have not changed."""
        old_rules = self._earlier_own.get(task.task_id)
        if old_rules is not None and self._are_still_valid(old_rules, task):
            return old_rules
        proxies = self._proxy_addresses() if _routed_ports(self.plane, task) else None
        new_rules = _build_task_rules(self.plane, task, proxies)
        if old_rules is not None and old_rules == new_rules:
            return old_rules
        return new_rules

    def _are_still_valid(self, old_rules: _TaskRules, task: LocalTask) -> bool:
        """Return whether nothing has changed that a task's own rules were built from."""
        if old_rules.proxies is not None and old_rules.proxies != self._proxy_addresses():
            return False  # the nodes have changed
        diff = self._diff
        if diff is None or old_rules.task != task or task.service_id in diff.republished:
            return False
        if task.resolver:
            return False  # the task's rules contain the names of all backends, which change often
        if task.main_address and task.service_id in diff.services:
            return False  # the task may have become a backend
        return old_rules.is_confined == self.plane.is_confined(task.task_id)

    def _proxy_addresses(self) -> Members[str]:
        """Return the nodes' addresses in the ingress network, updated once per plane."""
        old_plane, addresses = self.proxies
        if old_plane is self.plane:
            return addresses
        if (planes := narrowed(old_plane, self.plane)) is not None:
            _, changed_part = planes
            addresses = addresses.edited((), _node_addresses(changed_part))
        else:
            addresses = Members(_node_addresses(self.plane))
        self.proxies = (self.plane, addresses)
        return addresses

    def _shared_by(self, network_ids: frozenset[NetworkID], family: Family) -> Shared:
        """Return the cached VIP rules for containers in exactly these networks."""
        key = network_ids, family
        if (sharing := self.sharing.get(key)) is None:
            earlier = self._earlier_sharing.get(key) or no_sharing(family)
            networks = {
                network_id: self._vips_in(network_id, family).values
                for network_id in sorted(network_ids)
            }
            sharing = earlier.following(networks, family)
            self.sharing[key] = sharing
        return sharing.shared

    def _vips_in(self, network_id: NetworkID, family: Family) -> Vips:
        """Return the cached VIPs of one network, updated from the earlier plane's."""
        key = network_id, family
        if key not in self.vips:
            old_vips = self._earlier_vips.get(key)
            if old_vips and self._diff and network_id not in self._diff.networks:
                self.vips[key] = msgspec.structs.replace(old_vips, plane=self.plane)
            else:
                self.vips[key] = following(old_vips or NO_VIPS, self.plane, network_id, family)
        return self.vips[key]


def _diff_planes(old: DataPlane, new: DataPlane) -> _PlaneDiff | None:
    """Return how the services of two planes differ; None if their networks differ too."""
    if not has_same_networks(old, new):
        return None
    old_changed, new_changed = changed_services(old, new)
    services = (*old_changed.services, *new_changed.services)
    differing_ports = _port_settings(old_changed) ^ _port_settings(new_changed)
    return _PlaneDiff(
        networks={part.network_id for service in services for part in service.networks},
        republished={service_id for service_id, _ in differing_ports},
        services={service.id for service in services},
    )


def _port_settings(plane: DataPlane) -> set[tuple[ServiceID, object]]:
    """Return each service's id, with the settings that its tasks' own rules depend on."""
    return {
        (service.id, (service.ports, service.routed_ports, service.wakes))
        for service in plane.services
    }


def _build_task_rules(
    plane: DataPlane, task: LocalTask, proxies: Members[str] | None
) -> _TaskRules:
    ipv4_parts: list[Part] = list(_ingress_guard(plane, task, IPV4))
    if proxies is not None:
        ipv4_parts.append(Set("proxies", "type ipv4_addr", proxies))
    ipv4_parts += _outbound_chains(plane, task)
    ipv4_parts += counting_received(plane, task)
    ipv6_guard = tuple(_ingress_guard(plane, task, IPV6))
    ipv6_parts = (*ipv6_guard, _output_nat_chain(_udp_counter_rule(IPV6), _TO_VIPS6))
    return _TaskRules(
        task=task,
        ipv4=no_table(IPV4).having(ipv4_parts),
        ipv6=no_table(IPV6).having(ipv6_parts),
        is_guarded=bool(ipv6_guard),
        proxies=proxies,
        is_confined=plane.is_confined(task.task_id),
    )


def _routed_ports(plane: DataPlane, task: LocalTask) -> tuple[int, ...]:
    return next(
        (service.routed_ports for service in plane.services if service.id == task.service_id), ()
    )


def _node_addresses(plane: DataPlane) -> Iterable[str]:
    """Return the nodes' addresses in the ingress network.

    Their endpoints come before the tasks'.
    """
    endpoints = plane.ingress.endpoints if plane.ingress else ()
    nodes = takewhile(lambda endpoint: not endpoint.task_id, endpoints)
    return IPV4.among(address for node in nodes for address in node.addresses)


def _ingress_guard(plane: DataPlane, task: LocalTask, family: Family) -> Iterator[Chain | Set]:
    """Yield the rules that close a task's ingress address except for published and routed ports.

    They also redirect those ports if the task listens on another port or address.
    """
    ingress = plane.ingress
    if ingress is None:
        return
    ingress_addresses = family.among(
        with_ipv6(task.addresses.get(ingress.id, ()), ingress.subnets, ())
    )
    if not ingress_addresses:
        return
    open_ports = [
        f"{port.protocol} . {port.target_port}"
        for service in plane.services
        if service.id == task.service_id
        for port in service.ports
    ]
    # The engine forwards host-mode ports to the network of the default route, which may be this one.
    open_ports += [f"{protocol} . {number}" for protocol, number in task.host_ports]
    moved_ports = _find_moved_ports(plane, task) if family is IPV4 else {}
    open_ports += [f"{protocol} . {number}" for (protocol, _), number in moved_ports.items()]
    to_us = (
        f'{family.keyword} daddr {{ {", ".join(ingress_addresses)} }} ct state new iifname != "lo"'
    )
    yield Set("published", "type inet_proto . inet_service", frozenset(open_ports))
    allowed = [f"{to_us} meta l4proto . th dport @published"]
    if family is IPV4 and (routed := _routed_ports(plane, task)):
        allowed += (f"{to_us} ip saddr @proxies tcp dport {port}" for port in routed)
    rules = (f"{match} accept" for match in allowed)
    yield Chain("guard_ingress", (*rules, f"{to_us} drop"), hook("filter", "input", 0))
    if plane.is_confined(task.task_id):
        yield build_container_chain(plane, ingress_addresses[0], family)
    if moved_ports:
        translations = []
        for (protocol, new_port), listening_port in moved_ports.items():
            # Only TCP goes to the main address, for the reason given at `to_main_address` below.
            address = (
                task.main_address
                if protocol == "tcp" and task.main_address
                else ingress_addresses[0]
            )
            translations.append(
                f"{to_us} {protocol} dport {new_port} dnat to {address}:{listening_port}"
            )
        yield Chain("to_own_port", tuple(translations), hook("nat", "prerouting", -120))
    if family is IPV4 and task.main_address and task.main_address not in ingress_addresses:
        # Redirect TCP to the main address, for a server that listens only on its host name.
        # Redirected connections pass the guard.  UDP is not redirected, because a socket on all
        # addresses would answer from the wrong one.
        redirects = (f"{match} ip protocol tcp dnat to {task.main_address}" for match in allowed)
        yield Chain("to_main_address", tuple(redirects), hook("nat", "prerouting", -110))


def _find_moved_ports(plane: DataPlane, task: LocalTask) -> dict[tuple[str, int], int]:
    """Find the target ports that the service's spec has changed since this task was created.

    The result maps (protocol, new target port) to the port on which the task still listens.
    """
    listening_ports = {
        (port.protocol, port.published_port): port.target_port for port in task.mesh_ports
    }
    in_use = {
        *((port.protocol, port.target_port) for port in task.mesh_ports),
        *(("tcp", port) for port in task.routed_ports),
        *task.host_ports,
    }
    return {
        (port.protocol, port.target_port): listening_ports[port.protocol, port.published_port]
        for service in plane.services
        if service.id == task.service_id
        for port in service.ports
        if (port.protocol, port.published_port) in listening_ports
        and (port.protocol, port.target_port) not in in_use
    }


def _self_vip_rules(plane: DataPlane, task: LocalTask) -> Iterator[str]:
    """Yield rules that send a task's own VIPs to itself while it is not a backend.

    The task's health check may use the service's name.
    """
    if not task.main_address:
        return
    parts = next(
        (service.networks for service in plane.services if service.id == task.service_id), ()
    )
    for part in parts:
        if all(backend.task_id != task.task_id for backend in part.backends):
            for vip in part.virtual_ips:
                for protocol, port, target in part.port_map:
                    yield f"ip daddr {vip} {protocol} dport {port} dnat to {task.main_address}:{target}"
                yield f"ip daddr {vip} dnat to {task.main_address}"


def _output_nat_chain(*rules: str) -> Chain:
    # This runs before the engine's rules, which have priority -100.
    return Chain("asking", rules, hook("nat", "output", -110))


def _forward_rules(task: LocalTask) -> Iterator[str]:
    """Yield the rules that forward a service's former address to its current one.

    The container may have cached the former address.  If the current address is a VIP, the packet
    must jump to that VIP's chain.  Rewriting its destination before the lookup is not possible,
    because newer kernels refuse that in a user namespace.  So the rule computes the lookup key
    instead: `old XOR (old XOR new)` is `new`.
    """
    for old, new in task.forwards:
        difference = IPv4Address(int(IPv4Address(old)) ^ int(IPv4Address(new)))
        yield f"ip daddr {old} ip daddr ^ {difference} vmap @vips"
        yield f"ip daddr {old} dnat to {new}"


def _outbound_chains(plane: DataPlane, task: LocalTask) -> Iterator[Chain]:
    """Yield the chains that translate a container's outgoing connections and DNS queries."""
    yield _output_nat_chain(
        _udp_counter_rule(IPV4),
        *_self_vip_rules(plane, task),
        "ip daddr vmap @vips",
        *_forward_rules(task),
        *_dns_redirect_rules(task),
    )
    if task.forwards:
        rules = tuple(f"ct original ip daddr {old} masquerade" for old, _ in task.forwards)
        yield Chain("forwarded", rules, hook("nat", "postrouting", 91))
    if task.resolver:
        yield Chain(
            "swarm_names", tuple(_dns_zone_rules(plane, task)), hook("filter", "output", -300)
        )
        outside = 'iifname != "lo" ip daddr 127.0.0.0/8 drop'
        yield Chain("guard_loopback", (outside,), hook("filter", "prerouting", -300))
        # The resolver identifies a client by its address in the resolver's network.
        masquerade = f"ip daddr {task.resolver} udp dport 53 masquerade"
        yield Chain("asked", (masquerade,), hook("nat", "postrouting", 90))


def _dns_redirect_rules(task: LocalTask) -> Iterator[str]:
    """Yield the rule that redirects queries for swarm names, if the engine bypasses our resolver."""
    if task.resolver:
        yield f"ip daddr {_ENGINE_RESOLVER} ct original zone {_DNS_ZONE} dnat to {task.resolver}"


def _dns_zone_rules(plane: DataPlane, task: LocalTask) -> Iterator[str]:
    """Yield rules that make the queries for swarm names a flow of their own.

    Other queries stay with the engine: it knows the names in its own networks, and external names
    must resolve while swarmd is down.  NAT sees only a flow's first packet, and nginx asks for all
    names from one socket.
    """
    yield f"ip daddr != {_ENGINE_RESOLVER} accept"
    names = (
        name
        for name in _dns_names(plane, task.addresses)
        if len(name.lower().encode()) <= _MAX_NAME_BYTES and name.lower() not in task.engine_names
    )
    for name in islice(dict.fromkeys(names), _MAX_NAMES):
        yield f"udp dport 53 {' '.join(_qname_matches(name))} ct original zone set {_DNS_ZONE} accept"


def _qname_matches(name: str) -> Iterator[str]:
    """Yield payload matches for the name in a DNS query (RFC 1035, §3.1), piece by piece."""
    labels = name.lower().encode().split(b".")
    question = b"".join(bytes([min(len(label), 255)]) + label for label in labels) + b"\0"
    for start in range(0, len(question), _COMPARED_BYTES):
        piece = question[start : start + _COMPARED_BYTES]
        yield f"@th,{_QNAME_OFFSET_BITS + 8 * start},{8 * len(piece)} 0x{piece.hex()}"


def _dns_names(plane: DataPlane, networks: Collection[NetworkID]) -> Iterator[str]:
    """Yield the DNS names in these networks: of services first, then of single containers."""
    network_names = {
        network.id: network.name
        for network in plane.networks
        if network.id in networks and not network.is_ingress
    }
    parts = [
        (service, part, network_names[part.network_id])
        for service in plane.services
        for part in service.networks
        if part.network_id in network_names
    ]
    for service, part, network in parts:
        for name in (service.name, *part.aliases):
            yield from (name, f"{name}.{network}", f"tasks.{name}", f"tasks.{name}.{network}")
    for _, part, network in parts:
        for backend in part.backends:
            for name in backend.names:
                yield from (name, f"{name}.{network}")
