"""Describes operations to users, and finds what is wrong with the backups.  Pure.

An *operation* is a move, backup or restore of the volumes of a *slot* (one replica, such as
`db.1`).  A *trial* is a test restore, a *prune* deletes old backups, and a *mirror* is a copy on a
second node.  The `Shown*` classes are the forms in which the API returns these records.
"""

import contextlib
from collections.abc import Iterator

import msgspec

from swarmd.dispatcher.scheduler.data_steps import advise_taking_backup
from swarmd.errors import PreconditionError
from swarmd.lib.golang import duration_text, size_text
from swarmd.model.base import docker_name
from swarmd.model.cluster import HOUR
from swarmd.model.node import Node
from swarmd.model.service import Service
from swarmd.model.settings import BACKUP
from swarmd.model.spec import SECOND
from swarmd.model.storage.mirror import Mirror
from swarmd.model.storage.operation import Action, Backup, Mode, Operation, Phase, operation_id
from swarmd.model.storage.protection import is_protected
from swarmd.model.storage.volumes import SHARED_HOME
from swarmd.ports import Timestamp
from swarmd.store.find import refer_to_node
from swarmd.store.homes import is_owner
from swarmd.store.losses import describe_unreachable_mirror, find_newest_copy
from swarmd.store.view import View
from swarmd.store.volume_records import list_kept_mounts
from swarmd.volumes.repository import has_only_manual_backups, last_good, location_of
from swarmd.volumes.slot_folders import list_saved_folders
from swarmd.volumes.slots import bound_slots, describe_unsaved_data, follows_schedule, slot_volumes
from swarmd.wire.times import rfc3339

#: A backup is overdue this long after it was due.
GRACE = 2 * HOUR
_MINUTE = 60 * SECOND
_SCHEDULED_ACTIONS = (Action.BACKUP, Action.TRIAL, Action.PRUNE)
_ACTION_TEXTS = {
    (Action.MOVE, Phase.ONLINE): "copying while the task runs",
    (Action.MOVE, Phase.OFFLINE): "copying the last changes",
    (Action.BACKUP, Phase.ONLINE): "saving",
    (Action.BACKUP, Phase.OFFLINE): "saving while the task is stopped",
    (Action.IMPORT, Phase.ONLINE): "copying into a new volume",
    (Action.EXPORT, Phase.ONLINE): "reading the volume",
    (Action.EXPORT, Phase.OFFLINE): "reading the volume while no task runs",
    (Action.PRUNE, Phase.ONLINE): "checking the repository, and deleting old backups",
}
_PHASE_TEXTS = {
    Phase.ONLINE: "reading the backup",
    Phase.LOADING: "loading the dump into new volumes",
    Phase.UNLOADING: "stopping the service that loaded the dump",
    Phase.STOPPING: "stopping the task",
    Phase.SWITCHING: "switching to the new volumes",
}


class ShownBackup(msgspec.Struct, frozen=True, kw_only=True, rename=docker_name):
    """A backup as the API returns it (docs/reference/api.md)."""

    id: str
    #: the slot, such as `db.1`; empty for the swarm's state
    slot: str
    time: str
    mode: Mode
    size_bytes: int
    #: present only for a live backup that has read a snapshot
    is_snapshot: bool | msgspec.UnsetType = msgspec.UNSET
    #: present only in a repository's listing: an `ancestry.Writer`
    writer: str | msgspec.UnsetType = msgspec.UNSET
    #: present only for another swarm's backup that a restore takes only if it is named
    is_foreign: bool | msgspec.UnsetType = msgspec.UNSET


class ShownMirror(msgspec.Struct, frozen=True, kw_only=True, rename=docker_name):
    """A mirror as the API returns it (docs/reference/api.md)."""

    slot: str
    #: the hostname of the node with the copy, or else of the one that is to get it
    node: str
    #: the time of the copy; empty if there is none
    time: str
    #: whether no backup is newer than the copy, and the copy's node can read it now
    is_newest: bool
    #: a one-line description of the mirror's state
    text: str
    #: whether the mirror has no recent copy
    is_late: bool = False
    #: whether the slot's volumes have yet to move into the pool
    needs_move: bool = False


class ShownOperation(msgspec.Struct, frozen=True, kw_only=True, rename=docker_name):
    """An operation as the API returns it (docs/reference/api.md)."""

    id: str
    action: Action
    #: a title such as `backup of db.1`
    title: str
    #: the slot, such as `db.1`; empty for the swarm's state
    slot: str
    phase: Phase
    since: str
    #: one line that says what the operation does, what it waits for, or why it failed
    text: str
    #: the hostname of the slot's home when the operation began
    source: str
    #: the hostname of the node that does the work
    node: str
    volumes: tuple[str, ...]
    #: the volumes in which the previous data is kept
    kept: tuple[str, ...]
    #: the services that share the home
    sharers: tuple[str, ...]
    backup: ShownBackup | None
    stops_task: bool
    #: what a restore or a trial did not bring back
    warnings: tuple[str, ...] = ()
    #: present only if it copies folders of the host
    folders: tuple[str, ...] | msgspec.UnsetType = msgspec.UNSET
    #: present only for a failure that is tried again unless it is cancelled
    is_retried: bool | msgspec.UnsetType = msgspec.UNSET
    is_for_drain: bool | msgspec.UnsetType = msgspec.UNSET
    #: present only if the hostname in `source` does not identify that node
    source_id: str | msgspec.UnsetType = msgspec.field(name="SourceID", default=msgspec.UNSET)
    #: present only if the hostname in `node` does not identify that node
    target_id: str | msgspec.UnsetType = msgspec.field(name="TargetID", default=msgspec.UNSET)


def shown_backup(service: str, backup: Backup) -> ShownBackup:
    """Convert a service's backup to its API form."""
    return ShownBackup(
        id=backup.id,
        slot=f"{service}.{backup.slot}" if service else "",
        time=rfc3339(backup.at),
        mode=backup.mode,
        size_bytes=backup.size_bytes,
        is_snapshot=backup.is_snapshot or msgspec.UNSET,
    )


def shown_mirror(view: View, mirror: Mirror, now: Timestamp) -> ShownMirror:
    """Convert a mirror to its API form."""
    slot = (mirror.service, mirror.slot)
    copy = mirror.copy
    newest = find_newest_copy(view, slot)
    node = view.node(copy.node_id if copy else mirror.target)
    state = "late" if copy else "no copy yet"
    if mirror.has_conflict:
        state = "has writes that the home lacks"
    if mirror.is_late(now) or mirror.has_conflict:
        text = f"{state}: see `swarmd service explain {mirror.service}`"
    else:
        text = f"copied every {duration_text(mirror.interval)}"
    return ShownMirror(
        slot=mirror.subject,
        node=node.hostname if node else "",
        time=rfc3339(copy.at) if copy else "",
        is_late=mirror.is_late(now),
        needs_move=mirror.needs_move,
        is_newest=bool(newest and newest.is_mirror and not describe_unreachable_mirror(view, slot)),
        text=text,
    )


def _get_id_if_ambiguous(view: View, node: Node | None) -> str | msgspec.UnsetType:
    return node.id if node and refer_to_node(view, node) == node.id else msgspec.UNSET


def shown(view: View, operation: Operation) -> ShownOperation:
    """Convert an operation to its API form."""
    source = view.node(operation.source)
    node = view.node(operation.node_id)
    switches_volumes = operation.action in (Action.MOVE, Action.RESTORE, Action.IMPORT)
    needs_stop = switches_volumes or operation.mode is Mode.STOPPED
    return ShownOperation(
        id=operation.run,
        action=operation.action,
        title=operation.title,
        slot=operation.subject if operation.service else "",
        phase=operation.phase,
        since=rfc3339(operation.since),
        text=status_text(drop_followed_advice(view, operation)),
        source=source.hostname if source else "",
        node=node.hostname if node else "",
        volumes=tuple(volume.name for volume in operation.volumes),
        kept=operation.kept,
        sharers=operation.sharers,
        backup=shown_backup(operation.service, operation.backup) if operation.backup else None,
        stops_task=not operation.is_unmounted and needs_stop,
        warnings=operation.warnings,
        folders=operation.folders or msgspec.UNSET,
        is_retried=operation.is_retried or msgspec.UNSET,
        is_for_drain=operation.is_for_drain or msgspec.UNSET,
        source_id=_get_id_if_ambiguous(view, source),
        target_id=_get_id_if_ambiguous(view, node),
    )


def drop_followed_advice(view: View, operation: Operation) -> Operation:
    """Return the operation without its failure's advice to restore the slot, if that was done since.

    A failure is stored as text.  A second restore would lose what the slot wrote after the first.
    """
    restore = view.operations().get(operation_id(operation.service, operation.slot, Action.RESTORE))
    if operation.phase is not Phase.FAILED or restore is None:
        return operation
    if restore.phase is not Phase.DONE or restore.since <= operation.since or restore.starts_empty:
        return operation
    purpose = advise_taking_backup(operation.subject).purpose
    cause, advice, _ = operation.problem.partition(f". To {purpose}")
    if not advice:
        return operation
    problem = f"{cause}. {operation.subject} has been restored since"
    return msgspec.structs.replace(operation, problem=problem)


def status_text(operation: Operation) -> str:
    """Describe the progress, as in `copying while the task runs (1.2GiB of 2GiB)`."""
    phase = operation.phase
    done = operation.done_bytes
    total = operation.total_bytes
    if operation.problem:
        return f"{'failed' if phase is Phase.FAILED else 'waiting'}: {operation.problem}"
    text = _ACTION_TEXTS.get((operation.action, phase)) or _PHASE_TEXTS.get(phase) or phase.value
    if phase is Phase.ONLINE and operation.is_check_only:
        return "reading a part of the repository"
    if phase in (Phase.ONLINE, Phase.OFFLINE) and operation.stays_on_node:
        text = "reading the snapshot" if operation.snapshot else "saving in the pool"
        if operation.old_copies:
            text = "reading the old copy"
        if operation.starts_empty:
            text = "making empty volumes"
    if phase is Phase.ONLINE and operation.reads_mirror:
        return "taking the mirror's copy"
    if phase is Phase.ONLINE and operation.mode is Mode.STOPPED and not operation.has_archive:
        return "opening the repository"
    if not (done and operation.is_under_way):
        return text
    is_whole = phase is Phase.ONLINE or operation.has_archive
    of_total = f" of {size_text(total)}" if is_whole and done <= total else ""
    return f"{text} ({size_text(done)}{of_total})"


def scheduled(view: View) -> Iterator[Operation]:
    """Yield the latest backups, trials and prunes of whatever is still to be backed up or checked."""
    for operation in view.operations().values():
        if operation.action in _SCHEDULED_ACTIONS and _is_still_scheduled(view, operation):
            yield operation


def _is_still_scheduled(view: View, operation: Operation) -> bool:
    service = view.service_named(operation.service)
    if service is None:
        return not operation.service and bool(location_of(view))
    if not follows_schedule(view, service, operation.slot):
        return False
    if operation.is_check_only and has_only_manual_backups(view, service.name, operation.slot):
        return True
    return bool(view.spec(service).labels.get(BACKUP))


def overdue(operation: Operation, now: Timestamp) -> int:
    """Return for how many nanoseconds a backup has been due, or 0 until that exceeds `GRACE`."""
    late = now - operation.owed_since if operation.owed_since else 0
    return late if late > GRACE else 0


def problems(view: View, now: Timestamp) -> Iterator[tuple[Operation, str]]:
    """Yield each scheduled operation that has failed or is overdue, with a sentence that says so."""
    for stored in scheduled(view):
        operation = drop_followed_advice(view, stored)
        if not operation.has_ended and (late := overdue(operation, now) // _MINUTE * _MINUTE):
            yield (
                operation,
                f"the {operation.title} was due {duration_text(late)} ago; {status_text(operation)}",
            )
        elif operation.failure:
            yield operation, f"the last {operation.title} failed: {operation.failure}"


def list_unsaved_services(view: View) -> list[Service]:
    """Return the owners of homes with volumes of which no backup exists, and none is scheduled."""
    services: dict[str, Service] = {}
    for service, slot, node in bound_slots(view):
        backup_record = view.operations().get(operation_id(service.name, slot, Action.BACKUP))
        is_scheduled = location_of(view) and view.spec(service).labels.get(BACKUP)
        if (
            service.name in services
            or is_scheduled
            or (backup_record and last_good(view, backup_record))
        ):
            continue
        with contextlib.suppress(PreconditionError):  # no backup could save such a volume
            volumes = slot_volumes(view, service, slot, node, writable_only=True, skip_binds=True)
            if volumes or list_saved_folders(view, service, slot, node):
                services[service.name] = service
    return [services[name] for name in sorted(services)]


def has_lost_owner(view: View, service: Service) -> bool:
    """Return whether the owner of a protected service's home is gone, or has left that home.

    The owner is the service that made the backups and mirrors.
    """
    spec = view.bound_spec(service)
    owner = spec.labels.get(SHARED_HOME)
    if not (owner and is_protected(spec.labels)):
        return False
    return not is_owner(view, owner) and bool(list_kept_mounts(spec))


def data_lines(view: View, service: str, now: Timestamp) -> tuple[str, ...]:
    """Describe the service's operations and backups, as lines for `service explain`."""
    lines = {
        operation.id: text
        for operation, text in problems(view, now)
        if operation.service == service
    }
    for operation in view.operations().values():
        if operation.service != service:
            continue
        if not operation.has_ended:
            lines.setdefault(operation.id, f"{operation.title}: {status_text(operation)}")
        elif operation.action is Action.BACKUP and (backup := last_good(view, operation)):
            when = f"{rfc3339(backup.at)[:19]}Z"
            mode = "snapshot" if backup.is_snapshot else backup.mode
            lines[f"{operation.id}/good"] = (
                f"the last good {operation.title} is from {when} ({mode})"
            )
        if operation.phase is Phase.DONE and operation.warnings:
            lines[operation.id] = (
                f"the last {operation.title} warned: {'; '.join(operation.warnings)}"
            )
    record = view.service_named(service)
    unsaved = (
        describe_unsaved_data(view, record)
        if record and view.spec(record).labels.get(BACKUP)
        else ()
    )
    return (*(lines[key] for key in sorted(lines)), *unsaved)
