"""Builds the routing mesh of one host as two nftables tables: one for IPv4, one for bridges.

A published port answers on every address of the node and on 127.0.0.1, or only on the addresses
that the service names, whether its tasks are here or elsewhere.  Tasks see the client's address:

*Forward.*  A connection to a local address and a published port is translated to a backend in the
ingress network.  A backend elsewhere is routed *via its node's bridge* (`routes`), so that its host
sees the connection and remembers, in the connection's mark, through which node it came.

*Back.*  Answers of marked connections take a route of their own, towards a neighbour that does not
exist.  As the last step, the bridge table fills in the MAC address of the entry node and clears the
mark, which would otherwise route VXLAN's outer packet too.  The entry node undoes its translation.

If a client belongs to the cluster (a node, loopback, a cluster network), its source address is
translated to the entry node's ingress address.  Otherwise the answers would bypass the entry node.
An IPv6 client from elsewhere, a *visitor*, comes through the relay.  It gets an address that is not
private, and from then on travels like an outside client.

A port without backends is not in the nftables map `ports`: the host itself refuses the connection.
If its service scales to zero, first packets are counted and dropped instead, so that the client
retries.

Terms: the *plane* (`DataPlane`) is the network configuration that the leader sends to this node.  A
`Way` is a published port with its backends.  The *entry node* is the node that a client has
connected to.  *Guards* are the rules that isolate networks.  A table's *parts* are its chains, sets
and counters.
"""

import collections
import ipaddress
from collections.abc import Collection, Iterable, Iterator, Mapping

import msgspec
from msgspec.structs import replace

from swarmd.ingress import _isolation
from swarmd.ingress._confinement import Confined, find_confined, list_host_parts
from swarmd.ingress.balance import IPV4, IPV6, ipv4, to_ports
from swarmd.ingress.entry_rules import entry_chains, unserved
from swarmd.ingress.guards import from_nodes, ipv4_guards, ipv6_guards
from swarmd.ingress.marks import (
    COUNTER_PREFIX,
    MARK,
    MARK_MASK,
    RELAY_ENTRY,
    RELAY_HOST_SOURCE,
    TABLE,
    visitor_address,
)
from swarmd.ingress.node_sets import NodeSets, node_sets
from swarmd.ingress.published import (
    NO_PORTS,
    NONE_TAKEN,
    Port,
    Published,
    Taken,
    Way,
)
from swarmd.lib.layered import Members, changed_keys, edited
from swarmd.linux.firewall.ruleset import Chain, Counter, Part, Set, Table, hook
from swarmd.model.ids import ServiceID
from swarmd.model.networking.dataplane import DataPlane, Endpoint, PlaneNetwork, PlanePort
from swarmd.model.networking.dataplane_diff import TasksHere, is_same_but_tasks, tasks_here
from swarmd.model.networking.devices import (
    BRIDGE_PREFIX,
    RESOLVER_PORT,
    TO_OVERLAY,
    bridge_name,
    vxlan_name,
)
from swarmd.model.networking.port_addresses import of_family


class _SharedChain(msgspec.Struct, frozen=True):
    """The chain that the ports of a service share if it publishes very many (`Way.is_shared`).

    The kernel would need many seconds to load thousands of chains, one for each port.
    """

    parts: tuple[Chain | Set, ...] = ()
    #: how many served ports jump to this chain
    users: int = 0


class _PortTable(msgspec.Struct, frozen=True):
    """The IPv4 table, and the published ports that it was built for."""

    table: Table
    ports: Published = NO_PORTS
    taken: Taken = NONE_TAKEN
    #: the elements of the map that sends each served port to its chain
    jumps: Members[str] = Members()
    #: how many ports each service publishes; a service with any port, served or not, has a counter
    services: Mapping[ServiceID, int] = {}
    #: the shared chains, by name
    shared: Mapping[str, _SharedChain] = {}

    def following(self, ports: Published, taken: Taken) -> _PortTable:
        """Return the table updated to these ports, rebuilding only those that changed."""
        old_ways, new_ways = ports.changes(self.ports, taken, self.taken)
        # The old version of everything that changed is removed, and the new version is added.
        removed: list[Part] = list(_own_chains(old_ways))
        added: list[Part] = list(_own_chains(new_ways))

        port_counts = self._changed_port_counts(ports)
        still_published = {service_id: count for service_id, count in port_counts.items() if count}
        removed += map(_counter, port_counts)
        added += map(_counter, still_published)

        changed_chains = self._changed_shared_chains(old_ways, new_ways)
        used_chains = {name: chain for name, chain in changed_chains.items() if chain.users}
        removed += (part for name in changed_chains for part in self._shared_chain(name).parts)
        added += (part for chain in used_chains.values() for part in chain.parts)

        jumps = self.jumps.edited(map(_verdict_element, old_ways), map(_verdict_element, new_ways))
        added.append(Set("ports", "type inet_proto . inet_service : verdict", jumps))

        if ports.refused != self.ports.refused:
            removed += unserved(self.ports.refused, IPV4)
            added += unserved(ports.refused, IPV4)
        return _PortTable(
            table=self.table.having(added, instead_of=removed),
            ports=ports,
            taken=taken,
            jumps=jumps,
            services=edited(self.services, port_counts, still_published),
            shared=edited(self.shared, changed_chains, used_chains),
        )

    def _shared_chain(self, name: str) -> _SharedChain:
        return self.shared.get(name, _SharedChain())

    def _changed_shared_chains(
        self, old: Iterable[Way], new: Iterable[Way]
    ) -> dict[str, _SharedChain]:
        """Return the new state of each shared chain that a changed port led to, or leads to."""
        leaving_counts = collections.Counter(_chain_name(way) for way in old if way.is_shared)
        joined: dict[str, list[Way]] = {}
        for way in new:
            if way.is_shared:
                joined.setdefault(_chain_name(way), []).append(way)
        changed = {}
        for name in (*leaving_counts, *joined):
            before = self._shared_chain(name)
            ways = joined.get(name, [])
            parts = tuple(_chain_parts(ways[0])) if ways else before.parts
            changed[name] = _SharedChain(parts, before.users - leaving_counts[name] + len(ways))
        return changed

    def _changed_port_counts(self, ports: Published) -> dict[ServiceID, int]:
        """Return the new number of ports of each service that has a changed one."""
        differences: collections.Counter[ServiceID] = collections.Counter()
        for port in changed_keys(self.ports.ways, ports.ways):
            if (old_way := self.ports.ways.get(port)) is not None:
                differences[old_way.service_id] -= 1
            if (new_way := ports.ways.get(port)) is not None:
                differences[new_way.service_id] += 1
        return {
            service_id: self.services.get(service_id, 0) + difference
            for service_id, difference in differences.items()
        }


class _BaseTables(msgspec.Struct, frozen=True):
    """The parts of the host's tables that depend on neither services nor tasks."""

    #: `table ip swarmd`
    routed: Table
    #: `table bridge swarmd`
    bridged: Table
    #: the guards for IPv6
    ipv6: Table


class HostRules:
    """Builds this host's tables for each new data plane, reusing unchanged parts.

    `found` is the IPv4 table that an earlier run of swarmd left in the kernel.
    """

    def __init__(self, found: Table | None = None) -> None:
        #: the addresses of local tasks that get no conntrack zone; see `_zone_rule`
        self._unzoned = _unzoned_in(found)
        #: the inputs of the last tables
        self._plane = DataPlane()
        self._local_tasks: TasksHere = {}
        self._loopback_taken: frozenset[Port] = frozenset()
        self._removed_vnis: frozenset[int] = frozenset()
        self._has_default_route = True
        self._nodes = NodeSets()
        self._base = _build_base_tables(
            self._plane,
            self._nodes,
            self._loopback_taken,
            self._removed_vnis,
            has_default_route=True,
        )
        self._port_table = _PortTable(self._base.routed)
        self._confined: Confined = {}
        #: the parts of the last IPv4 table that confine these tasks
        self._confining: list[Chain | Set] = []
        self._ipv6 = self._base.ipv6

    @property
    def ipv6(self) -> Table:
        """The IPv6 guards that go with the last tables."""
        return self._ipv6

    @property
    def has_private_visitors(self) -> bool:
        """Whether the tasks of some nodes see this node's visitors at its ingress address."""
        return not self._has_default_route and bool(self._nodes.old_gateways)

    def of(
        self,
        ports: Published,
        taken: Taken = NONE_TAKEN,
        left: frozenset[int] = frozenset(),
        *,
        bridge_ports: Iterable[str] = (),
        has_default_route: bool = True,
    ) -> tuple[Table, Table]:
        """Return the IPv4 and bridge tables, leaving the ports in `taken` to other programs.

        `left` has the VXLAN ids of networks that the plane lacks, but whose bridges still exist.
        `bridge_ports` names the containers' ports on the ingress bridge.  `has_default_route` is
        about IPv4; see `_visitor_parts`.
        """
        plane = ports.plane
        base = self._base
        table = self._port_table.table
        has_same_inputs = (
            taken.inside == self._loopback_taken
            and left == self._removed_vnis
            and has_default_route == self._has_default_route
        )
        if not has_same_inputs or not is_same_but_tasks(self._plane, plane):
            self._nodes = self._nodes.following(self._plane, plane) or node_sets(plane)
            base = _build_base_tables(
                plane, self._nodes, taken.inside, left, has_default_route=has_default_route
            )
            table = table.having(base.routed.parts, instead_of=self._base.routed.parts)
        local_tasks = tasks_here(self._local_tasks, self._plane, plane)
        routed = base.routed
        bridged = base.bridged
        if plane.ingress is None or not bridged.sets:  # the node is not in the ingress network
            self._port_table = _PortTable(routed)
            self._ipv6 = base.ipv6
        else:
            if base is not self._base or local_tasks is not self._local_tasks:
                table = self._with_local_tasks(table, plane, plane.ingress, local_tasks)
                self._ipv6 = base.ipv6.having(list_host_parts(plane, self._confined, IPV6))
            self._port_table = replace(self._port_table, table=table).following(ports, taken)
            bridged = bridged.having([_isolation.build_port_set(plane.ingress, bridge_ports)])
        self._plane = plane
        self._local_tasks = local_tasks
        self._base = base
        self._loopback_taken = taken.inside
        self._removed_vnis = left
        self._has_default_route = has_default_route
        return self._port_table.table, bridged

    def _with_local_tasks(
        self, table: Table, plane: DataPlane, ingress: PlaneNetwork, local_tasks: TasksHere
    ) -> Table:
        """Note the tasks on this node, and return the IPv4 table with their sets and rules."""
        local_addresses = _ipv4_addresses(local_tasks[ingress.id])
        self._unzoned &= local_addresses
        table = table.having(
            [
                Set("local", "type ipv4_addr", local_addresses),
                Set("unzoned", "type ipv4_addr", self._unzoned),
            ]
        )
        self._confined = find_confined(self._confined, local_tasks)
        confining = list_host_parts(plane, self._confined, IPV4)
        table = table.having(confining, instead_of=self._confining)
        self._confining = confining
        return table


def _ipv4_addresses(endpoints: Iterable[Endpoint]) -> frozenset[str]:
    return frozenset(ipv4(address for endpoint in endpoints for address in endpoint.addresses))


def _unzoned_in(table: Table | None) -> frozenset[str]:
    """Return the addresses of the tasks that get no conntrack zone in this table (`_zone_rule`)."""
    sets = table.sets if table else {}
    # A table without the map `zones` gives none of its tasks a zone.
    tasks = sets.get("unzoned" if "zones" in sets else "local")
    return frozenset(tasks.elements if tasks else ())


def _counter(service_id: ServiceID) -> Counter:
    return Counter(COUNTER_PREFIX + service_id)


def _chain_name(way: Way) -> str:
    suffix = f"range_{way.service_id}" if way.is_shared else way.port.published_port
    return f"{way.port.protocol}_{suffix}"


def _verdict_element(way: Way) -> str:
    """Return the element of the `ports` map that sends a port to its chain."""
    return f"{way.port.protocol} . {way.port.published_port} : goto {_chain_name(way)}"


def _own_chains(ways: Iterable[Way]) -> Iterator[Chain | Set]:
    """Yield the chains and maps of the served ports that do not use a shared chain."""
    for way in ways:
        if not way.is_shared:
            yield from _chain_parts(way)


def _chain_parts(way: Way) -> Iterator[Chain | Set]:
    """Yield the chain of a served port, and the map of its slots."""
    port = way.port
    addresses = way.targets.addresses
    slots = way.targets.slots
    name = _chain_name(way)
    # Only the first packet of a connection passes a NAT chain.
    count = f'counter name "{_counter(way.service_id).name}"'
    if addresses:
        target = 0 if way.is_shared else port.target_port  # 0 keeps the destination port
        canaries = way.targets.canaries
        rules = to_ports(name, port.protocol, addresses, target, slots, canaries=canaries).rules
        yield Chain(name, (*_address_filter(port), count, *rules))
        yield from slots.maps(name)
    else:
        yield Chain(name, (*_address_filter(port), count, "drop"))


def _address_filter(port: PlanePort) -> Iterator[str]:
    """Yield the rule that leaves a port to the host on addresses where it is not published."""
    if port.addresses:
        relay = [RELAY_ENTRY] if of_family(port.addresses, is_ipv6=True) else []
        published_addresses = of_family((*port.addresses, *relay), is_ipv6=False)
        yield f"ip daddr != {{ {', '.join(published_addresses)} }} accept"


def _build_base_tables(
    plane: DataPlane,
    nodes: NodeSets,
    loopback_taken: Collection[Port],
    removed_vnis: Collection[int],
    *,
    has_default_route: bool,
) -> _BaseTables:
    """Build the guards and the mesh's fixed chains, which depend only on networks and nodes."""
    routed = Table(f"ip {TABLE}")
    bridged = Table(f"bridge {TABLE}")
    ipv6 = ipv6_guards(plane, sorted(removed_vnis), nodes)
    if plane.networks or removed_vnis:
        routed = routed.having(
            [*ipv4_guards(plane, sorted(removed_vnis), nodes), *_dns_redirect(plane)]
        )
        bridged = bridged.having([from_nodes()])
    ingress = plane.ingress
    if ingress is None or not ipv4(ingress.node_addresses(plane.node_id)):
        return _BaseTables(routed, bridged, ipv6)
    mesh: list[Chain | Set] = [
        Set("nodes", "type ether_addr : mark", nodes.marks),
        Set("zones", "typeof ether saddr : ct original zone", nodes.zones),
        *_nat_chains(plane, ingress, nodes, loopback_taken),
        *_visitor_parts(plane, ingress, nodes, has_default_route=has_default_route),
        *_return_path_chains(ingress),
    ]
    guard_chain = routed.chains["guard_loopback"]
    mesh.append(replace(guard_chain, rules=(*guard_chain.rules, _zone_rule(ingress))))
    input_chain = bridged.chains["from_nodes"]
    bridge_parts = [
        replace(input_chain, rules=(*input_chain.rules, _isolation.build_input_rule(ingress))),
        *_isolation.list_bridge_parts(ingress, nodes),
        *_bridge_output_parts(plane, ingress, nodes),
    ]
    return _BaseTables(routed.having(mesh), bridged.having(bridge_parts), ipv6)


def _dns_redirect(plane: DataPlane) -> Iterator[Chain]:
    """Yield the chain that redirects containers' queries on port 53 to this node's resolver."""
    node_addresses = ipv4(plane.own_addresses())
    if node_addresses:
        match = f'ip daddr {{ {", ".join(node_addresses)} }} iifname "{BRIDGE_PREFIX}*"'
        rule = f"th dport 53 meta l4proto {{ tcp, udp }} {match} dnat to :{RESOLVER_PORT}"
        # This runs before the mesh's rules, which may include a published port 53.
        yield Chain("questions", (rule,), hook("nat", "prerouting", -111))


def _nat_chains(
    plane: DataPlane,
    ingress: PlaneNetwork,
    nodes: NodeSets,
    loopback_taken: Collection[tuple[str, int]],
) -> Iterator[Chain | Set]:
    """Yield the chains that DNAT published ports, and SNAT clients from inside the cluster."""
    # The relay connects on behalf of remote clients, so it does not count as loopback.
    loopback = f"ip daddr 127.0.0.0/8 ip daddr != {RELAY_ENTRY}"
    yield from entry_chains(["meta l4proto . th dport vmap @ports"], loopback, loopback_taken)
    (own_address,) = ipv4(ingress.node_addresses(plane.node_id))
    to_backend = f'ct status dnat oifname "{bridge_name(ingress.vni)}"'
    yield Set("hosts", "type ipv4_addr", nodes.hosts)
    sources = ["ip saddr @hosts", "fib saddr type local"]
    if subnets := _cluster_subnets(plane, nodes):
        sources.insert(0, f"ip saddr {{ {', '.join(subnets)} }}")
    snat_rules = tuple(f"{to_backend} {source} snat to {own_address}" for source in sources)
    visitor = f"ct original ip daddr {RELAY_ENTRY} ip saddr != {RELAY_HOST_SOURCE}"
    rules = (f"{visitor} {to_backend} jump visitor", *snat_rules)
    # This runs before the engine's own rules, which have priority 100.
    yield Chain("hide", rules, hook("nat", "postrouting", 90))


def _visitor_parts(
    plane: DataPlane, ingress: PlaneNetwork, nodes: NodeSets, *, has_default_route: bool
) -> Iterator[Chain | Set]:
    """Yield the chain that gives a visitor its source address.

    A node before version 0.7 accepts that address only if it has an IPv4 default route.  If this
    host has none, the others probably have none either.  Their tasks then keep seeing this node's
    address until they are upgraded, because they would otherwise get no visitors at all.
    """
    (own_address,) = ipv4(ingress.node_addresses(plane.node_id))
    rule = f"snat to {visitor_address(own_address)}"
    if has_default_route:
        yield Chain("visitor", (rule,))
    else:
        yield Set("old_gateways", "type ipv4_addr", nodes.old_gateways)
        yield Chain("visitor", (f"rt ip nexthop != @old_gateways {rule}",))


def _cluster_subnets(plane: DataPlane, nodes: NodeSets) -> list[str]:
    """Return the cluster networks' subnets, collapsed as an interval set requires.

    A network that overlaps the nodes' own network is not created on any node
    (`dataplane.overlay.subnet_conflicts`).  It is left out, because its addresses belong to
    external clients.
    """
    subnets = (subnet for network in plane.networks for subnet in ipv4(network.subnets))
    usable = (ipaddress.IPv4Network(subnet) for subnet in subnets if subnet not in nodes.overlapped)
    return list(map(str, ipaddress.collapse_addresses(usable)))


def _external_client_match(ingress: PlaneNetwork) -> str:
    """Return the match for what an external client sends to a local task through another node."""
    # Answers to sources inside the network are bridged and need no mark.
    (subnet,) = ipv4(ingress.subnets)
    inward = f"ip daddr {subnet} ip saddr != {subnet}"
    return f'{inward} iifname "{bridge_name(ingress.vni)}" ip daddr @local'


def _zone_rule(ingress: PlaneNetwork) -> str:
    """Return the rule that gives each entry node its own conntrack zone.

    A client may use one source port for connections through several nodes, as load balancers do.
    The task would see them as one connection.  With zones, the kernel gives the later connection
    another source port.

    A task that was started by a version of swarmd without zones gets no zone for as long as it
    runs.  In a zone, the packets of its open connections would get another port too, and the task
    would reset them.
    """
    zone = "ct original zone set ether saddr map @zones"
    return f"{_external_client_match(ingress)} ip daddr != @unzoned {zone}"


def _return_path_chains(ingress: PlaneNetwork) -> Iterator[Chain]:
    """Yield the chain that marks a connection and its replies with its entry node."""
    marking = (
        f"ct mark and {MARK_MASK:#x} == {MARK:#x} ct direction reply meta mark set ct mark accept",
        f"{_external_client_match(ingress)} ct state new ct mark set ether saddr map @nodes",
    )
    yield Chain("remember", marking, hook("filter", "prerouting", -150))


def _bridge_output_parts(
    plane: DataPlane, ingress: PlaneNetwork, nodes: NodeSets
) -> Iterator[Chain | Set]:
    """Yield the bridge table's map and chains that address marked replies to their entry node.

    The chain of the forward hook also leads the other frames to the rules of `_isolation`.
    """
    yield Set("nodes", "type mark : ether_addr", nodes.macs)
    marked_reply = f'meta mark and {MARK_MASK:#x} == {MARK:#x} oifname "{vxlan_name(ingress.vni)}"'
    to_entry_node = "ether daddr set meta mark map @nodes meta mark set 0"
    # Answers leave by the interface that they came in on, so the host would send ICMP redirects,
    # and containers would obey them.  Dropping them in this table costs the host's other packets
    # nothing.
    (own_address,) = ipv4(ingress.node_addresses(plane.node_id))
    drop_redirects = f"ip protocol icmp ip saddr {own_address} icmp type redirect drop"
    # With a mark, VXLAN would look up the outer route for each packet.
    unmark = f"meta mark {TO_OVERLAY:#x} meta mark set 0"
    yield Chain(
        "back",
        (drop_redirects, unmark, f"{marked_reply} {to_entry_node}"),
        hook("filter", "output", 0),
    )
    # br_netfilter bridges a reply if NAT has restored its client's address (`overlay_routes`).
    bridged_rules = (f"{marked_reply} {to_entry_node} accept", *_isolation.FORWARD_RULES)
    # With br_netfilter, the kernel skips a chain of this hook that has the priority -1 or 0.
    yield Chain("bridged", bridged_rules, hook("filter", "forward", -200))
