"""Computes changes to the forwarding and neighbour entries of a VXLAN port.

A changed entry is replaced, never deleted first, so a MAC address that moves to another node stays
reachable.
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
    """`bridge` lines that update forwarding entries; `observed` maps MAC to node address."""
    port = vxlan_name(network.vni)
    entries = forwarding_of(wanted, network)
    for mac, node in observed.items():
        if mac not in entries:
            yield f"fdb del {mac} dev {port} dst {node} self"
            # Its bridge has learned the address at the port.  If a container here gets it next, the
            # bridge would drop its frames for five minutes: engines before 28 announce no address.
            yield f"fdb del {mac} dev {port} master"
    for mac, node in entries.items():
        if observed.get(mac) != node:
            yield f"fdb replace {mac} dev {port} dst {node} self permanent"


def neighbour_lines(
    wanted: DataPlane, network: PlaneNetwork, observed: Mapping[str, str]
) -> Iterator[str]:
    """`ip` lines that update neighbour entries; `observed` maps IP to MAC address."""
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
    """The lines for tasks that came and went, and nodes that joined; None for any other change."""
    planes = narrowed(before, wanted)
    if planes is None or _needs_tunnel(*planes):
        return None
    (then, now) = planes
    neighbours = list[str]()
    forwarding = list[str]()
    for old, new in zip(then.networks, now.networks, strict=True):
        if old != new or then.nodes != now.nodes:
            neighbours += neighbour_lines(now, new, neighbours_of(then, old))
            forwarding += forwarding_lines(now, new, forwarding_of(then, old))
    return Moved(tuple(neighbours), tuple(forwarding))


def plan_entries(wanted: DataPlane, observed: Observed, network_ids: Container[NetworkID]) -> Moved:
    """The lines that bring the entries of these networks up to date, where their ports exist."""
    neighbours = list[str]()
    forwarding = list[str]()
    for network in wanted.networks:
        port = vxlan_name(network.vni)
        if network.id in network_ids and port in observed.links:
            neighbours += neighbour_lines(wanted, network, observed.neighbours.get(port, {}))
            forwarding += forwarding_lines(wanted, network, observed.forwarding.get(port, {}))
    return Moved(tuple(neighbours), tuple(forwarding))


def _needs_tunnel(then: DataPlane, now: DataPlane) -> bool:
    """Whether WireGuard's peers or its key may have to change."""
    if is_same_but_tasks(then, now):
        return False
    own = now.node(now.node_id)
    others = [node for node in now.nodes if node.id != now.node_id]
    if own and own.tunnel_key and any(node.tunnel_key == own.tunnel_key for node in others):
        return True
    encrypted = (network for network in now.networks if network.is_encrypted)
    return any(
        endpoint.node_id != now.node_id for network in encrypted for endpoint in network.endpoints
    )


def forwarding_of(wanted: DataPlane, network: PlaneNetwork) -> dict[str, str]:
    """The wanted forwarding entries: MAC address → node address."""
    paths = wanted.paths(network)
    return {mac_of(e.addresses): paths[e.node_id] for e in _elsewhere(wanted, network)}


def neighbours_of(wanted: DataPlane, network: PlaneNetwork) -> dict[str, str]:
    """The wanted neighbour entries: IP address → MAC address."""
    return {
        address: mac_of(endpoint.addresses)
        for endpoint in _elsewhere(wanted, network)
        for address in endpoint.addresses
    }


def _elsewhere(wanted: DataPlane, network: PlaneNetwork) -> Iterator[Endpoint]:
    """Endpoints on other nodes whose address is known."""
    paths = wanted.paths(network)
    for endpoint in network.endpoints:
        if endpoint.node_id != wanted.node_id and endpoint.node_id in paths:
            yield endpoint
