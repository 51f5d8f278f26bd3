"""Chooses the IPv6 subnet of a dual-stack network whose spec has none.  Pure arithmetic."""

import ipaddress
from collections.abc import Collection, Iterable

from swarmd.dispatcher.control.addresses import free_subnet
from swarmd.dispatcher.control.pools import avoiding_claims
from swarmd.model.network import IPAMConfig

#: Prefix lengths of subnets: the usual one, and that in a pool of one /64 or less.
_DEFAULT_LENGTH = 64
SMALL_LENGTH = 80


def by_family(pools: Collection[str]) -> tuple[list[str], list[str]]:
    """Split the pools into IPv4 and IPv6 pools."""
    return [pool for pool in pools if ":" not in pool], [pool for pool in pools if ":" in pool]


def ipv6_subnet(
    nodes: Iterable[Collection[str]], pools: Iterable[str], taken: Collection[str], serial: int
) -> IPAMConfig | None:
    """A free subnet of the first pool that has one; None if all are exhausted.

    The search starts after subnet number `serial`, so a removed network's subnet is reused last.
    It avoids each node's ranges as far as the pools allow.
    """
    lengths = {
        pool: _DEFAULT_LENGTH
        if ipaddress.IPv6Network(pool).prefixlen < _DEFAULT_LENGTH
        else SMALL_LENGTH
        for pool in pools
    }

    def find(avoided: Collection[str]) -> IPAMConfig | None:
        for pool, length in lengths.items():
            network = ipaddress.IPv6Network(pool)
            after = network[(serial << (128 - length)) % network.num_addresses]
            if found := free_subnet([pool], length, [*taken, *avoided], f"{after}/{length}"):
                return found
        return None

    return avoiding_claims(nodes, lengths, find)
