"""Applies a node's report of its stamps to the records of volumes.  Pure.

A *stamp* is a small file beside a volume's data that says which copy of the volume this is.  Its
*generation* is higher for a copy that became the current one later.  A `Sighting` is what a node
has found in that file.  A *slot* is one replica, and its *home* is the node with its data.

The leader believes what a node says about its own copies.  But a report never moves a slot by
itself: the slot's home has to agree that its copy is old (`store.data_location`).
"""

from collections.abc import Iterator

from swarmd.dispatcher.control.draft import Draft
from swarmd.model.cluster import HOUR, to_logical_time
from swarmd.model.ids import NodeID
from swarmd.model.names import dns_name_problem
from swarmd.model.settings import home_service
from swarmd.model.storage import volume_record
from swarmd.model.storage.homes import MOST_LABEL_CHARS
from swarmd.model.storage.stamps import (
    MAX_STAMPS,
    Condition,
    CopyRole,
    Sighting,
    Stamp,
    StampReport,
)
from swarmd.model.storage.volume_record import VolumeRecord
from swarmd.model.storage.volumes import VOLUME_NAME
from swarmd.ports import Timestamp
from swarmd.store.entry import Change, PutNode
from swarmd.store.homes import homes_of
from swarmd.store.node_data import mark_old, unmark_old
from swarmd.store.view import View
from swarmd.store.volume_records import (
    find_record_on,
    has_open_loss,
    next_generation,
    store_record,
)

_MAX_ID_CHARS = 64
#: A generation that is further in the future than this cannot come from a leader.  Counting on from
#: it would spoil the record.
_MAX_CLOCK_ERROR = 24 * HOUR


def accept_stamps(view: View, node_id: NodeID, report: StampReport, now: Timestamp) -> list[Change]:
    """Return the changes that record what a node has found."""
    if view.node(node_id) is None:
        return []
    draft = Draft(view, now)
    busy_volumes = {
        volume.name
        for operation in view.open_operations().values()
        if operation.is_under_way and node_id in (operation.node_id, operation.source)
        for volume in operation.volumes
    }
    for record in view.volumes_on(node_id):
        sighting = report.sightings.get(record.name)
        if record.name in report.removed and not (sighting and sighting.stamp):
            draft.add(store_record(draft.after, volume_record.discard(record, node_id)))
        elif report.revisions.get(record.id) == record.revision and record.name not in busy_volumes:
            draft.add(_apply_known(draft.after, node_id, record, sighting, now))
    free_records = MAX_STAMPS - len(view.volumes_on(node_id))
    for name, sighting in list(report.sightings.items())[:MAX_STAMPS]:
        stamp = sighting.stamp
        if stamp is None or stamp.name != name or not _is_valid(stamp):
            continue
        is_known = find_record_on(view, name, node_id) or stamp.id in report.revisions
        if free_records <= 0 or is_known or name in busy_volumes:
            continue
        if draft.add(_apply_unknown(draft.after, node_id, stamp, now)):
            free_records -= 1
    return draft.changes()


def _is_valid(stamp: Stamp) -> bool:
    """Return whether the stamp's strings are safe to store, and to show in commands."""
    service = home_service(stamp.home)
    number = stamp.home.rpartition(".")[2]
    is_home = len(stamp.home) <= MOST_LABEL_CHARS and number.isascii() and number.isdecimal()
    return bool(
        VOLUME_NAME.fullmatch(stamp.name)
        and stamp.id.isascii()
        and stamp.id.isalnum()
        and len(stamp.id) <= _MAX_ID_CHARS
        and not (stamp.stack and dns_name_problem(stamp.stack))
        and (not stamp.home or (is_home and not dns_name_problem(service)))
    )


def _apply_known(
    view: View, node_id: NodeID, record: VolumeRecord, sighting: Sighting | None, now: Timestamp
) -> Iterator[Change]:
    """Apply the sighting of a copy that the record has on this node."""
    stamp = sighting.stamp if sighting else None
    limit = next_generation(view, record, now) + _MAX_CLOCK_ERROR
    if stamp and not (0 < stamp.generation <= limit and _is_valid(stamp)):
        sighting = Sighting(is_damaged=True)
        stamp = None
    if record.node_id == node_id:
        generation = max(next_generation(view, record, now), stamp.generation + 1 if stamp else 0)
        changed = volume_record.observe_current(record, sighting, generation)
        yield from store_record(view, changed)
    elif sighting is None:
        yield from store_record(view, volume_record.discard(record, node_id))
    elif stamp and _is_credible(view, node_id, record, stamp):
        yield from _store_other(view, node_id, record, stamp)


def _apply_unknown(view: View, node_id: NodeID, stamp: Stamp, now: Timestamp) -> Iterator[Change]:
    """Apply a stamp on a node where no record expects one: after a restore, or a second join."""
    if not 0 < stamp.generation <= next_generation(view, None, now) + _MAX_CLOCK_ERROR:
        return
    if (record := view.volumes().get(stamp.id)) is None:
        if not _may_be_forgotten(view, node_id, stamp):
            return
        named = view.volumes_named(stamp.name)
        record = next((other for other in named if stamp.home in other.homes), None)
        if record and not _may_be_same_data(view, record, stamp):
            return
    if record is None:
        record = volume_record.from_stamp(stamp)
        homes = homes_of(view, stamp.home)
        if homes and all(home.id != node_id for home in homes):
            record = volume_record.remove_home(record, stamp.home)
    if record.name == stamp.name and _is_credible(view, node_id, record, stamp):
        yield from _store_other(view, node_id, record, stamp)


def _may_be_forgotten(view: View, node_id: NodeID, stamp: Stamp) -> bool:
    """Return whether the stamp is old enough that the records may have lost it.

    Any node can make up a stamp.  But the records lose only what came before a restore of the
    swarm, or before the node joined.
    """
    assert view.cluster is not None
    joined_at = to_logical_time(view.cluster, view.nodes()[node_id].meta.created_at)
    return stamp.generation < max(view.cluster.begun_at, joined_at)


def _may_be_same_data(view: View, record: VolumeRecord, stamp: Stamp) -> bool:
    """Return whether a stamp with another id may be of the record's data.

    It may if it is newer than the record, or if it is from before a restore of the swarm and the
    record was made afterwards, without knowing of it.
    """
    assert view.cluster is not None
    is_from_before = stamp.generation < view.cluster.begun_at <= record.generation
    return is_from_before or record.generation < stamp.generation


def _is_credible(view: View, node_id: NodeID, record: VolumeRecord, stamp: Stamp) -> bool:
    """Return whether to believe a node that does not have the current copy.

    A former home knows the volume's id, and must not be able to block the slot repeatedly.
    """
    is_replaced = record.condition is Condition.REPLACED
    return (
        stamp.role is not CopyRole.CURRENT or is_replaced or _may_be_forgotten(view, node_id, stamp)
    )


def _store_other(
    view: View, node_id: NodeID, record: VolumeRecord, stamp: Stamp
) -> Iterator[Change]:
    """Record a copy that is not the current one, and label its node if the copy is outdated.

    If the slot's data is lost, the copy is not labelled, because a user may return the slot to it.

    An outdated copy may turn out to be a *rival*, a copy that may have the newest data.  Its label
    is then removed: the label came from a backup of the swarm's state, and the copy was used after
    that backup.
    """
    changed = volume_record.observe_other(record, node_id, stamp)
    yield from store_record(view, changed)
    node = view.nodes()[node_id]
    previous_copy = record.find_copy(node_id)
    copy = changed.find_copy(node_id)
    is_new = copy is not None and not copy.is_rival and previous_copy is None
    if is_new and view.node(changed.node_id) and not has_open_loss(view, record):
        yield PutNode(record=mark_old(node, [record.name]))
    has_become_rival = (
        previous_copy is not None and not previous_copy.is_rival and copy and copy.is_rival
    )
    if has_become_rival and record.name in node.old_copies:
        yield PutNode(record=unmark_old(node, [record.name]))
