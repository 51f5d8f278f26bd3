"""Checks the subnets of a new network, and warns of settings that have no effect.  Pure."""

import ipaddress
from collections.abc import Iterator
from itertools import pairwise

from swarmd.dispatcher.control.addresses import free_addresses
from swarmd.dispatcher.control.ipv6_pools import SMALL_LENGTH
from swarmd.errors import BadRequestError, InvalidArgumentError
from swarmd.ingress.marks import RELAY_NET, VISITOR_NET
from swarmd.model.network import LAN_DRIVERS, Network, NetworkSpec
from swarmd.model.networking.devices import TUNNEL_PREFIX

_RESERVED = {
    "127.0.0.0/8": "loopback",
    "::1/128": "loopback",
    "224.0.0.0/4": "multicast",
    "ff00::/8": "multicast",
    "fe80::/10": "link-local addresses",
    TUNNEL_PREFIX: "swarmd's WireGuard links",
    RELAY_NET: "swarmd's IPv6 relay",
    VISITOR_NET: "swarmd's IPv6 relay",
}


def check_subnets(spec: NetworkSpec) -> None:
    """Raise InvalidArgumentError for subnets that overlap one another or a reserved range.

    A network in the hosts' own LAN needs a subnet.  Without one, each engine would choose the same.
    """
    subnets = [ipaddress.ip_network(config.subnet) for config in spec.ipam_configs]
    for first, other in pairwise(sorted(subnets, key=lambda subnet: (subnet.version, subnet))):
        if first.overlaps(other):
            raise InvalidArgumentError(f"subnets {first} and {other} overlap: leave one out")
    for reserved, use in _RESERVED.items():
        for subnet in filter(ipaddress.ip_network(reserved).overlaps, subnets):
            raise InvalidArgumentError(
                f"subnet {subnet} overlaps {reserved}, which is reserved for {use}: choose another"
            )
    if spec.driver in LAN_DRIVERS and not (subnets or spec.config_from):
        raise InvalidArgumentError(
            f"{spec.driver} network {spec.name} has no subnet, so tasks on different nodes could get "
            "the same address: give it --subnet and --ip-range, or `ipam.config` in a file"
        )


def check_ipv6_pool(pool: ipaddress.IPv6Network) -> None:
    """Raise BadRequestError unless networks can get their subnets from this pool."""
    if pool.network_address.scope_id:
        raise BadRequestError(f'invalid CIDR: "{pool}"')
    if pool.prefixlen > SMALL_LENGTH:
        raise BadRequestError(f"pool {pool} is too small: give it a /{SMALL_LENGTH} or less")
    for reserved, use in _RESERVED.items():
        if ipaddress.ip_network(reserved).overlaps(pool):
            raise BadRequestError(
                f"pool {pool} overlaps {reserved}, which is reserved for {use}: choose another"
            )


def check_ipv6_size(network: Network, default_length: int) -> None:
    """Raise InvalidArgumentError unless each IPv4 address can have an IPv6 address."""
    subnets = [config.subnet for config in network.spec.ipam_configs]
    ipv4 = (
        [network.supernet]
        if network.supernet
        else [subnet for subnet in subnets if ":" not in subnet]
    )
    extra_segments = len(network.more_vnis)
    lengths = (ipaddress.IPv4Network(subnet).prefixlen for subnet in ipv4[: 1 + extra_segments])
    # An IPv6 address has 96 bits more than an IPv4 address. The segment's number needs some too.
    max_prefix_length = 96 + min(lengths, default=default_length) - extra_segments.bit_length()
    for subnet in subnets:
        if ":" in subnet and ipaddress.IPv6Network(subnet).prefixlen > max_prefix_length:
            raise InvalidArgumentError(
                f"subnet {subnet} has fewer addresses than the network has for IPv4: give it a "
                f"/{max_prefix_length} or less"
            )


def check_range(network: Network) -> None:
    """Raise InvalidArgumentError if the network's subnets leave no address for a task."""
    if network.subnets and next(free_addresses(network, {}), None) is None:
        raise InvalidArgumentError(
            f"network {network.spec.name} would have no address for tasks, and its gateway is "
            f"{network.subnets[0].gateway}: give a --gateway outside the range, or a larger range"
        )


def warnings(spec: NetworkSpec) -> Iterator[str]:
    """Yield warnings about what may surprise the user who creates this network."""
    ipv6 = [config for config in spec.ipam_configs if ":" in config.subnet]
    if len(ipv6) > 1 or any(config.ip_range for config in ipv6):
        yield (
            f"network {spec.name} derives IPv6 addresses in {ipv6[0].subnet} from the IPv4 "
            "addresses: IPv6 ranges and further IPv6 subnets have no effect"
        )
