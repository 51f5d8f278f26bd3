"""Deletes the records that are no longer needed from the store, and so from the nodes.

This covers tasks that are marked REMOVE, the ended tasks of each slot (replica) beyond the history
limit, and the spec versions that nothing refers to.

A task that is deleted from the store drops out of its node's assignments, and the agent removes its
container.  So a task is deleted only if it has ended or never reached a node.

Source: swarmkit orchestrator/taskreaper/task_reaper.go.
"""

import itertools
from collections import Counter
from collections.abc import Container, Iterable, Iterator

from swarmd.dispatcher.control.reasons import because
from swarmd.dispatcher.control.slots import Roster, Slot, alone, is_completion, key_of, roster
from swarmd.dispatcher.control.step import NOTHING, Portion, Step, restart_policy
from swarmd.dispatcher.control.versions import last_good, list_failed_releases
from swarmd.dispatcher.scheduler.former_files import find_last_runs
from swarmd.model.ids import ServiceID, Version
from swarmd.model.payload import payload_ids
from swarmd.model.reason import Cause, Reason
from swarmd.model.service import Service, StoredSpec
from swarmd.model.task import Task, TaskState
from swarmd.ports import Timestamp
from swarmd.store.entry import Change, Delete, Kind, PatchTask
from swarmd.store.rows import spec_id
from swarmd.store.view import View


def reap(view: View, service: Service, _now: Timestamp) -> Step:
    """Delete tasks marked REMOVE, history beyond the limit, and unused specs."""
    marked_tasks = [
        task
        for task in view.tasks_of(service.id).values()
        if task.desired_state is TaskState.REMOVE
    ]
    task_deletions = _delete_tasks(
        itertools.chain(filter(_is_deletable, marked_tasks), _find_excess_history(view, service))
    )
    if task_deletions.is_unfinished:
        return task_deletions
    # The newest version stays even if it is not current: its number must not be reused.
    newest_version = max(view.specs_of(service.id))
    kept_versions = (*list_needed_versions(view, service), newest_version)
    spec_deletions = _delete_specs(_unused_specs(view, service.id, task_deletions, kept_versions))
    return Step(changes=(*task_deletions.changes, *because(Reason(Cause.UNUSED), spec_deletions)))


def reap_gone(view: View, service_id: ServiceID) -> Step:
    """Remove the remaining tasks and specs of a removed service."""
    tasks = view.tasks_of(service_id).values()
    batch = Portion()
    reason = Reason(Cause.SERVICE_REMOVED)
    for task in tasks:
        if task.desired_state is TaskState.REMOVE or task.state is TaskState.ORPHANED:
            continue
        if not batch.takes([PatchTask(id=task.id, desired_state=TaskState.REMOVE)], reason):
            return batch.step()
    task_deletions = _delete_tasks(
        task for task in tasks if _is_deletable(task) or task.state is TaskState.ORPHANED
    )
    spec_deletions: list[Change] = []
    if not task_deletions.is_unfinished:
        spec_deletions = _delete_specs(_unused_specs(view, service_id, task_deletions))
    return Step(
        changes=(
            *batch.step().changes,
            *task_deletions.changes,
            *because(Reason(Cause.UNUSED), spec_deletions),
        ),
        is_unfinished=task_deletions.is_unfinished,
    )


def outlived(view: View, service: Service) -> list[Change]:
    """Return the deletions of the spec versions that become unused when `service` is written.

    The caller commits them together with that write.  A spec that names secrets or configs is left
    to `reap`, because their older revisions may have to be deleted with the spec.
    """
    unused = _unused_specs(view, service.id, kept=list_needed_versions(view, service))
    return _delete_specs(stored for stored in unused if not payload_ids(stored.spec))


def list_needed_versions(view: View, service: Service) -> tuple[Version | None, ...]:
    """Return the versions that the service runs, or may return to."""
    good_version = last_good(view, service)
    versions = (service.spec_version, service.previous_spec_version, service.task_version)
    # A release has failed if its tasks answered HTTP requests badly.  Keep one version of each such
    # release for `find_data_owner`.  Scaling gives a release several versions, but they share the
    # time of the failure, so that time identifies the release.
    failed_releases = reversed(list_failed_releases(view, service))
    version_by_failure_time = {
        stored.answers_failed_at: stored.version for stored in failed_releases
    }
    return (
        *versions,
        good_version.version if good_version else None,
        *version_by_failure_time.values(),
    )


def _is_deletable(task: Task) -> bool:
    return task.desired_state is TaskState.REMOVE and _has_no_container(task)


def _has_no_container(task: Task) -> bool:
    """Return whether the task has ended, or never reached an agent."""
    return task.is_terminal or task.state.rank < TaskState.ASSIGNED.rank


def _find_excess_history(view: View, service: Service) -> Iterable[Task]:
    """Yield each slot's ended tasks beyond the retention limit, which counts the live task too.

    If the restart policy limits the attempts, the retention limit is raised to keep all of them,
    and the task before the first restart.
    """
    limit = view.cluster.spec.orchestration.task_history_retention_limit if view.cluster else 5
    if limit < 0:
        return
    attempts = restart_policy(view.spec(service)).max_attempts or 0
    limit = max(1, limit, attempts + 1 if attempts else 0)
    service_roster = roster(view, service)
    long_slots = list(_slots_longer_than(limit, service_roster))
    last_runs = find_last_runs(view, service) if long_slots else {}
    for slot in long_slots:
        excess = len(slot.tasks) - limit
        for task in reversed(slot.tasks[1:]):  # oldest first; the newest holds the slot's state
            if excess <= 0:
                break
            if is_completion(service, task):
                continue  # without this completed task, the job would repeat the slot's work
            if last_runs.get(task.slot_key) is task:
                continue  # its container has the files that the slot's next task inherits
            if not task.is_wanted and _has_no_container(task):
                excess -= 1
                yield task


def _slots_longer_than(count: int, service_roster: Roster) -> Iterator[Slot]:
    """Yield the slots that have more than `count` tasks, in any order."""
    yield from (slot for slot in service_roster.slots.values() if len(slot.tasks) > count)
    # The roster lists a slot in a steady state ("quiet") only by its one wanted task.  Such a slot
    # is too long if it also has `count` earlier tasks.  `alone` builds its `Slot`, and `whole` adds
    # those earlier tasks.
    history_lengths = Counter(map(key_of, service_roster.history))
    if history_lengths and max(history_lengths.values()) >= count:
        long_steady_slots = [
            alone(task)
            for task in service_roster.quiet_tasks()
            if history_lengths[key_of(task)] >= count
        ]
        yield from service_roster.whole(long_steady_slots)


def _delete_tasks(tasks: Iterable[Task]) -> Step:
    batch = Portion()
    for task in tasks:
        if not batch.takes([Delete(kind=Kind.TASK, id=task.id)], Reason(Cause.UNUSED)):
            break
    return batch.step()


def _unused_specs(
    view: View, service_id: ServiceID, deletions: Step = NOTHING, kept: Container[int | None] = ()
) -> list[StoredSpec]:
    """Return the versions that neither the service nor a task refers to after `deletions`."""
    candidates = [
        stored for stored in view.specs_of(service_id).values() if stored.version not in kept
    ]
    if not candidates:
        return []
    deleted_ids = {change.id for change in deletions.changes if isinstance(change, Delete)}
    used_versions = {
        task.spec_version
        for task in view.tasks_of(service_id).values()
        if task.id not in deleted_ids
    }
    return [stored for stored in candidates if stored.version not in used_versions]


def _delete_specs(specs: Iterable[StoredSpec]) -> list[Change]:
    return [Delete(kind=Kind.SPEC, id=spec_id(stored)) for stored in specs]
