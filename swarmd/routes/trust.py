"""Which addresses count as trusted proxies on one node.

A task must not pass for a trusted proxy.  Its requests reach its own node from a network of
containers, and other nodes from its node's address.  So these addresses are subtracted from each
trusted network.  To trust a proxy that has such an address, the operator names exactly that
address, or exactly its network of containers.  A node's address is then trusted only on that node.
"""

from collections.abc import Iterable, Iterator
from functools import lru_cache
from ipaddress import IPv4Network, IPv6Network, ip_network, summarize_address_range

from swarmd.model.networking.dataplane import DataPlane
from swarmd.model.networking.devices import CONTAINER_BRIDGE
from swarmd.ports.kernel import Link

_Network = IPv4Network | IPv6Network


def find_trusted(
    named: tuple[str, ...], plane: DataPlane, links: Iterable[Link]
) -> tuple[str, ...]:
    """Return the `named` networks, without the addresses from which a task's request may come."""
    if not named:
        return ()
    # The plane has a new network before its bridge and its first task exist.
    containers = {subnet for network in plane.networks for subnet in network.subnets}
    shared = {
        subnet for network in plane.networks if network.is_ingress for subnet in network.subnets
    }
    for node in plane.nodes:
        shared.update((node.data_path, *node.addresses, *node.other_addresses))
    local = set[str]()
    for link in links:
        local.update(link.addresses)
        if CONTAINER_BRIDGE.fullmatch(link.name):
            containers.update(link.subnets)
        elif link.name != "lo":
            shared.update(link.addresses)
    return _subtract_all(named, frozenset(shared), frozenset(containers), frozenset(local))


def has_new_sources(old: DataPlane, new: DataPlane) -> bool:
    """Whether a network or a node was added, which the proxy must learn at once."""
    old_ids = {network.id for network in old.networks}
    return len(new.nodes) > len(old.nodes) or any(
        network.id not in old_ids for network in new.networks
    )


@lru_cache(maxsize=1)
def _subtract_all(
    named: tuple[str, ...],
    shared: frozenset[str],
    containers: frozenset[str],
    local: frozenset[str],
) -> tuple[str, ...]:
    """Subtract the tasks' source addresses from the named networks.

    `shared` are the addresses from which the tasks of any stack may send, `containers` the networks
    of containers, and `local` this node's own addresses.  The result is cached, because a node asks
    each second.
    """
    shared_holes = set(_parse_networks(shared))
    container_holes = set(_parse_networks(containers))
    local_addresses = set(_parse_networks(local))
    trusted: list[_Network] = []
    for network in map(ip_network, named):
        is_exact = network.num_addresses == 1 or network in container_holes
        holes = shared_holes if is_exact else shared_holes | container_holes
        trusted += [network] if network in local_addresses else _subtract(network, holes)
    return tuple(map(str, trusted))


def _parse_networks(texts: Iterable[str]) -> Iterator[_Network]:
    for text in texts:
        try:
            yield ip_network(text, strict=False)
        except ValueError:  # another node has reported it, and no request comes from there
            continue


def _subtract(network: _Network, holes: Iterable[_Network]) -> Iterator[_Network]:
    """Yield the networks that cover `network` apart from the `holes`."""
    address_type = type(network[0])
    first = int(network[0])
    last = int(network[-1])
    overlapping = (hole for hole in holes if hole.overlaps(network))
    spans = sorted((int(hole[0]), int(hole[-1])) for hole in overlapping)
    # The empty span at the end yields what follows the last hole.
    for start, end in (*spans, (last + 1, last)):
        if first < start:
            yield from summarize_address_range(address_type(first), address_type(start - 1))
        first = max(first, end + 1)
