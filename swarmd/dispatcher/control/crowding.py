"""Decides which replicas leave a node that has more of them than their service's limit allows.

The limit is `max_replicas_per_node`.  The scheduler keeps to it, so a node is *crowded* only by tasks
from before it was set or lowered.  The update that brings the limit then does this with a replica:

- If it has no data on the node, it is replaced.
- If it has data of its own, and a *home* (the node that it is bound to), it moves with that data
  (`data_moves`).  If no other node takes it, it runs on.
- Otherwise it stays, because it would start without its data anywhere else.

`health.crowding` reports the nodes that stay crowded.
"""

from collections.abc import Iterable

from swarmd.model.features import LEVEL_0_7
from swarmd.model.ids import NodeID, TaskID
from swarmd.model.node import Availability, Node
from swarmd.model.service import Service
from swarmd.model.settings import STICKY, home_service
from swarmd.model.spec import ModeKind, ServiceSpec
from swarmd.model.storage.host_folders import list_folder_mounts
from swarmd.model.storage.volumes import SHARED_HOME, is_per_slot
from swarmd.model.storage.writers import normalise_source
from swarmd.model.storage.written import is_anonymous, keeps_anonymous_volume
from swarmd.model.task import Task
from swarmd.store.homes import is_bound
from swarmd.store.view import View
from swarmd.store.volume_records import is_remote, list_kept_mounts


def get_limit(spec: ServiceSpec) -> int:
    """Return the most replicas that a node may have, or 0 if there is no limit."""
    placement = spec.task_template.placement
    return placement.max_replicas if placement and spec.mode.kind is ModeKind.REPLICATED else 0


def find_pending_limit(view: View, service: Service) -> int:
    """Return the limit that an update has yet to apply to the running tasks, or 0.

    Nothing moves outside an update.  So an upgrade leaves the tasks that version 0.6 has left, and a
    move that has failed is not tried for ever.
    """
    status = service.update_status
    is_open = status is not None and (status.state.is_under_way or status.state.is_paused)
    current = view.current(service)
    return get_limit(current.spec) if is_open or current.is_untried else 0


def group_crowded(tasks: Iterable[Task], limit: int) -> dict[NodeID, list[Task]]:
    """Return the active tasks of each node that has more than `limit` of them."""
    by_node: dict[NodeID, list[Task]] = {}
    for task in tasks:
        if task.is_active and task.node_id:
            by_node.setdefault(task.node_id, []).append(task)
    return {node_id: crowd for node_id, crowd in by_node.items() if len(crowd) > limit}


def find_surplus(view: View, service: Service, tasks: Iterable[Task], limit: int) -> set[TaskID]:
    """Return those of the tasks that are replaced for the limit.  They have no data on their nodes."""

    def rank(task: Task) -> tuple[bool, bool, int, TaskID]:
        is_placed_by_limit = get_limit(view.spec_of(task)) == limit
        return not has_local_data(view, service, task), not is_placed_by_limit, task.slot, task.id

    return {
        task.id
        for crowd in group_crowded(tasks, limit).values()
        for task in sorted(crowd, key=rank)[limit:]
        if not has_local_data(view, service, task)
    }


def has_local_data(view: View, service: Service, task: Task) -> bool:
    """Return whether a successor on another node might lack data that this task has."""
    if is_bound(view, service, task.slot):
        return True
    if view.spec(service).labels.get(STICKY) == "no":
        return False
    spec = view.spec_of(task)
    node = view.node(task.node_id)
    sources = {mount.source for mount in list_kept_mounts(spec)}
    sources.update(mount.source for mount in spec.mounts if _is_written(view, mount.source))
    if task.image_volumes or any(not is_remote(view, source, node) for source in sources):
        return True
    if node and node.feature_level < LEVEL_0_7:  # it does not report what its tasks write
        container = task.status.container
        return bool(list_folder_mounts(spec) or (container and container.has_volumes is not False))
    has_folder = any(not is_anonymous(spec, mount.target) for mount in task.status.written)
    return has_folder or _has_anonymous_data(view, task)


def _is_written(view: View, source: str) -> bool:
    """Return whether some replica with a home, of any service, has data in this volume or folder."""
    return bool(view.volumes_named(source) or view.folder_writers(normalise_source(source)))


def _has_anonymous_data(view: View, task: Task) -> bool:
    spec = view.spec_of(task)
    return any(keeps_anonymous_volume(spec, mount.target) for mount in task.status.written)


def has_own_home(view: View, service: Service, slot: int) -> bool:
    """Return whether the slot is bound to a home, and that home is not a shared one."""
    return is_bound(view, service, slot) and not view.bound_spec(service).labels.get(SHARED_HOME)


def list_homed_slots(view: View, service: Service, node: Node) -> list[int]:
    """Return the wanted slots that have a home of their own on this node, in order."""
    labels = (label for label in node.homes if home_service(label) == service.name)
    numbers = (label.rpartition(".")[2] for label in labels)
    slots = sorted(int(number) for number in numbers if number.isdecimal())
    replicas = view.scaled_spec(service).replicas
    return [slot for slot in slots if slot <= replicas and has_own_home(view, service, slot)]


def can_move_alone(view: View, service: Service, slot: int) -> bool:
    """Return whether a move takes all of the slot's data along, and none of another slot's."""
    spec = view.bound_spec(service)
    sources = [mount.source for mount in list_kept_mounts(spec)]
    sources += [mount.path for mount in list_folder_mounts(spec)]
    if not (has_own_home(view, service, slot) and all(map(is_per_slot, sources))):
        return False
    tasks = view.tasks_of(service.id).values()
    return not any(
        task.slot == slot and task.is_wanted and _has_anonymous_data(view, task) for task in tasks
    )


def is_crowded_out(view: View, service: Service, slot: int, home: Node) -> bool:
    """Return whether the slot is to leave its home with its data, for the limit.

    A paused node keeps its slots, and so does a paused update.
    """
    limit = find_pending_limit(view, service)
    if not limit or home.spec.availability is not Availability.ACTIVE:
        return False
    status = service.update_status
    if status and (status.state.is_paused or status.awaits):
        return False
    is_surplus = slot in list_homed_slots(view, service, home)[limit:]
    return is_surplus and can_move_alone(view, service, slot)
