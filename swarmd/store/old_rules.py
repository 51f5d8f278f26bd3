"""Turns what older versions have left, and what hosts remember, into records.

All other code decides from those records, in the same way at every feature level.  Only the code
for the following events may import this module, which `lint-imports` checks:

    a node enters the store                         `adopt_labels`
    a host reports, or is told what to remember     `forgotten_changes`, `recorded_changes`
    a volume gets its first record                  `add_known_copies`
    a node claims a home against the records        `overruled`, `request_home`
"""

from collections.abc import Iterator

import msgspec

from swarmd.model.cluster import to_logical_time
from swarmd.model.features import HOME_CHANGES_LEVEL
from swarmd.model.node import Node
from swarmd.model.settings import home_label
from swarmd.model.storage import volume_record
from swarmd.model.storage.data_labels import read_homes, read_old_copies
from swarmd.model.storage.homes import NO_CHANGES, HomeChange, HomeChanges, merged, newer
from swarmd.model.storage.operation import Action, Phase
from swarmd.model.storage.volume_record import VolumeRecord
from swarmd.ports import Timestamp
from swarmd.store.entry import Change, level_of
from swarmd.store.homes import claims, find_binding, homes_of
from swarmd.store.marks import REMEMBERING, with_old_copy
from swarmd.store.view import View
from swarmd.store.volume_records import (
    can_stamp,
    find_current_node,
    find_record_on,
    list_slot_records,
    store_record,
)

# ---- what older versions have written


def adopt_labels(node: Node) -> Node:
    """Return the node with the homes and old copies that its labels name, unless it records any.

    A version before 0.6 writes only the labels, and drops both fields from each node that it reads.
    So fields that are there were written together with the labels, and are never outdated.
    """
    if node.homes or node.old_copies or not node.spec.labels:
        return node
    homes = read_homes(node.spec.labels)
    old_copies = read_old_copies(node.spec.labels)
    if not (homes or old_copies):
        return node
    return msgspec.structs.replace(node, homes=homes, old_copies=old_copies)


# ---- what hosts remember


def recorded_changes(view: View, node: Node) -> HomeChanges:
    """Return the changes of home labels that a node must store on its disk.

    There are none while an older manager could change labels without recording that.
    """
    if level_of(view.cluster) < HOME_CHANGES_LEVEL:
        return NO_CHANGES
    return {**node.home_changes, **{label: find_binding(node, label) for label in node.homes}}


def forgotten_changes(view: View, node: Node, remembered: HomeChanges) -> HomeChanges:
    """Return those of a node's reported changes that the records may have lost.

    The records can lose only what happened before a restore, or before the node joined.  So a later
    decision always wins, whatever the node reports.
    """
    if view.cluster is None or level_of(view.cluster) < HOME_CHANGES_LEVEL:
        return NO_CHANGES
    cutoff = max(view.cluster.begun_at, to_logical_time(view.cluster, node.meta.created_at))
    unknown = newer(remembered, recorded_changes(view, node))
    return merged(
        NO_CHANGES, {label: change for label, change in unknown.items() if change.at < cutoff}
    )


def overruled(view: View, now: Timestamp) -> Iterator[Node]:
    """Yield each node whose claims predate another node's home, with those claims marked lost.

    Such a claim is ignored while the newer home exists.  Unless it is marked, it would count again
    once that home is gone.
    """
    loss_of_home = HomeChange(is_home=False, at=to_logical_time(view.cluster, now))
    for node in view.nodes_marked(REMEMBERING):
        updates = {
            label: loss_of_home
            for label, at in claims(node).items()
            if at < _latest_binding_time(view, label)
        }
        if updates:
            changes = merged(NO_CHANGES, {**node.home_changes, **updates})
            yield msgspec.structs.replace(node, home_changes=changes)


def _latest_binding_time(view: View, label: str) -> Timestamp:
    """Return when the slot's newest home got its label, or 0 if that is unknown."""
    return max((find_binding(node, label).at for node in homes_of(view, label)), default=0)


# ---- the records of volumes


def add_known_copies(view: View, record: VolumeRecord, home: Node) -> VolumeRecord:
    """Return a volume's first record, with the copies that earlier moves and restores have left."""
    for node in view.nodes_marked(with_old_copy(record.name)):
        if find_record_on(view, record.name, node.id) is None:
            record = volume_record.add_old_copy(record, node.id)
    rival = _find_former_target(view, record.name, home)
    return volume_record.add_rival(record, rival.id) if rival else record


def _find_former_target(view: View, name: str, home: Node) -> Node | None:
    """Return the node to which the volume last moved from this home, unless a label undid that.

    Before there were records, a rollback across a rename could return to the copy that had stayed
    behind.
    """
    switches = [
        operation
        for operation in view.operations().values()
        if operation.phase is Phase.DONE
        and operation.action in (Action.MOVE, Action.RESTORE, Action.IMPORT)
        and any(volume.name == name for volume in operation.volumes)
        and home.id in (operation.source, operation.node_id)
    ]
    last = max(switches, key=lambda operation: operation.since, default=None)
    if last is None or last.node_id == home.id or (node := view.node(last.node_id)) is None:
        return None
    is_home = home_label(last.service, last.slot) in node.homes
    has_record = any(record.node_id == node.id for record in view.volumes_named(name))
    return node if is_home and not has_record else None


def request_home(view: View, label: str, node: Node) -> Iterator[Change]:
    """Yield the changes that let the records of a slot's volumes follow a node's claim to the slot.

    A volume is left alone if a slot of another name has used it elsewhere since, unless the node's
    copy is a rival.
    """
    for record in list_slot_records(view, label, node):
        copy = record.find_copy(node.id)
        does_claim_count = (copy and copy.is_rival) or not _has_moved_on(view, record, label, node)
        if record.node_id != node.id and does_claim_count:
            followed = volume_record.follow_claim(record, node.id, can_stamp=can_stamp(view, node))
            yield from store_record(view, followed)


def _has_moved_on(view: View, record: VolumeRecord, label: str, claimant: Node) -> bool:
    """Return whether the current copy is no longer that of the slot which the node claims."""
    current = find_current_node(view, record)
    loss = view.losses().get(label)
    if current is None or label in current.homes:
        return False
    is_last_home = loss is not None and loss.node_id == current.id
    unclaimed_homes = current.homes.keys() - claims(claimant).keys()
    return not is_last_home or not unclaimed_homes.isdisjoint(record.homes)
