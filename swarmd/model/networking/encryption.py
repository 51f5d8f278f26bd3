"""Decides which pairs of nodes send the traffic of all their overlays through the tunnel."""

import ipaddress
from enum import IntEnum
from functools import lru_cache

#: The last resort that a refusal names.
WAY_OUT = (
    "If nobody can read or forge the traffic between the hosts, `swarmd swarm update "
    "--encrypt-data=false` on a manager does without encryption"
)
#: Python's `is_private` lacks 100.64.0.0/10, and has ranges that no site may use for itself.
_PRIVATE_RANGES = tuple(
    map(
        ipaddress.ip_network,
        (
            "10.0.0.0/8",
            "172.16.0.0/12",
            "192.168.0.0/16",
            "100.64.0.0/10",
            "127.0.0.0/8",
            "169.254.0.0/16",
            "fc00::/7",
            "fe80::/10",
            "::1/128",
        ),
    )
)


class Encryption(IntEnum):
    """The pairs of nodes that encrypt.  Each value covers those of the lower values."""

    NONE = 0
    #: the pairs in which an address is public
    PUBLIC = 1
    ALL = 2

    def covers(self, address: str, other_address: str) -> bool:
        """Whether the nodes with these data paths encrypt.

        No VXLAN passes between an IPv4 and an IPv6 address, so those are no pair.
        """
        if self is Encryption.NONE or (":" in address) != (":" in other_address):
            return False
        return self is Encryption.ALL or not (is_private(address) and is_private(other_address))


@lru_cache(maxsize=65_536)
def is_private(address: str) -> bool:
    """Whether the address is one that the internet does not route.  A name is not known to be."""
    try:
        parsed = ipaddress.ip_address(address)
    except ValueError:
        return False
    return any(parsed in private_range for private_range in _PRIVATE_RANGES)
