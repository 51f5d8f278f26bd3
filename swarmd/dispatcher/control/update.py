"""Replaces outdated tasks slot by slot, in a rolling update or a rollback.

A *slot* is one replica.  Its *wanted* tasks are those meant to run, and a task is *clean* if it
matches the current spec (see `slots`).  A version is *untried* until it has been seen to work.

An update's whole state is in the store: which tasks it made, when each first ran, and which failed
(`monitor`).  So another leader can continue it.  A slot counts towards `parallelism` from its new
task's creation until `delay` after that task started running (or ended), and while it is not ready.

An update is *held* while a dependency is not ready.  A held update stops no task, and fails if the
dependency fails.  If an untried version has no task to replace, its update begins when its first
task is created.

An update *awaits* a user who has paused it, or who has to promote its canaries.  Meanwhile it still
watches its tasks.  An update also replaces no further task while the new tasks' HTTP responses
(their *answers*) look bad.  `api.writes.verdict` stores the verdict on those responses.

Source: swarmkit orchestrator/update/updater.go.
"""

import heapq
import math
from collections.abc import Iterable, Sequence
from itertools import chain

import msgspec

from swarmd.dispatcher.control.canary import awaiting, start_canaries
from swarmd.dispatcher.control.data_moves import awaits_move
from swarmd.dispatcher.control.monitor import Monitor, find_pending_check, has_run
from swarmd.dispatcher.control.outdated import Work, work_of
from swarmd.dispatcher.control.prove import evidence
from swarmd.dispatcher.control.reasons import because
from swarmd.dispatcher.control.restart import blocker, may_run
from swarmd.dispatcher.control.rollback import go_back, judge_rollback
from swarmd.dispatcher.control.slots import (
    Cleanliness,
    Slot,
    alone,
    in_order,
    key_of,
    new_task,
    roster,
    running_count,
)
from swarmd.dispatcher.control.step import (
    NOTHING,
    Portion,
    Step,
    Wake,
    earliest,
    update_config,
)
from swarmd.dispatcher.control.versions import canary_count, canary_share, last_good, way_back
from swarmd.dispatcher.images import DEFAULT_PRE_PULL_TIMEOUT, needs_pre_pull
from swarmd.dispatcher.scheduler.place import needs_room_of
from swarmd.dispatcher.scheduler.quota import is_shut_out
from swarmd.dispatcher.scheduler.readiness import waiting_for, waits
from swarmd.dispatcher.scheduler.stateful import has_one_writer
from swarmd.lib.golang import duration_text
from swarmd.model.ids import NO_NODE, TaskID
from swarmd.model.reason import Cause, Reason
from swarmd.model.sameness import is_equivalent
from swarmd.model.service import (
    UPDATE_IN_PROGRESS,
    Awaited,
    CheckState,
    Failure,
    Service,
    UpdateState,
    UpdateStatus,
    with_warning,
)
from swarmd.model.settings import (
    CANARY,
    is_ordered,
    min_running,
    pre_pull_timeout,
    progress_deadline,
)
from swarmd.model.spec import FailureAction, UpdateOrder
from swarmd.model.task import UNPLACED_STATES, Task, TaskState
from swarmd.ports import Timestamp
from swarmd.store.entry import Change, PatchTask, PutService, PutTask
from swarmd.store.saves import is_saving
from swarmd.store.view import View


def update(view: View, service: Service, now: Timestamp) -> Step:
    """Start, continue, pause or complete the update of a service."""
    status = service.update_status
    if status is not None and status.state.is_paused:
        if not status.is_held or _has_failed_dependency(view, service, status):
            return NOTHING
        status = msgspec.structs.replace(status, state=UpdateState.UPDATING, failure=None)
    clean = Cleanliness(view, service)
    work = work_of(view, service, clean, now)
    if status is None or not status.state.is_under_way:
        if not (work.dirty_count or _needs_watching(view, service, now)):
            return NOTHING
        needs_pull = work.dirty_count > 0 and needs_pre_pull(view, service)
        status = UpdateStatus(
            state=UpdateState.UPDATING,
            started_at=now,
            message="update waits for nodes to pull the image"
            if needs_pull
            else UPDATE_IN_PROGRESS,
            is_pulling=needs_pull,
            slots=work.dirty_count or work.count,
        )
    elif not status.slots:  # the first round of a rollback
        status = msgspec.structs.replace(status, slots=work.dirty_count)
    return _Update(view, service, status, clean).step(work, now)


def _has_failed_dependency(view: View, service: Service, status: UpdateStatus) -> bool:
    return any(wait.failure for wait in waits(view, view.current(service), status.started_at))


def _needs_watching(view: View, service: Service, now: Timestamp) -> bool:
    """Return whether an update should begin only to watch the first tasks of an untried version.

    That is the case if such tasks start without replacing any, and a rollback is possible.
    """
    current = view.current(service)
    status = service.update_status
    if not current.is_untried or (status and (status.failed_tasks or status.state.is_rollback)):
        return False
    target = way_back(view, service)
    if target is None or is_equivalent(target.spec, current.spec):
        return False
    if status is None and find_pending_check(view, service):
        return True
    since = status.completed_at if status else 0
    tasks = view.tasks_of(service.id).values()
    is_starting = any(task.is_active and task.created_at > since for task in tasks)
    # `evidence` returns None once the tasks have proven the version.
    return is_starting and evidence(view, service, now) is not None


class _Update:
    """Decides one round of an update that is in progress.  An instance lives for one call."""

    def __init__(
        self, view: View, service: Service, status: UpdateStatus, clean: Cleanliness
    ) -> None:
        self._view = view
        self._service = service
        self._status = status
        self._clean = clean
        self._is_rollback = status.state is UpdateState.ROLLBACK_STARTED
        self._noun = "rollback" if self._is_rollback else "update"
        self._reason = Reason(Cause.ROLLBACK if self._is_rollback else Cause.SPEC_CHANGED)
        self._end_state = (
            UpdateState.ROLLBACK_COMPLETED if self._is_rollback else UpdateState.COMPLETED
        )
        self._config = update_config(view.spec(service), is_rollback=self._is_rollback)
        self._monitor = Monitor(view, service, status, self._config)
        self._dependency_waits = waits(view, view.current(service), status.started_at)
        #: the canaries' share of connections in percent; None if this version is no canary
        self._canary_share = canary_share(view, service)
        #: the state of the check of answers, if the update has to wait for it
        self._pending_check = None if self._is_rollback else find_pending_check(view, service)
        is_doubted = self._pending_check in (CheckState.DOUBTED, CheckState.FAILED)
        self._is_suspended = status.awaits is Awaited.RESUME or is_doubted
        #: whether this round has stopped a task to make room
        self._made_room = False
        spec = view.scaled_spec(service)
        #: how many slots must keep running; None if the service sets no minimum
        self._min_running = (
            None if spec.mode.kind.is_per_node else min_running(spec.labels, spec.replicas)
        )
        if self._min_running is None and is_ordered(spec.labels) and self._config.parallelism:
            # A missing replica counts towards the parallelism, or the update could break a quorum.
            self._min_running = spec.replicas - self._config.parallelism
        needs_all_replicas = (
            self._min_running is not None and 0 < spec.replicas <= self._min_running
        )
        self._starts_first = self._config.order is UpdateOrder.START_FIRST or needs_all_replicas
        if self._starts_first and has_one_writer(view, service):
            self._starts_first = False
            if needs_all_replicas:
                self._min_running = spec.replicas - 1

    def step(self, work: Work, now: Timestamp) -> Step:
        """Decide the update's next changes and wake-up time."""
        status = self._status
        if failures := self._monitor.failures():
            status = msgspec.structs.replace(status, failed_tasks=(*status.failed_tasks, *failures))
        if failure_step := self._check_failures(status, work, now):
            return failure_step
        if status.is_pulling:
            timeout = pre_pull_timeout(self._view.spec(self._service).labels)
            pull_deadline = status.started_at + (timeout or DEFAULT_PRE_PULL_TIMEOUT)
            if now < pull_deadline:
                return Step(changes=self._put_status(status, self._reason), wake_at=pull_deadline)
            status = status.after_pull()
        stalls_at = self._stalls_at(work)
        is_in_doubt = self._monitor.is_in_doubt
        if stalls_at is not None and stalls_at <= now and not is_in_doubt:
            return self._fail(status, Reason(Cause.UPDATE_STALLED), self._describe_stall(), now)
        if self._canary_share is not None:
            return self._step_canaries(status, work, stalls_at, now)
        step = self._replace_slots(work, now)
        is_incomplete = work.dirty_count or is_in_doubt or self._is_suspended or self._pending_check
        done_at = None if is_incomplete else self._monitor.done_at()
        if done_at is not None and done_at <= now:
            answers = self._view.current(self._service).answers
            warning = status.warning
            if answers and answers.state is CheckState.PASSED:
                warning = warning or answers.cause
            message = with_warning(f"{self._noun} completed", warning)
            status = msgspec.structs.replace(
                status, state=self._end_state, completed_at=now, message=message, is_held=False
            )
        else:
            status = self._with_hold(status, work)
        reason = self._reason if status.state.is_under_way else Reason(Cause.UPDATE_DONE)
        return Step(
            changes=(*self._put_status(status, reason), *step.changes),
            wake_at=earliest(step.wake_at, *(at for at in (stalls_at, done_at) if at and at > now)),
            is_unfinished=step.is_unfinished,
            is_waiting=is_in_doubt or bool(self._dependency_waits),
        )

    def _step_canaries(
        self, status: UpdateStatus, work: Work, stalls_at: Wake, now: Timestamp
    ) -> Step:
        """Start the canaries.  Once they have shown that they work, await their promotion."""
        assert self._canary_share is not None
        is_in_doubt = self._monitor.is_in_doubt
        step = NOTHING
        done_at = None
        if not self._is_suspended:
            step = start_canaries(self._view, self._service, self._canary_share, work, now)
            done_at = None if step.changes else self._monitor.done_at()
            if done_at is not None and done_at <= now and (status.awaits or not is_in_doubt):
                status = awaiting(self._view, self._service, status, self._canary_share)
            elif not status.awaits:
                status = self._with_hold(status, work)
        return Step(
            changes=(*self._put_status(status, self._reason), *step.changes),
            wake_at=earliest(*(at for at in (stalls_at, done_at) if at and at > now)),
            is_unfinished=step.is_unfinished,
            is_waiting=is_in_doubt or bool(self._dependency_waits),
        )

    def _is_held(self, work: Work) -> bool:
        """Return whether a dependency keeps the next task from starting."""
        has_more = work.dirty_count or not all(map(has_run, self._monitor.tasks))
        return bool(self._dependency_waits and has_more) and not self._is_rollback

    def _with_hold(self, status: UpdateStatus, work: Work) -> UpdateStatus:
        """Return the status with `is_held` and its message brought up to date."""
        if self._is_rollback or status.awaits:
            return status
        is_held = self._is_held(work)
        message = (
            f"update is {waiting_for(self._dependency_waits)}" if is_held else UPDATE_IN_PROGRESS
        )
        return msgspec.structs.replace(status, is_held=is_held, message=message)

    def _put_status(self, status: UpdateStatus, reason: Reason) -> tuple[Change, ...]:
        if status == self._service.update_status:
            return ()
        service = msgspec.structs.replace(self._service, update_status=status)
        return (PutService(record=service, reason=reason),)

    # ---- failures

    def _check_failures(self, status: UpdateStatus, work: Work, now: Timestamp) -> Step | None:
        """Fail the update if its tasks, pull or dependencies have failed, or else return None."""
        if self._exceeds_failure_ratio(status):
            task = status.failed_tasks[-1]
            why = f"due to failure or early termination of task {task}"
            return self._fail(status, Reason(Cause.UPDATE_FAILED, task), why, now)
        if status.pull_error and self._config.failure_action is not FailureAction.CONTINUE:
            why = f"because the image could not be pulled on {status.pull_error}"
            return self._fail(status, Reason(Cause.PULL_FAILED), why, now)
        failed_wait = next((wait for wait in self._dependency_waits if wait.failure), None)
        if failed_wait and self._is_held(work):
            why = f"because {failed_wait.name} {failed_wait.failure}"
            return self._fail(status, Reason(Cause.DEPENDENCY_FAILED, failed_wait.name), why, now)
        return None

    def _exceeds_failure_ratio(self, status: UpdateStatus) -> bool:
        if self._config.failure_action is FailureAction.CONTINUE or not status.failed_tasks:
            return False
        slots = status.slots
        if self._canary_share is not None:
            slots = canary_count(self._canary_share, slots)
        failure_ratio = len(status.failed_tasks) / max(1, slots)
        return failure_ratio > self._config.max_failure_ratio

    def _stalls_at(self, work: Work) -> Wake:
        """Return when the update counts as failed, unless a task starts to run before then.

        The deadline starts again with a new leader, and when a host has stopped a task.
        """
        spec = self._view.spec(self._service)
        deadline = progress_deadline(spec.labels)
        watched = self._monitor.tasks
        if deadline is None or self._is_suspended or is_saving(self._view, spec):
            return None
        waiting_since = [task.created_at for task in watched if not has_run(task)]
        if work.dirty_count and not self._status.awaits:
            waiting_since += [task.created_at for task in watched if _is_awaited(task)]
        tasks = (task for slot in work.slots for task in slot.wanted)
        has_slot_in_progress = self._canary_share is None and any(map(self._clean.is_clean, tasks))
        if not (waiting_since or has_slot_in_progress or self._is_held(work)):
            return None  # the next replacement gets the full deadline
        ran_at = [task.running_at + self._config.delay for task in watched if task.running_at]
        interrupted_at = [task.observed_at for task in watched if task.status.is_interrupted]
        starts = (self._status.started_at, self._view.contact.since, min(waiting_since, default=0))
        return max([*starts, self._status.resumed_at, *ran_at, *interrupted_at]) + deadline

    def _describe_stall(self) -> str:
        """Explain a missed progress deadline, quoting the status of the oldest waiting task."""
        deadline = progress_deadline(self._view.spec(self._service).labels) or 0
        why = f"because no task started to run for {duration_text(deadline)}"
        waiting = min(
            (task for task in self._monitor.tasks if _is_awaited(task)),
            default=None,
            key=_oldest_first,
        )
        if waiting is None:
            return (
                f"{why}: {waiting_for(self._dependency_waits)}" if self._dependency_waits else why
            )
        return f"{why}: task {waiting.id}: {waiting.status.err or waiting.status.message}"

    def _fail(self, status: UpdateStatus, reason: Reason, why: str, now: Timestamp) -> Step:
        """Pause the update, or roll back to the last good version."""
        view = self._view
        service = self._service
        failure = self._build_failure(status, reason, why)
        if self._config.failure_action is FailureAction.ROLLBACK and not self._is_rollback:
            ruling = judge_rollback(view, service, is_guarded=False)
            failure = ruling.annotate(failure)
            if target := ruling.to:
                message = f"update rolled back {why}"
                versions, reverted = go_back(
                    view, service, target, now, message=message, is_manual=False
                )
                assert reverted.update_status is not None, "only a job has none"
                with_failure = msgspec.structs.replace(reverted.update_status, failure=failure)
                reverted = msgspec.structs.replace(reverted, update_status=with_failure)
                return Step(
                    changes=(
                        *because(reason, versions),
                        PutService(record=reverted, reason=reason),
                        *self._stop_unplaced(reason),
                    )
                )
            why += f"; cannot roll back: {ruling.objection}"
        state = UpdateState.ROLLBACK_PAUSED if self._is_rollback else UpdateState.PAUSED
        is_held = reason.cause is Cause.DEPENDENCY_FAILED
        # Docker's message begins with "update paused" even if a rollback is paused.
        paused_status = msgspec.structs.replace(
            status,
            state=state,
            awaits=None,
            message=f"update paused {why}",
            is_held=is_held,
            failure=failure,
        )
        # Pending tasks give their slots back to the last good version.
        stop_changes = self._stop_unplaced(reason) if is_held and last_good(view, service) else ()
        return Step(changes=(*self._put_status(paused_status, reason), *stop_changes))

    def _build_failure(self, status: UpdateStatus, reason: Reason, why: str) -> Failure:
        """Return the failure to store.  A failed rollback's cause is appended to the update's."""
        failure = Failure(cause=why.removeprefix("because "))
        if reason.cause is Cause.UPDATE_FAILED:
            failure = self._monitor.failure(status.failed_tasks)
        if update_failure := status.failure:
            cause = f"{update_failure.cause}; in the rollback, {failure.cause}"
            return Failure(cause=cause, task_id=update_failure.task_id or failure.task_id)
        return failure

    def _stop_unplaced(self, reason: Reason) -> tuple[Change, ...]:
        """Stop the new tasks that a failed dependency keeps pending."""
        if reason.cause is not Cause.DEPENDENCY_FAILED:
            return ()
        tasks = self._monitor.tasks
        return because(
            reason,
            _stop(task for task in tasks if task.is_wanted and task.state in UNPLACED_STATES),
        )

    # ---- progress

    def _replace_slots(self, work: Work, now: Timestamp) -> Step:
        """Advance the slots in progress, and start as many others as the limits allow."""
        busy_slots, wake = self._busy_slots(self._monitor.tasks, now)
        batch = Portion()
        queued_slots: list[Slot] = []
        for slot in work.slots:
            changes, reason = self._advance_slot(slot, now)
            if changes is None:
                queued_slots.append(slot)
            elif changes and not batch.takes(changes, reason):
                return batch.step(wake)
            elif any(isinstance(change, PutTask) for change in changes):
                busy_slots[slot.key] = None
        if self._is_suspended:
            return batch.step()
        capacity = (self._config.parallelism or work.count) - len(busy_slots)
        stoppable = self._count_stoppable()
        # The slots that an earlier, unfinished update has given an untried version are replaced
        # first, because the other slots run a version that is known to work.
        untried_slots = [slot for slot in queued_slots if any(map(self._is_untried, slot.wanted))]
        proven_slots = [
            slot for slot in queued_slots if not any(map(self._is_untried, slot.wanted))
        ]
        # A new task that fits on no node keeps its slot busy for ever.  That must not keep us from
        # replacing an untried version, so each such task lets us start one more of those slots.
        stuck_slots = {task.slot_key for task in self._monitor.tasks if self._is_surplus(task)}
        later_slots = heapq.merge(proven_slots, map(alone, work.quiet), key=in_order)
        for slot in chain(untried_slots, later_slots):
            extra_capacity = len(stuck_slots) if any(map(self._is_untried, slot.wanted)) else 0
            if capacity + extra_capacity <= 0:
                break
            stops_running_task = slot.is_running and not self._starts_first
            keeps_old_task = self._keeps_old_task(slot)
            if slot.key in busy_slots or keeps_old_task or (stops_running_task and stoppable <= 0):
                continue
            if not batch.takes(self._start(slot, now, is_first=self._starts_first), self._reason):
                break
            capacity -= 1
            stoppable -= 1 if stops_running_task else 0
        return batch.step(wake)

    def _keeps_old_task(self, slot: Slot) -> bool:
        """Return whether the slot's new task could not start yet, for a dependency or for its data."""
        if self._dependency_waits and slot.wanted and not self._starts_first:
            return True
        return any(awaits_move(self._view, self._service, task) for task in slot.wanted)

    def _advance_slot(self, slot: Slot, now: Timestamp) -> tuple[list[Change] | None, Reason]:
        """Return the slot's changes that `parallelism` does not limit, and their reason.

        The changes are None if the slot must wait for its turn.
        """
        updated_task = next((task for task in slot.wanted if self._clean.is_clean(task)), None)
        obsolete_tasks = [task for task in slot.wanted if self._is_obsolete(task)]
        if updated_task is None and obsolete_tasks and len(obsolete_tasks) == len(slot.wanted):
            return self._start(slot, now, is_first=False), self._reason
        if obsolete_tasks:
            return _stop(obsolete_tasks), self._reason
        if updated_task is None:
            return None, self._reason
        other_tasks = [task for task in slot.wanted if task is not updated_task]
        was_canary = CANARY in self._view.spec_of(updated_task).labels
        if updated_task.is_ready or not (self._starts_first or was_canary):
            return _stop(other_tasks), self._reason
        changes = _stop(other_tasks) if self._lacks_room(updated_task, other_tasks, now) else []
        return changes, Reason(Cause.NO_ROOM_BESIDE)

    def _is_obsolete(self, task: Task) -> bool:
        """Return whether the task is of a superseded version that never worked, and is not running."""
        return self._is_untried(task) and not task.is_running and not self._clean.is_clean(task)

    def _is_surplus(self, task: Task) -> bool:
        """Return whether this new task fits on no node, and has displaced no running task."""
        if not (task.is_wanted and task.state is TaskState.PENDING and task.status.err):
            return False
        slot = roster(self._view, self._service).slots[key_of(task)]
        return task.replaces is None and len(slot.wanted) == 1

    def _is_untried(self, task: Task) -> bool:
        return self._view.specs_of(task.service_id)[task.spec_version].is_untried

    def _lacks_room(self, new: Task, others: Sequence[Task], now: Timestamp) -> bool:
        """Return whether a start-first task waits for room that only its predecessor can free.

        The caller then stops the predecessor, so this returns True at most once in a round.
        """
        view = self._view
        is_refused = (
            new.state is TaskState.PENDING and new.status.err and not self._dependency_waits
        )
        if not is_refused or self._count_stoppable() <= 0:
            return False
        if self._made_room or any(
            may_run(view, task) for task in roster(view, self._service).history
        ):
            return False  # a task that is still stopping may free enough room
        self._made_room = any(
            old.takes_room and needs_room_of(view, self._service, new, old, now) for old in others
        )
        return self._made_room

    def _count_stoppable(self) -> float:
        """Return how many running slots may be stopped before others run again."""
        if self._min_running is None:
            return math.inf
        return running_count(roster(self._view, self._service)) - self._min_running

    def _busy_slots(self, tasks: Sequence[Task], now: Timestamp) -> tuple[dict[str, None], Wake]:
        """Return the slots that count towards `parallelism`, and when the first stops counting."""
        busy: dict[str, None] = {}
        wake: Wake = None
        delay = self._config.delay
        for task in tasks:
            if _is_awaited(task):
                busy[task.slot_key] = None
            elif (free_at := (task.running_at or task.observed_at) + delay) > now:
                busy[task.slot_key] = None
                wake = earliest(wake, free_at)
        return busy, wake

    def _start(self, slot: Slot, now: Timestamp, *, is_first: bool) -> list[Change]:
        """Create a slot's new task.  Unless it starts first, stop the old ones."""
        old = slot.wanted[0] if slot.wanted else slot.newest
        start_first = is_first and not all(map(is_shut_out, slot.wanted))
        predecessor = None if start_first else blocker(self._view, old)
        task = new_task(
            self._view,
            self._service,
            now,
            slot=slot.number,
            node_id=NO_NODE if slot.number else old.node_id,
            is_held=predecessor is not None,
        )
        task = msgspec.structs.replace(task, replaces=predecessor)
        return [PutTask(record=task), *_stop(() if start_first else slot.wanted)]


def _is_awaited(task: Task) -> bool:
    """Return whether a new task has yet to run, or to become ready again."""
    return not has_run(task) or (task.status.is_unready and task.is_wanted)


def _stop(tasks: Iterable[Task]) -> list[Change]:
    return [PatchTask(id=task.id, desired_state=TaskState.SHUTDOWN) for task in tasks]


def _oldest_first(task: Task) -> tuple[Timestamp, TaskID]:
    return task.created_at, task.id
