"""Cluster networks: what a user asked for, and the VXLAN id (VNI) and subnets that were allocated.

An engine's bridge has only one IPv4 subnet.  So an overlay with several subnets either joins
adjacent ones into a *supernet*, or has one bridge for each subnet, called a *segment*.
"""

import ipaddress
from functools import lru_cache

from msgspec.structs import replace

from swarmd.model.base import NO_LABELS, Labels, Record
from swarmd.model.ids import NetworkID
from swarmd.model.meta import Meta
from swarmd.model.names import VXLAN_IDS

#: The VNIs to allocate from.  A VNI has 24 bits; the low numbers are left to others, as in Docker.
VNIS = range(4096, 1 << 24)
#: The option of networks that are encrypted between nodes.
ENCRYPTED = "encrypted"
#: The option of a network that sets the size of its packets.
MTU_OPTION = "com.docker.network.driver.mtu"
#: Drivers that put containers into the hosts' own network.
LAN_DRIVERS = ("macvlan", "ipvlan")


class IPAMConfig(Record, frozen=True, kw_only=True):
    """One subnet of a network, in CIDR notation, and how its addresses are used."""

    subnet: str = ""
    ip_range: str = ""
    gateway: str = ""
    #: name → address that another device uses; never allocated
    auxiliary: Labels = NO_LABELS


class NetworkSpec(Record, frozen=True, kw_only=True):
    """What a user asked for."""

    name: str
    labels: Labels
    driver: str = "overlay"
    options: Labels = NO_LABELS
    internal: bool = False
    attachable: bool = False
    ingress: bool = False
    enable_ipv6: bool = False
    ipam_configs: tuple[IPAMConfig, ...] = ()
    #: stored and shown, but never used; Docker's own IPAM driver ignores them too
    ipam_options: Labels = NO_LABELS
    #: the configuration on each node that a node-local network takes its options from
    config_from: str = ""

    @property
    def is_node_local(self) -> bool:
        """Whether each node's engine creates the network itself, as for macvlan or a bridge."""
        return self.driver != "overlay"

    @property
    def is_encrypted(self) -> bool:
        """Whether it is an overlay with the `encrypted` option, of any value as in Docker."""
        return ENCRYPTED in self.options and not self.is_node_local


class Segment(Record, frozen=True, kw_only=True):
    """One bridge of an overlay with disjoint subnets.  The tuples have one item per family."""

    vni: int
    subnets: tuple[str, ...]
    #: the gateway addresses that all nodes share whose own address is in another segment
    gateways: tuple[str, ...]


class Network(Record, frozen=True, kw_only=True):
    """One cluster network, with what was allocated for it."""

    id: NetworkID
    meta: Meta = Meta()
    spec: NetworkSpec
    vni: int = 0
    subnets: tuple[IPAMConfig, ...] = ()
    #: the last address allocated; allocation continues after it, so freed addresses are reused last
    last_address: str = ""
    #: the last VNI allocated to any network, kept in the ingress network because that always
    #: exists.  A removed network's VNI stays in use on nodes that are still stopping its
    #: containers.
    last_vni: int = 0
    #: the last subnet allocated to any network, kept in the ingress network for the same reason
    last_subnet: str = ""
    #: see `supernet_of`.  Set at creation: the subnet of a bridge with containers cannot change.
    supernet: str = ""
    #: the VNIs of the segments after the first, or 0 until allocated; their count is set at
    #: creation
    more_vnis: tuple[int, ...] = ()

    @property
    def segments(self) -> tuple[Segment, ...]:
        """A segment for each IPv4 subnet; none if the network has a single bridge."""
        if not (self.more_vnis and self.subnets):
            return ()
        ipv4 = tuple((config.subnet, config.gateway) for config in _ipv4_configs(self.subnets))
        ipv6 = next((config.subnet for config in self.subnets if ":" in config.subnet), "")
        return _build_segments((self.vni, *self.more_vnis), ipv4, ipv6)

    @property
    def vnis(self) -> tuple[int, ...]:
        """The VNIs that are allocated to the network, or else those that the user chose."""
        return (self.vni, *self.more_vnis) if self.vni else wished_vnis(self.spec)

    def addresses(self, given: tuple[str, ...]) -> tuple[str, ...]:
        """Return the allocated IPv4 address and, with IPv6 enabled, the one derived from it."""
        if not self.spec.enable_ipv6:
            return given
        return with_ipv6(given, self.bridge_subnets, self.segments)

    def ipv4_of(self, address: ipaddress.IPv6Address) -> ipaddress.IPv4Address | None:
        """Return the IPv4 address from which this IPv6 address is derived, or None."""
        bridge_subnets = self.bridge_subnets
        if len(bridge_subnets) < 2:
            return None
        subnet_pairs = [segment.subnets for segment in self.segments] or [bridge_subnets]
        for ipv4, ipv6 in subnet_pairs:
            subnet = ipaddress.IPv4Network(ipv4)
            offset = int(address) - int(ipaddress.IPv6Network(ipv6).network_address)
            if 0 <= offset < subnet.num_addresses:
                return subnet[offset]
        return None

    @property
    def bridge_subnets(self) -> tuple[str, ...]:
        """The subnets of an overlay's bridge.  An engine allows one for IPv4, and one for IPv6."""
        ipv4 = [config.subnet for config in self.subnets if ":" not in config.subnet]
        ipv6 = [config.subnet for config in self.subnets if ":" in config.subnet]
        if self.subnets and self.supernet:
            ipv4 = [self.supernet]
        return (*ipv4[:1], *ipv6[:1])

    @property
    def used(self) -> tuple[IPAMConfig, ...]:
        """The IPv4 subnets that addresses are allocated from.  Others are only reserved."""
        configs = _ipv4_configs(self.subnets)
        if self.spec.is_node_local or self.more_vnis:
            return configs
        if not self.supernet:
            return configs[:1]
        supernet = ipaddress.IPv4Network(self.supernet)
        return tuple(
            config for config in configs if ipaddress.IPv4Network(config.subnet).subnet_of(supernet)
        )

    @property
    def is_ingress(self) -> bool:
        """Whether this is the cluster's one network for published ports."""
        return self.spec.ingress


def with_ipv6(
    given: tuple[str, ...], subnets: tuple[str, ...], segments: tuple[Segment, ...]
) -> tuple[str, ...]:
    """Add the derived IPv6 address to an IPv4 address, if there is a subnet of each family."""
    if len(given) != 1 or len(subnets) < 2:
        return given
    if segments:
        subnets = segments[segment_index(segments, given[0])].subnets
    return (*given, _derive_ipv6(given[0], subnets[0], subnets[1]))


def _ipv4_configs(configs: tuple[IPAMConfig, ...]) -> tuple[IPAMConfig, ...]:
    return tuple(config for config in configs if config.subnet and ":" not in config.subnet)


@lru_cache(maxsize=256)
def _build_segments(
    vnis: tuple[int, ...], ipv4: tuple[tuple[str, str], ...], ipv6: str
) -> tuple[Segment, ...]:
    """Build a segment for each (subnet, gateway) of `ipv4`, each with an equal part of `ipv6`."""
    segments = tuple(
        Segment(vni=vni, subnets=(subnet,), gateways=(gateway,))
        for vni, (subnet, gateway) in zip(vnis, ipv4, strict=True)
    )
    if not ipv6:
        return segments
    # Halve the IPv6 subnet until there is a part for each segment.  Some parts may stay unused.
    halvings = (len(vnis) - 1).bit_length()
    ipv6_parts = map(str, ipaddress.IPv6Network(ipv6).subnets(prefixlen_diff=halvings))
    return tuple(
        _add_ipv6(segment, part) for segment, part in zip(segments, ipv6_parts, strict=False)
    )


def _add_ipv6(segment: Segment, ipv6_subnet: str) -> Segment:
    (subnet,) = segment.subnets
    (gateway,) = segment.gateways
    ipv6_gateway = _derive_ipv6(gateway, subnet, ipv6_subnet)
    return replace(segment, subnets=(subnet, ipv6_subnet), gateways=(gateway, ipv6_gateway))


@lru_cache(maxsize=16_384)
def segment_index(segments: tuple[Segment, ...], address: str) -> int:
    """Return the position of the segment that holds an IPv4 address, or 0 if none does."""
    parsed = ipaddress.IPv4Address(address)
    subnets = (ipaddress.IPv4Network(segment.subnets[0]) for segment in segments)
    return next((i for i, subnet in enumerate(subnets) if parsed in subnet), 0)


def segmented(network: Network) -> Network:
    """Return a copy of a new overlay that has a segment for each IPv4 subnet."""
    further_subnets = _ipv4_configs(network.spec.ipam_configs)[1:]
    unallocated_vnis = (0,) * len(further_subnets)
    return replace(network, supernet="", more_vnis=unallocated_vnis)


def supernet_of(spec: NetworkSpec) -> str:
    """Return the CIDR block that the first IPv4 subnet fills together with others, or "".

    A block with gaps would make the addresses in the gaps unreachable for hosts and tasks.
    """
    subnets = [ipaddress.IPv4Network(config.subnet) for config in _ipv4_configs(spec.ipam_configs)]
    blocks = ipaddress.collapse_addresses(subnets)
    for block in blocks:
        if block not in subnets and subnets[0].subnet_of(block):
            return str(block)
    return ""


def unused_subnets(network: Network) -> list[str]:
    """Return the IPv4 subnets of the network's spec from which no address is allocated."""
    requested = _ipv4_configs(network.spec.ipam_configs)
    used = replace(network, subnets=requested).used
    return [config.subnet for config in requested if config not in used]


@lru_cache(maxsize=16_384)
def _derive_ipv6(address: str, subnet: str, subnet6: str) -> str:
    """Return the IPv6 address at the same offset in its subnet: 10.0.1.5 → fd00::5."""
    host = ipaddress.IPv4Address(address)
    subnet_start = ipaddress.IPv4Network(subnet).network_address
    offset = int(host) - int(subnet_start)
    return str(ipaddress.IPv6Network(subnet6)[offset])


def vni_problem(spec: NetworkSpec) -> str:
    """Return what is wrong with the VXLAN ids that a user chose, or "" if they are valid."""
    text = spec.options.get(VXLAN_IDS)
    if text is None:
        return ""
    max_vnis = max(1, len(_ipv4_configs(spec.ipam_configs)))
    if 0 < len(wished_vnis(spec)) <= max_vnis:
        return ""
    several = ", or a different one for each subnet" if max_vnis > 1 else ""
    return (
        f"invalid value {text!r} of {VXLAN_IDS}: it must be a number from 1 to {VNIS[-1]}{several}"
    )


def wished_vnis(spec: NetworkSpec) -> tuple[int, ...]:
    """Return the VXLAN ids that a user chose, or none at all if one is invalid or repeated."""
    vnis = tuple(map(_parse_vni, spec.options.get(VXLAN_IDS, "").split(",")))
    return vnis if all(vnis) and len(set(vnis)) == len(vnis) else ()


def _parse_vni(text: str) -> int:
    """Parse one VXLAN id.  Return 0 if it is invalid."""
    is_number = text.isascii() and text.isdecimal() and len(text) <= len(str(VNIS.stop))
    return int(text) if is_number and int(text) < VNIS.stop else 0
