"""Decides which addresses count as one client, for the limits on connections and logins."""

import ipaddress


def network_of(address: str) -> str:
    """Return what counts as one client: an IPv4 address, or the whole /64 of an IPv6 address."""
    if ":" not in address:
        return address
    return str(ipaddress.ip_network((address.partition("%")[0], 64), strict=False))
