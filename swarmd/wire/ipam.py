"""Validates the subnets that a user asks for, as the engine does before it creates a network.

All problems are reported at once.  Source: moby api/types/network/ipam.go (ValidateIPAM).
"""

import ipaddress
from collections.abc import Iterator, Sequence

import msgspec

from swarmd.errors import BadRequestError
from swarmd.model.network import IPAMConfig

type _Network = ipaddress.IPv4Network | ipaddress.IPv6Network


class Subnet(msgspec.Struct, frozen=True):
    """One of `IPAM.Config` in `POST /networks/create`."""

    subnet: str = msgspec.field(name="Subnet", default="")
    ip_range: str = msgspec.field(name="IPRange", default="")
    gateway: str = msgspec.field(name="Gateway", default="")
    auxiliary: dict[str, str] | None = msgspec.field(name="AuxiliaryAddresses", default=None)


def ipam_configs(asked: Sequence[Subnet]) -> tuple[IPAMConfig, ...]:
    """Validate and convert the requested subnets.  Raises BadRequestError in Docker's words."""
    problems = [problem for subnet in asked for problem in _find_problems(subnet)]
    if problems:
        lines = problems if len(problems) == 1 else [f"* {problem}" for problem in problems]
        raise BadRequestError("\n".join(("invalid network config:", *lines)))
    return tuple(
        IPAMConfig(
            subnet=config.subnet,
            ip_range=config.ip_range,
            gateway=config.gateway,
            auxiliary={
                name: _normalize_address(text) for name, text in (config.auxiliary or {}).items()
            },
        )
        for config in asked
    )


def _normalize_address(address: str) -> str:
    """Return the address in the form that the swarm uses for those that it allocates."""
    return str(ipaddress.ip_address(address))


def _find_problems(config: Subnet) -> Iterator[str]:
    subnet = _parse_network(config.subnet)
    if subnet is None:
        yield f"invalid subnet {config.subnet}: invalid CIDR block notation"
        return
    if not _has_no_host_bits(config.subnet, subnet):
        yield f"invalid subnet {config.subnet}: it should be {subnet}"
    if config.ip_range:
        yield from _find_range_problems(config.ip_range, subnet)
    if config.gateway:
        yield from _find_address_problems(f"gateway {config.gateway}", config.gateway, subnet)
    for name, address in sorted((config.auxiliary or {}).items()):
        yield from _find_address_problems(f"auxiliary address {name}", address, subnet)


def _find_range_problems(text: str, subnet: _Network) -> Iterator[str]:
    ip_range = _parse_network(text)
    if ip_range is None:
        yield f"invalid ip-range {text}: invalid CIDR block notation"
        return
    if ip_range.prefixlen < subnet.prefixlen:
        yield f"invalid ip-range {text}: CIDR block is bigger than its parent subnet {subnet}"
    if ip_range.version != subnet.version or ip_range.network_address not in subnet:
        yield f"invalid ip-range {text}: parent subnet {subnet} doesn't contain ip-range"
    if not _has_no_host_bits(text, ip_range):
        yield f"invalid ip-range {text}: it should be {ip_range}"


def _find_address_problems(what: str, text: str, subnet: _Network) -> Iterator[str]:
    try:
        is_inside = ipaddress.ip_address(text) in subnet
    except ValueError:
        yield f"invalid {what}: invalid address"
        return
    if not is_inside:
        yield f"invalid {what}: parent subnet {subnet} doesn't contain this address"


def _parse_network(text: str) -> _Network | None:
    """Parse CIDR notation.  Return None if the text is not an address with a prefix length."""
    if not text.partition("/")[2].isdecimal():
        return None
    try:
        return ipaddress.ip_network(text, strict=False)
    except ValueError:
        return None


def _has_no_host_bits(text: str, network: _Network) -> bool:
    """Whether no bit is set after the prefix."""
    return ipaddress.ip_address(text.partition("/")[0]) == network.network_address
