"""Records that a version of a service has worked, which makes it the last good one.

The *last good* version is the one to which a failed update returns.

The current version is proven when no update to it is unfinished, and one of its tasks has run for a
few seconds or has done its work.  If its HTTP responses are compared with those of the former
version, that check must have passed too.  A service's first version may be replaced before it is
proven.  It then counts as good if it ran and never failed, because nothing better is known.
"""

from collections.abc import Sequence

from msgspec.structs import replace

from swarmd.defaults import UPDATE_MONITOR
from swarmd.dispatcher.control.monitor import is_exit_success
from swarmd.dispatcher.control.slots import Cleanliness, current_tasks
from swarmd.dispatcher.control.step import NOTHING, Step, earliest, update_config
from swarmd.dispatcher.control.versions import last_good, list_failed_releases
from swarmd.dispatcher.scheduler.readiness import has_completed, is_confirmed
from swarmd.dispatcher.scheduler.stateful import has_one_writer
from swarmd.model.ids import Version
from swarmd.model.reason import Cause, Reason
from swarmd.model.sameness import is_equivalent
from swarmd.model.scheduling.schedule import is_scheduled
from swarmd.model.service import CheckState, Service, StoredSpec
from swarmd.model.settings import CANARY
from swarmd.model.spec import SECOND
from swarmd.model.task import PortState, Task, TaskState
from swarmd.ports import Timestamp
from swarmd.store.entry import PutSpec
from swarmd.store.view import View

#: A task that seems to have run this long really has, even if its engine dropped the event of a
#: crash, because its node inspects all containers every 30 seconds.
_CRASH_DETECTION_DELAY = UPDATE_MONITOR + 30 * SECOND


def prove(view: View, service: Service, now: Timestamp) -> Step:
    """Mark the current version proven once it has worked, or an earlier one if none is good yet."""
    good_version = last_good(view, service)
    current = view.current(service)
    if good_version is current and list_failed_releases(view, service):
        return _mark_proven(current, now)  # the service has rolled back from those releases
    if good_version is current:
        return NOTHING
    if good_version and current.proven_at and is_equivalent(good_version.spec, current.spec):
        # This is a rollback of labels or replicas only, so no task has to prove it.
        return _mark_proven(current, now)
    status = service.update_status
    is_updating = status and (status.state.is_under_way or status.state.is_paused)
    is_provable = not (is_updating or is_scheduled(current.spec.labels))
    has_passed = current.check_state is CheckState.PASSED
    recheck = evidence(view, service, now) if is_provable and has_passed else NOTHING
    if recheck is None:  # the tasks have proven the version
        return _mark_proven(_record_answer(current, current_tasks(view, service)), now)
    if good_version is not None or service.job is not None or len(view.specs_of(service.id)) == 1:
        return recheck
    earlier_step = _prove_earlier_version(view, service, now)
    wake_at = earliest(recheck.wake_at, earlier_step.wake_at)
    return earlier_step if earlier_step.changes else replace(recheck, wake_at=wake_at)


def prove_before_canary(view: View, service: Service, now: Timestamp) -> Step:
    """Prove the version that a canary will run beside, before the canary's update begins.

    If no earlier version has worked, the new version is promoted at once, and updates without
    canaries.  Otherwise, if an earlier version were proven later, the new tasks would become
    canaries although the old tasks have already stopped.

    It is also promoted if the slot's data bears only one writer, since no canary could start.
    """
    current = view.current(service)
    is_first_version = len(view.specs_of(service.id)) == 1
    if CANARY not in current.spec.labels or current.is_promoted or is_first_version:
        return NOTHING
    cannot_overlap = current.is_untried and has_one_writer(view, service)
    if cannot_overlap and not any(task.running_at for task in current_tasks(view, service)):
        put = PutSpec(record=replace(current, is_promoted=True), reason=Reason(Cause.ONE_WRITER))
        return Step(changes=(put,))
    if last_good(view, service):
        return NOTHING
    earlier = _prove_earlier_version(view, service, now)
    if earlier.changes:
        return earlier
    put = PutSpec(record=replace(current, is_promoted=True), reason=Reason(Cause.NO_CANARY))
    return Step(changes=(put,))


def evidence(view: View, service: Service, now: Timestamp) -> Step | None:
    """Return a step that waits for more evidence, or None if the tasks prove the version."""
    spec = view.spec(service)
    tasks = current_tasks(view, service)
    has_exited = any(task.state is TaskState.COMPLETE for task in tasks)
    if has_exited and is_exit_success(view, service) and has_completed(view, service):
        return None
    running = [task for task in tasks if task.is_ready and task.is_wanted]
    if not running or spec.runs_to_completion:
        return NOTHING
    monitor = update_config(spec, is_rollback=False).monitor
    period = min(UPDATE_MONITOR, UPDATE_MONITOR if monitor is None else monitor)
    stable = [task for task in running if task.running_at + period <= now]
    if any(is_confirmed(view, task) for task in stable):
        return None
    due_times = (task.running_at + period for task in running if task.running_at + period > now)
    return Step(wake_at=min(due_times, default=None), is_waiting=bool(stable))


def _prove_earlier_version(view: View, service: Service, now: Timestamp) -> Step:
    """Record the newest outdated version whose tasks worked."""
    cleanliness = Cleanliness(view, service)
    specs = view.specs_of(service.id)
    by_version: dict[Version, list[Task]] = {}
    for task in view.tasks_of(service.id).values():
        if not cleanliness.is_clean(task):
            by_version.setdefault(task.spec_version, []).append(task)
    working_versions = [
        version for version, tasks in by_version.items() if _have_worked(specs[version], tasks, now)
    ]
    if working_versions:
        newest = max(working_versions)
        return _mark_proven(_record_answer(specs[newest], by_version[newest]), now)
    due_times = (
        task.running_at + _CRASH_DETECTION_DELAY
        for tasks in by_version.values()
        for task in tasks
        if task.is_running
    )
    return Step(wake_at=min((at for at in due_times if at > now), default=None))


def _have_worked(stored: StoredSpec, tasks: Sequence[Task], now: Timestamp) -> bool:
    """Return whether these tasks of an outdated version show that it worked."""
    if stored.spec.runs_to_completion:
        return any(task.state is TaskState.COMPLETE for task in tasks)
    started = [task for task in tasks if task.running_at]
    if not started:
        return False
    if any(_has_lasted(task, now) for task in started):
        return True
    return not any(task.has_failed for task in tasks)


def _has_lasted(task: Task, now: Timestamp) -> bool:
    """Return whether a task that has started is known to have run for the monitor period."""
    if task.is_terminal:
        return not task.ended_within(UPDATE_MONITOR)
    return now - task.running_at >= _CRASH_DETECTION_DELAY


def _record_answer(stored: StoredSpec, tasks: Sequence[Task]) -> StoredSpec:
    """Note in the version whether the port of any of its tasks was open."""
    has_answered = any(task.status.port_state is PortState.OPEN for task in tasks)
    return replace(stored, has_answered=has_answered)


def _mark_proven(stored: StoredSpec, now: Timestamp) -> Step:
    put = PutSpec(
        record=replace(stored, proven_at=now, answers=None), reason=Reason(Cause.VERSION_PROVEN)
    )
    return Step(changes=(put,))
