"""Replaces the tasks that have ended or whose node is lost.

The restart policy (condition, delay, attempts, window) applies to tasks that *end*.  A task that is
lost with its node, or stopped by its engine or host, is replaced at once and does not count as an
attempt.  The module `spared` describes when a task on a node that is down stays until it can be
replaced.  A new policy applies to the tasks that run, and counts their attempts anew.

A new task that has to wait for the delay, or for the old task's end, is at first only prepared.
`release` lets it run afterwards.  Each task stores the earlier attempts of its *slot* (its
replica), so a new leader loses nothing.

A restart keeps the slot's version while the service's current version is *untried*, that is, not
yet seen to work (see `versions`).  The terms *wanted*, *quiet* and *clean* are those of `slots`:
meant to run, in a steady state, and up to date.

Source: swarmkit orchestrator/restart/restart.go; there, history is in the leader's memory.
"""

from collections.abc import Iterator, Sequence

import msgspec

from swarmd.defaults import UPDATE_MONITOR
from swarmd.dispatcher.control.data_moves import awaits_move
from swarmd.dispatcher.control.reasons import node_reason
from swarmd.dispatcher.control.slots import (
    PLACED,
    Cleanliness,
    Slot,
    alone,
    completed,
    in_order,
    in_version,
    new_task,
    roster,
)
from swarmd.dispatcher.control.spared import find_successor, is_spared
from swarmd.dispatcher.control.step import (
    OLD_TASK_WAIT,
    STOP_MARGIN,
    Portion,
    Step,
    Wake,
    earliest,
    restart_delay,
    restart_policy,
    stop_grace,
)
from swarmd.dispatcher.control.versions import slot_version
from swarmd.model.containers.container_options import pre_stop_limit
from swarmd.model.ids import NO_NODE, NodeID, ServiceID, TaskID, Version
from swarmd.model.networking.open_requests import request_limit
from swarmd.model.node import NodeState
from swarmd.model.reason import Cause, Reason
from swarmd.model.sameness import is_equivalent
from swarmd.model.scheduling.schedule import is_scheduled
from swarmd.model.service import Service
from swarmd.model.settings import RESTART_MAX_DELAY, is_one_off, value
from swarmd.model.spec import SECOND, ModeKind, RestartCondition, RestartPolicy, ServiceSpec
from swarmd.model.task import FAILED_STATES, UNPLACED_STATES, Task, TaskState, TaskStatus, goal
from swarmd.ports import Timestamp
from swarmd.store.entry import Change, PatchTask, PutTask
from swarmd.store.view import View

#: How many restart times a task keeps if the policy sets no limit.  One is enough to show that it
#: is a restart.
KEPT_WITHOUT_LIMIT = 1
#: The longest delay after an interruption.  During the delay the node reports its other tasks, on
#: which the new one may depend.
_MAX_INTERRUPTION_DELAY = SECOND


def restart(view: View, service: Service, now: Timestamp) -> Step:
    """Replace every wanted task that ended or was lost, with one new task per slot.

    A task is prepared during its restart delay.  If it fails then, it is replaced when the delay
    ends, so a node that cannot pull an image tries once per delay.
    """
    batch = Portion()
    wake: Wake = None
    service_roster = roster(view, service)
    slots_on_lost_nodes = [
        alone(task)
        for node_id, tasks in service_roster.quiet.items()
        if _is_lost_node(view, node_id)
        for task in tasks
        if not is_leaving(view, service, (task,), task)
    ]
    for slot in sorted((*slots_on_lost_nodes, *service_roster.slots.values()), key=in_order):
        ended_tasks = []
        for task in slot.wanted:
            if is_leaving(view, service, slot.wanted, task) or awaits_move(view, service, task):
                continue
            if task.is_terminal and task.not_before > now and not is_lost(view, task):
                wake = earliest(wake, task.not_before)
            elif task.is_terminal or is_lost(view, task):
                ended_tasks.append(task)
        if not ended_tasks:
            continue
        changes = _spare_task(view, service, slot, ended_tasks[0], now)
        if changes is None:
            changes = list(_replace_ended(view, service, slot, ended_tasks, now))
        if not changes:
            continue
        if not batch.takes(changes, _restart_reason(view, service, ended_tasks[0], now)):
            break
    return batch.step(wake)


def _spare_task(
    view: View, service: Service, slot: Slot, task: Task, now: Timestamp
) -> list[Change] | None:
    """Return the changes that give a spared task a successor, or None if the task has to stop."""
    if not is_spared(view, service, slot.wanted, task):
        return None
    if len(slot.wanted) > 1:
        return [] if find_successor(slot.wanted, task) else None
    return [
        PutTask(record=msgspec.structs.replace(change.record, replaces=task.id))
        for change in replacement(view, service, task, now)
        if isinstance(change, PutTask)
    ]


def _restart_reason(view: View, service: Service, task: Task, now: Timestamp) -> Reason:
    if not task.is_terminal or task.state is TaskState.ORPHANED:
        return node_reason(view, task.node_id, Cause.NODE_DOWN)
    spec = _get_spec(view, service, _replacement_version(view, service, task))
    if _permits_restart(spec, _count_anew(view, task, spec), now):
        return Reason(Cause.TASK_ENDED, task.id)
    return Reason(Cause.RESTART_FORBIDDEN)


def _replace_ended(
    view: View, service: Service, slot: Slot, ended: list[Task], now: Timestamp
) -> Iterator[Change]:
    """Stop a slot's ended tasks of one version, and create their replacement.

    During a start-first update a slot has two versions, and each is restarted by itself.
    If both have ended, the next round replaces the second.
    """
    cleanliness = Cleanliness(view, service)
    is_up_to_date = cleanliness.is_clean(ended[0])
    same_version = [task for task in slot.wanted if cleanliness.is_clean(task) is is_up_to_date]
    for task in ended:
        if task in same_version:
            yield PatchTask(id=task.id, desired_state=TaskState.SHUTDOWN)
    if find_successor(slot.wanted, ended[0]):
        return
    would_upgrade = (
        not is_up_to_date and slot_version(view, service, ended[0]) == service.task_version
    )
    # An old task gets no replacement in the new version if the slot already has such a task.
    is_superseded = would_upgrade and len(same_version) < len(slot.wanted)
    if ended[0] is same_version[0] and not is_superseded:
        yield from replacement(view, service, ended[0], now)


def is_lost(view: View, task: Task) -> bool:
    """Return whether the task's node is deleted, down or draining."""
    return bool(task.node_id) and _is_lost_node(view, task.node_id)


def is_leaving(view: View, service: Service, wanted: Sequence[Task], task: Task) -> bool:
    """Return whether the task is ready on a draining node and `drain` decides when it stops.

    `wanted` are the wanted tasks of its slot.  A slot with two different specs is left to `update`.
    """
    return (
        task.is_ready
        and is_draining(view, task.node_id)
        and view.spec(service).mode.kind is ModeKind.REPLICATED
        and have_one_spec(view, service, wanted)
    )


def have_one_spec(view: View, service: Service, tasks: Sequence[Task]) -> bool:
    """Return whether the tasks' specs are equivalent, even if their versions differ.

    Scaling or new labels make another version of an equivalent spec.
    """
    if len({task.spec_version for task in tasks}) == 1:
        return True
    return all(map(Cleanliness(view, service).is_clean, tasks))


def is_draining(view: View, node_id: NodeID) -> bool:
    """Return whether the node is set to drain and is not down."""
    node = view.node(node_id)
    return node is not None and node.status.state is not NodeState.DOWN and node.is_invalid


def _is_lost_node(view: View, node_id: NodeID) -> bool:
    node = view.node(node_id)
    return node is None or node.is_invalid


def may_run(view: View, task: Task) -> bool:
    """Return whether the task's container may still be running, so that its end is worth waiting for.

    A task on a node that is down may be running too, but nothing waits for it.
    """
    if task.status.state not in PLACED:
        return False
    node = view.node(task.node_id)
    return node is not None and node.status.state is not NodeState.DOWN


def is_given_up(view: View, service: Service, slot: Slot, now: Timestamp) -> bool:
    """Return whether the slot has no wanted task and its restart policy forbids another.

    Such a slot still counts as filled.
    """
    return not slot.wanted and is_last(view, service, slot.newest, now)


def given_up_task(view: View, service: Service) -> Task | None:
    """Return a failed task of the current version or run that will not be restarted, or None."""
    cleanliness = Cleanliness(view, service)
    done = completed(view, service)
    for key, slot in roster(view, service).slots.items():
        task = slot.newest
        if slot.wanted or key in done or (not task.slot and is_lost(view, task)):
            continue
        if cleanliness.is_clean(task) and has_given_up(view, service, task):
            return task
    return None


def has_given_up(view: View, service: Service, task: Task) -> bool:
    """Return whether the task failed and its restart policy forbids another."""
    has_failed = task.state in FAILED_STATES or task.is_overdue
    return has_failed and is_last(view, service, task, task.observed_at)


def is_last(view: View, service: Service, task: Task, now: Timestamp) -> bool:
    """Return whether an ended or lost task is its slot's last: the policy forbids a restart."""
    if _is_retried(view, service, task):
        return False
    is_clean = Cleanliness(view, service).is_clean(task)
    spec = _get_spec(view, service, service.task_version if is_clean else task.spec_version)
    return not _permits_restart(spec, _count_anew(view, task, spec), task.observed_at or now)


def _count_anew(view: View, task: Task, spec: ServiceSpec) -> Task:
    """Return the task without its slot's attempts, if `spec` has brought another restart policy."""
    return (
        msgspec.structs.replace(task, restarts=()) if _has_other_policy(view, task, spec) else task
    )


def _has_other_policy(view: View, task: Task, spec: ServiceSpec) -> bool:
    return restart_policy(view.spec_of(task)) != restart_policy(spec)


def _is_retried(view: View, service: Service, task: Task) -> bool:
    """Return whether a client has deployed the same work again since this task failed at it."""
    current = view.current(service)
    if task.spec_version >= service.task_version or task.state not in FAILED_STATES:
        return False
    if service.job is None:
        return current.is_untried and Cleanliness(view, service).is_clean(task)
    return current.proven_at is not None and not is_scheduled(current.spec.labels)


def replacement(
    view: View, service: Service, old: Task, now: Timestamp, *, is_first: bool = False
) -> list[Change]:
    """Return the change that creates the successor of `old`, unless its policy or node forbids one.

    The successor waits until `old` has stopped, unless `is_first` lets it start first.
    """
    version = _replacement_version(view, service, old)
    spec = _get_spec(view, service, version)
    policy = restart_policy(spec)
    old = _count_anew(view, old, spec)
    if not _permits_restart(spec, old, now):
        return []
    if service.job and old.job_iteration != service.job.iteration:
        return []  # only the newest run gets new tasks
    if not old.slot and is_lost(view, old):
        return []  # a global service's slot ends with its node
    delay = _backoff_delay(view, service, policy, old)
    predecessor = None if is_first else blocker(view, old)
    task = new_task(
        view,
        service,
        now,
        slot=old.slot,
        node_id=NO_NODE if old.slot else old.node_id,
        is_held=bool(delay or predecessor),
    )
    task = msgspec.structs.replace(
        in_version(view, task, version),
        not_before=now + delay,
        replaces=predecessor,
    )
    # A version's first task is not a restart: an update watches it as one of its own.  But a new
    # policy comes without an update, and counts from the first end.
    is_restart = old.spec_version == version or (
        _has_other_policy(view, old, spec) and is_equivalent(view.spec_of(old), spec)
    )
    return [PutTask(record=_with_attempts(view, policy, old, task) if is_restart else task)]


def _replacement_version(view: View, service: Service, old: Task) -> Version:
    is_clean = Cleanliness(view, service).is_clean(old)
    return service.task_version if is_clean else slot_version(view, service, old)


def _get_spec(view: View, service: Service, version: Version) -> ServiceSpec:
    return view.specs_of(service.id)[version].spec


def _is_attempt(task: Task) -> bool:
    """Return whether the task ended by itself, and not with its node or engine."""
    was_lost = task.state is TaskState.ORPHANED or task.status.is_interrupted
    return task.is_terminal and not was_lost


def _backoff_delay(view: View, service: Service, policy: RestartPolicy, old: Task) -> int:
    """Return the restart delay.  Under `swarmd.restart-max-delay` it doubles with each early end."""
    delay = restart_delay(policy)
    max_delay: int = value(view.spec(service).labels, RESTART_MAX_DELAY) or 0
    if not _is_attempt(old):
        return min(delay, _MAX_INTERRUPTION_DELAY) if old.status.is_interrupted else 0
    if max_delay > delay and old.restarts and old.ended_within(max_delay):
        previous_delay = old.not_before - old.created_at
        return min(max_delay, max(delay, SECOND, 2 * previous_delay))
    return delay


def _with_attempts(view: View, policy: RestartPolicy, old: Task, task: Task) -> Task:
    """Return the new task with the record of its slot's attempts."""
    if not _is_attempt(old):
        return msgspec.structs.replace(task, restarts=old.restarts)
    history_length = policy.max_attempts or KEPT_WITHOUT_LIMIT
    restarts = (*old.restarts, task.created_at)[-history_length:]
    # A server that ran for a while has worked.  A one-shot task has not, however long it ran.
    is_consecutive = view.spec_of(old).runs_to_completion or old.ended_within(UPDATE_MONITOR)
    since = old.tried_since or old.running_at or old.observed_at
    return msgspec.structs.replace(
        task, restarts=restarts, tried_since=since if is_consecutive else 0
    )


def blocker(view: View, old: Task) -> TaskID | None:
    """Return the id of the task that must stop before the successor of `old` starts, or None."""
    task = view.task(awaited(view, old)) or old
    deciding_task = old if task.is_wanted else task
    return task.id if may_run(view, deciding_task) else None


def awaited(view: View, old: Task) -> TaskID:
    """Return the id of the task whose end the successor of `old` has to wait for.

    That is normally `old`.  But if `old` has never started, and its own predecessor is still
    stopping, it is that predecessor.
    """
    predecessor = view.task(old.replaces or "")
    has_started = old.running_at if old.is_terminal else old.state.rank >= TaskState.STARTING.rank
    if not has_started and predecessor is not None and may_run(view, predecessor):
        return predecessor.id
    return old.id


def _permits_restart(spec: ServiceSpec, task: Task, now: Timestamp) -> bool:
    """Return whether the restart policy lets a task follow `task`, which ended or was lost `now`."""
    policy = restart_policy(spec)
    if task.is_overdue or is_one_off(spec.labels):
        return False
    if task.status.is_interrupted and spec.runs_to_completion:
        return True  # its work must be done once, and an interruption is not an attempt
    if policy.condition is RestartCondition.NONE:
        return False
    is_success = task.state is TaskState.COMPLETE
    if is_success and (policy.condition is RestartCondition.ON_FAILURE or task.has_completed):
        return False
    if not policy.max_attempts or not _is_attempt(task):
        return True
    since = now - policy.window if policy.window else 0
    attempts_in_window = sum(since <= at < now for at in task.restarts)
    return attempts_in_window < policy.max_attempts


def release(view: View, service: Service, now: Timestamp) -> Step:
    """Let the READY tasks run once their delay has passed and their predecessor has stopped."""
    batch = Portion()
    wake_times: list[Timestamp] = []
    service_roster = roster(view, service)
    wanted_tasks = (task for slot in service_roster.slots.values() for task in slot.wanted)
    unsteady_tasks = (task for task in wanted_tasks if not task.is_terminal)
    ready = TaskState.READY
    waiting_tasks = [
        task
        for task in (*service_roster.quiet_tasks(), *unsteady_tasks)
        if task.desired_state is ready
    ]
    blockers = _find_blockers(view, service.id, waiting_tasks)
    timeouts: dict[Version, int] = {}
    for task in waiting_tasks:
        release_at = task.not_before
        predecessor = blockers.get(task.replaces)
        if predecessor is not None:
            if predecessor.spec_version not in timeouts:
                timeouts[predecessor.spec_version] = _predecessor_timeout(view.spec_of(predecessor))
            release_at = max(release_at, task.created_at + timeouts[predecessor.spec_version])
        if release_at > now:
            wake_times.append(release_at)
            continue
        change = PatchTask(id=task.id, desired_state=goal(task.job_iteration))
        if not batch.takes([change], Reason(Cause.WAIT_OVER)):
            break
    return batch.step(min(wake_times, default=None))


def _find_blockers(
    view: View, service_id: ServiceID, waiting: Sequence[Task]
) -> dict[TaskID | None, Task]:
    """Return the predecessors of the waiting tasks that may still run (see `may_run`), by id."""
    if not waiting:
        return {}
    tasks = view.tasks_of(service_id)
    predecessors = [tasks.get(task.replaces) for task in waiting if task.replaces]
    return {old.id: old for old in predecessors if old is not None and may_run(view, old)}


def end_unplaced(view: View, service: Service, now: Timestamp) -> Step:
    """End tasks that were asked to stop before assignment: no agent will report on them."""
    batch = Portion()
    history = roster(view, service).history
    unplaced = [task for task in history if task.status.state in UNPLACED_STATES]
    for task in unplaced:
        status = TaskStatus(
            state=TaskState.SHUTDOWN, timestamp=now, message="shutdown", err=task.status.err
        )
        status = task.stopped_as(status)
        if not batch.takes([PatchTask(id=task.id, status=status)], Reason(Cause.NEVER_ASSIGNED)):
            break
    return batch.step()


def _predecessor_timeout(spec: ServiceSpec) -> int:
    """Return how many nanoseconds a task waits for a predecessor of this spec to stop."""
    before_signal = request_limit(spec) + pre_stop_limit(spec)
    return max(OLD_TASK_WAIT, before_signal + stop_grace(spec) + STOP_MARGIN)
