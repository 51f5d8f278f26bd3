"""Presents each segment of an overlay as a network of its own.

An engine's bridge has one subnet per family.  So an overlay with disjoint subnets has a bridge and
a VXLAN id for each, as in Docker.  Code that handles bridges gets the `split` data plane.  Code that
handles names and virtual addresses gets the whole one.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from functools import lru_cache, partial

from msgspec.structs import replace

from swarmd.lib.memo import Memo
from swarmd.model.ids import NetworkID, NodeID
from swarmd.model.network import Segment, segment_index
from swarmd.model.networking.dataplane import DataPlane, Endpoint, LocalTask, PlaneNetwork
from swarmd.model.networking.devices import engine_name, mac_of


def segment_id(network_id: NetworkID, index: int) -> NetworkID:
    """The id of a segment in the split plane.  The first has the network's id."""
    return NetworkID(f"{network_id}.{index}") if index else network_id


def without_segment(name: str) -> str:
    """The network's id or engine name, given that of one of its segments."""
    return name.partition(".")[0]


def engine_names(network: PlaneNetwork) -> list[str]:
    """The names of all engine networks that stand for this one."""
    return [engine_name(segment_id(network.id, i)) for i in range(len(network.segments) or 1)]


def clear_text_problem(encrypted: Sequence[str], drivers: Mapping[str, str]) -> str:
    """Why a container cannot be in all these networks; empty if it can.

    `encrypted` names its encrypted networks with segments, and `drivers` has all its networks by
    name.  Until its routes are written, packets to another segment take its default route.  Only
    a bridge leads them through the host's rules.
    """
    if encrypted:
        for name, driver in drivers.items():
            if driver not in ("overlay", "bridge"):
                return (
                    f"network {encrypted[0]} is encrypted and has disjoint subnets, so it cannot be "
                    f"combined with the {driver} network {name}: a starting container could send its "
                    "packets there unencrypted. Use an encrypted network with one subnet"
                )
    return ""


def split(plane: DataPlane) -> DataPlane:
    """The plane with a network for each segment; the same object if there are no segments."""
    if not any(network.segments for network in plane.networks):
        return plane
    parts = (part for network in plane.networks for part in _parts(network, plane.node_id))
    return replace(plane, networks=tuple(parts))


def _parts(network: PlaneNetwork, node_id: NodeID) -> Iterator[PlaneNetwork]:
    if not network.segments:
        yield network
        return
    inside = _grouped(network)
    own = network.node_addresses(node_id)
    for i, (segment, gateway) in enumerate(
        zip(network.segments, gateways(network, node_id), strict=True)
    ):
        shared = [_gateway(gateway, node_id)] if own and gateway != own else []
        yield replace(
            network,
            id=segment_id(network.id, i),
            vni=segment.vni,
            subnets=segment.subnets,
            endpoints=(*shared, *inside[i]),
            gateway_mac=mac_of(own) if shared else "",
        )


# A network stays the same object while only services or other networks change.
@Memo
def _grouped(network: PlaneNetwork) -> list[list[Endpoint]]:
    """The endpoints of each segment."""
    inside: list[list[Endpoint]] = [[] for _ in network.segments]
    index_of = _indexer(network.segments)
    for endpoint in network.endpoints:
        inside[index_of(endpoint.addresses[0])].append(endpoint)
    return inside


@lru_cache(maxsize=16)
def _indexer(segments: tuple[Segment, ...]) -> Callable[[str], int]:
    """`segment_index` with a cache that does not hash the segments for each address."""
    return lru_cache(maxsize=65_536)(partial(segment_index, segments))


# Planes are compared by the identity of their endpoints.
@lru_cache(maxsize=1024)
def _gateway(addresses: tuple[str, ...], node_id: NodeID) -> Endpoint:
    return Endpoint(addresses=addresses, node_id=node_id)


def gateways(network: PlaneNetwork, node_id: NodeID) -> list[tuple[str, ...]]:
    """A node's addresses on each bridge of a network: its own where they fit, else the gateway's."""
    own = network.node_addresses(node_id)
    if not (own and network.segments):
        return [own] * (len(network.segments) or 1)
    home = segment_index(network.segments, own[0])
    return [own if i == home else segment.gateways for i, segment in enumerate(network.segments)]


def by_segment(plane: DataPlane, tasks: Iterable[LocalTask]) -> Iterator[LocalTask]:
    """The tasks with their addresses under the ids of the split plane."""
    segments = {network.id: network.segments for network in plane.networks if network.segments}
    for task in tasks:
        addresses = {
            segment_id(i, segment_index(segments[i], own[0])) if i in segments else i: own
            for i, own in task.addresses.items()
        }
        yield replace(task, addresses=addresses)
