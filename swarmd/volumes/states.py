"""Tells who uses each volume of a node, and which volumes are left over.  Pure.

A *slot* is one replica of a service.  The slots of a *sticky* service stay on their *homes*, the
nodes with their data, so a volume of the same name on another node is an *old copy*.  A *stamp* is
a small file beside a volume that says which copy it is.  An old copy is flagged with `has_loss` if
it may be the best data that is left.
"""

import contextlib
import re
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from datetime import UTC, datetime
from enum import StrEnum
from itertools import filterfalse
from typing import NamedTuple

import msgspec

from swarmd.dispatcher.scheduler.holders import find_visited_home
from swarmd.model.cluster import from_logical_time
from swarmd.model.ids import NodeID, TaskID
from swarmd.model.names import NAMESPACE_LABEL
from swarmd.model.node import Node
from swarmd.model.service import Service
from swarmd.model.settings import home_label, home_service, is_sticky
from swarmd.model.spec import SECOND
from swarmd.model.storage.homes import volumes_of
from swarmd.model.storage.operation import KEPT_SUFFIX, Action, Mode, operation_id
from swarmd.model.storage.stamps import Condition, CopyRole, ExpectedCopy, admits, parse_stamp
from swarmd.model.storage.volume_record import VolumeRecord
from swarmd.model.storage.volumes import home_slot
from swarmd.ports import Volume
from swarmd.store.data_location import is_old_copy, may_be_newest
from swarmd.store.view import View
from swarmd.store.volume_records import find_current_node, find_record_on, has_open_loss
from swarmd.volumes.local import name_kept_copy
from swarmd.volumes.lookups import sharers
from swarmd.volumes.repository import last_good
from swarmd.volumes.slots import bound_slots, expanded, list_replicas
from swarmd.wire.times import rfc3339

#: A task's container may outlast the task's record.
_TASK_CONTAINER = re.compile(r".+\.[0-9a-z]{25}")
_ANONYMOUS = re.compile("[0-9a-f]{64}")
#: What operations add to the names of their new volumes.
_INCOMING = re.compile("-incoming-[0-9a-z]{8}$")
#: At most this many of the numbers in a volume's name are tried as slots.
_MAX_SLOT_GUESSES = 4


class State(StrEnum):
    """How the swarm uses a volume."""

    IN_USE = "in use"
    #: No container runs with the volume, but a service or a stopped container mounts it.
    IDLE = "idle"
    #: Only sticky slots whose homes are other nodes name it, or a move or restore left it behind.
    OLD_COPY = "old copy"
    #: No service and no container mounts it.
    ORPHAN = "orphan"


class NodeVolume(msgspec.Struct, frozen=True, kw_only=True, rename="pascal"):
    """One volume of one node."""

    name: str
    node_id: NodeID = msgspec.field(name="NodeID")
    hostname: str
    driver: str
    #: the size, or None if it was not measured
    size_bytes: int | None
    state: State
    #: the tasks and containers that run with the volume, or else those that mount it
    used_by: tuple[str, ...]
    is_anonymous: bool
    #: whether the swarm keeps it for a service's data
    is_kept: bool = False
    #: the time of the last good backup of the slot that uses the volume here, if there is one
    last_backup: str | None
    #: the containers outside the swarm that mount the volume; the engine removes no such volume
    foreign_containers: tuple[str, ...] = ()
    #: whether its slot has lost its data, so that even an old copy may be the best that is left
    has_loss: bool = False
    #: for an anonymous volume: where tasks mount it
    target: str = ""
    #: for an anonymous volume: the ids of the tasks that were the last to run in their slots, by
    #: name
    tasks: Mapping[str, TaskID] = {}
    #: whether a fail-over has left the volume behind, with writes that its slot lacks
    has_lost_writes: bool = False
    #: the names of its driver's options; the values are left out because they may hold a password
    option_names: tuple[str, ...] = ()
    #: the stack that owns it, if any
    stack: str = ""
    #: for an old copy: when it was set aside or its slot left, or None if that is not known
    old_since: str | None = None
    #: for an old copy: whether other data has replaced it, so that only it may have some writes
    has_own_writes: bool = False


class _Reference(NamedTuple):
    """A service, or one slot of it, whose spec names a volume."""

    title: str
    #: whether the service is sticky, and its home is another node
    has_moved: bool
    #: whether it has lost its data, and no user has accepted that loss
    has_loss: bool


def node_volumes(
    view: View, found: Mapping[NodeID, Sequence[Volume]], exited_servers: Collection[TaskID] = ()
) -> Iterator[NodeVolume]:
    """Yield the volumes that the nodes reported, each with its state.

    Unlike other ended tasks, `exited_servers` still have their anonymous volumes.
    """
    index = _VolumeIndex(view)
    backup_times = _index_backup_times(view)
    stamps = {
        (reporter_id, volume.name): volume.stamp
        for reporter_id in found
        for volume in found[reporter_id]
    }
    for node_id, volumes in found.items():
        node = view.nodes()[node_id]
        for volume in volumes:
            references = list(index.find_references(node, volume))
            state, used_by = _classify(view, node, volume, references, exited_servers)
            containers = sorted((*volume.running, *volume.stopped))
            if (original_name := KEPT_SUFFIX.sub("", volume.name)) != volume.name:
                references += index.find_references(
                    node, msgspec.structs.replace(volume, name=original_name)
                )
            has_lost_writes = state is State.OLD_COPY and _has_lost_writes(view, node, volume.name)
            has_loss = has_lost_writes or any(reference.has_loss for reference in references)
            is_old = state is State.OLD_COPY
            if is_old and not has_loss:
                has_loss = _lacks_successor(view, node, original_name, stamps)
            yield NodeVolume(
                name=volume.name,
                node_id=node_id,
                hostname=node.hostname,
                driver=volume.driver,
                size_bytes=volume.size_bytes,
                state=state,
                used_by=tuple(sorted(set(used_by))),
                is_anonymous=bool(_ANONYMOUS.fullmatch(volume.name)),
                is_kept=bool(view.volumes_named(volume.name)),
                last_backup=backup_times.get((node_id, volume.name)),
                foreign_containers=tuple(filterfalse(_TASK_CONTAINER.fullmatch, containers)),
                has_loss=has_loss,
                has_lost_writes=has_lost_writes,
                target=volume.target,
                option_names=tuple(sorted(volume.options)),
                stack=_find_owner(view, node, volume),
                old_since=_find_old_since(view, node, volume.name) if is_old else None,
                has_own_writes=is_old and _has_own_writes(view, node, volume.name),
                tasks=dict(_find_last_tasks(view, volume)),
            )


def _has_own_writes(view: View, node: Node, name: str) -> bool:
    """Return whether an old copy may have writes that the current copy lacks.

    A move takes all writes along.  But a volume that was set aside has no record, so only the
    slot's last move can tell that it came from one.
    """
    if not KEPT_SUFFIX.search(name):
        record = find_record_on(view, name, node.id)
        copy = record.find_copy(node.id) if record else None
        return copy is not None and copy.has_own_writes
    return not any(
        operation.is_in_place and operation.node_id == node.id and name in operation.kept
        for operation in view.operations().values()
    )


def _find_old_since(view: View, node: Node, name: str) -> str | None:
    if suffix := KEPT_SUFFIX.search(name):
        with contextlib.suppress(ValueError):  # any user can give a volume such a name
            at = datetime.strptime(suffix[0], "-before-%Y%m%dT%H%M%SZ").replace(tzinfo=UTC)
            return rfc3339(int(at.timestamp()) * SECOND)
    record = find_record_on(view, name, node.id)
    changes = filter(None, map(node.home_changes.get, record.homes if record else ()))
    left_at = max((change.at for change in changes if not change.is_home), default=0)
    return rfc3339(from_logical_time(view.cluster, left_at)) if left_at else None


def _find_owner(view: View, node: Node, volume: Volume) -> str:
    record = find_record_on(view, volume.name, node.id)
    return (record and record.stack) or volume.labels.get(NAMESPACE_LABEL, "")


def _lacks_successor(
    view: View, node: Node, name: str, stamps: Mapping[tuple[NodeID, str], bytes | None]
) -> bool:
    """Return whether an old copy may be the only copy of its data.

    That is so if the swarm has a record of the volume, but no node has just reported a current copy
    with all of the old copy's writes.
    """
    record = find_record_on(view, name, node.id)
    local_sighting = parse_stamp(name, stamps.get((node.id, name)))
    if record and (copy := record.find_copy(node.id)) and copy.has_own_writes:
        return True
    if record and local_sighting.stamp and local_sighting.stamp.role is CopyRole.CURRENT:
        return local_sighting.stamp.generation > record.generation or not _was_seen(
            view, record, stamps
        )
    records = [record] if record else view.volumes_named(name)
    return bool(records) and not any(_was_seen(view, record, stamps) for record in records)


def _was_seen(
    view: View, record: VolumeRecord, stamps: Mapping[tuple[NodeID, str], bytes | None]
) -> bool:
    """Return whether the record's node has just reported the current copy of the volume."""
    node = find_current_node(view, record)
    key = (record.node_id, record.name)
    if node is None or key not in stamps or has_open_loss(view, record):
        return False
    if record.condition is Condition.UNCHECKED:
        return True
    expected = ExpectedCopy(stamp=record.expect(node.id).stamp)
    return admits(expected, parse_stamp(record.name, stamps[key]))


def _has_lost_writes(view: View, node: Node, name: str) -> bool:
    """Return whether the volume has writes that a fail-over left behind.

    If the slot has returned to the node since, they were set aside under another name.  Such names
    end in a timestamp, so comparing them compares their times.
    """
    original = KEPT_SUFFIX.sub("", name)
    return any(
        name == original or name >= name_kept_copy(original, writes.down_at)
        for record in view.failovers().values()
        for writes in record.lost_writes
        if writes.node_id == node.id and original in writes.volumes
    )


def _find_last_tasks(view: View, volume: Volume) -> Iterator[tuple[str, TaskID]]:
    """Yield the name and id of each task of an anonymous volume that ran last in its slot."""
    if not _ANONYMOUS.fullmatch(volume.name):
        return
    for container in (*volume.running, *volume.stopped):
        if task := view.task(TaskID(container.rpartition(".")[2])):
            started_tasks = (
                other
                for other in view.tasks_of(task.service_id).values()
                if other.place_name == task.place_name and other.running_at
            )
            last = max(started_tasks, key=lambda other: other.created_at, default=None)
            is_last = last.id == task.id if last else container in volume.running
            if is_last:
                yield _task_name(view, container), task.id


def is_mounted(view: View, node: Node, name: str) -> bool:
    """Return whether a task of any service would mount this volume on the node."""
    return any(_VolumeIndex(view).find_references(node, Volume(name=name, driver="local")))


def _index_backup_times(view: View) -> dict[tuple[NodeID, str], str]:
    """Map (node, volume) to the time of its last good backup.

    A dump counts for a volume only if its slot writes to no other.
    """
    times = {}
    for service, slot, node in bound_slots(view):
        backup_record = view.operations().get(operation_id(service.name, slot, Action.BACKUP))
        saved_volumes = {
            expanded(volume.name, view.bound_spec(sharer), sharer, number, node)
            for sharer in sharers(view, service, slot)
            for number in list_replicas(view, sharer, slot)
            for volume in volumes_of(view.bound_spec(sharer))
            if volume.keeps_data and volume.is_local and not volume.device
        }
        if (
            backup_record
            and (backup := last_good(view, backup_record))
            and (backup.mode is not Mode.DUMP or len(saved_volumes) == 1)
        ):
            for name in saved_volumes:
                times[node.id, name] = rfc3339(backup.at)
    return times


def _classify(
    view: View,
    node: Node,
    volume: Volume,
    references: Sequence[_Reference],
    exited_servers: Collection[TaskID],
) -> tuple[State, Sequence[str]]:
    """Return the volume's state and the names of its users."""
    if volume.running:
        return State.IN_USE, [_task_name(view, name) or name for name in volume.running]
    # The containers of ended tasks are kept only for their logs.
    stopped = [name for name in volume.stopped if not _task_name(view, name)]
    waiting = [reference.title for reference in references if not reference.has_moved]
    if _ANONYMOUS.fullmatch(volume.name):
        exited = (name for name in volume.stopped if name.rpartition(".")[2] in exited_servers)
        waiting += [_task_name(view, name) for name in exited]
    if waiting or (stopped and volume.name not in node.old_copies):
        return State.IDLE, [*stopped, *waiting]
    if _INCOMING.search(volume.name) or _is_being_switched(view, node, volume.name):
        return State.IN_USE, ["a move or restore"]
    users = [*stopped, *(reference.title for reference in references)]
    if is_old_copy(view, node, volume.name):
        return State.OLD_COPY, users
    if find_record_on(view, volume.name, node.id):
        return State.IDLE if references else State.ORPHAN, users
    is_old = references or KEPT_SUFFIX.search(volume.name)
    return State.OLD_COPY if is_old else State.ORPHAN, users


def _is_being_switched(view: View, node: Node, name: str) -> bool:
    """Return whether an operation is switching the volume, which precedes the change of home."""
    return any(
        volume.name == KEPT_SUFFIX.sub("", name)
        for operation in view.open_operations().values()
        if operation.node_id == node.id and operation.holds_slot
        for volume in operation.volumes
    )


def _task_name(view: View, container: str) -> str:
    """Return the name of a container's task, such as `db.1`, or "" if it belongs to no task."""
    task = view.task(TaskID(container.rpartition(".")[2]))
    return task.short_name(view.spec_of(task).name) if task else ""


class _VolumeIndex:
    """Finds the services that name a volume.  An index is built for a single call."""

    def __init__(self, view: View) -> None:
        self._view = view
        self._services_by_volume: dict[str, list[Service]] = {}
        self._templated: list[tuple[str, Service]] = []
        for service in view.services().values():
            for source in filter(
                None, (volume.name for volume in volumes_of(view.bound_spec(service)))
            ):
                # The longer a template's fixed prefix is, the fewer volumes it is expanded for.
                name = source.replace("{{.Service.Name}}", service.name)
                if "{{" in name:
                    self._templated.append((name, service))
                else:
                    self._services_by_volume.setdefault(name, []).append(service)
        self._home_labels = {label for node in view.nodes().values() for label in node.homes}
        self._home_labels.update(view.losses())
        self._lost_labels = {loss.id for loss in view.losses().values() if not loss.is_accepted}
        self._services_with_homes = set(map(home_service, self._home_labels))

    def find_references(self, node: Node, volume: Volume) -> Iterator[_Reference]:
        """Yield the services and slots whose tasks would mount this volume on this node."""
        for service in self._services_by_volume.get(volume.name, ()):
            yield self._make_service_reference(node, volume, service)
        if not _ANONYMOUS.fullmatch(volume.name):
            for template, service in self._templated:
                if volume.name.startswith(template.partition("{{")[0]):
                    yield from self._match_template(node, volume, template, service)

    def _match_template(
        self, node: Node, volume: Volume, template: str, service: Service
    ) -> list[_Reference]:
        """Find the slot for which the template expands to the volume's name.

        The slot is one of the numbers in the name, or one higher, because ordinals count from 0.
        """
        spec = self._view.bound_spec(service)
        last_digits = re.findall("[0-9]{1,9}", volume.name)[-_MAX_SLOT_GUESSES:]
        numbers = [int(digits) for digits in last_digits]
        slots = {0}
        if spec.slots is not None:
            slots = {1, *numbers, *(number + 1 for number in numbers)} - {0}
        for slot in sorted(slots):
            if expanded(template, spec, service, slot, node) != volume.name:
                continue
            if not slot or ".Slot" not in template:
                return [self._make_service_reference(node, volume, service)]
            label = home_label(*home_slot(spec.labels, service.name, slot))
            has_moved = label in self._home_labels and self._has_moved(
                node, volume, service, label.__eq__
            )
            return [_Reference(f"{service.name}.{slot}", has_moved, label in self._lost_labels)]
        return []

    def _make_service_reference(self, node: Node, volume: Volume, service: Service) -> _Reference:
        """Build the reference for a volume name that all slots of the service share."""
        owner, _ = home_slot(self._view.bound_spec(service).labels, service.name, 1)
        has_moved = owner in self._services_with_homes and self._has_moved(
            node, volume, service, lambda label: home_service(label) == owner
        )
        if visited := find_visited_home(self._view, service):
            has_moved = visited.node is not node and is_old_copy(self._view, node, volume.name)
        return _Reference(service.name, has_moved, owner in map(home_service, self._lost_labels))

    def _has_moved(
        self, node: Node, volume: Volume, service: Service, is_user: Callable[[str], bool]
    ) -> bool:
        """Return whether the service uses only the copy at its home, which is another node."""
        is_local = volume.driver == "local" and not volume.options
        is_bound = is_local and is_sticky(self._view.bound_spec(service).labels)
        return is_bound and not may_be_newest(self._view, node, volume.name, is_user)
