"""Checks what a client asks for, and makes the record of the operation.  Pure."""

from collections.abc import Iterator
from typing import Annotated

import msgspec

from swarmd.dispatcher.scheduler.constraints import matches
from swarmd.dispatcher.scheduler.data_steps import advise_choosing, advise_reaching, advise_readying
from swarmd.dispatcher.scheduler.lost_data import explain_loss
from swarmd.dispatcher.scheduler.misplaced_data import advise_on_doubt
from swarmd.errors import ConflictError, InvalidArgumentError, PreconditionError
from swarmd.lib.advice import NextStep
from swarmd.model.features import (
    LEVEL_0_7,
)
from swarmd.model.ids import NO_NODE
from swarmd.model.names import NAMESPACE_LABEL
from swarmd.model.node import Node, NodeState, PoolState
from swarmd.model.service import Service
from swarmd.model.settings import (
    BACKUP_COMMAND,
    BACKUP_MODE,
    RESTORE_COMMAND,
    home_label,
    mirror_interval,
    value,
)
from swarmd.model.storage.host_folders import list_folder_mounts
from swarmd.model.storage.operation import (
    CHECK_PARTS,
    KEPT_SUFFIX,
    REPLACING_ACTIONS,
    Action,
    Backup,
    Mode,
    Operation,
    Phase,
    SlotVolume,
    operation_id,
)
from swarmd.model.storage.protection import is_protected
from swarmd.model.storage.volumes import SHARED_HOME
from swarmd.ports import Timestamp
from swarmd.store.entry import level_of
from swarmd.store.find import find_node
from swarmd.store.homes import is_down_since_restore
from swarmd.store.losses import describe_unreachable_mirror, find_mirror_copy, find_mirror_node
from swarmd.store.shared_volumes import list_outsiders
from swarmd.store.view import View
from swarmd.volumes import archive_requests, scratch, trial
from swarmd.volumes._drain_attempts import choose_target, is_drain_move
from swarmd.volumes._leases import find_confirmed_fence
from swarmd.volumes.lookups import absence, homes_of, is_in_pool, is_lost, name_of, sharers
from swarmd.volumes.pins import advise_on_pin
from swarmd.volumes.repository import NO_REPOSITORY, SNAPSHOT_ID, last_good, location_of
from swarmd.volumes.slot_folders import folders_for, has_database_in_folder
from swarmd.volumes.slots import (
    best_node,
    describe_dump_refusal,
    find_slot,
    is_home_serving,
    refusal,
    slot_volumes,
    tasks_in,
)
from swarmd.volumes.stamps.switches import check_current


class Request(
    msgspec.Struct, frozen=True, kw_only=True, rename="pascal", forbid_unknown_fields=True
):
    """The body of `POST /swarmd/operations` (docs/reference/api.md)."""

    action: Action
    slot: str
    node: str = ""
    backup: str = ""
    mode: Mode | None = None
    allow_empty: bool = False
    if_lost: bool = False
    volume: str = ""
    replace: bool = False
    size_bytes: Annotated[int, msgspec.Meta(ge=0, le=1 << 62)] = 0
    undeployed: bool = False
    constraints: tuple[str, ...] = ()
    after: dict[str, str] = {}
    mirror: bool = False
    start: bool = False
    into_pool: bool = False


def queued(
    view: View, action: Action, service: str, slot: int, run: str, now: Timestamp
) -> Operation:
    """Create a queued operation.  A backup inherits the record of the slot's last good one."""
    operation = Operation(
        action=action, service=service, slot=slot, run=run, queued_at=now, since=now
    )
    if earlier := view.operations().get(operation.id):
        operation = msgspec.structs.replace(operation, earlier_problem=earlier.failure)
    if action is Action.PRUNE:
        operation = _add_check(operation, earlier)
    last_backup = view.operations().get(operation_id(service, slot, Action.BACKUP))
    if action is Action.BACKUP:
        owed_since = (last_backup and last_backup.owed_since) or now
        operation = msgspec.structs.replace(operation, owed_since=owed_since)
    if last_backup and action in (Action.BACKUP, Action.TRIAL):
        backup = last_backup.backup if action is Action.BACKUP else last_good(view, last_backup)
        operation = msgspec.structs.replace(operation, backup=backup)
    return operation


def _add_check(prune: Operation, last: Operation | None) -> Operation:
    """Return the prune with the part of its repository that it is to check.

    That is the next part, or the same one again if the last prune did not finish.
    """
    replace = msgspec.structs.replace
    if last and last.check_part and last.phase is not Phase.DONE:
        return replace(prune, check_part=last.check_part, has_found_damage=last.has_found_damage)
    last_part = last.check_part if last else 0
    return replace(prune, check_part=last_part % CHECK_PARTS + 1)


def requested(view: View, request: Request, run: str, now: Timestamp) -> Operation:
    """Validate a request, and return its operation.  Raises SwarmError, which says what to do."""
    if request.action in (Action.IMPORT, Action.EXPORT):
        return _request_archive(view, request, run, now)
    if request.action is Action.SNAPSHOT:
        raise InvalidArgumentError("only a release takes a snapshot: ask for a backup")
    if request.volume or request.undeployed:
        raise InvalidArgumentError(
            f"a {request.action} takes all volumes of a deployed slot: name only that"
        )
    service, slot = find_slot(view, request.slot)
    operation = msgspec.structs.replace(
        queued(view, request.action, service.name, slot, run, now),
        is_requested=True,
        allows_empty=request.allow_empty,
        starts_services=request.start and request.action is Action.TRIAL,
        is_for_lost_home=request.if_lost,
        is_pooled=request.into_pool and request.action is Action.MOVE,
        node_id=find_node(view, request.node).id if request.node else NO_NODE,
    )
    if request.mirror:
        if request.backup or not (request.action is Action.RESTORE or operation.starts_services):
            raise InvalidArgumentError("only a restore takes the mirror's copy, and then no backup")
        operation = msgspec.structs.replace(operation, uses_snapshots=True)
    elif request.backup or request.action is Action.RESTORE:
        operation = msgspec.structs.replace(operation, backup=_parse_backup(request, slot))
    if request.node and request.action not in (Action.MOVE, Action.RESTORE):
        raise InvalidArgumentError(f"the {operation.title} runs on the slot's home: name no node")
    _check_no_conflict(view, operation)
    try:
        _check_one_home(view, planned(view, operation))
    except WaitError:
        if not request.if_lost:  # such a restore waits for a new node, or briefly for a silent host
            raise
    return operation


def _check_no_conflict(view: View, operation: Operation) -> None:
    earlier = view.open_operations().get(operation.id)
    if earlier and (earlier.is_under_way or (earlier.is_requested and not earlier.is_for_drain)):
        article = "an" if operation.has_archive else "a"
        raise ConflictError(f"{article} {operation.title} has not ended yet").with_steps(
            NextStep("wait until it has ended"),
            NextStep("end it now", ("swarmd", "volume", "cancel", operation.subject)),
        )


def _request_archive(view: View, request: Request, run: str, now: Timestamp) -> Operation:
    """Create an import or export.  Its node and volume are chosen now, for the access check."""
    is_export = request.action is Action.EXPORT
    if request.backup or request.mode is Mode.DUMP:
        raise InvalidArgumentError(f"an {request.action} takes no backup and no dump: leave it out")
    reference = KEPT_SUFFIX.sub("", request.slot) if is_export else request.slot
    if request.undeployed:
        unmounted_volume = request.volume
        name, slot = archive_requests.parse_undeployed(reference, unmounted_volume)
    else:
        service, slot = find_slot(view, reference)
        name = service.name
        unmounted_volume = "" if reference == request.slot else request.slot
    operation = msgspec.structs.replace(
        queued(view, request.action, name, slot, run, now),
        is_requested=True,
        node_id=find_node(view, request.node).id if request.node else NO_NODE,
        mode=(request.mode or Mode.STOPPED) if is_export else None,
        may_replace=request.replace,
        total_bytes=request.size_bytes,
        is_unmounted=bool(unmounted_volume),
    )
    _check_no_conflict(view, operation)
    node = archive_requests.select_node(view, operation, request.constraints)
    volume = (
        SlotVolume(name=unmounted_volume)
        if unmounted_volume
        else archive_requests.select_volume(view, reference, request.volume, node)
    )
    if not (is_export or unmounted_volume):
        archive_requests.check_whole(view, reference, request.volume, volume.name)
    operation = msgspec.structs.replace(operation, node_id=node.id, volumes=(volume,))
    if archive_requests.reads_old_copy(view, operation):
        # In any other mode, it would keep the slot from starting at its home.
        operation = msgspec.structs.replace(operation, is_unmounted=True, mode=Mode.LIVE)
    operation = planned(view, operation)
    _check_one_home(view, operation)
    return operation


def _check_one_home(view: View, operation: Operation) -> None:
    """Raise if a service outside the slot's home runs with a volume that would be replaced."""
    home = view.node(operation.source)
    service = view.service_named(operation.service)
    if not (operation.action in REPLACING_ACTIONS and service and home) or absence(home):
        return
    members = [view.bound_spec(member) for member in sharers(view, service, operation.slot)]
    names = {volume.name for volume in operation.volumes}
    tasks = view.tasks_on(home.id).values()
    running_ids = {task.service_id for task in tasks if task.is_wanted and task.is_running}
    for other, volume in list_outsiders(view, members):
        if volume in names and other.id in running_ids:
            stack = view.spec(service).labels[NAMESPACE_LABEL]
            raise PreconditionError(
                f"{other.name} uses volume {volume} too, but does not share the home of "
                f"{service.name}"
            ).with_steps(NextStep("keep them together", ("swarmd", "protect", stack)))


def _plan_archive(view: View, operation: Operation) -> Operation:
    home = archive_requests.check_node(view, operation)
    names = (
        () if operation.is_unmounted else sharer_names(view, *find_slot(view, operation.subject))
    )
    service = None if operation.is_unmounted else view.service_named(operation.service)
    if service and operation.action is Action.EXPORT:
        check_current(view, operation, service)
    return msgspec.structs.replace(
        operation,
        source=home.id if home else NO_NODE,
        sharers=names,
        is_pooled=service is not None and _is_pooled(view, operation, service, home),
    )


def _is_pooled(view: View, operation: Operation, service: Service, home: Node | None) -> bool:
    """Return whether the operation's new volumes belong in the pool.

    Without a mirror, protected data that is in a pool stays in one.  Only a move to its own home
    takes it out.
    """
    if operation.action not in REPLACING_ACTIONS:
        return False
    if mirror_interval(view.spec(service).labels) is not None:
        return True
    if operation.action is Action.MOVE and home and operation.node_id == home.id:
        return operation.is_pooled  # as the request has said
    return home is not None and has_pooled_data(view, service, operation.slot, home)


def has_pooled_data(view: View, service: Service, slot: int, home: Node) -> bool:
    """Return whether the slot is protected or mirrored, and one snapshot covers all its volumes."""
    labels = view.spec(service).labels
    if not (home.pool and (is_protected(labels) or mirror_interval(labels))):
        return False
    volumes = slot_volumes(view, service, slot, home, writable_only=True, skip_binds=True)
    return is_in_pool(home, [volume.name for volume in volumes])


def needs_snapshots(view: View, service: Service) -> bool:
    """Return whether only a pool keeps the service's backups from stopping it."""
    is_chosen = bool(view.spec(service).labels.get(BACKUP_MODE))
    return backup_mode(view, service) is Mode.STOPPED and not is_chosen


def _parse_backup(request: Request, slot: int) -> Backup:
    if request.action not in (Action.RESTORE, Action.TRIAL):
        raise InvalidArgumentError(f"a {request.action} takes no backup: leave it out")
    if request.mode is None or not SNAPSHOT_ID.fullmatch(request.backup):
        raise InvalidArgumentError("name a backup by its full id, and with its mode")
    return Backup(id=request.backup, mode=request.mode, slot=slot)


class WaitError(PreconditionError):
    """The operation cannot begin now.  If it is queued already, it waits."""


class HomeServingError(WaitError):
    """A supposedly lost home still serves the slot's clients, or has only just gone silent."""


def planned(view: View, operation: Operation) -> Operation:
    """Return the operation with the nodes and volumes that it would use if it began now.

    Raises WaitError, or PreconditionError if waiting would not help.
    """
    if operation.has_archive:
        return _plan_archive(view, operation)
    service, slot = find_slot(view, operation.subject)
    if operation.reads_mirror:
        operation = _plan_mirror_restore(view, operation)
    elif operation.action is not Action.MOVE and not (operation.stays_on_node or location_of(view)):
        raise PreconditionError(NO_REPOSITORY)
    home = _find_home(view, operation, service)
    node = _choose_node(view, operation, service, home)
    mode = backup_mode(view, service) if operation.action is Action.BACKUP else operation.mode
    running = [task for task in tasks_in(view, service, slot) if task.is_wanted and task.is_running]
    if mode is Mode.DUMP and operation.is_save and not running:
        mode = Mode.STOPPED  # the release may be the fix that lets the task run
    operation = msgspec.structs.replace(
        operation,
        source=home.id if home else NO_NODE,
        node_id=node.id,
        mode=mode,
        sharers=sharer_names(view, service, slot),
        is_pooled=_is_pooled(view, operation, service, home),
    )
    if mode is Mode.DUMP:
        if not (running and running[0].status.container):
            raise WaitError(f"{operation.subject} does not run, and a dump needs its task")
        container_id = running[0].status.container.container_id
        operation = msgspec.structs.replace(operation, container_id=container_id)
    volumes = volumes_for(view, operation, service)
    if operation.reads_dump and volumes and (reason := scratch.obstacle(node, view)):
        raise WaitError(reason)
    folders = folders_for(view, operation, service)
    operation = msgspec.structs.replace(operation, volumes=volumes, folders=folders)
    if operation.starts_services:
        trial.check(view, operation)
    return _use_snapshots(view, operation, service)


def _plan_mirror_restore(view: View, operation: Operation) -> Operation:
    slot = operation.service, operation.slot
    mirror = view.mirrors().get(home_label(*slot))
    node = find_mirror_node(view, mirror) if mirror else None
    if node is None:
        raise PreconditionError(f"no mirror has a copy of {operation.subject}: restore a backup")
    if place := describe_unreachable_mirror(view, slot):
        cause = f"the mirror of {operation.subject} is on {place}"
        if node.status.state is NodeState.DOWN:
            raise PreconditionError(cause).with_steps(advise_reaching(node))
        raise PreconditionError(f"{cause}: bring that back, and try again")
    if operation.node_id not in (NO_NODE, node.id):
        raise PreconditionError(
            f"the mirror's copy is on {name_of(node)}: restore it there, and then move the slot"
        )
    return msgspec.structs.replace(operation, node_id=node.id, backup=find_mirror_copy(view, slot))


def _use_snapshots(view: View, operation: Operation, service: Service) -> Operation:
    """Enable snapshots if the mirror has shown, or the home has reported, that they are possible."""
    is_backup = operation.action is Action.BACKUP
    if is_backup and operation.folders and has_database_in_folder(view, service, operation.slot):
        return operation  # no snapshot covers a host folder
    mirror = view.mirrors().get(home_label(operation.service, operation.slot))
    copied = mirror.copy.volumes if mirror and mirror.copy else ()
    missing = [volume.name for volume in operation.volumes if volume.name not in copied]
    if operation.reads_mirror and missing:
        raise PreconditionError(
            f"the mirror's copy lacks volume {', '.join(missing)}: restore a backup, or unmount it"
        )
    if operation.action is Action.BACKUP and _has_just_entered_pool(view, operation):
        missing = []
    node = view.nodes()[operation.node_id]
    is_shown = mirror and not (missing or mirror.is_refused) and mirror.source == operation.source
    is_reported = (
        operation.action is Action.BACKUP
        and not (mirror and mirror.target)
        and node.pool is PoolState.READY
        and has_pooled_data(view, service, operation.slot, node)
    )
    if not (is_shown or is_reported):
        return operation
    if operation.action is Action.MOVE and not operation.is_in_place:
        is_possible = operation.is_pooled and node.pool is PoolState.READY and bool(copied)
        return msgspec.structs.replace(operation, uses_snapshots=is_possible)
    if operation.mode is Mode.STOPPED and view.spec(service).labels.get(BACKUP_MODE):
        return operation  # the user wants the files of a database that was shut down
    if operation.action is Action.BACKUP and operation.mode in (Mode.STOPPED, Mode.LIVE):
        return msgspec.structs.replace(operation, mode=Mode.LIVE, uses_snapshots=True)
    return operation


def _has_just_entered_pool(view: View, backup: Operation) -> bool:
    """Return whether a move or a restore, such as a fail-over, has put all these volumes into the pool."""
    ids = (
        operation_id(backup.service, backup.slot, action)
        for action in (Action.MOVE, Action.RESTORE)
    )
    latest = filter(None, map(view.operations().get, ids))
    done = [operation for operation in latest if operation.phase is Phase.DONE]
    last = max(done, key=lambda operation: operation.since, default=None)
    if last is None or not last.is_pooled or last.node_id != backup.source:
        return False
    names = {volume.name for volume in last.volumes}
    return last.uses_snapshots and all(volume.name in names for volume in backup.volumes)


def sharer_names(view: View, service: Service, slot: int) -> tuple[str, ...]:
    """Return the names of all services that share the slot's home, or () if it is not shared."""
    is_shared = view.bound_spec(service).labels.get(SHARED_HOME)
    return tuple(member.name for member in sharers(view, service, slot)) if is_shared else ()


def backup_mode(view: View, service: Service) -> Mode:
    """Return the mode in which the service is backed up."""
    labels = view.bound_spec(service).labels
    return Mode.DUMP if value(labels, BACKUP_COMMAND) else Mode(value(labels, BACKUP_MODE))


def _find_home(view: View, operation: Operation, service: Service) -> Node | None:
    """Return the slot's home, or raise if it is unusable.  Only a restore may have none."""
    homes = homes_of(view, service.name, operation.slot)
    subject = operation.subject
    if len(homes) > 1:
        names = " and ".join(map(name_of, homes))
        cost = "what only the others have stays behind"
        steps = (
            advise_choosing(view, subject, node, f"keep only {name_of(node)}", cost)
            for node in homes
        )
        raise PreconditionError(f"{subject} has its home on {names}").with_steps(*steps)
    if operation.action is Action.RESTORE:
        if operation.is_for_lost_home and homes:
            _check_lost(view, operation, service, homes[0])
        return homes[0] if homes else None
    loss = view.losses().get(home_label(service.name, operation.slot))
    if loss and (not homes or (operation.action is Action.BACKUP and not operation.allows_empty)):
        raise PreconditionError().with_advice(explain_loss(view, loss, None))
    if not homes:
        raise PreconditionError(f"{subject} has never run, so it has no data")
    if advice := advise_on_doubt(view, view.bound_spec(service), operation.slot):
        raise WaitError().with_advice(advice)
    check_current(view, operation, service)
    _check_present(homes[0], subject)
    return homes[0]


def _check_present(home: Node, subject: str) -> None:
    if reason := absence(home):
        error = WaitError(f"{name_of(home)}, which has the data of {subject}, {reason}")
        is_away = home.status.state is not NodeState.READY or not home.status.engine_reachable
        raise error.with_steps(advise_reaching(home)) if is_away else error


def _check_lost(view: View, restore: Operation, service: Service, home: Node) -> None:
    """Raise if the home that the restore assumes to be lost is back, or still serves traffic."""
    name = name_of(home)
    subject = restore.subject
    if not is_lost(view, home, restore.service, restore.slot):
        raise PreconditionError(f"{name} is back with the data of {subject}")
    if find_confirmed_fence(view, home_label(restore.service, restore.slot), home):
        return  # the restore waits until the fence has cut the slot off
    # In a rebuilt swarm, a new host may answer at the old one's address.
    if is_home_serving(view, service, restore.slot) and not is_down_since_restore(view, home):
        raise HomeServingError(
            f"the host {name} answers, and {subject} still gets its traffic there"
        )


def _choose_node(view: View, operation: Operation, service: Service, home: Node | None) -> Node:
    """Choose the node that does the work."""
    subject = operation.subject
    is_move = operation.action is Action.MOVE
    node = view.node(operation.node_id)
    if operation.node_id and node is None:
        raise PreconditionError("its node was removed from the swarm")
    if node is None and home and not is_move and home.status.state is not NodeState.DOWN:
        _check_present(home, subject)
        return home
    if node is None and home and is_drain_move(view, operation):
        return choose_target(view, operation, service, home)
    node = node or best_node(view, service, operation.slot, home)
    if node is None:
        raise WaitError(f"no other node can run {subject}: name one to see why").with_steps(
            _advise_on_lack_of_nodes(view, service, operation.slot, home)
        )
    if node is home and is_move and not node.pool:
        raise PreconditionError(f"{subject} is on {name_of(node)} already")
    reason = absence(node)
    if not reason and node is not home:
        reason = refusal(view, service, operation.slot, node)
    if reason:
        raise PreconditionError(f"{subject} cannot run on {name_of(node)}, which {reason}")
    return node


def _advise_on_lack_of_nodes(
    view: View, service: Service, slot: int, home: Node | None
) -> NextStep:
    for node in view.nodes().values():
        is_suited = node is not home and matches(view.spec(service).constraints, node)
        if is_suited and not (node.is_ready or node.is_witness):
            return advise_readying(view, node)
    pin = advise_on_pin(view, service, slot, home) if home else None
    return pin.steps[0] if pin else NextStep("add a host that can run it")


def volumes_for(view: View, operation: Operation, service: Service) -> tuple[SlotVolume, ...]:
    """Return the volumes that an operation works on, once its nodes are chosen.

    Raises PreconditionError.
    """
    action = operation.action
    slot = operation.slot
    labels = view.bound_spec(service).labels
    is_dump = operation.reads_dump
    if action is Action.TRIAL and operation.backup is None:
        raise PreconditionError(f"{operation.subject} has no backup yet")
    is_only_read = action is Action.TRIAL and is_dump and not value(labels, RESTORE_COMMAND)
    if action is Action.PRUNE or is_only_read:
        return ()
    if is_dump and (advice := describe_dump_refusal(view, service)):
        raise PreconditionError().with_advice(advice)
    nodes = filter(None, (view.node(operation.node_id), view.node(operation.source)))
    uses_backup = action is not Action.MOVE or operation.is_in_place
    skips_binds = uses_backup or level_of(view.cluster) >= LEVEL_0_7
    volumes, *source_volumes = (
        slot_volumes(view, service, slot, node, writable_only=uses_backup, skip_binds=skips_binds)
        for node in nodes
    )
    if operation.mode is Mode.DUMP or operation.starts_empty:
        return volumes
    if action is Action.MOVE and source_volumes != [volumes]:
        raise PreconditionError(
            f"the volumes of {operation.subject} have other names on another node: remove .Node "
            "from their sources"
        )
    is_possible = action is Action.MOVE and (
        level_of(view.cluster) >= LEVEL_0_7 or not any(list_host_paths(view, service))
    )
    if not (volumes or is_possible or folders_for(view, operation, service)):
        raise PreconditionError(
            f"{operation.subject} has no named local volume, and no folder that swarmd could copy"
        )
    return volumes


def list_host_paths(view: View, service: Service) -> Iterator[str]:
    """Yield the host folders that the service and its sharers write to, with their templates."""
    for member in sharers(view, service, 1):
        yield from (mount.path for mount in list_folder_mounts(view.bound_spec(member)))
