"""Applies log entries, with the same result on every member, whatever its version.

Only a few things are computed here: the versions and times of records, the events of the history,
the effect of a reset of cluster time, and the conversion of what earlier versions have written
(`migrations`).  Everything else was decided by the proposer.  An entry whose request
id was applied before is a client's retry, and changes nothing.
"""

from collections.abc import Iterable, Iterator, Sequence
from operator import attrgetter

import msgspec

from swarmd.model.ids import NodeID, ServiceID, Version
from swarmd.model.meta import Meta
from swarmd.model.node import Node
from swarmd.model.service import Service, StoredSpec
from swarmd.model.storage.volume_record import VolumeRecord
from swarmd.model.task import Task
from swarmd.ports import Timestamp
from swarmd.store.entry import (
    Change,
    Delete,
    Entry,
    Kind,
    PatchTask,
    Put,
    SnapshotHead,
    count_time_resets,
    decode_head,
    decode_slice,
    encode_head,
    encode_slice,
    level_of,
)
from swarmd.store.recording import record_event, record_time_reset, replaced_record, start_recording
from swarmd.store.rows import ROW_OF, ROW_OF_PUT, ROWS
from swarmd.store.stored_times import shift_times
from swarmd.store.tables import Tables
from swarmd.store.view import View

#: The number of records in one slice of a snapshot, which is about a millisecond of encoding.
SLICE_RECORDS = 500
_KIND = attrgetter("kind")


class Touched(msgspec.Struct, frozen=True, kw_only=True, gc=False):
    """One object that an entry wrote or deleted."""

    kind: Kind
    id: str
    #: the service and node that the object is, or belongs to
    service_id: ServiceID = ServiceID("")
    node_id: NodeID = NodeID("")
    is_deleted: bool = False
    #: for a task: whether only its observed status changed
    is_status: bool = False
    #: for a volume: the nodes that have a copy, or had one before
    copy_nodes: tuple[NodeID, ...] = ()
    #: for a node: the labels that it has gained as the home of replicas' data (see `homes`); empty
    #: if anything else has changed too
    new_homes: tuple[str, ...] = ()
    #: for a node that was replaced: its record before
    former_node: Node | None = None


def touches(touched: Sequence[Touched] | None, kind: Kind) -> bool:
    """Return whether a batch may have changed an object of this kind.

    `touched` is None if anything may have changed.
    """
    return touched is None or kind in map(_KIND, touched)


def apply(tables: Tables, index: Version, entry: Entry) -> list[Touched]:
    """Apply the entry's changes, and return the objects that they touched, in order."""
    tables.index = index
    tables.time = max(tables.time, entry.time)
    if tables.answered(entry.request_id) is not None:
        return []
    if entry.request_id:
        tables.remember(entry.request_id, index)
    is_recorded = start_recording(tables, entry)
    all_touched = []
    resets_before = count_time_resets(tables.cluster)
    for change in entry.changes:
        old = replaced_record(tables, change) if is_recorded else None
        touched = change_one(tables, index, entry.time, change)
        if touched is not None:
            all_touched.append(touched)
            if is_recorded:
                record_event(tables, entry, change, touched.kind, old)
    if tables.cluster and count_time_resets(tables.cluster) > resets_before:
        reset = tables.cluster.time_resets[-1]
        shift_times(tables, reset)
        record_time_reset(tables, entry, reset.step)
    return all_touched


def change_one(tables: Tables, index: Version, now: Timestamp, change: Change) -> Touched | None:
    """Apply one change and return what it touched, or None if its object no longer exists."""
    match change:
        case PatchTask():
            return _patch_task(tables, index, now, change)
        case Delete():
            return _delete(tables, change)
        case _:
            return _put(tables, index, now, change)


def _put(tables: Tables, index: Version, now: Timestamp, change: Put) -> Touched:
    """Create or replace a record, stamping its version and times if it has them."""
    row = ROW_OF_PUT[type(change)]
    record: msgspec.Struct = change.record
    if row.spec_of is not None:
        old = row.find(tables, row.id_of(record))
        has_spec_changed = old is None or row.spec_of(old) != row.spec_of(record)
        meta = _stamp_meta(old.meta if old else None, index, now, spec=has_spec_changed)
        record = msgspec.structs.replace(record, meta=meta)
    if isinstance(record, VolumeRecord):
        old_volume = tables.volumes().get(record.id, record)
        nodes = {*record.node_ids, *old_volume.node_ids}
        tables.put_volume(record)
        return Touched(kind=row.kind, id=record.id, copy_nodes=tuple(sorted(nodes)))
    if isinstance(record, Node):
        former = tables.node(record.id)
        tables.put_node(record)
        homes = _list_new_homes(former, tables.nodes()[record.id])
        return Touched(
            kind=row.kind, id=record.id, node_id=record.id, new_homes=homes, former_node=former
        )
    row.write(tables, record)
    return _describe_touched(row.kind, row.id_of(record), record)


def _list_new_homes(old: Node | None, new: Node) -> tuple[str, ...]:
    """Return the home labels that the node has gained, if that is its only change."""
    if old is None or len(new.homes) <= len(old.homes):
        return ()
    added = new.homes.keys() - old.homes.keys()
    # Undo the addition, and see whether that gives the old node.
    other_labels = {key: text for key, text in new.spec.labels.items() if key not in added}
    spec = msgspec.structs.replace(new.spec, labels=other_labels)
    node_without_additions = msgspec.structs.replace(
        new, spec=spec, meta=old.meta, home_changes=old.home_changes, homes=old.homes
    )
    return tuple(sorted(added)) if node_without_additions == old else ()


def _stamp_meta(old: Meta | None, index: Version, now: Timestamp, *, spec: bool) -> Meta:
    """Return the metadata after a write at `index`; `spec` says whether the spec changed."""
    return (old or Meta()).written(index, now, spec=spec)


def _patch_task(tables: Tables, index: Version, now: Timestamp, patch: PatchTask) -> Touched | None:
    """Update a task's desired state or status; return None if the task no longer exists."""
    task = tables.task(patch.id)
    if task is None:
        return None
    if patch.desired_state is not None:
        task = task.asked_to(patch.desired_state)
    if patch.status is not None:
        task = task.observed(patch.status, now)
    task = msgspec.structs.replace(task, meta=_stamp_meta(task.meta, index, now, spec=False))
    tables.put_task(task)
    return _describe_touched(Kind.TASK, task.id, task, is_status=patch.desired_state is None)


def _describe_touched(
    kind: Kind,
    object_id: str,
    record: msgspec.Struct | None,
    *,
    is_status: bool = False,
    is_deleted: bool = False,
) -> Touched:
    """Describe a changed object for watchers.  For a deleted one, `record` is its last state."""
    service_id = ServiceID("")
    node_id = NodeID("")
    match record:
        case Task():
            service_id = record.service_id
            node_id = record.node_id
        case StoredSpec():
            service_id = record.service_id
        case Service():
            service_id = record.id
        case Node():
            node_id = record.id
    return Touched(
        kind=kind,
        id=object_id,
        service_id=service_id,
        node_id=node_id,
        is_status=is_status,
        is_deleted=is_deleted,
        copy_nodes=record.node_ids if isinstance(record, VolumeRecord) else (),
    )


def _delete(tables: Tables, change: Delete) -> Touched | None:
    """Delete an object; return None if it did not exist."""
    row = ROW_OF[change.kind]
    assert row.delete is not None, f"a {change.kind} is never deleted"
    record = row.find(tables, change.id)
    row.delete(tables, change.id)
    if record is None:
        return None
    return _describe_touched(change.kind, change.id, record, is_deleted=True)


def snapshot(view: View) -> Iterator[bytes]:
    """Yield the view as the slices of a snapshot, encoding each on demand."""
    results = tuple(view.results().items())
    level = level_of(view.cluster)
    has_history = bool(view.object_history.complete_since)
    head = SnapshotHead(
        feature_level=level,
        index=view.index,
        time=view.time,
        results=results,
        has_history=has_history,
    )
    yield encode_head(head)
    if has_history:
        yield from view.object_history.slices()
        yield from view.task_history.slices()
    pending: list[Put] = []
    for put in _records_as_puts(view):
        pending.append(put)
        if len(pending) == SLICE_RECORDS:
            yield encode_slice(tuple(pending))
            pending = []
    yield encode_slice(tuple(pending))


def _records_as_puts(view: View) -> Iterator[Put]:
    """Yield a Put for every record, referenced kinds first."""
    for row in ROWS:
        for record in row.each(view):
            yield row.put(record=record)


def verify_snapshot(slices: Iterable[bytes]) -> Iterator[None]:
    """Decode a snapshot without keeping its records, and yield after each slice.

    Raises WireError if the snapshot is malformed.
    """
    tables = Tables()
    parts = iter(slices)
    if decode_head(next(parts, b"")).has_history:
        tables.object_history.restored(parts)
        tables.task_history.restored(parts)
    for part in parts:
        decode_slice(part)
        yield


def restore(slices: Iterable[bytes]) -> Tables:
    """Rebuild the tables from a snapshot's slices.  Raises WireError if they are malformed."""
    tables = Tables()
    parts = iter(slices)
    head = decode_head(next(parts, b""))
    if head.has_history:
        tables.object_history = tables.object_history.restored(parts)
        tables.task_history = tables.task_history.restored(parts)
    for part in parts:
        for put in decode_slice(part):
            # Do not stamp it: versions and times are part of the record.
            ROW_OF_PUT[type(put)].write(tables, put.record)
    tables.index = head.index
    tables.time = head.time
    for request_id, index in head.results:
        tables.remember(request_id, index)
    return tables
