"""Records that a slot has lost its home, ends that record, and finds its backup and mirror.

What becomes of the slot depends on how the home was lost:

    the home is removed, and there is a copy      the slot awaits its restore
    the home is lost in any other way             it starts empty, on a node without an old copy

A restore, the return of the last home, or a user's acceptance ends the loss.
"""

from collections.abc import Iterable, Iterator, Mapping

from msgspec.structs import replace

from swarmd.model.cluster import to_logical_time
from swarmd.model.features import LOSS_FENCES_LEVEL, LOSSES_LEVEL
from swarmd.model.node import Node, NodeState, PoolState
from swarmd.model.settings import home_label, home_service
from swarmd.model.storage.loss import Loss
from swarmd.model.storage.mirror import Mirror
from swarmd.model.storage.operation import Action, Backup, Mode, operation_id
from swarmd.model.storage.volume_record import VolumeRecord
from swarmd.model.storage.volumes import SHARED_HOME
from swarmd.ports import Timestamp
from swarmd.store.data_location import find_returned_host, was_last_home, whereabouts
from swarmd.store.entry import Change, Delete, Kind, PutLoss, level_of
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
    """Return the node with the mirror's copy, unless it has left, which deletes its snapshots."""
    node = view.node(mirror.copy.node_id) if mirror.copy else None
    return None if node is None or node.status.has_left else node


def find_mirror_copy(view: View, slot: Slot) -> Backup | None:
    """Return the mirror's copy on a node of the swarm, as a backup without an id."""
    mirror = view.mirrors().get(home_label(*slot))
    if mirror is None or mirror.copy is None or find_mirror_node(view, mirror) is None:
        return None
    _, number = slot
    copy = mirror.copy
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
    """Return the copy that a user's restore takes: the later of the last backup and the mirror's.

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
    """Return the slot that has the newest backup of the volume, among those that have used it."""
    backups = {slot: find_last_backup(view, slot) for slot in parse_slots(record.homes)}
    times = {
        slot: backup.at
        for slot, backup in backups.items()
        if backup and record.name in backup.filled
    }
    return max(times, key=times.__getitem__, default=None)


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
    """Return the slots of existing services whose data only this node has."""
    return [
        slot
        for slot in _list_sole_slots(view, node)
        if find_sticky_slot(view, label := home_label(*slot))
        if not whereabouts(view, label).claimant
    ]


def keeps_data(view: View, slot: Slot) -> bool:
    """Return whether a service exists that writes to the disk of this slot's home."""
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
    for label in list_switched_homes(view, node, labels):
        loss = view.losses()[label]
        others = [home.id for home in homes_of(view, label) if home.id != node.id]
        if others == [loss.node_id] and loss.is_first:
            yield from end_loss(view, label)


def list_switched_homes(view: View, node: Node, labels: Mapping[str, str]) -> list[str]:
    """Return the home labels of lost slots that the node gives up while another node has them.

    `labels` are the node's new home labels.
    """
    removed = (node.homes.keys() - labels.keys()) & view.losses().keys()
    return [label for label in sorted(removed) if len(homes_of(view, label)) > 1]


def record_removal(view: View, node: Node, now: Timestamp) -> Iterator[Change]:
    """Yield the changes to losses when the node is removed from the swarm."""
    for slot in _list_sole_slots(view, node):
        yield from record_loss(view, node, slot, now, is_removed=True)
    # The node was the last home of these slots, and a user has given their data up.  Record that as
    # an accepted loss, because otherwise an earlier home would now be taken for the last one.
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
    if level_of(view.cluster) < LOSSES_LEVEL or not (
        may_be_deployed_again or keeps_data(view, slot)
    ):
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
    """Return when the slot's short lease ends on a home that is down; 0 if it has none."""
    record = view.failovers().get(label)
    lease = record.find_enforced_lease(node) if record else None
    if lease is None or not lease.is_short or node.status.state is not NodeState.DOWN:
        return 0
    if level_of(view.cluster) < LOSS_FENCES_LEVEL:
        return 0
    return node.status.leased_at + lease.kill_after


def record_new_home(view: View, node: Node, label: str, *, is_named: bool = False) -> list[Change]:
    """Return the changes for a lost slot that is about to get this home without a restore.

    `is_named` says that a user has named the node, and so may have put the data there. That ends
    the loss, unless there is a backup or a mirror's copy that the user could still restore.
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
