"""Chooses subnets from the address pools that avoid the ranges that hosts use.

A host's range may cover a whole pool, as does a company's 10.0.0.0/8 behind a gateway, or one
node's interface.  Such a range cannot be avoided and is ignored, but smaller ones still count.
"""

import bisect
import ipaddress
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence

from swarmd.dispatcher.control.addresses import free_subnet
from swarmd.model.network import IPAMConfig

#: The prefix length of the largest ingress network.  Swarm's /24 is exhausted by 250 nodes,
#: services and tasks together.
_MIN_INGRESS_LENGTH = 16
#: The ingress network takes at most an eighth of its pool, which is a prefix longer by this much.
_INGRESS_SHARE_BITS = 3
#: A subnet with a longer prefix than this is too small to be useful.
_MAX_USEFUL_LENGTH = 29


def subnet_beside(
    nodes: Iterable[Collection[str]],
    pools: Sequence[str],
    length: int,
    taken: Collection[str] = (),
    after: str = "",
) -> IPAMConfig | None:
    """Find a subnet like `free_subnet`, but avoid the hosts' ranges as far as the pools allow.

    `nodes` has, for each node, the address ranges that its host uses.
    """

    def find(avoided: Collection[str]) -> IPAMConfig | None:
        return free_subnet(pools, length, [*taken, *avoided], after)

    return avoiding_claims(nodes, dict.fromkeys(pools, length), find) or find(())


def avoiding_claims(
    nodes: Iterable[Collection[str]],
    lengths: Mapping[str, int],
    find: Callable[[Collection[str]], IPAMConfig | None],
) -> IPAMConfig | None:
    """Find a subnet that avoids as many of the nodes' claims as the pools allow.

    A *claim* is a range or an address that a node reports as used by its host.  `find` returns a
    subnet outside the claims that it is given.  `lengths` maps each pool to the prefix length of
    its subnets.

    If the claims leave no subnet, the costliest are dropped until one is free (see `_range_costs`).
    Any node can claim any range, so a node that fills the pools must lose its own claims first.
    A node's own addresses, which have no prefix length, are never dropped: other nodes would refuse
    a network that contains such an address.
    """
    claims = set(map(frozenset, nodes))
    all_claims = frozenset[str]().union(*claims)
    if subnet := find(all_claims):
        return subnet
    addresses = [claim for claim in all_claims if "/" not in claim]
    if not find(addresses):
        return None
    costs: set[tuple[str, int]] = set()
    for ranges in {node_claims.difference(addresses) for node_claims in claims}:
        costs.update(_range_costs(ranges, lengths))

    def find_within(limit: int) -> IPAMConfig | None:
        return find([*addresses, *(claim for claim, cost in costs if cost <= limit)])

    limits = sorted({0, *(cost for _, cost in costs)}, reverse=True)
    # Search for the highest limit that still leaves a subnet.
    index = bisect.bisect(limits, 0, key=lambda limit: bool(find_within(limit)))
    return find_within(limits[index])


def _range_costs(ranges: Iterable[str], lengths: Mapping[str, int]) -> Iterator[tuple[str, int]]:
    """Yield each of one node's ranges that overlaps the pools, with its cost.

    The cost is the number of subnets blocked by all of the node's ranges that are no wider.  Thus a
    large number of small ranges costs as much as one wide range, and a node's wide route does not
    raise the cost of its LAN.
    """
    pools = {ipaddress.ip_network(pool): length for pool, length in lengths.items()}
    # This maps the number of subnets that a range blocks to those ranges, each with the index of
    # its first subnet.
    by_size: dict[int, dict[str, int]] = {}
    for claim in ranges:
        network = ipaddress.ip_network(claim, strict=False)
        for pool, length in pools.items():
            if network.overlaps(pool):
                first_subnet = int(network.network_address) >> (pool.max_prefixlen - length)
                blocked_subnets = 1 << max(0, length - network.prefixlen)
                by_size.setdefault(blocked_subnets, {})[claim] = first_subnet
    cost = 0
    for size, first_subnets in sorted(by_size.items()):
        cost += size * len(set(first_subnets.values()))
        yield from ((claim, cost) for claim in first_subnets)


def ingress_subnet(pools: Sequence[str], hosts: Collection[str]) -> str:
    """Return the largest subnet that the ingress network of a new swarm may have."""
    shares = {pool: _share_length(ipaddress.ip_network(pool).prefixlen) for pool in pools}
    for avoided in _ranges_to_avoid(hosts, pools):
        for length in range(_MIN_INGRESS_LENGTH, 33):
            fitting = [pool for pool, share in shares.items() if share <= length]
            if found := free_subnet(fitting, length, avoided):
                return found.subnet
    raise AssertionError("a pool has room for nothing, though nothing is taken")


def network_length(pools: Sequence[str], wished: int) -> int:
    """Return the prefix length of new networks: `wished`, or longer if none fits beside ingress."""
    lengths = [ipaddress.ip_network(pool).prefixlen for pool in pools]
    subnet_count = sum(1 << max(0, wished - length) for length in lengths)
    return wished if subnet_count > 1 else _share_length(max(lengths))


def _share_length(length: int) -> int:
    """Return the prefix length of an eighth of a pool, between /16 and /29 if the pool allows."""
    longest_allowed = max(length, _MAX_USEFUL_LENGTH)
    share_length = min(length + _INGRESS_SHARE_BITS, longest_allowed)
    return max(_MIN_INGRESS_LENGTH, share_length)


def _ranges_to_avoid(hosts: Collection[str], pools: Sequence[str]) -> Iterator[Collection[str]]:
    """Yield ever smaller sets of host ranges to avoid, from all to none."""
    yield hosts
    remaining_ranges = avoidable(hosts, pools)
    yield remaining_ranges
    # Drop the widest ranges first.  If several routes cover the pool together, the host's LAN must
    # still be avoided.
    lengths = {
        host: ipaddress.ip_network(host, strict=False).prefixlen for host in remaining_ranges
    }
    for shortest in (16, 24, 32):
        narrow_ranges = [host for host in remaining_ranges if lengths[host] >= shortest]
        if len(narrow_ranges) < len(remaining_ranges):
            remaining_ranges = narrow_ranges
            yield remaining_ranges
    yield ()


def avoidable(hosts: Collection[str], pools: Sequence[str]) -> list[str]:
    """Return the hosts' ranges, without those that cover a whole pool."""
    pool_networks = [ipaddress.ip_network(pool) for pool in pools]
    networks = {host: ipaddress.ip_network(host, strict=False) for host in hosts}
    return [
        host
        for host, network in networks.items()
        if not any(
            network.version == pool.version and network.supernet_of(pool)  # type: ignore[arg-type]  # of one version
            for pool in pool_networks
        )
    ]
