"""Pairs a task with its partners: the tasks whose namespaces or volumes it uses.

The first partner, the *lead*, determines the node, and the other partners must be on that node too.
Tasks are spread over the slots (replicas) of the first partner's service, including slots that do
not run yet.  So two services with the same number of replicas pair one to one, in whatever order
their tasks start.
"""

from collections import Counter

import msgspec

from swarmd.dispatcher.control.slots import Slot, SlotKey, key_of, roster, slots_of
from swarmd.dispatcher.scheduler.constraints import matches
from swarmd.dispatcher.scheduler.readiness import is_up
from swarmd.model.containers.container_options import ContainerOptions, options_of
from swarmd.model.ids import NodeID
from swarmd.model.task import Partner, Task, TaskState, task_name
from swarmd.store.view import View


class Pairing:
    """Finds partners for the pending tasks of one spec version.  An instance lives for one round."""

    def __init__(self, view: View, like: Task) -> None:
        spec = view.spec_of(like)
        self._view = view
        self._options = options_of(spec)
        self._constraints = spec.constraints
        #: for each partner service by name: its slots, each with the task that can be a partner now
        self._candidates = {name: self._list_candidates(name) for name in self._options.shared}
        self._by_node = {
            name: {task.node_id: task for task in candidates.values() if task}
            for name, candidates in self._candidates.items()
        }
        #: for each slot of this service, the slot of its first partner
        self._lead_slots = {
            key_of(task): key_of(partner)
            for task in view.tasks_of(like.service_id).values()
            if task.is_active and task.partners and (partner := view.task(task.partners[0].task_id))
        }
        #: for each slot of the first partner's service, how many of our slots have chosen it
        self._load = Counter(self._lead_slots.values())

    def paired(self, task: Task) -> Task | str:
        """Return the task with its node and partners, or a message that says what it waits for."""
        first_name, *other_names = self._options.shared
        lead = (
            self._by_node[first_name].get(task.node_id)
            if task.node_id
            else self._choose_lead(task, first_name)
        )
        if lead is None:
            return self._describe_wait(first_name, task.node_id)
        partner_tasks = {first_name: lead}
        for name in other_names:
            if lead.node_id not in self._by_node[name]:
                return self._describe_wait(name, lead.node_id)
            partner_tasks[name] = self._by_node[name][lead.node_id]
        partners = tuple(
            Partner(
                service=name,
                task_id=partner.id,
                container=task_name(partner, self._view.spec_of(partner).name),
            )
            for name, partner in partner_tasks.items()
        )
        return msgspec.structs.replace(task, node_id=lead.node_id, partners=partners)

    def _choose_lead(self, task: Task, name: str) -> Task | None:
        """Choose the task's first partner (its lead) among the tasks of the service `name`.

        The slot with the fewest partners wins, and on a tie the slot with the task's own number.
        """
        candidates = self._candidates[name]
        own_slot = key_of(task)
        if not candidates:
            return None
        if self._lead_slots.get(own_slot) not in candidates:

            def rank(key: SlotKey) -> tuple[bool, int, bool]:
                return self._is_excluded(candidates[key]), self._load[key], key != own_slot

            # No slot can rank lower than all zeros, so the search can be skipped then.
            is_ideal = own_slot in candidates and not any(rank(own_slot))
            self._lead_slots[own_slot] = own_slot if is_ideal else min(candidates, key=rank)
            self._load[self._lead_slots[own_slot]] += 1
        return candidates[self._lead_slots[own_slot]]

    def _is_excluded(self, candidate: Task | None) -> bool:
        """Return whether the candidate's node violates this spec's constraints."""
        node = self._view.node(candidate.node_id) if candidate and self._constraints else None
        return node is not None and not matches(self._constraints, node)

    def _list_candidates(self, name: str) -> dict[SlotKey, Task | None]:
        service = self._view.service_named(name)
        slots = slots_of(self._view, service) if service else {}
        candidates = {key: self._find_candidate(name, slot) for key, slot in slots.items()}
        return {
            key: candidate
            for key, candidate in candidates.items()
            if candidate or slots[key].wanted
        }

    def _find_candidate(self, name: str, slot: Slot) -> Task | None:
        if name not in self._options.joined and slot.newest.state is TaskState.COMPLETE:
            return slot.newest  # a data container keeps its volumes after it has exited
        return next((task for task in slot.wanted if is_up(self._view, task)), None)

    def _describe_wait(self, name: str, node_id: NodeID) -> str:
        node = self._view.node(node_id)
        resource = shared_with(self._options, name)
        where = f" on {node.hostname}" if node else ""
        return f"waiting for {name} to start{where}, to share its {resource}"


def shared_with(options: ContainerOptions, service: str) -> str:
    """Name, for a message, the first thing that a container uses of that service."""
    parts = {options.ipc_of: "IPC namespace", options.pid_of: "processes"}
    return "network" if service == options.network_of else parts.get(service, "volumes")


def lost_partner(view: View, task: Task) -> Partner | None:
    """Return the task's first partner whose namespaces or volumes are gone."""
    return next((partner for partner in task.partners if _is_lost(view, task, partner)), None)


def _is_lost(view: View, task: Task, partner: Partner) -> bool:
    other = view.task(partner.task_id)
    if other is None:
        return True
    if not other.is_terminal:
        return False
    service = view.service(other.service_id)
    if service is None or partner.service in options_of(view.spec_of(task)).joined:
        return True
    slot = roster(view, service).slots.get(key_of(other))
    return slot is None or slot.newest.id != other.id
