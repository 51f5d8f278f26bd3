"""Queues the backups, prunes and trial restores that are due, and forgets removed services.  Pure.

A *slot* is one replica of a service.  A *prune* deletes old backups, and a *trial* restores a
backup into temporary volumes to test it.  The swarm's own state is backed up too; its operations
have the service name "" and the slot 0.

If due times have passed while there was no leader, the work is done once afterwards.
"""

from collections.abc import Iterable, Iterator

from msgspec.structs import replace

from swarmd.model.cluster import HOUR
from swarmd.model.ids import id_from
from swarmd.model.names import NAMESPACE_LABEL
from swarmd.model.scheduling.schedule import backup_schedule
from swarmd.model.service import Service
from swarmd.model.settings import BACKUP, BACKUP_TRIAL, home_label
from swarmd.model.storage.credentials import is_key_refusal
from swarmd.model.storage.loss import Loss
from swarmd.model.storage.operation import Action, Operation, Phase, operation_id
from swarmd.ports import Timestamp
from swarmd.store.entry import Change, Delete, Kind, PutOperation
from swarmd.store.homes import homes_of
from swarmd.store.marks import former_home_mark
from swarmd.store.view import View
from swarmd.volumes.passwords import are_passwords_due
from swarmd.volumes.repository import (
    find_credentials_time,
    has_only_manual_backups,
    last_good,
    location_of,
)
from swarmd.volumes.requests import queued
from swarmd.volumes.slots import bound_slots, follows_schedule
from swarmd.volumes.trial import delete_unused_networks

#: The delay before a failed backup is tried again.  After 31 minutes, restic ignores any lock that
#: the failed attempt has left.
RETRY = HOUR * 31 // 60
#: The minimum interval between prunes of a slot, and the maximum between backups of the state.  It
#: is an hour short of a day.
_DAY = 23 * HOUR
_MINUTE = HOUR // 60


def due(view: View, now: Timestamp) -> list[Change]:
    """Return the changes that queue what is due, and delete the records of services that are gone."""
    slots = {
        (service.name, slot): service
        for service, slot, _ in bound_slots(view)
        if follows_schedule(view, service, slot)
    }
    due_actions = [
        (action, name, slot)
        for (name, slot), service in slots.items()
        for action in _list_due_for_slot(view, service, slot, now)
    ]
    due_actions += [(action, "", 0) for action in _list_due_for_state(view, now)]
    new_operations = (_queue(view, action, name, slot, now) for action, name, slot in due_actions)
    obsolete = (
        operation
        for operation in view.operations().values()
        if operation.has_ended
        and operation.service
        and view.service_named(operation.service) is None
        if not _is_still_needed(view, operation)
    )
    return [
        *(
            PutOperation(record=operation)
            for operation in new_operations
            if operation.id not in view.open_operations()
        ),
        *(
            Delete(kind=Kind.OPERATION, id=operation.id)
            for operation in obsolete
            if now - operation.since > HOUR
        ),
        *delete_unused_networks(view),
        *(
            Delete(kind=Kind.LOSS, id=loss.id)
            for loss in view.losses().values()
            if _is_obsolete(view, loss)
        ),
    ]


def _queue(view: View, action: Action, service: str, slot: int, now: Timestamp) -> Operation:
    run = id_from("operation", action, service, slot, now)
    operation = queued(view, action, service, slot, run, now)
    if action is Action.PRUNE and has_only_manual_backups(view, service, slot):
        return replace(operation, is_check_only=True)
    return operation


def _is_still_needed(view: View, operation: Operation) -> bool:
    """Return whether to keep the record of a removed service's operation.

    If the service is created again, it needs the record of its last backup.
    """
    label = home_label(operation.service, operation.slot)
    has_backup = operation.action is Action.BACKUP and operation.backup is not None
    return has_backup and bool(homes_of(view, label) or label in view.losses())


def _is_obsolete(view: View, loss: Loss) -> bool:
    """Return whether the record of a slot's lost data can be deleted.

    It is needed while the service exists, while a restore is awaited, and while a node has an old
    copy on which a new service of that name could start.
    """
    has_copies = homes_of(view, loss.id) or any(view.nodes_marked(former_home_mark(loss.service)))
    return not (view.service_named(loss.service) or loss.awaits_restore or has_copies)


def _find_latest(view: View, service: str, slot: int, action: Action) -> Operation | None:
    return view.operations().get(operation_id(service, slot, action))


def _list_due_for_slot(view: View, service: Service, slot: int, now: Timestamp) -> Iterator[Action]:
    labels = view.bound_spec(service).labels
    if (schedule := backup_schedule(labels, BACKUP)) is None:
        if _needs_check(view, service.name, slot, now):
            yield Action.PRUNE
        return
    backup = _find_latest(view, service.name, slot, Action.BACKUP)
    trial = _find_latest(view, service.name, slot, Action.TRIAL)
    since = backup.queued_at if backup else service.meta.updated_at
    if schedule.last_due(now) > since or _is_retry_due(view, backup, now):
        yield Action.BACKUP
    elif backup and backup.phase is Phase.DONE and last_good(view, backup):
        trial_schedule = backup_schedule(labels, BACKUP_TRIAL)
        # After a failed trial, the next backup is tried too.
        if trial_schedule and (
            trial is None
            or trial_schedule.last_due(now) > trial.queued_at
            or (trial.phase is Phase.FAILED and backup.since > trial.since + RETRY)
            or _has_failed_for_former_keys(view, trial)
        ):
            yield Action.TRIAL
        if _needs_prune(view, backup, now):
            yield Action.PRUNE


def _list_due_for_state(view: View, now: Timestamp) -> Iterator[Action]:
    """Yield the due actions for the swarm's state.

    The state is saved after the services' backups, after deployments, and at least daily.
    """
    if not location_of(view):
        return
    state = _find_latest(view, "", 0, Action.BACKUP)
    if (
        state is None
        or now - state.queued_at > _DAY
        or _is_of_former_epoch(view, state)
        or state.queued_at < find_credentials_time(view)
        or _is_retry_due(view, state, now)
        or are_passwords_due(view, state)
    ):
        yield Action.BACKUP
        return
    backups = [
        backup
        for backup in view.operations().values()
        if backup.service and backup.action is Action.BACKUP
    ]
    has_new_backups = any(
        backup.phase is Phase.DONE and backup.since > state.queued_at for backup in backups
    )
    is_round_over = not any(backup.is_under_way for backup in backups) or now - state.since > HOUR
    if (
        (has_new_backups and is_round_over)
        or (state.phase is Phase.DONE and not last_good(view, state))
        or _lacks_deployment(view, state, backups, now)
    ):
        yield Action.BACKUP
    elif _has_saved(state) and _needs_prune(view, state, now):
        yield Action.PRUNE


def _lacks_deployment(
    view: View, state: Operation, backups: Iterable[Operation], now: Timestamp
) -> bool:
    """Return whether a project with a backup has changed since the state was saved.

    A change counts from the next full minute, so a busy swarm saves its state once a minute at most.
    The end of an update counts too, because a rebuilt swarm would go on with an unfinished one.
    """
    services = (view.service_named(backup.service) for backup in backups if backup.backup)
    times = (
        time for service in filter(None, services) for time in _list_change_times(view, service)
    )
    minute_start = now - now % _MINUTE
    return any(state.queued_at < time <= minute_start for time in times)


def _list_change_times(view: View, service: Service) -> Iterator[Timestamp]:
    """Yield when the service's stack last changed, and when its services' updates began and ended."""
    stack = view.spec(service).labels.get(NAMESPACE_LABEL, "")
    if revisions := view.stacks().get(stack):
        yield max(revision.changed_at for revision in revisions.values())
    members = view.services_in(stack) if stack else [service]
    for member in members:
        if status := member.update_status:
            yield status.started_at
            yield status.completed_at


def _is_of_former_epoch(view: View, state: Operation) -> bool:
    """Return whether the state's last backup was queued before the swarm was restored or recovered.

    The state is then saved at once.  A later rebuild learns of the recovery from that backup, and
    so does another swarm with the same id.
    """
    return view.cluster is not None and state.queued_at < view.cluster.restored_at


def _has_saved(state: Operation) -> bool:
    """Return whether a state backup added a snapshot.

    A backup that has failed only because an image was missing has added its snapshot too.
    """
    is_new = state.backup is not None and state.backup.at >= state.queued_at
    return state.phase is Phase.DONE or (state.phase is Phase.FAILED and is_new)


def _is_retry_due(view: View, backup: Operation | None, now: Timestamp) -> bool:
    """Return whether to retry a failed backup now.

    A backup that stopped its slot waits for the schedule instead, because each attempt is an
    outage.
    """
    if backup is None or backup.phase is not Phase.FAILED or backup.has_stopped:
        return False
    is_of_earlier_epoch = view.cluster is not None and backup.queued_at < view.cluster.restored_at
    return (
        is_of_earlier_epoch
        or now - backup.since > RETRY
        or _has_failed_for_former_keys(view, backup)
    )


def _has_failed_for_former_keys(view: View, operation: Operation) -> bool:
    """Return whether the bucket refused the operation's keys, and the swarm has new ones since."""
    return (
        operation.phase is Phase.FAILED
        and is_key_refusal(location_of(view), operation.problem)
        and operation.queued_at < find_credentials_time(view)
    )


def _needs_check(view: View, service: str, slot: int, now: Timestamp) -> bool:
    """Return whether a check of backups without a schedule is due.

    They are checked daily, starting a day after the last backup.
    """
    if not has_only_manual_backups(view, service, slot):
        return False
    backup = _find_latest(view, service, slot, Action.BACKUP)
    check = _find_latest(view, service, slot, Action.PRUNE)
    if check and _has_failed_for_former_keys(view, check):
        return True
    return all(
        operation.has_ended and (operation.is_save or now - operation.queued_at > _DAY)
        for operation in filter(None, (backup, check))
    )


def _needs_prune(view: View, backup: Operation, now: Timestamp) -> bool:
    prune = _find_latest(view, backup.service, backup.slot, Action.PRUNE)
    if prune is None or _has_failed_for_former_keys(view, prune):
        return True
    return prune.queued_at < backup.since and now - prune.queued_at > _DAY
