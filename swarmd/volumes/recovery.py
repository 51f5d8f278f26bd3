"""Forecasts how a slot's data comes back after a disaster.  Pure.

`forecast_recovery` makes all such forecasts.  `protect`, `status`, `whatif`, `service explain` and
the console print its result.  Its invariant is:

    If a forecast names a copy and no risk, the slot returns from that copy by the named method,
    and lacks no more than `max_loss`.

It promises a fail-over only if `failover.forecast` does, because the leader acts on that function.
A risk does not hold a fail-over back: a registry may answer again, and a failed trial may have been
the trial's fault.
"""

import contextlib
from collections.abc import Iterator, Sequence
from enum import Enum, auto
from itertools import chain
from typing import NamedTuple

from swarmd.dispatcher.control.homes import LEASE_MARGIN
from swarmd.dispatcher.local_images import (
    describe_lost_image,
    describe_missing_image,
    locate_images,
    name_image,
)
from swarmd.dispatcher.scheduler.constraints import matches
from swarmd.errors import PreconditionError
from swarmd.lib.golang import duration_text
from swarmd.model.cluster import BEGINNING, to_logical_time
from swarmd.model.ids import NO_NODE
from swarmd.model.names import built_parts
from swarmd.model.node import Availability, Node, NodeDescription, NodeSpec, NodeState, Role
from swarmd.model.service import Service
from swarmd.model.settings import BACKUP, failover_max_loss, home_label
from swarmd.model.spec import Platform
from swarmd.model.storage.credentials import is_key_refusal
from swarmd.model.storage.operation import Action, Backup, Mode, Operation, Phase, operation_id
from swarmd.model.storage.volume_record import VolumeRecord
from swarmd.ports import Timestamp
from swarmd.store.homes import may_follow_former_managers
from swarmd.store.losses import describe_unreachable_mirror, find_newest_copy
from swarmd.store.view import View
from swarmd.volumes import failover
from swarmd.volumes.former_names import UNREADABLE_BACKUP, is_readable
from swarmd.volumes.lookups import describe_full_pool, has_quorum_without, name_of, sharers
from swarmd.volumes.repository import (
    KEYS_REFUSED,
    describe_repository_failure,
    is_damaged,
    last_good,
    location_of,
)
from swarmd.volumes.slot_folders import list_saved_folders
from swarmd.volumes.slots import (
    describe_dump_refusal,
    list_placed_members,
    list_read_only_volumes,
    slot_volumes,
)
from swarmd.volumes.status import overdue


class Disaster(Enum):
    """What happens to the hosts."""

    #: The slot's home goes down, or stays down if it is down already.
    HOME_DIES = auto()
    ALL_HOSTS_LOST = auto()


class Method(Enum):
    """What brings the data back."""

    #: The leader restores the slot by itself.
    FAILOVER = auto()
    #: A user runs `swarmd volume restore --lost`.
    RESTORE = auto()
    #: A user runs `swarmd restore --from`.
    REBUILD = auto()
    #: Nothing does, because there is no copy.
    NONE = auto()


class Recovery(NamedTuple):
    """The forecast for one slot.  Durations are in nanoseconds, and texts are empty if they do not apply."""

    method: Method
    copy: Backup | None = None
    #: how long a fail-over waits from the moment at which the home is marked down
    delay: int = 0
    #: the span of writes that the copy lacks
    expected_loss: int = 0
    #: the longest span of lost writes that the method accepts without asking a person
    max_loss: int = 0
    #: why the method may not bring the services back with all their data
    risk: str = ""
    #: why the copies are getting older than they should
    ageing: str = ""
    #: why the slot does not fail over, although it asks to
    obstacle: str = ""
    #: the obstacle is that too few other nodes or managers are left
    lacks_nodes: bool = False
    #: the other managers could not go on, so the method has to wait for them
    loses_quorum: bool = False
    #: the risk is that something has failed, and not a limit of how the services are set up
    is_broken: bool = False
    #: the obstacle is only that the home has yet to confirm its fence
    awaits_fence: bool = False
    #: the obstacle is a recent restore or recovery of the swarm, and ends by itself
    is_after_restore: bool = False
    #: why a fail-over takes the backup, although the mirror is newer
    passed_over_mirror: str = ""
    #: for a rebuild: why the last backup cannot bring back the slot's current volumes
    outdated_backup: str = ""
    #: for a rebuild: the constraints of the slot's services that the first new host does not meet
    unmet_constraints: Sequence[str] = ()


class _Slot(NamedTuple):
    """A slot with its home.  The order of the fields allows calls such as `f(view, *slot)`."""

    service: Service
    number: int
    home: Node

    @property
    def label(self) -> str:
        return home_label(self.service.name, self.number)


def forecast_recovery(
    view: View,
    service: Service,
    slot: int,
    home: Node,
    now: Timestamp,
    *,
    disaster: Disaster = Disaster.HOME_DIES,
) -> Recovery:
    """Predict how a slot of `bound_slots` comes back if the disaster happens now."""
    if disaster is Disaster.ALL_HOSTS_LOST:
        return _forecast_rebuild(view, _Slot(service, slot, home), now)
    return _forecast_death(view, _Slot(service, slot, home), now)


# ---- the home dies


def _forecast_death(view: View, slot: _Slot, now: Timestamp) -> Recovery:
    if not failover.asks_for_failover(view, *slot):
        return _forecast_restore(view, slot, now)
    plan = failover.forecast(view, *slot, now)
    fence = failover.find_fence(view, *slot)
    if plan.backup is None or fence is None:
        no_fence = f"{name_of(slot.home)} has not set its fence yet: see that node's log"
        restore = _forecast_restore(view, slot, now)
        return restore._replace(
            obstacle=plan.obstacle or no_fence,
            lacks_nodes=plan.lacks_nodes,
            awaits_fence=not plan.obstacle,
        )
    is_down = slot.home.status.state is NodeState.DOWN
    if not is_down and may_follow_former_managers(view, slot.home, now):
        obstacle = f"the swarm was restored or recovered less than {duration_text(BEGINNING)} ago"
        return _forecast_restore(view, slot, now)._replace(obstacle=obstacle, is_after_restore=True)
    failure = _describe_copy_failure(view, slot, plan.backup)
    risk = failure or _describe_copy_limit(view, slot, plan.backup)
    if is_down:  # while the home is up, a lack of nodes is an obstacle instead
        risk = risk or _describe_lack_of_nodes(view, slot)
    return Recovery(
        Method.FAILOVER,
        plan.backup,
        # A live home may still enforce a longer lease than the one that it is to get.
        delay=plan.delay if is_down else max(plan.delay, fence.kill_after + LEASE_MARGIN),
        expected_loss=_estimate_loss(view, slot, plan.backup, now),
        max_loss=failover_max_loss(view.spec(slot.service).labels) or 0,
        risk=risk,
        ageing=_describe_ageing(view, slot, plan.backup, now),
        passed_over_mirror=failover.describe_passed_over_mirror(view, slot.service, plan.backup),
        is_broken=bool(failure),
    )


def _forecast_restore(view: View, slot: _Slot, now: Timestamp) -> Recovery:
    loses_quorum = not has_quorum_without(view, slot.home)
    copy = find_newest_copy(view, (slot.service.name, slot.number))
    if copy is None:
        return Recovery(Method.NONE, loses_quorum=loses_quorum)
    loss = _estimate_loss(view, slot, copy, now)
    failure = _describe_copy_failure(view, slot, copy)
    return Recovery(
        Method.RESTORE,
        copy,
        expected_loss=loss,
        max_loss=loss,
        risk=failure
        or _describe_copy_limit(view, slot, copy)
        or _describe_lack_of_nodes(view, slot),
        ageing=_describe_ageing(view, slot, copy, now),
        loses_quorum=loses_quorum,
        is_broken=bool(failure),
    )


def _estimate_loss(view: View, slot: _Slot, copy: Backup, now: Timestamp) -> int:
    """Estimate the span of writes that the copy lacks, in nanoseconds.

    For a mirror that is at least two intervals: a round begins one interval after the last, and
    normally takes less than another.
    """
    age = max(now - copy.at, 0)
    mirror = view.mirrors().get(slot.label)
    return max(age, 2 * mirror.interval) if copy.is_mirror and mirror else age


def _describe_copy_failure(view: View, slot: _Slot, copy: Backup) -> str:
    """Return what has failed so that the slot may not come back from the copy, or ""."""
    members = sharers(view, slot.service, slot.number)
    lost_images = filter(None, (describe_lost_image(view, member) for member in members))
    if copy.is_mirror:
        return next(chain(_list_mirror_failures(view, slot, copy), lost_images), "")
    operation = _find_operation(view, slot, Action.BACKUP)
    has_met_refusal = operation and is_key_refusal(location_of(view), operation.failure)
    if has_met_refusal or describe_repository_failure(view) == KEYS_REFUSED:
        return KEYS_REFUSED
    return next(chain(_list_backup_failures(view, slot, copy), lost_images), "")


def _describe_copy_limit(view: View, slot: _Slot, copy: Backup) -> str:
    """Return what in the services' setup may keep them from coming back from the copy, or ""."""
    if copy.is_mirror:
        return ""
    members = sharers(view, slot.service, slot.number)
    images = (describe_missing_image(view, member, slot.home.id) for member in members)
    return _describe_backup_limit(view, slot, copy) or next(filter(None, images), "")


def _describe_lack_of_nodes(view: View, slot: _Slot) -> str:
    return failover.describe_lack_of_nodes(view, *slot)


def _list_mirror_failures(view: View, slot: _Slot, copy: Backup) -> Iterator[str]:
    mirror = view.mirrors()[slot.label]
    assert mirror.copy  # `copy` describes it
    node = view.nodes()[mirror.copy.node_id]
    if place := describe_unreachable_mirror(view, (slot.service.name, slot.number)):
        yield f"its mirror is on {place}"
    for name in _list_missing_volumes(view, slot, copy):
        yield f"its mirror lacks volume {name}"
    problem = mirror.image_problem if mirror.target == node.id else mirror.copy.image_problem
    if problem:
        yield f"on {name_of(node)}, which has its mirror, {problem}"
    if full_pool := describe_full_pool(view, node.id):
        yield f"{full_pool}, and has its mirror"
    trial = _find_operation(view, slot, Action.TRIAL)
    if trial and trial.failure and trial.reads_mirror:
        yield "the last trial of its mirror has failed"


def _describe_ageing(view: View, slot: _Slot, copy: Backup, now: Timestamp) -> str:
    mirror = view.mirrors().get(slot.label)
    if mirror and mirror.is_late(now):
        return "its mirror has no recent copy"
    return "" if copy.is_mirror else _describe_backup_ageing(view, slot, now)


# ---- all hosts are lost


def _forecast_rebuild(view: View, slot: _Slot, now: Timestamp) -> Recovery:
    operation = _find_operation(view, slot, Action.BACKUP)
    backup = last_good(view, operation) if operation else None
    if backup is None:
        return Recovery(Method.NONE)
    age = max(now - backup.at, 0)
    failure = next(_list_backup_failures(view, slot, backup), "")
    if not failure:
        failure = _describe_state_failure(view, slot)
    return Recovery(
        Method.REBUILD,
        backup,
        expected_loss=age,
        max_loss=age,
        risk=failure or _describe_backup_limit(view, slot, backup),
        ageing=_describe_backup_ageing(view, slot, now),
        is_broken=bool(failure),
        outdated_backup=_describe_outdated_backup(view, slot, backup),
        unmet_constraints=_list_unmet_constraints(view, slot),
    )


def _list_unmet_constraints(view: View, slot: _Slot) -> list[str]:
    """List the slot's constraints that the first host of a rebuild would not meet.

    That host is a manager without labels.  Its platform is assumed to be the home's.
    """
    platform = slot.home.description.platform if slot.home.description else Platform()
    new_host = Node(
        id=NO_NODE,
        spec=NodeSpec(labels={}, role=Role.MANAGER, availability=Availability.ACTIVE),
        description=NodeDescription(platform=platform),
        role=Role.MANAGER,
    )
    members = list_placed_members(view, slot.service, slot.number)
    constraints = {text for member in members for text in view.spec(member).constraints}
    return sorted(text for text in constraints if not matches([text], new_host))


def _describe_state_failure(view: View, slot: _Slot) -> str:
    """Return why the backup of the swarm's state would not bring the service back, or ""."""
    operation = view.operations().get(operation_id("", 0, Action.BACKUP))
    state = last_good(view, operation) if operation else None
    if state is None or state.at < slot.service.meta.created_at:
        return "no backup of the swarm's state has its service"
    return "the backups of the swarm's state are damaged" if is_damaged(view, "", 0) else ""


def lacks_last_deployment(view: View, stack: str) -> bool:
    """Return whether a rebuild would bring the stack back as it was before its last change."""
    operation = view.operations().get(operation_id("", 0, Action.BACKUP))
    state = last_good(view, operation) if operation else None
    revisions = view.stacks().get(stack, {}).values()
    return state is not None and any(revision.changed_at > state.at for revision in revisions)


def list_unsaved_images(view: View, service: Service) -> list[str]:
    """Return the images that the user has to load after a rebuild.

    Backups have only the builds of `up`.
    """
    versions = (stored for stored, _ in locate_images(view, service))
    return sorted({name_image(stored) for stored in versions if not built_parts(stored.spec.image)})


# ---- backups


def _list_backup_failures(view: View, slot: _Slot, backup: Backup) -> Iterator[str]:
    """Yield the reasons why the backup may not restore the slot.

    Refused keys are not among them, because a rebuild can be given new ones.
    """
    failure = describe_repository_failure(view, slot.service.name)
    if failure and failure != KEYS_REFUSED:
        yield failure
    if backup.location != location_of(view):
        yield "its last backup is at another location than the swarm's backups"
    if outdated := _describe_outdated_backup(view, slot, backup):
        yield outdated
    if is_damaged(view, slot.service.name, slot.number):
        yield "its repository is damaged"
    trial = _find_operation(view, slot, Action.TRIAL)
    if trial and trial.failure and not is_key_refusal(location_of(view), trial.failure):
        yield "the last trial of its copies has failed"


def find_earlier_backup(view: View, service: Service, slot: int, home: Node) -> Backup | None:
    """Return the slot's last backup if its volumes were made after that, and not from a backup."""
    place = _Slot(service, slot, home)
    operation = _find_operation(view, place, Action.BACKUP)
    backup = last_good(view, operation) if operation else None
    return backup if backup and _is_of_earlier_volumes(view, place, backup) else None


def may_have_only_moved(view: View, service: Service, slot: int) -> bool:
    """Return whether moves alone can explain why the volumes look newer than their last backup.

    That is likely if the backup has read volumes with the same records, and a move has made their
    current copies.  It is not certain, because only the last move is stored: before that, a user
    may have chosen other data for them.
    """
    label = home_label(service.name, slot)
    backup = view.operations().get(operation_id(service.name, slot, Action.BACKUP))
    move = view.operations().get(operation_id(service.name, slot, Action.MOVE))
    if backup is None or move is None or backup.phase is not Phase.DONE or label in view.losses():
        return False
    saved_ids = {stamp.id for stamp in backup.source_stamps}
    moved = {stamp.id: stamp.generation for stamp in move.new_stamps if stamp.id in saved_ids}
    return all(moved.get(record.id) == record.generation for record in view.volumes_of_home(label))


def _describe_outdated_backup(view: View, slot: _Slot, backup: Backup) -> str:
    if not is_readable(view, slot.service, slot.number, backup):
        return UNREADABLE_BACKUP
    if names := _list_missing_volumes(view, slot, backup):
        kind = "" if names[0].startswith("/") else "volume "
        return f"its last backup lacks {kind}{', '.join(names)}"
    if _is_of_earlier_volumes(view, slot, backup):
        return "its last backup may be of earlier volumes"
    return ""


def _is_of_earlier_volumes(view: View, slot: _Slot, backup: Backup) -> bool:
    if backup.at >= slot.service.meta.created_at or _was_restored(view, slot):
        return False
    saved_at = to_logical_time(view.cluster, backup.at)
    records = view.volumes_of_home(slot.label)
    has_newer_volumes = any(
        _find_unmoved_generation(view, slot, record) > saved_at for record in records
    )
    return has_newer_volumes and not _list_missing_volumes(view, slot, backup)


def _find_unmoved_generation(view: View, slot: _Slot, record: VolumeRecord) -> int:
    """Return the volume's generation from before the slot's last move, if nothing has followed that.

    A move begins a generation, but the data stays the same.
    """
    move = _find_operation(view, slot, Action.MOVE)
    if move is None:
        return record.generation
    written = {stamp.id: stamp.generation for stamp in move.new_stamps}
    if written.get(record.id) != record.generation:
        return record.generation
    read = {stamp.id: stamp.generation for stamp in move.source_stamps}
    return read.get(record.id, record.generation)


def _was_restored(view: View, slot: _Slot) -> bool:
    """Return whether the slot has got its data from a backup since its service was created."""
    restore = _find_operation(view, slot, Action.RESTORE)
    if restore is None or restore.phase is not Phase.DONE or restore.backup is None:
        return False
    return not restore.backup.is_mirror and restore.since >= slot.service.meta.created_at


def _describe_backup_limit(view: View, slot: _Slot, backup: Backup) -> str:
    """Return what in the services' specs keeps the backup from bringing all data back, or ""."""
    if backup.mode is Mode.DUMP and (refusal := describe_dump_refusal(view, slot.service)):
        return str(refusal)
    for name in list_read_only_volumes(view, slot.service):
        return f"backups leave out volume {name}, which is only mounted read-only"
    return ""


def _describe_backup_ageing(view: View, slot: _Slot, now: Timestamp) -> str:
    operation = _find_operation(view, slot, Action.BACKUP)
    if operation and operation.failure:
        return "its last backup has failed"
    if operation and overdue(operation, now):
        return "its last backup is overdue"
    return "" if view.spec(slot.service).labels.get(BACKUP) else "no further backup is scheduled"


def _list_missing_volumes(view: View, slot: _Slot, copy: Backup) -> list[str]:
    with contextlib.suppress(PreconditionError):  # no copy can have such a volume
        volumes = slot_volumes(view, *slot, writable_only=True, skip_binds=True)
        names = {volume.name for volume in volumes}
        if not copy.is_mirror:
            names.update(list_saved_folders(view, *slot))
        return sorted(names - {*copy.filled, *copy.empty})
    return []


def _find_operation(view: View, slot: _Slot, action: Action) -> Operation | None:
    return view.operations().get(operation_id(slot.service.name, slot.number, action))
