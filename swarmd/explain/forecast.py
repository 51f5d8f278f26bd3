"""Predicts the effect of changes by running the leader's logic on a copy of the swarm's state.

In the copy, every agent succeeds at once, and time passes only when nothing else is left to do.  So
a forecast tells where tasks would be, and not whether their programs would run.  If another service
waits for a task to complete, the task completes at once.  Scheduled jobs do not start, because
their runs are not effects of the changes.  This module does no I/O.
"""

import copy
import itertools
from collections import Counter
from collections.abc import Callable, Generator, Iterator, Sequence

import msgspec

from swarmd.dispatcher.control.passes import control
from swarmd.dispatcher.control.slots import roster, running_count
from swarmd.dispatcher.control.work_queue import WorkQueue
from swarmd.dispatcher.images import pre_pull_ended
from swarmd.model.ids import RequestID, ServiceID, TaskID, Version
from swarmd.model.node import NodeState
from swarmd.model.scheduling.dependencies import Condition, dependencies
from swarmd.model.service import Service
from swarmd.model.spec import SECOND
from swarmd.model.task import Task, TaskState, TaskStatus
from swarmd.ports import Timestamp
from swarmd.store.apply import apply
from swarmd.store.entry import Change, Entry, Kind, PatchTask, PutService
from swarmd.store.tables import Tables
from swarmd.store.view import View

#: How far a forecast looks ahead.  It is long enough for a rolling update with pauses, and needed
#: because a restart policy may go on for ever.
HORIZON = 3600 * SECOND
#: How many agent reports are applied between two yields: a few milliseconds' worth.
_REPORTS_PER_STEP = 200
#: The leader sizes its rounds by the clock, but a forecast must come out the same each time.
_TASKS_PER_ROUND = 100


def next_state(task: Task) -> TaskState | None:
    """The state to which an agent would move the task; None if it has nothing to do."""
    if task.is_terminal or task.state.rank < TaskState.ASSIGNED.rank:
        return None
    if task.desired_state.rank >= TaskState.SHUTDOWN.rank:
        return TaskState.SHUTDOWN
    goal = TaskState.READY if task.desired_state is TaskState.READY else TaskState.RUNNING
    return None if task.state is goal else goal


class Forecast:
    """A copy of the cluster's state on which the leader and the agents are simulated.

    `move_data` returns the next changes of the moves of volumes.  Without it, no data moves, and a
    task whose data is about to move stays where it is.  `work` is what the leader has left to do in
    `view`.  Without it, all services are examined.
    """

    def __init__(
        self,
        view: View,
        now: Timestamp,
        move_data: Callable[[View, Timestamp], Sequence[Change]] | None = None,
        work: WorkQueue | None = None,
    ) -> None:
        self._move_data = move_data
        self._tables = Tables.of(view)
        self._now = now
        self._end = now + HORIZON
        self._work_queue = work or WorkQueue()
        if work is None:
            self._work_queue.everything(view)
        #: The tasks that their agents may have to act on.
        self._touched_task_ids: dict[TaskID, None] = dict.fromkeys(task.id for task in view.tasks())
        #: the lowest number of running tasks, for each service whose tasks changed
        self.least: dict[ServiceID, int] = {}
        self._services_to_recount: set[ServiceID] = set()
        #: The services whose completion others wait for, or None if a spec has changed since they
        #: were listed.
        self._awaited_services: set[str | None] | None = None
        self._completed_work: set[tuple[ServiceID, Version, str, int | None]] = set()

    @property
    def now(self) -> Timestamp:
        """The time in the copy."""
        return self._now

    def fork(self) -> Forecast:
        """A forecast that goes on from this one after its `run`, and examines only what changes."""
        other = copy.copy(self)
        other._detach()  # noqa: SLF001 - of the same class
        return other

    def _detach(self) -> None:
        self._tables = Tables.of(self.view())
        self._work_queue = copy.deepcopy(self._work_queue)
        self._touched_task_ids = {}
        self._services_to_recount = set()
        self._completed_work = set(self._completed_work)
        self.least = {}
        self.skip_to(self._now)

    def skip_to(self, time: Timestamp) -> None:
        """Let the time pass at once.  The next `run` looks ahead from then."""
        self._now = max(self._now, time)
        self._end = self._now + HORIZON

    def change(self, *changes: Change) -> None:
        """Apply changes to the copy, as a log entry would."""
        self._now += 1  # each entry needs a time of its own
        entry = Entry(
            feature_level=0, time=self._now, proposer="", request_id=RequestID(""), changes=changes
        )
        touched = apply(self._tables, Version(self._tables.index + 1), entry)
        self._work_queue.touched(self._tables, touched)
        if any(change.kind is Kind.SPEC for change in touched):
            self._awaited_services = None
        self._touched_task_ids.update(dict.fromkeys(TaskID(change.id) for change in touched))
        self._services_to_recount.update(
            change.service_id for change in touched if change.kind is Kind.TASK
        )

    def _update_fewest_running(self) -> None:
        """Update `least`, the fewest running tasks so far.

        Call this only when all changes of one moment are applied.
        """
        for service_id in self._services_to_recount:
            service = self._tables.service(service_id)
            if service is not None:
                running = running_count(roster(self._tables, service))
                self.least[service_id] = min(running, self.least.get(service_id, running))
        self._services_to_recount.clear()

    def decide(self) -> Iterator[None]:
        """Run the control rounds that are due before any agent acts; yields after each."""
        while self._work_queue.is_due(self._now):
            self._run_control_round()
            yield

    def run(self) -> Iterator[None]:
        """Simulate until nothing changes any more; yields between steps so other work can run."""
        while True:
            yield from self.decide()
            if not ((yield from self._run_agents()) or self._run_moves()):
                wake = self._work_queue.next_wake()
                if wake is None or wake > self._end:
                    return
                self._now = max(self._now, wake)
            yield

    def _run_moves(self) -> bool:
        """Take the moves of volumes one step further, and return whether there was such a step."""
        changes = self._move_data(self.view(), self._now) if self._move_data else ()
        if changes:
            self.change(*changes)
        return bool(changes)

    def _run_control_round(self) -> None:
        due_work = self._work_queue.take(self._tables, self._now, _TASKS_PER_ROUND)
        due_work = msgspec.structs.replace(due_work, starts_runs=False)
        plan = control(self._tables.view(), due_work, self._now)
        if plan.changes:
            self.change(*plan.changes)
        self._work_queue.planned(plan)
        for put in plan.changes:
            if isinstance(put, PutService) and (ended := pre_pull_ended(self._tables, put.record)):
                self.change(*ended)  # simulated nodes pull at once
        self._update_fewest_running()

    def _run_agents(self) -> Generator[None, None, bool]:
        """Let each agent report on its tasks, and return whether any had something to report."""
        reports = self._make_reports()
        has_reported = False
        while batch := tuple(itertools.islice(reports, _REPORTS_PER_STEP)):
            self.change(*batch)
            has_reported = True
            yield
        self._update_fewest_running()
        return has_reported

    def _make_reports(self) -> Iterator[Change]:
        touched = self._touched_task_ids
        self._touched_task_ids = {}
        for task_id in touched:
            task = self._tables.task(task_id)
            node = self._tables.node(task.node_id) if task else None
            if task is None or node is None or node.status.state is NodeState.DOWN:
                continue
            state = next_state(task) or self._completion(task)
            if state is not None:
                status = TaskStatus(state=state, timestamp=self._now)
                yield PatchTask(id=task.id, status=status)

    def _completion(self, task: Task) -> TaskState | None:
        """Return COMPLETE for a running task that is meant to finish, or that others wait for.

        A slot completes only once per spec version, because its task may be restarted.
        """
        if self._awaited_services is None:
            self._awaited_services = {
                self._tables.id_by_name("service", name)
                for stored in self._tables.all_specs()
                for name, condition in dependencies(stored.spec).items()
                if condition is Condition.COMPLETED
            }
        spec = self._tables.spec_of(task)
        is_one_shot = spec.runs_to_completion and task.job_iteration is None
        if not (task.service_id in self._awaited_services or is_one_shot) or not task.is_running:
            return None
        work = (task.service_id, task.spec_version, task.slot_key, task.job_iteration)
        is_first = work not in self._completed_work
        self._completed_work.add(work)
        return TaskState.COMPLETE if is_first else None

    def view(self) -> View:
        """The current state of the copy."""
        return self._tables.view()


class Move(msgspec.Struct, frozen=True, kw_only=True, rename="pascal"):
    """How the placement of one service's tasks would change."""

    service: str
    #: hostname → running tasks
    before: dict[str, int]
    after: dict[str, int]
    #: The number of tasks that find no node.
    waiting: int = 0
    #: Why those tasks wait.
    reason: str = ""
    #: slots that run before and after, on different nodes
    moves: int = 0


def compared(before: View, after: View) -> list[Move]:
    """List the services whose tasks would move or find no node, sorted by name."""
    changed_placements = []
    for service in {**before.services(), **after.services()}.values():
        tasks = [task for task in after.tasks_of(service.id).values() if task.is_wanted]
        waiting = [task for task in tasks if task.status.state is TaskState.PENDING]
        nodes_before = _nodes_by_slot(before, service)
        nodes_after = _nodes_by_slot(after, service)
        move = Move(
            service=service.name,
            before=_count_by_hostname(before, service),
            after=_count_by_hostname(after, service),
            waiting=len(waiting),
            reason=waiting[0].status.err if waiting else "",
            moves=sum(nodes_before.get(slot, node) != node for slot, node in nodes_after.items()),
        )
        if waiting or move.moves or move.before != move.after:
            changed_placements.append(move)
    return sorted(changed_placements, key=lambda move: move.service)


def _nodes_by_slot(view: View, service: Service) -> dict[str, str]:
    tasks = view.tasks_of(service.id).values()
    return {task.slot_key: task.node_id for task in tasks if task.is_wanted and task.is_running}


def _count_by_hostname(view: View, service: Service) -> dict[str, int]:
    tasks = view.tasks_of(service.id).values()
    nodes = [view.node(task.node_id) for task in tasks if task.is_wanted and task.is_running]
    return dict(sorted(Counter(node.hostname for node in nodes if node).items()))
