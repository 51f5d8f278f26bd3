"""Fills gaps in the swarm's records of where data is, from what the hosts remember.

A restore from a backup turns the records back, while the data stays where it has moved since.  A host
that joins again is a new node to the records.  The terms are:

    home      the node that has a sticky slot's data
    label     the slot's key, `swarmd.home.SERVICE.SLOT`; its home has that key in `Node.homes`, and
              also shows it as a node label
    change    a `HomeChange`: the time at which a node became a slot's home, or ceased to be.  The
              node's record has these, and its host *remembers* them on its own disk too.  (The type
              `Change` is something else: any write to the store.)
    binding   the change that made a node the home that it now is according to the records
    claim     a host's report that it became a slot's home, while the records do not show it as one
    old copy  a copy of a volume that another copy has replaced
    rival     a copy of a volume that may have writes which the current copy lacks

All other code decides from the records.  Only the code for
the following events may import this module, which `lint-imports` checks:

    a host reports, or is told what to remember     `forgotten_changes`, `recorded_changes`
    a volume gets its first record                  `add_known_copies`
    a node claims a home against the records        `overruled`, `request_home`
"""

from collections.abc import Iterator

import msgspec

from swarmd.migrations.moved_volumes import find_former_target
from swarmd.model.cluster import to_logical_time
from swarmd.model.node import Node
from swarmd.model.storage import volume_record
from swarmd.model.storage.homes import NO_CHANGES, HomeChange, HomeChanges, merged, newer
from swarmd.model.storage.volume_record import VolumeRecord
from swarmd.ports import Timestamp
from swarmd.store.entry import Change
from swarmd.store.homes import claims, find_binding, homes_of
from swarmd.store.marks import REMEMBERING, with_old_copy
from swarmd.store.view import View
from swarmd.store.volume_records import (
    find_current_node,
    find_record_on,
    list_slot_records,
    store_record,
)

# ---- what hosts remember


def recorded_changes(node: Node) -> HomeChanges:
    """Return the node's home changes according to the records, which its host is told to remember.

    They include the binding of each of its present homes.
    """
    return {**node.home_changes, **{label: find_binding(node, label) for label in node.homes}}


def forgotten_changes(view: View, node: Node, remembered: HomeChanges) -> HomeChanges:
    """Return those changes that a host remembers, and that the records may have lost.

    The records can lose only what happened before the swarm's last restore, or before the node joined.
    A reported change from after that is ignored, so a later decision of the leader always wins.
    """
    if view.cluster is None:
        return NO_CHANGES
    cutoff = max(view.cluster.begun_at, to_logical_time(view.cluster, node.meta.created_at))
    unknown = newer(remembered, recorded_changes(node))
    # Merging with nothing only applies the limits on the number and length of labels.
    return merged(
        NO_CHANGES, {label: change for label, change in unknown.items() if change.at < cutoff}
    )


def overruled(view: View, now: Timestamp) -> Iterator[Node]:
    """Yield an updated record for each node with a claim that is older than the slot's binding.

    The slot has got another home since, so the claim is outdated, and is ignored while that home
    exists.  But it would count again once that home is gone.  To prevent that, the updated record
    says that the claiming node has ceased to be the slot's home `now`.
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
    rival = find_former_target(record.name, home, view.operations().values(), view.nodes())
    if rival is None or any(other.node_id == rival.id for other in view.volumes_named(record.name)):
        return record
    return volume_record.add_rival(record, rival.id)


def request_home(view: View, label: str, node: Node) -> Iterator[Change]:
    """Yield the writes that point the records of a slot's volumes to a node that claims the slot.

    A volume is left alone if a slot of another name has used it elsewhere since, as after the rename of
    a service.  But if the node's copy is a rival, the claim counts even then.
    """
    for record in list_slot_records(view, label, node):
        copy = record.find_copy(node.id)
        does_claim_count = (copy and copy.is_rival) or not _has_moved_on(view, record, label, node)
        if record.node_id != node.id and does_claim_count:
            followed = volume_record.follow_claim(record, node.id)
            yield from store_record(view, followed)


def _has_moved_on(view: View, record: VolumeRecord, label: str, claimant: Node) -> bool:
    """Return whether the volume's current copy now belongs to another slot than the claimed one.

    `label` names the claimed slot.  The copy still belongs to that slot if its node is the slot's home.
    It also does if its node was the slot's last home before a loss, unless another slot uses the volume
    there.
    """
    current = find_current_node(view, record)
    loss = view.losses().get(label)
    if current is None or label in current.homes:
        return False
    is_last_home = loss is not None and loss.node_id == current.id
    # The slots that are at home on the current copy's node, except those that the claimant claims too.
    unclaimed_homes = current.homes.keys() - claims(claimant).keys()
    return not is_last_home or not unclaimed_homes.isdisjoint(record.homes)
