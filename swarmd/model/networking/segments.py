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
    """Return the id of a segment in the split plane.  The first segment has the network's id."""
    return NetworkID(f"{network_id}.{index}") if index else network_id


def without_segment(name: str) -> str:
    """Return the network's id or engine name, given that of one of its segments."""
    return name.partition(".")[0]


def engine_names(network: PlaneNetwork) -> list[str]:
    """Return the names of all engine networks that stand for this network."""
    return [
        engine_name(segment_id(network.id, index)) for index in range(len(network.segments) or 1)
    ]


def clear_text_problem(encrypted: Sequence[str], drivers: Mapping[str, str]) -> str:
    """Return why a container cannot be in all these networks at once, or "" if it can.

    `encrypted` names the container's encrypted networks that have segments, and `drivers` has the
    driver of each of its networks by name.  Until the container's routes are written, packets to
    another segment take its default route.  Only a bridge leads them through the host's rules.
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
    """Return the plane with a network for each segment, or the same object if it has none."""
    if not any(network.segments for network in plane.networks):
        return plane
    parts = (part for network in plane.networks for part in _split_network(network, plane.node_id))
    return replace(plane, networks=tuple(parts))


def _split_network(network: PlaneNetwork, node_id: NodeID) -> Iterator[PlaneNetwork]:
    if not network.segments:
        yield network
        return
    endpoints_by_segment = _group_endpoints(network)
    own_addresses = network.node_addresses(node_id)
    segment_gateways = gateways(network, node_id)
    for index, segment in enumerate(network.segments):
        # Where the node has no address of its own, it uses the segment's shared gateway address.
        gateway = segment_gateways[index]
        uses_shared_gateway = own_addresses and gateway != own_addresses
        shared = [_gateway_endpoint(gateway, node_id)] if uses_shared_gateway else []
        yield replace(
            network,
            id=segment_id(network.id, index),
            vni=segment.vni,
            subnets=segment.subnets,
            endpoints=(*shared, *endpoints_by_segment[index]),
            gateway_mac=mac_of(own_addresses) if shared else "",
        )


# Caching by identity works, because a network stays the same object while only other networks or
# the services change.
@Memo
def _group_endpoints(network: PlaneNetwork) -> list[list[Endpoint]]:
    """Return the endpoints of each segment."""
    endpoints_by_segment: list[list[Endpoint]] = [[] for _ in network.segments]
    index_of = _make_segment_lookup(network.segments)
    for endpoint in network.endpoints:
        endpoints_by_segment[index_of(endpoint.addresses[0])].append(endpoint)
    return endpoints_by_segment


@lru_cache(maxsize=16)
def _make_segment_lookup(segments: tuple[Segment, ...]) -> Callable[[str], int]:
    """Return `segment_index` with a cache that does not hash the segments for each address."""
    return lru_cache(maxsize=65_536)(partial(segment_index, segments))


# The cache keeps the endpoint the same object, because planes are compared by identity.
@lru_cache(maxsize=1024)
def _gateway_endpoint(addresses: tuple[str, ...], node_id: NodeID) -> Endpoint:
    return Endpoint(addresses=addresses, node_id=node_id)


def gateways(network: PlaneNetwork, node_id: NodeID) -> list[tuple[str, ...]]:
    """Return a node's addresses on each bridge of a network.

    In the segment that contains the node's own addresses, it uses those.  In every other segment it
    uses the gateway addresses that all nodes share.
    """
    own_addresses = network.node_addresses(node_id)
    if not (own_addresses and network.segments):
        return [own_addresses] * (len(network.segments) or 1)
    own_index = segment_index(network.segments, own_addresses[0])
    return [
        own_addresses if index == own_index else segment.gateways
        for index, segment in enumerate(network.segments)
    ]


def by_segment(plane: DataPlane, tasks: Iterable[LocalTask]) -> Iterator[LocalTask]:
    """Yield the tasks with their addresses keyed by the network ids of the split plane."""
    segments = {network.id: network.segments for network in plane.networks if network.segments}
    for task in tasks:
        addresses = {}
        for network_id, task_addresses in task.addresses.items():
            if network_id in segments:
                index = segment_index(segments[network_id], task_addresses[0])
                addresses[segment_id(network_id, index)] = task_addresses
            else:
                addresses[network_id] = task_addresses
        yield replace(task, addresses=addresses)
