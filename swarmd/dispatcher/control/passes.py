"""Decides one round of the control loop, by running passes over the services that are due.

A *pass* is a pure function that decides one kind of change, such as restarting ended tasks.  A
service is *dirty* if a change may have affected it.  The passes run in this order:

    of a service:  orphan → bind_data → enforce_options → track_volumes → remove_successors → renew
                   → enforce → prove_before_canary → stop_canaries → drain → restart
                   → replicated | global → update → prove → release_homes → end_unplaced → release
                   → rebalance → reap
    of a job:      orphan → enforce_options → schedule → retire → expire → enforce → restart
                   → replicated | global job → prove → end_unplaced → release → reap
    across:        allocate (networks) → bind_data → allocate (services and tasks) → follow_data
                   → place → preempt → settle_spared → hand_on_volumes → expect_copies → bind_homes
                   → allocate (nodes) → unused revisions; dismiss_claims comes first

After a user's order to stop, start or restart a service, `stop_tasks` and `start_tasks` come first.
Stopped and one-off services skip most passes.

Each pass sees the cluster as the earlier passes would leave it, so a new service goes from its spec
to placed tasks in one commit.  Running the passes on a service that is not dirty changes nothing.
A property test checks that.
"""

from collections.abc import Callable
from typing import assert_never

import msgspec

from swarmd.dispatcher.control.allocate import (
    allocate_bridge_nodes,
    allocate_networks,
    allocate_node,
    allocate_nodes,
    allocate_service,
)
from swarmd.dispatcher.control.bindings import bind_data, hand_on_volumes, release_binding
from swarmd.dispatcher.control.canary import stop_canaries
from swarmd.dispatcher.control.draft import Draft
from swarmd.dispatcher.control.drain import drain
from swarmd.dispatcher.control.enforce import enforce, enforce_options, orphan
from swarmd.dispatcher.control.global_services import global_service
from swarmd.dispatcher.control.homes import bind_homes, dismiss_claims, release_homes
from swarmd.dispatcher.control.jobs import expire, global_job, replicated_job, retire, schedule
from swarmd.dispatcher.control.kept_volumes import expect_copies, follow_data
from swarmd.dispatcher.control.preempt import preempt
from swarmd.dispatcher.control.prove import prove, prove_before_canary
from swarmd.dispatcher.control.reap import reap, reap_gone
from swarmd.dispatcher.control.rebalance import rebalance
from swarmd.dispatcher.control.replicated import replicated
from swarmd.dispatcher.control.restart import end_unplaced, release, restart
from swarmd.dispatcher.control.revisions import renew, unused
from swarmd.dispatcher.control.slot_volumes import track_volumes
from swarmd.dispatcher.control.spared import remove_successors, settle_spared
from swarmd.dispatcher.control.step import CHANGE_TASKS, Step, earliest
from swarmd.dispatcher.control.stopping import start_tasks, stop_tasks
from swarmd.dispatcher.control.update import update
from swarmd.dispatcher.scheduler.filters import priority_of
from swarmd.dispatcher.scheduler.place import needs_usage, place
from swarmd.model.ids import NetworkID, NodeID, ServiceID, TaskID
from swarmd.model.service import Service
from swarmd.model.settings import is_one_off, is_sticky
from swarmd.model.spec import ModeKind
from swarmd.model.task import TaskState
from swarmd.model.usage import Usage
from swarmd.ports import Timestamp
from swarmd.store.entry import Change
from swarmd.store.view import Contact, View

Pass = Callable[[View, Service, Timestamp], Step]


class Plan(msgspec.Struct, frozen=True, kw_only=True):
    """What a round decided."""

    changes: tuple[Change, ...]
    #: service → when to process it again even if nothing changes
    wakes: dict[ServiceID, Timestamp]
    #: services with tasks that found no place or no address, or that wait for their turn to move
    waiting: frozenset[ServiceID]
    #: those of them that wait only for a change of a node, or of a service that they depend on
    blocked: frozenset[ServiceID] = frozenset()
    #: services that could not be finished in one round
    unfinished: frozenset[ServiceID]
    #: whether some waiting service can be placed only in a round that has `DirtySet.usage`
    needs_usage: bool = False


class DirtySet(msgspec.Struct, frozen=True, kw_only=True):
    """The work of one round: which services to process, and whether nodes too."""

    services: tuple[ServiceID, ...]
    #: whether nodes, networks or the cluster changed
    has_nodes: bool
    #: an estimate of the tasks that the passes will examine
    task_count: int = 0
    #: the measured usage of the nodes that answered; None if it has to be collected first
    usage: Usage | None = {}
    #: whether schedules start the runs that are due
    starts_runs: bool = True
    contact: Contact = Contact()


def control(view: View, dirty_set: DirtySet, now: Timestamp) -> Plan:
    """Run one round over the services of the dirty set, in their order."""
    dirty_ids = dirty_set.services
    draft = Draft(view, now)
    draft.after.contact = dirty_set.contact
    if view.cluster is None:
        return Plan(changes=(), wakes={}, waiting=frozenset(), unfinished=frozenset())
    if dirty_set.has_nodes:
        draft.add(allocate_networks(draft.after))
        draft.add(dismiss_claims(draft.after, now))
    steps = {service_id: _reconcile(draft, dirty_set, service_id, now) for service_id in dirty_ids}
    by_priority = sorted(dirty_ids, key=lambda service_id: -priority_of(draft.after, service_id))
    blocked_tasks: set[TaskID] = set()
    is_fully_placed = {
        service_id: _allocate_and_place(draft, service_id, now, dirty_set.usage, blocked_tasks)
        for service_id in by_priority
    }
    services = filter(None, map(draft.after.service, dirty_ids))
    if dirty_set.has_nodes:
        # Every node takes part in the ingress network: the mesh answers on all of them.
        draft.add(allocate_nodes(draft.after))
        draft.add(allocate_bridge_nodes(draft.after))
    draft.add(unused(view, draft.after, draft.deletes))
    unplaced = {service_id: _find_unplaced(draft.after, service_id) for service_id in dirty_ids}
    waiting = frozenset(
        service_id
        for service_id in dirty_ids
        if steps[service_id].is_waiting or unplaced[service_id]
    )
    return Plan(
        changes=tuple(draft.changes()),
        wakes={
            service_id: step.wake_at
            for service_id, step in steps.items()
            if step.wake_at is not None
        },
        waiting=waiting,
        blocked=frozenset(
            service_id
            for service_id in waiting
            if not steps[service_id].is_waiting and unplaced[service_id] <= blocked_tasks
        ),
        unfinished=frozenset(
            service_id
            for service_id in dirty_ids
            if steps[service_id].is_unfinished or not is_fully_placed[service_id]
        ),
        needs_usage=(
            dirty_set.usage is None
            and any(needs_usage(draft.after, service) for service in services)
        ),
    )


def _reconcile(draft: Draft, dirty_set: DirtySet, service_id: ServiceID, now: Timestamp) -> Step:
    """Apply one service's passes to the draft; return their combined wake-up time and flags."""
    step = orphan(draft.after, draft.after.tasks_of(service_id).values(), now)
    draft.add(step.changes)
    service = draft.after.service(service_id)
    if service is None:
        draft.add(release_binding(draft.after, service_id, now))
        removal_step = reap_gone(draft.after, service_id)
        draft.add(removal_step.changes)
        is_unfinished = step.is_unfinished or removal_step.is_unfinished
        return Step(wake_at=step.wake_at, is_unfinished=is_unfinished)
    draft.add(bind_data(draft.after, service, now))
    wake = step.wake_at
    is_waiting = False
    for run_pass in (enforce_options, *_select_passes(draft.after, service)):
        if step.is_unfinished:
            break  # the next pass would see a service that is half done
        if run_pass is schedule and not dirty_set.starts_runs:
            continue
        step = run_pass(draft.after, service, now)
        if step.changes:
            draft.add(step.changes)
            service = draft.after.services()[service_id]  # `update` writes the record
        if step.wake_at is not None:
            wake = earliest(wake, step.wake_at)
        is_waiting |= step.is_waiting
    return Step(wake_at=wake, is_unfinished=step.is_unfinished, is_waiting=is_waiting)


def _select_passes(view: View, service: Service) -> tuple[Pass, ...]:
    if service.is_stopped:
        return (stop_tasks, end_unplaced, reap)
    order_passes = (stop_tasks, start_tasks) if service.order else ()
    spec = view.spec(service)
    if is_one_off(spec.labels) and spec.mode.replicated:  # nothing may replace its task
        return (enforce, restart, replicated, *order_passes, end_unplaced, reap)
    return (*order_passes, *_passes_for_mode(view, service))


def _passes_for_mode(view: View, service: Service) -> tuple[Pass, ...]:
    tidy = (end_unplaced, release)
    spec = view.spec(service)
    match kind := spec.mode.kind:
        case ModeKind.REPLICATED:
            track = (track_volumes,) if spec.mounts else ()
            fill = (renew, enforce, prove_before_canary, stop_canaries, drain, restart, replicated)
            roll_out = (update, prove, release_homes)
            return (*track, remove_successors, *fill, *roll_out, *tidy, rebalance, reap)
        case ModeKind.GLOBAL:
            return (renew, enforce, restart, global_service, update, prove, *tidy, reap)
        case ModeKind.REPLICATED_JOB:
            return (schedule, retire, expire, enforce, restart, replicated_job, prove, *tidy, reap)
        case ModeKind.GLOBAL_JOB:
            return (schedule, retire, expire, enforce, restart, global_job, prove, *tidy, reap)
        case _:
            assert_never(kind)


def _allocate_and_place(
    draft: Draft, service_id: ServiceID, now: Timestamp, usage: Usage | None, blocked: set[TaskID]
) -> bool:
    """Allocate addresses and place the service's tasks; for `blocked`, see `place`.

    Return False if the round's limit was reached, so that more may remain.
    """
    service = draft.after.service(service_id)
    if service is None:
        return True
    # Another service of this round may just have got a home for one of this one's volumes.
    draft.add(bind_data(draft.after, service, now))
    allocations = allocate_service(draft.after, service, now)
    draft.add(allocations)
    service = draft.after.service(service_id)
    assert service is not None
    draft.add(bind_homes(draft.after, service, now))  # the service may just have become sticky
    has_volume_records = is_sticky(draft.after.bound_spec(service).labels)
    if has_volume_records:
        draft.add(follow_data(draft.after, service, now))
    if usage is None and needs_usage(draft.after, service):
        return len(allocations) < CHANGE_TASKS
    placed_count = draft.add(
        place(draft.after, service, now, most=CHANGE_TASKS, usage=usage or {}, blocked=blocked)
    )
    if placed_count < CHANGE_TASKS:
        draft.add(preempt(draft.after, service, now))
    draft.add(settle_spared(draft.after, service))
    if has_volume_records:
        draft.add(hand_on_volumes(draft.after, service, now))
        draft.add(expect_copies(draft.after, service, now))
    draft.add(bind_homes(draft.after, service, now))
    for node_id in _find_nodes_without_address(draft.after, service_id):
        draft.add(allocate_node(draft.after, node_id))
    return len(allocations) < CHANGE_TASKS and placed_count < CHANGE_TASKS


def _find_nodes_without_address(view: View, service_id: ServiceID) -> list[NodeID]:
    """Return the nodes with a newly assigned task that lack an address in one of its networks."""
    networks_by_node: dict[NodeID, dict[NetworkID, None]] = {}
    for task in view.tasks_of(service_id).values():
        if task.attachments and task.status.state is TaskState.ASSIGNED:
            networks = networks_by_node.setdefault(task.node_id, {})
            for attachment in task.attachments:
                networks[attachment.network_id] = None
    return [
        node_id
        for node_id, networks in networks_by_node.items()
        if (node := view.node(node_id)) is not None
        and any(node.address_in(network_id) is None for network_id in networks)
    ]


def _find_unplaced(view: View, service_id: ServiceID) -> set[TaskID]:
    new = TaskState.NEW
    pending = TaskState.PENDING
    tasks = view.tasks_of(service_id).values()
    return {task.id for task in tasks if task.status.state in (new, pending) and task.is_wanted}
