"""Updates the volumes' records when a user changes a node's labels or removes a node.

A *home label*, such as `swarmd.home.db.1`, names the node that has the data of one slot (replica).
An *old-copy label* marks a volume on a node as outdated.  A *stamp* is the file in a volume that
tells which copy it is.

A *request* asks that a node's copy of a volume become the current one.  A user makes one in three
ways:

- by giving the node a slot's home label; it takes effect once the node is the slot's only home
- by changing the value of that label, in which case whatever is on the node is stamped anew
- by taking an old-copy label off the node

If a user takes off the last home label of a removed service, the volume's record forgets that slot.
A new service of the same name then does not return to the volume.
"""

from collections.abc import Iterable, Iterator, Mapping

from swarmd.model.ids import NO_NODE, NodeID
from swarmd.model.node import Node
from swarmd.model.storage import volume_record
from swarmd.model.storage.data_labels import old_copy_label, read_homes, read_old_copies
from swarmd.model.storage.volume_record import VolumeRecord
from swarmd.ports import Timestamp
from swarmd.store.data_location import whereabouts
from swarmd.store.entry import Change
from swarmd.store.homes import homes_of
from swarmd.store.old_copies import list_old_volumes
from swarmd.store.view import View
from swarmd.store.volume_records import (
    find_record_on,
    find_sticky_slot,
    has_open_loss,
    list_rivals,
    list_slot_records,
    next_generation,
    store_record,
)


def record_requests(view: View, node: Node, labels: Mapping[str, str]) -> Iterator[Change]:
    """Yield the changes to the records when a user gives the node these labels."""
    requested = _list_requested(view, node, labels)
    records = {record.id: volume_record.request(record, node.id) for record in requested}
    for label in sorted(node.homes.keys() - labels.keys()):
        is_forgotten = len(homes_of(view, label)) == 1 and not find_sticky_slot(view, label)
        for record in view.volumes_of_home(label):
            latest = volume_record.withdraw(records.get(record.id, record), node.id)
            records[record.id] = (
                volume_record.remove_home(latest, label) if is_forgotten else latest
            )
    for record in records.values():
        yield from store_record(view, record)


def _list_requested(view: View, node: Node, labels: Mapping[str, str]) -> Iterator[VolumeRecord]:
    """Yield the record of each volume whose copy on this node is requested by the new labels."""
    old_copies = read_old_copies(labels)
    for label in _list_chosen_homes(node, labels):
        slot_records = list_slot_records(view, label, node)
        # If no existing service has this slot, the label does not request a copy that is marked as
        # old.
        if not find_sticky_slot(view, label):
            slot_records = [record for record in slot_records if record.name not in old_copies]
        yield from (
            record for record in slot_records if record.node_id != node.id or label in node.homes
        )
    for name in sorted(node.old_copies.keys() - old_copies.keys()):
        record = find_record_on(view, name, node.id)
        if record and record.node_id != node.id:
            yield record


def _list_chosen_homes(node: Node, labels: Mapping[str, str]) -> list[str]:
    """Return the home labels that are new to the node, or have another text."""
    return [label for label, text in read_homes(labels).items() if node.homes.get(label) != text]


def unmark_named_copies(view: View, node: Node, labels: Mapping[str, str]) -> dict[str, str]:
    """Return the node's new labels, without the old-copy labels of slots whose home label is new.

    A user who gives a node the label of an existing slot has chosen the copy on that node.
    """
    marks = {
        old_copy_label(name)
        for label in _list_chosen_homes(node, labels)
        if (slot := find_sticky_slot(view, label))
        for name in list_old_volumes(view, *slot, node)
    }
    return {key: text for key, text in labels.items() if key not in marks}


def accept_copies(view: View, records: Iterable[VolumeRecord], now: Timestamp) -> Iterator[Change]:
    """Yield the changes that let a slot go on with whatever is in place of these volumes."""
    for record in records:
        generation = next_generation(view, record, now)
        yield from store_record(view, volume_record.accept_loss(record, generation))


def forget_node(view: View, node: Node) -> Iterator[Change]:
    """Yield the changes to the volumes' records for a node that was just removed from `view`.

    The node's host may have joined again as another node.
    """
    for record in view.volumes_on(node.id):
        updated = volume_record.trim(record, lambda node_id: view.node(node_id) is not None)
        if record.node_id == node.id:
            # A slot that waits for the volume goes to a rival copy only if a user chooses that.
            rivals = [] if has_open_loss(view, record) else list_rivals(view, record)
            heir = _find_heir(view, record, node)
            updated = volume_record.lose_node(updated, heir, [rival.id for rival in rivals])
        yield from store_record(view, updated)


def _find_heir(view: View, record: VolumeRecord, removed: Node) -> NodeID:
    """Return the node that claims a removed node's slot."""
    heirs = (whereabouts(view, home).heir for home in record.homes if home in removed.homes)
    heir = next(filter(None, heirs), None)
    return heir.id if heir else NO_NODE
