"""Cluster networks: what a user asked for, and the VNI and subnets that were allocated for it."""

import ipaddress
from functools import lru_cache

from msgspec.structs import replace

from swarmd.model.base import NO_LABELS, Labels, Record
from swarmd.model.ids import NetworkID
from swarmd.model.meta import Meta
from swarmd.model.names import VXLAN_IDS

#: VXLAN has 24 bits; the low ones are left to others, as in Docker.
VNIS = range(4096, 1 << 24)
#: The option of networks that are encrypted between nodes.
ENCRYPTED = "encrypted"
#: The option of a network that sets the size of its packets.
MTU_OPTION = "com.docker.network.driver.mtu"
#: Drivers that put containers into the hosts' own network.
LAN_DRIVERS = ("macvlan", "ipvlan")


class IPAMConfig(Record, frozen=True, kw_only=True):
    """One subnet, CIDR."""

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
    #: only kept and shown: Docker's own IPAM driver reads none either
    ipam_options: Labels = NO_LABELS
    #: the configuration on each node that a node-local network takes its options from
    config_from: str = ""

    @property
    def is_node_local(self) -> bool:
        """Whether each node's engine makes it by itself: macvlan, ipvlan, bridge, a plug-in's."""
        return self.driver != "overlay"

    @property
    def is_encrypted(self) -> bool:
        """Whether it is an overlay with the `encrypted` option, of any value as in Docker."""
        return ENCRYPTED in self.options and not self.is_node_local


class Segment(Record, frozen=True, kw_only=True):
    """One bridge of an overlay with disjoint subnets.  The tuples have one item per family."""

    vni: int
    subnets: tuple[str, ...]
    #: shared by all nodes whose own address is in another segment
    gateways: tuple[str, ...]


class Network(Record, frozen=True, kw_only=True):
    """One cluster network, with what was allocated for it."""

    id: NetworkID
    meta: Meta = Meta()
    spec: NetworkSpec
    vni: int = 0
    subnets: tuple[IPAMConfig, ...] = ()
    #: the last address given, so that the next is later (addresses are reused last)
    last_address: str = ""
    #: of the ingress network, which is always there: the last VNI and subnet given to any network.
    #: What a removed one had is still in use on nodes where its containers are being stopped.
    last_vni: int = 0
    last_subnet: str = ""
    #: see `supernet_of`.  Set at creation: the subnet of a bridge with containers cannot change.
    supernet: str = ""
    #: the VNIs of the segments after the first; 0 = not allocated yet.  Their number is set at creation.
    more_vnis: tuple[int, ...] = ()

    @property
    def segments(self) -> tuple[Segment, ...]:
        """A segment for each IPv4 subnet; none if the network has a single bridge."""
        if not (self.more_vnis and self.subnets):
            return ()
        ipv4 = tuple((config.subnet, config.gateway) for config in _ipv4(self.subnets))
        ipv6 = next((config.subnet for config in self.subnets if ":" in config.subnet), "")
        return _segments((self.vni, *self.more_vnis), ipv4, ipv6)

    @property
    def vnis(self) -> tuple[int, ...]:
        """The VNIs that it has, or that the user chose for it."""
        return (self.vni, *self.more_vnis) if self.vni else wished_vnis(self.spec)

    def addresses(self, given: tuple[str, ...]) -> tuple[str, ...]:
        """The allocated IPv4 address and, with IPv6 enabled, the IPv6 address derived from it."""
        if not self.spec.enable_ipv6:
            return given
        return with_ipv6(given, self.bridge_subnets, self.segments)

    def ipv4_of(self, address: ipaddress.IPv6Address) -> ipaddress.IPv4Address | None:
        """The IPv4 address from which this one is derived; None if there is none."""
        if len(used := self.bridge_subnets) < 2:
            return None
        for ipv4, ipv6 in [segment.subnets for segment in self.segments] or [used]:
            subnet = ipaddress.IPv4Network(ipv4)
            place = int(address) - int(ipaddress.IPv6Network(ipv6)[0])
            if 0 <= place < subnet.num_addresses:
                return subnet[place]
        return None

    @property
    def bridge_subnets(self) -> tuple[str, ...]:
        """The subnets of an overlay's bridge.  An engine allows one for IPv4, and one for IPv6."""
        by_family = {":" in config.subnet: config.subnet for config in reversed(self.subnets)}
        if by_family and self.supernet:
            by_family[False] = self.supernet
        return tuple(by_family[family] for family in (False, True) if family in by_family)

    @property
    def used(self) -> tuple[IPAMConfig, ...]:
        """The IPv4 subnets that addresses are allocated from.  Others are only reserved."""
        configs = _ipv4(self.subnets)
        if self.spec.is_node_local or self.more_vnis:
            return configs
        if not self.supernet:
            return configs[:1]
        whole = ipaddress.IPv4Network(self.supernet)
        return tuple(
            config for config in configs if ipaddress.IPv4Network(config.subnet).subnet_of(whole)
        )

    @property
    def is_ingress(self) -> bool:
        """Whether this is the cluster's one network for published ports."""
        return self.spec.ingress


def with_ipv6(
    given: tuple[str, ...], subnets: tuple[str, ...], segments: tuple[Segment, ...]
) -> tuple[str, ...]:
    """An IPv4 address and, if there is a subnet of each family, the IPv6 address derived from it."""
    if len(given) != 1 or len(subnets) < 2:
        return given
    if segments:
        subnets = segments[segment_index(segments, given[0])].subnets
    return (*given, _beside(given[0], subnets[0], subnets[1]))


def _ipv4(configs: tuple[IPAMConfig, ...]) -> tuple[IPAMConfig, ...]:
    return tuple(config for config in configs if config.subnet and ":" not in config.subnet)


@lru_cache(maxsize=256)
def _segments(
    vnis: tuple[int, ...], ipv4: tuple[tuple[str, str], ...], ipv6: str
) -> tuple[Segment, ...]:
    """`ipv4` has (subnet, gateway) of each.  They get equal parts of the IPv6 subnet."""
    segments = tuple(
        Segment(vni=vni, subnets=(subnet,), gateways=(gateway,))
        for vni, (subnet, gateway) in zip(vnis, ipv4, strict=True)
    )
    if not ipv6:
        return segments
    parts = map(str, ipaddress.IPv6Network(ipv6).subnets((len(vnis) - 1).bit_length()))
    return tuple(
        replace(segment, subnets=(subnet, part), gateways=(gateway, _beside(gateway, subnet, part)))
        for segment, (subnet, gateway), part in zip(segments, ipv4, parts, strict=False)
    )


@lru_cache(maxsize=16_384)
def segment_index(segments: tuple[Segment, ...], address: str) -> int:
    """The position of the segment that holds an IPv4 address; 0 if none does."""
    parsed = ipaddress.IPv4Address(address)
    subnets = (ipaddress.IPv4Network(segment.subnets[0]) for segment in segments)
    return next((i for i, subnet in enumerate(subnets) if parsed in subnet), 0)


def segmented(network: Network) -> Network:
    """A new overlay with a segment for each IPv4 subnet."""
    return replace(network, supernet="", more_vnis=(0,) * len(_ipv4(network.spec.ipam_configs)[1:]))


def supernet_of(spec: NetworkSpec) -> str:
    """The CIDR block that the first IPv4 subnet fills together with others; empty if there is none.

    A block with gaps would make the addresses in the gaps unreachable for hosts and tasks.
    """
    subnets = [ipaddress.IPv4Network(config.subnet) for config in _ipv4(spec.ipam_configs)]
    blocks = ipaddress.collapse_addresses(subnets)
    return next((str(b) for b in blocks if b not in subnets and subnets[0].subnet_of(b)), "")


def unused_subnets(network: Network) -> list[str]:
    """The IPv4 subnets of the network's spec from which no address is allocated."""
    wished = _ipv4(network.spec.ipam_configs)
    used = replace(network, subnets=wished).used
    return [config.subnet for config in wished if config not in used]


@lru_cache(maxsize=16_384)
def _beside(address: str, subnet: str, subnet6: str) -> str:
    """10.0.1.5 of 10.0.1.0/24 → fd00::5 of fd00::/64."""
    place = int(ipaddress.IPv4Address(address)) - int(ipaddress.IPv4Network(subnet)[0])
    return str(ipaddress.IPv6Network(subnet6)[place])


def vni_problem(spec: NetworkSpec) -> str:
    """What is wrong with the VXLAN id that a user chose; empty if nothing is."""
    text = spec.options.get(VXLAN_IDS)
    if text is None or 0 < len(wished_vnis(spec)) <= max(1, len(_ipv4(spec.ipam_configs))):
        return ""
    several = ", or a different one for each subnet" if _ipv4(spec.ipam_configs)[1:] else ""
    return (
        f"invalid value {text!r} of {VXLAN_IDS}: it must be a number from 1 to {VNIS[-1]}{several}"
    )


def wished_vnis(spec: NetworkSpec) -> tuple[int, ...]:
    """The VXLAN ids that a user chose; none if one is invalid or repeated."""
    vnis = tuple(map(_vni, spec.options.get(VXLAN_IDS, "").split(",")))
    return vnis if all(vnis) and len(set(vnis)) == len(vnis) else ()


def _vni(text: str) -> int:
    is_number = text.isascii() and text.isdecimal() and len(text) <= len(str(VNIS.stop))
    return int(text) if is_number and int(text) < VNIS.stop else 0
