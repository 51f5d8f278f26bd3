"""The sets of the host's tables that have an element for each node.

The rules only name these sets.  So a node that joins adds its elements, and changes no rule.
"""

import ipaddress
from bisect import bisect_left
from collections.abc import Iterator

import msgspec

from swarmd.ingress.balance import IPV4, IPV6, ipv4
from swarmd.ingress.marks import node_mark, node_zone
from swarmd.lib.layered import Members
from swarmd.model.networking.dataplane import NO_TASK, DataPlane
from swarmd.model.networking.dataplane_diff import narrowed
from swarmd.model.networking.devices import mac_of

_EMPTY: Members[str] = Members()


class NodeSets(msgspec.Struct, frozen=True):
    """The elements of each set."""

    #: the IPv4 addresses from which nodes send VXLAN
    data_paths: Members[str] = _EMPTY
    #: the IPv6 addresses from which nodes send VXLAN
    data_paths6: Members[str] = _EMPTY
    #: all IPv4 addresses from which nodes may connect
    hosts: Members[str] = _EMPTY
    #: the MAC address of each other node's ingress bridge → the mark of connections through it
    marks: Members[str] = _EMPTY
    #: the same MAC addresses → the conntrack zone of those connections
    zones: Members[str] = _EMPTY
    #: the reverse of `marks`
    macs: Members[str] = _EMPTY
    #: the subnets of cluster networks in which a node's own address lies
    overlapped: Members[str] = _EMPTY

    def following(self, before: DataPlane, plane: DataPlane) -> "NodeSets | None":
        """Return the sets of `plane`, updated from these sets of `before`.

        Returns None if the sets must be rebuilt, as when a node loses an element.  Nodes may share
        an address, so another node may still need that element.
        """
        if (planes := narrowed(before, plane)) is None:
            return None
        old_sets, new_sets = (msgspec.structs.astuple(node_sets(part)) for part in planes)
        if any(old - new for old, new in zip(old_sets, new_sets, strict=True)):
            return None
        known = msgspec.structs.astuple(self)
        return NodeSets(
            *(members.edited((), new) for members, new in zip(known, new_sets, strict=True))
        )


def node_sets(plane: DataPlane) -> NodeSets:
    """Return the sets for all nodes of a plane."""
    paths = [node.data_path for node in plane.nodes]
    own = ipv4([*paths, *(address for node in plane.nodes for address in node.addresses)])
    # A host drops what comes from its own address, so its tasks would not get its connections.
    others = ipv4(address for node in plane.nodes for address in node.other_addresses)
    bridges = list(_remote_bridges(plane))
    sorted_addresses = sorted(int(ipaddress.IPv4Address(address)) for address in set(own))
    subnets = (subnet for network in plane.networks for subnet in ipv4(network.subnets))
    return NodeSets(
        data_paths=Members(IPV4.among(paths)),
        data_paths6=Members(IPV6.among(paths)),
        hosts=Members([*own, *others]),
        marks=Members(f"{mac} : {mark:#x}" for mac, mark in bridges),
        zones=Members(f"{mac} : {node_zone(mark)}" for mac, mark in bridges),
        macs=Members(f"{mark:#x} : {mac}" for mac, mark in bridges),
        overlapped=Members(subnet for subnet in subnets if _contains_any(subnet, sorted_addresses)),
    )


def _remote_bridges(plane: DataPlane) -> Iterator[tuple[str, int]]:
    """Yield the MAC address and connection mark of each other node's ingress bridge."""
    if not plane.ingress:
        return
    for endpoint in plane.ingress.endpoints:
        if endpoint.task_id == NO_TASK and endpoint.node_id != plane.node_id:
            for address in ipv4(endpoint.addresses):
                yield mac_of(endpoint.addresses), node_mark(address)


def _contains_any(subnet: str, addresses: list[int]) -> bool:
    """Return whether the subnet contains one of the sorted, numeric `addresses`."""
    network = ipaddress.IPv4Network(subnet)
    first = int(network.network_address)
    last = int(network.broadcast_address)
    return bisect_left(addresses, first) != bisect_left(addresses, last + 1)
