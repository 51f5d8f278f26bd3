"""Builds the rules for virtual addresses (VIPs) that containers in the same networks share.

Each VIP has its own chain (see `balance`), so a change of its backends touches no other chain.  A
`Way` is one VIP's backends with that chain.  The input is the *plane* (`DataPlane`), the network
configuration that the leader sends to this node.  Only the rules of the services that changed since
the last plane are rebuilt.
"""

from collections.abc import Iterable, Iterator, Mapping
from functools import partial

import msgspec

from swarmd.ingress.balance import IPV4, NO_TARGETS, Family, Targets, family_of, to_addresses
from swarmd.ingress.marks import REFUSED, TABLE, UDP_COUNTER
from swarmd.ingress.udp_flows import PortMap, Reachability
from swarmd.ingress.virtual_ips.counters import Count, counting_sent, sent_to
from swarmd.lib.layered import Members, changed_keys, edited
from swarmd.linux.firewall.ruleset import Chain, Counter, Part, Set, Table, hook
from swarmd.model.ids import NetworkID
from swarmd.model.networking.dataplane import DataPlane, ServiceNetwork
from swarmd.model.networking.dataplane_diff import Derived

#: What a VIP's rules are built from: its service in that network, and the traffic to count.
_Source = tuple[ServiceNetwork, tuple[Count, ...]]


def no_table(family: Family) -> Table:
    """Return an empty container table of this family."""
    return Table(f"{family.keyword} {TABLE}")


class Way(msgspec.Struct, frozen=True):
    """A VIP's backends, and the rules that balance over them."""

    targets: Targets
    #: the VIP's chain and, if it has many backends, the numbered map of them (`balance.Slots`)
    parts: tuple[Chain | Set, ...]
    port_map: PortMap
    counts: tuple[Count, ...]


class Shared(msgspec.Struct, frozen=True):
    """The rules that all containers in the same networks share."""

    rules: Table
    #: VIP → the addresses of its backends, if it has any
    ways: Reachability = {}
    port_map: PortMap = {}
    #: all VIPs, with or without backends
    vips: Members[str] = Members()
    #: the elements of the map that sends each VIP to its chain
    jumps: Members[str] = Members()
    #: the traffic to count for autoscaled services
    counts: Members[Count] = Members()

    def changed(self, gone: Mapping[str, Way], come: Mapping[str, Way], family: Family) -> Shared:
        """Return the rules with the VIPs in `gone` removed, and those in `come` added."""
        vips = self.vips.edited(gone, come)
        jumps = self.jumps.edited(_verdict_elements(gone), _verdict_elements(come))
        counts = self.counts.edited(_all_counts(gone), _all_counts(come))
        removed_parts = list(_all_parts(gone))
        added_parts = list(_all_parts(come))
        # Older kernels cannot match on the keys of a map, so they are in a set too.
        kind = f"type {family.name}_addr"
        added_parts.append(Set("vips", f"{kind} : verdict", jumps))
        added_parts.append(Set("virtual", kind, vips))
        if counts is not self.counts:
            removed_parts += counting_sent(self.counts)
            added_parts += counting_sent(counts)
        served = {vip: way.targets.addresses for vip, way in come.items() if way.targets.addresses}
        return Shared(
            self.rules.having(added_parts, instead_of=removed_parts),
            edited(self.ways, gone, served),
            edited(self.port_map, _merged_port_map(gone), _merged_port_map(come)),
            vips,
            jumps,
            counts,
        )


#: The VIPs of one family in one network.
Vips = Derived[str, Way]
NO_VIPS: Vips = Derived()


def following(vips: Vips, plane: DataPlane, network_id: NetworkID, family: Family) -> Vips:
    """Return a network's VIPs updated to `plane`.  Raises ValueError for an invalid address."""
    return vips.following(plane, partial(_vip_sources, network_id, family), _build_way)


class Sharing(msgspec.Struct, frozen=True):
    """The shared rules of one family for a set of networks, and the VIPs that they are built from."""

    shared: Shared
    networks: Mapping[NetworkID, Mapping[str, Way]] = {}

    def following(self, networks: Mapping[NetworkID, Mapping[str, Way]], family: Family) -> Sharing:
        """Return the rules updated to these VIPs of the same networks, which must not overlap."""
        removed: dict[str, Way] = {}
        added: dict[str, Way] = {}
        for network_id, current in networks.items():
            before = self.networks.get(network_id, {})
            vips = changed_keys(before, current)
            removed.update((vip, before[vip]) for vip in vips if vip in before)
            added.update((vip, current[vip]) for vip in vips if vip in current)
        shared = self.shared.changed(removed, added, family) if removed or added else self.shared
        return Sharing(shared, networks)


def no_sharing(family: Family) -> Sharing:
    """Return the rules for networks without a virtual address."""
    marked = f"meta mark {REFUSED:#x}"
    refusals = f"{marked} meta l4proto tcp reject with tcp reset", f"{marked} reject"
    parts = Counter(UDP_COUNTER), Chain("refuse", refusals, hook("filter", "output", 0))
    shared = Shared(no_table(family).having(parts))
    # A change without VIPs adds the empty map and set that the containers' rules refer to.
    return Sharing(shared.changed({}, {}, family))


def _vip_sources(
    network_id: NetworkID, family: Family, plane: DataPlane
) -> Iterator[tuple[str, _Source]]:
    """Yield each VIP in a network with the inputs that its rules are built from."""
    network = next((network for network in plane.networks if network.id == network_id), None)
    if network is None:
        return
    for service in plane.services:
        if part := service.in_network(network_id):
            vips = part.virtual_ips if family is IPV4 else network.virtual_ips(part)
            for vip in family.among(vips):
                counts = () if network.is_ingress else sent_to(vip, service.id, part)
                yield vip, (part, tuple(counts))


def _build_way(vip: str, source: _Source, before: Way | None) -> Way:
    """Build a VIP's chain.  Without backends it refuses, or drops if the service scales to zero."""
    part, counts = source
    name = _chain_name(vip)
    old_targets = before.targets if before else NO_TARGETS
    targets = old_targets.following(part.backends, family_of(vip))
    if targets.addresses:
        chain = to_addresses(
            name, targets.addresses, part.port_map, targets.slots, targets.canaries
        )
    else:
        chain = Chain(name, ("drop" if part.wakes else f"meta mark set {REFUSED:#x}",))
    port_map = {
        (vip, port): target for protocol, port, target in part.port_map if protocol == "udp"
    }
    return Way(targets, (chain, *targets.slots.maps(name)), port_map, counts)


def _chain_name(vip: str) -> str:
    return "vip_" + vip.replace(".", "_").replace(":", "_")


def _verdict_elements(vips: Iterable[str]) -> Iterator[str]:
    return (f"{vip} : goto {_chain_name(vip)}" for vip in vips)


def _all_parts(ways: Mapping[str, Way]) -> Iterator[Part]:
    return (part for way in ways.values() for part in way.parts)


def _all_counts(ways: Mapping[str, Way]) -> Iterator[Count]:
    return (count for way in ways.values() for count in way.counts)


def _merged_port_map(ways: Mapping[str, Way]) -> PortMap:
    return {key: target for way in ways.values() for key, target in way.port_map.items()}
