"""Finds the data that slots without a home have left on other nodes.  Pure."""

from collections.abc import Iterator

from swarmd.dispatcher.scheduler.local_volumes import follows_volumes
from swarmd.health.problem import CERTAIN, Problem, Topic, of_service
from swarmd.lib.printable import quote_word
from swarmd.model.receiver import Severity
from swarmd.model.service import Service
from swarmd.model.settings import is_sticky
from swarmd.model.storage.slot_volumes import SlotVolumes
from swarmd.store.find import refer_to_node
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
        problem = Problem(
            key=f"left-data/{record.id}",
            topic=Topic.LOST_DATA,
            severity=Severity.CRITICAL,
            title=f"{record.subject} runs without the data that it left on {hosts}",
            cause=". ".join(_advise(view, service, record)),
            command="swarmd volume ls",
            since=record.left[0].left_at,
            grace=CERTAIN,
        )
        yield of_service(view, service, problem)


def _advise(view: View, service: Service, record: SlotVolumes) -> Iterator[str]:
    """Name the first copy, because it has what the slot wrote before it ever moved."""
    first = record.left[0]
    yield f"It wrote that data to {', '.join(first.names)} on {first.hostname}"
    node = view.node(first.node_id)
    if node is None:
        yield "That node was removed"
    elif is_sticky(view.spec(service).labels):
        yield "The slot is sticky now. To start it there, see 'Choose a copy' in the manual"
    else:
        condition = "" if node.is_ready else f" once {first.hostname} is ready"
        command = f"swarmd volume return {record.subject} {quote_word(refer_to_node(view, node))}"
        yield f"To return to it{condition}, without what was written since, run `{command}`"
    yield f"To go on without it, run `swarmd volume accept-loss {record.subject}`"
