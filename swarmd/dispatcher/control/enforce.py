"""Stops the tasks that may no longer stay on their nodes.

If an operator changes a label or a node loses resources, the task is stopped with a reason and
replaced elsewhere.  If a node is deleted or down for a day, its tasks become ORPHANED.

Tasks on paused nodes are left alone.  So are the tasks of a service with new constraints, as long
as their node meets the old ones: the update moves those, at its configured pace.  A task
with data stays until the move of that data stops it (`data_moves`).

Source: swarmkit orchestrator/constraintenforcer; dispatcher.go moveTasksToOrphaned.  There the
manager writes REJECTED over what the agent observed, and gives the task's address to another task
while its container still runs.  Here only the agent says that a container has ended.
"""

from collections.abc import Collection, Iterator

import msgspec

from swarmd.dispatcher.control.data_moves import awaits_move
from swarmd.dispatcher.control.reasons import node_reason
from swarmd.dispatcher.control.restart import replacement
from swarmd.dispatcher.control.slots import key_of, roster
from swarmd.dispatcher.control.spared import is_serving_unattended
from swarmd.dispatcher.control.step import NOTHING, Portion, Step, Wake, earliest
from swarmd.dispatcher.scheduler.constraints import matches
from swarmd.dispatcher.scheduler.partners import lost_partner
from swarmd.dispatcher.scheduler.resources import unfounded
from swarmd.model.containers.container_options import NO_OPTIONS, options_of
from swarmd.model.containers.grants import missing_grants
from swarmd.model.ids import NodeID, TaskID
from swarmd.model.node import Availability, Node, NodeState
from swarmd.model.reason import Cause, Reason
from swarmd.model.service import Service
from swarmd.model.spec import SECOND, Placement, Reservations
from swarmd.model.task import Task, TaskState
from swarmd.ports import Timestamp
from swarmd.store.entry import Change, PatchTask
from swarmd.store.usage import NodeUsage, reservations
from swarmd.store.view import View

ORPHAN_AFTER = 24 * 3600 * SECOND
#: The time that a node gets to remove its containers after it announced that it leaves.
LEAVING = 60 * SECOND


def enforce(view: View, service: Service, now: Timestamp) -> Step:
    """Reject tasks whose node no longer meets the service's constraints or lacks resources."""
    spec = view.spec(service)
    placement = spec.task_template.placement or Placement()
    reserved = reservations(spec)
    has_reservations = reserved.nano_cpus or reserved.memory_bytes or reserved.generic_resources
    if not (placement.constraints or has_reservations):
        return NOTHING
    tasks = view.tasks_of(service.id).values()
    nodes = filter(None, map(view.node, dict.fromkeys(task.node_id for task in tasks)))
    active_nodes = (node for node in nodes if node.spec.availability is Availability.ACTIVE)
    suspect_nodes = {
        node.id: node
        for node in active_nodes
        if not matches(placement.constraints, node)
        or _is_overcommitted(node, view.usage(node.id), reserved)
        or _find_invalid_claims(view, node, reserved)
    }
    if not suspect_nodes:
        return NOTHING
    batch = Portion()
    remaining_usage: dict[NodeID, NodeUsage] = {}
    for task in [task for task in tasks if task.node_id in suspect_nodes]:
        node = suspect_nodes[task.node_id]
        usage = remaining_usage.get(node.id) or view.usage(node.id)
        if not _is_enforceable(task):
            continue
        meets_constraints = matches(placement.constraints, node)
        may_stay = meets_constraints or _meets_original_constraints(view, task, node)
        if not (may_stay or awaits_move(view, service, task)):
            cause = Cause.CONSTRAINT_UNMET
            err = "assigned node no longer meets constraints"
        elif _is_overcommitted(node, usage, reserved) or (
            task.id in _find_invalid_claims(view, node, reserved)
        ):
            cause = Cause.OVERCOMMITTED
            err = "insufficient resources on assigned node"
        else:
            continue
        remaining_usage[node.id] = usage.plus(task, reserved, -1)
        reason = node_reason(view, node.id, cause)
        if not batch.takes(_reject(view, service, task, err, now), reason):
            break
    return batch.step()


def enforce_options(view: View, service: Service, now: Timestamp) -> Step:
    """Replace the tasks that can no longer run with their container options.

    That happens if the node no longer allows a device or privilege that the task needs.  It also
    happens when the task's *partner* has ended: the task whose namespaces or volumes it shares.
    """
    options = {
        version: options_of(stored.spec) for version, stored in view.specs_of(service.id).items()
    }
    if all(entry == NO_OPTIONS for entry in options.values()):
        return NOTHING
    batch = Portion()
    for task in filter(_is_enforceable, view.tasks_of(service.id).values()):
        node = view.node(task.node_id)
        if node and (missing := missing_grants(options[task.spec_version], node.grants)):
            reason = node_reason(view, node.id, Cause.GRANT_WITHDRAWN)
            err = f"assigned node no longer allows {', '.join(missing)}"
        elif partner := lost_partner(view, task):
            reason = Reason(Cause.PARTNER_ENDED, partner.service)
            err = f"the task of {partner.service} whose namespaces or volumes it used has ended"
        else:
            continue
        if not batch.takes(_reject(view, service, task, err, now), reason):
            break
    return batch.step()


def _meets_original_constraints(view: View, task: Task, node: Node) -> bool:
    """Return whether the node meets the constraints that the task itself was made with."""
    placement = view.spec_of(task).task_template.placement or Placement()
    return matches(placement.constraints, node)


def _reject(view: View, service: Service, task: Task, err: str, now: Timestamp) -> Iterator[Change]:
    """Stop the task with an error, and replace it unless its slot has a newer one."""
    status = msgspec.structs.replace(
        task.status, timestamp=now, message="task rejected by constraint enforcer", err=err
    )
    yield PatchTask(id=task.id, desired_state=TaskState.SHUTDOWN, status=status)
    if not _has_newer_task(view, service, task):
        yield from replacement(view, service, task, now)


def _find_invalid_claims(view: View, node: Node, reserved: Reservations) -> Collection[TaskID]:
    """Return the tasks that claim generic resources which the node does not have."""
    if not reserved.generic_resources or node.description is None:
        return ()
    return unfounded(node, view.tasks_on(node.id).values())


def _has_newer_task(view: View, service: Service, task: Task) -> bool:
    """Return whether the task's slot already has a newer wanted task."""
    slot = roster(view, service).slots.get(key_of(task))
    return slot is not None and any(other.created_at > task.created_at for other in slot.wanted)


def _is_enforceable(task: Task) -> bool:
    return task.is_active and task.state.rank >= TaskState.ASSIGNED.rank


def _is_overcommitted(node: Node, usage: NodeUsage, reserved: Reservations) -> bool:
    """Return whether the node is overcommitted in a resource that `reserved` asks for."""
    if node.description is None:
        return False
    capacity = node.description.resources
    return (reserved.nano_cpus > 0 and usage.nano_cpus > capacity.nano_cpus) or (
        reserved.memory_bytes > 0 and usage.memory_bytes > capacity.memory_bytes
    )


def orphan(view: View, tasks: Collection[Task], now: Timestamp) -> Step:
    """Mark tasks ORPHANED whose node was deleted, has left, or has been down for a day.

    An orphaned task counts as ended, so its addresses and reservations become free.
    """
    batch = Portion()
    wake: Wake = None
    node_ids = dict.fromkeys(task.node_id for task in tasks)
    absent_nodes = {node_id: view.node(node_id) for node_id in node_ids if is_away(view, node_id)}
    for task in [task for task in tasks if task.node_id in absent_nodes]:
        node = absent_nodes[task.node_id]
        if task.is_terminal or is_serving_unattended(view, task):
            continue
        orphan_at, message = given_up(node, now)
        if orphan_at > now:
            wake = earliest(wake, orphan_at)
            continue
        status = msgspec.structs.replace(
            task.status,
            state=TaskState.ORPHANED,
            timestamp=now,
            message=message,
        )
        if not batch.takes([PatchTask(id=task.id, status=status)], node_reason(view, task.node_id)):
            break
    return batch.step(wake)


def given_up(node: Node | None, now: Timestamp) -> tuple[Timestamp, str]:
    """Return when the tasks of a down or deleted node become ORPHANED, and the message for them."""
    if node is None:
        return now, "Task belonged to a node that has been deleted"
    if node.status.has_left:
        return node.status.since + LEAVING, "Task belonged to a node that has left the swarm"
    return node.status.since + ORPHAN_AFTER, "Task's node has been down for 24 hours"


def is_away(view: View, node_id: NodeID) -> bool:
    """Return whether a node that something was placed on is down or gone."""
    if not node_id:
        return False
    node = view.node(node_id)
    return node is None or node.status.state is NodeState.DOWN
