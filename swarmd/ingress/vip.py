"""Translates virtual addresses of services in the *client container's* network namespace.

Replies always pass through that namespace.  So no source NAT is needed, a task that calls its own
VIP needs no hairpin, and a VIP exists only as a key of this map.  The engine's own rules there, for
127.0.0.11, stay.

Each address has its own chain.  A change of its backends touches no other (`balance`).  A
container has a second table, for IPv6, only while it needs IPv6 rules.

The same table closes a published task's ingress interface to everything but its published ports.
"""

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from functools import lru_cache
from itertools import islice

import msgspec

from swarmd.ingress.balance import (
    IPV4,
    IPV6,
    NO_SLOTS,
    Family,
    Slots,
    family_of,
    to_addresses,
)
from swarmd.ingress.counting import counting_received, counting_sent
from swarmd.ingress.lingering import PortMap, has_lost
from swarmd.ingress.marks import REFUSED, TABLE, UDP_COUNTER
from swarmd.lib.ruleset import Chain, Set, Table, hook
from swarmd.model.dataplane import DataPlane, LocalTask, PlaneService, ServiceNetwork
from swarmd.model.ids import NetworkID, TaskID
from swarmd.model.network import with_ipv6
from swarmd.model.planechanges import with_other_backends

#: The engine's resolver, as containers know it.
_ENGINE_S = "127.0.0.11"
#: Where a question's name begins: behind the heads of UDP and DNS, 8 and 12 bytes.
_QUESTION_BIT = 8 * (8 + 12)
#: What nftables compares at once.
_COMPARED_BYTES = 16
#: Each is a rule.
_MOST_NAMES = 1000
#: In bytes.  Older kernels refuse the whole table if a comparison starts beyond a header's byte 255.
_LONGEST_NAME = 238
#: `ct` keeps connection tracking on while no service has a backend; without it the kernel skips NAT.
#: For IPv4, the engine's own rules do that.
_TO_VIPS6 = "ct state new ip6 daddr vmap @vips"


def no_table(family: Family) -> Table:
    """A container's table of this family, empty."""
    return Table(f"{family.keyword} {TABLE}")


def _counting_udp(family: Family) -> str:
    """The rule that shows whether a container needs `lingering`; it precedes the choice of a backend."""
    return f'meta l4proto udp {family.keyword} daddr @virtual counter name "{UDP_COUNTER}"'


class Shared(msgspec.Struct, frozen=True):
    """What tables of containers in the same networks have in common."""

    rules: Table
    #: VIP that leads somewhere → the addresses that it leads to
    ways: Mapping[str, frozenset[str]]
    port_map: PortMap


class ContainerTable(msgspec.Struct, frozen=True):
    """The wanted rules of one container."""

    shared: Shared
    #: what is not about VIPs
    own: Table
    #: DNS queries are redirected to swarmd, so the kernel must route the container's loopback
    is_led: bool = False
    #: None = the container needs no IPv6 rules
    ipv6: "ContainerTable | None" = None
    #: it may have had IPv6 rules before, even if it needs none now
    is_dual_stack: bool = False

    @property
    def rules(self) -> Table:
        """The whole table."""
        shared, own = self.shared.rules, self.own
        chains, sets = {**shared.chains, **own.chains}, {**shared.sets, **own.sets}
        return Table(shared.name, chains, sets, counters=shared.counters | own.counters)

    @property
    def ways(self) -> Mapping[str, frozenset[str]]:
        """As `Shared.ways`."""
        return self.shared.ways

    @property
    def port_map(self) -> PortMap:
        """As `Shared.port_map`."""
        return self.shared.port_map

    @property
    def families(self) -> Mapping[Family, "ContainerTable"]:
        """The rules of each family that the container has."""
        return {IPV4: self, IPV6: self.ipv6} if self.ipv6 else {IPV4: self}

    def only_adds_to(self, before: "ContainerTable") -> bool:
        """Whether the only changes from `before` are additional backends."""
        if self.families.keys() != before.families.keys():
            return False
        if self.ipv6 and before.ipv6 and not self.ipv6.only_adds_to(before.ipv6):
            return False
        if (before.ways.keys(), before.own) != (self.ways.keys(), self.own):
            return False
        return before.port_map == self.port_map and not has_lost(before.ways, self.ways)


class _Way(msgspec.Struct, frozen=True):
    """Where a VIP leads."""

    #: its source, which stays the same object until it changes
    part: ServiceNetwork
    backends: frozenset[str]
    slots: Slots
    #: its chain, and the map of its slots
    parts: tuple[Chain | Set, ...]


class ContainerRules:
    """Builds the containers' tables for one data plane, once per set of networks.

    The rules of unchanged services are reused from `before`.
    """

    def __init__(self, plane: DataPlane, before: "ContainerRules | None" = None) -> None:
        self.plane = plane
        self._known = before.ways if before else {}
        #: by network and VIP
        self.ways: dict[tuple[NetworkID, str], _Way] = {}
        self.shared: dict[tuple[frozenset[NetworkID], Family], Shared] = {}
        #: by task: what its rules were made of, and those of each family that are its own
        self.own: dict[TaskID, tuple[LocalTask, Table, Table | None]] = {}
        #: if only backends changed: the tables of `before`, and the services to replace in them
        self._earlier: Mapping[tuple[frozenset[NetworkID], Family], Shared] = {}
        self._earlier_own = before.own if before else {}
        self._is_own_same = False
        self._changed: Sequence[PlaneService] = ()
        if before and (changed := with_other_backends(before.plane, plane)) is not None:
            self._earlier, self._changed, self.ways = before.shared, changed, dict(before.ways)
            self._is_own_same = True
        self._networks = {network.id: network for network in plane.networks}
        self._dual_stack = frozenset(network.id for network in plane.networks if network.has_ipv6)

    def of(self, task: LocalTask) -> ContainerTable:
        """The wanted table of this task's container."""
        known = self._earlier_own.get(task.task_id)
        # The rules of a container with `resolver` have the names of backends.
        if not (known and self._is_own_same and known[0] == task) or task.resolver:
            anew = task, _own_rules(self.plane, task), self._own_ipv6(task)
            known = known if known and known == anew else anew
        self.own[task.task_id] = _, own, own6 = known
        dual_stack = self._dual_stack.intersection(task.addresses)
        return ContainerTable(
            self._shared_by(frozenset(task.addresses), IPV4),
            own,
            is_led=bool(task.resolver),
            ipv6=ContainerTable(self._shared_by(dual_stack, IPV6), own6) if own6 else None,
            is_dual_stack=bool(dual_stack),
        )

    def _own_ipv6(self, task: LocalTask) -> Table | None:
        if not (networks := self._dual_stack.intersection(task.addresses)):
            return None
        guard = tuple(_closed_ingress(self.plane, task, IPV6))
        if not (guard or self._shared_by(networks, IPV6).rules.sets["vips"].elements):
            return None
        return no_table(IPV6).having((*guard, _translating(_counting_udp(IPV6), _TO_VIPS6)))

    def _shared_by(self, ids: frozenset[NetworkID], family: Family) -> Shared:
        key = ids, family
        if (shared := self.shared.get(key)) is None:
            earlier = self._earlier.get(key)
            shared = self._updated(earlier, ids, family) if earlier else self._share(ids, family)
            self.shared[key] = shared
        return shared

    def _updated(self, earlier: Shared, ids: Collection[NetworkID], family: Family) -> Shared:
        """The same, with the new backends of the services that changed."""
        ways = self._ways_of(self._changed, ids, family)
        if not ways:
            return earlier
        backends = dict(earlier.ways)
        for vip, way in ways.items():
            backends[vip] = way.backends
            if not way.backends:
                del backends[vip]
        before = (self._known[way.part.network_id, vip] for vip, way in ways.items())
        rules = earlier.rules.having(_parts(ways.values()), instead_of=_parts(before))
        return Shared(rules, backends, earlier.port_map)

    def _ways_of(
        self, services: Iterable[PlaneService], ids: Collection[NetworkID], family: Family
    ) -> dict[str, _Way]:
        return {
            vip: self._way(vip, part)
            for service in services
            for part in service.networks
            if part.network_id in ids and (network := self._networks.get(part.network_id))
            for vip in family.among(
                part.virtual_ips if family is IPV4 else network.virtual_ips(part)
            )
        }

    def _share(self, ids: Collection[NetworkID], family: Family) -> Shared:
        networks = {i: self._networks[i] for i in ids if i in self._networks}
        found = self._ways_of(self.plane.services, ids, family)
        table = Table(no_table(family).name, counters=frozenset({UDP_COUNTER}))
        table = table.having(_virtual_ips(found, family))
        return Shared(
            rules=counting_sent(table, self.plane, networks, family),
            ways={vip: way.backends for vip, way in found.items() if way.backends},
            port_map={
                (vip, port): target
                for vip, way in found.items()
                for protocol, port, target in way.part.port_map
                if protocol == "udp"
            },
        )

    def _way(self, vip: str, part: ServiceNetwork) -> _Way:
        key = part.network_id, vip
        way = self.ways.get(key) or self._known.get(key)
        if way is None or way.part is not part:
            texts = [address for backend in part.backends for address in backend.addresses]
            addresses = family_of(vip).among(texts, way.backends if way else ())
            slots = (way.slots if way else NO_SLOTS).following(addresses)
            chain = _chain_of(vip, addresses, part, slots)
            way = _Way(part, frozenset(addresses), slots, (chain, *slots.maps(chain.name)))
        self.ways[key] = way
        return way


def _parts(ways: Iterable[_Way]) -> Iterator[Chain | Set]:
    for way in ways:
        yield from way.parts


def _chain_name(vip: str) -> str:
    return "vip_" + vip.replace(".", "_").replace(":", "_")


# It stays the same while only backends change.
@lru_cache(maxsize=32)
def _vip_sets(vips: tuple[str, ...], family: Family) -> tuple[Set, Set]:
    """The map to the chains, and its keys: older kernels cannot match on those of a map."""
    jumps, kind = (f"{vip} : goto {_chain_name(vip)}" for vip in vips), f"type {family.name}_addr"
    return Set("vips", f"{kind} : verdict", frozenset(jumps)), Set("virtual", kind, frozenset(vips))


def _chain_of(vip: str, addresses: Sequence[str], part: ServiceNetwork, slots: Slots) -> Chain:
    name = _chain_name(vip)
    if addresses:
        return to_addresses(name, addresses, part.port_map, slots)
    return Chain(name, ("drop" if part.wakes else f"meta mark set {REFUSED:#x}",))


def _virtual_ips(ways: Mapping[str, _Way], family: Family) -> Iterator[Chain | Set]:
    yield from _parts(ways.values())
    yield from _vip_sets(tuple(ways), family)
    marked = f"meta mark {REFUSED:#x}"
    refusals = f"{marked} meta l4proto tcp reject with tcp reset", f"{marked} reject"
    yield Chain("refuse", refusals, hook("filter", "output", 0))


def _own_rules(plane: DataPlane, task: LocalTask) -> Table:
    parts = (*_closed_ingress(plane, task, IPV4), *_asking(plane, task))
    return counting_received(no_table(IPV4).having(parts), plane, task)


def _closed_ingress(plane: DataPlane, task: LocalTask, family: Family) -> Iterator[Chain | Set]:
    ingress = plane.ingress
    if ingress is None:
        return
    own = family.among(with_ipv6(task.addresses.get(ingress.id, ()), ingress.subnets, ()))
    if not own:
        return
    ports = [
        f"{port.protocol} . {port.target_port}"
        for service in plane.services
        if service.id == task.service_id
        for port in service.ports
    ]
    # The engine leads its own to the network of the default route, and that is this one.
    ports += [f"{protocol} . {number}" for protocol, number in task.host_ports]
    to_us = f'{family.keyword} daddr {{ {", ".join(own)} }} ct state new iifname != "lo"'
    yield Set("published", "type inet_proto . inet_service", frozenset(ports))
    rules = f"{to_us} meta l4proto . th dport @published accept", f"{to_us} drop"
    yield Chain("guard_ingress", rules, hook("filter", "input", 0))


def _translating(*rules: str) -> Chain:
    # Before the engine's rules at -100.
    return Chain("asking", rules, hook("nat", "output", -110))


def _asking(plane: DataPlane, task: LocalTask) -> Iterator[Chain]:
    """What the container's own connections meet."""
    yield _translating(_counting_udp(IPV4), "ip daddr vmap @vips", *_led_questions(plane, task))
    if task.resolver:
        outside = 'iifname != "lo" ip daddr 127.0.0.0/8 drop'
        yield Chain("guard_loopback", (outside,), hook("filter", "prerouting", -300))
        # The resolver knows who asks by the address in its own network.
        hidden = f"ip daddr {task.resolver} udp dport 53 masquerade"
        yield Chain("asked", (hidden,), hook("nat", "postrouting", 90))


def _led_questions(plane: DataPlane, task: LocalTask) -> Iterator[str]:
    """Questions for names of the swarm, of a container whose engine does not ask our resolver.

    Only those: the engine knows names of its own networks, and others must be answered while swarmd
    is away.
    """
    if not task.resolver:
        return
    names = (n for n in _names(plane, task.addresses) if len(n.lower().encode()) <= _LONGEST_NAME)
    for name in islice(dict.fromkeys(names), _MOST_NAMES):
        question = f"ip daddr {_ENGINE_S} udp dport 53 {' '.join(_asks_for(name))}"
        yield f"{question} dnat to {task.resolver}"


def _asks_for(name: str) -> Iterator[str]:
    """What the name looks like in a question (RFC 1035, §3.1), compared piece by piece."""
    labels = name.lower().encode().split(b".")
    question = b"".join(bytes([min(len(label), 255)]) + label for label in labels) + b"\0"
    for start in range(0, len(question), _COMPARED_BYTES):
        piece = question[start : start + _COMPARED_BYTES]
        yield f"@th,{_QUESTION_BIT + 8 * start},{8 * len(piece)} 0x{piece.hex()}"


def _names(plane: DataPlane, networks: Collection[NetworkID]) -> Iterator[str]:
    """Of services first, then of single containers."""
    titles = {n.id: n.name for n in plane.networks if n.id in networks and not n.is_ingress}
    parts = [
        (service, part, titles[part.network_id])
        for service in plane.services
        for part in service.networks
        if part.network_id in titles
    ]
    for service, part, title in parts:
        for name in (service.name, *part.aliases):
            yield from (name, f"{name}.{title}", f"tasks.{name}", f"tasks.{name}.{title}")
    for _, part, title in parts:
        for backend in part.backends:
            for name in backend.names:
                yield from (name, f"{name}.{title}")
