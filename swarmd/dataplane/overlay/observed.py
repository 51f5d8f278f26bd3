"""A snapshot of the node's networks, in the engine and in the kernel."""

from collections.abc import Iterable, Mapping, Sequence

import msgspec

from swarmd.model.networking.devices import VXLAN_PREFIX
from swarmd.ports import EngineNetwork, Entry, Link

#: The standard MTU of Ethernet.
_USUAL_MTU = 1500
#: The alias that marks a bridge which swarmd has rebuilt, rather than the engine created.
REBUILT_ALIAS = "swarmd"


class Observed(msgspec.Struct, frozen=True, kw_only=True):
    """A snapshot of the node's networks, links, and forwarding and neighbour entries."""

    #: The engine's networks that carry swarmd's label.
    networks: tuple[EngineNetwork, ...] = ()
    links: Mapping[str, Link] = {}
    #: For each VXLAN device, the node address to which each MAC address is forwarded.
    forwarding: Mapping[str, Mapping[str, str]] = {}
    #: For each VXLAN device, the MAC address with which it answers for each IP address.
    neighbours: Mapping[str, Mapping[str, str]] = {}
    #: Why traffic cannot be encrypted now.  It is empty if encryption works or is not needed.
    tunnel_problem: str = ""


def snapshot(
    networks: Sequence[EngineNetwork],
    links: Iterable[Link],
    neighbours: Iterable[Entry] = (),
    forwarding: Iterable[Entry] = (),
) -> Observed:
    """Combine these listings into a snapshot, keeping only the entries of swarmd's VXLAN devices."""
    return Observed(
        networks=tuple(networks),
        links={link.name: link for link in links},
        neighbours=_by_device((device, address, mac) for device, mac, address in neighbours),
        forwarding=_by_device(forwarding),
    )


def way_mtu(address: str, links: Mapping[str, Link]) -> int:
    """Return the MTU of the link that has `address`, at which other nodes reach this one.

    A cloud's public address is on no link.  The result is then the smallest MTU of the physical
    interfaces, and at most the usual Ethernet MTU.
    """
    matching_mtus = [link.mtu for link in links.values() if address in link.addresses]
    physical_mtus = [
        link.mtu for link in links.values() if not link.kind and link.is_up and link.addresses
    ]
    return min(matching_mtus or [_USUAL_MTU, *physical_mtus])


def _by_device(entries: Iterable[tuple[str, str, str]]) -> dict[str, dict[str, str]]:
    """Group the (device, key, value) entries of swarmd's VXLAN devices by device and key."""
    grouped: dict[str, dict[str, str]] = {}
    for device, key, value in entries:
        if device.startswith(VXLAN_PREFIX):
            grouped.setdefault(device, {})[key] = value
    return grouped
