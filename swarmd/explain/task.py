"""Explains why a task is on its node, and what happened to the earlier tasks of its slot.

A *slot* is one replica of a service, such as `db.1`; a new task replaces the old one in the same
slot.  The placement is explained by what the scheduler recorded when it chose the node (`Choice`),
not by today's load.  Events come from the cluster's history.  If the history has none, they are
derived from the stored tasks.  This module does no I/O.
"""

from collections.abc import Iterator, Mapping, Sequence

import msgspec

from swarmd.dispatcher.scheduler.stateful import homes
from swarmd.explain.event_text import shown
from swarmd.explain.service import NodeSays, cheapest_changes, refusing_nodes, shortest_remedy
from swarmd.model.deployment.project import COMPOSE
from swarmd.model.history import Event
from swarmd.model.ids import NodeID, TaskID
from swarmd.model.node import NodeState
from swarmd.model.scheduling.constraints import topology_terms
from swarmd.model.settings import LEAST_LOAD, PREFER, REBALANCE, STRATEGY
from swarmd.model.spec import Placement
from swarmd.model.task import BY_FILES, BY_VOLUME, COUNTED_NODES, Choice, Task, TaskState
from swarmd.ports import Timestamp
from swarmd.store.view import View
from swarmd.wire.times import rfc3339

_BY_SETTING = {
    PREFER: "The service's preferences gave it more weight",
    COMPOSE: "It had more of the project's data",
    STRATEGY: "The service uses bin-packing, and it was fuller",
    LEAST_LOAD: "The service is placed by load, and it counted as less busy",
}


class SlotEvent(msgspec.Struct, frozen=True, kw_only=True, rename="pascal"):
    """Something that happened to a task."""

    time: str
    task: TaskID
    text: str


class TaskExplanation(msgspec.Struct, frozen=True, kw_only=True, rename="pascal"):
    """Why one task is on its node, and the history of its slot."""

    id: TaskID = msgspec.field(name="ID")
    name: str
    state: TaskState
    #: empty while it has no node
    hostname: str
    #: why it has this node, in sentences
    placement: tuple[str, ...]
    #: For a pending task, this and the next two fields are as in a service's `Explanation`.
    nodes: tuple[NodeSays, ...]
    remedy: str
    changes: tuple[str, ...]
    #: oldest first
    events: tuple[SlotEvent, ...]


def explain_task(view: View, task: Task, history: Sequence[Event] = ()) -> TaskExplanation:
    """Explain a task's placement and history, even if its service or node was removed.

    `history` has the recorded events of its slot, oldest first.
    """
    service = view.service(task.service_id)
    is_waiting = task.is_wanted and task.state is TaskState.PENDING
    nodes = refusing_nodes(view, service, [task]) if service and is_waiting else ()
    slot_tasks = [
        other
        for other in view.tasks_of(task.service_id).values()
        if other.slot_key == task.slot_key
    ]
    slot_tasks.sort(key=lambda member: member.created_at)
    recorded_ids = {event.subject.id for event in history}
    hostnames = {
        event.subject.node_id: event.subject.hostname for event in history if event.subject.hostname
    }
    events = [
        (at, SlotEvent(time=rfc3339(at), task=member.id, text=text))
        for predecessor, member in zip([None, *slot_tasks], slot_tasks, strict=False)
        for at, text in _derive_events(view, member, predecessor, hostnames)
        if member.id not in recorded_ids or at < history[0].time
    ]
    events += [(event.time, _to_slot_event(view, event, hostnames)) for event in history]
    return TaskExplanation(
        id=task.id,
        name=task.short_name(view.spec_of(task).name),
        state=task.state,
        hostname=_hostname(view, task.node_id, hostnames),
        placement=tuple(_explain_placement(view, task)) if task.node_id else (),
        nodes=nodes,
        changes=cheapest_changes(nodes),
        remedy=shortest_remedy(nodes),
        events=tuple(event for _, event in sorted(events, key=lambda pair: pair[0])),
    )


def _to_slot_event(view: View, event: Event, hostnames: Mapping[str, str]) -> SlotEvent:
    entry = shown(view, event, hostnames, with_values=True)  # errors as in `service ps`
    text = f"{entry.text}, because {entry.reason.text}" if entry.reason else entry.text
    return SlotEvent(time=rfc3339(event.time), task=TaskID(event.subject.id), text=text)


def _hostname(view: View, node_id: NodeID, recorded: Mapping[str, str]) -> str:
    """Return a node's hostname.  `recorded` has the history's names, which outlast a removal."""
    node = view.node(node_id)
    return node.hostname if node and node.hostname else recorded.get(node_id, node_id)


def _explain_placement(view: View, task: Task) -> Iterator[str]:
    placement = view.spec_of(task).task_template.placement or Placement()
    if task.preempted_by:
        yield f"It replaces a task that {task.preempted_by} preempted."
    if placement.constraints:
        yield f"It met the constraints {', '.join(placement.constraints)}."
    if task.partners:
        for partner in task.partners:
            yield f"It shares namespaces or volumes of {partner.container}, which is on this node."
        return
    if not task.slot:
        yield "A global service has a task on each eligible node."
        return
    if any(node.id == task.node_id for node in homes(view, task)):
        yield "The service is sticky, and this node has the slot's data."
    yield from _explain_ranking(view, task, placement)


def _explain_ranking(view: View, task: Task, placement: Placement) -> Iterator[str]:
    if task.choice is None:
        yield "The reason was not recorded."
        return
    if task.choice.setting == BY_VOLUME:
        yield "This node has the volume that the slot's previous task wrote to."
        return
    if task.choice.setting == BY_FILES:
        yield "This node has the files that the slot's previous task wrote outside its volumes."
        return
    if task.choice.setting == REBALANCE:
        yield "Rebalancing moved it here, because this node had less than its share."
        return
    labels = [
        preference.spread.spread_descriptor
        for preference in placement.preferences
        if preference.spread
    ]
    if labels:
        yield f"Tasks are spread over {', '.join(labels)}, and this node's group needed one more."
    among = " of that group" if labels else ""
    if topology_terms(view.spec_of(task)):
        # The recorded runner-up may have been excluded by a task that was placed just before.
        yield f"It ranked best of the nodes{among} that these constraints allowed."
    elif task.choice.runner_up:
        at_least = "At least " if task.choice.candidates >= COUNTED_NODES else ""
        yield f"{at_least}{task.choice.candidates} nodes{among} could run the task."
        other = view.node(task.choice.runner_up)
        name = (other.hostname or other.id) if other else "a node that was removed since"
        yield _compare_with_runner_up(task.choice, name)
    else:
        yield f"No other node{among} could run the task."


def _compare_with_runner_up(choice: Choice, runner_up: str) -> str:
    (faults, service_tasks, all_tasks) = choice.rank
    (their_faults, their_service_tasks, their_all_tasks) = choice.runner_up_rank
    if faults != their_faults:
        return (
            f"The service had just failed {their_faults} times on {runner_up}, the next best node."
        )
    if choice.setting in _BY_SETTING:
        return f"{_BY_SETTING[choice.setting]} than {runner_up}, the next best."
    if service_tasks != their_service_tasks:
        return f"It had fewer tasks of this service than {runner_up}, the next best: {service_tasks} against {their_service_tasks}."
    if all_tasks != their_all_tasks:
        return f"It had fewer tasks in all than {runner_up}, the next best: {all_tasks} against {their_all_tasks}."
    return f"It was as good as {runner_up}, and joined the swarm earlier."


def _derive_events(
    view: View, task: Task, predecessor: Task | None, hostnames: Mapping[str, str]
) -> Iterator[tuple[Timestamp, str]]:
    is_updated = predecessor is not None and (
        view.spec_of(predecessor).task_template != view.spec_of(task).task_template
    )
    yield task.created_at, "created with a changed spec" if is_updated else "created"
    where = f" on {_hostname(view, task.node_id, hostnames)}" if task.node_id else ""
    if task.running_at:
        yield task.running_at, f"started{where}"
    if task.state not in (TaskState.NEW, TaskState.RUNNING):
        error = f": {task.status.full_error}" if task.status.err else ""
        yield max(task.observed_at, task.created_at), f"{task.state.value}{where}{error}"
    node = view.node(task.node_id)
    if node is not None and node.status.state is NodeState.DOWN and not task.is_terminal:
        yield node.status.since, f"its node {_hostname(view, node.id, hostnames)} went down"
