"""Tracks which services the leader must process, and when.

The control loop works in *rounds*, and takes each round's services from this queue, which does no
I/O.  A change in the store marks the services that it may affect as *dirty*.  The result of a
round, its `Plan`, says when a service must be processed again even if nothing changes.  A service
with unplaced tasks is *waiting*, and is *released* (marked dirty again) when any node changes or
any task ends.  But if it is *blocked* (`Plan.blocked`), only a change of what the nodes are releases
it, and `Dependents` watches the services that it depends on.  A new leader marks everything dirty
and works through it in several rounds.
"""

import copy
import heapq
from collections.abc import Iterable, Sequence
from typing import assert_never

from swarmd.dispatcher.control.dependents import Dependents
from swarmd.dispatcher.control.inputs import (
    has_new_traits,
    has_other_rules,
    is_judged_anew,
)
from swarmd.dispatcher.control.pace import MOST_TASKS
from swarmd.dispatcher.control.passes import DirtySet, Plan
from swarmd.dispatcher.scheduler.filters import priority_of
from swarmd.dispatcher.scheduler.holders import list_sources
from swarmd.model.cluster import Cluster
from swarmd.model.ids import ServiceID
from swarmd.model.node import Node
from swarmd.model.settings import MIN_RUNNING, REBALANCE, home_label, home_service
from swarmd.model.spec import ServiceSpec
from swarmd.model.task import TaskState
from swarmd.ports import Timestamp
from swarmd.store.apply import Touched
from swarmd.store.entry import Kind
from swarmd.store.rows import ROW_OF
from swarmd.store.view import View

#: The limit on a round's services multiplied by the swarm's nodes, because placing a task may
#: examine every node.
LOOK_NODES = 50_000
#: If more nodes get other labels at once, it is cheaper to place all blocked services again.
_MOST_RELABELLED = 16

#: Observed states that no pass distinguishes, so reports of them make nothing dirty.
_IGNORED_STATES = (TaskState.ACCEPTED, TaskState.PREPARING, TaskState.READY, TaskState.STARTING)


class _Sleepers:
    """Services that are left alone until they are released together."""

    def __init__(self) -> None:
        self.ids: set[ServiceID] = set()
        #: whether they were released while a round was under way.  That round may not have seen the
        #: change, so the services that it adds are released too
        self.was_released = False


class WorkQueue:
    """Tracks which services the leader has to process, and when."""

    def __init__(self) -> None:
        #: the services to process, in the order in which they became dirty
        self._dirty: dict[ServiceID, None] = {}
        #: (when, service); entries that `_wakes` no longer has are stale
        self._wake_heap: list[tuple[Timestamp, ServiceID]] = []
        self._wakes: dict[ServiceID, Timestamp] = {}
        #: the waiting services that are not blocked
        self._waiting = _Sleepers()
        self._blocked = _Sleepers()
        #: services with a priority that are waiting, or in the current round
        self._preemptors: set[ServiceID] = set()
        self._dependents = Dependents()
        #: the services to process whenever any node changes, such as global ones.  Each service
        #: that changes is added, and the next change of a node drops it if it does not belong here
        self._node_watchers: set[ServiceID] = set()
        #: whether `_node_watchers` has been computed since `everything` was last called
        self._knows_watchers = False
        #: whether nodes or networks changed, so that a round is due even if no service is dirty
        self._has_node_work = False
        #: the cluster's record at its last change
        self._cluster: Cluster | None = None
        #: the work of the round that is under way
        self._taken: DirtySet | None = None

    def fork(self) -> WorkQueue:
        """Return a copy for a forecast, which then need not examine the services that are at rest.

        A forecast hears from all nodes, and measures no usage.  So all that waits for either, or
        for some time, is dirty in the copy.
        """
        other = copy.deepcopy(self)
        other._mark_unsettled()  # noqa: SLF001 - of the same class
        return other

    def _mark_unsettled(self) -> None:
        if self._taken is not None:
            self.failed(self._taken)
        self._release(self._waiting)
        self._dirty.update(dict.fromkeys(sorted(self._wakes)))

    def everything(self, view: View) -> None:
        """Mark every service dirty: after an election, or after a snapshot was installed."""
        ids = dict.fromkeys((*view.services(), *view.services_with_tasks()))
        self._dirty.update(ids)
        self._has_node_work = True
        self._knows_watchers = False
        self._cluster = view.cluster

    def touched(self, view: View, touched: Sequence[Touched]) -> None:
        """Mark as dirty everything that a batch of entries affects."""
        self._mark_cluster_wide(view, touched)
        self._mark_preemptors(view, touched)
        changed = (
            change.service_id for change in touched if change.kind in (Kind.SERVICE, Kind.TASK)
        )
        self._dirty.update(self._dependents.take(view, changed))
        for change in touched:
            match change.kind:
                case Kind.SERVICE | Kind.SPEC:
                    self._dirty[change.service_id] = None
                    self._node_watchers.add(change.service_id)
                    self._mark_sharers(view, change.service_id)
                case Kind.TASK:
                    self._on_task_change(view, change)
                case Kind.NODE:
                    self._on_node_change(view, change)
                case Kind.VOLUME | Kind.SLOT_VOLUMES | Kind.BINDING:
                    self._on_volume_change(view, change)
                case Kind.SECRET | Kind.CONFIG:
                    self._mark_payload_users(view, change)
                case Kind.OPERATION:
                    self._on_operation_change(view, change)
                case Kind.CONTAINER | Kind.LOSS | Kind.MIRROR:
                    self._release_if_wait_ends(view, change)
                case (
                    Kind.CLUSTER
                    | Kind.FAILOVER
                    | Kind.NETWORK
                    | Kind.STACK
                    | Kind.STACK_OBJECT
                    | Kind.PLAN
                    | Kind.EXPIRY
                    | Kind.HANDOVER
                    | Kind.CERTIFICATE
                    | Kind.LOGIN
                    | Kind.RECEIVER
                ):
                    pass  # these affect no particular service: see `_mark_cluster_wide`
                case _:
                    assert_never(change.kind)

    def _mark_cluster_wide(self, view: View, touched: Sequence[Touched]) -> None:
        """Handle changes that affect many services, once per batch: it may touch every node."""
        kinds = {change.kind for change in touched}
        if Kind.CLUSTER in kinds:
            self._on_cluster_change(view)
        if Kind.SERVICE in kinds and view.cluster is not None and view.cluster.quotas:
            self._release(self._waiting)  # a service may have freed quota, though no task ends
        if Kind.SERVICE in kinds and any(
            network.spec.is_encrypted for network in view.networks().values()
        ):
            self._release(self._waiting)  # it may have freed the port of encrypted networks
        if Kind.NODE in kinds:
            self._mark_blocked(view, [change for change in touched if change.kind is Kind.NODE])
            candidates = self._node_watchers if self._knows_watchers else view.services()
            self._node_watchers = {
                service_id for service_id in candidates if _watches_nodes(view, service_id)
            }
            self._knows_watchers = True
            self._dirty.update(dict.fromkeys(sorted(self._node_watchers)))
        if Kind.NODE in kinds or Kind.NETWORK in kinds:
            self._has_node_work = True
            self._release(self._waiting)

    def _on_cluster_change(self, view: View) -> None:
        old = self._cluster
        new = view.cluster
        if old is None or new is None or has_other_rules(old, new):
            self.everything(view)
            self._release(self._waiting)
            return
        self._cluster = new
        if old.spec.orchestration != new.spec.orchestration:  # the length of the tasks' history
            for service_id, tasks in view.services_with_tasks().items():
                if any(task.is_terminal or not task.is_wanted for task in tasks.values()):
                    self._dirty[service_id] = None

    def _mark_blocked(self, view: View, node_changes: Sequence[Touched]) -> None:
        """Mark the services dirty that wait for other nodes, or whose dependencies may."""
        relabelled: list[tuple[Node, Node]] = []
        for change in node_changes:
            old = change.former_node
            new = view.node(change.id)
            is_other_node = old is None or new is None or has_new_traits(old, new)
            if is_other_node or len(relabelled) == _MOST_RELABELLED:
                self._dirty.update(self._dependents.take_all())
                self._release(self._blocked)
                return
            if old and new and old.spec.labels != new.spec.labels:
                relabelled.append((old, new))
        if not relabelled:
            return
        self._dirty.update(self._dependents.take_all())
        self._blocked.was_released = True
        for service_id in sorted(self._blocked.ids):
            specs = (stored.spec for stored in view.specs_of(service_id).values())
            if any(is_judged_anew(spec, old, new) for spec in specs for old, new in relabelled):
                self._dirty[service_id] = None

    def _mark_preemptors(self, view: View, touched: Sequence[Touched]) -> None:
        if self._preemptors and any(_affects_preemption(view, change) for change in touched):
            self._dirty.update(dict.fromkeys(sorted(self._preemptors)))
            if any(change.kind is Kind.SERVICE for change in touched):
                # If a priority has changed, room may no longer be held for that service.
                self._release(self._waiting)

    def _mark_payload_users(self, view: View, change: Touched) -> None:
        """Mark the services dirty that use any revision of the changed secret or config."""
        payload = ROW_OF[change.kind].find(view, change.id)
        if payload:
            for revision in view.revisions(payload):
                self._dirty.update(
                    dict.fromkeys(service_id for service_id, _ in view.users(revision))
                )

    def _on_node_change(self, view: View, change: Touched) -> None:
        """Mark the services dirty that have a task or a home on the changed node.

        A node is the *home* of the replicas whose data it has.  If the only change is that it
        became the home of more replicas, a task on it is affected only if it has a constraint on
        node labels.
        """
        for task in view.tasks_on(change.id).values():
            if not change.new_homes or _has_label_constraints(view.spec_of(task)):
                self._dirty[task.service_id] = None
        if node := view.node(change.id):
            self._mark_homes(view, change.new_homes or node.homes)
            if not change.new_homes:  # other constraints may now allow the node
                self._mark_mounters(view, (record.name for record in view.volumes_on(node.id)))
                self._mark_mounters(
                    view, node.description.remote_volumes if node.description else ()
                )

    def _mark_sharers(self, view: View, service_id: ServiceID) -> None:
        """Mark the services dirty whose binding may depend on this one's spec, or its removal."""
        if not (view.bindings() or view.volumes()):
            return
        for stored in view.specs_of(service_id).values():
            if stored.spec.mounts or stored.spec.name in view.bindings():
                self._mark_homes(view, [home_label(stored.spec.name, 1)])
                self._mark_mounters(view, list_sources(stored.spec))

    def _mark_mounters(self, view: View, sources: Iterable[str]) -> None:
        """Mark the services dirty that may share a home for these volumes or folders."""
        for source in sorted(sources):
            if view.volumes_named(source) or view.folder_writers(source):
                for service in view.mounters(source):
                    self._dirty[service.id] = None
                    if binding := view.binding_of(service):
                        self._mark_homes(view, [home_label(binding.owner or binding.id, 1)])

    def _on_volume_change(self, view: View, change: Touched) -> None:
        if change.kind is Kind.SLOT_VOLUMES:
            self._mark_homes(view, [change.id])
            return
        if change.kind is Kind.BINDING:
            self._mark_homes(view, [home_label(change.id, 1)])
            if binding := view.bindings().get(change.id):
                self._mark_homes(view, [home_label(binding.owner or binding.id, 1)])
                self._mark_mounters(view, binding.folders)
            return
        self._release(self._waiting)
        if record := view.volumes().get(change.id):
            self._mark_homes(view, record.homes)
            self._mark_mounters(view, [record.name])
        for node_id in change.copy_nodes:
            for task in view.tasks_on(node_id).values():
                if any(copy.stamp.id == change.id for copy in task.copies):
                    self._dirty[task.service_id] = None

    def _release_if_wait_ends(self, view: View, change: Touched) -> None:
        if _may_end_wait(view, change):
            self._release(self._waiting)

    def _on_operation_change(self, view: View, change: Touched) -> None:
        """Release the tasks that wait, and examine those that have run on for a drain's move."""
        self._release(self._waiting)
        move = view.operations().get(change.id)
        if move and move.is_for_drain and not move.is_under_way:
            self._mark_homes(view, [home_label(move.service, move.slot)])

    def _mark_homes(self, view: View, labels: Iterable[str]) -> None:
        """Mark the services dirty whose slots have these home labels, even without a task."""
        for name in filter(None, map(home_service, labels)):
            for service in filter(None, (view.service_named(name), *view.sharers(name))):
                self._dirty[service.id] = None

    def _on_task_change(self, view: View, change: Touched) -> None:
        task = view.task(change.id)
        if change.is_status and task is not None and task.state in _IGNORED_STATES:
            return
        self._dirty[change.service_id] = None
        if task is None or task.is_terminal:
            self._release(self._waiting)

    def release_waiting(self) -> None:
        """Mark all waiting services dirty, also the blocked ones."""
        self._release(self._waiting)
        self._release(self._blocked)

    def _release(self, sleepers: _Sleepers) -> None:
        """Mark these services dirty, including those that the round under way will add."""
        sleepers.was_released = True
        self._dirty.update(dict.fromkeys(sorted(sleepers.ids)))
        sleepers.ids.clear()

    # ---- rounds

    def is_due(self, now: Timestamp) -> bool:
        """Return whether there is work for a round now."""
        self._mark_due(now)
        return bool(self._dirty) or self._has_node_work

    def take(self, view: View, now: Timestamp, limit: int = MOST_TASKS) -> DirtySet:
        """Take the work for the next round: oldest first, up to `limit` tasks, or one service."""
        self._mark_due(now)
        has_nodes = self._has_node_work
        self._has_node_work = False
        self._waiting.was_released = self._blocked.was_released = False
        batch: list[ServiceID] = []
        size = 0
        max_services = LOOK_NODES // max(1, len(view.nodes()))
        for service_id in self._dirty:
            work = _estimate_work(view, service_id)
            if batch and (size + work > limit or len(batch) >= max_services):
                break
            size += work
            batch.append(service_id)
        for service_id in batch:
            del self._dirty[service_id]
            self._wakes.pop(service_id, None)
            self._waiting.ids.discard(service_id)
            self._blocked.ids.discard(service_id)
            self._dependents.subscribe(view, service_id)
        self._preemptors.update(service_id for service_id in batch if priority_of(view, service_id))
        self._taken = DirtySet(services=tuple(batch), has_nodes=has_nodes, task_count=size)
        return self._taken

    def planned(self, plan: Plan) -> None:
        """Record the remaining work and the wake-up times of a committed plan."""
        self._taken = None
        self._dirty.update(dict.fromkeys(sorted(plan.unfinished)))
        for sleepers, ids in (
            (self._waiting, plan.waiting - plan.blocked),
            (self._blocked, plan.blocked),
        ):
            if sleepers.was_released:
                self._dirty.update(dict.fromkeys(sorted(ids)))
            else:
                sleepers.ids |= ids
        self._preemptors = {
            service_id
            for service_id in self._preemptors
            if service_id in self._waiting.ids or service_id in self._dirty
        }
        for service_id, at in plan.wakes.items():
            self._wakes[service_id] = at
            heapq.heappush(self._wake_heap, (at, service_id))

    def failed(self, dirty_set: DirtySet) -> None:
        """Mark the dirty set dirty again, because its round was not committed."""
        self._taken = None
        self._dirty.update(dict.fromkeys(dirty_set.services))
        self._has_node_work = self._has_node_work or dirty_set.has_nodes

    def next_wake(self) -> Timestamp | None:
        """Return when the next round is due if nothing changes."""
        while self._wake_heap:
            at, service_id = self._wake_heap[0]
            if self._wakes.get(service_id) == at:
                return at
            heapq.heappop(self._wake_heap)  # the entry is stale
        return None

    def _mark_due(self, now: Timestamp) -> None:
        while (at := self.next_wake()) is not None and at <= now:
            _, service_id = heapq.heappop(self._wake_heap)
            del self._wakes[service_id]
            self._dirty[service_id] = None


def _may_end_wait(view: View, change: Touched) -> bool:
    """Return whether the change may end a task's wait.

    A task may wait for the addresses of a standalone container, or for a user to choose between
    two copies of its data.
    """
    if change.kind is Kind.MIRROR and (mirror := view.mirrors().get(change.id)):
        return mirror.copy is None
    return change.is_deleted or change.kind is not Kind.CONTAINER


def _watches_nodes(view: View, service_id: ServiceID) -> bool:
    service = view.service(service_id)
    spec = view.spec(service) if service else None
    return spec is not None and (spec.mode.kind.is_per_node or REBALANCE in spec.labels)


def _has_label_constraints(spec: ServiceSpec) -> bool:
    return any("node.labels." in constraint.lower() for constraint in spec.constraints)


def _affects_preemption(view: View, change: Touched) -> bool:
    """Return whether the change may alter a priority, the room on a node, or a budget."""
    if not change.is_status or change.kind is not Kind.TASK:
        return change.kind in (Kind.SERVICE, Kind.TASK, Kind.NODE)
    task = view.task(change.id)
    service = view.service(change.service_id)
    return bool(task and task.is_running and service and MIN_RUNNING in view.spec(service).labels)


def _estimate_work(view: View, service_id: ServiceID) -> int:
    """Return how many tasks processing the service involves, including those yet to be made."""
    service = view.service(service_id)
    task_count = len(view.tasks_of(service_id))
    if service is None:
        return 1 + task_count
    slots = view.scaled_spec(service).slots
    return 1 + max(task_count, len(view.nodes()) if slots is None else slots)
