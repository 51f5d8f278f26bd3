"""Builds a new network's IPAM configuration from the flags of `network create`.  Pure."""

from collections.abc import Mapping, Sequence
from ipaddress import IPv4Address, IPv4Network, IPv6Address, IPv6Network, ip_address, ip_network

from swarmd.cli.format.tables import Json
from swarmd.errors import InvalidArgumentError

type _Subnet = IPv4Network | IPv6Network
type _Address = IPv4Address | IPv6Address


def pools(
    subnets: Sequence[str],
    ranges: Sequence[str],
    gateways: Sequence[str],
    others: Mapping[str, str],
) -> list[Json]:
    """Return the IPAM Config: each subnet with its range, gateway and auxiliary addresses.

    Raises:
        InvalidArgumentError: something is no address, or belongs to none of the subnets.
    """
    if len(subnets) < max(len(ranges), len(gateways)):
        raise InvalidArgumentError("every ip-range or gateway must have a corresponding subnet")
    pool_by_subnet: dict[_Subnet, Json] = {}
    for text in subnets:
        subnet = _parse_network(text, "subnet")
        if any(
            subnet.version == other.version and subnet.overlaps(other) for other in pool_by_subnet
        ):
            problem = "multiple overlapping subnet configuration is not supported"
            raise InvalidArgumentError(problem)
        pool_by_subnet[subnet] = {"Subnet": text}
    for text in ranges:
        pool = _find_pool(
            pool_by_subnet, _parse_network(text, "ip-range").network_address, "range", text
        )
        _set_once(pool, "IPRange", text, "multiple ranges ({}, {}) on the same subnet ({})")
    for text in gateways:
        pool = _find_pool(pool_by_subnet, _parse_address(text), "gateway", text)
        _set_once(pool, "Gateway", text, "multiple gateways ({}, {}) for the same subnet ({})")
    for name, text in others.items():
        pool = _find_pool(pool_by_subnet, _parse_address(text), "aux-address", text)
        pool.setdefault("AuxiliaryAddresses", {})[name] = text
    return list(pool_by_subnet.values())


def _set_once(pool: Json, member: str, text: str, problem: str) -> None:
    if member in pool:
        message = problem.format(text, pool[member], pool["Subnet"])
        raise InvalidArgumentError(f"cannot configure {message}")
    pool[member] = text


def _find_pool(
    pool_by_subnet: Mapping[_Subnet, Json], address: _Address, what: str, text: str
) -> Json:
    for subnet, pool in pool_by_subnet.items():
        if address in subnet:
            return pool
    raise InvalidArgumentError(f"no matching subnet for {what} {text}")


def _parse_network(text: str, what: str) -> _Subnet:
    try:
        return ip_network(text, strict=False)
    except ValueError as error:
        raise InvalidArgumentError(f"invalid {what}: invalid CIDR address: {text}") from error


def _parse_address(text: str) -> _Address:
    try:
        return ip_address(text)
    except ValueError as error:
        raise InvalidArgumentError(f"invalid address: {text}") from error
