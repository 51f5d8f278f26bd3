"""Binds services to their data without a label, and keeps those bindings up to date.

`binding_choice` decides.  This pass stores the result, with what the nodes have reported as written.
It gives a service its first home where its data is, so a binding stops no task that runs there.
From then on the service counts as sticky, and `homes` and `kept_volumes` take over.
"""

import posixpath
from collections.abc import Iterator
from operator import attrgetter

from msgspec.structs import replace

from swarmd.dispatcher.control.binding_choice import Choice, choose_binding, has_started
from swarmd.dispatcher.control.homes import move_home, replace_task
from swarmd.dispatcher.scheduler.constraints import matches
from swarmd.dispatcher.scheduler.holders import list_sources
from swarmd.dispatcher.scheduler.local_volumes import count_replicas
from swarmd.dispatcher.scheduler.stateful import homes
from swarmd.model.deployment.project import is_compose
from swarmd.model.features import LEVEL_0_7
from swarmd.model.ids import ServiceID
from swarmd.model.names import NAMESPACE_LABEL, image_basename
from swarmd.model.reason import Cause, Reason
from swarmd.model.service import Service
from swarmd.model.settings import home_label, is_sticky
from swarmd.model.spec import ServiceSpec
from swarmd.model.storage import volume_record
from swarmd.model.storage.binding import Binding, Scope
from swarmd.model.storage.volumes import SHARED_HOME, UNNAMED, is_per_slot
from swarmd.model.storage.writers import normalise_source
from swarmd.model.storage.written import (
    find_mount,
    is_anonymous,
    keeps_anonymous_volume,
    may_be_bound,
)
from swarmd.model.task import Task, TaskState, WrittenMount
from swarmd.ports import Timestamp
from swarmd.store.entry import Change, Delete, Kind, PutBinding, PutNode, PutTask, level_of
from swarmd.store.homes import homes_of
from swarmd.store.node_data import remove_homes
from swarmd.store.view import View
from swarmd.store.volume_records import find_record_on, store_record

#: The bindings of this many removed services are kept.
MAX_REMOVED = 1000
_MOUNTS = attrgetter("spec.mounts")
_WRITTEN = attrgetter("status.written")


def bind_data(view: View, service: Service, now: Timestamp) -> Iterator[Change]:
    """Update the service's binding.  The caller must apply each change before it asks for the next."""
    stored = view.bindings().get(service.name)
    tasks = view.tasks_of(service.id).values()
    was_mounted = any(map(_MOUNTS, view.specs_of(service.id).values()))
    if not (stored or was_mounted or any(map(_WRITTEN, tasks))):
        return
    if level_of(view.cluster) >= LEVEL_0_7:
        reason = Reason(Cause.HOME_BOUND, service.name)
        yield from (replace(change, reason=reason) for change in _bind(view, service, stored, now))


def _bind(view: View, service: Service, stored: Binding | None, now: Timestamp) -> Iterator[Change]:
    spec = view.spec(service)
    unbound = Binding(id=service.name, service_id=service.id)
    old = view.binding_of(service) or _inherit(view, service, stored, unbound)
    if may_be_bound(spec):
        new = _add_writes(view, service, old)
        choice = choose_binding(view, service, new)
    else:
        new = unbound
        choice = Choice()
    new = _add_folder_node(view, replace(new, scope=choice.scope, owner=choice.owner), choice)
    if new == (stored or unbound) and not choice.homes:
        return
    if new != unbound:
        yield PutBinding(record=new)
    elif stored:
        yield Delete(kind=Kind.BINDING, id=stored.id)
    yield from _settle_homes(view, service, old, choice, now)
    yield from _take_folders(view, service, new)
    for task in list(view.tasks_of(service.id).values()):
        if task.is_active and task.node_id and _is_misplaced(view, service, task, old):
            yield from replace_task(view, service, task, now)


def _inherit(view: View, service: Service, left: Binding | None, unbound: Binding) -> Binding:
    """Return the binding with which a service begins: it has the data of a removed namesake."""
    if left is None:
        return unbound
    existing = {
        image: kept
        for image, volumes in {**left.left_volumes, left.image: left.image_volumes}.items()
        if (kept := tuple(mount for mount in volumes if view.volumes_named(mount.volume)))
    }
    own = existing.pop(_name_image(view.spec(service)), ())
    return replace(
        unbound,
        folders=left.folders,
        folder_nodes=left.folder_nodes,
        image_volumes=own,
        left_volumes=existing,
    )


def _name_image(spec: ServiceSpec) -> str:
    return f"{spec.labels.get(NAMESPACE_LABEL, '')}/{image_basename(spec.image)}"


def _add_writes(view: View, service: Service, binding: Binding) -> Binding:
    """Return the binding with what the nodes have reported as written."""
    spec = view.spec(service)
    folders = set(binding.folders)
    kept = (*binding.image_volumes, *_list_named_by_up(view, service))
    volumes = {mount.target: mount for mount in kept}
    has_one_copy = count_replicas(view, service) <= 1 or binding.scope is Scope.SHARED
    for task in _list_last_runs(view, service):
        task_spec = view.spec_of(task)
        for written in task.status.written:
            mount = find_mount(task_spec, written.target)
            if mount and mount.source and (has_one_copy or is_per_slot(mount.source)):
                folders.add(normalise_source(mount.source))
            is_new = written.volume and not view.volumes_named(written.volume)
            if is_new and has_one_copy and keeps_anonymous_volume(task_spec, written.target):
                volumes.setdefault(posixpath.normpath(written.target), written)
    image = _name_image(spec) if volumes else ""
    return replace(
        binding,
        folders=tuple(sorted(folders)),
        stack=spec.labels.get(NAMESPACE_LABEL, "") if folders else "",
        image_volumes=tuple(volumes.values()),
        image=image,
    )


def _list_named_by_up(view: View, service: Service) -> Iterator[WrittenMount]:
    """Yield the image's volumes that `swarmd up` had named, and a stack file has dropped since."""
    spec = view.spec(service)
    prefix = f"{spec.labels.get(NAMESPACE_LABEL)}_{UNNAMED}"
    versions = (stored.spec for _, stored in sorted(view.specs_of(service.id).items()))
    for former in filter(is_compose, versions):
        sources = {posixpath.normpath(mount.target): mount.source for mount in former.mounts}
        for target, source in sources.items():
            if source.startswith(prefix) and is_anonymous(spec, target):
                others = tuple(other for other in sources if other != target)
                yield WrittenMount(target=target, volume=source, other_targets=others)


def _add_folder_node(view: View, binding: Binding, choice: Choice) -> Binding:
    """Return the binding with its home among the nodes that have its folders' files."""
    if not binding.folders or binding.scope not in (Scope.SHARED, Scope.FIRST):
        return binding
    label = home_label(binding.owner or binding.id, 1)
    nodes = choice.homes.values() or homes_of(view, label)
    node_ids = {*filter(view.node, binding.folder_nodes), *(node.id for node in nodes)}
    return replace(binding, folder_nodes=tuple(sorted(node_ids)))


def _list_last_runs(view: View, service: Service) -> list[Task]:
    """Return the task that has run last in each slot, unless its writes are not the service's data.

    They are not if it ran away from the home, or was one of several that a scale-down has removed.
    """
    tasks = sorted(view.tasks_of(service.id).values(), key=lambda task: (task.created_at, task.id))
    last = {task.slot: task for task in tasks if has_started(task)}
    wanted_slots = {task.slot for task in tasks if task.is_wanted}
    was_alone = len(last) == 1 and all(view.spec_of(task).replicas <= 1 for task in last.values())
    return [
        task
        for task in last.values()
        if task.status.written and (task.slot in wanted_slots or was_alone)
        if not (nodes := homes(view, task)) or view.node(task.node_id) in nodes
    ]


def _take_folders(view: View, service: Service, binding: Binding) -> Iterator[Change]:
    """Take over the folders that removed services have left at this service's home, as at a rename."""
    nodes = homes_of(view, home_label(binding.owner or service.name, 1))
    if binding.scope is Scope.NONE or not nodes:
        return
    for source in sorted(list_sources(view.spec(service))):
        for left in view.folder_writers(source):
            is_removed = view.service(left.service_id) is None
            if is_removed and homes_of(view, home_label(left.owner or left.id, 1)) == nodes:
                binding = replace(
                    binding,
                    folders=tuple(sorted({*binding.folders, source})),
                    stack=view.spec(service).labels.get(NAMESPACE_LABEL, ""),
                    folder_nodes=tuple(sorted({*binding.folder_nodes, *left.folder_nodes})),
                )
                yield PutBinding(record=binding)
                rest = tuple(folder for folder in left.folders if folder != source)
                yield from _store_left(replace(left, folders=rest))


def _settle_homes(
    view: View, service: Service, old: Binding, choice: Choice, now: Timestamp
) -> Iterator[Change]:
    """Give the service the homes of its choice, and take its own from it if that serves no more."""
    own = home_label(service.name, 1)
    named_owner = view.bound_spec(service).labels.get(SHARED_HOME, service.name)
    for slot, node in choice.homes.items():
        label = home_label(service.name, slot)
        if homes_of(view, label) != [node]:
            yield from move_home(view, label, node, now)
    if choice.owner not in ("", service.name):
        yield from _give_up_home(view, own, choice.owner, now)
    elif old.owner == service.name != named_owner and homes_of(view, home_label(named_owner, 1)):
        yield from _give_up_home(view, own, named_owner, now)
    elif choice.owner and old.scope is Scope.NONE and not choice.homes:
        yield from _drop_stale_home(view, service, own, now)
    label = home_label(choice.owner or service.name, 1)
    if choice.scope is not Scope.NONE or choice.homes:
        for node in homes_of(view, label):
            for source in sorted(list_sources(view.bound_spec(service))):
                record = find_record_on(view, source, node.id)
                if record and record.node_id == node.id and not record.is_full:
                    yield from store_record(view, volume_record.add_home(record, label, ""))


def _give_up_home(view: View, label: str, new_owner: str, now: Timestamp) -> Iterator[Change]:
    """End the home of a service that shares another from now on."""
    new_label = home_label(new_owner, 1)
    shared = homes_of(view, new_label)
    for node in homes_of(view, label):
        for record in view.volumes_of_home(label):
            if record.node_id != node.id:
                continue
            if node in shared:
                passed = volume_record.add_home(record, new_label, "")
                yield from store_record(view, volume_record.remove_home(passed, label))
            elif record.condition.awaits_stamp:  # no task has used the volume
                yield Delete(kind=Kind.VOLUME, id=record.id)
        yield PutNode(record=remove_homes(view, node, [label], now))


def _drop_stale_home(view: View, service: Service, label: str, now: Timestamp) -> Iterator[Change]:
    """Keep a new service from waiting for the home of a namesake, which has none of its data."""
    spec = view.bound_spec(service)
    names = {record.name for record in view.volumes_of_home(label)}
    has_folders = bool(view.bindings()[service.name].folders)
    if has_folders or names & {mount.source for mount in spec.mounts}:
        return
    for node in homes_of(view, label):
        if not (node.is_ready and matches(spec.constraints, node)):
            yield PutNode(record=remove_homes(view, node, [label], now))


def _is_misplaced(view: View, service: Service, task: Task, old: Binding) -> bool:
    """Whether a placed task has to go, now that its service's binding has changed."""
    new = view.binding_of(service)
    if new is None:
        return False
    if not new.binds(task.slot):
        # It was the one replica, and leaves the data to the slot that keeps it from now on.
        others = view.tasks_of(service.id).values()
        is_first_placed = any(
            other.slot == 1 and other.is_active and other.node_id for other in others
        )
        return old.scope is Scope.SHARED and not is_first_placed
    nodes = homes(view, task)
    is_away = bool(nodes) and view.node(task.node_id) not in nodes
    if has_started(task):
        is_labelled = is_sticky(view.spec(service).labels)
        return is_away and not is_labelled and new.owner not in ("", service.name, old.owner)
    return is_away or (
        task.state.rank < TaskState.STARTING.rank and task.image_volumes != new.image_volumes
    )


def hand_on_volumes(view: View, service: Service, now: Timestamp) -> Iterator[Change]:
    """Give each task that was just placed the anonymous volumes of its predecessors."""
    binding = view.binding_of(service)
    if binding is None or not binding.image_volumes:
        return
    for task in list(view.tasks_of(service.id).values()):
        if (
            task.state is TaskState.ASSIGNED
            and task.observed_at == now
            and binding.binds(task.slot)
        ):
            handed = replace(task, image_volumes=binding.image_volumes)
            yield PutTask(record=handed, reason=Reason(Cause.HOME_BOUND, service.name))


def release_binding(view: View, service_id: ServiceID, now: Timestamp) -> list[Change]:
    """Return the changes that end a removed service's binding."""
    last = next(iter(view.specs_of(service_id).values()), None)
    binding = view.bindings().get(last.spec.name) if last else None
    if binding is None or binding.service_id != service_id or binding.removed_at:
        return []
    changes = list(_store_left(replace(binding, removed_at=now)))
    if isinstance(changes[0], PutBinding):
        removed = [other for other in view.bindings().values() if other.removed_at]
        removed.sort(key=lambda other: (other.removed_at, other.id), reverse=True)
        changes += (Delete(kind=Kind.BINDING, id=other.id) for other in removed[MAX_REMOVED - 1 :])
    return [replace(change, reason=Reason(Cause.UNUSED)) for change in changes]


def _store_left(binding: Binding) -> Iterator[Change]:
    """Keep a removed service's binding only while it knows of data that no spec names."""
    if binding.folders or binding.image_volumes or binding.left_volumes:
        yield PutBinding(record=binding)
    else:
        yield Delete(kind=Kind.BINDING, id=binding.id)
