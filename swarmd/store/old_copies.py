"""Tells which of the volumes that a spec writes to are marked as old copies on a node.

An *old copy* is what stays on a node when a move or a restore has made another copy of the volume
the current one.  A task must not write to an old copy.  A *slot* is one replica of a service, and
its *home* is the node with its data.  Services that share one home are called *sharers*.
"""

from collections.abc import Iterator

from msgspec.structs import replace

from swarmd.model.ids import NodeID, ServiceID, TaskID, Version
from swarmd.model.node import Node
from swarmd.model.spec import ServiceSpec
from swarmd.model.storage.coverage import list_data_mounts
from swarmd.model.storage.volumes import SHARED_HOME
from swarmd.model.task import Task
from swarmd.store.marks import WITH_OLD_COPIES
from swarmd.store.view import View
from swarmd.wire.container import volume_name


def expand_source(
    source: str, spec: ServiceSpec, service_id: ServiceID, slot: int, node: Node
) -> str:
    """Expand the templates in a mount's source to the slot's volume name on that node."""
    if "{{" not in source:
        return source
    task = Task(
        id=TaskID(""), service_id=service_id, spec_version=Version(0), slot=slot, node_id=node.id
    )
    return volume_name(source, task, spec, node)


def list_home_members(view: View, spec: ServiceSpec) -> list[ServiceSpec]:
    """Return the spec, and those of the other services that share its home."""
    sharers = map(view.bound_spec, view.sharers(spec.labels.get(SHARED_HOME, "")))
    return [spec, *(other for other in sharers if other.name != spec.name)]


def list_old_volumes(view: View, spec: ServiceSpec, slot: int, node: Node) -> list[str]:
    """Return the volumes of the slot and its sharers that are marked as old on the node."""
    if not node.old_copies:
        return []
    names = {
        name
        for member in list_home_members(view, spec)
        for name in _expand_sources(view, member, slot, node)
    }
    return sorted(name for name in names if name in node.old_copies)


def list_old_mounts(view: View, task: Task, node: Node) -> list[str]:
    """Return the old copies that the task would write to on the node, going by its own spec."""
    if not node.old_copies:
        return []
    spec = view.bound_spec_of(task)
    placed = replace(task, node_id=node.id)
    names = {volume_name(source, placed, spec, node) for source in _list_sources(spec)}
    return sorted(name for name in names if name in node.old_copies)


def find_old_mounts(view: View, task: Task) -> dict[NodeID, list[str]]:
    """Return the result of `list_old_mounts` for each node that has any."""
    nodes = view.nodes_marked(WITH_OLD_COPIES)
    return {node.id: names for node in nodes if (names := list_old_mounts(view, task, node))}


def find_marked_copies(view: View, spec: ServiceSpec, slot: int) -> list[Node]:
    """Return the nodes that are marked as having an old copy of one of the slot's volumes."""
    nodes = view.nodes_marked(WITH_OLD_COPIES)
    return [node for node in nodes if list_old_volumes(view, spec, slot, node)]


def _list_sources(spec: ServiceSpec) -> list[str]:
    """Return the sources of the volumes that the spec writes to.

    Any driver counts, because the engine mounts an existing volume whatever the options say.
    """
    return [mount.source for mount in list_data_mounts(spec) if mount.type == "volume"]


def _expand_sources(view: View, spec: ServiceSpec, slot: int, node: Node) -> Iterator[str]:
    """Yield the volumes that the service writes to at the slot's home.

    A shared home has the volumes of all replicas.
    """
    service = view.service_named(spec.name)
    slots = {slot}
    service_id = service.id if service else ServiceID("")
    if spec.labels.get(SHARED_HOME):
        tasks = view.tasks_of(service_id).values()
        task_slots = (task.slot for task in tasks if task.is_wanted)
        slots = {1, *range(1, spec.replicas + 1), *task_slots}
    for source in _list_sources(spec):
        numbers = slots if ".Slot" in source else (slot,)
        for number in numbers:
            yield expand_source(source, spec, service_id, number, node)
