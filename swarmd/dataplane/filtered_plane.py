"""Keeps a copy of the leader's network configuration without its faulty backends.

That configuration is called the *plane* (`DataPlane`).  This module does no I/O, and the cost of an
update is proportional to the change, not to the size of the plane.  The endpoints of the omitted
backends stay, so a node that turns out to be alive is reachable at once.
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
#: A search for one backend takes about as long as reading this many backends in a row.
_SEARCH_COST = 50
#: Identifies a service in one of its networks.
_MembershipKey = tuple[ServiceID, NetworkID]


class Fault(enum.Enum):
    """Why a backend should get no connections."""

    #: Its task no longer serves.  Such a backend is always left out.
    GONE = enum.auto()
    #: Gossip reports its node dead, though only the daemon may have died.  The backend stays if all
    #: the others are silent too.
    SILENT = enum.auto()
    #: The backend may be unreachable.  It stays if the service has no better one in that network.
    UNREACHED = enum.auto()


class FilteredPlane:
    """The leader's newest plane, and the faults of its backends."""

    def __init__(self, fault_of: Callable[[NetworkID, Backend], Fault | None]) -> None:
        self._fault_of = fault_of
        self._leader_plane = DataPlane()
        self._services: dict[ServiceID, PlaneService] = {}
        self._backends: dict[TaskID, dict[_MembershipKey, Backend]] = {}
        self._tasks_by_node: dict[NodeID, dict[TaskID, None]] = {}
        self._faults: dict[_MembershipKey, dict[Backend, Fault]] = {}
        #: The services that have faulty backends, with those backends left out.
        self._filtered: dict[ServiceID, PlaneService] = {}
        #: The services that must be filtered again.
        self._stale_services: set[ServiceID] = set()

    def take(self, plane: DataPlane) -> None:
        """Store the leader's newest plane, and determine the faults of its new backends."""
        removed, added = differing(self._leader_plane.services, plane.services)
        for service in removed:
            del self._services[service.id]
        self._services.update((service.id, service) for service in added)
        for key, old, new in changed_memberships(self._leader_plane, plane):
            service_id, _ = key
            self._stale_services.add(service_id)
            old_backends = old[1].backends if old else ()
            new_backends = new[1].backends if new else ()
            self._update_backends(key, *differing(old_backends, new_backends))
        self._leader_plane = plane

    def judge(self, task_ids: Iterable[TaskID] | None = None) -> None:
        """Determine the faults of these tasks again, or of all tasks if `task_ids` is None."""
        affected = self._backends if task_ids is None else task_ids
        for task_id in affected:
            for key, backend in self._backends.get(task_id, {}).items():
                _, network_id = key
                self._set_fault(key, backend, self._fault_of(network_id, backend))

    def judge_nodes(self, node_ids: Iterable[NodeID]) -> None:
        """Determine the faults of these nodes' tasks again."""
        for node_id in node_ids:
            self.judge(self._tasks_by_node.get(node_id, ()))

    def plane(self) -> DataPlane:
        """Return the plane without faulty backends.  Unchanged parts keep their identity."""
        for service_id in self._stale_services:
            self._filtered.pop(service_id, None)
            service = self._services.get(service_id)
            if service and any(
                (service_id, part.network_id) in self._faults for part in service.networks
            ):
                parts = (
                    _keep_best_backends(part, self._faults.get((service_id, part.network_id), {}))
                    for part in service.networks
                )
                self._filtered[service_id] = replace(service, networks=tuple(parts))
        self._stale_services = set()
        if not self._filtered:
            return self._leader_plane
        services = self._leader_plane.services
        # Each service is replaced by its filtered version, if it has one.
        return replace(
            self._leader_plane,
            services=tuple(map(self._filtered.get, map(_ID, services), services, strict=True)),
        )

    def _update_backends(
        self, key: _MembershipKey, removed: Iterable[Backend], added: Iterable[Backend]
    ) -> None:
        _, network_id = key
        for backend in removed:
            self._set_fault(key, backend, None)
            del self._backends[backend.task_id][key]
            if not self._backends[backend.task_id]:
                del self._backends[backend.task_id]
                tasks = self._tasks_by_node.get(backend.node_id, {})
                tasks.pop(backend.task_id, None)
                if not tasks:
                    self._tasks_by_node.pop(backend.node_id, None)
        for backend in added:
            self._backends.setdefault(backend.task_id, {})[key] = backend
            self._tasks_by_node.setdefault(backend.node_id, {})[backend.task_id] = None
            self._set_fault(key, backend, self._fault_of(network_id, backend))

    def _set_fault(self, key: _MembershipKey, backend: Backend, fault: Fault | None) -> None:
        faults = self._faults.get(key)
        old_fault = faults.get(backend) if faults else None
        if fault is old_fault:
            return
        service_id, _ = key
        self._stale_services.add(service_id)
        if fault:
            self._faults.setdefault(key, {})[backend] = fault
        elif faults:
            del faults[backend]
            if not faults:
                del self._faults[key]


def _keep_best_backends(part: ServiceNetwork, faults: Mapping[Backend, Fault]) -> ServiceNetwork:
    """Return `part`, a service in one of its networks, with only its least faulty backends.

    Omitted backends that may still run are listed as `avoided`, so their own names still resolve.
    """
    # With `has_lease`, the task on a silent node may already have been replaced on another node.
    tolerable = (Fault.UNREACHED,) if part.has_lease else (Fault.UNREACHED, Fault.SILENT)
    kept_fault = None
    # If every backend is faulty, those with the mildest tolerable fault stay.
    if len(faults) == len(part.backends):
        kept_fault = next((fault for fault in tolerable if fault in faults.values()), None)
    unwanted = [backend for backend, fault in faults.items() if fault is not kept_fault]
    avoided = [backend for backend in unwanted if faults[backend] in tolerable]
    part = _remove_backends(part, unwanted)
    return replace(part, avoided=tuple(sorted(avoided, key=_TASK_ID))) if avoided else part


def _remove_backends(part: ServiceNetwork, unwanted: Collection[Backend]) -> ServiceNetwork:
    if not unwanted:
        return part
    if len(unwanted) * _SEARCH_COST > len(part.backends):
        ids = set(map(_TASK_ID, unwanted))
        return replace(part, backends=tuple(b for b in part.backends if b.task_id not in ids))
    backends = list(part.backends)
    for backend in unwanted:
        # The backends are sorted by task id.
        start = bisect_left(backends, backend.task_id, key=_TASK_ID)
        del backends[backends.index(backend, start)]
    return replace(part, backends=tuple(backends))
