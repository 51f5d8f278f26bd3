"""What a node has of its networks, in the engine and in the kernel."""

from collections.abc import Iterable, Mapping, Sequence

import msgspec

from swarmd.model.networking.devices import VXLAN_PREFIX
from swarmd.ports import EngineNetwork, Entry, Link

#: Ethernet's.
_USUAL_MTU = 1500
#: Alias of bridges that the engine did not make.
REBUILT_ALIAS = "swarmd"


class Observed(msgspec.Struct, frozen=True, kw_only=True):
    """A snapshot of the node's networks, links, and forwarding and neighbour entries."""

    #: those with our label
    networks: tuple[EngineNetwork, ...] = ()
    links: Mapping[str, Link] = {}
    #: VXLAN device → MAC address → node that frames for it are sent to
    forwarding: Mapping[str, Mapping[str, str]] = {}
    #: VXLAN device → address → MAC address that the device answers for it
    neighbours: Mapping[str, Mapping[str, str]] = {}
    #: why nothing can be encrypted at the moment; empty = it can, or need not
    tunnel_problem: str = ""


def snapshot(
    networks: Sequence[EngineNetwork],
    links: Iterable[Link],
    neighbours: Iterable[Entry] = (),
    forwarding: Iterable[Entry] = (),
) -> Observed:
    """A snapshot of these listings.  It keeps only the entries of swarmd's VXLAN devices."""
    return Observed(
        networks=tuple(networks),
        links={link.name: link for link in links},
        neighbours=_by_device((device, address, mac) for device, mac, address in neighbours),
        forwarding=_by_device(forwarding),
    )


def way_mtu(address: str, links: Mapping[str, Link]) -> int:
    """The MTU of the link with `address`, at which other nodes reach this one.

    A cloud's public address is on no link.  The result is then the smallest MTU of the physical
    interfaces, and at most the usual Ethernet MTU.
    """
    carriers = [link.mtu for link in links.values() if address in link.addresses]
    cards = [link.mtu for link in links.values() if not link.kind and link.is_up and link.addresses]
    return min(carriers or [_USUAL_MTU, *cards])


def _by_device(entries: Iterable[tuple[str, str, str]]) -> dict[str, dict[str, str]]:
    """(device, key, value) of our VXLAN devices → device → key → value."""
    found: dict[str, dict[str, str]] = {}
    for device, key, value in entries:
        if device.startswith(VXLAN_PREFIX):
            found.setdefault(device, {})[key] = value
    return found
