"""Keeps each slot's home in line with its volumes' records, and tells tasks which copy to expect.

A *slot* is one replica of a service.  A *sticky* slot stays on its *home*, the node with its data.
A *kept volume* is a named local volume that such a slot writes to.  The slot's *own* volumes are
those that its spec mounts.  Its *home volumes* also include those of other services that share the
home.  Each copy of a volume has a *stamp*, a file with the id of the volume's record and a
*generation* number.  The stamp tells the current copy from an outdated one.

`follow_data` handles four cases.  If the home has a volume without a record, the volume gets a
record, and no task restarts.  If a user has asked for the home's copy, that copy begins a new
generation.  If all of the slot's data is on another node, that node becomes the home.  If only some
of the data is there, the slot waits (`scheduler.misplaced_data`).

`expect_copies` stores in each newly placed task (`Task.copies`) the stamps that its node must find.

Both functions apply to sticky services, in a swarm that keeps volume records.  The caller must
apply each change to `view` before it asks for the next.
"""

from collections.abc import Iterator, Sequence

from msgspec.structs import replace

from swarmd.dispatcher.control.homes import evict_slots, move_home, replace_task
from swarmd.dispatcher.control.restart import may_run
from swarmd.model.ids import id_from
from swarmd.model.node import Node
from swarmd.model.reason import Cause, Reason
from swarmd.model.service import Service
from swarmd.model.spec import ServiceSpec
from swarmd.model.storage import volume_record
from swarmd.model.storage.volume_record import VolumeRecord
from swarmd.model.task import Task, TaskState
from swarmd.ports import Timestamp
from swarmd.store.data_location import DataLocation, Verdict, locate_data
from swarmd.store.entry import Change, PutTask
from swarmd.store.homes import homes_of, is_bound
from swarmd.store.losses import end_loss
from swarmd.store.record_gaps import add_known_copies
from swarmd.store.view import View
from swarmd.store.volume_records import (
    KeptVolume,
    find_current_node,
    find_sticky_slot,
    list_home_volumes,
    list_kept_names,
    list_own_volumes,
    make_home_label,
    next_generation,
    store_record,
    with_labels,
)


def follow_data(view: View, service: Service, now: Timestamp) -> Iterator[Change]:
    """Correct the home of each slot, and replace the tasks whose expected stamps are outdated."""
    spec = view.bound_spec(service)
    by_slot: dict[int, list[Task]] = {slot: [] for slot in range(1, spec.replicas + 1)}
    for task in view.tasks_of(service.id).values():
        if task.is_active:
            by_slot.setdefault(task.slot, []).append(task)
    reason = Reason(Cause.DATA_FOLLOWED, service.name)
    for slot, tasks in sorted(by_slot.items()):
        if not is_bound(view, service, slot):
            continue
        # Only the newest task's spec decides where the home is.  If two specs with different volumes
        # both counted, they could pull the home back and forth.
        newest = max(tasks, key=lambda task: (task.created_at, task.id), default=None)
        slot_spec = with_labels(view.bound_spec_of(newest), spec.labels) if newest else spec
        yield from _add_reason(_settle_home(view, slot_spec, slot, tasks, now), reason)
    for task in [task for task in view.tasks_of(service.id).values() if _is_obsolete(view, task)]:
        yield from _add_reason(replace_task(view, service, task, now), Reason(Cause.STAMP_DIFFERS))


def _add_reason(changes: Iterator[Change], reason: Reason) -> Iterator[Change]:
    """Attach a reason like `reasons.because`, but lazily, so each change is applied in turn."""
    return (replace(change, reason=reason) for change in changes)


def _settle_home(
    view: View, spec: ServiceSpec, slot: int, tasks: Sequence[Task], now: Timestamp
) -> Iterator[Change]:
    """Yield the changes that make one slot's home and its volumes' records agree."""
    label = make_home_label(spec, slot)
    homes = homes_of(view, label)
    if not homes:
        if any(not task.node_id for task in tasks):
            yield from _bind_to_data(view, locate_data(view, spec, slot), label, now)
        return
    home = homes[0]
    if len(homes) > 1:
        return
    volumes = list_own_volumes(view, spec, slot, home)
    if not volumes:
        return
    for volume in volumes:
        yield from _take_home_copy(view, volume, label, home, tasks, now)
    location = locate_data(view, spec, slot)
    are_tasks_at_home = all(task.node_id in ("", home.id) for task in tasks)
    is_home_disputed = location.nodes.is_in_doubt
    if location.target:
        yield from evict_slots(view, home, [label], now)
        yield from move_home(view, label, location.target, now)
    elif location.verdict is Verdict.IN_PLACE and are_tasks_at_home and not is_home_disputed:
        for volume in location.own:
            yield from _adopt(view, volume, label, home, now)


def _bind_to_data(
    view: View, location: DataLocation, label: str, now: Timestamp
) -> Iterator[Change]:
    """Bind a slot without a home to the node that has its data, unless it awaits a restore."""
    if location.target is None:
        return
    is_all_data_on_target = not location.rest
    if is_all_data_on_target:
        # If the slot has lost a home, no data was lost with it.  That node had only an outdated
        # copy, and a service with another name kept using the data on the target node.
        yield from end_loss(view, label)
    loss = view.losses().get(label)
    if not (loss and loss.awaits_restore):
        yield from move_home(view, label, location.target, now)


def _take_home_copy(
    view: View, volume: KeptVolume, label: str, home: Node, tasks: Sequence[Task], now: Timestamp
) -> Iterator[Change]:
    """Make the home's copy the current one, if a user has asked for it or a task writes to it."""
    record = volume.record
    if record is None:
        return
    former_node = view.node(record.node_id) if record.node_id != home.id else None
    if record.requested_node == home.id:
        # Choosing a copy through a node label does not stop the tasks that write to the former
        # copy.  So wait until the slot has a task to place, and then stop those tasks first.
        if former_node and _has_writer(view, record, former_node):
            if all(task.node_id for task in tasks):
                return
            yield from evict_slots(view, former_node, [label], now)
        yield from _begin_generation(view, record, label, home, now)
    elif former_node and any(_writes_unchecked(view, task, record, home) for task in tasks):
        requested_record = volume_record.request(record, home.id)
        is_contested = find_current_node(view, record) is not None
        yield from _begin_generation(
            view, requested_record, label, home, now, is_contested=is_contested
        )


def _has_writer(view: View, record: VolumeRecord, node: Node) -> bool:
    """Return whether an active task on the node mounts the record's volume."""
    return any(
        task.is_active
        and record.name in list_kept_names(view, view.bound_spec_of(task), task.slot, node)
        for task in view.tasks_on(node.id).values()
    )


def _writes_unchecked(view: View, task: Task, record: VolumeRecord, home: Node) -> bool:
    """Return whether the task uses the home's copy without stamps to check.

    Such a task was placed before its service was sticky, or before the volumes had records.
    """
    names = list_kept_names(view, view.bound_spec_of(task), task.slot, home)
    is_unchecked = task.node_id == home.id and not task.copies
    return is_unchecked and may_run(view, task) and record.name in names


def _begin_generation(
    view: View,
    record: VolumeRecord,
    label: str,
    node: Node,
    now: Timestamp,
    *,
    is_contested: bool = False,
) -> Iterator[Change]:
    """Make the node's copy the current one for the slot.

    If another record already has that copy as its current one, the slot moves to that record.
    """
    for other in view.volumes_named(record.name):
        if other.node_id == node.id and other.id != record.id:
            yield from store_record(view, volume_record.remove_home(record, label))
            yield from store_record(view, volume_record.add_home(other, label, ""))
            return
    if record.node_id != node.id and _serves_other_slot(view, record, label):
        # Another slot still uses the current copy, so split the record.
        volume = KeptVolume(record.name, record.stack, None)
        own_record = _make_record(view, volume, label, node, now)
        for split_record in volume_record.split(record, label, own_record):
            yield from store_record(view, split_record)
        return
    generation = next_generation(view, record, now)
    started = volume_record.start_on(record, node.id, generation, is_contested=is_contested)
    yield from store_record(view, started)


def _serves_other_slot(view: View, record: VolumeRecord, label: str) -> bool:
    """Return whether a slot with another home label is meant to run on the current copy."""
    node = view.node(record.node_id)
    if node is None:
        return False
    for other_label in record.homes:
        if other_label == label or other_label not in node.homes:
            continue
        slot = find_sticky_slot(view, other_label)
        if slot is None:
            continue
        spec, number = slot
        service = view.service_named(spec.name)
        if service is None or number > view.scaled_spec(service).replicas:
            continue
        if any(
            volume.name == record.name for volume in list_home_volumes(view, spec, number, node)
        ):
            return True
    return False


def _adopt(
    view: View, volume: KeptVolume, label: str, home: Node, now: Timestamp
) -> Iterator[Change]:
    """Record that the slot uses the home's volume, and create the volume's record if it has none."""
    record = volume.record
    if record and record.node_id == home.id:
        # A record lists only a limited number of slots.  Adding a slot to a full record would push
        # out another slot, which the next round of the control loop would add again.
        if not record.is_full:
            yield from store_record(view, volume_record.add_home(record, label, volume.stack))
    elif not (record or volume.name in home.old_copies):
        record = _make_record(view, volume, label, home, now)
        yield from store_record(view, add_known_copies(view, record, home))


def _make_record(
    view: View, volume: KeptVolume, label: str, node: Node, now: Timestamp
) -> VolumeRecord:
    identity = id_from("volume", volume.name, node.id, label, now)
    generation = next_generation(view, None, now)
    return volume_record.create(
        identity, volume.name, node.id, generation, stack=volume.stack, label=label
    )


def _is_obsolete(view: View, task: Task) -> bool:
    """Return whether the task has not started, and its expected stamps are out of date.

    Its node would refuse to start such a task.  A task also counts as obsolete if one of its
    volumes has become unusable.
    """
    if not (task.copies and task.is_active) or task.has_process:
        return False
    for expected in task.copies:
        record = view.volumes().get(expected.stamp.id)
        is_current = record is not None and record.generation == expected.stamp.generation
        if record is None or not is_current or record.condition.blocks_starts:
            return task.state.rank < TaskState.RUNNING.rank
    return False


def expect_copies(view: View, service: Service, now: Timestamp) -> Iterator[Change]:
    """Store in each task that was just placed the stamps that its node has to find.

    This must run before `bind_homes`, because it treats a slot that has no home yet differently:
    the slot's first task then claims the volumes of all services that share the home.
    """
    labels = view.bound_spec(service).labels
    tasks = view.tasks_of(service.id).values()
    reason = Reason(Cause.HOME_BOUND, service.name)
    just_placed = [
        task
        for task in tasks
        if task.state is TaskState.ASSIGNED and task.observed_at == now
        if is_bound(view, service, task.slot)
    ]
    for task in just_placed:
        spec = with_labels(view.bound_spec_of(task), labels)
        node = view.nodes()[task.node_id]
        label = make_home_label(spec, task.slot)
        list_volumes = list_own_volumes if homes_of(view, label) else list_home_volumes
        for volume in list_volumes(view, spec, task.slot, node):
            yield from _add_reason(_claim(view, volume, label, node, now), reason)
        records = (volume.record for volume in list_own_volumes(view, spec, task.slot, node))
        expected_stamps = tuple(
            record.expect(node.id) for record in records if record and record.node_id == node.id
        )
        if expected_stamps:
            yield PutTask(record=replace(task, copies=expected_stamps), reason=reason)


def _claim(
    view: View, volume: KeptVolume, label: str, node: Node, now: Timestamp
) -> Iterator[Change]:
    """Make the copy on a task's node the current one.

    No check is needed here: anything that forbids this would have kept the task from being placed.
    """
    record = volume.record
    if record and record.node_id != node.id and label in record.homes:
        yield from _begin_generation(view, record, label, node, now)
    elif record and record.node_id != node.id and not find_current_node(view, record):
        record = volume_record.add_home(record, label, volume.stack)
        yield from _begin_generation(view, record, label, node, now)
    elif record and record.node_id == node.id:
        yield from store_record(view, volume_record.add_home(record, label, volume.stack))
    else:
        yield from store_record(view, _make_record(view, volume, label, node, now))
