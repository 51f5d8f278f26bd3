"""Finds the data that replicas have left on another node, before they were bound to it.  Pure."""

from collections.abc import Iterator

from swarmd.dispatcher.scheduler.data_steps import advise_accepting, list_returns
from swarmd.dispatcher.scheduler.local_volumes import follows_volumes
from swarmd.health.problem import CERTAIN, Problem, Topic, of_service
from swarmd.lib.advice import Advice
from swarmd.model.receiver import Severity
from swarmd.model.storage.slot_volumes import SlotVolumes
from swarmd.store.view import View


def find_left_data(view: View) -> Iterator[Problem]:
    """Yield a problem for each slot that runs without its earlier data, until a user decides."""
    for record in view.slot_volumes().values():
        service = view.service_named(record.service) if record.left else None
        if service is None or not follows_volumes(view.spec(service)):
            continue
        tasks = view.tasks_of(service.id).values()
        if not any(task.slot == record.slot and task.is_wanted for task in tasks):
            continue
        hosts = " and ".join(copy.hostname for copy in record.left)
        cause, steps = _advise(view, record)
        problem = Problem(
            key=f"left-data/{record.id}",
            topic=Topic.LOST_DATA,
            severity=Severity.CRITICAL,
            title=f"{record.subject} runs without the data that it left on {hosts}",
            cause=cause,
            command="swarmd volume ls",
            since=record.left[0].left_at,
            grace=CERTAIN,
            steps=steps,
            outlook="Choose which data it keeps",
            needs_action=True,
        )
        yield of_service(view, service, problem)


def _advise(view: View, record: SlotVolumes) -> Advice:
    """Advise returning to the first copy, which has what the slot wrote before it ever moved."""
    first = record.left[0]
    cause = f"It wrote that data to {', '.join(first.names)} on {first.hostname}"
    accept = advise_accepting(record.subject, "go on without it")
    if view.node(first.node_id) is None:
        return Advice(f"{cause}. That node was removed", (accept,))
    return Advice(cause, (*list_returns(view, record, [first]), accept))
