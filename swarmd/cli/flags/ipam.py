"""Addresses of a network that is to be made, from the flags of `network create`.  Pure."""

from collections.abc import Mapping, Sequence
from ipaddress import IPv4Address, IPv4Network, IPv6Address, IPv6Network, ip_address, ip_network
from typing import TypeAlias

from swarmd.cli.format.tables import Json
from swarmd.errors import InvalidArgumentError

_Pool: TypeAlias = IPv4Network | IPv6Network
_Address: TypeAlias = IPv4Address | IPv6Address


def pools(
    subnets: Sequence[str],
    ranges: Sequence[str],
    gateways: Sequence[str],
    others: Mapping[str, str],
) -> list[Json]:
    """The IPAM Config: each subnet with its range, gateway and auxiliary addresses.

    Raises:
        InvalidArgumentError: something is no address, or belongs to none of the subnets.
    """
    if len(subnets) < max(len(ranges), len(gateways)):
        raise InvalidArgumentError("every ip-range or gateway must have a corresponding subnet")
    found: dict[_Pool, Json] = {}
    for text in subnets:
        subnet = _network(text, "subnet")
        if any(subnet.version == other.version and subnet.overlaps(other) for other in found):
            problem = "multiple overlapping subnet configuration is not supported"
            raise InvalidArgumentError(problem)
        found[subnet] = {"Subnet": text}
    for text in ranges:
        pool = _pool_of(found, _network(text, "ip-range").network_address, "range", text)
        _set(pool, "IPRange", text, "multiple ranges ({}, {}) on the same subnet ({})")
    for text in gateways:
        pool = _pool_of(found, _address(text), "gateway", text)
        _set(pool, "Gateway", text, "multiple gateways ({}, {}) for the same subnet ({})")
    for name, text in others.items():
        pool = _pool_of(found, _address(text), "aux-address", text)
        pool.setdefault("AuxiliaryAddresses", {})[name] = text
    return list(found.values())


def _set(pool: Json, member: str, text: str, problem: str) -> None:
    if member in pool:
        told = problem.format(text, pool[member], pool["Subnet"])
        raise InvalidArgumentError(f"cannot configure {told}")
    pool[member] = text


def _pool_of(found: Mapping[_Pool, Json], address: _Address, what: str, text: str) -> Json:
    for subnet, pool in found.items():
        if address in subnet:
            return pool
    raise InvalidArgumentError(f"no matching subnet for {what} {text}")


def _network(text: str, what: str) -> _Pool:
    try:
        return ip_network(text, strict=False)
    except ValueError as error:
        raise InvalidArgumentError(f"invalid {what}: invalid CIDR address: {text}") from error


def _address(text: str) -> _Address:
    try:
        return ip_address(text)
    except ValueError as error:
        raise InvalidArgumentError(f"invalid address: {text}") from error
