"""Computes the stamps that an operation checks and writes, and the resulting records.  Pure.

A *stamp* is a small file beside a volume's data that says which copy of the volume this is.  An
operation that reads a volume first checks its stamp.  A move, restore or import ends with a
*switch*, which puts new volumes in place.  Those get stamps of a later *generation*, so that the
former copies count as outdated.  A *slot* is one replica, and its *home* is the node with its data.
"""

from collections.abc import Iterator

from msgspec.structs import replace

from swarmd.dispatcher.scheduler.misplaced_data import (
    advise_on_misplaced,
    explain_unusable,
)
from swarmd.dispatcher.scheduler.reverted_data import find_mirror_conflict
from swarmd.errors import PreconditionError
from swarmd.model.ids import NodeID, id_from
from swarmd.model.names import NAMESPACE_LABEL
from swarmd.model.service import Service
from swarmd.model.settings import home_label
from swarmd.model.storage import volume_record
from swarmd.model.storage.folders import is_store
from swarmd.model.storage.operation import KEPT_SUFFIX, Action, Operation
from swarmd.model.storage.stamps import Condition, CopyRole, Stamp
from swarmd.model.storage.volume_record import VolumeRecord
from swarmd.ports import Timestamp
from swarmd.store.data_location import locate_data
from swarmd.store.entry import Change
from swarmd.store.homes import homes_of
from swarmd.store.old_copies import list_home_members
from swarmd.store.view import View
from swarmd.store.volume_records import (
    KeptVolume,
    find_record_on,
    find_sticky_slot,
    list_home_volumes,
    next_generation,
    store_record,
)
from swarmd.store.volume_requests import accept_copies

_SWITCHING_ACTIONS = (Action.MOVE, Action.RESTORE, Action.IMPORT)
_READING_ACTIONS = (Action.MOVE, Action.BACKUP, Action.EXPORT, Action.SNAPSHOT)


def _list_tracked_volumes(view: View, operation: Operation) -> list[KeptVolume]:
    """Return the operation's volumes that have a record, or are to get one."""
    label = home_label(operation.service, operation.slot)
    node = view.node(operation.source) or view.node(operation.node_id)
    slot = None if operation.is_unmounted else find_sticky_slot(view, label)
    home_volumes = (
        {volume.name: volume for volume in list_home_volumes(view, *slot, node)} if slot else {}
    )
    kept = []
    for volume in operation.volumes:
        name = volume.name
        if name in home_volumes:
            kept.append(home_volumes[name])
            continue
        slot_records = (record for record in view.volumes_named(name) if label in record.homes)
        record = next(slot_records, None) or find_record_on(view, name, node.id if node else "")
        is_new = operation.is_unmounted and not (is_store(name) or KEPT_SUFFIX.search(name))
        if record or is_new:
            kept.append(KeptVolume(name, volume.labels.get(NAMESPACE_LABEL, ""), record))
    return kept


def check_current(view: View, operation: Operation, service: Service) -> None:
    """Raise PreconditionError if the operation would read a copy that is not the current one."""
    if operation.action not in _READING_ACTIONS or operation.allows_empty:
        return
    for spec in list_home_members(view, view.bound_spec(service)):
        if advice := advise_on_misplaced(view, spec, operation.slot):
            raise PreconditionError().with_advice(advice)
        for record in locate_data(view, spec, operation.slot).unusable:
            advice = explain_unusable(view, spec, operation.slot, record)
            raise PreconditionError().with_advice(advice)


def with_stamps(view: View, operation: Operation, now: Timestamp) -> Operation:
    """Return the planned operation with the stamps of the volumes that it reads and fills."""
    kept = _list_tracked_volumes(view, operation)
    label = home_label(operation.service, operation.slot)
    if operation.action in _READING_ACTIONS and not operation.allows_empty:
        reader = operation.source if operation.action is Action.MOVE else operation.node_id
        expected = tuple(
            record.expect(reader).stamp
            for _, _, record in kept
            if record and (record.node_id, record.condition) == (reader, Condition.STAMPED)
        )
        operation = replace(operation, source_stamps=expected)
    if operation.action in _SWITCHING_ACTIONS and not operation.adds_to_store:
        new_stamps = tuple(
            Stamp(
                name=name,
                id=record.id if record else id_from("volume", name, operation.run),
                generation=next_generation(view, record, now),
                role=CopyRole.INCOMING,
                stack=(record and record.stack) or stack,
                home=label,
            )
            for name, stack, record in kept
        )
        operation = replace(operation, new_stamps=new_stamps)
    return operation


def record_switch(view: View, operation: Operation, now: Timestamp) -> Iterator[Change]:
    """Yield the changes that make the operation's new volumes the current copies."""
    if operation.adds_to_store:
        return
    node = view.nodes()[operation.node_id]
    label = home_label(operation.service, operation.slot)
    stamps = {stamp.name: stamp for stamp in operation.new_stamps}
    # A volume may have got a record since the operation began.
    for name, stack, existing_record in _list_tracked_volumes(view, operation):
        new_id = id_from("volume", name, operation.run)
        record = existing_record or volume_record.create(
            new_id, name, operation.source, generation=1
        )
        yield from _forget_set_aside(view, record, node.id)
        stamp = stamps.get(name)
        switched = volume_record.fill(record, node.id, next_generation(view, record, now), stamp)
        # A fail-over keeps its own record of lost writes.  Otherwise a restore or an import gives up
        # what the former home has, and so does a move from a disk that was reverted.
        is_replacing = operation.action is not Action.MOVE and not operation.is_failover
        if is_replacing or find_mirror_conflict(view, label):
            switched = volume_record.note_own_writes(switched, operation.source)
        yield from store_record(view, volume_record.add_home(switched, label, stack))


def _forget_set_aside(view: View, record: VolumeRecord, node_id: NodeID) -> Iterator[Change]:
    """Discard the node's copies from other records of this name, because the switch renamed them."""
    for other in view.volumes_named(record.name):
        if other.id != record.id and node_id in other.node_ids:
            yield from store_record(view, volume_record.discard(other, node_id))


def accept_saved(view: View, backup: Operation, now: Timestamp) -> Iterator[Change]:
    """Yield the changes that accept as current what a backup with `--allow-empty` has saved."""
    records = (volume.record for volume in _list_tracked_volumes(view, backup))
    lost = (
        record
        for record in records
        if record and record.node_id == backup.node_id and record.condition.blocks_starts
    )
    yield from accept_copies(view, lost, now)


def forecast_switch(view: View, label: str, node_id: NodeID) -> list[VolumeRecord]:
    """Return the records that a slot's volumes would have after a move to this node, for a plan."""
    if (slot := find_sticky_slot(view, label)) is None:
        return []
    home = next(iter(homes_of(view, label)), None)
    moved = []
    for _, _, record in list_home_volumes(view, *slot, home):
        if record:
            stamp = record.make_stamp(record.generation + 1, CopyRole.INCOMING)
            moved.append(volume_record.fill(record, node_id, stamp.generation, stamp))
    return moved
