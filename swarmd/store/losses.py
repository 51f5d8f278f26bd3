"""Records that a slot has lost its home, ends that record, and finds the slot's old copies.

    the home is removed, and there is a copy      the slot awaits its restore
    the home is lost in any other way             it starts empty, on a node without an old copy

A restore, the return of the last home, or a user's acceptance ends the loss.
"""

from collections.abc import Iterable, Iterator, Mapping

import msgspec
from msgspec.structs import replace

from swarmd.legacy.hook import keep_old_names
from swarmd.model.cluster import to_logical_time
from swarmd.model.features import LOSS_FENCES_LEVEL, LOSSES_LEVEL
from swarmd.model.node import Node, NodeState, PoolState
from swarmd.model.settings import home_label, home_service, is_sticky
from swarmd.model.spec import ServiceSpec
from swarmd.model.storage.loss import Loss
from swarmd.model.storage.mirror import Mirror
from swarmd.model.storage.operation import Action, Backup, Mode, operation_id
from swarmd.model.storage.volume_record import VolumeRecord
from swarmd.model.storage.volumes import SHARED_HOME, home_slot, volumes
from swarmd.ports import Timestamp
from swarmd.store.entry import Change, Delete, Kind, PutLoss, level_of
from swarmd.store.homes import homes_of, whereabouts
from swarmd.store.marks import former_home_labels, former_home_mark
from swarmd.store.old_copies import find_marked_copies, list_home_members
from swarmd.store.view import View
from swarmd.store.volume_records import can_stamp, find_recorded_old_copies, list_kept_mounts

#: A service's name and a slot's number.
Slot = tuple[str, int]
_MAX_SLOT_DIGITS = 9


def find_last_backup(view: View, slot: Slot) -> Backup | None:
    """The slot's last good backup, at any location: a rebuilt swarm may read a copy of it."""
    operation = view.operations().get(operation_id(*slot, Action.BACKUP))
    return operation.backup if operation else None


def find_mirror_node(view: View, mirror: Mirror) -> Node | None:
    """The node with the mirror's copy, if it is in the swarm: leaving deletes its snapshots."""
    node = view.node(mirror.copy.node_id) if mirror.copy else None
    return None if node is None or node.status.has_left else node


def find_mirror_copy(view: View, slot: Slot) -> Backup | None:
    """The copy that the slot's mirror has on a node of the swarm, as a backup without an id."""
    mirror = view.mirrors().get(home_label(*slot))
    if mirror is None or mirror.copy is None or find_mirror_node(view, mirror) is None:
        return None
    at, names = mirror.copy.at, mirror.copy.volumes
    return Backup(id="", mode=Mode.LIVE, slot=slot[1], at=at, filled=names, is_snapshot=True)


def describe_unreachable_mirror(view: View, slot: Slot) -> str:
    """Say where the mirror's copy is, if it cannot be read now: "h2, which is down"; else empty."""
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
    """Of the slots that have used a volume, the one whose backup of it is the newest."""
    backups = {slot: find_last_backup(view, slot) for slot in parse_slots(record.homes)}
    times = {
        s: backup.at for s, backup in backups.items() if backup and record.name in backup.filled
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
    slots = parse_slots(node.spec.labels)
    return [slot for slot in slots if homes_of(view, home_label(*slot)) == [node]]


def list_stranded_slots(view: View, node: Node) -> list[Slot]:
    """The slots of existing services whose data only this node has."""
    return [
        slot
        for slot in _list_sole_slots(view, node)
        if _find_sticky_spec(view, slot) and not whereabouts(view, home_label(*slot)).claimant
    ]


def _find_sticky_spec(view: View, slot: Slot) -> ServiceSpec | None:
    """Return the spec of the sticky service that owns this slot's home, if it exists."""
    service = view.service_named(slot[0])
    spec = view.spec(service) if service else None
    is_own = spec and is_sticky(spec.labels) and home_slot(spec.labels, spec.name, slot[1]) == slot
    return spec if is_own else None


def keeps_data(view: View, slot: Slot) -> bool:
    """Whether a service exists that writes to the disk of this slot's home."""
    spec = _find_sticky_spec(view, slot)
    return spec is not None and bool(spec.labels.get(SHARED_HOME) or _list_sources(spec))


def _list_sources(spec: ServiceSpec) -> list[str]:
    """The local volumes and the directories that the spec writes to, with their templates."""
    container = spec.task_template.container_spec
    mounts = container.mounts if container else ()
    local = (volume for volume in volumes(msgspec.to_builtins(spec)) if volume.is_local)
    paths = (mount.source for mount in mounts if mount.type == "bind" and not mount.read_only)
    return [
        *(volume.name for volume in local if volume.keeps_data),
        *(path for path in paths if not path.endswith(".sock")),
    ]


def record_relabelling(
    view: View, node: Node, labels: Mapping[str, str], now: Timestamp
) -> Iterator[Change]:
    """The changes of losses when a user gives the node these labels."""
    for slot in _list_sole_slots(view, node):
        if home_label(*slot) not in labels:
            yield from record_loss(view, node, slot, now)
    for label in filter(home_service, labels):
        yield from record_new_home(view, node, label, is_named=True)
    for label in list_switched_homes(view, node, labels):
        loss = view.losses()[label]
        others = [home.id for home in homes_of(view, label) if home.id != node.id]
        if others == [loss.node_id] and _is_first_loss(loss):
            yield from end_loss(view, label)


def list_switched_homes(view: View, node: Node, labels: Mapping[str, str]) -> list[str]:
    """The home labels of lost slots that the node gives up with these labels, and another node has."""
    removed = (node.spec.labels.keys() - labels.keys()) & view.losses().keys()
    return [label for label in sorted(removed) if len(homes_of(view, label)) > 1]


def _is_first_loss(loss: Loss) -> bool:
    """Whether the loss's node had the data itself, and was not a home that came after it."""
    return loss.bound_at <= loss.lost_at


def find_returned_host(view: View, loss: Loss) -> Node | None:
    """The host with the lost data, if it is back after the slot has got another home.

    It has a new id if it joined again.  A host that was installed anew does not remember the slot.
    """
    slot = (loss.service, loss.slot)
    spec = _find_sticky_spec(view, slot)
    if spec is None or not (_is_first_loss(loss) and homes_of(view, loss.id)):
        return None
    outdated = find_marked_copies(view, spec, loss.slot)
    for node in _find_former_homes(view, slot):
        if (node.id == loss.node_id or node.hostname == loss.hostname) and node not in outdated:
            return node
    return None


def _find_former_homes(view: View, slot: Slot) -> list[Node]:
    """The ready nodes that the slot has left."""
    nodes = view.nodes_marked(former_home_mark(slot[0]))
    ready = (node for node in nodes if node.status.state is NodeState.READY)
    return [node for node in ready if home_label(*slot) in former_home_labels(node)]


def find_left_copies(view: View, slot: Slot) -> list[Node]:
    """The ready nodes on which a move or restore has left a copy of the slot's data."""
    spec = _find_sticky_spec(view, slot)
    marked = find_marked_copies(view, spec, slot[1]) if spec else []
    return [node for node in _find_former_homes(view, slot) if node in marked]


def record_removal(view: View, node: Node, now: Timestamp) -> Iterator[Change]:
    """The changes of losses when the node is removed from the swarm."""
    for slot in _list_sole_slots(view, node):
        yield from record_loss(view, node, slot, now, is_removed=True)
    # A user has given these slots up.  Without a record, an earlier home would pass for the last.
    for service, number in parse_slots(former_home_labels(node) - view.losses().keys()):
        label = home_label(service, number)
        if _was_last_home(view, node, label) and not whereabouts(view, label).claimant:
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
    """The changes for a slot whose last home loses its label, or `is_removed` from the swarm."""
    label = home_label(*slot)
    may_return = is_removed and view.service_named(slot[0]) is None
    if level_of(view.cluster) < LOSSES_LEVEL or not (may_return or keeps_data(view, slot)):
        return end_loss(view, label)
    earlier, binding = view.losses().get(label), node.home_changes.get(label)
    loss = Loss(
        service=slot[0],
        slot=slot[1],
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
    """The changes for a lost slot that is about to get this home, without a restore.

    A user who names a node may have put the data there.  Still, nothing replaces a backup unasked.
    """
    loss, location = view.losses().get(label), whereabouts(view, label)
    if loss and is_named and node is find_returned_host(view, loss):
        return [PutLoss(record=replace(loss, node_id=node.id))]
    if loss is None or location.homes:
        return []
    has_data = node.id == loss.node_id or node is location.claimant
    is_decided = is_named and find_newest_copy(view, (loss.service, loss.slot)) is None
    if loss.is_accepted or is_decided or (has_data and not loss.has_started):
        return end_loss(view, label)
    return [PutLoss(record=replace(loss, awaits_restore=False, has_started=True))]


def accept_loss(view: View, loss: Loss) -> list[Change]:
    """The changes that let the slot go on without its data."""
    if homes_of(view, loss.id):
        return end_loss(view, loss.id)
    return [PutLoss(record=replace(loss, awaits_restore=False, is_accepted=True))]


def end_loss(view: View, label: str) -> list[Change]:
    """The changes that delete the loss of the slot with this home label, if it has one."""
    return [Delete(kind=Kind.LOSS, id=label)] if label in view.losses() else []


def find_old_copies(view: View, spec: ServiceSpec, slot: int) -> list[Node]:
    """The nodes on which a sticky slot without a home could find old data.

    This follows from the records: nobody has looked whether the volumes are still there.
    """
    owner, number = home_slot(spec.labels, spec.name, slot)
    label, is_shared = home_label(owner, number), bool(spec.labels.get(SHARED_HOME))
    if not is_sticky(spec.labels) or homes_of(view, label):
        return []
    members = list_home_members(view, spec)
    sources = [source for member in members for source in _list_sources(member)]
    copies = [*find_marked_copies(view, spec, slot), *find_recorded_old_copies(view, spec, slot)]
    # The labels of a shared home's copies are exact: `down --volumes` removes them with the data.
    loss = view.losses().get(label)
    if sources and (loss or not is_shared):
        has_common_source = any(".Task.Slot" not in source for source in sources)
        former = _find_outdated_homes(view, label, of_any_slot=has_common_source)
        kept = {mount.source for member in members for mount in list_kept_mounts(member)}
        is_settled = is_shared and loss and loss.is_accepted and kept.issuperset(sources)
        copies += (node for node in former if not (is_settled and can_stamp(view, node)))
    return list({node.id: node for node in copies}.values())


def _find_outdated_homes(view: View, label: str, *, of_any_slot: bool) -> Iterator[Node]:
    """Yield the nodes that were a home of the slot, but not its last one.

    With `of_any_slot`, the service's other slots count too, on nodes that are now home to none.
    """
    service = home_service(label)
    for node in view.nodes_marked(former_home_mark(service)):
        labels = {key for key in former_home_labels(node) if home_service(key) == service}
        if not of_any_slot or service in map(home_service, node.spec.labels):
            labels &= {label}
        if any(not _was_last_home(view, node, key) for key in labels):
            yield node


def _was_last_home(view: View, node: Node, label: str) -> bool:
    """Return whether the node was the most recent home of a slot that it no longer has."""
    location = whereabouts(view, label)
    if location.homes or location.claimant:
        return node is location.claimant
    if loss := view.losses().get(label):
        return node.id == loss.node_id
    if level_of(view.cluster) < LOSSES_LEVEL:
        return False  # a later home may have been removed without a trace
    former_homes = view.nodes_marked(former_home_mark(home_service(label)))
    times = {n.id: n.home_changes[label].at for n in former_homes if label in n.home_changes}
    return times.get(node.id, 0) == max(times.values(), default=0)


keep_old_names(__name__)
