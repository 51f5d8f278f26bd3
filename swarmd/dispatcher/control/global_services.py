"""Keeps one task of a global service on every node that fits.

A node fits if it satisfies the constraints and is neither down nor draining; one whose session is
UNKNOWN or DISCONNECTED still counts.  A paused node keeps its task and gets no new one.

Each node is one *slot* of the service.  A slot is *filled* if it has a task that is meant to run,
or if its restart policy allows no further task.

Source: swarmkit orchestrator/global/global.go.
"""

from collections.abc import Callable

from swarmd.dispatcher.control.reasons import node_reason
from swarmd.dispatcher.control.restart import is_given_up
from swarmd.dispatcher.control.slots import Slot, in_version, new_task, removal, slots_of
from swarmd.dispatcher.control.spared import is_spared
from swarmd.dispatcher.control.step import Portion, Step
from swarmd.dispatcher.control.versions import slot_version
from swarmd.dispatcher.scheduler.constraints import matches, untolerated
from swarmd.model.node import Availability, Node
from swarmd.model.reason import Cause, Reason
from swarmd.model.service import Service
from swarmd.model.spec import Placement, ServiceSpec
from swarmd.model.task import TaskState
from swarmd.ports import Timestamp
from swarmd.store.entry import Change, PatchTask, PutTask
from swarmd.store.view import View

_ELIGIBLE = Reason(Cause.NODE_ELIGIBLE)


def global_service(view: View, service: Service, now: Timestamp) -> Step:
    """Add tasks to nodes that fit, shut down those on nodes that do not."""

    def is_filled(slot: Slot | None) -> bool:
        return slot is not None and (bool(slot.wanted) or is_given_up(view, service, slot, now))

    return on_each_node(view, service, now, is_filled)


def on_each_node(
    view: View, service: Service, now: Timestamp, is_filled: Callable[[Slot | None], bool]
) -> Step:
    """Add a task to each eligible node whose slot is not filled; stop those on ineligible nodes."""
    spec = view.spec(service)
    slots = slots_of(view, service)
    batch = Portion()
    for node in view.nodes().values():
        slot = slots.pop(node.id, None)
        changes: list[Change] = []
        reason = _ELIGIBLE
        if not fits(spec, node):
            changes = _shut_down(view, service, slot)
            reason = node_reason(view, node.id, Cause.CONSTRAINT_UNMET)
        elif _accepts_new_tasks(spec, node) and not is_filled(slot):
            task = new_task(view, service, now, node_id=node.id)
            changes = [PutTask(record=in_version(view, task, slot_version(view, service, None)))]
        if changes and not batch.takes(changes, reason):
            return batch.step()
    for slot in slots.values():  # the remaining slots belong to deleted nodes
        if not batch.takes(removal(slot), node_reason(view, slot.newest.node_id)):
            break
    return batch.step()


def fits(spec: ServiceSpec, node: Node) -> bool:
    """Return whether a global service of this spec has a task on the node."""
    placement = spec.task_template.placement or Placement()
    return not node.is_invalid and matches(placement.constraints, node)


def takes_updates(spec: ServiceSpec, node: Node) -> bool:
    """Return whether an update may replace the service's task here.  A paused node is skipped."""
    return _accepts_new_tasks(spec, node) and fits(spec, node)


def _accepts_new_tasks(spec: ServiceSpec, node: Node) -> bool:
    """Return whether the node is active.

    A taint that the service does not tolerate acts as a pause.
    """
    is_active = node.spec.availability is Availability.ACTIVE
    return is_active and not untolerated(node.spec.labels, spec.labels)


def _shut_down(view: View, service: Service, slot: Slot | None) -> list[Change]:
    """Stop the slot's wanted tasks, except those that may stay while their node is down."""
    wanted = slot.wanted if slot else ()
    stopped = (task for task in wanted if not is_spared(view, service, wanted, task))
    return [PatchTask(id=task.id, desired_state=TaskState.SHUTDOWN) for task in stopped]
