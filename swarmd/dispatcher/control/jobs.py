"""Creates and stops the tasks of jobs, which run to completion.

A job has one *slot* for each completion that it needs, or for each node if it is global.  Each
slot's work is done once per *run*, which is what Docker calls an iteration.  A new run begins when
a client changes what the tasks are made from, as when a deployment brings a new script.  New labels
or another number of completions begin no run.  Nor does new data in a secret or config, which the
next run gets.

A slot's work is done when one of its tasks of this run has completed.  The completed tasks stay in
the store, so a new leader finds the same slots done as the old leader did.

A scheduled job starts at run 0, which does no work: nothing runs before the first due time.  The
start time of the current run shows which due times have passed.

A container that was asked to stop counts towards the concurrency limit until it has ended.
If runs may overlap, the placed tasks of earlier runs continue, and count towards no limit.

Source: swarmkit orchestrator/jobs, where any update begins a run, and the limit on restarts is
forgotten.
"""

import itertools
from collections.abc import Iterator

import msgspec

from swarmd.dispatcher.control.global_services import on_each_node
from swarmd.dispatcher.control.reasons import because
from swarmd.dispatcher.control.restart import has_given_up, may_run
from swarmd.dispatcher.control.revisions import outdated, renewed
from swarmd.dispatcher.control.slots import (
    Slot,
    SlotKey,
    completed,
    key_of,
    new_task,
    removal,
    slots_of,
)
from swarmd.dispatcher.control.step import NOTHING, Portion, Step
from swarmd.dispatcher.control.versions import next_version, untried, with_image_of
from swarmd.model.ids import Version
from swarmd.model.payload import payload_ids, with_ids
from swarmd.model.reason import Cause, Reason
from swarmd.model.sameness import is_same_work
from swarmd.model.scheduling.schedule import (
    catches_up,
    is_scheduled,
    overlaps_runs,
    schedule_of,
    skips_runs,
)
from swarmd.model.service import JobStatus, Service
from swarmd.model.settings import time_limit
from swarmd.model.spec import SECOND, ReplicatedJob, ServiceSpec
from swarmd.model.task import TaskState
from swarmd.ports import Timestamp
from swarmd.store.entry import Change, PatchTask, PutService, PutSpec, PutTask
from swarmd.store.view import View

#: A run that was missed, for lack of a leader or because the previous run was active, may start
#: this much later.
LATE = 300 * SECOND


def schedule(view: View, service: Service, now: Timestamp) -> Step:
    """Begin the run that is due, with the newest data of secrets and configs."""
    labels = view.spec(service).labels
    job_schedule = schedule_of(labels)
    if job_schedule is None:
        return NOTHING
    assert service.job is not None, service.id
    started_at = max(service.job.started_at, service.job.rescheduled_at)
    since = started_at if catches_up(labels) else max(started_at, now - LATE)
    due = job_schedule.next_after(since)
    if due is None or due > now:
        return Step(wake_at=due)
    tasks = view.tasks_of(service.id).values()
    if skips_runs(labels) and any(task.is_wanted or may_run(view, task) for task in tasks):
        return Step(wake_at=job_schedule.next_after(now))
    changes = because(Reason(Cause.RUN_DUE), started_run(view, service, now))
    return Step(changes=changes, wake_at=job_schedule.next_after(now))


def started_run(
    view: View, service: Service, now: Timestamp, args: tuple[str, ...] = ()
) -> list[Change]:
    """Return the changes that start the next run.  `args` go into a spec that only this run uses."""
    replace = msgspec.structs.replace
    spec = view.spec(service)
    newer_revisions = outdated(view, spec)
    # `renewed` returns a new spec and then the service, or nothing if no revision is newer.
    renewal = renewed(view, service, newer_revisions, now) or (PutService(record=service),)
    *spec_changes, put_service = renewal
    assert isinstance(put_service, PutService)
    job = next_run(service.job, now)
    if args:
        new_ids = {old: new.id for old, new in newer_revisions.items()}
        template = with_ids(spec, new_ids).task_template
        assert template.container_spec is not None, service.id
        template = replace(template, container_spec=replace(template.container_spec, args=args))
        version = Version(next_version(view, service) + len(spec_changes))
        stored = untried(service.id, version, replace(spec, task_template=template))
        stored = with_image_of(view.current(service), stored)
        spec_changes.append(PutSpec(record=stored))
        job = replace(job, spec_version=stored.version)
    return [*spec_changes, PutService(record=replace(put_service.record.resume(), job=job))]


def is_before_its_first_run(view: View, service: Service) -> bool:
    """Return whether the job has not run yet, and waits for its schedule or for `service run`."""
    job = service.job
    assert job is not None, service.id
    return job.awaits_run or (job.iteration == 0 and is_scheduled(view.spec(service).labels))


def retire(view: View, service: Service, _now: Timestamp) -> Step:
    """Ask tasks to stop that belong to an earlier run, or whose work another task has done."""
    assert service.job is not None, service.id
    done_slots = completed(view, service)
    overlaps = overlaps_runs(view.spec(service).labels)
    batch = Portion()
    for task in [task for task in view.tasks_of(service.id).values() if task.is_wanted]:
        is_current_run = task.job_iteration == service.job.iteration
        if is_current_run and key_of(task) not in done_slots:
            continue
        if overlaps and not is_current_run and may_run(view, task):
            continue
        stop = PatchTask(id=task.id, desired_state=TaskState.SHUTDOWN)
        if not batch.takes([stop], Reason(Cause.WORK_OBSOLETE)):
            break
    return batch.step()


def expire(view: View, service: Service, now: Timestamp) -> Step:
    """Stop the tasks of slots that have not completed within `swarmd.time-limit`.

    A slot's time counts from the start of its first attempt.  It starts again after a failure of
    its host.
    """
    limit = time_limit(view.spec(service).labels)
    if not limit:
        return NOTHING
    batch = Portion()
    deadlines = []
    is_waiting = False
    for task in view.tasks_of(service.id).values():
        started_at = task.tried_since or task.running_at
        if not (started_at and task.is_active):
            continue
        if now < started_at + limit:
            deadlines.append(started_at + limit)
        elif task.takes_room and view.contact.is_silent(task.node_id):
            is_waiting = True
        else:
            overdue = msgspec.structs.replace(task.asked_to(TaskState.SHUTDOWN), is_overdue=True)
            if not batch.takes([PutTask(record=overdue)], Reason(Cause.TIME_LIMIT)):
                break
    return msgspec.structs.replace(batch.step(min(deadlines, default=None)), is_waiting=is_waiting)


def replicated_job(view: View, service: Service, now: Timestamp) -> Step:
    """Create tasks for the job's remaining slots, up to its concurrency limit."""
    if is_before_its_first_run(view, service):
        return NOTHING
    mode = view.spec(service).mode.replicated_job or ReplicatedJob()
    total = mode.total_completions or 0
    max_concurrent = mode.max_concurrent or 0
    done_slots = completed(view, service)
    busy_slots = _busy_slots(view, service)
    slots = slots_of(view, service).values()
    batch = Portion()
    for slot in slots:
        if slot.number <= total or slot.number in done_slots:
            continue
        # A task that has not ended may still complete, and that must stay on record.
        has_ended = all(task.is_terminal for task in slot.tasks)
        changes = removal(slot) if has_ended else _stop(slot)
        if not batch.takes(changes, Reason(Cause.WORK_OBSOLETE)):
            return batch.step()
    given_up_slots = {slot.number for slot in slots if _has_given_up(view, service, slot)}
    settled_slots = given_up_slots | done_slots | busy_slots
    remaining_slots = (number for number in range(1, total + 1) if number not in settled_slots)
    startable_count = max(0, max_concurrent - len(busy_slots))
    for number in itertools.islice(remaining_slots, startable_count):
        task = new_task(view, service, now, slot=number)
        if not batch.takes([PutTask(record=task)], Reason(Cause.WORK_LEFT)):
            break
    return batch.step()


def _stop(slot: Slot) -> Iterator[Change]:
    for task in slot.wanted:
        yield PatchTask(id=task.id, desired_state=TaskState.SHUTDOWN)


def global_job(view: View, service: Service, now: Timestamp) -> Step:
    """Create a task on each eligible node that has not completed the run, while the run is open."""
    if is_before_its_first_run(view, service):
        return NOTHING
    settled_slots = completed(view, service) | _busy_slots(view, service)
    is_open = _is_run_open(view, service, now)

    def is_filled(slot: Slot | None) -> bool:
        if not is_open:
            return True
        if slot is None:
            return False
        return key_of(slot.newest) in settled_slots or _has_given_up(view, service, slot)

    return on_each_node(view, service, now, is_filled)


def _is_run_open(view: View, service: Service, now: Timestamp) -> bool:
    """Return whether a node may still begin a global job's run.

    A scheduled run is time-bound: it closes when its tasks have ended, and at the latest after
    `LATE`.  With catch-up, or without a schedule, a run stays open.
    """
    job = service.job
    labels = view.spec(service).labels
    assert job is not None, service.id
    if catches_up(labels) or not is_scheduled(labels):
        return True
    tasks = [
        task for task in view.tasks_of(service.id).values() if task.job_iteration == job.iteration
    ]
    return now < job.started_at + LATE and (not tasks or any(task.is_wanted for task in tasks))


def _busy_slots(view: View, service: Service) -> frozenset[SlotKey]:
    """Return the slots with a task that is to run, or whose container may not have ended yet."""
    tasks = list(view.tasks_of(service.id).values())
    if service.job and overlaps_runs(view.spec(service).labels):
        tasks = [task for task in tasks if task.job_iteration == service.job.iteration]
    return frozenset(key_of(task) for task in tasks if task.is_wanted or may_run(view, task))


def _has_given_up(view: View, service: Service, slot: Slot) -> bool:
    """Return whether the slot's last task failed in this run, and must not be restarted."""
    assert service.job is not None, service.id
    newest = slot.newest
    is_current_run = newest.job_iteration == service.job.iteration
    return is_current_run and not newest.is_wanted and has_given_up(view, service, newest)


# ---- runs


def updated_job(
    view: View, service: Service, new: ServiceSpec, now: Timestamp, *, is_rollback: bool = False
) -> JobStatus | None:
    """Return the job's status once it has the new spec.

    Under a new schedule, the due times before `now` do not count as missed.
    """
    old = view.spec(service)
    job = service.job
    if job is None:
        return None
    if _starts_new_run(old, new, is_rollback=is_rollback):
        return next_run(job, now)
    old_schedule = (is_scheduled(old.labels), schedule_of(old.labels))
    new_schedule = (is_scheduled(new.labels), schedule_of(new.labels))
    if old_schedule != new_schedule:
        has_not_run = is_before_its_first_run(view, service) and not view.tasks_of(service.id)
        awaits_run = has_not_run and not is_scheduled(new.labels)
        return msgspec.structs.replace(job, rescheduled_at=now, awaits_run=awaits_run)
    return job


def _starts_new_run(old: ServiceSpec, new: ServiceSpec, *, is_rollback: bool) -> bool:
    """Return whether a change of a job's spec starts a run at once.

    For a scheduled job only `--force` does; other changes take effect at the next scheduled run.
    A rollback also changes the counter of `--force`, but nobody asked for a run then.
    """
    if is_scheduled(new.labels):
        return not is_rollback and old.task_template.force_update != new.task_template.force_update
    if not is_same_work(old, new):
        return True
    return not is_rollback and set(payload_ids(old)) != set(payload_ids(new))


def first_run(spec: ServiceSpec, now: Timestamp) -> JobStatus | None:
    """Return the initial job status of a new service, or None if it is not a job."""
    return JobStatus(started_at=now) if spec.mode.kind.is_job else None


def next_run(job: JobStatus | None, now: Timestamp) -> JobStatus:
    """Return the job's status at the start of its next run."""
    assert job is not None, "only a job has runs"
    return JobStatus(iteration=job.iteration + 1, started_at=now)
