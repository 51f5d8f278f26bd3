"""Replicated services: as many filled slots as the spec asks for.

A slot is filled if it has a wanted task, or no restarts left.  Missing slots get the lowest free
numbers; surplus ones are chosen in Swarm's order (`victims`).

Source: swarmkit orchestrator/replicated/services.go.
"""

import itertools
from collections.abc import Callable, Iterable, Iterator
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
from swarmd.dispatcher.scheduler.topology import domain, groupings
from swarmd.model.ids import NO_NODE
from swarmd.model.reason import Cause, Reason
from swarmd.model.service import Service
from swarmd.model.settings import is_one_off, is_ordered, is_stateful
from swarmd.model.task import Task, TaskState
from swarmd.ports import Timestamp
from swarmd.store.entry import PutTask
from swarmd.store.view import View


def replicated(view: View, service: Service, now: Timestamp) -> Step:
    """Fill missing slots, and remove surplus and dead ones."""
    filled: list[Slot] = []
    dead: list[Slot] = []
    service_roster = roster(view, service)
    for slot in service_roster.slots.values():
        is_filled = slot.wanted or is_given_up(view, service, slot, now)
        (filled if is_filled else dead).append(slot)
    wanted = view.scaled_spec(service).replicas
    missing = wanted - len(filled) - service_roster.quiet_count
    portion = Portion()
    surplus: Iterable[Slot] = ()
    if missing > 0:
        taken = (*(t.slot for t in service_roster.quiet_tasks()), *(slot.number for slot in filled))
        new = list(itertools.islice(_free_numbers(taken), missing))
        version = slot_version(view, service, None)
        is_held = is_one_off(view.spec(service).labels)  # until its client has attached
        for number in new:
            task = new_task(view, service, now, slot=number, is_held=is_held)
            task = in_version(view, task, version)
            if not portion.takes([PutTask(record=task)], Reason(Cause.MISSING_REPLICA)):
                break
        reused = frozenset(new)
        dead = [slot for slot in dead if slot.number not in reused]
    if missing < 0 and is_stateful(view.spec(service).labels):
        surplus = _iter_highest_slots(
            view, service, [*filled, *map(alone, service_roster.quiet_tasks())], -missing
        )
    elif missing < 0:
        surplus = victims(filled, service_roster, wanted, _grouping(view, service))
    to_remove = [*dead, *itertools.islice(surplus, CHANGE_TASKS)]
    for slot in service_roster.whole(to_remove):
        if not portion.takes(removal(slot), Reason(Cause.SURPLUS_REPLICA)):
            break
    return portion.step()


def _iter_highest_slots(
    view: View, service: Service, slots: list[Slot], count: int
) -> Iterator[Slot]:
    """Yield the highest slots.  In an ordered service, each waits until the one above has stopped."""
    is_serial = is_ordered(view.spec(service).labels)
    tasks = view.tasks_of(service.id).values()
    stopping = [task for task in tasks if task.desired_state is TaskState.REMOVE]
    for slot in sorted(slots, key=lambda slot: -slot.number)[:count]:
        if is_serial and any(may_run(view, task) for task in stopping):
            return
        yield slot
        stopping = list(slot.tasks)


def victims(
    slots: Iterable[Slot], listed: Roster, keep: int, group: Callable[[Task], str]
) -> Iterator[Slot]:
    """Yield the slots that a scale-down removes, in order, from `slots` and the quiet ones.

    Slots are ranked, running ones and lower numbers first, and each is numbered as the n-th copy in
    its group.  Slots in transition or without a node are removed first, then the highest copies,
    which keeps the groups balanced.  Removing the first few does not change the choice of the rest,
    so a scale-down may take several rounds.
    """
    rows: list[tuple[bool, int, str, Task | Slot]]
    rows = [(not task.is_ready, task.slot, group(task), task) for task in listed.quiet_tasks()]
    rows.extend(
        (not slot.is_running, slot.number, _slot_group(slot, group), slot) for slot in slots
    )
    rows.sort(key=itemgetter(0, 1))
    copies: dict[str, int] = {NO_NODE: len(rows)}
    ranked: list[tuple[int, int]] = []
    for position, (_, _, group_key, _) in enumerate(rows):
        copy = copies[group_key] = copies.get(group_key, 0) + 1
        ranked.append((copy, position))
    ranked.sort()
    for _, position in reversed(ranked[keep:]):
        victim = rows[position][3]
        yield alone(victim) if isinstance(victim, Task) else victim


def _grouping(view: View, service: Service) -> Callable[[Task], str]:
    """The key that a scale-down keeps balanced: a task's partner, GROUP_BY domain, or else node."""
    terms = groupings(view.spec(service))

    def group(task: Task) -> str:
        if task.partners:
            return task.partners[0].task_id
        node = view.node(task.node_id) if terms else None
        return domain(terms[0], node) if node else task.node_id

    return group


def _slot_group(slot: Slot, group: Callable[[Task], str]) -> str:
    """The group in which the slot counts as a copy; none for a slot in transition."""
    return group(slot.wanted[0]) if len(slot.wanted) == 1 else NO_NODE


def _free_numbers(taken: Iterable[int]) -> Iterator[int]:
    occupied, number = frozenset(taken), 0
    while True:
        number += 1
        if number not in occupied:
            yield number
