"""Judges the tasks of an update: which of them have failed, and when they have shown that they work.

An update watches the tasks that it made: the tasks created since it began, other than restarts.  If
their version is *untried*, which means that it has never been seen to work, the update also watches
the tasks that an interrupted update was watching.  A server's task has worked once it has run for
the monitor period.  A task that runs to completion has worked once it exits with 0, however long
that takes.

If a task of an untried version crashes after its monitor period, that alone does not fail the
update.  The update waits until the restarted task has run longer than the first, and fails if that
crashes too.  The crash of a canary counts however late it comes.

A *slot* is one replica of the service.  The *answer check* compares a new version's HTTP responses
with those of the last version that worked.
"""

from collections.abc import Iterator, Sequence

from swarmd.defaults import UPDATE_MONITOR
from swarmd.dispatcher.control.enforce import is_away
from swarmd.dispatcher.control.restart import is_last
from swarmd.dispatcher.control.slots import Cleanliness, current_tasks
from swarmd.dispatcher.control.step import Wake, restart_policy, update_config
from swarmd.dispatcher.control.versions import canary_share
from swarmd.dispatcher.scheduler.quota import is_shut_out
from swarmd.dispatcher.scheduler.readiness import is_confirmed, may_finish
from swarmd.model.deployment.rollout import ANSWER_CHECK, CheckMode
from swarmd.model.ids import TaskID
from swarmd.model.service import CheckState, Failure, Service, StoredSpec, UpdateStatus
from swarmd.model.settings import value
from swarmd.model.spec import SECOND, FailureAction, UpdateConfig
from swarmd.model.task import Task, TaskState, ending
from swarmd.ports import Timestamp
from swarmd.store.view import View

#: A task that crashes after running this long says nothing about its version.
_LATE_CRASH_WINDOW = 60 * SECOND


class Monitor:
    """Evaluates the tasks of one update.  An instance lives for one call of a pass."""

    def __init__(
        self, view: View, service: Service, status: UpdateStatus, config: UpdateConfig
    ) -> None:
        self._view = view
        self._service = service
        self._status = status
        self._is_one_shot = view.spec(service).runs_to_completion
        self._is_canary = canary_share(view, service) is not None
        period = UPDATE_MONITOR if config.monitor is None else config.monitor
        #: a task that ends within this many nanoseconds has failed; longer than the update's delay
        self._period = period if config.delay < period else config.delay + SECOND
        #: the watched tasks, except those that a quota blocks, which must not hold up the others
        self.tasks = [
            task
            for task in self._created_tasks() + self._inherited_tasks()
            if not is_shut_out(task)
        ]
        #: the restarts of watched tasks that crashed late, each with its own monitor period
        self._retries = list(self._find_retries())

    def _created_tasks(self) -> list[Task]:
        return [
            task
            for task in self._view.tasks_of(self._service.id).values()
            if task.created_at >= self._status.started_at
            and task.spec_version == self._service.spec_version
            and (self._is_one_shot or not task.restarts)
        ]

    def _inherited_tasks(self) -> list[Task]:
        """Return the tasks of an untried version that an interrupted update was still watching."""
        view = self._view
        started_at = self._status.started_at
        is_rolling_back = self._status.state.is_rollback and not self._is_canary
        if is_rolling_back or not view.current(self._service).is_untried:
            return []
        cleanliness = Cleanliness(view, self._service)
        inherited = []
        for task in view.tasks_of(self._service.id).values():
            if task.created_at >= started_at:
                continue
            is_recent = task.observed_at >= started_at if task.is_terminal else task.is_wanted
            is_unproven = (
                self._is_one_shot
                or self._is_canary
                or not task.running_at
                or task.running_at + self._period > started_at
            )
            if is_recent and is_unproven and cleanliness.is_clean(task):
                inherited.append(task)
        return inherited

    def _find_retries(self) -> Iterator[tuple[Task, int]]:
        """Yield the restarts of tasks that crashed late, each with how long it must run."""
        if self._is_one_shot or not self._view.current(self._service).is_untried:
            return
        late_crashes = {
            task.slot_key: task
            for task in self.tasks
            if task.has_failed
            and not self._counts_as_failure(task)
            and task.ended_within(_LATE_CRASH_WINDOW)
        }
        if not late_crashes:
            return
        for task in current_tasks(self._view, self._service):
            crashed = late_crashes.get(task.slot_key)
            if crashed and task.created_at > crashed.created_at:
                crashed_after = crashed.observed_at - crashed.running_at
                yield task, crashed_after + self._period

    def failures(self) -> list[TaskID]:
        """Return the watched tasks that have failed and are not yet in the update's status."""
        view = self._view
        service = self._service
        recorded_ids = self._status.failed_tasks
        ended_tasks = [
            task for task in self.tasks if task.is_terminal and task.id not in recorded_ids
        ]
        failed_tasks = [task for task in ended_tasks if task.has_failed]
        exited_tasks = [task for task in ended_tasks if task.state is TaskState.COMPLETE]
        if exited_tasks and not is_exit_success(view, service):
            failed_tasks += exited_tasks
        failed_ids = [
            task.id
            for task in _exclude_lost(failed_tasks, self.tasks)
            if self._counts_as_failure(task)
        ]
        failed_ids += [
            task.id
            for task in self.tasks
            if task.status.has_lost_port and task.id not in recorded_ids
        ]
        counted_slots = {task.slot_key for task, _ in self._retries if task.id in recorded_ids}
        second_crashes = {
            task.slot_key: task.id
            for task, period in self._retries
            if task.has_failed and task.ended_within(period) and task.slot_key not in counted_slots
        }
        return sorted({*failed_ids, *second_crashes.values()})

    def failure(self, failed: Sequence[TaskID]) -> Failure:
        """Summarize the failed tasks, with the cause of the last one."""
        last_failed = self._view.task(failed[-1])
        slot_count = len({task.slot_key for task in self.tasks})
        watched = (*self.tasks, *(task for task, _ in self._retries))
        failed_count = len({task.slot_key for task in watched if task.id in failed})
        subject = f"{failed_count} of {slot_count} new tasks" if slot_count > 1 else "its new task"
        outcome = ending(last_failed) if last_failed else "failed"
        return Failure(cause=f"{subject} {outcome}", task_id=failed[-1])

    def _counts_as_failure(self, task: Task) -> bool:
        """Return whether the end of this task counts against the update."""
        if not self._is_one_shot:
            return self._is_canary or task.ended_within(self._period)
        max_attempts = restart_policy(self._view.spec(self._service)).max_attempts
        return not max_attempts or is_last(self._view, self._service, task, task.observed_at)

    def done_at(self) -> Wake:
        """Return when all tasks will have shown that they work, or None if one has not run yet."""
        if self._is_one_shot:
            # With the failure action `continue`, a task that is retried holds nothing up.
            failed_slots = {
                task.slot_key for task in self.tasks if task.id in self._status.failed_tasks
            }
            is_running = any(
                task.is_active and task.slot_key not in failed_slots for task in self.tasks
            )
            return None if is_running else 0
        failed_slots = {
            task.slot_key for task, _ in self._retries if task.id in self._status.failed_tasks
        }
        periods = [(task, self._period) for task in self.tasks]
        periods += [
            (task, period)
            for task, period in self._retries
            if task.is_wanted and task.slot_key not in failed_slots
        ]
        if not all(has_run(task) for task, _ in periods):
            return None
        return max(
            ((task.running_at or task.observed_at) + period for task, period in periods), default=0
        )

    @property
    def is_in_doubt(self) -> bool:
        """Whether a watched task is on a node that may have lost it without saying so yet."""
        view = self._view
        placed = (task for task in self.tasks if task.is_active and task.takes_room)
        # A task on a node that is down does not count.  It may stay wanted until the node returns,
        # and must not suspend the update's deadline for that long.
        return not all(is_confirmed(view, task) or is_away(view, task.node_id) for task in placed)


def find_pending_check(view: View, service: Service) -> CheckState | None:
    """Return the state of the check of the version's answers, or None if the update need not wait."""
    state = view.current(service).check_state
    if state is CheckState.FAILED:
        return state if is_check_enforced(view, service) else None
    if state is CheckState.PASSED:
        return None
    is_serving = any(task.is_wanted and task.is_ready for task in current_tasks(view, service))
    return state if is_serving else None


def is_check_enforced(view: View, service: Service) -> bool:
    """Return whether bad answers pause the update or roll it back.  They never stop a rollback."""
    spec = view.spec(service)
    status = service.update_status
    return (
        value(spec.labels, ANSWER_CHECK) == CheckMode.ENFORCE
        and update_config(spec, is_rollback=False).failure_action is not FailureAction.CONTINUE
        and not (status and status.state.is_rollback)
    )


def find_bad_answers(view: View, service: Service, current: StoredSpec) -> Failure | None:
    """Return the failure of the current version's answers, with the task that has served longest."""
    if current.answers is None or current.check_state is not CheckState.FAILED:
        return None
    running = (task for task in current_tasks(view, service) if task.is_running)
    longest_running = min(running, key=lambda task: task.running_at, default=None)
    task_id = longest_running.id if longest_running else None
    cause = f"{current.answers.cause} (the label {ANSWER_CHECK}={CheckMode.OFF} accepts that)"
    return Failure(cause=cause, task_id=task_id, has_bad_answers=True)


def is_exit_success(view: View, service: Service) -> bool:
    """Return whether an exit with 0 means that the work is done, and not that a server quit."""
    spec = view.spec(service)
    if spec.runs_to_completion:
        return True
    if not spec.restarts_after_success and not _was_server(view, service):
        return True
    return may_finish(view, service)


def _was_server(view: View, service: Service) -> bool:
    """Return whether the tasks of earlier versions ran until they were stopped."""
    cleanliness = Cleanliness(view, service)
    specs = view.specs_of(service.id)
    old_task_states = {
        task.state
        for task in view.tasks_of(service.id).values()
        if task.running_at
        and not cleanliness.is_clean(task)
        and not specs[task.spec_version].is_untried
    }
    if TaskState.COMPLETE in old_task_states:
        return False
    return TaskState.RUNNING in old_task_states or TaskState.SHUTDOWN in old_task_states


def has_run(task: Task) -> bool:
    """Return whether the task has run, or never will, as when its node died and it was replaced."""
    return bool(task.running_at) or task.is_terminal or not task.is_wanted


def _exclude_lost(ended: Sequence[Task], watched: Sequence[Task]) -> list[Task]:
    """Return the ended tasks, except those replaced before their end because their node was down."""
    creation_times: dict[str, list[Timestamp]] = {task.slot_key: [] for task in ended}
    if ended:
        for task in watched:
            if task.slot_key in creation_times:
                creation_times[task.slot_key].append(task.created_at)
    return [
        task
        for task in ended
        if not any(task.created_at < at < task.observed_at for at in creation_times[task.slot_key])
    ]
