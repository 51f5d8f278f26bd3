"""What differs between two data planes, found without looking at each task.

A plane shares what did not change with the plane before it, so records are compared by identity.
"""

import operator
from collections import deque
from collections.abc import Iterable, Sequence
from itertools import compress, count
from typing import TypeVar

from msgspec.structs import replace

from swarmd.model.dataplane import DataPlane, Endpoint, PlaneNetwork, PlaneService

T = TypeVar("T")

#: So many records are compared at once.
_STRIDE = 64


def differing(old: Sequence[T], new: Sequence[T]) -> tuple[tuple[T, ...], tuple[T, ...]]:
    """The (removed, added) records.  An equal copy may count as both."""
    if old is new:
        return (), ()
    left: list[T] = []
    right: list[T] = []
    here = there = 0
    while here < len(old) or there < len(new):
        then, now = old[here : here + _STRIDE], new[there : there + _STRIDE]
        if then != now:
            then, now = _in_step(then, now)
            left += then
            right += now
        here, there = here + len(then), there + len(now)
    return _but(left, right), _but(right, left)


def _in_step(then: Sequence[T], now: Sequence[T]) -> tuple[Sequence[T], Sequence[T]]:
    """Both up to the last record that they share, so that what follows is in step again."""
    ends = {id(record): end for end, record in enumerate(now, 1)}
    for end in range(len(then), 0, -1):
        if other := ends.get(id(then[end - 1])):
            return then[:end], now[:other]
    return then, now


def _but(records: Iterable[T], others: Iterable[T]) -> tuple[T, ...]:
    known = set(map(id, others))
    return tuple(record for record in records if id(record) not in known)


_Endpoints = tuple[Endpoint, ...]


_Difference = tuple[_Endpoints, _Endpoints]
#: (old, new, their difference) of the last changes: each of a node's loops asks about the same.
_known: deque[tuple[_Endpoints, _Endpoints, _Difference]] = deque(maxlen=4)


def differing_endpoints(old: _Endpoints, new: _Endpoints) -> _Difference:
    """Like `differing`, but cached."""
    if old is new:
        return (), ()
    for then, now, difference in _known:
        if then is old and now is new:
            return difference
    difference = differing(old, new)
    note_difference(old, new, difference)
    return difference


def note_difference(old: _Endpoints, new: _Endpoints, difference: _Difference) -> None:
    """Spare `differing_endpoints` the comparison, which reads all endpoints."""
    _known.appendleft((old, new, difference))


def moved_tasks(old: PlaneNetwork, new: PlaneNetwork) -> tuple[PlaneNetwork, PlaneNetwork] | None:
    """The network with only the removed, and only the added task endpoints.

    None if anything else differs.
    """
    gone, come = differing_endpoints(old.endpoints, new.endpoints)
    is_alike = replace(old, endpoints=()) == replace(new, endpoints=())
    if not is_alike or not all(endpoint.task_id for endpoint in (*gone, *come)):
        return None
    return replace(old, endpoints=gone), replace(new, endpoints=come)


def is_same_nearby(old: DataPlane, new: DataPlane) -> bool:
    """Whether nothing differs but services, and tasks of other nodes."""
    if len(old.networks) != len(new.networks):
        return False
    if replace(old, networks=(), services=()) != replace(new, networks=(), services=()):
        return False
    return all(
        moved is not None and all(e.node_id != new.node_id for one in moved for e in one.endpoints)
        for moved in map(moved_tasks, old.networks, new.networks)
    )


def with_other_backends(old: DataPlane, new: DataPlane) -> Sequence[PlaneService] | None:
    """The services whose backends may differ; None if services or networks differ in more.

    Endpoints do not count.
    """
    replaced = _replaced_services(old, new)
    return replaced[1] if replaced else None


def still_served(old: DataPlane, new: DataPlane) -> Sequence[PlaneService] | None:
    """Like `with_other_backends`; also None if a service got its first backend or lost its last."""
    replaced = _replaced_services(old, new)
    if replaced is None:
        return None
    then, now = ([bool(n.backends) for s in one for n in s.networks] for one in replaced)
    return replaced[1] if then == now else None


def _replaced_services(
    old: DataPlane, new: DataPlane
) -> tuple[Sequence[PlaneService], Sequence[PlaneService]] | None:
    """The services before and after, if they differ only in their backends."""
    if len(old.services) != len(new.services):
        return None
    places = list(compress(count(), map(operator.is_not, old.services, new.services)))
    gone, come = ([one.services[place] for place in places] for one in (old, new))
    return (gone, come) if _outline(old.networks, gone) == _outline(new.networks, come) else None


def _outline(networks: Iterable[PlaneNetwork], services: Iterable[PlaneService]) -> list[object]:
    """All but endpoints and backends."""
    return [
        *(replace(network, endpoints=()) for network in networks),
        *(
            replace(service, networks=tuple(replace(n, backends=()) for n in service.networks))
            for service in services
        ),
    ]
