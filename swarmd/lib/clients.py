"""What limits on connections and logins count as one client."""

import ipaddress


def network_of(address: str) -> str:
    """What counts as one client: the address, or the whole /64 that one IPv6 host has."""
    if ":" not in address:
        return address
    return str(ipaddress.ip_network((address.partition("%")[0], 64), strict=False))
