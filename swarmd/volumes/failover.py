"""Restores a replica on another node when its host has died, if its service asks for that.  Pure.

A *slot* is one replica, and its *home* is the node with its data.  A *lease* is the time for which
the home may run the slot without hearing from the leader.  When the lease ends, the home *fences*
the slot by cutting it off from the network.  A *mirror* is a copy of the data on a second node, and
a *pool* is the btrfs file system that holds mirrored data.

    1. While a fail-over is possible, the leader sends the home a lease for the slot.
    2. The home prepares the fence, and confirms the lease's id in its node description.
    3. When the home is down and the confirmed lease has ended, the leader restores the mirror or
       the last backup on another node, as `volume restore --lost` would.

A lease changes only while the home is up, and each lease has an id.  So a slot never leaves a node
that might not know of its lease.  If the home is up but its pool has failed, the leader revokes the
lease, and restores the mirror once the home has confirmed the revocation.
"""

from collections.abc import Iterator, Sequence
from itertools import chain
from typing import NamedTuple

from msgspec.structs import replace

from swarmd.dispatcher.control.data_moves import has_given_up
from swarmd.dispatcher.control.homes import LEASE_MARGIN, make_lease
from swarmd.dispatcher.control.restart import may_run
from swarmd.dispatcher.control.spared import is_serving_unattended
from swarmd.dispatcher.control.step import Step, Wake, earliest, stop_grace
from swarmd.dispatcher.scheduler.stateful import doubt
from swarmd.errors import PreconditionError
from swarmd.lib.golang import duration_text
from swarmd.model.containers.container_options import options_of
from swarmd.model.ids import id_from
from swarmd.model.node import Availability, Node, NodeState, PoolState
from swarmd.model.service import Service
from swarmd.model.settings import (
    MOVE_AFTER,
    RESTORE_COMMAND,
    failover_max_loss,
    home_label,
    mirror_interval,
    value,
)
from swarmd.model.spec import SECOND
from swarmd.model.storage.coverage import describe_unmirrored_mounts, describe_unsaved_mounts
from swarmd.model.storage.failover import Failover, LostWrites
from swarmd.model.storage.homes import Lease
from swarmd.model.storage.host_folders import list_folder_mounts
from swarmd.model.storage.operation import Action, Backup, Mode, Operation, Phase, operation_id
from swarmd.model.task import UNREACHABLE, VACATED, Task, TaskState, TaskStatus
from swarmd.ports import Timestamp
from swarmd.store.entry import Change, Delete, Kind, PatchTask, PutFailover, PutOperation
from swarmd.store.homes import homes_of, is_down_since_restore
from swarmd.store.losses import find_last_backup, find_mirror_copy
from swarmd.store.view import Contact, View
from swarmd.volumes._leases import find_confirmed_fence
from swarmd.volumes._outages import find_last_write, find_outage_start, note_silence, track_pool
from swarmd.volumes.former_names import UNREADABLE_BACKUP, is_readable
from swarmd.volumes.lookups import (
    absence,
    describe_unavailability,
    has_quorum_without,
    name_of,
    sharers,
)
from swarmd.volumes.pins import advise_on_pin
from swarmd.volumes.repository import is_damaged, last_good
from swarmd.volumes.requests import queued
from swarmd.volumes.slots import (
    follows_schedule,
    has_new_home,
    refusal,
    select_bound_slots,
    slot_volumes,
    slots_at_home,
    tasks_in,
)

_MINUTE = 60 * SECOND
#: The delay of a fail-over from a backup, without `--move-after`.
#: A short partition must not discard all writes since the last backup.
_DEFAULT_DELAY = 5 * _MINUTE
#: The longest stop grace period in the lease of a mirrored slot.  Clients wait out that period, and
#: mirrored data must withstand a power cut anyway.
_MAX_MIRROR_GRACE = 5 * SECOND
#: The delay for a host that has stopped its tasks cleanly, as before a reboot.
_REBOOT_DELAY = 30 * _MINUTE
#: The delay for a mirrored slot after a power cut, when a host may boot late or check its disks.  A
#: fail-over from a backup waits for `_REBOOT_DELAY` instead.
_COLD_START_DELAY = 5 * _MINUTE
_RETRY_DELAY = _MINUTE
#: The time between two checks of a home that the leader has not heard from.
_SILENCE_INTERVAL = 2 * SECOND
#: Nodes that die together are all marked down within this time.
_DETECTION_TIME = _MINUTE
#: The container runtimes under which a fence works.  Others, such as gVisor and Kata, may bring a
#: network stack of their own.
_FENCED_RUNTIMES = ("", "runc", "io.containerd.runc.v2", "crun", "nvidia")


class Forecast(NamedTuple):
    """What becomes of a slot whose home is down, or would if it went down now."""

    #: why the slot does not fail over, and what to do; if this is set, there is no copy or delay
    obstacle: str = ""
    #: the copy from which it is restored: see `find_mirror_copy`
    backup: Backup | None = None
    #: nanoseconds from the moment at which the home is marked down, or its pool has failed
    delay: int = 0
    #: whether the obstacle is that too few other nodes or managers are left
    lacks_nodes: bool = False
    #: whether the delay is longer because the home has stopped its tasks cleanly
    is_rebooting: bool = False


#: The default for `contact`, which assumes that the leader hears from every node.
_FULL_CONTACT = Contact()


def list_failover_slots(
    view: View, labels: Sequence[str] | None = None
) -> Iterator[tuple[Service, int, Node]]:
    """Iterate over the slots that ask for a fail-over, each as its service, number and home.

    `labels` selects slots by their home labels.
    """
    return (place for place in select_bound_slots(view, labels) if asks_for_failover(view, *place))


def asks_for_failover(view: View, service: Service, slot: int, home: Node) -> bool:
    """Return whether the slot should leave this home if the home dies.

    A slot leaves a drained home only if that dies before the drain has moved the slot's data.
    """
    if not (failover_max_loss(view.spec(service).labels) and follows_schedule(view, service, slot)):
        return False
    is_only_home = len(homes_of(view, home_label(service.name, slot))) == 1
    is_drained = home.spec.availability is Availability.DRAIN
    return is_only_home and (not is_drained or _was_leaving(view, service, slot, home))


def _was_leaving(view: View, service: Service, slot: int, home: Node) -> bool:
    """Return whether the slot still runs on its drained home, or did until that went down."""
    if has_given_up(view, service.name, slot, home):
        return False
    if home.status.state is not NodeState.DOWN:
        return True
    move = view.operations().get(operation_id(service.name, slot, Action.MOVE))
    if move is None or move.source != home.id:
        return False
    return not move.has_ended or (move.phase is Phase.FAILED and move.since >= home.status.since)


def plan_failovers(
    view: View,
    now: Timestamp,
    contact: Contact = _FULL_CONTACT,
    cold_start_at: Timestamp = 0,
    labels: Sequence[str] | None = None,
) -> Step:
    """Grant and withdraw leases, and queue the restores that are due.

    `cold_start_at` is set only in the first pass after all managers were off.  `labels` limits the
    plan to the slots with these home labels, which is safe because no slot's plan depends on
    another slot's.
    """
    changes: list[Change] = []
    wake_at: Wake = None
    records: dict[str, Failover] = {}
    for service, slot, home in list_failover_slots(view, labels):
        label = home_label(service.name, slot)
        record = view.failovers().get(label) or Failover(service=service.name, slot=slot)
        if home.status.state is NodeState.DOWN:
            step = _plan_restore(view, service, slot, home, now)
        elif record.lease and record.node_id == home.id and contact.is_silent(home.id):
            record = note_silence(view, service, record, cold_start_at)
            step = Step(wake_at=now + _SILENCE_INTERVAL)
        else:
            record, step = _plan_live_home(view, service, record, home, now)
        changes += step.changes
        wake_at = earliest(wake_at, step.wake_at)
        records[label] = record
    return Step(changes=(*changes, *_store_records(view, records, labels)), wake_at=wake_at)


def _store_records(
    view: View, records: dict[str, Failover], labels: Sequence[str] | None
) -> Iterator[Change]:
    """Yield the changes that store the records of the slots that ask for a fail-over."""
    if labels is None:
        labels = list(view.failovers())
    for label in labels:
        record = view.failovers().get(label)
        if record is None or label in records:
            continue
        if _is_home_down(view, record):
            records[label] = record  # the service may be scaled up or activated again
        elif record.lost_writes:
            records[label] = record.without_home()
        else:
            yield Delete(kind=Kind.FAILOVER, id=label)
    for label, record in records.items():
        lost_writes = tuple(writes for writes in record.lost_writes if view.node(writes.node_id))
        if (current := replace(record, lost_writes=lost_writes)) != view.failovers().get(label):
            yield PutFailover(record=current)


def _is_home_down(view: View, record: Failover) -> bool:
    homes = (node for node in homes_of(view, record.id) if node.id == record.node_id)
    return any(node.status.state is NodeState.DOWN for node in homes)


def _has_just_lost_node(view: View, now: Timestamp) -> bool:
    return any(
        node.status.state is NodeState.DOWN and now - node.status.since < _DETECTION_TIME
        for node in view.nodes().values()
    )


def _plan_live_home(
    view: View, service: Service, record: Failover, home: Node, now: Timestamp
) -> tuple[Failover, Step]:
    """Return the record with its lease granted, kept or withdrawn, as the forecast allows."""
    restore = find_restore(view, service, record.slot, home)
    if record.is_revoked and restore and not restore.has_ended:
        return record, Step()
    updated = replace(track_pool(view, record, home, now), served_until=0, cold_start_at=0)
    if updated.pool_failed_at != record.pool_failed_at:
        return updated, Step()  # commit this first: the forecast reads it from the store
    prediction = forecast(view, service, record.slot, home, now)
    if prediction.backup is None:
        # The home may have died together with the others, and is only yet to be marked down.
        if prediction.lacks_nodes and record.node_id == home.id and _has_just_lost_node(view, now):
            return updated, Step()
        return replace(updated, node_id=home.id, lease=None), Step()
    copy = prediction.backup
    max_loss = failover_max_loss(view.spec(service).labels) or 0
    updated = replace(updated, is_for_mirror=copy.is_mirror)
    if record.pool_failed_at:
        step = _plan_evacuation(view, service, record, home, now)
        revoked_lease = Lease(stop_after=0, kill_after=0)
        return _give_lease(updated, home, revoked_lease, now), step
    copy_age = find_last_write(record, home, copy, now) - copy.at
    too_old_at = now + (max_loss - copy_age) + 1
    lease = _compute_lease(view, service, record.slot, copy)
    return _give_lease(updated, home, lease, now), Step(wake_at=too_old_at)


def _give_lease(record: Failover, home: Node, lease: Lease, now: Timestamp) -> Failover:
    """Return the record with this lease under a new id, unless the home has such a lease already."""
    if record.lease and record.node_id == home.id and replace(record.lease, fence_id="") == lease:
        return record
    fence_id = id_from("fence", record.id, now)
    # Until the home confirms the new lease, it may enforce either, so the longer time counts.
    if former := record.find_enforced_lease(home):
        former = replace(former, kill_after=max(former.kill_after, lease.kill_after))
    lease = replace(lease, fence_id=fence_id)
    return replace(record, node_id=home.id, lease=lease, former_lease=former)


def _plan_evacuation(
    view: View, service: Service, record: Failover, home: Node, now: Timestamp
) -> Step:
    """Restore a slot whose pool has failed, once its home has confirmed the revoked lease.

    The slot's tasks may never exit, so they are marked as failed.
    """
    if not (record.is_revoked and record.find_enforced_lease(home) == record.lease):
        return Step()
    step = _plan_restore(view, service, record.slot, home, now)
    if not step.changes:
        return step
    task_failures = (
        PatchTask(id=task.id, status=_describe_cut_off(task, now))
        for member, number in slots_at_home(view, service, record.slot)
        for task in tasks_in(view, member, number)
        if task.node_id == home.id and may_run(view, task)
    )
    return Step(changes=(*task_failures, *step.changes))


def _describe_cut_off(task: Task, now: Timestamp) -> TaskStatus:
    error = "was cut off, because the pool of its node has failed"
    return replace(
        task.status, state=TaskState.FAILED, timestamp=now, err=error, is_interrupted=True
    )


def _compute_lease(view: View, service: Service, slot: int, copy: Backup) -> Lease:
    grace = max(stop_grace(view.spec(member)) for member in sharers(view, service, slot))
    delay = value(view.bound_spec(service).labels, MOVE_AFTER)
    if copy.is_mirror and not delay:
        return make_lease(view, 0, min(grace, _MAX_MIRROR_GRACE))
    return make_lease(view, delay or _DEFAULT_DELAY, grace)


def _plan_restore(view: View, service: Service, slot: int, home: Node, now: Timestamp) -> Step:
    """Queue the restore of a slot whose home cannot serve, or return when it is due."""
    prediction = forecast(view, service, slot, home, now)
    if prediction.obstacle:
        return Step()
    due_at = home.status.since + prediction.delay if home.status.state is NodeState.DOWN else now
    if earlier_restore := find_restore(view, service, slot, home):
        if not earlier_restore.has_ended:
            return Step()
        due_at = max(due_at, earlier_restore.since + _RETRY_DELAY)
    if now < due_at:
        return Step(wake_at=due_at)
    run = id_from("failover", service.name, slot, now)
    restore = replace(
        queued(view, Action.RESTORE, service.name, slot, run, now),
        backup=prediction.backup,
        is_requested=True,
        is_for_lost_home=True,
        is_failover=True,
        uses_snapshots=prediction.backup is not None and prediction.backup.is_mirror,
    )
    task_changes = _mark_fenced_tasks_unready(view, service, slot, home)
    return Step(changes=(*task_changes, PutOperation(record=restore)))


def _mark_fenced_tasks_unready(
    view: View, service: Service, slot: int, home: Node
) -> Iterator[Change]:
    """Take the traffic away from the fenced tasks that were left running on a host that answers."""
    for member, number in slots_at_home(view, service, slot):
        for task in tasks_in(view, member, number):
            if task.node_id == home.id and is_serving_unattended(view, task):
                status = replace(task.status, is_unready=True, err=UNREACHABLE)
                yield PatchTask(id=task.id, status=status)


def find_restore(view: View, service: Service, slot: int, home: Node) -> Operation | None:
    """Return the slot's restore if it is open, or was queued since the home's outage began."""
    restore = view.operations().get(operation_id(service.name, slot, Action.RESTORE))
    since = find_outage_start(view.failovers().get(home_label(service.name, slot)), home)
    is_current = restore and (not restore.has_ended or restore.queued_at >= since)
    return restore if is_current else None


def forecast(view: View, service: Service, slot: int, home: Node, now: Timestamp) -> Forecast:
    """Predict whether, when and from which copy a slot of `list_failover_slots` fails over."""
    label = home_label(service.name, slot)
    mirror = view.mirrors().get(label)
    operation = view.operations().get(operation_id(service.name, slot, Action.BACKUP))
    backup = last_good(view, operation) if operation else None
    if mirror is None and mirror_interval(view.spec(service).labels) is None:
        if backup is None:
            return Forecast(f"it has no backup{_advise_backup(view, service, slot, home)}")
        return _forecast_copy(view, service, home, backup, now)
    copy = find_mirror_copy(view, (service.name, slot))
    if copy is None:
        from_mirror = Forecast("its mirror has no copy")
    else:
        from_mirror = _forecast_copy(view, service, home, copy, now)
    record = view.failovers().get(label)
    has_failed_pool = record and record.pool_failed_at and home.status.state is not NodeState.DOWN
    if backup is None or has_failed_pool:  # only its mirror replaces a failed pool
        return from_mirror
    # Restoring a backup takes far longer than restoring a mirror.  So the backup is preferred only
    # if the mirror was already late when the backup was made.
    is_outdated = mirror is not None and mirror.is_late(backup.at)
    prefers_backup = is_outdated and not is_damaged(view, service.name, slot)
    if not (from_mirror.obstacle or prefers_backup):
        return from_mirror
    from_backup = _forecast_copy(view, service, home, backup, now)
    return from_mirror if from_backup.obstacle else from_backup


def _advise_backup(view: View, service: Service, slot: int, home: Node) -> str:
    """Return the advice to back up the slot, or "" if a backup would be refused."""
    if home.status.state is NodeState.DOWN or home_label(service.name, slot) in view.losses():
        return ""
    return f": run `swarmd volume backup {service.name}.{slot}`"


def _forecast_copy(
    view: View, service: Service, home: Node, copy: Backup, now: Timestamp
) -> Forecast:
    """Predict the fail-over from one backup or mirror copy."""
    is_down = home.status.state is NodeState.DOWN
    slot = copy.slot
    record = view.failovers().get(home_label(service.name, slot))
    age = find_last_write(record, home, copy, now) - copy.at
    if obstacle := next(_check_data(view, service, slot, copy, age), ""):
        return Forecast(obstacle)
    unreadable = "" if is_readable(view, service, slot, copy) else UNREADABLE_BACKUP
    if gap := unreadable or _find_gap(view, service, slot, home, copy):
        return Forecast(gap if copy.is_mirror else gap + _advise_backup(view, service, slot, home))
    has_failed_pool = bool(record and record.pool_failed_at)
    if is_down:
        check = _check_dead_home
    elif has_failed_pool:
        check = _check_user_actions
    else:
        check = _check_other_nodes
    obstacles = chain(check(view, service, slot, home), _check_mirror_node(view, service, copy))
    if obstacle := next(obstacles, ""):
        return Forecast(obstacle, lacks_nodes=not (is_down or has_failed_pool))
    if not (is_down and record):
        lease = _compute_lease(view, service, slot, copy)
        return Forecast(backup=copy, delay=lease.kill_after + LEASE_MARGIN)
    return _forecast_delay(view, service, record, home, copy)


def _forecast_delay(
    view: View, service: Service, record: Failover, home: Node, copy: Backup
) -> Forecast:
    """Predict when the slot leaves a home that is down."""
    slot = record.slot
    lease = _compute_lease(view, service, record.slot, copy)
    if enforced := record.find_enforced_lease(home):
        has_lost_mirror = record.is_for_mirror and not copy.is_mirror
        if not (has_lost_mirror and lease.kill_after > enforced.kill_after):
            lease = enforced
    delay = home.status.leased_at - home.status.since + lease.kill_after + LEASE_MARGIN
    if delay < _REBOOT_DELAY and _has_vacated(view, service, slot, home):
        return Forecast(backup=copy, delay=_REBOOT_DELAY, is_rebooting=True)
    if record.cold_start_at:
        cold_start_delay = _COLD_START_DELAY if copy.is_mirror else _REBOOT_DELAY
        delay = max(delay, record.cold_start_at + cold_start_delay - home.status.since)
    return Forecast(backup=copy, delay=delay)


def describe_passed_over_mirror(view: View, service: Service, backup: Backup) -> str:
    """Say why a fail-over takes this backup instead of a newer mirror, or return "" if none is newer."""
    copy = find_mirror_copy(view, (service.name, backup.slot))
    is_newer = copy is not None and copy.at > backup.at
    return next(_check_mirror_node(view, service, copy), "") if copy and is_newer else ""


def _check_mirror_node(view: View, service: Service, copy: Backup) -> Iterator[str]:
    """Yield reasons why the slot could not start where its mirror's copy is."""
    mirror = view.mirrors().get(home_label(service.name, copy.slot))
    if copy.is_mirror and mirror and mirror.copy:
        node = view.nodes()[mirror.copy.node_id]
        lacks_pool = node.pool in (PoolState.NONE, PoolState.UNUSABLE) and "cannot use its pool"
        reason = absence(node) or lacks_pool or describe_unavailability(view, node)
        if reason := reason or refusal(view, service, copy.slot, node):
            yield f"{name_of(node)}, which has its mirror, {reason}"


def _check_data(view: View, service: Service, slot: int, backup: Backup, age: int) -> Iterator[str]:
    """Yield reasons why the backup would not restore the whole slot, or it cannot be fenced."""
    labels = view.bound_spec(service).labels
    if home_label(service.name, slot) in view.losses() or doubt(view, service, slot):
        yield "its data is lost or in doubt: settle that first"
    if age > (limit := failover_max_loss(labels) or 0):
        yield from _check_mirror_node(view, service, backup)
        remedy = "mend what delays it" if backup.is_mirror else "back up more often"
        yield (
            f"its {'mirror' if backup.is_mirror else 'last backup'} lacks more than the "
            f"{duration_text(limit)} of --failover-max-loss: {remedy}, or raise that limit"
        )
    if backup.mode is Mode.DUMP and not value(labels, RESTORE_COMMAND):
        yield "nothing says how to load its dump: set --restore-command"
    yield from list_spec_obstacles(view, service, slot, is_mirrored=backup.is_mirror)


def list_spec_obstacles(
    view: View, service: Service, slot: int, *, is_mirrored: bool
) -> Iterator[str]:
    """Yield what in the specs of a home's services prevents its fail-over."""
    for member in sharers(view, service, slot):
        spec = view.bound_spec(member)
        if is_mirrored:
            yield from describe_unmirrored_mounts(spec)
        else:
            yield from describe_unsaved_mounts(spec, is_owner=member is service)
            for mount in list_folder_mounts(spec):
                yield f"{member.name} writes to the host's {mount.path}, which only you can restore"
        is_on_host = any(network.target == "host" for network in spec.task_template.networks)
        if is_on_host or options_of(spec).network_of:
            yield f"{member.name} cannot be fenced: give it a network of its own"
        if (runtime := options_of(spec).runtime) not in _FENCED_RUNTIMES:
            yield f"{member.name} cannot be fenced under the runtime {runtime}: use runc"


def _find_gap(view: View, service: Service, slot: int, home: Node, backup: Backup) -> str:
    """Return why the backup does not match the slot's current data, or "" if it does."""
    if not backup.is_mirror:
        for action in (Action.RESTORE, Action.IMPORT):
            replacement = view.operations().get(operation_id(service.name, slot, action))
            is_later = (
                replacement and replacement.phase is Phase.DONE and replacement.since > backup.at
            )
            if (
                replacement
                and is_later
                and not (replacement.backup and replacement.backup.id == backup.id)
            ):
                return f"its last backup is from before the {replacement.title}"
    try:
        volumes = slot_volumes(view, service, slot, home, writable_only=True, skip_binds=True)
    except PreconditionError:
        return "no backup can save its volumes"
    missing = {volume.name for volume in volumes} - {*backup.filled, *backup.empty}
    copy_name = "mirror" if backup.is_mirror else "last backup"
    return f"its {copy_name} lacks volume {', '.join(sorted(missing))}" if missing else ""


def _check_other_nodes(view: View, service: Service, slot: int, home: Node) -> Iterator[str]:
    """Yield reasons why the rest of the swarm could not go on without the home."""
    if not has_quorum_without(view, home):
        yield (
            f"the managers would have no quorum without {name_of(home)}: keep three managers up, "
            "or move the data to a worker"
        )
    if lack := describe_lack_of_nodes(view, service, slot, home):
        yield lack


def describe_lack_of_nodes(view: View, service: Service, slot: int, home: Node) -> str:
    """Say that no other node can run the slot, and why if that is known; or return "" if one can."""
    if has_new_home(view, service, slot, home):
        return ""
    pin = advise_on_pin(view, service, slot, home)
    return pin.cause if pin else "no other node can run it: add one, or check its constraints"


def _check_dead_home(view: View, service: Service, slot: int, home: Node) -> Iterator[str]:
    """Yield reasons why a person has to decide, now that the home is down."""
    if home.status.has_left:
        yield f"{name_of(home)} has left the swarm with its newest data: join that host again"
    if is_down_since_restore(view, home):
        yield f"the swarm was restored or recovered, so {name_of(home)} may still run it"
    if find_fence(view, service, slot, home) is None:
        yield f"{name_of(home)} had no fence for it, and may still run it"
    yield from _check_user_actions(view, service, slot, home)


def _check_user_actions(view: View, service: Service, slot: int, home: Node) -> Iterator[str]:
    """Yield what a user has done that holds a fail-over back."""
    if (restore := find_restore(view, service, slot, home)) and not restore.is_failover:
        yield "a user has asked for a restore, or cancelled the fail-over"
    if all(member.is_stopped for member in sharers(view, service, slot)):
        yield "it is stopped"


def find_fence(view: View, service: Service, slot: int, home: Node) -> Lease | None:
    """Return the slot's lease, if the home has said that it enforces it."""
    return find_confirmed_fence(view, home_label(service.name, slot), home)


def _has_vacated(view: View, service: Service, slot: int, home: Node) -> bool:
    """Return whether the last task of one of the home's slots was stopped cleanly, for a reboot."""
    for member, number in slots_at_home(view, service, slot):
        tasks = [task for task in tasks_in(view, member, number) if task.node_id == home.id]
        if tasks and max(tasks, key=lambda task: task.created_at).status.err == VACATED:
            return True
    return False


def record_lost_writes(view: View, restore: Operation) -> Iterator[Change]:
    """Yield the change that records the writes which a restore leaves on a dead home."""
    slot = (restore.service, restore.slot)
    source = view.node(restore.source)
    if source is None:
        return
    is_down = source.status.state is NodeState.DOWN
    if source.id == restore.node_id or not (is_down or restore.is_for_lost_home):
        return
    record = view.failovers().get(home_label(*slot)) or Failover(service=slot[0], slot=slot[1])
    if restore.starts_empty:
        given_up = LostWrites(
            node_id=source.id,
            volumes=tuple(volume.name for volume in restore.volumes),
            copied_at=0,
            down_at=source.status.since,
            fenced_at=0,
            is_manual=True,
            has_started_empty=True,
        )
        lost_writes = (*record.lost_writes, given_up)
        yield PutFailover(record=replace(record.without_home(), lost_writes=lost_writes))
        return
    if restore.backup is None:
        return
    if restore.has_last_round:
        yield PutFailover(record=record.without_home())
        return
    # A backup that a user has named has only an id, so its time is taken from the slot's record.
    last_backup = find_last_backup(view, slot)
    copied_at = (
        last_backup.at if last_backup and last_backup.id == restore.backup.id else restore.backup.at
    )
    if record.pool_failed_at:
        down_at = fenced_at = record.pool_failed_at
    elif lease := record.find_enforced_lease(source):
        copy = replace(restore.backup, at=copied_at)
        down_at = find_last_write(record, source, copy, restore.queued_at)
        fenced_at = down_at + lease.kill_after
    else:
        down_at = source.status.since
        fenced_at = restore.queued_at if restore.is_failover else 0
    writes = LostWrites(
        node_id=source.id,
        volumes=tuple(volume.name for volume in restore.volumes),
        copied_at=copied_at,
        # A node that was cut off only from the leader may have been mirrored until later.
        down_at=max(down_at, copied_at),
        fenced_at=fenced_at and max(fenced_at, copied_at),
        is_manual=not restore.is_failover,
    )
    lost_writes = (*record.lost_writes, writes)
    yield PutFailover(record=replace(record.without_home(), lost_writes=lost_writes))
