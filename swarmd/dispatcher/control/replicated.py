"""Keeps as many slots of a replicated service filled as its spec asks for.

A *slot* is one numbered replica.  It is *filled* if it has a task that is meant to run (a *wanted*
task), or has no restarts left.  A *quiet* slot is in a steady state, and is represented only by its
single wanted task (see `slots`).  Missing slots get the lowest free numbers.  Surplus slots are
chosen so that the rest stays spread (`victims`).

Source: swarmkit orchestrator/replicated/services.go.
"""

import itertools
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from functools import partial
from operator import itemgetter

from swarmd.dispatcher.control.restart import is_given_up, may_run
from swarmd.dispatcher.control.slots import (
    Roster,
    Slot,
    alone,
    in_version,
    new_task,
    removal,
    roster,
)
from swarmd.dispatcher.control.step import CHANGE_TASKS, Portion, Step
from swarmd.dispatcher.control.versions import slot_version
from swarmd.dispatcher.scheduler.local_volumes import follows_volumes
from swarmd.dispatcher.scheduler.spread import label
from swarmd.dispatcher.scheduler.topology import domain, groupings
from swarmd.model.node import Node
from swarmd.model.reason import Cause, Reason
from swarmd.model.scheduling.constraints import spread_keys
from swarmd.model.service import Service
from swarmd.model.settings import is_one_off, is_ordered, is_stateful
from swarmd.model.spec import ServiceSpec
from swarmd.model.task import Task, TaskState
from swarmd.ports import Timestamp
from swarmd.store.entry import PutTask
from swarmd.store.view import View

#: A function that names the group, such as a node or a zone, that a placed task is in.
type _Grouping = Callable[[Task], str]
#: A task's groups, the outermost first.
type _Path = tuple[str, ...]


def replicated(view: View, service: Service, now: Timestamp) -> Step:
    """Create tasks for missing slots, and remove the slots that are surplus or no longer filled."""
    filled_slots: list[Slot] = []
    unfilled_slots: list[Slot] = []
    service_roster = roster(view, service)
    for slot in service_roster.slots.values():
        if slot.wanted or is_given_up(view, service, slot, now):
            filled_slots.append(slot)
        else:
            unfilled_slots.append(slot)
    replicas = view.scaled_spec(service).replicas
    missing_count = replicas - len(filled_slots) - service_roster.quiet_count
    batch = Portion()
    surplus_slots: Iterable[Slot] = ()
    if missing_count > 0:
        taken_numbers = (
            *(task.slot for task in service_roster.quiet_tasks()),
            *(slot.number for slot in filled_slots),
        )
        new_numbers = list(itertools.islice(_free_numbers(taken_numbers), missing_count))
        version = slot_version(view, service, None)
        is_held = is_one_off(view.spec(service).labels)  # until its client has attached
        for number in new_numbers:
            task = new_task(view, service, now, slot=number, is_held=is_held)
            task = in_version(view, task, version)
            if not batch.takes([PutTask(record=task)], Reason(Cause.MISSING_REPLICA)):
                break
        reused_numbers = frozenset(new_numbers)
        unfilled_slots = [slot for slot in unfilled_slots if slot.number not in reused_numbers]
    if missing_count < 0 and _keeps_lowest_slots(view.bound_spec(service)):
        surplus_slots = _iter_highest_slots(
            view,
            service,
            [*filled_slots, *map(alone, service_roster.quiet_tasks())],
            -missing_count,
        )
    elif missing_count < 0:
        outer_groups = _list_outer_groups(view, service)
        surplus_slots = victims(
            filled_slots, service_roster, replicas, _get_partner_or_node, outer_groups
        )
    to_remove = [*unfilled_slots, *itertools.islice(surplus_slots, CHANGE_TASKS)]
    for slot in service_roster.whole(to_remove):
        if not batch.takes(removal(slot), Reason(Cause.SURPLUS_REPLICA)):
            break
    return batch.step()


def _keeps_lowest_slots(spec: ServiceSpec) -> bool:
    """Whether a slot's number matters, as it does if the lowest has the oldest data."""
    return is_stateful(spec.labels) or follows_volumes(spec)


def _iter_highest_slots(
    view: View, service: Service, slots: list[Slot], count: int
) -> Iterator[Slot]:
    """Yield the `count` slots with the highest numbers, for removal.

    In an ordered service, a slot is yielded only after the slot above it has stopped.
    """
    is_serial = is_ordered(view.spec(service).labels)
    tasks = view.tasks_of(service.id).values()
    stopping = [task for task in tasks if task.desired_state is TaskState.REMOVE]
    for slot in sorted(slots, key=lambda slot: -slot.number)[:count]:
        if is_serial and any(may_run(view, task) for task in stopping):
            return
        yield slot
        stopping = list(slot.tasks)


def victims(
    slots: Iterable[Slot],
    listed: Roster,
    keep: int,
    group: _Grouping,
    outer_groups: Sequence[_Grouping] = (),
) -> Iterator[Slot]:
    """Yield the slots that a scale-down removes, in order, from `slots` and the quiet ones.

    Slots in transition or without a node are removed first.  The others are ranked, with running
    slots and lower numbers first, and are then numbered within their group.  The slots with the
    highest such numbers go, which keeps the groups balanced.  `outer_groups` count before `group`,
    as zones do before nodes.

    Removing the first few does not change the choice of the rest, so a scale-down may take several
    rounds.
    """
    # Each row says whether the slot is not ready, its number, and the slot or its quiet task.
    rows: list[tuple[bool, int, Task | Slot]]
    rows = [(not task.is_ready, task.slot, task) for task in listed.quiet_tasks()]
    rows += [(not slot.is_running, slot.number, slot) for slot in slots]
    rows.sort(key=itemgetter(0, 1))
    levels = (*outer_groups, group)
    paths: dict[int, _Path] = {}
    unsettled = []
    for position, (_, _, entry) in enumerate(rows):
        task = entry if isinstance(entry, Task) else _find_settled_task(entry)
        if task is None:
            unsettled.append(position)
        else:
            paths[position] = tuple(level(task) for level in levels)
    order = [*_interleave_groups(paths, len(levels)), *unsettled]
    for position in reversed(order[keep:]):
        _, _, victim = rows[position]
        yield alone(victim) if isinstance(victim, Task) else victim


def _interleave_groups(paths: Mapping[int, _Path], depth: int) -> list[int]:
    """Order the positions so that each prefix of the order is spread evenly at every level."""
    order = list(paths)
    for length in range(depth, 0, -1):
        group_sizes: dict[_Path, int] = {}
        ranked = []
        for position in order:
            branch = paths[position][:length]
            group_sizes[branch] = group_sizes.get(branch, 0) + 1
            ranked.append((group_sizes[branch], position))
        order = [position for _, position in sorted(ranked)]
    return order


def _find_settled_task(slot: Slot) -> Task | None:
    """Return the slot's only wanted task, if that has a node."""
    return slot.wanted[0] if len(slot.wanted) == 1 and slot.wanted[0].node_id else None


def _list_outer_groups(view: View, service: Service) -> list[_Grouping]:
    """Return the groupings that the scheduler spreads over before nodes: GROUP_BY, preferences."""
    spec = view.spec(service)
    readers = [partial(domain, term) for term in groupings(spec)[:1]]
    readers += [partial(label, descriptor) for descriptor in spread_keys(spec)]

    def group(read: Callable[[Node], str], task: Task) -> str:
        node = view.node(task.node_id)
        return read(node) if node else ""

    return [partial(group, read) for read in readers]


def _get_partner_or_node(task: Task) -> str:
    return task.partners[0].task_id if task.partners else task.node_id


def _free_numbers(taken: Iterable[int]) -> Iterator[int]:
    occupied = frozenset(taken)
    number = 0
    while True:
        number += 1
        if number not in occupied:
            yield number
