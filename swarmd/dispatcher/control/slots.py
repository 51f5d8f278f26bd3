"""Groups the tasks of a service into slots.

A replicated service's slots are numbered, and a global service has one per node ("there, a node is
a slot", swarmkit orchestrator/slot.go).  A slot has a history of tasks.  Normally one of those
tasks is *wanted*, which means that it is meant to run.  Two are wanted while a start-first update
or a move is under way.

Most slots are *quiet*, which means in a steady state: exactly one task is wanted, and that task has
a node and has not ended.  A service's `Roster` lists a quiet slot only by that task, and builds
`Slot` objects for the other slots.  So processing a service of 10,000 tasks costs one fast scan,
plus the slots that need a decision.
"""

import itertools
from collections.abc import Collection, Container, Iterable, Iterator, Mapping, Sequence
from functools import cached_property

import msgspec

from swarmd.dispatcher.control.crowding import find_pending_limit, find_surplus, is_crowded_out
from swarmd.dispatcher.control.data_moves import awaits_move
from swarmd.dispatcher.scheduler.constraints import matches
from swarmd.model.ids import NO_NODE, NodeID, TaskID, Version, task_id
from swarmd.model.sameness import in_one_order, is_equivalent, is_same_container
from swarmd.model.scheduling.constraints import topology_terms
from swarmd.model.service import Service
from swarmd.model.spec import Driver, ServiceSpec
from swarmd.model.task import Task, TaskState, goal
from swarmd.ports import Timestamp
from swarmd.store.entry import Change, PatchTask
from swarmd.store.view import View


class Slot(msgspec.Struct, frozen=True, kw_only=True):
    """A slot with at least one task that is not marked REMOVE."""

    key: str
    number: int
    #: all tasks of the slot, newest first
    tasks: tuple[Task, ...]
    #: those of them that are to run, now or later
    wanted: tuple[Task, ...]

    @property
    def newest(self) -> Task:
        """The latest task of the slot."""
        return self.tasks[0]

    @property
    def is_running(self) -> bool:
        """Whether one of the slot's wanted tasks runs and is ready."""
        return any(task.is_ready for task in self.wanted)


#: What the tasks of a slot share: its number, or the node of a global service.
type SlotKey = int | NodeID


def key_of(task: Task) -> SlotKey:
    """Return the slot that the task belongs to."""
    return task.slot or task.node_id


class Roster(msgspec.Struct, frozen=True, kw_only=True):
    """A service's tasks, divided into quiet slots, other slots and history.

    Tasks that are marked REMOVE are left out.
    """

    #: the tasks of the quiet slots, by node; each is its slot's only wanted task, is placed and has
    #: not ended
    quiet: Mapping[NodeID, Sequence[Task]]
    #: all other slots in order, including those without a wanted task
    slots: Mapping[SlotKey, Slot]
    #: tasks that are not wanted any more: the history of all slots, quiet or not
    history: Sequence[Task]

    def quiet_tasks(self) -> Iterator[Task]:
        """Return the tasks of all quiet slots, node by node."""
        return itertools.chain.from_iterable(self.quiet.values())

    @property
    def quiet_count(self) -> int:
        """How many slots are quiet."""
        return sum(map(len, self.quiet.values()))

    def whole(self, slots: Collection[Slot]) -> list[Slot]:
        """Return the same slots with their earlier tasks added, which `alone` leaves out."""
        history = _group_by_slot(self.history, {key_of(slot.newest) for slot in slots})
        return [_make_slot(slot.wanted, history.get(key_of(slot.newest), ())) for slot in slots]


def running_count(listed: Roster) -> int:
    """Return how many slots have a wanted task that runs and is ready."""
    quiet = sum(task.is_ready for task in listed.quiet_tasks())
    return quiet + sum(slot.is_running for slot in listed.slots.values())


def alone(task: Task) -> Slot:
    """Build the `Slot` of a quiet slot from its only wanted task, without its earlier tasks."""
    return Slot(key=task.slot_key, number=task.slot, tasks=(task,), wanted=(task,))


#: The observed states of a task that is assigned to a node and has not ended.
PLACED = frozenset(
    state for state in TaskState if TaskState.ASSIGNED.rank <= state.rank <= TaskState.RUNNING.rank
)
_RUNNABLE = frozenset((TaskState.RUNNING, TaskState.READY))


def roster(view: View, service: Service) -> Roster:
    """Return the service's roster, cached until one of its tasks is written."""
    return view.derived(service.id, lambda: _build_roster(view, service))


def _build_roster(view: View, service: Service) -> Roster:
    wanted: dict[SlotKey, Task] = {}
    extra_wanted: dict[SlotKey, list[Task]] = {}
    history: list[Task] = []
    for task in view.tasks_of(service.id).values():
        if task.desired_state not in _RUNNABLE and not task.is_wanted:
            history.append(task)
            continue
        key = task.slot or task.node_id
        if key not in wanted:
            wanted[key] = task
        else:
            extra_wanted.setdefault(key, []).append(task)
    history = [task for task in history if task.desired_state is not TaskState.REMOVE]
    quiet: dict[NodeID, list[Task]] = {}
    unquiet: dict[SlotKey, tuple[Task, ...]] = {
        key: () for task in history if (key := task.slot or task.node_id) not in wanted
    }
    for key, task in wanted.items():
        is_placed = task.status.state in PLACED and task.desired_state in _RUNNABLE
        if not is_placed or key in extra_wanted:
            unquiet[key] = (task, *extra_wanted.get(key, ()))
        elif task.node_id in quiet:
            quiet[task.node_id].append(task)
        else:
            quiet[task.node_id] = [task]
    slot_history = _group_by_slot(history, unquiet) if unquiet else {}
    slots = sorted(
        (_make_slot(tasks, slot_history.get(key, ())) for key, tasks in unquiet.items()),
        key=in_order,
    )
    return Roster(quiet=quiet, slots={key_of(slot.newest): slot for slot in slots}, history=history)


def _group_by_slot(tasks: Iterable[Task], keys: Container[SlotKey]) -> dict[SlotKey, list[Task]]:
    groups: dict[SlotKey, list[Task]] = {}
    for task in tasks:
        if (key := key_of(task)) in keys:
            groups.setdefault(key, []).append(task)
    return groups


def _make_slot(wanted: Sequence[Task], history: Sequence[Task]) -> Slot:
    tasks = (*wanted, *history)
    if len(tasks) > 1:
        tasks = tuple(sorted(tasks, key=_newest_first))
        wanted = [task for task in tasks if task.is_wanted]
    newest = tasks[0]
    return Slot(key=newest.slot_key, number=newest.slot, tasks=tasks, wanted=tuple(wanted))


def _newest_first(task: Task) -> tuple[Timestamp, TaskID]:
    return (-task.created_at, task.id)


def in_order(slot: Slot) -> tuple[int, str]:
    """Return the sort key of slots: by number, or by node id."""
    return (slot.number, slot.key)


def slots_of(view: View, service: Service) -> dict[SlotKey, Slot]:
    """Return all slots, in order."""
    service_roster = roster(view, service)
    quiet = service_roster.whole([alone(task) for task in service_roster.quiet_tasks()])
    slots = sorted((*quiet, *service_roster.slots.values()), key=in_order)
    return {key_of(slot.newest): slot for slot in slots}


def completed(view: View, service: Service) -> frozenset[SlotKey]:
    """Return the slots of a job in which a task has completed during the current run."""
    tasks = view.tasks_of(service.id).values()
    return frozenset(key_of(task) for task in tasks if is_completion(service, task))


def is_completion(service: Service, task: Task) -> bool:
    """Return whether the task did work of the job's present run."""
    return (
        service.job is not None
        and task.has_completed
        and task.job_iteration == service.job.iteration
    )


def removal(slot: Slot) -> Iterator[Change]:
    """Yield changes that mark all tasks of the slot REMOVE, for `reap` to delete once they end."""
    for task in slot.tasks:
        yield PatchTask(id=task.id, desired_state=TaskState.REMOVE)


def new_task(
    view: View,
    service: Service,
    now: Timestamp,
    *,
    slot: int = 0,
    node_id: NodeID = NO_NODE,
    is_held: bool = False,
) -> Task:
    """Create a task of the service's current spec.  Its id is derived from the view and the slot.

    If `is_held` is set, the node only prepares the task, until the pass `restart.release` lets it
    run.
    """
    key = str(slot) if slot else node_id
    collision_count = 0
    if view.cluster and view.cluster.begun_at:
        # A restore repeats indexes, and a node never starts a task that it has ended.
        key += f"@{view.cluster.begun_at}"
    while view.task(new_id := task_id(view.index, service.id, key, collision_count)) is not None:
        collision_count += 1
    iteration = None if service.job is None else service.job.iteration
    return Task(
        id=new_id,
        service_id=service.id,
        spec_version=service.task_version,
        slot=slot,
        node_id=node_id,
        desired_state=TaskState.READY if is_held else goal(iteration),
        created_at=now,
        log_driver=_default_log_driver(view, view.spec(service)),
        job_iteration=iteration,
    )


def in_version(view: View, task: Task, version: Version) -> Task:
    """Return the new task, changed to use another version of its service's spec."""
    if version == task.spec_version:
        return task
    task = msgspec.structs.replace(task, spec_version=version)
    return msgspec.structs.replace(task, log_driver=_default_log_driver(view, view.spec_of(task)))


def _default_log_driver(view: View, spec: ServiceSpec) -> Driver | None:
    """Return the cluster's log driver, if the spec names none (swarmkit orchestrator/task.go)."""
    if view.cluster is None or spec.task_template.log_driver is not None:
        return None
    return view.cluster.spec.task_defaults.log_driver


class Cleanliness:
    """Decides which tasks are *clean*, that is, up to date with their service's spec.

    An update replaces the tasks that are not clean.  The result depends only on the view and the
    service.  Each pair of specs is compared once.
    """

    def __init__(self, view: View, service: Service) -> None:
        self._view = view
        self._service = service
        self._spec = view.spec(service)
        #: for each version, the result of `_compare_specs` against the current spec
        self._compared: dict[Version, tuple[bool, bool]] = {}

    def is_clean(self, task: Task) -> bool:
        """Return whether the task was made from the current spec, or can serve for it.

        A job's task is clean if it counts towards the current run.
        """
        if self._service.job is not None:
            slots = self._spec.slots
            is_counted = slots is None or task.slot <= slots
            return is_counted and task.job_iteration == self._service.job.iteration
        if task.spec_version == self._service.spec_version:
            return True
        return self._suits_spec(task) and not self._exceeds_limit(task)

    def _suits_spec(self, task: Task) -> bool:
        if task.status.has_lost_port and _has_other_ports(self._view.spec_of(task), self._spec):
            return False  # its node waits only for the ports of the task's own spec
        if task.spec_version not in self._compared:
            self._compared[task.spec_version] = _compare_specs(self._view.spec_of(task), self._spec)
        is_equal, is_equal_but_for_placement = self._compared[task.spec_version]
        if is_equal:
            return True
        if not is_equal_but_for_placement:
            return False
        # Only the placement has changed, so the task may stay if its node still qualifies.
        node = self._view.node(task.node_id)
        return node is not None and matches(self._spec.constraints, node)

    def _exceeds_limit(self, task: Task) -> bool:
        """Return whether the task leaves its node, for the limit of replicas on each node."""
        if not (self._limit and task.is_active):
            return False
        node = self._view.node(task.node_id)
        if node and is_crowded_out(self._view, self._service, task.slot, node):
            return awaits_move(self._view, self._service, task)
        return task.id in self._surplus

    @cached_property
    def _limit(self) -> int:
        return find_pending_limit(self._view, self._service)

    @cached_property
    def _surplus(self) -> set[TaskID]:
        tasks = self._view.tasks_of(self._service.id).values()
        staying = filter(self._suits_spec, tasks)
        return find_surplus(self._view, self._service, staying, self._limit)


def current_tasks(view: View, service: Service) -> list[Task]:
    """Return the tasks of the current version or run, including those that have ended.

    A task that was followed in its slot by another version belongs to an earlier release, even if
    the same spec was deployed again since.
    """
    cleanliness = Cleanliness(view, service)
    tasks = view.tasks_of(service.id).values()
    superseded_at: dict[SlotKey, Timestamp] = {}
    for task in itertools.filterfalse(cleanliness.is_clean, tasks):
        superseded_at[key_of(task)] = max(superseded_at.get(key_of(task), 0), task.created_at)
    return [
        task
        for task in filter(cleanliness.is_clean, tasks)
        if task.is_wanted or task.created_at >= superseded_at.get(key_of(task), 0)
    ]


def _has_other_ports(old: ServiceSpec, new: ServiceSpec) -> bool:
    return in_one_order(old).ports != in_one_order(new).ports


def _compare_specs(old: ServiceSpec, new: ServiceSpec) -> tuple[bool, bool]:
    """Return whether the specs make equal tasks, and whether they do apart from placement."""
    if not set(topology_terms(new)) <= set(topology_terms(old)):
        return False, False  # the node alone cannot tell whether the task may stay
    return is_equivalent(old, new), is_same_container(old, new)
