"""Records the node on which each slot without a home has its local volumes.

`scheduler.local_volumes` sends the slot's next task there.  This pass comes before `restart` and
`reap`, so it sees each task that has run.
"""

from msgspec.structs import replace

from swarmd.dispatcher.control.step import CHANGE_TASKS, NOTHING, Portion, Step
from swarmd.dispatcher.scheduler.local_volumes import count_replicas, follows_volumes
from swarmd.dispatcher.scheduler.stateful import homes
from swarmd.model.reason import Cause, Reason
from swarmd.model.service import Service
from swarmd.model.settings import home_label
from swarmd.model.storage.slot_volumes import SlotVolumes
from swarmd.model.storage.volumes import is_per_slot
from swarmd.model.task import Task
from swarmd.ports import Timestamp
from swarmd.store.entry import Change, Delete, Kind, PutSlotVolumes
from swarmd.store.homes import is_bound
from swarmd.store.old_copies import expand_source
from swarmd.store.view import View
from swarmd.store.volume_records import is_remote, list_kept_mounts

#: The records of this many slots outlive their services.
MAX_REMOVED_SLOTS = 1000


def track_volumes(view: View, service: Service, now: Timestamp) -> Step:
    """Update the records of the service's slots."""
    if not follows_volumes(view.spec(service)):
        return NOTHING
    started = (
        task for task in view.tasks_of(service.id).values() if task.is_wanted and task.running_at
    )
    newest = {
        task.slot: task for task in sorted(started, key=lambda task: (task.created_at, task.id))
    }
    is_single = count_replicas(view, service) == 1
    batch = Portion()
    for task in newest.values():
        changes = record_run(view, service, task, now, is_single=is_single)
        if changes and not batch.takes(changes, Reason(Cause.HOME_BOUND, service.name)):
            break
    step = batch.step()
    if not step.changes:
        return step
    return replace(step, changes=(*step.changes, *_forget_removed_slots(view)))


def record_run(
    view: View, service: Service, task: Task, now: Timestamp, *, is_single: bool
) -> list[Change]:
    """Return the changes which record that the task's slot has its volumes on the task's node."""
    node = view.node(task.node_id)
    if node is None or not follows_volumes(view.spec(service)):
        return []
    stored = view.slot_volumes().get(home_label(service.name, task.slot))
    record = stored or SlotVolumes(service=service.name, slot=task.slot)
    left = tuple(copy for copy in record.left if copy.node_id != node.id)
    if is_bound(view, service, task.slot):
        if node not in homes(view, task):
            return []
        if not left:
            return [Delete(kind=Kind.SLOT_VOLUMES, id=record.id)] if stored else []
        record = SlotVolumes(service=service.name, slot=task.slot, left=left)
        return [PutSlotVolumes(record=record)] if record != stored else []
    spec = view.spec_of(task)
    names = (
        expand_source(mount.source, spec, service.id, task.slot, node)
        for mount in list_kept_mounts(spec)
        if is_single or is_per_slot(mount.source)
    )
    own = tuple(name for name in names if not is_remote(view, name, node))
    if record.node_id == node.id:
        record = replace(record, names=own if is_single else own or record.names, left=left)
    else:
        record = replace(
            record, node_id=node.id, hostname=node.hostname, names=own, since=now, left=left
        )
    return [PutSlotVolumes(record=record)] if record != stored else []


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
