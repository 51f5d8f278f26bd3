"""A core that leaves backends out of the leader's data plane, at a cost that follows the changes.

The endpoints of these backends stay, so a node that turns out to be alive is reachable at once.
"""

import enum
from bisect import bisect_left
from collections.abc import Callable, Collection, Iterable, Mapping
from operator import attrgetter

from msgspec.structs import replace

from swarmd.model.ids import NetworkID, NodeID, ServiceID, TaskID
from swarmd.model.networking.dataplane import Backend, DataPlane, PlaneService, ServiceNetwork
from swarmd.model.networking.dataplane_diff import changed_memberships, differing

_ID = attrgetter("id")
_TASK_ID = attrgetter("task_id")
#: An estimate of how many backends can be read in the time of a search for one.
_SEARCH_COST = 50
_Where = tuple[ServiceID, NetworkID]


class Fault(enum.Enum):
    """Why a backend should get no connections."""

    GONE = enum.auto()
    #: gossip reports its node dead, which may be only the daemon: it stays if all others are too
    SILENT = enum.auto()
    #: it stays if the service has no better one in that network
    UNREACHED = enum.auto()


class FilteredPlane:
    """The leader's newest plane, and the faults of its backends."""

    def __init__(self, fault_of: Callable[[NetworkID, Backend], Fault | None]) -> None:
        self._fault_of = fault_of
        self._told = DataPlane()
        self._services: dict[ServiceID, PlaneService] = {}
        self._backends: dict[TaskID, dict[_Where, Backend]] = {}
        self._tasks_on: dict[NodeID, dict[TaskID, None]] = {}
        self._faults: dict[_Where, dict[Backend, Fault]] = {}
        #: the services that lack backends, and the ids of those that must be sifted again
        self._filtered: dict[ServiceID, PlaneService] = {}
        self._due: set[ServiceID] = set()

    def take(self, plane: DataPlane) -> None:
        """Store the leader's newest plane, and judge its new backends."""
        gone, come = differing(self._told.services, plane.services)
        for service in gone:
            del self._services[service.id]
        self._services.update((service.id, service) for service in come)
        for where, old, new in changed_memberships(self._told, plane):
            self._due.add(where[0])
            self._move(
                where, *differing(old[1].backends if old else (), new[1].backends if new else ())
            )
        self._told = plane

    def judge(self, task_ids: Iterable[TaskID] | None = None) -> None:
        """Ask again for the faults of these tasks, or of all."""
        affected = self._backends if task_ids is None else task_ids
        for task_id in affected:
            for where, backend in self._backends.get(task_id, {}).items():
                self._note(where, backend, self._fault_of(where[1], backend))

    def judge_nodes(self, node_ids: Iterable[NodeID]) -> None:
        """The same for the tasks of these nodes."""
        for node_id in node_ids:
            self.judge(self._tasks_on.get(node_id, ()))

    def plane(self) -> DataPlane:
        """The plane without faulty backends.  Unchanged parts keep their identity."""
        for service_id in self._due:
            self._filtered.pop(service_id, None)
            told = self._services.get(service_id)
            if told and any((service_id, n.network_id) in self._faults for n in told.networks):
                parts = (
                    _filtered(n, self._faults.get((service_id, n.network_id), {}))
                    for n in told.networks
                )
                self._filtered[service_id] = replace(told, networks=tuple(parts))
        self._due = set()
        if not self._filtered:
            return self._told
        services = self._told.services
        return replace(
            self._told, services=tuple(map(self._filtered.get, map(_ID, services), services))
        )

    def _move(self, where: _Where, gone: Iterable[Backend], come: Iterable[Backend]) -> None:
        for backend in gone:
            self._note(where, backend, None)
            del self._backends[backend.task_id][where]
            if not self._backends[backend.task_id]:
                del self._backends[backend.task_id]
                tasks = self._tasks_on.get(backend.node_id, {})
                tasks.pop(backend.task_id, None)
                if not tasks:
                    self._tasks_on.pop(backend.node_id, None)
        for backend in come:
            self._backends.setdefault(backend.task_id, {})[where] = backend
            self._tasks_on.setdefault(backend.node_id, {})[backend.task_id] = None
            self._note(where, backend, self._fault_of(where[1], backend))

    def _note(self, where: _Where, backend: Backend, fault: Fault | None) -> None:
        faults = self._faults.get(where)
        if fault is (faults.get(backend) if faults else None):
            return
        self._due.add(where[0])
        if fault:
            self._faults.setdefault(where, {})[backend] = fault
        elif faults:
            del faults[backend]
            if not faults:
                del self._faults[where]


def _filtered(part: ServiceNetwork, faults: Mapping[Backend, Fault]) -> ServiceNetwork:
    """The part with only its best backends.  Those that may still run keep their own names."""
    tolerable = (Fault.UNREACHED,) if part.has_lease else (Fault.UNREACHED, Fault.SILENT)
    kept = None
    if len(faults) == len(part.backends):
        kept = next((fault for fault in tolerable if fault in faults.values()), None)
    unwanted = [backend for backend, fault in faults.items() if fault is not kept]
    avoided = [backend for backend in unwanted if faults[backend] in tolerable]
    part = _without(part, unwanted)
    return replace(part, avoided=tuple(sorted(avoided, key=_TASK_ID))) if avoided else part


def _without(part: ServiceNetwork, unwanted: Collection[Backend]) -> ServiceNetwork:
    if not unwanted:
        return part
    if len(unwanted) * _SEARCH_COST > len(part.backends):
        ids = set(map(_TASK_ID, unwanted))
        return replace(part, backends=tuple(b for b in part.backends if b.task_id not in ids))
    backends = list(part.backends)
    for backend in unwanted:
        del backends[backends.index(backend, bisect_left(backends, backend.task_id, key=_TASK_ID))]
    return replace(part, backends=tuple(backends))
