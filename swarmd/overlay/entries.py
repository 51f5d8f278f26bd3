"""Computes changes to the forwarding and neighbour entries of a VXLAN port.

A changed entry is replaced, never deleted first, so a MAC address that moves to another node stays
reachable.
"""

from collections.abc import Iterator, Mapping

import msgspec

from swarmd.model.dataplane import DataPlane, Endpoint, PlaneNetwork
from swarmd.model.dataplane_diff import moved_tasks
from swarmd.model.devices import mac_of, vxlan_name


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
    """The lines for added and removed task endpoints; None if anything else changed."""
    is_alike = len(before.networks) == len(wanted.networks) and (
        (before.node_id, before.vxlan_port, before.nodes)
        == (wanted.node_id, wanted.vxlan_port, wanted.nodes)
    )
    if not is_alike:
        return None
    neighbours: list[str] = []
    forwarding: list[str] = []
    for old, new in zip(before.networks, wanted.networks, strict=True):
        if old is new:
            continue
        tasks = moved_tasks(old, new)
        if tasks is None:
            return None
        then, now = tasks
        neighbours += neighbour_lines(wanted, now, neighbours_of(before, then))
        forwarding += forwarding_lines(wanted, now, forwarding_of(before, then))
    return Moved(tuple(neighbours), tuple(forwarding))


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
