"""Finds the differences between two data planes, without looking at each task.

A *data plane*, or *plane*, is the record with a node's network configuration.  Each plane remembers
the changes that the leader sent since the previous plane.  A caller cannot use these changes if it
has skipped a plane, or has removed the dead backends from its plane.  For such a caller the records
are compared by identity.  That works because consecutive planes share all unchanged records.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from operator import attrgetter

import msgspec
from msgspec.structs import replace

from swarmd.lib.layered import edited
from swarmd.lib.memo import Memo
from swarmd.model.ids import NetworkID, NodeID, ServiceID
from swarmd.model.networking.dataplane import (
    DataPlane,
    Endpoint,
    Ordered,
    PlaneNetwork,
    PlaneService,
    ServiceNetwork,
)

#: The removed records, and the added ones.
type Difference[T] = tuple[tuple[T, ...], tuple[T, ...]]

#: The number of records that are compared at once.
_CHUNK_SIZE = 64


class Revised[T](Ordered[T]):
    """Sorted records that keep their difference from their predecessor, as the leader sent it."""

    def __init__(self, _records: Iterable[T] = (), /) -> None:
        #: a token that identifies this tuple.  The successor stores the token and not the tuple,
        #: so that old tuples can be freed
        self.mark = object()
        #: the `mark` of the predecessor
        self.follows = object()
        self.difference: Difference[T] = (), ()

    def then(self, records: Iterable[T], difference: Difference[T]) -> Revised[T]:
        """Return a successor that has these records, and remembers the difference."""
        successor = Revised(records)
        successor.follows = self.mark
        successor.difference = difference
        return successor


def differing[T](old: tuple[T, ...], new: tuple[T, ...]) -> Difference[T]:
    """Return the removed and the added records.  An equal copy may count as both."""
    if old is new:
        return (), ()
    if isinstance(old, Revised) and isinstance(new, Revised) and new.follows is old.mark:
        return new.difference
    return _compare(old, new)


def _compare[T](old: tuple[T, ...], new: tuple[T, ...]) -> Difference[T]:
    """Compare both tuples in chunks, and examine single records only where the chunks differ."""
    if not (old and new):
        return old, new
    only_old: list[T] = []
    only_new: list[T] = []
    old_index = 0
    new_index = 0
    while old_index < len(old) or new_index < len(new):
        old_chunk = old[old_index : old_index + _CHUNK_SIZE]
        new_chunk = new[new_index : new_index + _CHUNK_SIZE]
        if old_chunk != new_chunk:
            old_chunk, new_chunk = _align(old_chunk, new_chunk)
            only_old += old_chunk
            only_new += new_chunk
        old_index += len(old_chunk)
        new_index += len(new_chunk)
    return _without(only_old, only_new), _without(only_new, only_old)


def _align[T](old: tuple[T, ...], new: tuple[T, ...]) -> Difference[T]:
    """Cut both chunks after the last record that they share, so that the next ones line up."""
    new_ends = {id(record): end for end, record in enumerate(new, 1)}
    for old_end in range(len(old), 0, -1):
        if new_end := new_ends.get(id(old[old_end - 1])):
            return old[:old_end], new[:new_end]
    return old, new


def _without[T](records: Iterable[T], others: Iterable[T]) -> tuple[T, ...]:
    """Return the records that are not among `others`, compared by identity."""
    other_ids = set(map(id, others))
    return tuple(record for record in records if id(record) not in other_ids)


def moved_tasks(old: PlaneNetwork, new: PlaneNetwork) -> tuple[PlaneNetwork, PlaneNetwork] | None:
    """Return the old network with only the removed tasks, and the new with only the added.

    The result is None if anything but the endpoints of tasks differs.
    """
    removed, added = differing(old.endpoints, new.endpoints)
    is_alike = replace(old, endpoints=()) == replace(new, endpoints=())
    if not is_alike or not all(endpoint.task_id for endpoint in (*removed, *added)):
        return None
    return replace(old, endpoints=removed), replace(new, endpoints=added)


def is_same_but_tasks(old: DataPlane, new: DataPlane) -> bool:
    """Whether nothing differs but services and tasks."""
    if not _has_same_settings(old, new) or old.nodes != new.nodes:
        return False
    pairs = zip(old.networks, new.networks, strict=True)
    return all(before is after or moved_tasks(before, after) for before, after in pairs)


def narrowed(old: DataPlane, new: DataPlane) -> tuple[DataPlane, DataPlane] | None:
    """Return both planes without services, and with only the tasks and nodes of the change.

    The narrowed planes have the tasks and nodes that differ, the nodes of those tasks, and this
    node.  A caller that derives entries for each task or node finds the same differences between
    the narrowed planes as between the whole ones, but much faster.

    The result is None unless the only changes are that tasks came or went, and that other nodes
    joined or described themselves further.  Any other change may concern the tasks that stayed.
    """
    if not _has_same_settings(old, new):
        return None
    differences = _diff_endpoints(old, new)
    old_nodes, new_nodes = differing(old.nodes, new.nodes)
    new_paths = {node.id: node.data_path for node in new_nodes}
    joined_node_ids = new_paths.keys() - {node.id for node in old_nodes}
    nodes_entering_networks = [
        endpoint.node_id for _, added in differences for endpoint in added if not endpoint.task_id
    ]
    if (
        # A node has left the swarm, or has changed its data path.
        any(new_paths.get(node.id) != node.data_path for node in old_nodes)
        # A node has left a network.
        or not all(endpoint.task_id for removed, _ in differences for endpoint in removed)
        # This node has entered a network, or has changed.
        or new.node_id in nodes_entering_networks
        or old.node(old.node_id) != new.node(new.node_id)
        or _had_tasks(old, differences, joined_node_ids)
    ):
        return None
    endpoint_nodes = (
        endpoint.node_id for removed, added in differences for endpoint in (*removed, *added)
    )
    node_ids = sorted({new.node_id, *new_paths, *endpoint_nodes})
    return (
        _with_only(old, node_ids, [removed for removed, _ in differences]),
        _with_only(new, node_ids, [added for _, added in differences]),
    )


def _had_tasks(
    old: DataPlane, differences: Sequence[Difference[Endpoint]], joined_node_ids: set[NodeID]
) -> bool:
    """Whether a node that is new in the swarm or in a network had tasks there before."""
    for network, (_, added) in zip(old.networks, differences, strict=True):
        newcomers = joined_node_ids.union(
            endpoint.node_id for endpoint in added if not endpoint.task_id
        )
        if newcomers and not _nodes_with_tasks(network).isdisjoint(newcomers):
            return True
    return False


@Memo
def _nodes_with_tasks(network: PlaneNetwork) -> set[NodeID]:
    return set(map(attrgetter("node_id"), network.task_endpoints()))


def _has_same_settings(old: DataPlane, new: DataPlane) -> bool:
    is_same = (old.node_id, old.vxlan_port) == (new.node_id, new.vxlan_port)
    return is_same and _has_same_encryption(old, new) and has_same_networks(old, new)


def _has_same_encryption(old: DataPlane, new: DataPlane) -> bool:
    """Whether the same pairs of nodes are to encrypt, and the same must."""
    return (old.encryption, old.enforced_encryption) == (new.encryption, new.enforced_encryption)


def _diff_endpoints(old: DataPlane, new: DataPlane) -> list[Difference[Endpoint]]:
    """Return the removed and the added endpoints of each network."""
    pairs = zip(old.networks, new.networks, strict=True)
    return [differing(before.endpoints, after.endpoints) for before, after in pairs]


def _with_only(
    plane: DataPlane, node_ids: Sequence[NodeID], endpoints: Sequence[Iterable[Endpoint]]
) -> DataPlane:
    """Return the plane with only these nodes, their own endpoints, and these tasks."""
    networks = []
    for network, changed in zip(plane.networks, endpoints, strict=True):
        of_nodes = network.node_endpoints(node_ids)
        of_tasks = (endpoint for endpoint in changed if endpoint.task_id)
        networks.append(replace(network, endpoints=(*of_nodes, *of_tasks)))
    nodes = tuple(filter(None, map(plane.node, node_ids)))
    return replace(plane, nodes=nodes, networks=tuple(networks), services=())


#: The endpoints of this node's tasks in each network.
TasksHere = Mapping[NetworkID, tuple[Endpoint, ...]]


def tasks_here(known: TasksHere, old: DataPlane, new: DataPlane) -> TasksHere:
    """Return this node's task endpoints in `new`, given those that are `known` for `old`.

    If nothing has changed, the result is `known` itself.
    """
    old_endpoints = {}
    if old.node_id == new.node_id:
        old_endpoints = {network.id: network.endpoints for network in old.networks}
    local_tasks = {}
    for network in new.networks:
        all_removed, all_added = differing(old_endpoints.get(network.id, ()), network.endpoints)
        removed = set(_select_tasks_on(new.node_id, all_removed))
        added = _select_tasks_on(new.node_id, all_added)
        endpoints = known[network.id] if network.id in old_endpoints else ()
        if removed or added:
            remaining = [endpoint for endpoint in endpoints if endpoint not in removed]
            endpoints = (*remaining, *added)
        local_tasks[network.id] = endpoints
    return known if local_tasks == known else local_tasks


def _select_tasks_on(node_id: NodeID, endpoints: Iterable[Endpoint]) -> list[Endpoint]:
    return [endpoint for endpoint in endpoints if endpoint.task_id and endpoint.node_id == node_id]


def has_same_networks(old: DataPlane, new: DataPlane) -> bool:
    """Whether the networks differ only in their endpoints."""
    return len(old.networks) == len(new.networks) and all(
        before is after or replace(before, endpoints=()) == replace(after, endpoints=())
        for before, after in zip(old.networks, new.networks, strict=True)
    )


def changed_services(old: DataPlane, new: DataPlane) -> tuple[DataPlane, DataPlane]:
    """Return both planes with only the services that differ, or whole if the networks differ."""
    if not has_same_networks(old, new):
        return old, new
    removed, added = differing(old.services, new.services)
    return replace(old, services=removed), replace(new, services=added)


#: A service and its part in one network.
Membership = tuple[PlaneService, ServiceNetwork]


def changed_memberships(
    old: DataPlane, new: DataPlane
) -> Iterator[tuple[tuple[ServiceID, NetworkID], Membership | None, Membership | None]]:
    """Yield (key, old membership, new membership) for each network of a changed service."""
    old_plane, new_plane = changed_services(old, new)
    removed = _index_memberships(old_plane)
    added = _index_memberships(new_plane)
    return ((key, removed.get(key), added.get(key)) for key in removed | added)


def _index_memberships(plane: DataPlane) -> dict[tuple[ServiceID, NetworkID], Membership]:
    return {
        (service.id, part.network_id): (service, part)
        for service in plane.services
        for part in service.networks
    }


class Derived[K, V](msgspec.Struct, frozen=True):
    """Values derived from a plane's services, under keys that no two services should share."""

    plane: DataPlane = DataPlane()
    values: Mapping[K, V] = {}
    #: whether two services do share a key, so that removing one of them must not delete the key
    has_clash: bool = False

    def following[T](
        self,
        plane: DataPlane,
        sources: Callable[[DataPlane], Iterable[tuple[K, T]]],
        derive: Callable[[K, T, V | None], V],
    ) -> Derived[K, V]:
        """Return the values for a later plane, deriving only those whose services changed.

        `derive` gets the key of each changed source, the source, and its last value.
        """
        if self.has_clash:
            # An unchanged service may share a key with a changed one, so derive all values again.
            old = self.plane
            new = plane
        else:
            old, new = changed_services(self.plane, plane)
        removed = dict(sources(old))
        added = list(sources(new))
        values = edited(
            self.values,
            removed,
            {key: derive(key, item, self.values.get(key)) for key, item in added},
        )
        count_without_clash = len(self.values) - len(removed) + len(added)
        has_clash = len(values) != count_without_clash
        return Derived(plane, values, has_clash)
