"""Finds the host folders that an operation on a slot copies.  Pure.

A *slot* is one replica of a service, and a *host folder* is a directory of the node that it mounts
and writes to.  The paths come from specs alone, so an operation reaches no path on any node that
the slot's tasks could not write to there.
"""

from collections.abc import Iterator

from swarmd.errors import PreconditionError
from swarmd.model.features import LEVEL_0_7
from swarmd.model.node import Node
from swarmd.model.service import Service
from swarmd.model.settings import BACKUP_COMMAND, is_sticky
from swarmd.model.spec import ServiceSpec
from swarmd.model.storage.coverage import list_dumped_mounts
from swarmd.model.storage.databases import find_database_volumes
from swarmd.model.storage.host_folders import (
    FolderMount,
    belongs_to_host,
    list_folder_mounts,
    normalise,
    select_outermost,
)
from swarmd.model.storage.operation import Action, Operation
from swarmd.model.storage.writers import find_shared_source
from swarmd.store.entry import level_of
from swarmd.store.view import View
from swarmd.volumes.lookups import name_of, sharers
from swarmd.volumes.slots import bound_slots, expanded, list_specs, slots_at_home


def _list_mounts(
    view: View, service: Service, slot: int
) -> Iterator[tuple[Service, ServiceSpec, FolderMount]]:
    distinct_specs = {id(spec): (member, spec) for member, spec in list_specs(view, service, slot)}
    for member, spec in distinct_specs.values():
        for mount in list_folder_mounts(spec):
            if _holds_data(view, member, mount):
                yield member, spec, mount


def _holds_data(view: View, service: Service, mount: FolderMount) -> bool:
    """Return whether the folder counts as data.  Without a label, a task must have written to it."""
    is_volume = mount.source != mount.path
    if is_volume or is_sticky(view.spec(service).labels):
        return True
    binding = view.binding_of(service)
    return binding is not None and mount.source in binding.folders


def _expand(
    view: View, service: Service, slot: int, node: Node
) -> Iterator[tuple[str, Service, FolderMount]]:
    """Yield the path on this node of each mount of the slot, and of the slots that share its home."""
    for member, spec, mount in _list_mounts(view, service, slot):
        for other, number in slots_at_home(view, service, slot):
            if other.id == member.id and (path := expanded(mount.path, spec, member, number, node)):
                yield normalise(path), member, mount


def list_folders(view: View, service: Service, slot: int, node: Node) -> tuple[str, ...]:
    """Return the slot's host folders on this node, without those that lie in another."""
    return select_outermost(path for path, _, _ in _expand(view, service, slot, node))


def list_saved_folders(view: View, service: Service, slot: int, node: Node) -> tuple[str, ...]:
    """Return the host folders whose files a backup on this node has."""
    if min(level_of(view.cluster), node.feature_level) < LEVEL_0_7:
        return ()
    spec = view.bound_spec(service)
    is_dumped = bool(spec.labels.get(BACKUP_COMMAND))
    dumped = {mount.target for mount in list_dumped_mounts(spec)} if is_dumped else set()
    return select_outermost(
        path
        for path, member, mount in _expand(view, service, slot, node)
        if not (belongs_to_host(path) or (member.id == service.id and mount.target in dumped))
    )


def list_folders_of_others(view: View, operation: Operation, node: Node) -> tuple[str, ...]:
    """Return the operation's folders that have files in common with another slot's on the node."""
    if not operation.folders:
        return ()
    used = [
        path
        for service, slot, _ in bound_slots(view, [node])
        if (service.name, slot) != (operation.service, operation.slot)
        for path in list_folders(view, service, slot, node)
    ]
    return tuple(path for path in operation.folders if find_shared_source([path], used))


def list_database_folders(spec: ServiceSpec) -> list[str]:
    """Return the host folders in which the spec's known database has its files."""
    sources = find_database_volumes(spec)
    return [mount.path for mount in list_folder_mounts(spec) if mount.source in sources]


def has_database_in_folder(view: View, service: Service, slot: int) -> bool:
    """Return whether a known database of this home has its files in a host folder."""
    return any(
        list_database_folders(view.bound_spec(member)) for member in sharers(view, service, slot)
    )


def folders_for(view: View, operation: Operation, service: Service) -> tuple[str, ...]:
    """Return the folders of an operation whose nodes are chosen.  Raises PreconditionError."""
    node = view.nodes()[operation.node_id]
    if operation.action is Action.MOVE:
        is_copied = not operation.is_in_place and level_of(view.cluster) >= LEVEL_0_7
        return _list_moved_folders(view, operation, service, node) if is_copied else ()
    if operation.starts_empty:
        return list_saved_folders(view, service, operation.slot, node)
    uses_backup = operation.action in (Action.BACKUP, Action.RESTORE, Action.TRIAL)
    if not uses_backup or operation.reads_mirror or operation.stays_on_node or operation.is_undo:
        return ()
    return list_saved_folders(view, service, operation.slot, node)


def _list_moved_folders(
    view: View, move: Operation, service: Service, target: Node
) -> tuple[str, ...]:
    source = view.nodes()[move.source]
    folders = list_folders(view, service, move.slot, source)
    if folders != list_folders(view, service, move.slot, target):
        raise PreconditionError(
            f"the folders of {move.subject} have other paths on another node: remove .Node from "
            "their sources"
        )
    for path in folders:
        if belongs_to_host(path):
            raise PreconditionError(
                f"{move.subject} writes to {path}, which is part of its host and cannot move: mount "
                "it read-only, or mount only the folder with the data"
            )
        for node in (source, target):
            if node.feature_level < LEVEL_0_7:
                raise PreconditionError(
                    f"{name_of(node)} runs an older swarmd, which cannot move {path}: upgrade it"
                )
    return folders
