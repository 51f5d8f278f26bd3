"""Records the node on which each slot without a home writes to its local volumes.

A *slot* is one replica of a service.  A sticky slot is pinned to its *home*, the node with its
data.  Other slots have no home, but should return to their volumes if they can.  So
`scheduler.local_volumes` sends the slot's next task to the recorded node, and `health.left_data`
reports the volumes that a slot has left behind.

This pass of the control loop comes before `restart` and `reap`, so it sees each task that has run.
"""

from collections.abc import Iterator, Sequence

from msgspec.structs import replace

from swarmd.dispatcher.control.homes import replace_task
from swarmd.dispatcher.control.step import CHANGE_TASKS, NOTHING, Portion, Step, Wake, earliest
from swarmd.dispatcher.scheduler.local_volumes import (
    find_record,
    find_volume_node,
    find_wait_end,
    follows_volumes,
    is_per_slot,
)
from swarmd.model.features import SLOT_VOLUMES_LEVEL
from swarmd.model.reason import Cause, Reason
from swarmd.model.service import Service
from swarmd.model.settings import home_label, is_sticky
from swarmd.model.storage.slot_volumes import SlotVolumes
from swarmd.model.task import Task, TaskState
from swarmd.ports import Timestamp
from swarmd.store.entry import Change, Delete, Kind, PatchTask, PutSlotVolumes, level_of
from swarmd.store.old_copies import expand_source
from swarmd.store.view import View
from swarmd.store.volume_records import list_kept_mounts

#: The records of this many slots outlive their services.
MAX_REMOVED_SLOTS = 1000


def track_volumes(view: View, service: Service, now: Timestamp) -> Step:
    """Update the records of the service's slots, and carry out `swarmd volume return`."""
    if not follows_volumes(view.spec(service)) or level_of(view.cluster) < SLOT_VOLUMES_LEVEL:
        return NOTHING
    slots: dict[int, list[Task]] = {}
    for task in view.tasks_of(service.id).values():
        if task.is_wanted:
            slots.setdefault(task.slot, []).append(task)
    is_single = len(slots) == 1 and view.scaled_spec(service).replicas == 1
    batch = Portion()
    wake: Wake = None
    for slot, wanted in sorted(slots.items()):
        node = find_volume_node(view, service, slot)
        if node and (wait_end := find_wait_end(view, service, slot, node)) > now:
            wake = earliest(wake, wait_end)
        record = view.slot_volumes().get(home_label(service.name, slot))
        if record and record.is_returning:
            changes = list(_return_to_node(view, service, record, wanted, now))
            reason = Reason(Cause.DATA_FOLLOWED, service.name)
        else:
            changes = list(_update_record(view, service, wanted, now, is_single=is_single))
            reason = Reason(Cause.HOME_BOUND, service.name)
        if changes and not batch.takes(changes, reason):
            break
    step = batch.step(wake)
    if not step.changes:
        return step
    return replace(step, changes=(*step.changes, *_forget_removed_slots(view)))


def record_former_run(view: View, service: Service, task: Task, now: Timestamp) -> list[Change]:
    """Return the changes which record that a slot wrote to its volumes in Docker's swarm.

    `task` is the slot's new task, on the node that has those volumes.
    """
    if not follows_volumes(view.spec(service)):
        return []
    is_single = view.spec(service).replicas == 1
    as_started = replace(task, running_at=now)
    return list(_update_record(view, service, [as_started], now, is_single=is_single))


def _return_to_node(
    view: View, service: Service, record: SlotVolumes, wanted: Sequence[Task], now: Timestamp
) -> Iterator[Change]:
    """Stop the slot's tasks on other nodes, one in each round, and replace the last of them."""
    elsewhere = [task for task in wanted if task.node_id not in ("", record.node_id)]
    if not elsewhere:
        yield PutSlotVolumes(record=replace(record, is_returning=False))
    elif len(wanted) > 1:
        yield PatchTask(id=elsewhere[0].id, desired_state=TaskState.SHUTDOWN)
    else:
        yield from replace_task(view, service, elsewhere[0], now)
        yield PutSlotVolumes(record=replace(record, is_returning=False))


def _update_record(
    view: View, service: Service, wanted: Sequence[Task], now: Timestamp, *, is_single: bool
) -> Iterator[Change]:
    """Yield the changes that make a slot's record follow its newest wanted task that has run."""
    started = (task for task in wanted if task.running_at)
    task = max(started, key=lambda task: (task.created_at, task.id), default=None)
    node = view.node(task.node_id) if task else None
    if task is None or node is None:
        return
    stored = view.slot_volumes().get(home_label(service.name, task.slot))
    has_home = is_sticky(view.spec(service).labels)
    if has_home and stored is None:
        return
    record = stored or SlotVolumes(service=service.name, slot=task.slot)
    inherited = find_record(view, service, task.slot) if is_single else None
    if inherited and inherited is not stored:
        record = record.inherit(inherited)
        if inherited.id != record.id:
            yield Delete(kind=Kind.SLOT_VOLUMES, id=inherited.id)
    spec = view.spec_of(task)
    names_by_template = {
        mount.source: expand_source(mount.source, spec, service.id, task.slot, node)
        for mount in list_kept_mounts(spec)
    }
    own_names = [
        name for template, name in names_by_template.items() if is_single or is_per_slot(template)
    ]
    container = task.status.container
    remote_volumes = container.remote_volumes if container else None
    all_names = list(names_by_template.values())
    record = record.record_run(node, all_names, own_names, remote_volumes, now)
    if has_home:
        record = record.forget_node()
    if has_home and not record.left:
        yield Delete(kind=Kind.SLOT_VOLUMES, id=record.id)
    elif record != stored:
        yield PutSlotVolumes(record=record)


def _forget_removed_slots(view: View) -> list[Change]:
    """Delete the oldest records of removed services, if they have become too many."""
    records = view.slot_volumes().values()
    if len(records) <= MAX_REMOVED_SLOTS:
        return []
    removed = [record for record in records if view.service_named(record.service) is None]
    removed.sort(key=lambda record: (record.since, record.id), reverse=True)
    return [
        Delete(kind=Kind.SLOT_VOLUMES, id=record.id, reason=Reason(Cause.UNUSED))
        for record in removed[MAX_REMOVED_SLOTS:][-CHANGE_TASKS:]
    ]
