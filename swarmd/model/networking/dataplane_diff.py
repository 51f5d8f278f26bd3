"""What differs between two data planes, found without looking at each task.

A plane carries the difference that the leader sent.  A loop that has skipped a plane, or whose plane
lacks dead backends, compares records by identity: a plane shares what did not change with the last.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from itertools import filterfalse
from operator import attrgetter
from typing import Generic, TypeVar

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

T = TypeVar("T")
K = TypeVar("K")
V = TypeVar("V")
Difference = tuple[tuple[T, ...], tuple[T, ...]]

#: So many records are compared at once.
_STRIDE = 64


class Revised(Ordered[T]):
    """Records that know how they differ from their predecessor: by what the leader sent."""

    def __init__(self, _records: Iterable[T] = (), /) -> None:
        #: stand for these records and their predecessor, which a reference would keep alive
        self.mark = object()
        self.follows = object()
        self.difference: Difference[T] = (), ()

    def then(self, records: Iterable[T], difference: Difference[T]) -> "Revised[T]":
        """Their successor."""
        successor = Revised(records)
        successor.follows = self.mark
        successor.difference = difference
        return successor


def differing(old: tuple[T, ...], new: tuple[T, ...]) -> Difference[T]:
    """The (removed, added) records.  An equal copy may count as both."""
    if old is new:
        return (), ()
    if isinstance(old, Revised) and isinstance(new, Revised) and new.follows is old.mark:
        return new.difference
    return _compared(old, new)


def _compared(old: tuple[T, ...], new: tuple[T, ...]) -> Difference[T]:
    if not (old and new):
        return old, new
    left: list[T] = []
    right: list[T] = []
    here = there = 0
    while here < len(old) or there < len(new):
        then = old[here : here + _STRIDE]
        now = new[there : there + _STRIDE]
        if then != now:
            then, now = _in_step(then, now)
            left += then
            right += now
        here = here + len(then)
        there = there + len(now)
    return _but(left, right), _but(right, left)


def _in_step(then: tuple[T, ...], now: tuple[T, ...]) -> Difference[T]:
    """Both up to the last record that they share, so that what follows is in step again."""
    ends = {id(record): end for end, record in enumerate(now, 1)}
    for end in range(len(then), 0, -1):
        if other := ends.get(id(then[end - 1])):
            return then[:end], now[:other]
    return then, now


def _but(records: Iterable[T], others: Iterable[T]) -> tuple[T, ...]:
    known = set(map(id, others))
    return tuple(record for record in records if id(record) not in known)


def moved_tasks(old: PlaneNetwork, new: PlaneNetwork) -> tuple[PlaneNetwork, PlaneNetwork] | None:
    """The network with only the removed, and only the added task endpoints.

    None if anything else differs.
    """
    gone, come = differing(old.endpoints, new.endpoints)
    is_alike = replace(old, endpoints=()) == replace(new, endpoints=())
    if not is_alike or not all(endpoint.task_id for endpoint in (*gone, *come)):
        return None
    return replace(old, endpoints=gone), replace(new, endpoints=come)


def is_same_but_tasks(old: DataPlane, new: DataPlane) -> bool:
    """Whether nothing differs but services and tasks."""
    if not _has_same_settings(old, new) or old.nodes != new.nodes:
        return False
    return all(a is b or moved_tasks(a, b) for a, b in zip(old.networks, new.networks, strict=True))


def narrowed(old: DataPlane, new: DataPlane) -> tuple[DataPlane, DataPlane] | None:
    """Both planes without services, and with only the tasks and nodes that a change concerns.

    These are the tasks and nodes that differ, the nodes of those tasks, and this node.  What is
    derived from them for each task or node differs as it would between the whole planes.

    None unless tasks came or went, and other nodes joined or told more of themselves.  Anything else
    may concern the tasks that stayed.
    """
    if not _has_same_settings(old, new):
        return None
    moved = _moved(old, new)
    (left, joined) = differing(old.nodes, new.nodes)
    paths = {node.id: node.data_path for node in joined}
    entered = [endpoint.node_id for _, come in moved for endpoint in come if not endpoint.task_id]
    if (
        any(paths.get(node.id) != node.data_path for node in left)
        or not all(endpoint.task_id for gone, _ in moved for endpoint in gone)
        or new.node_id in entered
        or old.node(old.node_id) != new.node(new.node_id)
        or _had_tasks(old, moved, paths.keys() - {node.id for node in left})
    ):
        return None
    of_endpoints = (endpoint.node_id for pair in moved for some in pair for endpoint in some)
    node_ids = sorted({new.node_id, *paths, *of_endpoints})
    return (
        _with_only(old, node_ids, [gone for gone, _ in moved]),
        _with_only(new, node_ids, [come for _, come in moved]),
    )


def _had_tasks(old: DataPlane, moved: Sequence[Difference[Endpoint]], joined: set[NodeID]) -> bool:
    """Whether a node that is new in the swarm or in a network had tasks there before."""
    for network, (_, come) in zip(old.networks, moved, strict=True):
        new = joined.union(endpoint.node_id for endpoint in come if not endpoint.task_id)
        if new and not _nodes_with_tasks(network).isdisjoint(new):
            return True
    return False


@Memo
def _nodes_with_tasks(network: PlaneNetwork) -> set[NodeID]:
    return set(map(attrgetter("node_id"), network.task_endpoints()))


def _has_same_settings(old: DataPlane, new: DataPlane) -> bool:
    is_same = (old.node_id, old.vxlan_port) == (new.node_id, new.vxlan_port)
    return is_same and has_same_networks(old, new)


def _moved(old: DataPlane, new: DataPlane) -> list[Difference[Endpoint]]:
    """The removed and added endpoints of each network."""
    pairs = zip(old.networks, new.networks, strict=True)
    return [differing(then.endpoints, now.endpoints) for then, now in pairs]


def _with_only(
    plane: DataPlane, node_ids: Sequence[NodeID], endpoints: Sequence[Iterable[Endpoint]]
) -> DataPlane:
    """The plane with these nodes and their own endpoints, and in each network these tasks."""
    networks = []
    for network, some in zip(plane.networks, endpoints, strict=True):
        own = network.node_endpoints(node_ids)
        networks.append(replace(network, endpoints=(*own, *(e for e in some if e.task_id))))
    nodes = tuple(filter(None, map(plane.node, node_ids)))
    return replace(plane, nodes=nodes, networks=tuple(networks), services=())


#: The endpoints of this node's tasks in each network.
TasksHere = Mapping[NetworkID, tuple[Endpoint, ...]]


def tasks_here(known: TasksHere, old: DataPlane, new: DataPlane) -> TasksHere:
    """Those of `new`, given those of `old`; the same object if they are equal."""
    before = {n.id: n.endpoints for n in old.networks} if old.node_id == new.node_id else {}
    found = {}
    for network in new.networks:
        gone, come = (
            [endpoint for endpoint in some if endpoint.task_id and endpoint.node_id == new.node_id]
            for some in differing(before.get(network.id, ()), network.endpoints)
        )
        kept = known[network.id] if network.id in before else ()
        found[network.id] = (
            (*filterfalse(set(gone).__contains__, kept), *come) if gone or come else kept
        )
    return known if found == known else found


def has_same_networks(old: DataPlane, new: DataPlane) -> bool:
    """Whether the networks differ only in their endpoints."""
    return len(old.networks) == len(new.networks) and all(
        then is now or replace(then, endpoints=()) == replace(now, endpoints=())
        for then, now in zip(old.networks, new.networks, strict=True)
    )


def changed_services(old: DataPlane, new: DataPlane) -> tuple[DataPlane, DataPlane]:
    """Both planes with only the services that differ; with all if the networks differ."""
    if not has_same_networks(old, new):
        return old, new
    gone, come = differing(old.services, new.services)
    return replace(old, services=gone), replace(new, services=come)


#: A service and its part in one network.
Membership = tuple[PlaneService, ServiceNetwork]


def changed_memberships(
    old: DataPlane, new: DataPlane
) -> Iterator[tuple[tuple[ServiceID, NetworkID], Membership | None, Membership | None]]:
    """For `changed_services`: each of their networks, and what they were and are in it."""
    gone, come = (
        {
            (service.id, part.network_id): (service, part)
            for service in plane.services
            for part in service.networks
        }
        for plane in changed_services(old, new)
    )
    return ((key, gone.get(key), come.get(key)) for key in gone | come)


class Derived(msgspec.Struct, Generic[K, V], frozen=True):
    """Values derived from the services of a plane, under keys that no two of them should share."""

    plane: DataPlane = DataPlane()
    values: Mapping[K, V] = {}
    #: two services do share a key, so one's removal must not delete it
    has_clash: bool = False

    def following(
        self,
        plane: DataPlane,
        sources: Callable[[DataPlane], Iterable[tuple[K, T]]],
        derive: Callable[[K, T, V | None], V],
    ) -> "Derived[K, V]":
        """The same for a later plane.  `derive` gets each changed source and its last value."""
        old, new = (self.plane, plane) if self.has_clash else changed_services(self.plane, plane)
        gone = dict(sources(old))
        come = list(sources(new))
        values = edited(
            self.values, gone, {key: derive(key, item, self.values.get(key)) for key, item in come}
        )
        return Derived(plane, values, len(values) != len(self.values) - len(gone) + len(come))
