"""The leader saves a stack's homes while a release waits, and forgets old saves.  Pure."""

import contextlib
from collections.abc import Iterator
from functools import partial

from msgspec.structs import replace

from swarmd.api.writes.transaction import Transaction
from swarmd.api.writes.undo import advance_undo
from swarmd.dispatcher.control.versions import last_good
from swarmd.errors import PreconditionError
from swarmd.model.cluster import HOUR
from swarmd.model.ids import id_from
from swarmd.model.node import Node
from swarmd.model.service import Service
from swarmd.model.settings import home_label, mirror_interval
from swarmd.model.storage.operation import Action, Mode, Operation, Phase, operation_id
from swarmd.model.storage.saves import KEPT_DAYS, KEPT_SAVES, Save, SavedHome, StackData, UndoState
from swarmd.model.storage.stamps import Condition
from swarmd.ports import Timestamp
from swarmd.stacks.content import revisions
from swarmd.stacks.saves import is_home_saved, list_members, wake_services
from swarmd.store.data_location import find_awaited_volume
from swarmd.store.entry import Change, PutOperation
from swarmd.store.losses import find_last_backup
from swarmd.store.saves import find_data, put_data
from swarmd.store.view import View
from swarmd.volumes.lookups import homes_of, sharers
from swarmd.volumes.lost_saves import follow_old_copies
from swarmd.volumes.repository import location_of
from swarmd.volumes.requests import has_pooled_data, queued
from swarmd.volumes.slots import bound_slots, find_successor, slot_volumes


def advance_saves(view: View, now: Timestamp) -> list[Change]:
    """Return the changes for the next step of each stack's save or undo."""
    write = Transaction(view, now)
    for stack in view.stacks():
        data = find_data(view, stack)
        if data.undo or data.undone:
            followed = data.map_homes(partial(follow_old_copies, view))
            if followed != data:
                data = followed
                write.add(put_data(view, stack, data))
        if data.undo and data.undo.state is UndoState.RESTORING:
            write.add(advance_undo(write.view, stack, data.undo, now))
        elif data.pending and not data.pending.problem:
            write.add(_advance_save(write.view, stack, data, data.pending, now))
        elif not (data.undo and data.undo.holds_stack):
            kept_saves = tuple(save for save in data.saves if _is_kept(view, stack, save, now))
            undone = tuple(save for save in data.undone if _is_kept(view, stack, save, now))
            if (kept_saves, undone) != (data.saves, data.undone):
                write.add(put_data(view, stack, replace(data, saves=kept_saves, undone=undone)))
    return list(write.changes)


def _is_kept(view: View, stack: str, save: Save, now: Timestamp) -> bool:
    """Return whether the save is recent, and its revision and its stack's data still exist.

    A user who removes a stack with its volumes wants no snapshot to stay.
    """
    has_data = view.services_in(stack) or any(
        homes_of(view, home.service, home.slot) for home in save.homes
    )
    has_revision = any(
        revision.number == save.revision for revision in view.stacks()[stack].values()
    )
    return bool(has_data) and has_revision and now - save.since < KEPT_DAYS * 24 * HOUR


def _list_homes(view: View, stack: str) -> Iterator[tuple[Service, int, Node]]:
    """Yield the stack's saved homes that have volumes, except for slots that were scaled away."""
    members = {service.id for service in list_members(view, stack)}
    for service, slot, node in bound_slots(view):
        is_used = service.id in members and slot <= max(view.spec(service).replicas, 1)
        # An undo could not restore one volume for two homes.
        if (
            is_used
            and is_home_saved(view, stack, service)
            and _may_have_data(view, service, slot)
            and not find_successor(view, service, slot, node)
        ):
            with contextlib.suppress(PreconditionError):  # nothing could save such a volume
                if slot_volumes(view, service, slot, node, writable_only=True, skip_binds=True):
                    yield service, slot, node


def _may_have_data(view: View, service: Service, slot: int) -> bool:
    records = view.volumes_of_home(home_label(service.name, slot))
    return any(record.condition is not Condition.NEW for record in records) or any(
        last_good(view, member) for member in sharers(view, service, slot)
    )


def _advance_save(
    view: View, stack: str, data: StackData, save: Save, now: Timestamp
) -> list[Change]:
    changes: list[Change] = []
    saved = {(home.service, home.slot) for home in save.homes}
    is_unfinished = False
    for service, slot, node in _list_homes(view, stack):
        if (service.name, slot) in saved:
            continue
        if (operation := _choose_operation(view, save, service, slot, node, now)) is None:
            continue
        if operation.phase is Phase.DONE:
            save = replace(save, homes=(*save.homes, _to_saved_home(view, data, operation)))
        elif any(
            find_awaited_volume(view, member, slot) for member in sharers(view, service, slot)
        ):
            # The save waits.  If it failed, the release would be rolled back, including the
            # services about whose data a person has yet to decide.
            is_unfinished = True
        elif operation.phase is Phase.FAILED:
            save = replace(save, problem=f"the {operation.title} failed: {operation.problem}")
        else:
            is_unfinished = True
            if view.operations().get(operation.id) != operation:
                changes.append(PutOperation(record=operation))
    if save.problem:
        data = replace(data, pending=replace(save, homes=()))
    elif is_unfinished:
        return [*changes, *put_data(view, stack, replace(data, pending=save))]
    else:
        save = replace(save, held={}, release=revisions(view, stack)[-1].number)
        data = replace(
            data, pending=None, saves=_add_save(data, save) if save.homes else data.saves
        )
    return [*wake_services(view, stack, now), *put_data(view, stack, data)]


def _add_save(data: StackData, new: Save) -> tuple[Save, ...]:
    """Return the saves with the new one added, and the surplus dropped.

    The first save of the last day stays, so that attempts at a fix do not push out the good data.
    """
    saves = [*data.saves, new]
    while len(saves) > KEPT_SAVES:
        is_oldest_recent = new.since - saves[0].since < 24 * HOUR
        del saves[1 if is_oldest_recent else 0]
    return tuple(saves)


def _choose_operation(
    view: View, save: Save, service: Service, slot: int, home: Node, now: Timestamp
) -> Operation | None:
    """Return the operation that saves the home, or one that must end first.

    Return None if there is neither a pool nor a repository.
    """

    def find_or_queue(action: Action, mode: Mode | None) -> Operation:
        last = view.operations().get(operation_id(service.name, slot, action))
        if last and (last.is_under_way or (last.is_requested and not last.has_ended)):
            return last
        is_recent = last and last.has_ended and last.queued_at >= save.since
        if last and is_recent and (last.revision or last.phase is Phase.DONE):
            return last
        run = id_from("save", action, service.name, slot, now)
        operation = queued(view, action, service.name, slot, run, now)
        return replace(operation, is_requested=True, revision=save.revision, mode=mode)

    is_mirrored = mirror_interval(view.spec(service).labels)
    if home.pool and (is_mirrored or has_pooled_data(view, service, slot, home)):
        snapshot = find_or_queue(Action.SNAPSHOT, Mode.LIVE)
        if snapshot.phase is not Phase.FAILED or not location_of(view):
            return snapshot
    if location_of(view):
        return find_or_queue(Action.BACKUP, None)
    return find_or_queue(Action.SNAPSHOT, Mode.STOPPED) if home.pool else None


def _to_saved_home(view: View, data: StackData, operation: Operation) -> SavedHome:
    home = SavedHome(service=operation.service, slot=operation.slot, at=operation.queued_at)
    home = replace(home, sharers=operation.sharers)
    if operation.backup:
        return replace(home, at=operation.backup.at, backup=operation.backup)
    backup = find_last_backup(view, (home.service, home.slot))
    # An earlier backup has the data of other images, or may be pruned before the save ends.
    times = (record.since for record in (*data.saves, data.undo) if record)
    if backup and backup.at <= max([home.at - 24 * HOUR, *times]):
        backup = None
    return replace(home, snapshot=operation.run, node_id=operation.node_id, backup=backup)
