"""Parses and formats addresses such as "10.0.0.1:2377" and "[fd00::1]:2377", and redacts URLs."""

import ipaddress

from swarmd.errors import InvalidArgumentError
from swarmd.ports import Address


def split_address(address: Address) -> tuple[str, int]:
    """Return the host, without brackets, and the port.  Raises InvalidArgumentError."""
    host, colon, port = address.rpartition(":")
    if not colon or not port.isdecimal() or int(port) > 65535:
        raise InvalidArgumentError(f'"{address}" is not an address: write HOST:PORT')
    if host.startswith("[") and host.endswith("]"):
        return host[1:-1], int(port)
    if ":" in host:
        raise InvalidArgumentError(f'"{address}" is not an address: write an IPv6 host in brackets')
    return host, int(port)


def ip_in(address: str) -> str:
    """Return the IP address in a peer's "host:port", or "" if it is invalid or has an IPv6 zone."""
    try:
        host, _port = split_address(Address(address))
        ip = str(ipaddress.ip_address(host))
    except InvalidArgumentError, ValueError:
        return ""
    return "" if "%" in ip else ip


def join_address(host: str, port: int) -> Address:
    """Format "host:port", with brackets around an IPv6 host."""
    return Address(f"[{host}]:{port}" if ":" in host else f"{host}:{port}")


def printable_url(url: str) -> str:
    """Return the URL without its user name and password."""
    scheme, separator, rest = url.partition("://")
    authority, slash, path = rest.partition("/")
    _credentials, _, host_and_port = authority.rpartition("@")
    return f"{scheme}{separator}{host_and_port}{slash}{path}"
