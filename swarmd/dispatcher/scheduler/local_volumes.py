"""Decides when a slot that has no home returns to the node with its local volumes.

Replicas that mount one name have a volume on each node.  Each prefers the node on which it ran
last.  If that cannot take the task, another node does, as in Docker.
"""

from collections.abc import Sequence

from swarmd.dispatcher.control.restart import may_run
from swarmd.model.features import LEVEL_0_7
from swarmd.model.ids import TaskID
from swarmd.model.node import Node
from swarmd.model.scheduling.autoscale import scaled
from swarmd.model.service import Service
from swarmd.model.settings import (
    STICKY,
    home_label,
    is_one_off,
)
from swarmd.model.spec import ModeKind, Placement, ServiceSpec
from swarmd.model.storage.databases import find_database_volumes
from swarmd.model.storage.volumes import is_per_slot
from swarmd.model.task import Task
from swarmd.store.entry import level_of
from swarmd.store.homes import homes_of
from swarmd.store.view import View
from swarmd.store.volume_records import list_kept_mounts, make_home_label


def follows_volumes(spec: ServiceSpec) -> bool:
    """Return whether the service's slots write to local volumes, and it matters which node has them."""
    return (
        spec.mode.kind is ModeKind.REPLICATED
        and bool(list_kept_mounts(spec))
        and spec.labels.get(STICKY) != "no"
        and not is_one_off(spec.labels)
    )


def find_volume_node(view: View, service: Service, slot: int) -> Node | None:
    """Return the node with the slot's volumes, or None if the slot need not return to any."""
    spec = view.bound_spec(service)
    record = view.slot_volumes().get(home_label(service.name, slot))
    if record is None or not follows_volumes(spec) or homes_of(view, make_home_label(spec, slot)):
        return None
    # Replicas that mount the same name share a node's volume, so one of them is enough to keep it
    # in use.
    is_in_use = not record.names and any(
        task.service_id == service.id and task.slot != slot and task.is_active
        for task in view.tasks_on(record.node_id).values()
    )
    return None if is_in_use else view.node(record.node_id)


def find_awaited_node(view: View, service: Service, slot: int) -> Node | None:
    """Return the node that only a manager of version 0.6 keeps from being the slot's home."""
    record = view.slot_volumes().get(home_label(service.name, slot))
    if level_of(view.cluster) >= LEVEL_0_7 or record is None or record.is_remote:
        return None
    return find_volume_node(view, service, slot) if record.names else None


def explain_volume_waits(
    view: View, service: Service, pending: Sequence[Task]
) -> dict[TaskID, str]:
    """Return the pending tasks that wait for another task on their volumes, each with the reason."""
    return {
        task.id: f"waiting for the previous task on {node.hostname or node.id} to stop"
        for task in pending
        if not task.node_id and (node := find_volume_node(view, service, task.slot))
        if node.is_ready and _has_other_writer(view, service, task, node)
    }


def _has_other_writer(view: View, service: Service, task: Task, node: Node) -> bool:
    """Return whether a task on that node is stopping on the slot's volumes, or has to stop first.

    A start-first update then stops the old task first, as it does for lack of room.
    """
    spec = view.spec_of(task)
    sources = {mount.source for mount in list_kept_mounts(spec)}
    is_exclusive = (
        _cannot_run_twice(spec) or find_awaited_node(view, service, task.slot) is not None
    )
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


def count_replicas(view: View, service: Service) -> int:
    """Return how many replicas the service asks for, or still has.  Being stopped changes nothing."""
    slots = {task.slot for task in view.tasks_of(service.id).values() if task.is_wanted}
    return max(len(slots), scaled(service, view.spec(service)).replicas)
