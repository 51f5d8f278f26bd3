"""Finds the volumes of a sticky slot, and the nodes that could take the slot.  Pure.

A *slot* is one replica of a service, such as `db.1`.  The slots of a *sticky* service stay on their
*homes*, the nodes with their volumes; a node label, the *home label*, marks each home.  Services
that mount the same volumes are *sharers* of one home, and one of them is its *owner*.  A *dump* is
the output of a backup command such as `pg_dump`.
"""

import re
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from itertools import product

import msgspec

from swarmd.dispatcher.control.data_moves import limits_placement
from swarmd.dispatcher.control.slots import new_task
from swarmd.dispatcher.control.spared import is_serving_unattended
from swarmd.dispatcher.scheduler.filters import Needs, candidate, first_no, own_counts, pipeline
from swarmd.dispatcher.scheduler.stateful import find_project_homes
from swarmd.errors import InvalidArgumentError, NotFoundError, PreconditionError
from swarmd.lib.advice import Advice, NextStep
from swarmd.model.names import NAMESPACE_LABEL
from swarmd.model.node import Node, NodeState, PoolState
from swarmd.model.scheduling.autoscale import scaled
from swarmd.model.service import Service
from swarmd.model.settings import (
    BACKUP_COMMAND,
    RESTORE_COMMAND,
    home_label,
    home_service,
    is_sticky,
    value,
)
from swarmd.model.spec import Mount, ServiceSpec
from swarmd.model.storage.coverage import (
    describe_unloadable_dump,
    describe_unsaved_mounts,
    list_dumped_mounts,
)
from swarmd.model.storage.dumped_parts import (
    DumpedParts,
    advise_on_unknown_parts,
    list_dumped_parts,
)
from swarmd.model.storage.folders import (
    SUBPATH_ENGINE,
    get_subpath,
    is_folder_volume,
    lacks_subpaths,
)
from swarmd.model.storage.homes import volumes_of
from swarmd.model.storage.operation import SlotVolume
from swarmd.model.storage.volumes import (
    DUMP_COVERS,
    REPLICA_SUFFIX,
    SHARED_HOME,
    VOLUME_NAME,
    Volume,
    home_slot,
)
from swarmd.model.task import Task, TaskState, TaskStatus
from swarmd.store.find import find_node
from swarmd.store.node_data import assume_homes
from swarmd.store.old_copies import expand_source
from swarmd.store.tables import Tables
from swarmd.store.view import View
from swarmd.volumes.lookups import absence, homes_of, sharers
from swarmd.volumes.stamps.switches import forecast_switch

_SLOT = re.compile(r"(.+)\.([1-9][0-9]{0,8})")


def split_slot(reference: str) -> tuple[str, int]:
    """Split `db.1` into service name and slot; the slot is 0 if there is none."""
    match = _SLOT.fullmatch(reference)
    return (match[1], int(match[2])) if match else (reference, 0)


def bound_slots(view: View, nodes: Sequence[Node] = ()) -> Iterator[tuple[Service, int, Node]]:
    """Yield each sticky slot that has a home, as its service, its number and that node.

    `nodes` limits the result to these homes.  By default, all nodes count.
    """
    for node in nodes or view.nodes().values():
        for label in node.homes:
            if service_and_slot := _find_labelled_slot(view, label):
                yield *service_and_slot, node


def select_bound_slots(
    view: View, labels: Iterable[str] | None
) -> Iterator[tuple[Service, int, Node]]:
    """Yield those of `bound_slots` that have one of these home labels, or all if `labels` is None."""
    if labels is None:
        yield from bound_slots(view)
        return
    for label in labels:
        if service_and_slot := _find_labelled_slot(view, label):
            service, slot = service_and_slot
            for node in homes_of(view, service.name, slot):
                yield service, slot, node


def _find_labelled_slot(view: View, label: str) -> tuple[Service, int] | None:
    slot_suffix = label[label.rindex(".") :]
    name, slot = split_slot(home_service(label) + slot_suffix)
    service = view.service_named(name) if slot else None
    labels = view.bound_spec(service).labels if service and service.name == name else {}
    if service and is_sticky(labels) and home_slot(labels, name, slot) == (name, slot):
        return service, slot
    return None


def find_slot(view: View, reference: str) -> tuple[Service, int]:
    """Find a slot by its name, its service's name if it is the only slot, or a volume's name.

    Raises SwarmError.
    """
    name, slot = split_slot(reference)
    service = view.service_named(name)
    if service and not is_sticky(view.bound_spec(service).labels):
        cause = f"service {service.name} is not sticky, so its data has no home"
        raise PreconditionError(cause).with_steps(
            NextStep("give it one", ("swarmd", "service", "update", "--sticky", service.name))
        )
    if service and (owner := view.bound_spec(service).labels.get(SHARED_HOME)):
        return _find_home_owner(view, service, owner), 1
    if service and slot:
        return service, slot
    matches = {
        f"{holder.name}.{number}": (holder, number)
        for holder, number, node in bound_slots(view)
        for sharer in sharers(view, holder, number)
        if holder is service
        or reference in _volume_names(view.bound_spec(sharer), sharer, number, node)
    }
    if len(matches) > 1:
        raise InvalidArgumentError(
            f"{reference} fits {len(matches)} slots ({', '.join(sorted(matches)[:5])}): name one of them"
        )
    if not (matches or service):
        hint = "name a slot of a sticky service, such as db.1. If it was removed, deploy it first"
        raise NotFoundError("slot", reference, hint=hint)
    if service and not matches:
        return service, 1
    _, only_match = matches.popitem()
    return only_match


def _find_home_owner(view: View, service: Service, name: str) -> Service:
    owner = view.service_named(name)
    if owner is None or view.bound_spec(owner).labels.get(SHARED_HOME) != name:
        raise PreconditionError(
            f"{service.name} shares the home of {name}, which is gone or lacks the label "
            f"{SHARED_HOME}={name}: deploy it again"
        )
    return owner


def follows_schedule(view: View, service: Service, slot: int) -> bool:
    """Return whether the slot gets its scheduled backups.

    Files are saved until all services of the home are scaled away, also while they are stopped.
    A dump needs the service's own task.
    """
    if view.spec(service).labels.get(BACKUP_COMMAND):
        return slot <= view.scaled_spec(service).replicas
    if slot <= scaled(service, view.bound_spec(service)).replicas:
        return True
    return any(
        scaled(other, view.bound_spec(other)).replicas for other in sharers(view, service, slot)[1:]
    )


def slots_at_home(view: View, service: Service, slot: int) -> list[tuple[Service, int]]:
    """Return the slot, followed by the other slots that share its home."""
    slots = [(service, slot)]
    if view.bound_spec(service).labels.get(SHARED_HOME):
        for member in sharers(view, service, slot):
            numbers = {task.slot for task in view.tasks_of(member.id).values()} | {1}
            slots += [
                (member, number)
                for number in sorted(numbers)
                if (member.id, number) != (service.id, slot)
            ]
    return slots


def list_replicas(view: View, service: Service, slot: int) -> list[int]:
    """Return the service's slots that have volumes at the home of `slot`.

    A replica that has never had a container, while others run, has no volumes yet.
    """
    spec = scaled(service, view.bound_spec(service))
    has_replica_volumes = any(volume.name.endswith(REPLICA_SUFFIX) for volume in volumes_of(spec))
    if not (has_replica_volumes and spec.labels.get(SHARED_HOME)):
        return [slot]
    tasks = view.tasks_of(service.id).values()
    slots = {task.slot for task in tasks if task.is_wanted} or set(range(1, spec.replicas + 1))
    if any(task.is_wanted and task.is_running for task in tasks):
        slots &= {task.slot for task in tasks if task.status.container}
    return sorted(slots) or [slot]


def tasks_in(view: View, service: Service, slot: int) -> list[Task]:
    """Return the slot's tasks, including those that have ended."""
    return [task for task in view.tasks_of(service.id).values() if task.slot == slot]


def is_home_serving(view: View, service: Service, slot: int) -> bool:
    """Return whether a task at the slot's home still gets traffic, although its node is down."""
    return any(
        is_serving_unattended(view, task)
        for member, number in slots_at_home(view, service, slot)
        for task in tasks_in(view, member, number)
    )


def volume_mounts(spec: ServiceSpec) -> Iterator[tuple[Mount, Volume]]:
    """Return the spec's mounts of volumes, each with what is known of its volume."""
    mounts = (mount for mount in spec.mounts if mount.type == "volume")
    return zip(mounts, volumes_of(spec), strict=True)


def expanded(source: str, spec: ServiceSpec, service: Service, slot: int, node: Node) -> str:
    """Expand the templates in a mount's source to the slot's volume name on that node."""
    return expand_source(source, spec, service.id, slot, node)


def _volume_names(spec: ServiceSpec, service: Service, slot: int, node: Node) -> list[str]:
    local = (
        volume
        for volume in volumes_of(spec)
        if volume.name and volume.is_local and not volume.device
    )
    return [expanded(volume.name, spec, service, slot, node) for volume in local]


def list_covering_slots(
    view: View, service: Service, slot: int, node: Node
) -> list[tuple[Service, int]]:
    """Return the stack's other slots on the node that have every volume which this slot writes to.

    For example, after a rename the service with the old name may remain in the stack.  The slot of
    the service with the new name then has all of its volumes.
    """

    def list_names(holder: Service, number: int) -> set[str]:
        try:
            volumes = slot_volumes(view, holder, number, node, writable_only=True, skip_binds=True)
        except PreconditionError:  # nothing can copy such a slot
            return set()
        return {volume.name for volume in volumes}

    names = list_names(service, slot)
    stack = view.spec(service).labels.get(NAMESPACE_LABEL)
    return [
        (other, number)
        for other, number, _ in bound_slots(view, [node])
        if (other.id, number) != (service.id, slot)
        if view.spec(other).labels.get(NAMESPACE_LABEL) == stack
        if names and names <= list_names(other, number)
    ]


def find_successor(view: View, service: Service, slot: int, node: Node) -> Service | None:
    """Return the working service that has the volumes of this slot, if that is stopped or scaled away."""

    def is_idle(holder: Service, number: int) -> bool:
        members = sharers(view, holder, number)
        return all(member.is_stopped or not view.spec(member).replicas for member in members)

    if not is_idle(service, slot):
        return None
    covering = list_covering_slots(view, service, slot, node)
    return next((other for other, number in covering if not is_idle(other, number)), None)


def slot_volumes(
    view: View,
    service: Service,
    slot: int,
    node: Node,
    *,
    writable_only: bool,
    skip_binds: bool = False,
) -> tuple[SlotVolume, ...]:
    """Return the slot's named volumes on the engine's own disk.  Raises PreconditionError.

    The volumes of a task with another version of the spec count too, because an update may be
    rolled back.  So do those of the slot's sharers.  A writable volume that binds a directory of
    the host is an error, unless `skip_binds` is set: `slot_folders` finds those.
    """
    volumes: dict[str, SlotVolume] = {}
    replicas = {
        other.id: list_replicas(view, other, slot) for other in sharers(view, service, slot)
    }
    # Many tasks have the same spec object, which is looked at only once.
    distinct_specs = {id(spec): (member, spec) for member, spec in list_specs(view, service, slot)}
    for member, spec in distinct_specs.values():
        for (mount, volume), number in product(volume_mounts(spec), replicas[member.id]):
            is_persistent = volume._replace(is_writable=True).keeps_data
            # A folder's volume is written by its node, even if it is mounted read-only.
            is_written = volume.is_writable or is_folder_volume(volume.name)
            if not (is_persistent and volume.is_local and (is_written or not writable_only)):
                continue
            name = expanded(volume.name, spec, member, number, node)
            if volume.device and (skip_binds or not volume.is_writable):
                continue  # like a bind mount
            if volume.device or not VOLUME_NAME.fullmatch(name):
                raise PreconditionError(
                    f"volume {name or volume.name} is a directory of its host, which swarmd "
                    "leaves alone: use a volume without driver options"
                )
            labels = mount.volume_options.labels if mount.volume_options else {}
            plain_labels = {key: text for key, text in labels.items() if "{{" not in text}
            volumes[name] = SlotVolume(name=name, labels=plain_labels)
    return tuple(volumes[name] for name in sorted(volumes))


def list_dumped_volumes(
    view: View, service: Service, slot: int, node: Node
) -> tuple[str, ...] | None:
    """Return the slot's volumes that its dump covers as a whole, or None if the service does not say."""
    spec = view.bound_spec(service)
    if not spec.labels.get(DUMP_COVERS):
        return None
    divided = {parts.volume for parts in list_divided_volumes(view, service, slot, node)}
    mounts = (mount for mount in list_dumped_mounts(spec) if mount.type == "volume")
    names = (expanded(mount.source, spec, service, slot, node) for mount in mounts)
    return tuple(name for name in names if name not in divided)


def list_divided_volumes(
    view: View, service: Service, slot: int, node: Node
) -> tuple[DumpedParts, ...]:
    """Return what the slot's dump covers in each of its volumes that is mounted by subpaths."""
    spec = view.bound_spec(service)
    return tuple(
        msgspec.structs.replace(parts, volume=expanded(parts.volume, spec, service, slot, node))
        for parts in list_dumped_parts(spec, map(view.bound_spec, sharers(view, service, slot)))
    )


def advise_on_dump(view: View, service: Service) -> Advice | None:
    """Say why the service's dumps cannot be restored until it names what they cover."""
    return advise_on_unknown_parts(
        view.bound_spec(service), map(view.bound_spec, sharers(view, service, 1))
    )


def describe_dump_refusal(view: View, service: Service) -> Advice | None:
    """Say why a restore of the service's dumps would be refused."""
    spec = view.bound_spec(service)
    if not value(spec.labels, RESTORE_COMMAND):
        args = ("swarmd", "service", "update", "--restore-command", "COMMAND", service.name)
        step = NextStep("name a COMMAND that loads it from standard input", args)
        return Advice("the backup is a dump, and nothing says how to load it", [step])
    if reason := describe_unloadable_dump(spec):
        return Advice(reason)
    return advise_on_dump(view, service)


def describe_unsaved_data(view: View, service: Service) -> Iterator[str]:
    """Yield a warning for each mount of the service, or of its sharers, that backups leave out."""
    specs = [view.bound_spec(member) for member in sharers(view, service, 1)]
    for spec in specs:
        yield from describe_unsaved_mounts(spec, is_owner=spec.name == service.name)
    for name in list_read_only_volumes(view, service):
        yield f"backups leave out volume {name}: it is only mounted read-only"
    if view.spec(service).labels.get(BACKUP_COMMAND) and (advice := advise_on_dump(view, service)):
        yield str(advice)


def list_read_only_volumes(view: View, service: Service) -> list[str]:
    """Return the named local volumes to which neither the service nor its sharers write."""
    specs = map(view.bound_spec, sharers(view, service, 1))
    local = [volume for spec in specs for volume in volumes_of(spec) if volume.is_local]
    named = {volume.name for volume in local if volume.name and not volume.device}
    named = {name for name in named if not is_folder_volume(name)}
    return sorted(named - {volume.name for volume in local if volume.is_writable})


def list_specs(view: View, service: Service, slot: int) -> Iterator[tuple[Service, ServiceSpec]]:
    """Yield each service of the slot's home with its spec, and with those of its wanted tasks."""
    for member, number in slots_at_home(view, service, slot):
        wanted = (task for task in tasks_in(view, member, number) if task.is_wanted)
        yield from (
            (member, spec) for spec in (*map(view.bound_spec_of, wanted), view.bound_spec(member))
        )


def refusal(view: View, service: Service, slot: int, node: Node) -> str:
    """Return why the slot could not start on the node if that were its home, or "" if it could."""
    return _make_placement_check(view, service, slot, node)(node)


def best_node(view: View, service: Service, slot: int, home: Node | None) -> Node | None:
    """Return the first of `list_new_homes`, or None if there is none."""
    return next(list_new_homes(view, service, slot, home), None)


def has_new_home(view: View, service: Service, slot: int, home: Node) -> bool:
    """Return whether `list_new_homes` has any node.

    This skips the ranking, which is far slower.
    """
    find_refusal = _make_placement_check(view, service, slot, None)
    return any(not find_refusal(node) for node in _list_other_nodes(view, home))


def _list_other_nodes(view: View, home: Node | None) -> Iterator[Node]:
    return (node for node in view.nodes().values() if node is not home and not absence(node))


def list_new_homes(view: View, service: Service, slot: int, home: Node | None) -> Iterator[Node]:
    """Iterate over the nodes that could take the slot, best first.

    The node with the mirror's copy comes first, then a lost host's successor, and then the nodes
    with the fewest slots.  A move prefers a node with other data of the project, so that a drain
    keeps that data together.
    """
    mirror = view.mirrors().get(home_label(service.name, slot))
    mirror_targets = [other.target for other in view.mirrors().values()]
    find_refusal = _make_placement_check(view, service, slot, None)
    operation_targets = [operation.node_id for operation in view.open_operations().values()]
    lost_name = home.hostname if home and home.status.state is NodeState.DOWN else None
    project_home_ids = find_project_homes(view, service) if lost_name is None and home else set()

    def rank(node: Node) -> tuple[bool, bool, bool, int, int, str]:
        slots = len(node.homes) + operation_targets.count(node.id)
        is_preferred = node.hostname == lost_name or node.id in project_home_ids
        has_copy = bool(mirror and mirror.copy and mirror.copy.node_id == node.id)
        lacks_pool = mirror is not None and node.pool is not PoolState.READY
        load = slots + mirror_targets.count(node.id)
        return not has_copy, lacks_pool, not is_preferred, load, view.usage(node.id).active, node.id

    others = _list_other_nodes(view, home)
    return (node for node in sorted(others, key=rank) if not find_refusal(node))


def assume_moved(view: View, targets: Mapping[str, str]) -> View:
    """Return a copy of the view in which each slot has moved to its target.  Raises SwarmError."""
    if not targets:
        return view
    fork = Tables.of(view)
    running = TaskStatus(state=TaskState.RUNNING)
    for reference, target in targets.items():
        service, slot = find_slot(view, reference)
        node = find_node(fork, target)
        for record in forecast_switch(fork, home_label(service.name, slot), node.id):
            fork.put_volume(record)
        _set_home(fork, service, slot, node)
        for member, number in slots_at_home(view, service, slot):
            for task in (task for task in tasks_in(view, member, number) if task.is_active):
                fork.delete_task(task.id)
                moved = msgspec.structs.replace(task, node_id=node.id, status=running, copies=())
                fork.put_task(moved)
    return fork.view()


def _set_home(fork: Tables, service: Service, slot: int, home: Node | None) -> None:
    label = home_label(service.name, slot)
    for node in (*homes_of(fork, service.name, slot), *filter(None, [home])):
        others = {key: text for key, text in node.homes.items() if key != label}
        fork.put_node(assume_homes(node, others | ({label: "yes"} if node is home else {})))


def _make_placement_check(
    view: View, service: Service, slot: int, home: Node | None
) -> Callable[[Node], str]:
    """Return a function that says why a node could not run the slot.

    The function runs the scheduler's filters on a copy of the state.  In that copy, the slot has
    stopped, and `home` is its home.
    """
    fork = Tables.of(view)
    slots = slots_at_home(view, service, slot)
    for task in (task for member, number in slots for task in tasks_in(view, member, number)):
        if not task.is_terminal:
            ended = task.observed(TaskStatus(state=TaskState.SHUTDOWN), view.time)
            fork.put_task(ended.asked_to(TaskState.REMOVE))
    _set_home(fork, service, slot, home)
    pipelines = [
        (
            pipeline(fork, new_task(fork, member, view.time, slot=slot), brings_data=True),
            member,
            own_counts(fork, member.id),
        )
        for member in list_placed_members(view, service, slot)
    ]

    members = [view.bound_spec(member) for _, member, _ in pipelines]

    def find_refusal(node: Node) -> str:
        for filters, member, counts in pipelines:
            needs = Needs.of(view.bound_spec(member))
            option = candidate(fork, fork.nodes()[node.id], needs, own=counts.get(node.id, 0))
            if (failed_index := first_no(filters, option)) is not None:
                text = filters[failed_index].tell(option).text
                return text if member is service else f"{text} ({member.name})"
        return (
            _describe_old_engine(node, members)
            or _describe_left_data(view, slots, node)
            or _find_name_conflict(view, service, slot, node)
        )

    return find_refusal


def _describe_left_data(view: View, slots: Iterable[tuple[Service, int]], node: Node) -> str:
    """Name the slot whose earlier data a copy to this node would replace, or return ""."""
    for service, number in slots:
        record = view.slot_volumes().get(home_label(service.name, number))
        if record and any(copy.node_id == node.id for copy in record.left):
            return f"has the data that {record.subject} has left behind: see `swarmd status`"
    return ""


def _describe_old_engine(node: Node, specs: Iterable[ServiceSpec]) -> str:
    """Why the node's engine could not start these specs; empty if it could."""
    if node.description and lacks_subpaths(node.description.engine.engine_version):
        for spec in specs:
            if any(map(get_subpath, spec.mounts)):
                return f"has an engine before {SUBPATH_ENGINE}, and {spec.name} mounts a subpath"
    return ""


def list_placed_members(view: View, service: Service, slot: int) -> list[Service]:
    """Return the services whose placement rules a new home of the slot must satisfy."""
    return [
        member
        for member in sharers(view, service, slot)
        if member is service or limits_placement(view.bound_spec(member))
    ]


def _find_name_conflict(view: View, service: Service, slot: int, node: Node) -> str:
    """Describe another slot's use of the same volume name on a new home, or return ""."""
    if home_label(service.name, slot) in node.homes:
        return ""
    members = sharers(view, service, slot)
    names = {
        name
        for member in members
        for name in _volume_names(view.bound_spec(member), member, slot, node)
    }
    tasks = (task for task in view.tasks_on(node.id).values() if task.is_wanted)
    others = [(view.service(task.service_id), task.slot) for task in tasks]
    bound = bound_slots(view, [node])
    others += [
        (member, number) for owner, number, _ in bound for member in sharers(view, owner, number)
    ]
    for other, number in others:
        if other is None or not _may_mount_any(spec := view.bound_spec(other), names):
            continue
        if home_slot(spec.labels, other.name, number) != (service.name, slot):
            common_names = names.intersection(_volume_names(spec, other, number, node))
            if common_names:
                other_slot = f"{other.name}.{number}" if number else other.name
                return f"has a volume {min(common_names)} that {other_slot} uses"
    return ""


def _may_mount_any(spec: ServiceSpec, names: set[str]) -> bool:
    """Return whether the spec could mount one of these volumes.

    This rules out most of a node's services at far less cost than `_volume_names`.
    """
    return any(mount.source in names or "{{" in mount.source for mount in spec.mounts)
