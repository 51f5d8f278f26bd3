"""Assigns nodes to pending tasks.

Tasks of one service and spec version form a group and are placed together.  Filters say where they
may go, and the placement preferences divide them among branches of nodes.  Within a branch, nodes
where this service keeps failing come last.  The others are ordered by `ranking`, then by the number
of the service's tasks, then by the number of all tasks.

A task that already has a node, as in a global service, is checked against that node.  A task whose
slot (its replica) has volumes on a node tries that node first.  A task that finds no place stays
PENDING, and its status says why.  The same holds for a task that waits for a dependency, for a
*partner* (a task whose namespaces or volumes it shares), or for room in the quota of its stack.

A slot's *home* is the node to which its data pins it.  A *domain* is a set of nodes with the same
value for the key of a GROUP_BY constraint, such as a rack.

Source: swarmkit manager/scheduler/scheduler.go.
"""

import heapq
import itertools
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence

import msgspec

from swarmd.dispatcher.control.slots import Cleanliness
from swarmd.dispatcher.scheduler import former_files
from swarmd.dispatcher.scheduler.filters import (
    Candidate,
    Filter,
    Needs,
    candidate,
    explanation,
    first_no,
    own_counts,
    pipeline,
)
from swarmd.dispatcher.scheduler.load import Loads
from swarmd.dispatcher.scheduler.local_volumes import find_volume_node
from swarmd.dispatcher.scheduler.partners import Pairing
from swarmd.dispatcher.scheduler.quota import waiting_for_room
from swarmd.dispatcher.scheduler.ranking import Ranking
from swarmd.dispatcher.scheduler.readiness import Wait, waiting_for, waits
from swarmd.dispatcher.scheduler.resources import claim
from swarmd.dispatcher.scheduler.spread import spread
from swarmd.dispatcher.scheduler.stateful import (
    find_project_homes,
    held_back,
    homes,
    is_placed_by_slot,
)
from swarmd.model.containers.container_options import options_of
from swarmd.model.deployment.project import COMPOSE
from swarmd.model.features import LEVEL_0_7
from swarmd.model.ids import NodeID, TaskID, Version
from swarmd.model.node import Node
from swarmd.model.reason import Cause, Reason
from swarmd.model.scheduling.constraints import spread_keys
from swarmd.model.scheduling.dependencies import dependencies
from swarmd.model.service import Service
from swarmd.model.settings import LEAST_LOAD, PREFER, STRATEGY
from swarmd.model.spec import SECOND, ServiceSpec
from swarmd.model.task import (
    BY_FILES,
    BY_VOLUME,
    COUNTED_NODES,
    Choice,
    Task,
    TaskState,
    TaskStatus,
)
from swarmd.model.usage import Usage
from swarmd.ports import Timestamp
from swarmd.store.entry import Change, PatchTask, PutTask, level_of
from swarmd.store.saves import find_awaited_save
from swarmd.store.tables import Tables
from swarmd.store.view import View

#: A node with this many failures of a service within `FAULTS_WINDOW` ranks last. swarmkit's limit
#: is five, counted in the leader's memory.  Here the failures are counted in the task history,
#: which by default keeps only four ended tasks of a slot.
FAULTS_MANY = 4
#: The time within which those failures are counted.
FAULTS_WINDOW = 300 * SECOND

#: The most nodes that one group may check in one round, if topology constraints need several
#: sweeps.
_MAX_SWEPT_NODES = 2000

#: A node's rank: failures, negated weight, load or negated fullness, the service's tasks, and all
#: tasks.  The lowest rank wins.
_Rank = tuple[int, int, float, int, int]
#: A node's rank, its position among the candidates (which breaks ties), and the node.
_HeapEntry = tuple[_Rank, int, Candidate]

_PLACED = "scheduler assigned task to node"
_CONFIRMED = "scheduler confirmed task can run on preassigned node"


class _RoundContext(msgspec.Struct, frozen=True):
    """The time of a round, the nodes' measured usage then, and the tasks found to be blocked."""

    now: Timestamp
    usage: Usage
    blocked: set[TaskID]


def needs_usage(view: View, service: Service) -> bool:
    """Return whether `place` would choose nodes by their measured usage."""
    return view.spec(service).labels.get(STRATEGY) == LEAST_LOAD and any(
        task.is_active and not task.node_id for task in view.tasks_of(service.id).values()
    )


def place(
    view: View, service: Service, now: Timestamp, *, most: int, usage: Usage, blocked: set[TaskID]
) -> Iterator[Change]:
    """Assign nodes to the service's pending tasks, or record why none fits.

    The caller must apply each group's changes to `view` before it asks for more, or two groups get
    the same resources.  At most `most` changes are yielded, and at that limit there may be more to
    do.

    The tasks that are *blocked* are added to `blocked`.  They wait for a service that they depend
    on, or for a node with other properties, so no room that others free can help them.
    """
    context = _RoundContext(now, usage, blocked)
    pending = TaskState.PENDING
    tasks = view.tasks_of(service.id).values()
    waiting = [task for task in tasks if task.status.state is pending and task.is_wanted]
    if not waiting:
        return
    versions = view.specs_of(service.id).values()
    if any(dependencies(stored.spec) or find_awaited_save(view, stored) for stored in versions):
        errors = _dependency_errors(view, service, waiting, context)
        changes = _take_new(view, errors.values(), most)
        yield from changes
        most -= len(changes)
        waiting = [task for task in waiting if task.id not in errors]
    # Each of these checks returns the tasks that must wait, with a message for each.
    checks = ((held_back, Cause.SLOT_WAITS), (waiting_for_room, Cause.QUOTA))
    for find_waiting, cause in checks:
        messages = find_waiting(view, service, waiting)
        patches = [
            _keep_pending(task, messages[task.id], now, cause)
            for task in waiting
            if task.id in messages
        ]
        changes = _take_new(view, patches, most)
        yield from changes
        most -= len(changes)
        waiting = [task for task in waiting if task.id not in messages]
    yield from _place(view, service, waiting, context, most)


def _dependency_errors(
    view: View, service: Service, waiting: Sequence[Task], context: _RoundContext
) -> dict[TaskID, Change]:
    """Return the tasks that their version's dependencies keep waiting, each with its new status."""
    now = context.now
    cleanliness = Cleanliness(view, service)
    since = min(task.created_at for task in waiting)
    waits_by_version: dict[Version, list[Wait]] = {}
    errors = {}
    for task in waiting:
        version = service.spec_version if cleanliness.is_clean(task) else task.spec_version
        stored = view.specs_of(service.id)[version]
        if version not in waits_by_version:
            waits_by_version[version] = waits(view, stored, since)
        if unmet := waits_by_version[version]:
            errors[task.id] = _keep_pending(task, waiting_for(unmet), now, Cause.DEPENDENCY_UNMET)
            if all(wait.service for wait in unmet):
                context.blocked.add(task.id)
        elif task.not_before > now and dependencies(stored.spec):
            # A dependency may fail during the restart delay, so it is checked when that ends.
            errors[task.id] = _keep_pending(task, "", now, Cause.WAIT_OVER)
    return errors


def _place(
    view: View, service: Service, waiting: Sequence[Task], context: _RoundContext, limit: int
) -> Iterator[Change]:
    """Place the tasks that are tied to a node one by one, and then the others in groups."""
    sample_by_version = {task.spec_version: task for task in waiting}
    pairings = {
        version: Pairing(view, sample)
        for version, sample in sample_by_version.items()
        if options_of(view.spec_of(sample)).shared
    }
    # The tasks of a group have the same filters.  The key is the slot, or 0 if the slot has no
    # home or old copies, and the spec version.
    groups: dict[tuple[int, int], list[Task]] = {}
    changes_left = limit
    last_runs = former_files.find_last_runs(view, service)
    for task in sorted(waiting, key=lambda task: (task.slot, task.id)):
        pairing = pairings.get(task.spec_version)
        if not (task.node_id or pairing):
            if changes_left and (
                assignment := _place_with_volumes(view, service, task, context.now)
            ):
                changes_left -= 1
                yield assignment
                continue
            if changes_left and (
                change := _place_with_files(view, service, task, last_runs, context.now)
            ):
                changes = _take_new(view, [change], 1)
                changes_left -= len(changes)
                yield from changes
                continue
            bound_slot = task.slot if is_placed_by_slot(view, task) else 0
            groups.setdefault((bound_slot, task.spec_version), []).append(task)
        elif changes_left:
            if pairing:
                change = _place_with_partners(view, pairing, task, context.now)
            else:
                change = _confirm_node(view, task, context.now)
            changes = _take_new(view, [change], 1)
            changes_left -= len(changes)
            yield from changes
    # Slots with a home go first, so that others do not take their room.
    for group in sorted(groups.values(), key=lambda tasks: not homes(view, tasks[0])):
        if changes_left:
            changes = _take_new(
                view, _GroupPlacer(view, service, group, context).place(changes_left), changes_left
            )
            changes_left -= len(changes)
            yield from changes


class _GroupPlacer:
    """Places one group of tasks that have the same filters.  An instance lives for one call."""

    def __init__(
        self, view: View, service: Service, tasks: Sequence[Task], context: _RoundContext
    ) -> None:
        self._view = view
        self._now = context.now
        self._blocked = context.blocked
        self._tasks = list(tasks)
        self._spec: ServiceSpec = view.spec_of(tasks[0])
        self._filters: list[Filter] = pipeline(view, tasks[0])
        self._on_placed_hooks = [rule.on_placed for rule in self._filters if rule.on_placed]
        self._groupings = [rule.grouping for rule in self._filters if rule.grouping]
        #: for GROUP_BY, a heap of nodes for each domain of each branch; a branch's key is its first
        #: node
        self._queues: dict[NodeID, dict[tuple[str, ...], list[_HeapEntry]]] = {}
        self._ranking = Ranking(view.spec(service).labels)
        has_ranking = any(map(view.spec(service).labels.get, (PREFER, STRATEGY)))
        self._project_homes = set() if has_ranking else find_project_homes(view, service)
        self._needs = Needs.of(self._spec)
        by_load = view.spec(service).labels.get(STRATEGY) == LEAST_LOAD
        self._loads = Loads(context.usage, service.id, self._needs.reserved) if by_load else None
        self._refusals: Counter[int] = Counter()
        self._failures = _failures(view, service, tasks[0], context.now)
        self._own_counts = own_counts(view, service.id)
        self._changes: list[Change] = []
        self._next_index = 0

    def place(self, limit: int) -> list[Change]:
        """Assign nodes to up to `limit` tasks.  If nodes run out, record why on the rest."""
        count = min(limit, len(self._tasks))
        if shortlist := self._shortlist(count + COUNTED_NODES):
            self._fill_eligible(shortlist, count)
            return self._changes
        candidates = list(map(self._candidate, self._view.nodes().values()))
        # A sweep goes over all nodes.  With topology constraints, each placed task changes which
        # nodes are eligible, so the refusals are only complete after a sweep that places nothing.
        max_sweeps = 1 + _MAX_SWEPT_NODES // max(1, len(candidates))
        for _ in range(max_sweeps):
            placed = self._sweep(candidates, count - self._next_index)
            if self._next_index == count:
                break  # tasks that were not tried yet get no error
            if not (placed and self._on_placed_hooks):
                message = self._explain_refusals()
                left = self._tasks[self._next_index :]
                if all(self._filters[position].is_static for position in self._refusals):
                    self._blocked.update(task.id for task in left)
                return [*self._changes, *(_keep_pending(task, message, self._now) for task in left)]
        return self._changes  # these make the service dirty, so the next round continues

    def _candidate(self, node: Node) -> Candidate:
        return candidate(self._view, node, self._needs, own=self._own_counts.get(node.id, 0))

    def _shortlist(self, size: int) -> list[Candidate]:
        """Return the best `size` nodes if they can be found without examining all nodes, else [].

        That is possible if the service has no preferences.  The best nodes are then the eligible
        ones with the fewest tasks, among those where the service neither runs nor keeps failing.
        The group has fewer tasks than `size`, so each of these nodes takes at most one, and the
        result is the same as with all nodes.
        """
        has_no_preferences = not (
            self._ranking or self._loads or self._on_placed_hooks or spread_keys(self._spec)
        )
        nodes_without_service = len(self._view.nodes()) - len(self._own_counts)
        if self._project_homes or not has_no_preferences or nodes_without_service <= size:
            return []
        excluded = {
            *self._own_counts,
            *(node_id for node_id, failures in self._failures.items() if failures >= FAULTS_MANY),
        }
        unused_nodes = (node for node in self._view.nodes_by_tasks() if node.id not in excluded)
        eligible = (
            candidate
            for candidate in map(self._candidate, unused_nodes)
            if first_no(self._filters, candidate) is None
        )
        best = list(itertools.islice(eligible, size))
        return best if len(best) == size else []

    def _sweep(self, candidates: Sequence[Candidate], count: int) -> int:
        """Place up to `count` tasks on the nodes that are eligible now, and return how many."""
        self._refusals.clear()
        eligible = []
        for entry in candidates:
            refusal = first_no(self._filters, entry)
            # GROUP_BY refuses a node only until the other domains catch up, so such a node stays.
            if refusal is None or self._filters[refusal].grouping:
                eligible.append(entry)
            if refusal is not None:
                self._refusals[refusal] += 1
        descriptors = spread_keys(self._spec)
        if not self._groupings:
            return spread(eligible, descriptors, count, self._fill)
        # A task in one branch of the preferences can make the others eligible again.
        self._queues.clear()
        remaining_count = count
        while remaining_count and (
            placed := spread(eligible, descriptors, remaining_count, self._fill_evenly)
        ):
            remaining_count -= placed
        return count - remaining_count

    def _fill(self, candidates: Sequence[Candidate], count: int) -> int:
        """Place up to `count` tasks on the eligible candidates; return how many."""
        eligible = [
            candidate for candidate in candidates if first_no(self._filters, candidate) is None
        ]
        return self._fill_eligible(eligible, count)

    def _fill_eligible(self, candidates: Sequence[Candidate], count: int) -> int:
        """Place tasks one at a time on the best node; nodes that become ineligible drop out."""
        heap = [
            (self._rank(candidate), position, candidate)
            for position, candidate in enumerate(candidates)
        ]
        heapq.heapify(heap)
        placed = 0
        while heap and placed < count:
            _, position, best = heap[0]
            if self._on_placed_hooks and first_no(self._filters, best) is not None:
                heapq.heappop(heap)
                continue
            self._assign(best, self._describe_choice(heap))
            placed += 1
            refusal = first_no(self._filters, best)
            if refusal is None:
                heapq.heapreplace(heap, (self._rank(best), position, best))
            else:
                heapq.heappop(heap)
                self._refusals[refusal] += 1
        return placed

    def _fill_evenly(self, candidates: Sequence[Candidate], count: int) -> int:
        """Place tasks like `_fill`, but for GROUP_BY, checking only each domain's best node."""
        domains = self._queues_of(candidates) if candidates else {}
        heap = sorted(domain_heap[0] for domain_heap in domains.values() if domain_heap)
        # These are the best nodes of domains that must wait until the other domains have caught up.
        ahead: list[_HeapEntry] = []
        placed = 0
        while heap and placed < count:
            _, position, best = heap[0]
            refusal = first_no(self._filters, best)
            if refusal is not None and self._filters[refusal].grouping:
                ahead.append(heapq.heappop(heap))
                continue
            domain_heap = domains[self._domain(best)]
            floors = self._floors()
            heapq.heappop(domain_heap)
            if refusal is None:
                self._assign(best, self._describe_choice(heap))
                heapq.heappush(domain_heap, (self._rank(best), position, best))
                placed += 1
            heapq.heappop(heap)
            if domain_heap:
                heapq.heappush(heap, domain_heap[0])
            while ahead and self._floors() != floors:
                heapq.heappush(heap, ahead.pop())
        return placed

    def _queues_of(self, branch: Sequence[Candidate]) -> dict[tuple[str, ...], list[_HeapEntry]]:
        """Return the branch's candidates as one heap per domain, cached for this sweep."""
        domains = self._queues.setdefault(branch[0].node.id, {})
        if not domains:
            for position, member in enumerate(branch):
                domain_heap = domains.setdefault(self._domain(member), [])
                heapq.heappush(domain_heap, (self._rank(member), position, member))
        return domains

    def _domain(self, candidate: Candidate) -> tuple[str, ...]:
        return tuple(tally.domain(candidate.node) for tally in self._groupings)

    def _floors(self) -> list[int]:
        """Return the task count of the emptiest domain, for each GROUP_BY constraint."""
        return [tally.floor for tally in self._groupings]

    def _rank(self, candidate: Candidate) -> _Rank:
        failures = self._failures.get(candidate.node.id, 0)
        weight = self._ranking.weight(candidate)
        if candidate.node.id in self._project_homes:
            weight += 1
        fullness = self._ranking.fullness(candidate)
        return (
            failures if failures >= FAULTS_MANY else 0,
            -weight,
            self._loads.of(candidate) if self._loads else -fullness,
            candidate.own,
            candidate.usage.active,
        )

    def _describe_choice(self, heap: Sequence[_HeapEntry]) -> Choice:
        """Return the ranks of the best node and the runner-up, which are stored with the task."""
        best_rank, _, _ = heap[0]
        if len(heap) == 1:
            return Choice(candidates=1, rank=_to_stored_rank(best_rank))
        # The second smallest entry of a heap is one of the root's two children.
        runner_up_rank, _, runner_up = min(heap[1:3])
        _, best_weight, best_load, _, _ = best_rank
        _, weight, load, _, _ = runner_up_rank
        setting = ""
        if best_weight != weight:
            setting = COMPOSE if self._project_homes else PREFER
        elif best_load != load:
            setting = LEAST_LOAD if self._loads else STRATEGY
        return Choice(
            candidates=len(heap),
            rank=_to_stored_rank(best_rank),
            runner_up=runner_up.node.id,
            runner_up_rank=_to_stored_rank(runner_up_rank),
            setting=setting,
        )

    def _assign(self, target: Candidate, choice: Choice | None) -> None:
        task = self._tasks[self._next_index].assigned_to(target.node.id, _PLACED, self._now)
        self._next_index += 1
        reserved = self._needs.reserved
        generic = reserved.generic_resources
        claims = claim(generic, target.free_generic) if generic else ()
        task = msgspec.structs.replace(task, generic_resources=claims, choice=choice)
        target.usage = target.usage.plus(task, reserved, 1)
        target.own += 1
        for on_placed in self._on_placed_hooks:
            on_placed(target.node)
        target.host_ports |= self._needs.host_ports
        self._changes.append(PutTask(record=task, reason=Reason(Cause.BEST_NODE)))

    def _explain_refusals(self) -> str:
        reasons = explanation(self._filters, self._refusals)
        return f"no suitable node ({reasons})" if reasons else "no suitable node"


def _to_stored_rank(rank: _Rank) -> tuple[int, int, int]:
    """Return the parts of a rank that a task's `Choice` stores: all but the weight and the load."""
    failures, _, _, service_tasks, all_tasks = rank
    return failures, service_tasks, all_tasks


def needs_room_of(view: View, service: Service, task: Task, old: Task, now: Timestamp) -> bool:
    """Return whether a pending task finds no node now, and the end of `old` would let one be placed."""

    def simulate(state: View) -> list[TaskID]:
        task_count = len(state.tasks_of(service.id))
        changes = place(state, service, now, most=task_count, usage={}, blocked=set())
        return [change.record.id for change in changes if isinstance(change, PutTask)]

    placed_ids_now = simulate(view)
    if task.id in placed_ids_now:
        return False
    view_without_old = Tables.of(view)
    view_without_old.put_task(old.observed(TaskStatus(state=TaskState.SHUTDOWN), now))
    return len(simulate(view_without_old)) > len(placed_ids_now)


def _place_with_partners(view: View, pairing: Pairing, task: Task, now: Timestamp) -> Change:
    paired = pairing.paired(task)
    if isinstance(paired, str):
        return _keep_pending(task, paired, now, Cause.DEPENDENCY_UNMET)
    return _confirm_node(view, paired, now)


def _place_with_volumes(view: View, service: Service, task: Task, now: Timestamp) -> Change | None:
    """Assign the task to the node with its slot's volumes, unless that refuses it or it fails there."""
    node = find_volume_node(view, service, task.slot)
    if node is None or _failures(view, service, task, now)[node.id] >= FAULTS_MANY:
        return None
    choice = Choice(candidates=1, rank=(0, 0, 0), setting=BY_VOLUME)
    placed = _confirm_node(view, msgspec.structs.replace(task, node_id=node.id, choice=choice), now)
    if not isinstance(placed, PutTask):
        return None
    return PutTask(record=placed.record, reason=Reason(Cause.BEST_NODE))


def _place_with_files(
    view: View, service: Service, task: Task, last_runs: Mapping[str, Task], now: Timestamp
) -> Change | None:
    """Assign the task to the node with its predecessor's files, or let it wait for that node.

    Return None if the task is placed like any other.  A home comes before those files.
    """
    predecessor = former_files.find_predecessor(view, task, last_runs)
    if predecessor is None or homes(view, task) or level_of(view.cluster) < LEVEL_0_7:
        return None
    node_id = predecessor.node_id
    keeps_failing = _failures(view, service, task, now)[node_id] >= FAULTS_MANY
    if keeps_failing and former_files.may_leave(view, service, task):
        return None
    choice = Choice(candidates=1, rank=(0, 0, 0), setting=BY_FILES)
    placed = _confirm_node(view, msgspec.structs.replace(task, node_id=node_id, choice=choice), now)
    if isinstance(placed, PutTask):
        return PutTask(record=placed.record, reason=Reason(Cause.BEST_NODE))
    message = former_files.explain_wait(view, predecessor)
    return _keep_pending(task, message, now, Cause.SLOT_WAITS) if message else None


def _confirm_node(view: View, task: Task, now: Timestamp) -> Change:
    """Assign the task to its preassigned node if that passes the filters, or record why not."""
    spec = view.spec_of(task)
    node = view.node(task.node_id)
    if node is None:
        return _keep_pending(task, "no suitable node", now)
    others = view.tasks_on(node.id).values()
    own_count = sum(
        other.service_id == task.service_id and other.is_active and other.id != task.id
        for other in others
    )
    needs = Needs.of(spec)
    is_counted = task.id in view.tasks_on(node.id)
    target = candidate(view, node, needs, own=own_count, excluding=task if is_counted else None)
    filters = pipeline(view, task)
    refusal = first_no(filters, target)
    if refusal is not None:
        where = f": {node.hostname}, where {task.partners[0].service} runs" if task.partners else ""
        return _keep_pending(task, filters[refusal].explain(1) + where, now)
    generic = needs.reserved.generic_resources
    claims = claim(generic, target.free_generic) if generic else ()
    task = task.assigned_to(node.id, _CONFIRMED, now)
    task = msgspec.structs.replace(task, generic_resources=claims)
    if task.partners:
        return PutTask(record=task, reason=Reason(Cause.PARTNER_NODE, task.partners[0].service))
    return PutTask(record=task, reason=Reason(Cause.NODE_ELIGIBLE))


def _keep_pending(task: Task, message: str, now: Timestamp, cause: Cause = Cause.NO_NODE) -> Change:
    """Return the change that sets the error which says why the task is not placed."""
    if message and task.preempted_by:
        message = f"preempted by {task.preempted_by}; {message}"
    status = msgspec.structs.replace(task.status, err=message, timestamp=now)
    return PatchTask(id=task.id, status=status, reason=Reason(cause))


def _take_new(view: View, changes: Iterable[Change], limit: int) -> list[Change]:
    """Return the first `limit` changes that are not redundant."""
    new = (change for change in changes if not _is_redundant(view, change))
    return list(itertools.islice(new, limit))


def _is_redundant(view: View, change: Change) -> bool:
    """Return whether the change only repeats the task's stored error, and need not be written."""
    if not isinstance(change, PatchTask) or change.status is None:
        return False
    task = view.task(change.id)
    return task is not None and task.status.err == change.status.err


def _failures(view: View, service: Service, sample: Task, now: Timestamp) -> Counter[NodeID]:
    """Count the recent failures of this spec version on each node."""
    return Counter(
        task.node_id
        for task in view.tasks_of(service.id).values()
        if task.has_failed
        and task.spec_version == sample.spec_version
        and task.node_id
        and now - task.observed_at < FAULTS_WINDOW
    )
