"""Decides when a slot that has no home returns to the node with its local volumes.

A *slot* is one replica of a service.  A *sticky* slot is pinned to its *home*, the node with its
data.  This module is about the other slots, for which the node with their volumes is only
preferred.  If that node cannot take the task, another node does, as in Docker, and
`control.slot_volumes` records the data that stays behind.  The task waits for the node only in two
cases:

- The slot's previous task is still stopping there.
- The service has a single replica, and its node is restarting or has only just fallen silent.
"""

from collections.abc import Collection, Sequence

from swarmd.dispatcher.control.restart import may_run
from swarmd.dispatcher.scheduler.constraints import matches
from swarmd.model.ids import TaskID
from swarmd.model.node import Availability, Node, NodeState
from swarmd.model.service import Service
from swarmd.model.settings import (
    AWAIT_RESTART,
    STICKY,
    home_label,
    home_service,
    is_one_off,
    is_sticky,
    value,
)
from swarmd.model.spec import SECOND, ModeKind, Placement, ServiceSpec
from swarmd.model.storage.databases import find_database_volumes
from swarmd.model.storage.slot_volumes import SlotVolumes
from swarmd.model.storage.volumes import home_slot
from swarmd.model.task import Task
from swarmd.ports import Timestamp
from swarmd.store.homes import homes_of
from swarmd.store.view import View
from swarmd.store.volume_records import list_kept_mounts, list_kept_names

#: How long a single replica waits for a node whose engine, host or swarmd restarts.
RESTART_WAIT = 300 * SECOND
#: How long a single replica waits for a host that has fallen silent.  Docker takes this long to
#: notice the silence.
SILENCE_WAIT = 15 * SECOND


def follows_volumes(spec: ServiceSpec) -> bool:
    """Return whether the service's slots write to local volumes, and it matters which node has them."""
    return (
        spec.mode.kind is ModeKind.REPLICATED
        and bool(list_kept_mounts(spec))
        and spec.labels.get(STICKY) != "no"
        and not is_one_off(spec.labels)
    )


def is_per_slot(source: str) -> bool:
    """Return whether a mount with this source gives each replica a volume of its own."""
    return ".Task.Slot" in source


def has_own_data(view: View, service: Service) -> bool:
    """Return whether each slot has a volume that no other replica mounts."""
    spec = view.scaled_spec(service)
    return spec.replicas == 1 or any(is_per_slot(mount.source) for mount in list_kept_mounts(spec))


def find_record(view: View, service: Service, slot: int) -> SlotVolumes | None:
    """Return the record that says where the slot's data is.

    A single replica that has not run yet inherits the data of the slot that wrote to its volumes
    last, as after a rename.  That earlier slot must be gone, or must have stopped being sticky.
    """
    record = view.slot_volumes().get(home_label(service.name, slot))
    spec = view.scaled_spec(service)
    if (record and record.names) or spec.replicas != 1 or is_sticky(spec.labels):
        return record
    names = list_kept_names(view, spec, slot, None).keys()
    former_records = (
        other
        for other in view.slot_volumes().values()
        if not names.isdisjoint(other.names) and _is_gone(view, service, other)
    )
    newest = max(former_records, key=lambda other: (other.since, other.id), default=None)
    return newest or _find_former_home(view, service, slot, names) or record


def _is_gone(view: View, heir: Service, record: SlotVolumes) -> bool:
    """Return whether the record's slot no longer exists, so that `heir` may inherit its data.

    The slot is gone if its service was removed, or if that service is `heir` and no longer has the
    slot.
    """
    if record.service != heir.name:
        return view.service_named(record.service) is None
    tasks = view.tasks_of(heir.id).values()
    return not any(task.slot == record.slot and task.is_wanted for task in tasks)


def _find_former_home(
    view: View, service: Service, slot: int, names: Collection[str]
) -> SlotVolumes | None:
    """Build a record for the node on which a formerly sticky slot has left one of these volumes.

    Return None if there is no such volume, or if a sticky service still uses it.
    """
    volumes = (volume for name in names for volume in view.volumes_named(name))
    for volume in volumes:
        owners = [home_service(label) for label in volume.homes]
        users = [*filter(None, map(view.service_named, owners))]
        users += [sharer for owner in owners for sharer in view.sharers(owner)]
        node = view.node(volume.node_id)
        if node and not any(is_sticky(view.spec(user).labels) for user in users):
            return SlotVolumes(
                service=service.name,
                slot=slot,
                node_id=node.id,
                hostname=node.hostname,
                names=(volume.name,),
            )
    return None


def find_volume_node(view: View, service: Service, slot: int) -> Node | None:
    """Return the node with the slot's volumes, or None if the slot need not return to any."""
    spec = view.spec(service)
    record = find_record(view, service, slot) if follows_volumes(spec) else None
    if record is None:
        return None
    home = home_label(*home_slot(spec.labels, service.name, slot))
    if is_sticky(spec.labels) and homes_of(view, home):
        return None
    # Replicas that mount the same name share a node's volume, so one of them is enough to keep it
    # in use.
    is_in_use = not has_own_data(view, service) and any(
        task.service_id == service.id and task.slot != slot and task.is_active
        for task in view.tasks_on(record.node_id).values()
    )
    return None if is_in_use else view.node(record.node_id)


def find_wait_end(view: View, service: Service, slot: int, node: Node) -> Timestamp:
    """Return until when a slot waits for the absent node with its volumes, or 0 if it does not."""
    spec = view.scaled_spec(service)
    status = node.status
    may_return = (
        node.spec.availability is Availability.ACTIVE
        and not status.has_left
        and matches(spec.constraints, node)
    )
    if node.is_ready or not may_return:
        return 0
    if spec.replicas != 1 or not value(spec.labels, AWAIT_RESTART):
        return 0
    record = find_record(view, service, slot)
    if record and record.is_remote:
        return 0
    # Before this leader began, the whole swarm may have been off.
    since = max(status.engine_lost_at or status.since, view.contact.since)
    is_silent = status.state is NodeState.DOWN and not (status.is_host_up or status.engine_lost_at)
    return since + (SILENCE_WAIT if is_silent else RESTART_WAIT)


def explain_volume_waits(
    view: View, service: Service, pending: Sequence[Task], now: Timestamp
) -> dict[TaskID, str]:
    """Return the pending tasks that wait for the node with their volumes, each with the reason."""
    if not follows_volumes(view.spec(service)):
        return {}
    return {
        task.id: reason for task in pending if (reason := _explain_wait(view, service, task, now))
    }


def _explain_wait(view: View, service: Service, task: Task, now: Timestamp) -> str:
    node = None if task.node_id else find_volume_node(view, service, task.slot)
    if node is None:
        return ""
    name = node.hostname or node.id
    if now < find_wait_end(view, service, task.slot, node):
        return f"waiting for {name} to return, for five minutes at most: it has the task's volume"
    if node.is_ready and _has_other_writer(view, service, task, node):
        return f"waiting for the previous task on {name} to stop"
    return ""


def _has_other_writer(view: View, service: Service, task: Task, node: Node) -> bool:
    """Return whether a task on that node is stopping on the slot's volumes, or has to stop first.

    A start-first update then stops the old task first, as it does for lack of room.
    """
    spec = view.spec_of(task)
    sources = {mount.source for mount in list_kept_mounts(spec)}
    is_exclusive = has_own_data(view, service) and _cannot_run_twice(spec)
    for other in view.tasks_on(node.id).values():
        if not may_run(view, other):
            continue
        if other.is_wanted:
            if is_exclusive and (other.service_id, other.slot) == (service.id, task.slot):
                return True
        elif any(
            mount.source in sources and (other.slot == task.slot or not is_per_slot(mount.source))
            for mount in list_kept_mounts(view.spec_of(other))
        ):
            return True
    return False


def _cannot_run_twice(spec: ServiceSpec) -> bool:
    """Return whether two such tasks cannot share a node: for a database, a host port or a limit."""
    placement = spec.task_template.placement or Placement()
    has_host_port = any(port.published_port and not port.is_ingress for port in spec.ports)
    return bool(find_database_volumes(spec)) or has_host_port or placement.max_replicas == 1
