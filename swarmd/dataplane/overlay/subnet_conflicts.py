"""Refuses networks whose subnet this node needs for something else.

Docker Swarm keeps its networks in separate namespaces.  Here they are bridges on the host, and a
bridge with the subnet of the host's own network would disconnect the host.  Such a network is
refused before the engine is called, with advice on what to do.
"""

import ipaddress
from collections.abc import Iterator

from swarmd.dataplane.overlay.observed import Observed
from swarmd.model.networking.dataplane import DataPlane, PlaneNetwork
from swarmd.model.networking.devices import BRIDGE_PREFIX
from swarmd.ports import Link


def clash(wanted: DataPlane, network: PlaneNetwork, observed: Observed) -> str:
    """Why the network must not be made here; empty if it may."""
    for subnet in map(ipaddress.ip_network, network.subnets):
        for other, owner in (*_on_links(observed), *_nodes(wanted)):
            # Networks of two families never overlap.
            if other.version == subnet.version and other.overlaps(subnet):
                return (
                    f"network {network.name} ({subnet}) overlaps {owner} ({other}): create it with "
                    "another subnet, or init the swarm with another --default-addr-pool"
                )
    return ""


def link_networks(link: Link) -> Iterator[ipaddress.IPv4Network | ipaddress.IPv6Network]:
    """The subnets of a link; none if the link is swarmd's."""
    for network, _ in _on_link(link):
        yield network


_Network = ipaddress.IPv4Network | ipaddress.IPv6Network


def _on_links(observed: Observed) -> Iterator[tuple[_Network, str]]:
    for link in observed.links.values():
        yield from _on_link(link)


def _on_link(link: Link) -> Iterator[tuple[_Network, str]]:
    if not link.name.startswith(BRIDGE_PREFIX):
        for subnet in link.subnets:
            yield ipaddress.ip_network(subnet, strict=False), f"that of {link.name}"


def _nodes(wanted: DataPlane) -> Iterator[tuple[_Network, str]]:
    for node in wanted.nodes:
        for address in dict.fromkeys((node.data_path, *node.addresses)):
            yield ipaddress.ip_network(address), f"the address of node {node.id}"
