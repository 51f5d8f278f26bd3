"""The routing mesh of one host as tables of nftables: one for IPv4, one for bridges.

A published port answers on every address of the node and on 127.0.0.1, or on those that it is limited
to, whether its tasks are here or elsewhere.  Tasks see the client's address:

*Forward.*  A connection to a local address and a published port is translated to a backend in the
ingress network.  A backend elsewhere is routed *via its node's bridge* (`routes`), so that its host
sees the connection and remembers, in the connection's mark, through which node it came.

*Back.*  Answers of marked connections take a route of their own towards a neighbour that does not
exist; at the last step the bridge table puts the MAC address of the right node there and clears the
mark, which would otherwise route VXLAN's outer packet too.  The first node undoes its translation.

Sources that belong to the cluster (nodes, loopback, cluster networks) are hidden behind the entry
node's ingress address: answers to them would not come back here otherwise.

A port without backends is not in the map: the host itself refuses the connection.  If its service
scales to zero, first packets are counted and dropped instead, so that the client retries.
"""

import ipaddress
from collections.abc import Collection, Iterable, Iterator, Mapping

import msgspec
from msgspec.structs import replace

from swarmd.ingress.balance import IPV4, ipv4, to_ports
from swarmd.ingress.entry_rules import entry_chains, unserved
from swarmd.ingress.guards import from_nodes, ipv4_guards, ipv6_guards
from swarmd.ingress.marks import (
    COUNTER_PREFIX,
    MARK,
    MARK_MASK,
    RELAY_ENTRY,
    TABLE,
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
from swarmd.linux.ruleset import Chain, Counter, Part, Set, Table, hook
from swarmd.model.ids import ServiceID
from swarmd.model.networking.dataplane import DataPlane, Endpoint, PlaneNetwork, PlanePort
from swarmd.model.networking.dataplane_diff import TasksHere, is_same_but_tasks, tasks_here
from swarmd.model.networking.devices import (
    BRIDGE_PREFIX,
    RESOLVER_PORT,
    bridge_name,
    vxlan_name,
)
from swarmd.model.networking.port_addresses import of_family


class _Led(msgspec.Struct, frozen=True):
    """The IPv4 table, and the ports that it has."""

    table: Table
    ports: Published = NO_PORTS
    taken: Taken = NONE_TAKEN
    jumps: Members[str] = Members()
    #: how many ports each service publishes; it keeps its counter while it has one, served or not
    services: Mapping[ServiceID, int] = {}

    def following(self, ports: Published, taken: Taken) -> "_Led":
        """The same with other ports."""
        old, new = ports.changes(self.ports, taken, self.taken)
        jumps = self.jumps.edited(map(_jump, old), map(_jump, new))
        counts = self._counts(ports)
        left = {service_id: count for service_id, count in counts.items() if count}
        gone: list[Part] = [*_leading(old), *map(_counter, counts)]
        come: list[Part] = [*_leading(new), *map(_counter, left)]
        come.append(Set("ports", "type inet_proto . inet_service : verdict", jumps))
        if ports.refused != self.ports.refused:
            gone += unserved(self.ports.refused, IPV4)
            come += unserved(ports.refused, IPV4)
        table = self.table.having(come, instead_of=gone)
        return _Led(table, ports, taken, jumps, edited(self.services, counts, left))

    def _counts(self, ports: Published) -> dict[ServiceID, int]:
        """The new number of ports of each service that has a changed one."""
        counts: dict[ServiceID, int] = {}
        for port in changed_keys(self.ports.ways, ports.ways):
            for way, step in ((self.ports.ways.get(port), -1), (ports.ways.get(port), 1)):
                if way is not None:
                    i = way.service_id
                    counts[i] = counts.get(i, self.services.get(i, 0)) + step
        return counts


class _Frame(msgspec.Struct, frozen=True):
    """All that depends neither on services nor on tasks."""

    routed: Table
    bridged: Table
    ipv6: Table


class HostRules:
    """Builds this host's tables for each new data plane, reusing unchanged parts.

    `found` is the IPv4 table that an earlier run of swarmd left in the kernel.
    """

    def __init__(self, found: Table | None = None) -> None:
        self._unzoned = _unzoned_in(found)
        #: as of the last tables
        self._plane = DataPlane()
        self._here: TasksHere = {}
        self._inside: frozenset[Port] = frozenset()
        self._left: frozenset[int] = frozenset()
        self._nodes = NodeSets()
        self._frame = _frame(self._plane, self._nodes, self._inside, self._left)
        self._led = _Led(self._frame.routed)

    @property
    def ipv6(self) -> Table:
        """The IPv6 guards that go with the last tables."""
        return self._frame.ipv6

    def of(
        self, ports: Published, taken: Taken = NONE_TAKEN, left: frozenset[int] = frozenset()
    ) -> tuple[Table, Table]:
        """The IPv4 and bridge tables.  Ports in `taken` are left to the programs that use them.

        `left` has the VXLAN ids of networks that the plane lacks, but whose bridges still exist.
        """
        plane, frame, table = ports.plane, self._frame, self._led.table
        is_same = (taken.inside, left) == (self._inside, self._left)
        if not (is_same and is_same_but_tasks(self._plane, plane)):
            self._nodes = self._nodes.following(self._plane, plane) or node_sets(plane)
            frame = _frame(plane, self._nodes, taken.inside, left)
            table = table.having(frame.routed.parts, instead_of=self._frame.routed.parts)
        here, routed, bridged = (
            tasks_here(self._here, self._plane, plane),
            frame.routed,
            frame.bridged,
        )
        if plane.ingress is None or not bridged.sets:  # the node is not in the ingress network
            self._led = _Led(routed)
        else:
            if frame is not self._frame or here is not self._here:
                local = _addresses(here[plane.ingress.id])
                self._unzoned &= local
                tasks = (("local", local), ("unzoned", self._unzoned))
                table = table.having(Set(name, "type ipv4_addr", one) for name, one in tasks)
            self._led = replace(self._led, table=table).following(ports, taken)
        self._plane, self._here, self._frame = plane, here, frame
        self._inside, self._left = taken.inside, left
        return self._led.table, bridged


def _addresses(endpoints: Iterable[Endpoint]) -> frozenset[str]:
    return frozenset(ipv4(address for endpoint in endpoints for address in endpoint.addresses))


def _unzoned_in(table: Table | None) -> frozenset[str]:
    """The addresses of the tasks whose connections this table gives no zone (`_zoning`)."""
    sets = table.sets if table else {}
    tasks = sets.get("unzoned" if "zones" in sets else "local")
    return frozenset(tasks.elements if tasks else ())


def _counter(service_id: ServiceID) -> Counter:
    return Counter(COUNTER_PREFIX + service_id)


def _chain_name(port: PlanePort) -> str:
    return f"{port.protocol}_{port.published_port}"


def _jump(way: Way) -> str:
    return f"{way.port.protocol} . {way.port.published_port} : goto {_chain_name(way.port)}"


def _leading(ways: Iterable[Way]) -> Iterator[Chain | Set]:
    """The chain of each served port, and the map of its slots."""
    for way in ways:
        port, addresses, slots = way.port, way.targets.addresses, way.targets.slots
        # Only the first packet of a connection passes a NAT chain.
        name, count = _chain_name(port), f'counter name "{_counter(way.service_id).name}"'
        if addresses:
            rules = to_ports(
                name,
                port.protocol,
                addresses,
                port.target_port,
                slots,
                canaries=way.targets.canaries,
            ).rules
            yield Chain(name, (*_limit(port), count, *rules))
            yield from slots.maps(name)
        else:
            yield Chain(name, (*_limit(port), count, "drop"))


def _limit(port: PlanePort) -> Iterator[str]:
    """The rule that leaves a port to the host on all addresses but its own."""
    if port.addresses:
        relay = [RELAY_ENTRY] if of_family(port.addresses, is_ipv6=True) else []
        own = of_family((*port.addresses, *relay), is_ipv6=False)
        yield f"ip daddr != {{ {', '.join(own)} }} accept"


def _frame(
    plane: DataPlane, nodes: NodeSets, inside: Collection[Port], left: Collection[int]
) -> _Frame:
    routed, bridged = Table(f"ip {TABLE}"), Table(f"bridge {TABLE}")
    ipv6 = ipv6_guards(plane, sorted(left), nodes)
    if plane.networks or left:
        routed = routed.having([*ipv4_guards(plane, sorted(left), nodes), *_questions(plane)])
        bridged = bridged.having([from_nodes()])
    ingress = plane.ingress
    if ingress is None or not ipv4(ingress.node_addresses(plane.node_id)):
        return _Frame(routed, bridged, ipv6)
    mesh: list[Chain | Set] = [
        Set("nodes", "type ether_addr : mark", nodes.marks),
        Set("zones", "typeof ether saddr : ct original zone", nodes.zones),
        *_translation(plane, ingress, nodes, inside),
        *_way_back(ingress),
    ]
    first = routed.chains["guard_loopback"]
    mesh.append(replace(first, rules=(*first.rules, _zoning(ingress))))
    return _Frame(routed.having(mesh), bridged.having(_last_step(plane, ingress, nodes)), ipv6)


def _questions(plane: DataPlane) -> Iterator[Chain]:
    """Containers ask this node's resolver at port 53 of its addresses."""
    own = ipv4(plane.own_addresses())
    if own:
        asked = f'ip daddr {{ {", ".join(own)} }} iifname "{BRIDGE_PREFIX}*"'
        rule = f"th dport 53 meta l4proto {{ tcp, udp }} {asked} dnat to :{RESOLVER_PORT}"
        # Before the mesh, which may have a published port 53.
        yield Chain("questions", (rule,), hook("nat", "prerouting", -111))


def _translation(
    plane: DataPlane, ingress: PlaneNetwork, nodes: NodeSets, inside: Collection[tuple[str, int]]
) -> Iterator[Chain | Set]:
    # The relay asks for clients from elsewhere.
    loopback = f"ip daddr 127.0.0.0/8 ip daddr != {RELAY_ENTRY}"
    yield from entry_chains(["meta l4proto . th dport vmap @ports"], loopback, inside)
    (entry,) = ipv4(ingress.node_addresses(plane.node_id))
    out = f'ct status dnat oifname "{bridge_name(ingress.vni)}"'
    yield Set("hosts", "type ipv4_addr", nodes.hosts)
    sources = ["ip saddr @hosts", "fib saddr type local"]
    if subnets := _cluster_subnets(plane, nodes):
        sources.insert(0, f"ip saddr {{ {', '.join(subnets)} }}")
    hidden = tuple(f"{out} {source} snat to {entry}" for source in sources)
    # Before the engine's own rules at 100.
    yield Chain("hide", hidden, hook("nat", "postrouting", 90))


def _cluster_subnets(plane: DataPlane, nodes: NodeSets) -> list[str]:
    """Those of the cluster networks; none within another, as a set of intervals wants.

    A network that overlaps the nodes' own stands nowhere (`overlay.subnet_conflicts`): its addresses are those
    of clients outside.
    """
    subnets = (subnet for network in plane.networks for subnet in ipv4(network.subnets))
    standing = (ipaddress.IPv4Network(one) for one in subnets if one not in nodes.overlapped)
    return list(map(str, ipaddress.collapse_addresses(standing)))


def _from_outside(ingress: PlaneNetwork) -> str:
    """Matches what a client outside the cluster sends to a task here, through another node."""
    # Answers to sources inside the network are bridged and need no mark.
    (subnet,) = ipv4(ingress.subnets)
    inward = f"ip daddr {subnet} ip saddr != {subnet}"
    return f'{inward} iifname "{bridge_name(ingress.vni)}" ip daddr @local'


def _zoning(ingress: PlaneNetwork) -> str:
    """The rule that gives each entry node its own conntrack zone.

    A client may use one source port for connections through several nodes, as load balancers do.
    To the task they would be one.  With zones, the kernel gives the later one another port.

    A task that ran under a version without zones gets none for as long as it runs.  In a zone, the
    packets of its open connections would get another port too, and the task would reset them.
    """
    zone = "ct original zone set ether saddr map @zones"
    return f"{_from_outside(ingress)} ip daddr != @unzoned {zone}"


def _way_back(ingress: PlaneNetwork) -> Iterator[Chain]:
    marking = (
        f"ct mark and {MARK_MASK:#x} == {MARK:#x} ct direction reply meta mark set ct mark accept",
        f"{_from_outside(ingress)} ct state new ct mark set ether saddr map @nodes",
    )
    yield Chain("remember", marking, hook("filter", "prerouting", -150))


def _last_step(plane: DataPlane, ingress: PlaneNetwork, nodes: NodeSets) -> Iterator[Chain | Set]:
    yield Set("nodes", "type mark : ether_addr", nodes.macs)
    ours = f'meta mark and {MARK_MASK:#x} == {MARK:#x} oifname "{vxlan_name(ingress.vni)}"'
    step = "ether daddr set meta mark map @nodes meta mark set 0"
    # Answers leave by the interface that they came in on, so the host would send redirects, and
    # containers believe them.  Here the rule is out of the way of the host's other packets.
    (own,) = ipv4(ingress.node_addresses(plane.node_id))
    redirects = f"ip protocol icmp ip saddr {own} icmp type redirect drop"
    yield Chain("back", (redirects, f"{ours} {step}"), hook("filter", "output", 0))
