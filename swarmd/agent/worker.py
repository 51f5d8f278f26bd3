"""Decides the next actions for all tasks of this node.  It does no I/O; `loop` does that.

The worker's inputs are the leader's assignments, the outcomes of actions, inspected containers, and
the engine's events and availability.  An *action* is one step for a task, such as creating its
container.  `tick` returns the actions to start, the actions to cancel, and when to call it again.
Each task has at most one action in flight; an event during that action causes another inspection
afterwards.

The worker keeps four invariants.  First, a container is removed only if it carries this cluster's
label and a complete set of assignments, received or loaded from disk, does not name its task.
Second, a container is created or started only after its task and that decision are saved, so the
set on disk is never older than the containers that it is compared with.  Third, a task's state
never goes back.  Fourth, the end of a task that has not run is reported only after it is saved,
since a restart could otherwise still run the task.  If the disk refuses the write, the end is
reported anyway (see `Worker.not_saved`).
"""

import heapq
from collections.abc import Callable, Iterable

import msgspec

from swarmd.agent.actions import Action, Create, Inspect, Once, Outcome, Pull, Pulled, Remove, Start
from swarmd.agent.assigned import AssignedSet, SpecKey, Taken, version_of
from swarmd.agent.local import Image, Local, Memory, Sighting
from swarmd.agent.log_start import TaskContainer
from swarmd.agent.orders import Order, Work
from swarmd.agent.outbox import Outbox
from swarmd.agent.outcome import after, is_in_vain
from swarmd.agent.payloads import RegistryCredentials
from swarmd.agent.presence import LocalContainer, Presence
from swarmd.agent.records import Saved
from swarmd.agent.saving import restored, to_save
from swarmd.agent.statuses import not_behind, stamped
from swarmd.agent.task import Rules, is_alive, is_working, next_step
from swarmd.model.assignment import Assignments, StatusUpdate
from swarmd.model.ids import TaskID
from swarmd.model.labels import TASK_ID_LABEL
from swarmd.model.names import is_mutable
from swarmd.model.spec import ServiceSpec
from swarmd.model.task import Task, TaskState, TaskStatus
from swarmd.ports import Container, Timestamp
from swarmd.wire.container import CLUSTER_LABEL


class Worker:
    """Decides the next actions for all tasks of one node."""

    def __init__(self, rules: Rules, *, patience: Timestamp, saved: Saved | None = None) -> None:
        self._rules = rules
        #: what the managers want
        self._assigned = AssignedSet()
        self._tasks: dict[TaskID, Local] = {}
        self._credentials = RegistryCredentials()
        #: spec versions whose image was requested from a registry, or that have run here
        self._pulled_versions: set[SpecKey] = set()
        #: key → action that was ordered and has no outcome yet
        self._in_flight: dict[str, Action] = {}
        #: tasks that had an event while their action was in flight
        self._reinspect: dict[TaskID, None] = {}
        #: tasks whose start event arrived during an inspection
        self._reinspect_if_dead: dict[TaskID, None] = {}
        #: tasks to advance in the next tick, in this order
        self._due: dict[TaskID, None] = {}
        #: a heap of (when, task); a stale entry only costs one more decision
        self._timers: list[tuple[Timestamp, TaskID]] = []
        #: the ids of this cluster's containers that belong to no task
        self._strays: dict[str, None] = {}
        self._is_engine_reachable = False
        #: `EngineInfo.start_id` as last seen
        self._engine_start = saved.memories.engine_start if saved and saved.memories else ""
        #: whether `engine_stopped` was called since the engine was last found
        self._is_engine_stop_handled = False
        #: the revision of the persistent state, which rises with each change
        self._revision = 0
        #: the latest revision that is on disk
        self._saved_revision = 0
        #: task → revision of its last change
        self._revisions: dict[TaskID, int] = {}
        #: tasks whose next action waits for the disk
        self._awaiting_save: dict[TaskID, None] = {}
        #: task → the revision that must be on disk before the task's end is reported
        self._deferred_reports: dict[TaskID, int] = {}
        self.outbox = Outbox(patience)
        self._presence = Presence()
        #: tasks whose containers have not been inspected since this process started
        self._uninspected: dict[TaskID, None] = {}
        #: the statuses that tasks have reached since the last tick
        self._reached: list[StatusUpdate] = []
        #: whether there may be secrets or configs that no task needs any more
        self._has_leftovers = False
        if saved is not None:
            self._restore(saved)

    # -- desired state

    def assign(self, message: Assignments, now: Timestamp) -> Taken:
        """Apply assignments.  Any result but APPLIED means no change, and gives the reason."""
        difference = self._assigned.apply(message, now)
        if difference.taken is not Taken.APPLIED:
            return difference.taken
        self._credentials.take(message)
        self._pulled_versions &= self._assigned.specs.keys()
        for task_id in difference.tasks:
            self._upsert(self._assigned.tasks[task_id])
            if message.is_complete:
                self._report_again(task_id, now)
                self._retry_files(task_id)
        for task_id in difference.removed:
            self._mark_for_removal(task_id)
        for task_id in self._assigned.tasks:
            self._update_credentials(task_id)
        self._revision += 1
        self._has_leftovers = self._has_leftovers or message.is_complete
        return Taken.APPLIED

    def _upsert(self, task: Task) -> None:
        """Add a newly assigned task, or update a known one from the leader's message."""
        stored = self._assigned.spec_of(task)
        local = self._tasks.get(task.id)
        if local is None:
            # A new task that no agent has worked on needs no inspection before the create:
            # a name conflict reveals any existing container.
            is_fresh = task.state.rank <= TaskState.ASSIGNED.rank
            local = Local(
                task=task,
                spec=stored.spec,
                digest=stored.digest,
                local_image=stored.local_images.get(task.node_id, ""),
                shared_image=stored.shared_image,
                memory=Memory(task_id=task.id, status=task.status),
                sighting=Sighting(container=None) if is_fresh else None,
            )
            self._track_uninspected(local)
        # Keep the local status, unless the manager's status is further along.
        memory = not_behind(local.memory, task)
        self._tasks[task.id] = msgspec.structs.replace(
            local, task=task, spec=stored.spec, memory=memory, is_condemned=False
        )
        self._mark_dirty(task.id)

    def _report_again(self, task_id: TaskID, now: Timestamp) -> None:
        """Queue the status again: a manager that sends a complete set may have missed it."""
        local = self._tasks[task_id]
        if local.memory.status != local.task.status and task_id not in self._deferred_reports:
            self.outbox.put(task_id, local.memory.status, now)

    def _retry_files(self, task_id: TaskID) -> None:
        """End the backoff of a task that waits for files, because a manager is back."""
        local = self._tasks[task_id]
        if local.lacks_files:
            self._tasks[task_id] = msgspec.structs.replace(local, retry_at=0)

    def _track_uninspected(self, local: Local) -> None:
        """Note that a task from before this process may have a container to inspect."""
        if local.sighting is None:
            self._uninspected[local.task.id] = None

    def _mark_for_removal(self, task_id: TaskID) -> None:
        self._tasks[task_id] = msgspec.structs.replace(
            self._tasks[task_id], is_condemned=True, retry_at=0
        )
        self.outbox.forget(task_id)
        self._deferred_reports.pop(task_id, None)
        self._mark_dirty(task_id)

    def _update_credentials(self, task_id: TaskID) -> None:
        """Update a task's credentials, which may arrive or change without the task itself."""
        local = self._tasks[task_id]
        auth = self._credentials.registry_auth(local.task.service_id, local.spec.image)
        if local.registry_auth != auth:
            self._tasks[task_id] = msgspec.structs.replace(local, registry_auth=auth)
            self._due[task_id] = None

    # -- observed state

    def engine_found(self, start_id: str = "") -> None:
        """Note that the engine is reachable (again), and inspect all containers afresh."""
        if start_id != self._engine_start:
            has_restarted = bool(start_id and self._engine_start)
            if has_restarted and not self._is_engine_stop_handled:
                self.engine_stopped()
            self._engine_start = start_id
            self._revision += 1
        self._is_engine_stop_handled = False
        self._is_engine_reachable = True
        for task_id, local in self._tasks.items():
            self._tasks[task_id] = msgspec.structs.replace(local, networks=None)
        self.look_again()

    def engine_lost(self) -> None:
        """Note that the engine is unreachable.  No action is ordered until it is back."""
        self._is_engine_reachable = False

    def engine_stopped(self) -> None:
        """Note that the engine has ended, and with it every container that it ran."""
        self._is_engine_stop_handled = True
        for task_id, local in self._tasks.items():
            if local.state.rank >= TaskState.STARTING.rank:
                self._tasks[task_id] = msgspec.structs.replace(local, is_cut_off=True)
                self._due[task_id] = None

    def look_again(self) -> None:
        """Schedule an inspection of every container, because events may have been missed."""
        for task_id in self._tasks:
            self.look(task_id)

    def look(self, task_id: TaskID) -> None:
        """Schedule an inspection of a task's container.  Unknown tasks are ignored."""
        local = self._tasks.get(task_id)
        if local is None:
            return
        if task_id in self._in_flight:
            self._reinspect[task_id] = None
            return
        self._tasks[task_id] = msgspec.structs.replace(local, sighting=None)
        self._due[task_id] = None

    def died(self, task_id: TaskID, container_id: str, exit_code: int) -> None:
        """Record a container's exit code now, since it may be removed before the inspection."""
        local = self._tasks.get(task_id)
        if local is not None and local.memory.container_id == container_id:
            self._tasks[task_id] = msgspec.structs.replace(local, exit_code=exit_code)
            self._presence.show(self._tasks[task_id])  # a stopping engine refuses inspections
        self.look(task_id)

    def change(self, task_id: TaskID, how: Callable[[Local], Local], now: Timestamp) -> None:
        """Apply a function of `agent.task` to a task.  Unknown tasks are ignored."""
        if (local := self._tasks.get(task_id)) is not None:
            self._update(local, how(local), now)

    def assigned(self) -> Iterable[Task]:
        """Return the tasks that the managers have given to this node."""
        return self._assigned.tasks.values()

    def working(self) -> list[TaskID]:
        """Return the tasks whose containers were started and have not been seen to end."""
        return [task_id for task_id, local in self._tasks.items() if is_working(local)]

    def started(self, task_id: TaskID) -> None:
        """Note that a task's container started.

        Called for the agent's own starts too.  The agent inspects a container after starting it
        anyway, so its own starts need no second inspection.
        """
        local = self._tasks.get(task_id)
        action = self._in_flight.get(task_id)
        if isinstance(action, Inspect):
            self._reinspect_if_dead[task_id] = None
        elif local is not None and not is_alive(local.container):
            self.look(task_id)

    def unknown(self, container_ids: Iterable[str]) -> tuple[str, ...]:
        """Return the listed containers that belong to no known task, and so need an inspection."""
        known = {local.memory.container_id for local in self._tasks.values()}
        return tuple(
            container_id
            for container_id in container_ids
            if container_id not in known and container_id not in self._in_flight
        )

    def sighted(self, container: Container) -> None:
        """Handle an inspected container that has this cluster's label but no known task."""
        task_id = TaskID(container.labels.get(TASK_ID_LABEL, ""))
        if container.labels.get(CLUSTER_LABEL) != self._rules.cluster_id or not task_id:
            return
        local = self._tasks.get(task_id)
        if local is None:
            if self._assigned.is_complete:
                self._strays[container.id] = None
        elif not local.memory.container_id:
            self.look(task_id)
        elif local.memory.container_id != container.id:
            # A second container of one task: somebody copied its labels, or renamed and remade it.
            self._strays[container.id] = None

    def finished(self, key: str, outcome: Outcome, now: Timestamp) -> None:
        """Apply the outcome of the order with this key."""
        action = self._in_flight.pop(key)
        task_id = TaskID(key)
        local = self._tasks.get(task_id)
        if local is None:
            return  # a stray; if it still exists, the next scan finds it
        if isinstance(action, Pull) and isinstance(outcome, Pulled) and is_mutable(action.image):
            self._pulled_versions.add(action.version)
            if outcome.digest and not local.digest:
                self.outbox.found(action.version, digest=outcome.digest)
        changed = after(local, action, outcome, now=now, rules=self._rules)
        may_have_missed_start = task_id in self._reinspect_if_dead and not is_alive(
            changed.container
        )
        self._reinspect_if_dead.pop(task_id, None)
        if task_id in self._reinspect or may_have_missed_start:
            self._reinspect.pop(task_id, None)
            changed = msgspec.structs.replace(changed, sighting=None)
        self._update(local, changed, now)
        self._due[task_id] = None

    # -- decisions

    def tick(self, now: Timestamp) -> Work:
        """Return the work that is due by `now`.  Each order is returned exactly once."""
        while (wake_at := self._next_wake_at()) is not None and wake_at <= now:
            _, task_id = heapq.heappop(self._timers)
            self._due[task_id] = None
        self._report_saved(now)
        due = self._due
        self._due = {}
        orders = self._order_stray_removals()
        cancelled = []
        for task_id in due:
            local = self._tasks.get(task_id)
            action = self._in_flight.get(task_id)
            if local is None:
                continue
            if action is None:
                orders += self._advance(local, now)
            elif is_in_vain(local, action):
                cancelled.append(task_id)
        self._in_flight.update((order.key, order.action) for order in orders)
        reached = tuple(self._reached)
        self._reached = []
        has_leftovers = self._has_leftovers
        self._has_leftovers = False
        return Work(
            orders=tuple(orders),
            cancelled=tuple(cancelled),
            wake_at=self._next_wake_at(),
            reached=reached,
            has_leftovers=has_leftovers,
        )

    def _next_wake_at(self) -> Timestamp | None:
        """Return the time of the earliest timer, or None if there is none."""
        if not self._timers:
            return None
        wake_at, _ = self._timers[0]
        return wake_at

    def _report_saved(self, now: Timestamp) -> None:
        """Queue the deferred reports whose revision is on disk by now."""
        for task_id, revision in list(self._deferred_reports.items()):
            if revision <= self._saved_revision:
                del self._deferred_reports[task_id]
                self.outbox.put(task_id, self._tasks[task_id].memory.status, now)

    def _advance(self, local: Local, now: Timestamp) -> list[Order]:
        """Advance a task as far as it can go without waiting, and return its order, if any."""
        task_id = local.task.id
        if local.image is Image.UNASKED and version_of(local.task) in self._pulled_versions:
            local = msgspec.structs.replace(local, image=Image.ASSUMED)
        step = next_step(local, now, self._rules)
        if step.is_forgotten:
            self._forget(task_id)
            return []
        local = self._update(local, msgspec.structs.replace(local, memory=step.memory), now)
        if step.wake_at is not None:
            heapq.heappush(self._timers, (step.wake_at, task_id))
        if step.action is None or not self._is_engine_reachable:
            return []
        if local.retry_at > now:
            heapq.heappush(self._timers, (local.retry_at, task_id))
            return []
        # Wait for the disk, so that a restart neither repeats the action nor takes its container
        # for a stray.
        if isinstance(step.action, Once) and self._revisions[task_id] > self._saved_revision:
            self._awaiting_save[task_id] = None
            return []
        return [Order(key=task_id, action=step.action, spec=local.spec)]

    def _order_stray_removals(self) -> list[Order]:
        if not self._is_engine_reachable:
            return []
        strays = self._strays
        self._strays = {}
        return [
            Order(key=container_id, action=Remove(container_id=container_id))
            for container_id in strays
            if container_id not in self._in_flight
        ]

    def _update(self, before: Local, local: Local, now: Timestamp) -> Local:
        """Store a task's new state, and schedule its reporting, publishing and saving."""
        task_id = local.task.id
        status = local.memory.status
        if status != before.memory.status:
            status = stamped(local, before.memory.status, now)
            memory = msgspec.structs.replace(local.memory, status=status)
            local = msgspec.structs.replace(local, memory=memory)
            self._has_leftovers = self._has_leftovers or status.state.is_terminal
            if not local.is_condemned:
                self._report(task_id, before.memory.status, status, now)
                self._reached.append(StatusUpdate(task_id=task_id, status=status))
                self._report_image(local)
        self._tasks[task_id] = local
        self._presence.show(local)
        if local.sighting is not None:
            self._uninspected.pop(task_id, None)
        if local.memory != before.memory:
            self._mark_dirty(task_id)
        return local

    def _report(
        self, task_id: TaskID, before: TaskStatus, status: TaskStatus, now: Timestamp
    ) -> None:
        """Queue a status.  The end of a task that never ran waits until it is saved."""
        has_run = before.state.rank >= TaskState.RUNNING.rank
        if task_id in self._deferred_reports or (status.state.is_terminal and not has_run):
            self._deferred_reports.setdefault(task_id, self._revision + 1)
        else:
            more_start = status.state is TaskState.RUNNING and self._is_starting_any()
            self.outbox.put(task_id, status, now, more_start=more_start)

    def _report_image(self, local: Local) -> None:
        """Report an unpinned image's id: its tag may move, and a rollback needs this image."""
        is_unpinned = is_mutable(local.image_name) and not local.local_image
        if is_unpinned and local.container and local.container.image_id:
            self.outbox.found(version_of(local.task), image_id=local.container.image_id)

    def _is_starting_any(self) -> bool:
        return any(isinstance(action, Create | Start) for action in self._in_flight.values())

    def _mark_dirty(self, task_id: TaskID) -> None:
        self._revision += 1
        self._revisions[task_id] = self._revision
        self._due[task_id] = None

    def _forget(self, task_id: TaskID) -> None:
        del self._tasks[task_id], self._revisions[task_id]
        self._presence.hide(task_id)
        self._uninspected.pop(task_id, None)
        self._has_leftovers = True
        self._revision += 1

    # -- persistence

    @property
    def is_save_urgent(self) -> bool:
        """Whether an action or a report is waiting for the state to be saved."""
        needed_revision = max(self._deferred_reports.values(), default=0)
        return bool(self._awaiting_save) or needed_revision > self._saved_revision

    @property
    def is_dirty(self) -> bool:
        """Whether there are unsaved changes."""
        return self._revision > self._saved_revision

    def snapshot(self) -> tuple[int, Saved]:
        """Return the revision to pass to `saved`, and the state to write to disk."""
        tasks = self._tasks.values()
        saved = to_save(tasks, self._assigned, self._credentials, self._rules, self._engine_start)
        return self._revision, saved

    def saved(self, revision: int) -> None:
        """Record that the state up to `revision` is on disk, and resume what waited for it."""
        self._saved_revision = max(self._saved_revision, revision)
        self._due.update(self._awaiting_save)
        self._awaiting_save = {}

    def not_saved(self) -> None:
        """Release the waiting reports after a failed save, so that the leader can move the tasks."""
        self._deferred_reports = dict.fromkeys(self._deferred_reports, 0)

    def _restore(self, saved: Saved) -> None:
        assignments = saved.assignments
        if assignments is None:
            return
        self._credentials = RegistryCredentials(assignments.with_credentials)
        self._has_leftovers = True
        self._assigned.restore(assignments.term, assignments.tasks, assignments.specs)
        for local in restored(saved.memories, self._assigned, self._credentials, self._rules):
            task = local.task
            self._tasks[task.id] = local
            if local.memory.container_id:
                self._pulled_versions.add(version_of(task))
            self._track_uninspected(local)
            # Queue this status now, because the request for a session includes it.
            if local.memory.status.is_interrupted and task.is_wanted:
                self._report_again(task.id, 0)
            self._revisions[task.id] = 0
            self._due[task.id] = None

    # -- queries

    def containers(self) -> tuple[LocalContainer, ...] | None:
        """Return all containers of tasks, or None if they have not changed since the last call.

        The result is also None until all assignments are known and their containers inspected.
        Otherwise a restart would briefly remove the network rules of running containers.
        """
        if not self._assigned.is_complete or self._uninspected:
            return None
        return self._presence.taken()

    def needs_files(self, task_id: TaskID) -> bool:
        """Return whether to keep a task's secrets and configs: it has a container, or will get one.

        This is True for unknown tasks until the first complete set of assignments arrives.
        """
        local = self._tasks.get(task_id)
        if local is None:
            return not self._assigned.is_complete
        is_absent = local.sighting is not None and local.container is None
        return not (local.state.is_terminal and is_absent)

    def spec_of(self, task_id: TaskID) -> ServiceSpec | None:
        """Return the spec of a task; None unless it is assigned to this node."""
        task = self._assigned.tasks.get(task_id)
        return self._assigned.spec_of(task).spec if task else None

    def tasks(self) -> list[Local]:
        """Return all tasks that are assigned, or whose containers are yet to be removed."""
        return list(self._tasks.values())

    def find(self, task_id: TaskID) -> Local | None:
        """Return one of `tasks`, or None."""
        return self._tasks.get(task_id)

    def container_of(self, task_id: TaskID) -> TaskContainer | None:
        """Return a task's container on this node, if it was created."""
        local = self._tasks.get(task_id)
        if local is None or not local.memory.container_id:
            return None
        started_at = local.container.started_at if local.container else 0
        return TaskContainer(id=local.memory.container_id, started_at=started_at)

    def has_begun(self, task_id: TaskID) -> bool:
        """Return whether a task's container was started, or will never be.

        Before the start the engine has no log, and a request to follow it ends at once.
        """
        local = self._tasks.get(task_id)
        if local is None:
            return False
        has_started = local.container is not None and local.container.status != "created"
        return has_started or local.state.rank >= TaskState.RUNNING.rank
