"""Stops tasks of lower priority to make room for tasks that fit on no node.

A task that is stopped for this purpose is a *victim*.  It keeps its reservations until it has
ended.  Meanwhile the pending task is a *nominee* of the node, and other services may not take the
room that it needs.  Nominees are computed anew in each round of the control loop, with stopping
tasks counted as gone.  So nothing is stopped twice, and an outdated nomination ends.
"""

import heapq
import math
from collections import Counter, defaultdict
from collections.abc import Iterator, Sequence

import msgspec

from swarmd.dispatcher.control.reasons import because
from swarmd.dispatcher.control.restart import is_last, replacement
from swarmd.dispatcher.control.slots import key_of, roster, running_count
from swarmd.dispatcher.scheduler.filters import (
    Filter,
    Needs,
    candidate_among,
    first_no,
    own_counts,
    pipeline,
    priority_of,
    with_task,
)
from swarmd.dispatcher.scheduler.quota import waiting_for_room
from swarmd.dispatcher.scheduler.readiness import unmet
from swarmd.dispatcher.scheduler.stateful import held_back, homes, is_placed_by_slot
from swarmd.dispatcher.scheduler.topology import neighbour_names
from swarmd.model.containers.container_options import options_of
from swarmd.model.ids import NodeID, ServiceID
from swarmd.model.node import Node
from swarmd.model.reason import Cause, Reason
from swarmd.model.scheduling.dependencies import awaited_names
from swarmd.model.service import Service
from swarmd.model.settings import min_running
from swarmd.model.task import Task, TaskState
from swarmd.ports import Timestamp
from swarmd.store.entry import Change, PatchTask, PutNode, PutTask
from swarmd.store.view import View

#: The maximum number of one service's tasks for which room is made at a time.
MOST_NOMINEES = 64

#: The cost of a node: its victims' highest priority, their number, and the number of the service's
#: own tasks there.  The node with the lowest cost wins.
_Cost = tuple[int, int, int]


def preempt(view: View, service: Service, now: Timestamp) -> list[Change]:
    """Make and hold room for the service's tasks that `place` has left pending."""
    if not priority_of(view, service.id):
        return []
    groups: dict[tuple[int, int, NodeID], list[Task]] = {}
    for task in _list_unschedulable(view, service):
        bound_slot = task.slot if is_placed_by_slot(view, task) else 0
        groups.setdefault((bound_slot, task.spec_version, task.node_id), []).append(task)
    search = _VictimSearch(view, service, now)
    for group in groups.values():
        search.nominate(group)
    return list(search.changes())


def _list_unschedulable(view: View, service: Service) -> list[Task]:
    """Return the pending tasks that wait for nothing but a node."""
    pending = []
    for slot in roster(view, service).slots.values():
        for task in slot.wanted:
            if task.state is TaskState.PENDING and task.status.err:
                spec = view.spec_of(task)
                if Needs.of(spec) and not options_of(spec).shared:
                    pending.append(task)
    if not pending or unmet(view, service, min(task.created_at for task in pending)):
        return []
    waiting_for_slot = held_back(view, service, pending)
    pending = [task for task in pending if task.id not in waiting_for_slot]
    waiting_for_quota = waiting_for_room(view, service, pending)
    return [task for task in pending if task.id not in waiting_for_quota]


def _holds_data(view: View, task: Task) -> bool:
    """Return whether the task has a writable bind mount or, by its node's report, a volume."""
    status = task.status.container
    container = view.spec_of(task).task_template.container_spec
    mounts = container.mounts if container else ()
    has_bind = any(mount.type == "bind" and not mount.read_only for mount in mounts)
    return has_bind or bool(status and status.has_volumes)


class _VictimSearch:
    """Chooses nodes and victims for one service in one round."""

    def __init__(self, view: View, service: Service, now: Timestamp) -> None:
        self._view = view
        self._service = service
        self._now = now
        self._priority = priority_of(view, service.id)
        self._own_counts = own_counts(view, service.id)
        self._nominees: defaultdict[NodeID, list[Task]] = defaultdict(list)
        self._nominations_left = MOST_NOMINEES
        self._victims: dict[str, Task] = {}
        #: how many more tasks of each other service may be stopped
        self._budgets: dict[ServiceID, float] = {}

    def nominate(self, group: Sequence[Task]) -> None:
        """Find the cheapest node for each of these tasks, which have the same filters."""
        sample = group[0]
        waiting = list(group[: self._nominations_left])
        filters = pipeline(self._view, sample)
        nodes = self._view.nodes()
        ids = [sample.node_id] if sample.node_id else nodes
        # Each node starts with the lowest possible cost, which is corrected when it is examined.
        heap = sorted(((-1, 0, 0), node_id) for node_id in ids if node_id in nodes)
        while heap and waiting:
            known_cost, node_id = heapq.heappop(heap)
            victims = self._find_victims(nodes[node_id], sample, filters)
            if victims is None:
                continue
            cost = self._cost(node_id, victims)
            heapq.heappush(heap, (cost, node_id))
            if cost <= known_cost:  # otherwise another node may be cheaper
                self._record_nomination(nodes[node_id], waiting.pop(0), victims, filters)

    def changes(self) -> Iterator[Change]:
        """Replace the victims, and store the nominees."""
        view = self._view
        own_tasks = self._view.tasks_of(self._service.id)
        for task in self._victims.values():
            yield from because(Reason(Cause.PREEMPTED, self._service.name), self._evict(task))
        for node in view.nodes().values():
            others = (
                task_id
                for task_id in node.nominees
                if task_id not in own_tasks and view.task(task_id)
            )
            nominees = tuple(sorted((*others, *(task.id for task in self._nominees[node.id]))))
            own_before = [task_id for task_id in node.nominees if task_id in own_tasks]
            own_after = [task_id for task_id in nominees if task_id in own_tasks]
            if own_after != own_before:
                changed = msgspec.structs.replace(node, nominees=nominees)
                yield PutNode(record=changed, reason=Reason(Cause.ALLOCATION))

    def _evict(self, task: Task) -> Iterator[Change]:
        yield PatchTask(id=task.id, desired_state=TaskState.SHUTDOWN)
        for put in replacement(self._view, self._view.services()[task.service_id], task, self._now):
            assert isinstance(put, PutTask)
            yield PutTask(
                record=msgspec.structs.replace(put.record, preempted_by=self._service.name)
            )

    def _record_nomination(
        self, node: Node, task: Task, victims: list[Task], filters: list[Filter]
    ) -> None:
        self._nominees[node.id].append(task)
        if not task.node_id:
            self._own_counts[node.id] += 1
        self._nominations_left -= 1
        for victim in victims:
            self._victims[victim.id] = victim
            self._budgets[victim.service_id] -= 1
        for node_filter in filters:
            if node_filter.on_placed:
                node_filter.on_placed(node)

    def _cost(self, node_id: NodeID, victims: list[Task]) -> _Cost:
        highest = max((priority_of(self._view, task.service_id) for task in victims), default=-1)
        return highest, len(victims), self._own_counts[node_id]

    def _find_victims(self, node: Node, sample: Task, filters: list[Filter]) -> list[Task] | None:
        """Return a minimal set of tasks whose eviction makes room on the node, or None."""
        view = self._view
        tasks = view.tasks_on(node.id).values()
        staying_tasks = [
            task
            for task in tasks
            if task.takes_room and task.is_wanted and task.id not in self._victims
        ]

        def fits(without: Sequence[Task]) -> bool:
            evicted_ids = {task.id for task in without}
            candidate = candidate_among(
                view, node, {task.id: task for task in staying_tasks if task.id not in evicted_ids}
            )
            candidate.own = self._own_counts[node.id]
            if sample.node_id:
                candidate.own -= 1  # a preassigned task is already counted on its node
            for nominee in self._nominees[node.id]:
                candidate = with_task(candidate, view.spec_of(nominee))
            return first_no(filters, candidate) is None

        if not fits(staying_tasks):
            return None
        victims: list[Task] = []
        evictable = self._iter_evictable(staying_tasks)
        while not fits(victims):
            if (task := next(evictable, None)) is None:
                return None
            victims.append(task)
        # Spare each victim that the later ones have made unnecessary.
        for task in reversed(victims[:-1]):
            other_victims = [victim for victim in victims if victim is not task]
            if fits(other_victims):
                victims = other_victims
        return victims

    def _iter_evictable(self, tasks: Sequence[Task]) -> Iterator[Task]:
        """Yield tasks that may be evicted together: lowest priority first, then newest."""
        view = self._view
        counts = Counter[ServiceID]()
        partner_ids = {partner.task_id for task in tasks for partner in task.partners}
        for task in sorted(
            tasks,
            key=lambda task: (
                priority_of(view, task.service_id),
                -task.created_at,
                -task.slot,
                task.id,
            ),
        ):
            service = view.service(task.service_id)
            if service is None or task.id in partner_ids:
                continue
            if service.id not in self._budgets:
                self._budgets[service.id] = self._eviction_budget(service)
            has_budget = counts[service.id] < self._budgets[service.id]
            if has_budget and self._is_replaceable(service, task):
                counts[service.id] += 1
                yield task

    def _is_replaceable(self, service: Service, task: Task) -> bool:
        """Return whether the task holds resources, is alone in its slot, and would keep its data."""
        if _holds_data(self._view, task) and not homes(self._view, task):
            return False
        slot = roster(self._view, service).slots.get(key_of(task))
        return (
            bool(Needs.of(self._view.spec_of(task)))
            and (slot is None or len(slot.wanted) == 1)
            and not is_last(self._view, service, task, self._now)
            and (service.job is None or service.job.iteration == task.job_iteration)
        )

    def _eviction_budget(self, other: Service) -> float:
        """Return how many tasks of another service may be stopped."""
        view = self._view
        spec = self._view.spec(self._service)
        is_needed = other.name.lower() in (*awaited_names(spec), *neighbour_names(spec))
        if is_needed or priority_of(view, other.id) >= self._priority:
            return 0
        other_roster = roster(view, other)
        other_spec = view.scaled_spec(other)
        unquiet_slots = [slot for slot in other_roster.slots.values() if slot.wanted]
        wanted_slots = other_roster.quiet_count + len(unquiet_slots)
        replicas = other_spec.replicas if other_spec.mode.replicated else wanted_slots
        minimum = min_running(other_spec.labels, replicas)
        return running_count(other_roster) - minimum if minimum else math.inf
