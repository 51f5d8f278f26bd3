"""What a handover does to the records of volumes, and to homes.  Pure."""

from collections.abc import Collection, Iterable, Mapping

from swarmd.dispatcher.control.draft import Draft
from swarmd.model.ids import NodeID
from swarmd.model.storage import volume_record
from swarmd.model.storage.volume_record import VolumeRecord
from swarmd.model.storage.volumes import old_copy_label
from swarmd.ports import Timestamp
from swarmd.store.entry import Change, Delete, Kind, PutNode
from swarmd.store.homes import homes_of, relabelled
from swarmd.store.losses import end_loss
from swarmd.store.view import View
from swarmd.store.volume_records import (
    find_record_on,
    find_sticky_slot,
    next_generation,
    store_record,
)


class Ownership:
    """Collects the changes by which a removed stack's data passes to Compose's host, or from it."""

    def __init__(self, view: View, stack: str, host: NodeID, now: Timestamp) -> None:
        self._draft, self._stack, self._host, self._now = Draft(view, now), stack, host, now

    def list_changes(self) -> list[Change]:
        """Those of all calls so far."""
        return self._draft.changes()

    def release(self, name: str, nodes: Collection[NodeID], *, has_own_writes: bool) -> None:
        """Compose has the volume's data, so its copies on these nodes are old from now on."""
        for record in self._find_records(name, nodes):
            released = volume_record.release(record, has_own_writes=has_own_writes)
            self._draft.add(list(store_record(self._draft.after, released)))
            nodes = {*nodes, *record.node_ids}
            self.set_homes(dict.fromkeys(record.homes))
        for node_id in sorted(nodes):
            self._set_label(node_id, old_copy_label(name), is_set=True)

    def claim(self, name: str, former_nodes: Collection[NodeID] = ()) -> None:
        """The host's volume of this name is the current copy."""
        for record in self._find_records(name, [self._host, *former_nodes])[:1]:
            generation = next_generation(self._draft.after, record, self._now)
            chosen = volume_record.take_over(record, self._host, generation)
            self._draft.add(list(store_record(self._draft.after, chosen)))
        self._set_label(self._host, old_copy_label(name), is_set=False)

    def set_homes(self, homes: Mapping[str, NodeID | None]) -> None:
        """Give each slot without a service this home or none, and forget what it has lost."""
        for label, node_id in homes.items():
            view = self._draft.after
            if find_sticky_slot(view, label):
                continue
            for home in homes_of(view, label):
                self._set_label(home.id, label, is_set=home.id == node_id)
            if node_id:
                self._set_label(node_id, label, is_set=True)
            self._draft.add(end_loss(view, label))
            if label in view.mirrors():
                self._draft.add([Delete(kind=Kind.MIRROR, id=label)])

    def _find_records(self, name: str, nodes: Iterable[NodeID]) -> list[VolumeRecord]:
        view = self._draft.after
        found = [find_record_on(view, name, node_id) for node_id in nodes]
        found += (record for record in view.volumes_named(name) if record.stack == self._stack)
        return list({record.id: record for record in found if record}.values())

    def _set_label(self, node_id: NodeID, label: str, *, is_set: bool) -> None:
        view = self._draft.after
        if (node := view.node(node_id)) and (label in node.spec.labels) != is_set:
            labels = {key: value for key, value in node.spec.labels.items() if key != label}
            if is_set:
                labels[label] = "yes"
            self._draft.add([PutNode(record=relabelled(view, node, labels, self._now))])
