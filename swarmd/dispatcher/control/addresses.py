"""Finds free addresses, subnets, VNIs and published ports.

They are allocated in sequence, so a freed one is reused last.  The records store the positions
(`Network.last_address`, `last_subnet`, `last_vni`).  This module only does arithmetic.
"""

import hashlib
import ipaddress
import itertools
from collections.abc import Container, Iterable, Iterator, Mapping
from functools import lru_cache

import msgspec

from swarmd.model.network import VNIS, IPAMConfig, Network

DYNAMIC_PORTS = range(30_000, 32_768)
#: Docker's swarm counts its VNIs from 4096, and leaves interfaces with those VNIs in the kernel.  To
#: avoid them, our VNIs start higher by this much.  A network that has a low VNI, such as one
#: that was taken over from Docker, keeps it.
_VNI_OFFSET = 1 << 20
_OWN_VNIS = VNIS[_VNI_OFFSET:]


def free_addresses(network: Network, taken: Mapping[str, str]) -> Iterator[str]:
    """Yield the free addresses, starting after the last one allocated.

    The gateway of the network's spec (its first address) is never allocated.
    """
    # Only these subnets are allocated from: an IPv6 address is derived from the IPv4 address.
    subnets = network.used
    spans = [range(first, last + 1) for first, last in map(_allocatable_range, subnets)]
    reserved = {
        address for config in subnets for address in (config.gateway, *config.auxiliary.values())
    }
    cursor = int(ipaddress.ip_address(network.last_address or 0))
    for index, span in enumerate(spans):
        if cursor in span:
            cut = cursor + 1 - span.start
            spans = [span[cut:], *spans[index + 1 :], *spans[:index], span[:cut]]
            break
    for number in itertools.chain(*spans):
        address = str(ipaddress.ip_address(number))
        if address not in taken and address not in reserved:
            yield address


def count_addresses(network: Network, config: IPAMConfig, taken: Iterable[str]) -> tuple[int, int]:
    """Return how many addresses of an IPv4 subnet are used or reserved, and how many are free."""
    subnet = ipaddress.IPv4Network(config.subnet)
    addresses = filter(None, (*taken, config.gateway, *config.auxiliary.values()))
    in_use = {int(address) for address in map(ipaddress.ip_address, addresses) if address in subnet}
    in_use |= {int(subnet.network_address), int(subnet.broadcast_address)}
    if config not in network.used:
        return len(in_use), 0
    first, last = _allocatable_range(config)
    span = range(first, last + 1)
    return len(in_use), len(span) - sum(number in span for number in in_use)


def _allocatable_range(config: IPAMConfig) -> tuple[int, int]:
    """Return the first and the last allocatable address.

    They are those of the user's range.  Without one, allocation begins at the second host address.
    """
    subnet = ipaddress.ip_network(config.subnet)
    first = int(subnet.network_address) + 2
    last = int(subnet.broadcast_address) - 1
    if subnet.version == 6:
        last += 1
    if not config.ip_range:
        return first, last
    ip_range = ipaddress.ip_network(config.ip_range)
    first = max(int(ip_range.network_address), int(subnet.network_address) + 1)
    return first, min(int(ip_range.broadcast_address), last)


def free_subnet(
    pools: Iterable[str], length: int, taken: Iterable[str], after: str = ""
) -> IPAMConfig | None:
    """Return the next subnet of the pools that overlaps none of `taken`, preferably after `after`."""
    used = sorted(map(_parse_span, set(taken)))
    cursor = int(ipaddress.ip_network(after).broadcast_address) + 1 if after else 0
    for pool in map(ipaddress.ip_network, pools):
        size = 1 << (pool.max_prefixlen - length)
        first = int(pool.network_address)
        end = int(pool.broadcast_address) + 1
        start = _align_up(cursor, size) if first <= cursor < end else first
        spans = [(low, high) for version, low, high in used if version == pool.version]
        for low, high in ((start, end), (first, start)):
            gap_start = _find_gap(low, high, size, spans)
            if gap_start is not None:
                first_address = ipaddress.ip_address(gap_start)
                return _make_config(ipaddress.ip_network(f"{first_address}/{length}"))
    return None


@lru_cache(maxsize=65_536)  # each new network looks at all the others
def _parse_span(subnet: str) -> tuple[int, int, int]:
    """Return a subnet's IP version, its first address, and the one after its last."""
    network = ipaddress.ip_network(subnet, strict=False)
    return network.version, int(network.network_address), int(network.broadcast_address) + 1


def _find_gap(low: int, high: int, size: int, spans: Iterable[tuple[int, int]]) -> int | None:
    """Find the first aligned free block of `size` addresses between `low` and `high`.

    `spans` are the ranges in use, half-open and sorted.
    """
    gap_start = low
    for begin, end in spans:
        if begin < gap_start + size and end > gap_start:
            gap_start = _align_up(end, size)
    return gap_start if gap_start + size <= high else None


def _align_up(number: int, size: int) -> int:
    """Round a number up to a multiple of `size`."""
    return (number + size - 1) // size * size


def subnet_config(config: IPAMConfig) -> IPAMConfig:
    """Return a user's subnet with Docker's default gateway filled in.

    That is the first address of the user's range, or of the subnet if there is no range.
    """
    subnet = ipaddress.ip_network(config.subnet, strict=False)
    if not config.ip_range:
        base = _make_config(subnet, config.gateway)
        return msgspec.structs.replace(base, auxiliary=config.auxiliary)
    ip_range = ipaddress.ip_network(config.ip_range, strict=False)
    first = max(int(ip_range.network_address), int(subnet.network_address) + 1)
    return IPAMConfig(
        subnet=str(subnet),
        ip_range=str(ip_range),
        gateway=config.gateway or str(ipaddress.ip_address(first)),
        auxiliary=config.auxiliary,
    )


def _make_config(
    subnet: ipaddress.IPv4Network | ipaddress.IPv6Network, gateway: str = ""
) -> IPAMConfig:
    return IPAMConfig(
        subnet=str(subnet), gateway=gateway or str(ipaddress.ip_address(int(subnet[0]) + 1))
    )


def own_subnet6(network: Network) -> IPAMConfig:
    """Return a unique local /64 (RFC 4193), for a network whose spec has no IPv6 subnet."""
    digits = hashlib.sha256(network.id.encode()).digest()[:7]
    return _make_config(ipaddress.IPv6Network((b"\xfd" + digits + bytes(8), 64)))


def next_vni(networks: Iterable[Network], after: int = 0) -> int:
    """Return the first free VNI after `after`, wrapping around at the end of the range."""
    taken = {vni for network in networks for vni in network.vnis}
    following = _OWN_VNIS[vni_position(after) + 1 :] if after else ()
    return next(vni for vni in itertools.chain(following, _OWN_VNIS) if vni not in taken)


def vni_position(vni: int) -> int:
    """Return how many VNIs precede this one.  A low VNI counts from 4096, as Docker's do."""
    first_vni = _OWN_VNIS.start if vni in _OWN_VNIS else VNIS.start
    return max(0, vni - first_vni)


def free_port(taken: Container[int]) -> int | None:
    """Return the first free dynamic port."""
    return next((port for port in DYNAMIC_PORTS if port not in taken), None)
