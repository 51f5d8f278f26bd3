"""Computes the nftables sets of the host's tables that have an element for each node.

The rules only name these sets.  So a node that joins adds its elements, and changes no rule.  The
nodes come from the *plane* (`DataPlane`), the network configuration that the leader sends to this
node.
"""

import ipaddress
from bisect import bisect_left
from collections.abc import Iterable, Iterator

import msgspec

from swarmd.ingress.balance import IPV4, IPV6, ipv4
from swarmd.ingress.marks import node_mark, node_zone
from swarmd.lib.layered import Members
from swarmd.model.features import LEVEL_0_7
from swarmd.model.ids import NodeID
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
    #: the IPv4 addresses of all nodes in the ingress network
    gateways: Members[str] = _EMPTY
    #: those of other nodes that may lack the route to `marks.VISITOR_NET`, being too old
    old_gateways: Members[str] = _EMPTY
    #: the MAC address of each other node's ingress bridge → the mark of connections through it
    marks: Members[str] = _EMPTY
    #: the same MAC addresses → the conntrack zone of those connections
    zones: Members[str] = _EMPTY
    #: the reverse of `marks`
    macs: Members[str] = _EMPTY
    #: the subnets of cluster networks in which a node's own address lies
    overlapped: Members[str] = _EMPTY

    def following(self, before: DataPlane, plane: DataPlane) -> NodeSets | None:
        """Return the sets for `plane`, given that `self` has the sets for the older plane `before`.

        Returns None if the sets must be rebuilt, as when a node loses an element.  Nodes may share
        an address, so another node may still need that element.
        """
        if (planes := narrowed(before, plane)) is None:
            return None
        # These two planes are narrowed to the nodes that the change concerns.
        old_plane, new_plane = planes
        old_sets = msgspec.structs.astuple(node_sets(old_plane))
        new_sets = msgspec.structs.astuple(node_sets(new_plane))
        has_lost_element = any(old - new for old, new in zip(old_sets, new_sets, strict=True))
        if has_lost_element:
            return None
        current_sets = msgspec.structs.astuple(self)
        updated_sets = [
            members.edited((), added) for members, added in zip(current_sets, new_sets, strict=True)
        ]
        return NodeSets(*updated_sets)


def node_sets(plane: DataPlane) -> NodeSets:
    """Return the sets for all nodes of a plane."""
    data_paths = [node.data_path for node in plane.nodes]
    main_addresses = ipv4(
        [*data_paths, *(address for node in plane.nodes for address in node.addresses)]
    )
    # A node may connect from any of its addresses, and that source must be translated too.  If the
    # backend runs on that very node, the node would drop packets that have its own source address.
    other_addresses = ipv4(address for node in plane.nodes for address in node.other_addresses)
    bridges = list(_remote_bridges(plane))
    sorted_addresses = sorted(
        int(ipaddress.IPv4Address(address)) for address in set(main_addresses)
    )
    subnets = (subnet for network in plane.networks for subnet in ipv4(network.subnets))
    old_node_ids = (
        node.id
        for node in plane.nodes
        if node.feature_level < LEVEL_0_7 and node.id != plane.node_id
    )
    return NodeSets(
        data_paths=Members(IPV4.among(data_paths)),
        data_paths6=Members(IPV6.among(data_paths)),
        hosts=Members([*main_addresses, *other_addresses]),
        gateways=Members(_list_gateways(plane, (node.id for node in plane.nodes))),
        old_gateways=Members(_list_gateways(plane, old_node_ids)),
        marks=Members(f"{mac} : {mark:#x}" for mac, mark in bridges),
        zones=Members(f"{mac} : {node_zone(mark)}" for mac, mark in bridges),
        macs=Members(f"{mark:#x} : {mac}" for mac, mark in bridges),
        overlapped=Members(subnet for subnet in subnets if _contains_any(subnet, sorted_addresses)),
    )


def _list_gateways(plane: DataPlane, node_ids: Iterable[NodeID]) -> list[str]:
    """Return the IPv4 addresses of these nodes in the ingress network."""
    endpoints = plane.ingress.node_endpoints(node_ids) if plane.ingress else ()
    return ipv4(address for endpoint in endpoints for address in endpoint.addresses)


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
