"""Tracks the slots that have lost their home, and finds their backups and mirrors.

A *slot* is one replica of a service, such as db.1.  Its *home* is the node that has its data.  That
node carries the slot's *home label*, such as `swarmd.home.db.1`, which also serves as the slot's
id.  A *mirror* is a copy of the data that a second node keeps up to date.  A node *claims* a slot
if its host remembers becoming the home, although the records do not show that.

When a slot loses its only home, a `Loss` is stored.  If the node was removed from the swarm and
there is a backup or a mirror, the slot waits for a restore.  Otherwise it starts with empty
volumes, on a node without an outdated copy.  The `Loss` is deleted when the data is restored, when
the last home returns, or when a user accepts the loss.
"""

from collections.abc import Iterable, Iterator, Mapping

from msgspec.structs import replace

from swarmd.model.cluster import to_logical_time
from swarmd.model.node import Node, NodeState, PoolState
from swarmd.model.settings import home_label, home_service
from swarmd.model.storage.failover import Failover, LostWrites
from swarmd.model.storage.loss import Loss
from swarmd.model.storage.mirror import Mirror
from swarmd.model.storage.operation import Action, Backup, Mode, operation_id
from swarmd.model.storage.volume_record import VolumeRecord
from swarmd.model.storage.volumes import SHARED_HOME
from swarmd.ports import Timestamp
from swarmd.store.data_location import find_returned_host, was_last_home, whereabouts
from swarmd.store.entry import Change, Delete, Kind, PutFailover, PutLoss
from swarmd.store.homes import homes_of
from swarmd.store.marks import former_home_labels
from swarmd.store.view import View
from swarmd.store.volume_records import find_sticky_slot, list_written_sources

#: A service's name and a slot's number.
Slot = tuple[str, int]
_MAX_SLOT_DIGITS = 9


def find_last_backup(view: View, slot: Slot) -> Backup | None:
    """Return the slot's last good backup.

    Its location is not checked, because a rebuilt swarm may read a copy of the repository.
    """
    operation = view.operations().get(operation_id(*slot, Action.BACKUP))
    return operation.backup if operation else None


def find_mirror_node(view: View, mirror: Mirror) -> Node | None:
    """Return the node with the mirror's copy, or None.

    A node that has left the swarm does not count, because leaving deletes its snapshots.
    """
    node = view.node(mirror.copy.node_id) if mirror.copy else None
    return None if node is None or node.status.has_left else node


def find_mirror_copy(view: View, slot: Slot) -> Backup | None:
    """Return the mirror's copy on a node of the swarm, as a backup without an id."""
    mirror = view.mirrors().get(home_label(*slot))
    if mirror is None or mirror.copy is None or find_mirror_node(view, mirror) is None:
        return None
    _, number = slot
    copy = mirror.copy
    # `filled` takes the names of the volumes that have files.
    return Backup(
        id="", mode=Mode.LIVE, slot=number, at=copy.at, filled=copy.volumes, is_snapshot=True
    )


def describe_unreachable_mirror(view: View, slot: Slot) -> str:
    """Say where the mirror's copy is if it cannot be read now, as in "h2, which is down".

    Return an empty string if it can be read, or if there is none.
    """
    mirror = view.mirrors().get(home_label(*slot))
    node = find_mirror_node(view, mirror) if mirror else None
    if node is None:
        return ""
    name = node.hostname or node.id
    if node.status.state is not NodeState.READY:
        return f"{name}, which is {node.status.state}"
    if not node.status.engine_reachable:
        return f"{name}, which cannot reach its engine"
    if node.pool in (PoolState.NONE, PoolState.UNUSABLE):
        return f"{name}, which cannot use its pool"
    return ""


def find_newest_copy(view: View, slot: Slot) -> Backup | None:
    """Return the copy that a user's restore takes: the last backup or the mirror, if that is newer.

    A mirror that cannot be read now is returned only if there is no backup.
    """
    backup = find_last_backup(view, slot)
    mirrored = find_mirror_copy(view, slot)
    if backup is None or mirrored is None:
        return backup or mirrored
    if backup.at > mirrored.at or describe_unreachable_mirror(view, slot):
        return backup
    return mirrored


def find_saved_slot(view: View, record: VolumeRecord) -> Slot | None:
    """Return the slot that has the newest backup of the volume, among those that have used it.

    A backup counts only if the volume had files when it was taken (`Backup.filled`).
    """
    backups = {slot: find_last_backup(view, slot) for slot in parse_slots(record.homes)}
    backup_times = {
        slot: backup.at
        for slot, backup in backups.items()
        if backup and record.name in backup.filled
    }
    return max(backup_times, key=backup_times.__getitem__, default=None)


def parse_slots(labels: Iterable[str]) -> Iterator[Slot]:
    """Yield the slot of each valid home label, in sorted order."""
    for label in sorted(filter(home_service, labels)):
        number = label.rpartition(".")[2]
        if number.isdecimal() and len(number) <= _MAX_SLOT_DIGITS:
            yield home_service(label), int(number)


def _list_sole_slots(view: View, node: Node) -> list[Slot]:
    """Return the slots whose only home is this node."""
    slots = parse_slots(node.homes)
    return [slot for slot in slots if homes_of(view, home_label(*slot)) == [node]]


def list_stranded_slots(view: View, node: Node) -> list[Slot]:
    """Return the slots of existing services whose data only this node has.

    A slot is left out if another node claims it, because that node may have the data too.
    """
    return [
        slot
        for slot in _list_sole_slots(view, node)
        if find_sticky_slot(view, label := home_label(*slot))
        if not whereabouts(view, label).claimant
    ]


def keeps_data(view: View, slot: Slot) -> bool:
    """Return whether the slot's service exists, and writes to the disk of its home."""
    if (spec_and_slot := find_sticky_slot(view, home_label(*slot))) is None:
        return False
    spec, _ = spec_and_slot
    return bool(spec.labels.get(SHARED_HOME) or list_written_sources(spec))


def record_relabelling(
    view: View, node: Node, labels: Mapping[str, str], now: Timestamp
) -> Iterator[Change]:
    """Yield the changes to losses when a user gives the node these home labels."""
    for slot in _list_sole_slots(view, node):
        if home_label(*slot) not in labels:
            yield from record_loss(view, node, slot, now)
    for label in filter(home_service, labels):
        yield from record_new_home(view, node, label, is_named=True)
        if label not in node.homes:
            yield from _take_back_data(view, node, label)
    for label in list_switched_homes(view, node, labels):
        loss = view.losses()[label]
        other_home_ids = [home.id for home in homes_of(view, label) if home.id != node.id]
        # `is_first` says that the loss names the node with the lost data.  If that node is the only
        # home that remains, the slot is back on its data.
        if other_home_ids == [loss.node_id] and loss.is_first:
            yield from end_loss(view, label)


def _take_back_data(view: View, node: Node, label: str) -> Iterator[Change]:
    """Forget that the node's data was given up, because a user sends the slot back to it."""
    record = view.failovers().get(label)
    if record is None:
        return
    remaining = tuple(
        writes
        for writes in record.lost_writes
        if not (writes.has_started_empty and writes.node_id == node.id)
    )
    if remaining != record.lost_writes:
        yield PutFailover(record=replace(record, lost_writes=remaining))


def list_reported_writes(view: View, record: Failover) -> list[LostWrites]:
    """Return the lost writes about which a user has to decide now.

    A user who has started the slot empty has decided already, until the host with the data returns.
    """
    return [
        writes
        for writes in record.lost_writes
        if (node := view.node(writes.node_id))
        if not (writes.has_started_empty and node.status.state is NodeState.DOWN)
    ]


def list_switched_homes(view: View, node: Node, labels: Mapping[str, str]) -> list[str]:
    """Return the labels of lost slots that this node gives up, and that have another home too.

    `labels` are the node's new home labels.
    """
    removed = (node.homes.keys() - labels.keys()) & view.losses().keys()
    return [label for label in sorted(removed) if len(homes_of(view, label)) > 1]


def record_removal(view: View, node: Node, now: Timestamp) -> Iterator[Change]:
    """Yield the changes to losses when the node is removed from the swarm."""
    for slot in _list_sole_slots(view, node):
        yield from record_loss(view, node, slot, now, is_removed=True)
    # A user may have taken a home label off this node earlier, and so given up the data on it.  If
    # the slot has had no home since, store an accepted loss.  Otherwise, once this node is gone, an
    # earlier home with older data would be taken for the slot's last home.
    for service, number in parse_slots(former_home_labels(node) - view.losses().keys()):
        label = home_label(service, number)
        if was_last_home(view, node, label) and not whereabouts(view, label).claimant:
            loss = Loss(
                service=service,
                slot=number,
                hostname=node.hostname or node.id,
                lost_at=to_logical_time(view.cluster, now),
                node_id=node.id,
                is_accepted=True,
            )
            yield PutLoss(record=loss)


def record_loss(
    view: View, node: Node, slot: Slot, now: Timestamp, *, is_removed: bool = False
) -> list[Change]:
    """Return the changes for a slot whose last home loses its label, or is removed."""
    label = home_label(*slot)
    service, number = slot
    # A removed service may be deployed again, and must then find that its data was lost.
    may_be_deployed_again = is_removed and view.service_named(service) is None
    if not (may_be_deployed_again or keeps_data(view, slot)):
        return end_loss(view, label)
    earlier = view.losses().get(label)
    binding = node.home_changes.get(label)
    loss = Loss(
        service=service,
        slot=number,
        hostname=earlier.hostname if earlier else node.hostname or node.id,
        lost_at=earlier.lost_at if earlier else to_logical_time(view.cluster, now),
        node_id=node.id,
        bound_at=binding.at if binding else 0,
        awaits_restore=is_removed and find_newest_copy(view, slot) is not None,
        has_started=earlier is not None and earlier.has_started,
        fenced_at=_find_fence_time(view, node, label),
    )
    return [PutLoss(record=loss)]


def _find_fence_time(view: View, node: Node, label: str) -> Timestamp:
    """Return when a home that is down has killed the slot's task, or 0 if no restore need wait.

    A *lease* is the time for which a home may run a task without hearing from the leader.  A
    restore on another node waits for the end of the lease only if the lease is short, which means a
    minute at most.
    """
    record = view.failovers().get(label)
    lease = record.find_enforced_lease(node) if record else None
    if lease is None or not lease.is_short or node.status.state is not NodeState.DOWN:
        return 0
    return node.status.leased_at + lease.kill_after


def record_new_home(view: View, node: Node, label: str, *, is_named: bool = False) -> list[Change]:
    """Return the changes for a lost slot that is about to get this home without a restore.

    `is_named` says that a user has chosen the node, and so may have put the data there.  Such a
    choice ends the loss, unless there is a backup or a mirror that the user could still restore.
    """
    loss = view.losses().get(label)
    location = whereabouts(view, label)
    if loss and is_named and node is find_returned_host(view, loss):
        return [PutLoss(record=replace(loss, node_id=node.id))]
    if loss is None or location.homes:
        return []
    has_data = node.id == loss.node_id or node is location.claimant
    is_users_final_choice = is_named and find_newest_copy(view, (loss.service, loss.slot)) is None
    has_data_back = has_data and not loss.has_started
    if loss.is_accepted or is_users_final_choice or has_data_back:
        return end_loss(view, label)
    return [PutLoss(record=replace(loss, awaits_restore=False, has_started=True))]


def accept_loss(view: View, loss: Loss) -> list[Change]:
    """Return the changes that let the slot go on without its data."""
    if homes_of(view, loss.id):
        return end_loss(view, loss.id)
    return [PutLoss(record=replace(loss, awaits_restore=False, is_accepted=True))]


def end_loss(view: View, label: str) -> list[Change]:
    """Return the changes that delete the loss of the slot with this home label, if it has one."""
    return [Delete(kind=Kind.LOSS, id=label)] if label in view.losses() else []
