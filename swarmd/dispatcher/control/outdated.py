"""Finds the slots that an update has yet to bring in line with the spec.

A *slot* is one replica of a service, and its *wanted* tasks are those meant to run.  A task is
*clean* if it matches the current spec, and a slot with an outdated task is *dirty*.  A *quiet* slot
is in a steady state, and is represented only by its single wanted task (see `slots`).  A version is
*untried* until it has been seen to work.
"""

from collections.abc import Container, Sequence

import msgspec

from swarmd.dispatcher.control.global_services import takes_updates
from swarmd.dispatcher.control.restart import is_given_up, is_last
from swarmd.dispatcher.control.slots import (
    Cleanliness,
    Slot,
    SlotKey,
    alone,
    in_order,
    key_of,
    roster,
)
from swarmd.model.service import Service
from swarmd.model.task import FAILED_STATES, Task, TaskState
from swarmd.ports import Timestamp
from swarmd.store.view import View


class Work(msgspec.Struct, frozen=True, kw_only=True):
    """The slots that an update covers: those with a wanted task, or with no restarts left."""

    #: the number of these slots
    count: int
    #: the outdated quiet slots (see `slots.Roster`) in order, each represented by its task
    quiet: Sequence[Task]
    #: the other outdated slots, in order
    slots: Sequence[Slot]

    @property
    def dirty_count(self) -> int:
        """The number of slots that remain to be replaced."""
        return len(self.quiet) + len(self.slots)


def work_of(view: View, service: Service, clean: Cleanliness, now: Timestamp) -> Work:
    """Return the work that is left for an update of the service."""
    service_roster = roster(view, service)
    slots = [
        slot
        for slot in service_roster.slots.values()
        if slot.wanted or is_given_up(view, service, slot, now)
    ]
    version = service.spec_version
    outdated_quiet_tasks = [
        task
        for task in service_roster.quiet_tasks()
        if task.spec_version != version
        and not clean.is_clean(task)
        and not _is_node_skipped(view, service, task.node_id)
    ]
    if outdated_quiet_tasks:  # scanning the history is expensive
        failed_slots = _find_failed_slots(view, service, now)
        outdated_quiet_tasks = [
            task for task in outdated_quiet_tasks if key_of(task) not in failed_slots
        ]
    untried_versions = {
        version for version, stored in view.specs_of(service.id).items() if stored.is_untried
    }
    untried_slots = [
        alone(task) for task in outdated_quiet_tasks if task.spec_version in untried_versions
    ]
    dirty_slots = []
    for slot in sorted((*slots, *untried_slots), key=in_order):
        if not _is_dirty(slot, clean):
            continue
        is_skipped = _is_node_skipped(view, service, slot.key)
        # A replacement that has begun on a skipped node is still finished.
        if not is_skipped or any(map(clean.is_clean, slot.wanted)):
            dirty_slots.append(slot)
    return Work(
        count=service_roster.quiet_count + len(slots),
        quiet=sorted(
            (task for task in outdated_quiet_tasks if task.spec_version not in untried_versions),
            key=lambda task: (task.slot, task.node_id),
        ),
        slots=dirty_slots,
    )


def _find_failed_slots(view: View, service: Service, now: Timestamp) -> Container[SlotKey]:
    """Return the slots whose new task failed in this update and will not be restarted.

    An old task that a start-first update leaves running there serves until the next update.
    """
    status = service.update_status
    if status is None:
        return ()
    newest: dict[SlotKey, Task] = {}
    for task in roster(view, service).history:
        if task.spec_version == service.spec_version and task.created_at >= status.started_at:
            last = newest.setdefault(key_of(task), task)
            newest[key_of(task)] = max(last, task, key=lambda candidate: candidate.created_at)
    return {
        key
        for key, task in newest.items()
        if task.state in (*FAILED_STATES, TaskState.COMPLETE) and is_last(view, service, task, now)
    }


def _is_node_skipped(view: View, service: Service, node_id: str) -> bool:
    """Return whether an update skips a global service's task on this paused or ineligible node.

    An update does not wait for such a node.  Once the node accepts tasks again, another update
    covers it.
    """
    spec = view.spec(service)
    node = view.node(node_id)
    return spec.mode.kind.is_per_node and node is not None and not takes_updates(spec, node)


def _is_dirty(slot: Slot, cleanliness: Cleanliness) -> bool:
    """Return whether the slot has an outdated task for the update to replace."""
    if len(slot.wanted) > 1:
        # Two up-to-date tasks in a slot are a move in progress (`drain`).
        return not all(map(cleanliness.is_clean, slot.wanted))
    return not cleanliness.is_clean(slot.wanted[0] if slot.wanted else slot.newest)
