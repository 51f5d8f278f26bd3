"""Updates the records of volumes, and the homes, for a take-over or a hand-back.  Pure.

A *take-over* moves a Docker Compose project into the swarm, and a *hand-back* returns it.  Either
changes which copy of each volume is the current one.  It also changes the *home* of each *slot*,
that is, the node to which each replica is pinned because its data is there.
"""

from collections.abc import Collection, Iterable, Mapping

from swarmd.dispatcher.control.draft import Draft
from swarmd.model.ids import NodeID
from swarmd.model.node import Node
from swarmd.model.storage import volume_record
from swarmd.model.storage.volume_record import VolumeRecord
from swarmd.ports import Timestamp
from swarmd.store.entry import Change, Delete, Kind, PutNode
from swarmd.store.homes import homes_of
from swarmd.store.losses import end_loss
from swarmd.store.node_data import add_homes, mark_old, remove_homes, unmark_old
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
        self._draft = Draft(view, now)
        self._stack = stack
        self._host = host
        self._now = now

    def list_changes(self) -> list[Change]:
        """Return the changes of all calls so far."""
        return self._draft.changes()

    def release(self, name: str, nodes: Collection[NodeID], *, has_own_writes: bool) -> None:
        """Record that Compose has the volume's data, so that its copies on these nodes are old."""
        for record in self._find_records(name, nodes):
            released = volume_record.release(record, has_own_writes=has_own_writes)
            self._draft.add(list(store_record(self._draft.after, released)))
            nodes = {*nodes, *record.node_ids}
            self.set_homes(dict.fromkeys(record.homes))
        view = self._draft.after
        for node in filter(None, map(view.node, sorted(nodes))):
            self._put(mark_old(node, [name]))

    def claim(self, name: str, former_nodes: Collection[NodeID] = ()) -> None:
        """Record that the host's volume of this name is the current copy."""
        if records := self._find_records(name, [self._host, *former_nodes]):
            record = records[0]
            generation = next_generation(self._draft.after, record, self._now)
            chosen = volume_record.take_over(record, self._host, generation)
            self._draft.add(list(store_record(self._draft.after, chosen)))
        if host := self._draft.after.node(self._host):
            self._put(unmark_old(host, [name]))

    def set_homes(self, homes: Mapping[str, NodeID | None]) -> None:
        """Set or remove the home of each slot that has no service, and forget its loss and mirror."""
        for label, node_id in homes.items():
            view = self._draft.after
            if find_sticky_slot(view, label):
                continue
            for home in homes_of(view, label):
                if home.id != node_id:
                    self._put(remove_homes(view, home, [label], self._now))
            if node_id and (node := view.node(node_id)) and label not in node.homes:
                self._put(add_homes(view, node, [label], self._now))
            self._draft.add(end_loss(view, label))
            if label in view.mirrors():
                self._draft.add([Delete(kind=Kind.MIRROR, id=label)])

    def _find_records(self, name: str, nodes: Iterable[NodeID]) -> list[VolumeRecord]:
        view = self._draft.after
        records = [find_record_on(view, name, node_id) for node_id in nodes]
        records += (record for record in view.volumes_named(name) if record.stack == self._stack)
        return list({record.id: record for record in records if record}.values())

    def _put(self, node: Node) -> None:
        if node != self._draft.after.nodes()[node.id]:
            self._draft.add([PutNode(record=node)])
