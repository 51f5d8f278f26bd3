"""Computes changes to the forwarding and neighbour entries of a VXLAN port.

A neighbour entry maps an IP address to a MAC address, and a forwarding entry maps a MAC address to
a node.  Both follow from the *plane* (`DataPlane`), the network configuration that the leader sends
to this node.  A changed entry is replaced, never deleted first, so a MAC address that moves to
another node stays reachable.
"""

from collections.abc import Container, Iterator, Mapping

import msgspec

from swarmd.dataplane.overlay.observed import Observed
from swarmd.model.ids import NetworkID
from swarmd.model.networking.dataplane import DataPlane, Endpoint, PlaneNetwork
from swarmd.model.networking.dataplane_diff import is_same_but_tasks, narrowed
from swarmd.model.networking.devices import mac_of, vxlan_name


def forwarding_lines(
    wanted: DataPlane, network: PlaneNetwork, observed: Mapping[str, str]
) -> Iterator[str]:
    """Yield `bridge` lines that update forwarding entries.  `observed` maps MAC to node address."""
    port = vxlan_name(network.vni)
    entries = forwarding_of(wanted, network)
    for mac, node in observed.items():
        if mac not in entries:
            yield f"fdb del {mac} dev {port} dst {node} self"
            # The bridge has learned this address at the port.  If a local container got the address
            # next, the bridge would drop its frames for five minutes, because engines before 28 do
            # not announce addresses.
            yield f"fdb del {mac} dev {port} master"
    for mac, node in entries.items():
        if observed.get(mac) != node:
            yield f"fdb replace {mac} dev {port} dst {node} self permanent"


def neighbour_lines(
    wanted: DataPlane, network: PlaneNetwork, observed: Mapping[str, str]
) -> Iterator[str]:
    """Yield `ip` lines that update neighbour entries.  `observed` maps IP to MAC address."""
    port = vxlan_name(network.vni)
    entries = neighbours_of(wanted, network)
    for address in observed:
        if address not in entries:
            yield f"neigh del {address} dev {port}"
    for address, mac in entries.items():
        if observed.get(address) != mac:
            yield f"neigh replace {address} lladdr {mac} dev {port} nud permanent"


class Moved(msgspec.Struct, frozen=True):
    """`ip` and `bridge` lines for a change that only adds or removes endpoints."""

    neighbours: tuple[str, ...] = ()
    forwarding: tuple[str, ...] = ()


def moved(before: DataPlane, wanted: DataPlane) -> Moved | None:
    """Return the lines for tasks that came or went, and for nodes that joined.

    Return None if anything else has changed, so that the caller must read the kernel's state and
    plan anew.
    """
    planes = narrowed(before, wanted)
    if planes is None or _needs_tunnel(*planes):
        return None
    old_plane, new_plane = planes
    neighbours = list[str]()
    forwarding = list[str]()
    for old, new in zip(old_plane.networks, new_plane.networks, strict=True):
        if old != new or old_plane.nodes != new_plane.nodes:
            neighbours += neighbour_lines(new_plane, new, neighbours_of(old_plane, old))
            forwarding += forwarding_lines(new_plane, new, forwarding_of(old_plane, old))
    return Moved(tuple(neighbours), tuple(forwarding))


def plan_entries(wanted: DataPlane, observed: Observed, network_ids: Container[NetworkID]) -> Moved:
    """Return the lines that update these networks' entries, where their VXLAN ports exist."""
    neighbours = list[str]()
    forwarding = list[str]()
    for network in wanted.networks:
        port = vxlan_name(network.vni)
        if network.id in network_ids and port in observed.links:
            neighbours += neighbour_lines(wanted, network, observed.neighbours.get(port, {}))
            forwarding += forwarding_lines(wanted, network, observed.forwarding.get(port, {}))
    return Moved(tuple(neighbours), tuple(forwarding))


def _needs_tunnel(before: DataPlane, after: DataPlane) -> bool:
    """Whether WireGuard's peers or its key may have to change."""
    if is_same_but_tasks(before, after):
        return False
    own_node = after.node(after.node_id)
    others = [node for node in after.nodes if node.id != after.node_id]
    if (
        own_node
        and own_node.tunnel_key
        and any(node.tunnel_key == own_node.tunnel_key for node in others)
    ):
        return True
    is_paired = own_node and any(
        after.encryption.covers(own_node.data_path, node.data_path) for node in others
    )
    if is_paired:
        return True
    encrypted = (network for network in after.networks if network.is_encrypted)
    return any(
        endpoint.node_id != after.node_id for network in encrypted for endpoint in network.endpoints
    )


def forwarding_of(wanted: DataPlane, network: PlaneNetwork) -> dict[str, str]:
    """Return the wanted forwarding entries, which map MAC addresses to node addresses."""
    paths = wanted.paths(network)
    return {
        mac_of(endpoint.addresses): paths[endpoint.node_id]
        for endpoint in _list_remote_endpoints(wanted, network)
    }


def neighbours_of(wanted: DataPlane, network: PlaneNetwork) -> dict[str, str]:
    """Return the wanted neighbour entries, which map IP addresses to MAC addresses."""
    return {
        address: mac_of(endpoint.addresses)
        for endpoint in _list_remote_endpoints(wanted, network)
        for address in endpoint.addresses
    }


def _list_remote_endpoints(wanted: DataPlane, network: PlaneNetwork) -> Iterator[Endpoint]:
    """Yield the endpoints on those other nodes whose address is known."""
    paths = wanted.paths(network)
    for endpoint in network.endpoints:
        if endpoint.node_id != wanted.node_id and endpoint.node_id in paths:
            yield endpoint
