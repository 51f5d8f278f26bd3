"""Keeps a volume's backups reachable when its service is renamed or replaced.  Pure.

Services that mount the same volumes share a *home*, the node with those volumes.  One of the
services is the *owner*, and the backups are stored under its name.  If the owner changes, the new
owner inherits the record of the last backup, and that record lists the former owner's name.  So any
code that asks for the last backup finds it.  New backups go to the repository of the new name, and
the repositories of former names are only read.
"""

from collections.abc import Callable, Iterator, Mapping

from msgspec.structs import replace

from swarmd.model.ids import id_from
from swarmd.model.names import NAMESPACE_LABEL
from swarmd.model.service import Service
from swarmd.model.settings import home_label, is_sticky
from swarmd.model.storage.homes import volumes_of
from swarmd.model.storage.operation import Action, Backup, Operation, Phase, operation_id
from swarmd.model.storage.volumes import SHARED_HOME, expand_slot
from swarmd.ports import Timestamp
from swarmd.store.entry import Change, Delete, Kind, PutLoss, PutOperation
from swarmd.store.homes import homes_of
from swarmd.store.losses import find_last_backup
from swarmd.store.view import View
from swarmd.volumes.lookups import sharers

#: Each former name adds one run of restic to a listing of backups.
_MAX_FORMER_NAMES = 8
#: What to say of a slot whose last backup is not `is_readable`.
UNREADABLE_BACKUP = "its last backup lies under a former name, which now stands for other data"


def find_former_names(view: View, service: str, slot: int) -> Mapping[str, str]:
    """Return the slot's `Backup.former_names`, without those whose repository now serves other data."""
    owner = view.service_named(service)
    backup = find_last_backup(view, (service, slot))
    if owner is None or backup is None:
        return {}
    return {
        name: last_id
        for name, last_id in backup.former_names.items()
        if name != owner.name and not _has_other_data(view, name, owner)
    }


def is_readable(view: View, service: Service, slot: int, backup: Backup) -> bool:
    """Return whether a slot may read its last backup, which can lie under a former name."""
    names = {name for name, last_id in backup.former_names.items() if last_id == backup.id}
    if not names or service.name in names:  # the service may have returned to that name
        return True
    return not names.isdisjoint(find_former_names(view, service.name, slot))


def inherit_backups(
    view: View, owner: Service, is_of_stack: Callable[[str], bool], now: Timestamp
) -> Iterator[Change]:
    """Yield the changes that give the owner of a shared home the backups of its volumes.

    `is_of_stack` tells whether the name of a removed service belongs to the owner's stack.
    """
    current = view.operations().get(operation_id(owner.name, 1, Action.BACKUP))
    candidates = [
        (operation, operation.backup)
        for operation in view.operations().values()
        if (operation.action, operation.slot) == (Action.BACKUP, 1)
        if operation.backup and operation.service != owner.name
        if _should_inherit(operation.backup, current)
        if view.service_named(operation.service) or is_of_stack(operation.service)
        if not _has_other_data(view, operation.service, owner)
    ]
    volumes = _list_home_volumes(view, owner)
    matches = [
        (operation, backup)
        for operation, backup in candidates
        if volumes & _list_saved_volumes(operation)
    ]
    if matches:
        former, backup = max(matches, key=_rank_by_recency)
        yield PutOperation(record=_make_inherited_record(former, backup, owner, now))
        yield from _transfer_loss(view, former, owner)


def _rank_by_recency(candidate: tuple[Operation, Backup]) -> tuple[Timestamp, int]:
    """Return a sort key that is highest for the newest backup, and then for the most renames."""
    _, backup = candidate
    return backup.at, len(backup.former_names)


def _should_inherit(backup: Backup, current: Operation | None) -> bool:
    """Return whether `backup` should replace the slot's current record.

    A slot keeps its own last backup, unless it has returned to a former name and its own backup is
    the older one.
    """
    if current is None or current.backup is None:
        return current is None or current.has_ended
    return (
        current.has_ended
        and current.service in backup.former_names
        and backup.at > current.backup.at
    )


def _make_inherited_record(
    former: Operation, backup: Backup, owner: Service, now: Timestamp
) -> Operation:
    # The former owner may have inherited this backup too.  Then the backup is in the repository of
    # an even earlier name, which is listed already.
    is_from_former = backup.id not in backup.former_names.values()
    names = dict(backup.former_names)
    if is_from_former:
        names[former.service] = backup.id
    latest_names = dict(list(names.items())[-_MAX_FORMER_NAMES:])
    return Operation(
        action=Action.BACKUP,
        service=owner.name,
        slot=1,
        run=id_from("inherited", owner.id, backup.id),
        phase=Phase.DONE,
        queued_at=now,
        since=min(backup.at, now),
        volumes=former.volumes,
        # An attempt that has failed may have read other volumes than those of `backup`.
        source_stamps=former.source_stamps if former.phase is Phase.DONE else (),
        mode=backup.mode,
        backup=replace(backup, former_names=latest_names),
    )


def _transfer_loss(view: View, former: Operation, owner: Service) -> Iterator[Change]:
    """Pass the record of lost data to the new owner, and delete the former owner's records.

    A replica whose node was lost must wait for its restore under its new name too.
    """
    label = home_label(owner.name, 1)
    service = view.service_named(former.service)
    loss = view.losses().get(home_label(former.service, 1))
    if loss and loss.awaits_restore and not homes_of(view, label):
        yield PutLoss(record=replace(loss, service=owner.name))
    if service and view.bound_spec(service).labels.get(SHARED_HOME) != owner.name:
        return  # a rollback may make that service the owner again
    if former.has_ended:
        yield Delete(kind=Kind.OPERATION, id=former.id)
    if loss:
        yield Delete(kind=Kind.LOSS, id=loss.id)


def _has_other_data(view: View, name: str, owner: Service) -> bool:
    """Return whether the name is in use for data outside the owner's home.

    The owner's node must not be able to read the backups of such data.
    """
    volumes = _list_home_volumes(view, owner)
    if service := view.service_named(name):
        labels = view.bound_spec(service).labels
        owner_labels = view.bound_spec(owner).labels
        if labels.get(NAMESPACE_LABEL) != owner_labels.get(NAMESPACE_LABEL):
            return True
        if labels.get(SHARED_HOME) == owner.name:
            return False
        if is_sticky(labels):  # otherwise it makes no backups, like a removed service
            return not (labels.get(SHARED_HOME) and volumes & _list_volumes(view, service))
    record = view.operations().get(operation_id(name, 1, Action.BACKUP))
    return record is not None and not volumes & _list_saved_volumes(record)


def _list_saved_volumes(record: Operation) -> set[str]:
    """Return the names of the volumes in the record of a backup.

    Before the backup begins, the record has only those that had files the last time.
    """
    filled = record.backup.filled if record.backup else ()
    return {*filled, *(volume.name for volume in record.volumes)}


def _list_home_volumes(view: View, owner: Service) -> set[str]:
    return {name for member in sharers(view, owner, 1) for name in _list_volumes(view, member)}


def _list_volumes(view: View, service: Service) -> set[str]:
    local = (volume for volume in volumes_of(view.bound_spec(service)) if volume.is_local)
    return {expand_slot(volume.name, 1) for volume in local if volume.keeps_data}
