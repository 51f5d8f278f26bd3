"""Binds the slots of a sticky service to their nodes, follows their data, and releases them.

A *slot* is one replica of a service.  A *sticky* slot stays on its *home*, the node with its data,
which has a *home label* such as `swarmd.home.db.1`.  An *old copy* is a volume that stayed behind
when its data moved to another node.

A service may let its slots move once their home has been down for some time.  The home then gets a
*lease*: the time for which it may run the slot's task without hearing from the leader.  The slot
moves only after the lease has ended, so that two tasks never write at once.
"""

from collections.abc import Collection, Iterator

import msgspec

from swarmd.dispatcher.control.reasons import because
from swarmd.dispatcher.control.restart import may_run
from swarmd.dispatcher.control.slots import in_version, new_task
from swarmd.dispatcher.control.spared import find_successor
from swarmd.dispatcher.control.step import NOTHING, Step, Wake, earliest, stop_grace
from swarmd.dispatcher.scheduler.stateful import homes, label_of, old_copies, slot_of
from swarmd.model.ids import NodeID
from swarmd.model.node import Node, NodeState
from swarmd.model.reason import Cause, Reason
from swarmd.model.service import Service
from swarmd.model.settings import home_label, home_service, is_one_off, is_sticky, move_after
from swarmd.model.spec import SECOND
from swarmd.model.storage.homes import Lease, Leases
from swarmd.model.storage.operation import Action, operation_id
from swarmd.model.task import Task, TaskState
from swarmd.ports import Timestamp
from swarmd.store.data_location import whereabouts
from swarmd.store.entry import Change, PatchTask, PutNode, PutTask
from swarmd.store.homes import homes_of, is_bound
from swarmd.store.losses import Slot, find_newest_copy, record_loss, record_new_home
from swarmd.store.marks import WITH_OLD_COPIES
from swarmd.store.node_data import add_homes, remove_homes, unmark_old
from swarmd.store.old_copies import list_old_mounts, list_old_volumes
from swarmd.store.record_gaps import overruled, request_home
from swarmd.store.view import View
from swarmd.store.volume_records import find_sticky_slot, make_home_label

#: The shortest lease, in heartbeat periods: it must outlast an election.
_MIN_LEASE_PERIODS = 4
#: A safety margin for a deposed leader that still answers, and for the engine's kill.
LEASE_MARGIN = 5 * SECOND


def bind_homes(view: View, service: Service, now: Timestamp = 0) -> Iterator[Change]:
    """Make the node of each placed task its slot's home, unless the slot has one.

    The caller must apply each change to `view` before it asks for the next.
    """
    now = now or view.time
    if any(view.nodes_marked(WITH_OLD_COPIES)):
        yield from _unmark_written_copies(view, service)
    if not is_sticky(view.bound_spec(service).labels):
        return
    yield from _correct_homes(view, service, now)
    tasks = view.tasks_of(service.id).values()
    for task in sorted(tasks, key=lambda task: (task.created_at, task.id)):
        label = label_of(view, service, task.slot)
        if homes_of(view, label) or not (
            may_run(view, task) and is_bound(view, service, task.slot)
        ):
            continue
        node = view.nodes()[task.node_id]
        # A former home may return with a task that it has not stopped yet.
        if task.is_wanted or node not in old_copies(view, task):
            yield from _bind(view, node, label, Reason(Cause.HOME_BOUND, service.name), now)


def _bind(view: View, node: Node, label: str, reason: Reason, now: Timestamp) -> Iterator[Change]:
    """Make the node the home of the slot with this label."""
    for change in record_new_home(view, node, label):
        yield msgspec.structs.replace(change, reason=reason)
    # If the slot was found on this node, it must have returned there after the node's copy was
    # marked as old.  So that copy is in use again, and its mark is removed.
    if reason.cause is Cause.HOME_FOUND and (slot := find_sticky_slot(view, label)):
        node = unmark_old(node, list_old_volumes(view, *slot, node))
    yield PutNode(record=add_homes(view, node, [label], now), reason=reason)


def move_home(view: View, label: str, node: Node, now: Timestamp) -> Iterator[Change]:
    """Make the node that has a slot's data its only home."""
    reason = Reason(Cause.DATA_FOLLOWED, home_service(label))
    for former in homes_of(view, label):
        yield PutNode(record=remove_homes(view, former, [label], now), reason=reason)
    yield from _bind(view, node, label, reason, now)


def _unmark_written_copies(view: View, service: Service) -> Iterator[Change]:
    """Remove the mark from each old copy that a task writes to: no other copy has those writes.

    The scheduler assigns no task to a marked copy, so such a task was placed before the mark was
    set.
    """
    reason = Reason(Cause.HOME_BOUND, service.name)
    tasks = view.tasks_of(service.id).values()
    for task in [task for task in tasks if task.is_wanted and may_run(view, task)]:
        node = view.nodes()[task.node_id]
        if names := list_old_mounts(view, task, node):
            yield PutNode(record=unmark_old(node, names), reason=reason)


def _correct_homes(view: View, service: Service, now: Timestamp) -> Iterator[Change]:
    """Correct the home of each waiting slot, where the nodes agree that the records are wrong."""
    reason = Reason(Cause.HOME_FOUND, service.name)
    tasks = view.tasks_of(service.id).values()
    for slot in sorted({task.slot for task in tasks if task.is_wanted and not task.node_id}):
        label = label_of(view, service, slot)
        location = whereabouts(view, label)
        if location.heir:  # the node that should be the home instead
            yield from because(reason, request_home(view, label, location.heir))
            yield from _bind(view, location.heir, label, reason, now)
        if location.heir or location.outdated != location.homes:
            for node in location.outdated:
                yield PutNode(record=remove_homes(view, node, [label], now), reason=reason)


def placed_again(view: View, now: Timestamp) -> Iterator[Change]:
    """After a restore, replace the sticky tasks that were starting when the backup was taken.

    Their nodes would start them at once, although the slot may have moved since the backup was
    taken.
    """
    reason = Reason(Cause.HOME_DOUBTED)
    for service in view.services().values():
        if not is_sticky(view.bound_spec(service).labels):
            continue
        for task in view.tasks_of(service.id).values():
            if task.is_active and task.node_id and task.state is not TaskState.RUNNING:
                yield PatchTask(id=task.id, desired_state=TaskState.SHUTDOWN, reason=reason)
                yield PutTask(record=successor(view, service, task, now), reason=reason)


def evict_slots(
    view: View, node: Node, labels: Collection[str], now: Timestamp
) -> Iterator[Change]:
    """Replace the node's tasks in the slots with these home labels, which now belong elsewhere."""
    if not labels:
        return
    for service in view.services().values():
        wanted_tasks = [task for task in view.tasks_of(service.id).values() if task.is_wanted]
        for task in wanted_tasks:
            is_here = task.is_active and task.node_id == node.id
            if is_here and label_of(view, service, task.slot) in labels:
                yield from replace_task(view, service, task, now)


def replace_task(view: View, service: Service, task: Task, now: Timestamp) -> Iterator[Change]:
    """Stop a task to protect its slot's data, and create a successor that waits for that stop."""
    wanted_tasks = [other for other in view.tasks_of(service.id).values() if other.is_wanted]
    yield PatchTask(id=task.id, desired_state=TaskState.SHUTDOWN)
    if not (is_one_off(view.spec(service).labels) or find_successor(wanted_tasks, task)):
        new = successor(view, service, task, now)
        held_task = msgspec.structs.replace(new, desired_state=TaskState.READY, replaces=task.id)
        yield PutTask(record=held_task)


def successor(view: View, service: Service, old: Task, now: Timestamp) -> Task:
    """Return the successor of a task stopped to protect its data, whatever the restart policy."""
    new = in_version(view, new_task(view, service, now, slot=old.slot), old.spec_version)
    return msgspec.structs.replace(new, not_before=now, restarts=old.restarts)


def dismiss_claims(view: View, now: Timestamp) -> list[Change]:
    """Return the changes that void outdated claims of hosts to be a slot's home.

    A claim is outdated if the slot has got another home since (see `record_gaps.overruled`).
    """
    return [PutNode(record=node, reason=Reason(Cause.HOME_KEPT)) for node in overruled(view, now)]


def lease_of(view: View, service: Service) -> Lease | None:
    """Return the lease that ends a slot's task before `release_homes` can start another.

    Returns None if the service's slots never move.
    """
    spec = view.bound_spec(service)
    move_delay = move_after(spec.labels)
    if move_delay is None or view.cluster is None:
        return None
    return make_lease(view, move_delay, stop_grace(spec))


def make_lease(view: View, patience: int, grace: int) -> Lease:
    """Return the lease of a slot that may move once its node has been down for `patience` ns.

    The lease leaves time for the `grace` period only: no `pre_stop` hook runs when it ends.
    """
    heartbeat_period = view.cluster.spec.dispatcher.heartbeat_period if view.cluster else 0
    shortest_lease = _MIN_LEASE_PERIODS * max(heartbeat_period, 5 * SECOND)
    stop_after = max(patience - LEASE_MARGIN - grace, shortest_lease)
    return Lease(stop_after=stop_after, kill_after=stop_after + grace)


def leases_on(view: View, node: Node) -> Leases:
    """Return the leases of the slots whose home the node is."""
    leases: dict[str, Lease] = {}
    for label in node.homes:
        service = view.service_named(home_service(label))
        if service and (lease := lease_of(view, service)):
            leases[label] = lease
    for record in filter(None, map(view.failovers().get, node.homes)):
        if record.lease and record.node_id == node.id:
            leases[record.id] = record.lease
    if not leases:
        return leases
    return dict(_list_aliases(view, node, leases)) | leases


def _list_aliases(view: View, node: Node, leases: Leases) -> Iterator[tuple[str, Lease]]:
    """Yield each lease again, under the home label that follows from its task's own spec.

    A change of `swarmd.shared-home` changes the slot's home label, but replaces no task.  The node
    knows only the task's spec, so it looks the lease up under the former label.
    """
    for task in view.tasks_on(node.id).values():
        service = None if task.is_terminal else view.service(task.service_id)
        if service and (lease := leases.get(label_of(view, service, task.slot))):
            yield make_home_label(view.bound_spec_of(task), task.slot), lease


def release_homes(view: View, service: Service, now: Timestamp) -> Step:
    """Release the slots that wait for a node which has been down for `swarmd.move-after`.

    If the lease lasts longer than that, the slot waits for the end of the lease.  A slot with a
    backup is not released.
    """
    lease = lease_of(view, service)
    if lease is None:
        return NOTHING
    move_delay = lease.kill_after + LEASE_MARGIN
    changed_nodes: dict[NodeID, Node] = {}
    loss_changes: list[Change] = []
    wake: Wake = None
    restored_at = view.cluster.restored_at if view.cluster else 0
    for task in view.tasks_of(service.id).values():
        if not task.is_wanted or task.node_id:
            continue
        slot = slot_of(view, task)
        for node in homes(view, task):
            if node.status.state is not NodeState.DOWN:
                continue
            if _awaits_restore(view, slot, node):
                continue
            # After a restore, count from the restore: the node may have returned since the backup.
            release_at = max(node.status.leased_at, restored_at) + move_delay
            if release_at > now:
                wake = earliest(wake, release_at)
            else:
                label = home_label(*slot)
                latest_record = changed_nodes.get(node.id, node)
                changed_nodes[node.id] = remove_homes(view, latest_record, [label], now)
                updated_homes = (changed_nodes.get(home.id, home) for home in homes(view, task))
                if not any(label in home.homes for home in updated_homes):
                    loss_changes += record_loss(view, node, slot, now)
    reason = Reason(Cause.HOME_LOST, service.name)
    node_changes = (PutNode(record=node) for node in changed_nodes.values())
    changes = tuple(
        msgspec.structs.replace(change, reason=reason) for change in (*node_changes, *loss_changes)
    )
    return Step(changes=changes, wake_at=wake)


def _awaits_restore(view: View, slot: Slot, home: Node) -> bool:
    """Return whether a slot with `swarmd.move-after` waits for its data instead of starting empty.

    It does if it has a backup or a mirror, is being restored, or was meant to fail over.
    """
    failover = view.failovers().get(home_label(*slot))
    if find_newest_copy(view, slot) or (failover and failover.node_id == home.id):
        return True
    restore = view.operations().get(operation_id(*slot, Action.RESTORE))
    return restore is not None and (not restore.has_ended or restore.queued_at > home.status.since)
