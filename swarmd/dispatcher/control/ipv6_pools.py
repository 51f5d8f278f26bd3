"""Chooses the IPv6 subnet of a dual-stack network whose spec has none."""

import ipaddress
from collections.abc import Collection, Iterable

from swarmd.dispatcher.control.addresses import free_subnet
from swarmd.dispatcher.control.pools import avoiding_claims
from swarmd.model.network import IPAMConfig

#: The usual prefix length of a subnet.
_DEFAULT_LENGTH = 64
#: The prefix length of a subnet in a pool that is a /64 or smaller.
SMALL_LENGTH = 80


def by_family(pools: Collection[str]) -> tuple[list[str], list[str]]:
    """Split the pools into IPv4 and IPv6 pools."""
    return [pool for pool in pools if ":" not in pool], [pool for pool in pools if ":" in pool]


def ipv6_subnet(
    nodes: Iterable[Collection[str]], pools: Iterable[str], taken: Collection[str], serial: int
) -> IPAMConfig | None:
    """Return a free subnet of the first pool that has one, or None if all are exhausted.

    The search starts after subnet number `serial`, so a removed network's subnet is reused last.
    `nodes` has, for each node, the address ranges that its host uses.  They are avoided as far as
    the pools allow.
    """
    lengths = {}
    for pool in pools:
        is_large = ipaddress.IPv6Network(pool).prefixlen < _DEFAULT_LENGTH
        lengths[pool] = _DEFAULT_LENGTH if is_large else SMALL_LENGTH

    def find(avoided: Collection[str]) -> IPAMConfig | None:
        for pool, length in lengths.items():
            network = ipaddress.IPv6Network(pool)
            after = network[(serial << (128 - length)) % network.num_addresses]
            if subnet := free_subnet([pool], length, [*taken, *avoided], f"{after}/{length}"):
                return subnet
        return None

    return avoiding_claims(nodes, lengths, find)
