"""Takes each operation through its phases.  Pure.

An *operation* works on the volumes of one *slot*, which is a replica such as `db.1`.  The slot's
*home* is the node with its data.  `online` copies data while the slot runs, and `offline` while it
is stopped.  `loading` feeds a database dump to a temporary *scratch* service, and `switching` puts
the new volumes in place.

    move            online → stopping → offline → switching
    backup          online → (in stopped mode: stopping → offline)
    restore         online → (a dump: loading → unloading) → stopping → switching
    trial restore   online → (a dump: loading → unloading) → (if asked: starting)
    prune           online
    import          online → stopping → switching
    export, snapshot  the same phases as a backup

A node writes only into new volumes, and the home changes in the commit that ends the last phase.
So an operation that fails leaves the slot with the data that it had.  The exception is a switch
that has begun (`Operation.must_finish`): the slot then stays stopped until the switch is complete.
"""

from collections.abc import Iterator, Sequence

import msgspec

from swarmd.dispatcher.control.draft import Draft
from swarmd.dispatcher.control.homes import successor
from swarmd.dispatcher.control.restart import may_run
from swarmd.dispatcher.control.slots import new_task
from swarmd.errors import PreconditionError, SwarmError
from swarmd.lib.golang import duration_text
from swarmd.lib.tasks import log_bug
from swarmd.model.cluster import HOUR
from swarmd.model.ids import NodeID, id_from
from swarmd.model.node import NodeState, Role
from swarmd.model.reason import Cause, Reason
from swarmd.model.service import Service
from swarmd.model.settings import home_label, is_one_off, min_running
from swarmd.model.spec import SECOND
from swarmd.model.storage.operation import Action, Mode, Operation, Phase, operation_id
from swarmd.model.task import Task, TaskState, ending
from swarmd.ports import Timestamp
from swarmd.store.entry import (
    Change,
    Delete,
    Kind,
    PatchTask,
    PutNode,
    PutOperation,
    PutTask,
)
from swarmd.store.losses import end_loss, record_new_home
from swarmd.store.node_data import switch_homes, unmark_old
from swarmd.store.view import View
from swarmd.volumes import scratch, trial
from swarmd.volumes._drain_attempts import (
    describe_moot_move,
    is_drain_move,
    is_reachable,
    queue_again,
    resumes_at,
)
from swarmd.volumes._leases import describe_lease_wait
from swarmd.volumes._turns import (
    TurnError,
    are_one_undo,
    check_removed_tasks,
    check_undo,
    has_waited_too_long,
    make_wait_error,
    may_overtake,
    priority_key,
)
from swarmd.volumes.archive_requests import check_unmounted
from swarmd.volumes.failover import record_lost_writes
from swarmd.volumes.lookups import absence, homes_of, is_lost, name_of, sharers
from swarmd.volumes.mirrors.plan import restart_mirror
from swarmd.volumes.passwords import check_passwords_saved
from swarmd.volumes.requests import (
    HomeServingError,
    WaitError,
    planned,
    queued,
    sharer_names,
    volumes_for,
)
from swarmd.volumes.slot_folders import folders_for
from swarmd.volumes.slots import find_slot, refusal, slots_at_home, tasks_in
from swarmd.volumes.stamps.switches import accept_saved, record_switch, with_stamps

#: The longest that one phase keeps a slot stopped.
HOLD_LIMIT = HOUR
#: The longest that one phase of a scheduled operation may take.
_PHASE_TIMEOUT = 24 * HOUR
#: The longest that a scratch service may take to start.
_START_TIMEOUT = HOUR // 4
#: The longest that a dump's command, which may hang, keeps the operations of other services waiting.
_MAX_COMMAND_WAIT = HOUR // 60
#: How long a restore waits for a supposedly lost home to fall silent.  This is longer than the
#: leader takes to notice a silent host.  A later silence may be a reboot that repairs the host.
_MAX_SILENCE_WAIT = 15 * SECOND
_MAX_RETRIES = 3
replace = msgspec.structs.replace


class _InterruptedError(PreconditionError):
    """Another event in the swarm has interrupted the operation, and a new attempt may succeed."""


def advance(view: View, now: Timestamp, leader: NodeID) -> list[Change]:
    """Take each open operation one step further, if it can go.  Requests come before schedules."""
    draft = Draft(view, now)
    for operation in sorted(view.open_operations().values(), key=priority_key):
        draft.add(advance_one(draft.after, operation, now, leader))
    return draft.changes()


def advance_one(view: View, operation: Operation, now: Timestamp, leader: NodeID) -> list[Change]:
    """Return the changes of an open operation's next step, or of its failure."""
    try:
        changes = list(_advance_operation(view, operation, now, leader))
    except WaitError as error:
        changes = [PutOperation(record=replace(operation, problem=str(error)))]
        if has_waited_too_long(view, operation, error, now):
            changes = failed(view, operation, str(error), now)
    except _InterruptedError as error:
        changes = retry_or_fail(view, operation, str(error), now)
    except SwarmError as error:
        changes = failed(view, operation, str(error), now)
    except Exception as error:  # a bug must not block other operations or this slot
        changes = fail_or_hold(view, operation, f"on the leader: {log_bug(error)}", now)
    return [change for change in changes if change != PutOperation(record=operation)]


def failed(view: View, operation: Operation, why: str, now: Timestamp) -> list[Change]:
    """Return the changes that fail the operation, which releases its slot.

    The move of a drain that has begun is queued again instead, since another node may do better.
    """
    if is_drain_move(view, operation) and operation.is_under_way:
        failed_nodes = (*operation.failed_nodes, operation.node_id)
        return [PutOperation(record=queue_again(operation, why, failed_nodes, now))]
    return _end(view, operation, why, now)


def cancelled(view: View, operation: Operation, why: str, now: Timestamp) -> list[Change]:
    """Return the changes that end the operation at a user's request, so that nothing retries it."""
    is_cancelled = is_drain_move(view, operation)
    return _end(view, replace(operation, is_failover=False, is_cancelled=is_cancelled), why, now)


def _end(view: View, operation: Operation, why: str, now: Timestamp) -> list[Change]:
    ended = replace(operation, phase=Phase.FAILED, ahead=(), since=now, problem=why)
    return [*_delete_scratch(view, operation), PutOperation(record=ended)]


def fail_or_hold(view: View, operation: Operation, why: str, now: Timestamp) -> list[Change]:
    """End the operation, unless its slot would then start on a mix of old and new volumes."""
    if not operation.must_finish:
        return failed(view, operation, why, now)
    why += f". Some volumes may be switched: to go on anyway, run `swarmd volume cancel {operation.subject}`"
    return [PutOperation(record=replace(operation, problem=why))]


def retry_or_fail(view: View, operation: Operation, why: str, now: Timestamp) -> list[Change]:
    """Queue an interrupted operation again, or fail it.

    The move of a drain is always retried.  Scheduled operations, and the backups before a
    deployment (saves), are retried unless they have stopped the slot, because each attempt would be
    another outage.
    """
    if is_drain_move(view, operation):
        return [PutOperation(record=queue_again(operation, why, operation.failed_nodes, now))]
    cannot_retry = operation.retries >= _MAX_RETRIES
    if (operation.is_requested and not operation.is_save) or operation.has_stopped or cannot_retry:
        return fail_or_hold(view, operation, why, now)
    run = id_from("retry", operation.run, now)
    retry = queued(view, operation.action, operation.service, operation.slot, run, now)
    retry = replace(retry, backup=retry.backup or operation.backup, retries=operation.retries + 1)
    if operation.is_save:
        retry = replace(retry, is_requested=True, revision=operation.revision, mode=operation.mode)
    return [*_delete_scratch(view, operation), PutOperation(record=retry)]


def _delete_scratch(view: View, operation: Operation) -> list[Change]:
    service_id = scratch.scratch_id(operation)
    if operation.phase is Phase.STARTING:
        return trial.delete_services(view, operation)
    return [Delete(kind=Kind.SERVICE, id=service_id)] if view.service(service_id) else []


def _advance_operation(
    view: View, operation: Operation, now: Timestamp, leader: NodeID
) -> Iterator[Change]:
    """Yield the changes of the operation's next step.

    Raises WaitError while it cannot go on, and another SwarmError if it never will.
    """
    if (
        view.cluster
        and operation.queued_at < view.cluster.restored_at
        and not operation.must_finish
    ):
        raise _InterruptedError("the swarm was restored or recovered meanwhile")
    if is_drain_move(view, operation) and (changes := _call_off(view, operation, now)):
        yield from changes
        return
    if _is_moot(view, operation):
        yield from (*_delete_scratch(view, operation), Delete(kind=Kind.OPERATION, id=operation.id))
        return
    if operation.phase is Phase.QUEUED:
        yield from _enter_next_phase(view, _begin(view, operation, leader, now), now)
        return
    _check_preconditions(view, operation, now)
    if operation.phase is Phase.LOADING and not operation.container_id:
        yield PutOperation(record=_with_scratch_task(view, operation, now))
    elif operation.phase is Phase.STARTING:
        trial_result = trial.judge(view, operation, find_slot(view, operation.subject)[0], now)
        if trial_result.waits_for:
            raise WaitError(trial_result.waits_for)
        judged = replace(operation, warnings=(*operation.warnings, *trial_result.warnings))
        yield from _enter_next_phase(view, judged, now)
    elif operation.is_reported or (not operation.awaits_node and _has_stopped(view, operation)):
        yield from _enter_next_phase(view, operation, now)


def _call_off(view: View, move: Operation, now: Timestamp) -> list[Change]:
    """End the move of a drain if it is no longer needed, or while its source is away.

    Neither counts as giving up, so the slot gets a new move whenever it needs one.
    """
    if why := describe_moot_move(view, move):
        return failed(view, replace(move, is_for_drain=False), why, now)
    home = view.nodes()[move.source]
    if is_reachable(home) or move.phase is Phase.SWITCHING:
        return []
    why = f"{name_of(home)} {absence(home)}"
    return _end(view, replace(move, is_for_drain=bool(move.retries)), why, now)


def _is_moot(view: View, operation: Operation) -> bool:
    """Return whether this is a scheduled trial or prune whose service was removed, as by `down`.

    Such an interruption says nothing about the backups, so the record is deleted and raises no
    alarm.
    """
    is_routine = operation.action in (Action.TRIAL, Action.PRUNE) and not operation.is_requested
    is_removed = bool(operation.service) and view.service_named(operation.service) is None
    return is_routine and is_removed and not operation.earlier_problem


def _begin(view: View, operation: Operation, leader: NodeID, now: Timestamp) -> Operation:
    """Assign the operation's nodes and phases."""
    running = [other for other in view.open_operations().values() if other.is_under_way]
    running = [other for other in running if not are_one_undo(operation, other)]
    for other in running:
        if _excludes(view, other, operation, now):
            raise make_wait_error(operation, other)
    if not operation.service:
        return replace(operation, node_id=leader, mode=Mode.DUMP, ahead=(Phase.ONLINE,))
    operation = _plan(view, operation, now)
    if operation.node_id in operation.failed_nodes and now < resumes_at(operation):
        raise TurnError(f"it tries again soon, after this failure: {operation.earlier_problem}")
    check_passwords_saved(view, operation)
    check_removed_tasks(view, operation)
    if operation.mode is Mode.STOPPED and not operation.is_unmounted:
        service, _ = find_slot(view, operation.subject)
        if problem := _find_stop_obstacle(view, operation, service):
            raise WaitError(problem)
    for other in running:
        if _occupies_node(view, other, operation, now):
            raise make_wait_error(operation, other)
    return replace(with_stamps(view, operation, now), ahead=_list_phases(operation))


def _occupies_node(view: View, running: Operation, operation: Operation, now: Timestamp) -> bool:
    """Return whether the operation has to wait for one that is under way on one of its nodes."""
    # An import or export is as slow as its client, so no other service waits for it.  The restore
    # of a mirror does not wait here either: it takes a second, and clients are waiting for it.
    if running.has_archive or operation.reads_mirror or operation.stays_on_node:
        return False
    runs_command = running.mode is Mode.DUMP or running.phase is Phase.LOADING
    if runs_command and now - running.since >= _MAX_COMMAND_WAIT:
        return False
    if running.is_reported and describe_lease_wait(view, running, now):
        return False  # its node is idle meanwhile
    is_same_kind = running.is_requested and running.action is operation.action
    needed_nodes = {operation.node_id, operation.source} - {""}
    shared_nodes = {running.node_id, running.source} & needed_nodes
    return bool(shared_nodes and running.service) and (is_same_kind or not operation.is_requested)


def _excludes(view: View, running: Operation, operation: Operation, now: Timestamp) -> bool:
    """Return whether a running operation keeps this one from beginning, on whichever node.

    A service and its repository run one operation at a time, and the swarm runs one prune.
    """
    if running.service != operation.service:
        return running.action is operation.action is Action.PRUNE
    if may_overtake(operation, running):
        return False
    # A prune and its check may take hours, and a mirror's copy needs no repository.
    if running.action is Action.PRUNE and operation.action is Action.RESTORE:
        return not _plan(view, operation, now).reads_mirror
    return True


def _plan(view: View, operation: Operation, now: Timestamp) -> Operation:
    """Plan the operation, and give up if a supposedly lost home keeps serving."""
    try:
        return planned(view, operation)
    except HomeServingError as error:
        if now - operation.queued_at < _MAX_SILENCE_WAIT:
            raise
        raise PreconditionError(
            f"{error}: bring its swarmd and engine back, which keeps all data. If that host is "
            "beyond repair, switch it off, and try again"
        ) from error


def _list_phases(operation: Operation) -> tuple[Phase, ...]:
    load_phases = (
        (Phase.LOADING, Phase.UNLOADING) if operation.reads_dump and operation.volumes else ()
    )
    copy_phases = (Phase.STOPPING, Phase.OFFLINE)
    later_phases = {
        Action.MOVE: (*copy_phases, Phase.SWITCHING),
        Action.BACKUP: copy_phases if operation.mode is Mode.STOPPED else (),
        Action.RESTORE: (*load_phases, Phase.STOPPING, Phase.SWITCHING),
        Action.TRIAL: (*load_phases, Phase.STARTING) if operation.starts_services else load_phases,
        Action.PRUNE: (),
        Action.SNAPSHOT: copy_phases if operation.mode is Mode.STOPPED else (),
        Action.IMPORT: (Phase.STOPPING, Phase.SWITCHING),
        Action.EXPORT: copy_phases if operation.mode is Mode.STOPPED else (),
    }
    phases = later_phases[operation.action]
    skipped = Phase.STOPPING if operation.is_unmounted else None
    return (Phase.ONLINE, *(phase for phase in phases if phase is not skipped))


def _check_preconditions(view: View, operation: Operation, now: Timestamp) -> None:
    """Raise if what the operation began with no longer holds."""
    node = view.node(operation.node_id)
    if node is None:
        raise PreconditionError("its node was removed from the swarm")
    if operation.must_finish:
        if not operation.is_reported and (problem := absence(node)):
            raise WaitError(f"{name_of(node)} {problem}, and may have switched some of the volumes")
        return
    participants = (node, view.node(operation.source) if operation.action is Action.MOVE else None)
    for participant in filter(None, participants):
        if participant.status.state is NodeState.DOWN:
            raise _InterruptedError(f"{name_of(participant)} went down")
    limit = _choose_time_limit(operation)
    if limit and now - operation.since > limit:
        is_copy = operation.holds_slot and operation.action is Action.BACKUP
        advice = ": use --backup-command, or --backup-mode live" if is_copy else ""
        raise PreconditionError(f"it took longer than {duration_text(limit)}{advice}")
    if operation.service:
        _check_slot(view, operation)
    elif node.role is not Role.MANAGER:
        raise _InterruptedError(f"{name_of(node)} is no longer a manager")


def _choose_time_limit(operation: Operation) -> int | None:
    """Return how many nanoseconds the current phase may take, or None if there is no limit."""
    if operation.holds_slot:
        return HOLD_LIMIT
    return None if operation.is_requested else _PHASE_TIMEOUT


def _check_home(view: View, operation: Operation) -> None:
    """Raise if the slot's home has changed, or a lost home is back."""
    slot = operation.service, operation.slot
    homes = homes_of(view, *slot)
    may_lack_home = operation.action is Action.RESTORE or operation.has_archive
    is_source_gone = may_lack_home and view.node(operation.source) is None
    expected_home_ids = [] if is_source_gone else [operation.source]
    if [node.id for node in homes] != expected_home_ids:
        raise _InterruptedError(f"the home of {operation.subject} changed meanwhile")
    if operation.starts_services and operation_id(*slot, Action.RESTORE) in view.open_operations():
        raise PreconditionError("it has given way to a restore or a fail-over")
    if operation.is_for_lost_home and homes and not is_lost(view, homes[0], *slot):
        raise PreconditionError(f"{name_of(homes[0])} is back with the data of {operation.subject}")


def _check_slot(view: View, operation: Operation) -> None:
    """Raise if the slot's service, home, sharers or volumes no longer fit the operation."""
    if operation.is_unmounted:
        _check_home(view, operation)
        if operation.phase is Phase.ONLINE:  # later, a new task waits for the operation
            check_unmounted(view, operation)
        return
    if view.service_named(operation.service) is None:
        raise PreconditionError(f"service {operation.service} was removed")
    service, slot = find_slot(view, operation.subject)
    _check_home(view, operation)
    current_sharers = set(sharer_names(view, service, slot))
    if not current_sharers <= set(operation.sharers):
        raise _InterruptedError(
            f"another service shares the home of {operation.subject} now: try again"
        )
    # The next task of a former sharer would run while the operation waits for it to stop.
    if any(view.service_named(name) for name in set(operation.sharers) - current_sharers):
        raise _InterruptedError(f"a service has left the home of {operation.subject}: try again")
    is_move = operation.action is Action.MOVE
    if is_move and not set(folders_for(view, operation, service)) <= set(operation.folders):
        raise _InterruptedError(f"{operation.subject} got another folder meanwhile: try again")
    if operation.volumes and not operation.has_archive:
        names = {volume.name for volume in volumes_for(view, operation, service)}
        if not names <= {volume.name for volume in operation.volumes}:
            raise _InterruptedError(f"{operation.subject} got another volume meanwhile: try again")


def _with_scratch_task(view: View, operation: Operation, now: Timestamp) -> Operation:
    """Return the operation with the container of its scratch service, once that is healthy."""
    service_id = scratch.scratch_id(operation)
    problem = ""
    if view.service(service_id) is None:
        raise PreconditionError(f"its service {operation.scratch_name} was removed")
    for task in view.tasks_of(service_id).values():
        if task.is_terminal:
            raise PreconditionError(f"a task on the new, empty volumes {ending(task)}")
        if task.is_running and task.status.container:
            return replace(operation, container_id=task.status.container.container_id, problem="")
        if not task.node_id and (
            obstacle := scratch.obstacle(view.nodes()[operation.node_id], view)
        ):
            raise PreconditionError(obstacle)
        problem = f" ({task.status.full_error})" if task.status.full_error else ""
    if now - operation.since > _START_TIMEOUT:
        raise PreconditionError(f"a task on the new, empty volumes did not become healthy{problem}")
    raise WaitError(f"service {operation.scratch_name} is starting{problem}")


def _has_stopped(view: View, operation: Operation) -> bool:
    """Return whether the tasks that the phase waits for have ended.

    These are the scratch service's in the unloading phase, and otherwise the slot's.
    """
    if operation.phase is Phase.UNLOADING:
        tasks = view.tasks_of(scratch.scratch_id(operation)).values()
        return not any(may_run(view, task) for task in tasks)
    # Tasks are matched by name, because their service may have been removed and created again.
    return not any(
        f"{view.spec_of(task).name}.{task.slot}.".startswith(operation.task_prefixes)
        and may_run(view, task)
        for node_id in (operation.source, operation.node_id)
        for task in view.tasks_on(node_id).values()
    )


def _enter_next_phase(view: View, operation: Operation, now: Timestamp) -> Iterator[Change]:
    """Yield the changes that end the current phase and begin the next."""
    if operation.is_undo:
        check_undo(view, operation)
    phase, *ahead = operation.ahead or (Phase.DONE,)
    if _needs_lease_end(operation, phase) and (reason := describe_lease_wait(view, operation, now)):
        raise WaitError(reason)
    if phase is Phase.LOADING:
        yield from scratch.created(view, operation, find_slot(view, operation.subject)[0])
    elif phase is Phase.STARTING:
        yield from trial.start(view, operation, find_slot(view, operation.subject)[0])
    elif phase is Phase.UNLOADING or operation.phase is Phase.STARTING:
        yield from _delete_scratch(view, operation)
    elif phase is Phase.STOPPING:
        yield from _stop_home_tasks(view, operation, find_slot(view, operation.subject)[0], now)
    elif operation.phase is Phase.SWITCHING:
        yield from record_lost_writes(view, operation)
        yield from restart_mirror(view, operation, now)
        yield from record_switch(view, operation, now)
        yield from _rehome(view, operation, now)
    replaces_backup = operation.action is Action.BACKUP and operation.allows_empty
    if phase is Phase.DONE and (operation.action is Action.RESTORE or replaces_backup):
        yield from end_loss(view, home_label(operation.service, operation.slot))
    if phase is Phase.DONE and replaces_backup:
        yield from accept_saved(view, operation, now)
    yield PutOperation(
        record=replace(
            operation,
            phase=phase,
            ahead=tuple(ahead),
            since=now,
            is_reported=False,
            has_stopped=operation.has_stopped or phase is Phase.STOPPING,
            problem="",
            done_bytes=0,
            owed_since=0 if phase is Phase.DONE else operation.owed_since,
        )
    )


def _needs_lease_end(operation: Operation, phase: Phase) -> bool:
    """Return whether the phase must not begin while a home that is down may still run the slot.

    Such a home may run the slot until its lease ends.  A backup can be read meanwhile.  A mirror is
    read only afterwards, because the home may still send it more writes.
    """
    if phase is Phase.ONLINE:
        return operation.reads_mirror
    return phase in (Phase.STOPPING, Phase.SWITCHING)


def _stop_home_tasks(
    view: View, operation: Operation, service: Service, now: Timestamp
) -> Iterator[Change]:
    """Stop the tasks at the slot's home, and create the next ones, which wait for the operation's end."""
    node = view.nodes()[operation.node_id]
    slots = slots_at_home(view, service, operation.slot)
    is_running = any(_filter_placed(tasks_in(view, member, slot)) for member, slot in slots)
    is_needed = is_running or operation.source != node.id
    if is_needed and (problem := refusal(view, service, operation.slot, node)):
        raise PreconditionError(
            f"{operation.subject} could not start on {name_of(node)}, which {problem}"
        )
    if problem := _find_stop_obstacle(view, operation, service):
        # A scheduled operation fails instead of waiting.  While it waited, it would block the
        # service's other operations, including a restore of the very slot that it waits for.
        raise WaitError(problem) if operation.is_requested else PreconditionError(problem)
    for member, slot in slots:
        yield from _stop_slot(view, operation, member, slot, now)


def _filter_placed(tasks: Sequence[Task]) -> list[Task]:
    return [task for task in tasks if task.is_wanted and task.node_id and not task.is_terminal]


def _stop_slot(
    view: View, operation: Operation, service: Service, slot: int, now: Timestamp
) -> Iterator[Change]:
    wanted_tasks = [task for task in tasks_in(view, service, slot) if task.is_wanted]
    placed_tasks = _filter_placed(wanted_tasks)
    reason = Reason(Cause.OPERATION, operation.title)
    is_restored = operation.action is Action.RESTORE and service.name == operation.service
    for task in placed_tasks:
        yield PatchTask(id=task.id, desired_state=TaskState.SHUTDOWN, reason=reason)
    if is_one_off(view.spec(service).labels) or operation.is_undo:
        return
    if placed_tasks and len(placed_tasks) == len(wanted_tasks):
        newest_task = max(placed_tasks, key=lambda task: task.created_at)
        yield PutTask(record=successor(view, service, newest_task, now), reason=reason)
    elif not wanted_tasks and is_restored and slot <= view.scaled_spec(service).replicas:
        # The restart policy had given up on the slot, so it needs a new task.
        yield PutTask(record=new_task(view, service, now, slot=slot), reason=reason)


def _find_stop_obstacle(view: View, operation: Operation, service: Service) -> str:
    """Return why the service cannot spare the slot's task now, or "" if it can.

    Without `swarmd.min-running`, the last running task waits for others that are starting.
    """
    if operation.sharers:  # all tasks have this home, so waiting for others would not help
        return _describe_one_off(view, sharers(view, service, operation.slot))
    spec = view.scaled_spec(service)
    wanted_tasks = [task for task in view.tasks_of(service.id).values() if task.is_wanted]
    other_tasks = [task for task in wanted_tasks if task.slot != operation.slot]
    is_updating = service.update_status is not None and service.update_status.state.is_under_way
    is_another_starting = any(task.node_id and not task.is_ready for task in other_tasks)
    if operation.is_for_drain and is_updating and is_another_starting:
        return f"another task of {service.name} is starting, and the update waits for it"
    minimum = min_running(spec.labels, spec.replicas)
    if minimum is None:
        can_another_run = any(task.node_id or not task.status.err for task in other_tasks)
        minimum = 1 if can_another_run else 0
    is_running = any(task.is_ready for task in wanted_tasks if task.slot == operation.slot)
    if is_running and sum(task.is_ready for task in other_tasks) < minimum:
        return f"too few other tasks of {service.name} run to stop this one (--min-running)"
    return ""


def _describe_one_off(view: View, services: Sequence[Service]) -> str:
    """Name a running `swarmd run` command, or return "" if there is none.

    Such a command must not be stopped, because it may be a migration that nothing resumes.
    """
    for service in services:
        if is_one_off(view.spec(service).labels) and any(
            task.desired_state is TaskState.RUNNING and may_run(view, task)
            for task in view.tasks_of(service.id).values()
        ):
            return f"the one-off command {service.name} still runs: let it end, or stop it"
    return ""


def _rehome(view: View, operation: Operation, now: Timestamp) -> Iterator[Change]:
    """Make the operation's node the slot's only home, and mark the volumes that it leaves behind."""
    source = view.node(operation.source)
    reason = Reason(Cause.OPERATION, operation.title)
    target = view.nodes()[operation.node_id]
    volume_names = [volume.name for volume in operation.volumes]
    if operation.source == target.id:
        if (unmarked := unmark_old(target, volume_names)) != target:
            yield PutNode(record=unmarked, reason=reason)
        return
    label = home_label(operation.service, operation.slot)
    # A sharer may have had a home of its own there, to which a rollback would return it.
    sharer_labels = {home_label(name, 1) for name in operation.sharers}
    moved_labels = {label, *sharer_labels.intersection(source.homes if source else ())}
    if operation.action is Action.IMPORT:
        volume_names = volume_names[:1]
        yield from record_new_home(view, target, label)
    for node in switch_homes(view, source, target, moved_labels, volume_names, now):
        yield PutNode(record=node, reason=reason)
