"""The rules for virtual addresses, which all containers in the same networks have in common.

Each address has its own chain, so a change of its backends touches no other (`balance`).  The rules
are updated from the services that changed.
"""

from collections.abc import Iterable, Iterator, Mapping
from functools import partial

import msgspec

from swarmd.ingress.balance import IPV4, NO_TARGETS, Family, Targets, family_of, to_addresses
from swarmd.ingress.marks import REFUSED, TABLE, UDP_COUNTER
from swarmd.ingress.udp_flows import PortMap, Reachability
from swarmd.ingress.virtual_ips.counters import Count, counting_sent, sent_to
from swarmd.lib.layered import Members, changed_keys, edited
from swarmd.linux.ruleset import Chain, Counter, Part, Set, Table, hook
from swarmd.model.ids import NetworkID
from swarmd.model.networking.dataplane import DataPlane, ServiceNetwork
from swarmd.model.networking.dataplane_diff import Derived

_Source = tuple[ServiceNetwork, tuple[Count, ...]]


def no_table(family: Family) -> Table:
    """A container's table of this family, empty."""
    return Table(f"{family.keyword} {TABLE}")


class Way(msgspec.Struct, frozen=True):
    """Where a VIP leads."""

    targets: Targets
    #: its chain, and the map of its slots
    parts: tuple[Chain | Set, ...]
    port_map: PortMap
    counts: tuple[Count, ...]


class Shared(msgspec.Struct, frozen=True):
    """What tables of containers in the same networks have in common."""

    rules: Table
    #: VIP that leads somewhere → the addresses that it leads to
    ways: Reachability = {}
    port_map: PortMap = {}
    vips: Members[str] = Members()
    jumps: Members[str] = Members()
    counts: Members[Count] = Members()

    def changed(self, gone: Mapping[str, Way], come: Mapping[str, Way], family: Family) -> "Shared":
        """The same with other ways of some VIPs."""
        vips, jumps = self.vips.edited(gone, come), self.jumps.edited(_jumps(gone), _jumps(come))
        counts = self.counts.edited(_counts(gone), _counts(come))
        old, new = list(_parts(gone)), list(_parts(come))
        # Older kernels cannot match on the keys of a map, so they are in a set too.
        kind = f"type {family.name}_addr"
        new += Set("vips", f"{kind} : verdict", jumps), Set("virtual", kind, vips)
        if counts is not self.counts:
            old += counting_sent(self.counts)
            new += counting_sent(counts)
        served = {vip: way.targets.addresses for vip, way in come.items() if way.targets.addresses}
        return Shared(
            self.rules.having(new, instead_of=old),
            edited(self.ways, gone, served),
            edited(self.port_map, _port_map(gone), _port_map(come)),
            vips,
            jumps,
            counts,
        )


#: The VIPs of one family in one network.
Vips = Derived[str, Way]
NO_VIPS: Vips = Derived()


def following(vips: Vips, plane: DataPlane, network_id: NetworkID, family: Family) -> Vips:
    """The same for a later plane.  Raises ValueError if that has an invalid address."""
    return vips.following(plane, partial(_sources, network_id, family), _way)


class Sharing(msgspec.Struct, frozen=True):
    """The shared rules of one family for a set of networks, and what they were made of."""

    shared: Shared
    networks: Mapping[NetworkID, Mapping[str, Way]] = {}

    def following(
        self, networks: Mapping[NetworkID, Mapping[str, Way]], family: Family
    ) -> "Sharing":
        """The rules for the same networks with other VIPs.  Their subnets must not overlap."""
        gone: dict[str, Way] = {}
        come: dict[str, Way] = {}
        for network_id, now in networks.items():
            before = self.networks.get(network_id, {})
            vips = changed_keys(before, now)
            gone.update((vip, before[vip]) for vip in vips if vip in before)
            come.update((vip, now[vip]) for vip in vips if vip in now)
        shared = self.shared.changed(gone, come, family) if gone or come else self.shared
        return Sharing(shared, networks)


def no_sharing(family: Family) -> Sharing:
    """The rules for networks without a virtual address."""
    marked = f"meta mark {REFUSED:#x}"
    refusals = f"{marked} meta l4proto tcp reject with tcp reset", f"{marked} reject"
    parts = Counter(UDP_COUNTER), Chain("refuse", refusals, hook("filter", "output", 0))
    return Sharing(Shared(no_table(family).having(parts)).changed({}, {}, family))


def _sources(
    network_id: NetworkID, family: Family, plane: DataPlane
) -> Iterator[tuple[str, _Source]]:
    network = next((one for one in plane.networks if one.id == network_id), None)
    if network is None:
        return
    for service in plane.services:
        if part := service.in_network(network_id):
            vips = part.virtual_ips if family is IPV4 else network.virtual_ips(part)
            for vip in family.among(vips):
                counts = () if network.is_ingress else sent_to(vip, service.id, part)
                yield vip, (part, tuple(counts))


def _way(vip: str, source: _Source, before: Way | None) -> Way:
    (part, counts), name = source, _chain_name(vip)
    targets = (before.targets if before else NO_TARGETS).following(part.backends, family_of(vip))
    if targets.addresses:
        chain = to_addresses(
            name, targets.addresses, part.port_map, targets.slots, targets.canaries
        )
    else:
        chain = Chain(name, ("drop" if part.wakes else f"meta mark set {REFUSED:#x}",))
    port_map = {(vip, port): to for protocol, port, to in part.port_map if protocol == "udp"}
    return Way(targets, (chain, *targets.slots.maps(name)), port_map, counts)


def _chain_name(vip: str) -> str:
    return "vip_" + vip.replace(".", "_").replace(":", "_")


def _jumps(vips: Iterable[str]) -> Iterator[str]:
    return (f"{vip} : goto {_chain_name(vip)}" for vip in vips)


def _parts(ways: Mapping[str, Way]) -> Iterator[Part]:
    return (part for way in ways.values() for part in way.parts)


def _counts(ways: Mapping[str, Way]) -> Iterator[Count]:
    return (count for way in ways.values() for count in way.counts)


def _port_map(ways: Mapping[str, Way]) -> PortMap:
    return {key: target for way in ways.values() for key, target in way.port_map.items()}
