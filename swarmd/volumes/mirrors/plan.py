"""Decides which node mirrors each slot, and records that node's reports.  Pure.

A *slot* is one replica of a service, and its *home* is the node with its data.  A *mirror* copies
that data from the home (its `source`) to a second node (its `target`), one snapshot in each
*round*.  Both nodes need a *pool*, a btrfs file system.

The recorded copy must always belong to the data that the slot has now.  So when a move, restore or
import replaces that data, the mirror gets a new `run` id and starts without a copy.  While the home
is unreachable, the record stays as it is, unless the node with the copy leaves the swarm.
"""

from collections.abc import Iterator, Sequence

from msgspec.structs import replace

from swarmd.defaults import NODE_PORT
from swarmd.dispatcher.scheduler.reverted_data import find_mirror_conflict
from swarmd.dispatcher.scheduler.stateful import doubt
from swarmd.errors import PreconditionError
from swarmd.lib.printable import one_line
from swarmd.model.ids import NO_NODE, NodeID, id_from
from swarmd.model.node import Availability, Node, NodeState, PoolState
from swarmd.model.service import Service
from swarmd.model.settings import home_label, mirror_interval
from swarmd.model.spec import SECOND
from swarmd.model.storage.mirror import NOT_ARRIVED, Mirror, MirrorCopy
from swarmd.model.storage.operation import Action, Operation, Phase, operation_id
from swarmd.model.storage.pool import VOLUME_ID, parse_snapshot
from swarmd.peers.pool import address_of
from swarmd.ports import Timestamp
from swarmd.store.entry import Change, Delete, Kind, PutMirror, PutOperation
from swarmd.store.homes import homes_of
from swarmd.store.losses import find_mirror_node
from swarmd.store.view import View
from swarmd.volumes.lookups import absence
from swarmd.volumes.messages import ImageReport, Round
from swarmd.volumes.requests import queued, sharer_names
from swarmd.volumes.slots import (
    list_new_homes,
    refusal,
    select_bound_slots,
    slot_volumes,
    slots_at_home,
    tasks_in,
)

_MINUTE = 60 * SECOND
#: A task must have run this long before it is stopped to move its volumes into the pool, because it
#: may be creating its first files.
_MIN_TASK_UPTIME = _MINUTE
_MOVE_RETRY_DELAY = 30 * _MINUTE
_MAINTENANCE_TIME = 10 * _MINUTE
_MAX_PROBLEM_CHARS = 600
_MAX_FORMER_TARGETS = 3
_AWAITS_IMAGES = f"its images have {NOT_ARRIVED}"


def plan_mirrors(view: View, now: Timestamp, labels: Sequence[str] | None = None) -> list[Change]:
    """Return the changes that reconcile the mirrors' records with the services and nodes.

    `labels` limits that to the slots with these home labels.
    """
    changes: list[Change] = []
    mirrored_labels = set()
    for service, slot, home in select_bound_slots(view, labels):
        if mirror_interval(view.spec(service).labels) is None:
            continue
        label = home_label(service.name, slot)
        mirrored_labels.add(label)
        is_home_certain = len(homes_of(view, label)) == 1 and not doubt(view, service, slot)
        if is_home_certain and label not in view.losses() and not absence(home):
            mirror = _update_mirror(view, service, slot, home, now)
            changes += [PutMirror(record=mirror)]
            changes += _move_into_pool(view, service, mirror, home, now)
        elif existing := view.mirrors().get(label):
            has_same_home = (
                is_home_certain and existing.source == home.id and label not in view.losses()
            )
            mirror = _forget_departed(view, existing)
            changes += [
                PutMirror(record=mirror if has_same_home else replace(mirror, target=NO_NODE))
            ]
    if labels is None:
        labels = list(view.mirrors())
    for label in labels:
        former = view.mirrors().get(label)
        if former is None or label in mirrored_labels:
            continue
        if _has_last_copy(view, former):
            changes.append(PutMirror(record=replace(former, target=NO_NODE)))
        else:
            changes.append(Delete(kind=Kind.MIRROR, id=label))
    return [
        change
        for change in changes
        if not (
            isinstance(change, PutMirror) and change.record == view.mirrors().get(change.record.id)
        )
    ]


def _forget_departed(view: View, mirror: Mirror) -> Mirror:
    """Return the mirror without a copy or a target whose node is no longer in the swarm."""
    target = view.node(mirror.target)
    return replace(
        mirror,
        copy=mirror.copy if find_mirror_node(view, mirror) else None,
        target=target.id if target and not target.status.has_left else NO_NODE,
    )


def _has_last_copy(view: View, mirror: Mirror) -> bool:
    """Return whether the mirror's copy must be kept, because the home is down, gone or reverted."""
    if find_mirror_conflict(view, mirror.id):
        return True
    homes = homes_of(view, mirror.id)
    is_down = bool(homes) and all(node.status.state is NodeState.DOWN for node in homes)
    return find_mirror_node(view, mirror) is not None and (is_down or mirror.id in view.losses())


def _update_mirror(view: View, service: Service, slot: int, home: Node, now: Timestamp) -> Mirror:
    """Return the slot's mirror record with its current source, target and volumes."""
    mirror = view.mirrors().get(home_label(service.name, slot))
    if mirror is None:
        mirror = Mirror(service=service.name, slot=slot, run=id_from("mirror", service.name, now))
    if mirror.source != home.id:
        mirror = _begin_run(mirror, home.id, now)
    if find_mirror_node(view, mirror) is None:
        mirror = replace(mirror, copy=None, has_conflict=False)
    target = _choose_target(view, service, mirror, home, now) if home.pool else NO_NODE
    return replace(
        mirror if target == mirror.target else _set_target(mirror, target),
        source_address=address_of(home, f"0.0.0.0:{NODE_PORT}"),
        interval=mirror_interval(view.spec(service).labels) or 0,
        volumes=list_mirrored_volumes(view, service, slot, home),
        sharers=sharer_names(view, service, slot),
    )


def _clear_problems(mirror: Mirror) -> Mirror:
    """Clear the mirror's errors, except `is_refused`.

    That flag stays because no backup may rely on a snapshot until a round has worked.
    """
    return replace(mirror, problem="", needs_move=False)


def _set_target(mirror: Mirror, target: NodeID) -> Mirror:
    """Return the mirror with this target.  A new one lacks the images until it reports them."""
    if target != mirror.target:
        mirror = replace(mirror, target=target, image_problem=_AWAITS_IMAGES if target else "")
    return _clear_problems(mirror)


def list_mirrored_volumes(view: View, service: Service, slot: int, home: Node) -> tuple[str, ...]:
    """Return the names of the volumes to mirror, which are those that a backup would save."""
    try:
        volumes = slot_volumes(view, service, slot, home, writable_only=True, skip_binds=True)
    except PreconditionError:
        return ()
    return tuple(volume.name for volume in volumes)


def _begin_run(mirror: Mirror, home_id: NodeID, now: Timestamp) -> Mirror:
    """Restart the mirror from this home, without a copy.

    A former home shares a snapshot with the new one, so it is the preferred target.
    """
    target = mirror.source if mirror.target == home_id else mirror.target
    return replace(
        _set_target(mirror, target),
        run=id_from("mirror", mirror.run, now),
        source=home_id,
        copy=None,
        is_refused=False,
        has_conflict=False,
    )


def give_up_copy(mirror: Mirror, now: Timestamp) -> Change:
    """Return the change that ends a conflict in favour of the home.

    In a conflict, the mirror has writes that the home has lost.  The mirror's node keeps those as
    an old copy, because the home's volumes have new ids.
    """
    return PutMirror(record=_begin_run(mirror, mirror.source, now))


def restart_mirror(view: View, operation: Operation, now: Timestamp) -> Iterator[Change]:
    """Yield the change that restarts the mirror, for the commit that switches its volumes."""
    mirror = view.mirrors().get(home_label(operation.service, operation.slot))
    if mirror and not operation.adds_to_store:
        restarted = _begin_run(mirror, operation.node_id, now)
        address = address_of(view.nodes()[operation.node_id], f"0.0.0.0:{NODE_PORT}")
        yield PutMirror(record=replace(restarted, source_address=address))


def _choose_target(
    view: View, service: Service, mirror: Mirror, home: Node, now: Timestamp
) -> NodeID:
    """Choose the mirror's target among the nodes on which the slot may run.

    A failing target is kept while its copy is recent, because it may only be rebooting.
    """
    current = view.node(mirror.target or (mirror.copy.node_id if mirror.copy else NO_NODE))
    if current and current is not home and _is_in_maintenance(current, now):
        return current.id
    if current and (
        current is home
        or current.status.has_left
        or (not absence(current) and refusal(view, service, mirror.slot, current))
    ):
        current = None
    if current:
        has_recent_copy = (
            mirror.copy and mirror.copy.node_id == current.id and not mirror.is_late(now)
        )
        if has_recent_copy or (current.pool is PoolState.READY and not absence(current)):
            return current.id
    candidates = list_new_homes(view, service, mirror.slot, home)
    chosen = next((node for node in candidates if node.pool is PoolState.READY), current)
    return chosen.id if chosen else NO_NODE


def _is_in_maintenance(node: Node, now: Timestamp) -> bool:
    """Return whether the node was recently drained, or was shut down cleanly.

    It then stays the target, because another node would need a full copy.
    """
    is_drained = node.spec.availability is Availability.DRAIN
    is_planned = (is_drained or not node.status.engine_reachable) and not node.status.has_left
    return is_planned and now - node.meta.updated_at < _MAINTENANCE_TIME


def _move_into_pool(
    view: View, service: Service, mirror: Mirror, home: Node, now: Timestamp
) -> Iterator[Change]:
    """Queue the move that brings existing data into the pool, which stops the slot briefly."""
    is_busy = any(other.service == service.name for other in view.open_operations().values())
    if not (mirror.needs_move and mirror.target) or is_busy or home.pool is not PoolState.READY:
        return
    earlier = find_move_into_pool(view, mirror)
    if earlier and (earlier.phase is Phase.FAILED and earlier.has_stopped):
        return  # do not try again automatically, because each attempt is an outage
    if earlier and now - earlier.since < _MOVE_RETRY_DELAY and is_repetition(view, mirror, earlier):
        return
    for member, slot in slots_at_home(view, service, mirror.slot):
        for task in tasks_in(view, member, slot):
            is_settled = task.is_ready and now - task.running_at >= _MIN_TASK_UPTIME
            if task.is_active and task.node_id and not is_settled:
                return
    move = queued(view, Action.MOVE, service.name, mirror.slot, id_from(mirror.run, now), now)
    yield PutOperation(record=replace(move, node_id=home.id, is_requested=True))


def is_repetition(view: View, mirror: Mirror, earlier: Operation) -> bool:
    """Return whether another move into the pool would only repeat `earlier`, and so is delayed.

    It is no repetition if the slot has got a new volume since the `earlier` move, for example by
    an import into one of its volumes.
    """
    if earlier.phase is not Phase.DONE:
        return True
    imported = view.operations().get(operation_id(mirror.service, mirror.slot, Action.IMPORT))
    if imported and imported.phase is Phase.DONE and imported.since > earlier.since:
        return False
    return set(mirror.volumes) <= {volume.name for volume in earlier.volumes}


def find_move_into_pool(view: View, mirror: Mirror) -> Operation | None:
    """Return the slot's latest move, if that was meant to bring its volumes into the pool of its home."""
    move = view.operations().get(operation_id(mirror.service, mirror.slot, Action.MOVE))
    is_in_place = move and move.node_id == mirror.source and move.source in (NO_NODE, mirror.source)
    return move if move and is_in_place and (move.is_pooled or not move.source) else None


def accept_round(view: View, node_id: str, report: Round, now: Timestamp) -> Sequence[Change]:
    """Return the change that records a round whose report arrived at `now`, unless its run is over."""
    mirror = view.mirrors().get(report.id)
    if mirror is None or mirror.run != report.run or mirror.has_conflict:
        return ()
    if report.has_conflict and node_id == mirror.source and mirror.copy:
        return [PutMirror(record=replace(_clear_problems(mirror), has_conflict=True))]
    if node_id != mirror.target:
        return ()
    problem = _shorten(report.problem)
    changed = replace(
        mirror, problem=problem, needs_move=report.needs_move, is_refused=report.is_refused
    )
    if not problem:
        copy = MirrorCopy(
            node_id=mirror.target,
            at=now - min(max(report.age, 0), now),
            volumes=tuple(name for name in mirror.volumes if name in report.volumes),
            absent=tuple(name for name in mirror.volumes if name in report.absent),
            volume_ids=tuple(filter(VOLUME_ID.fullmatch, report.volume_ids[: len(mirror.volumes)])),
            snapshot=report.snapshot if parse_snapshot(report.snapshot) else "",
        )
        changed = _replace_copy(changed, copy)
    elif report.keeps_failing and (successor := _choose_next_target(view, mirror)):
        changed = _set_target(changed, successor)
    return () if changed == mirror else [PutMirror(record=changed)]


def accept_images(view: View, node_id: str, report: ImageReport) -> Sequence[Change]:
    """Return the change that records whether a node with the mirror has the slot's images."""
    mirror = view.mirrors().get(report.id)
    if mirror is None or report.problem is None:
        return ()
    if node_id == mirror.target:
        changed = replace(mirror, image_problem=_shorten(report.problem))
    elif mirror.copy and node_id == mirror.copy.node_id:
        copy = replace(mirror.copy, image_problem=_shorten(report.problem))
        changed = replace(mirror, copy=copy)
    else:
        return ()
    return () if changed == mirror else [PutMirror(record=changed)]


def _shorten(problem: str) -> str:
    return one_line(problem)[:_MAX_PROBLEM_CHARS]


def _replace_copy(mirror: Mirror, copy: MirrorCopy) -> Mirror:
    """Return the mirror with this copy.

    If another node had the previous copy, that node becomes a former target.
    """
    snapshots = {node: mirror.former_snapshots.get(node, "") for node in mirror.former_targets}
    if mirror.copy:
        snapshots[mirror.copy.node_id] = mirror.copy.snapshot
    former = tuple(node for node in snapshots if node != copy.node_id)[-_MAX_FORMER_TARGETS:]
    return replace(
        mirror,
        copy=copy,
        former_targets=former,
        former_snapshots={node: snapshots[node] for node in former if snapshots[node]},
    )


def _choose_next_target(view: View, mirror: Mirror) -> NodeID:
    """Return the node that takes over from a failing target, or `NO_NODE`.

    The suitable nodes take turns in the order of their ids.
    """
    service = view.service_named(mirror.service)
    home = view.node(mirror.source)
    if service is None or home is None or absence(home):
        return NO_NODE
    candidates = list_new_homes(view, service, mirror.slot, home)
    others = {node.id for node in candidates if node.pool is PoolState.READY} - {mirror.target}
    # Take the next higher id, or else wrap around to the lowest.
    return min(others, key=lambda node_id: (node_id < mirror.target, node_id), default=NO_NODE)
