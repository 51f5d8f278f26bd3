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
    """Return why the network must not be created on this node, or "" if it may be."""
    for subnet in map(ipaddress.ip_network, network.subnets):
        for other, owner in (*_list_host_subnets(observed), *_list_node_addresses(wanted)):
            # Networks of two families never overlap.
            if other.version == subnet.version and other.overlaps(subnet):
                return (
                    f"network {network.name} ({subnet}) overlaps {owner} ({other}): create it with "
                    "another subnet, or init the swarm with another --default-addr-pool"
                )
    return ""


def link_networks(link: Link) -> Iterator[ipaddress.IPv4Network | ipaddress.IPv6Network]:
    """Yield the subnets of a link, unless the link is one of swarmd's bridges."""
    for network, _ in _list_link_subnets(link):
        yield network


_Network = ipaddress.IPv4Network | ipaddress.IPv6Network


def _list_host_subnets(observed: Observed) -> Iterator[tuple[_Network, str]]:
    for link in observed.links.values():
        yield from _list_link_subnets(link)


def _list_link_subnets(link: Link) -> Iterator[tuple[_Network, str]]:
    if not link.name.startswith(BRIDGE_PREFIX):
        for subnet in link.subnets:
            yield ipaddress.ip_network(subnet, strict=False), f"that of {link.name}"


def _list_node_addresses(wanted: DataPlane) -> Iterator[tuple[_Network, str]]:
    for node in wanted.nodes:
        for address in dict.fromkeys((node.data_path, *node.addresses)):
            yield ipaddress.ip_network(address), f"the address of node {node.id}"
