"""Finds the projects that are down because their handover has stalled.  Pure.

A *handover* moves a project and its data from Docker Compose to the swarm, or back.  It stops the
project on one side before it starts the project on the other.
"""

from collections.abc import Iterator

from swarmd.dispatcher.scheduler.data_steps import advise_reaching
from swarmd.health.problem import Problem, Topic
from swarmd.lib.advice import NextStep
from swarmd.model.receiver import Severity
from swarmd.model.spec import SECOND
from swarmd.ports import Timestamp
from swarmd.store.view import View
from swarmd.volumes.lookups import absence, name_of

_MAX_WAIT = 30 * SECOND


def find_stalled_handovers(view: View, now: Timestamp) -> Iterator[Problem]:
    """Yield the handovers that have no way back, and whose new side has not started."""
    for stack, record in view.handovers().items():
        if (node := view.node(record.node_id)) is None or view.services_in(stack):
            continue
        is_waiting = not record.stage.has_ended and now > record.since + _MAX_WAIT
        if is_waiting and (problem := absence(node)):
            cause = f"{name_of(node)} {problem}. No data is lost, and it goes on when that node is back or removed"
            step = advise_reaching(node)
        elif record.lacks_start:
            cause = f"Compose on {name_of(node)} has the data, but did not start: {record.error}"
            step = NextStep("start Compose again", ("swarmd", "down", "--hand-back", "-p", stack))
        else:
            continue
        yield Problem(
            key=f"handover/{stack}",
            topic=Topic.DEPLOYMENT,
            severity=Severity.CRITICAL,
            title=f"the {record.title} was not completed",
            cause=cause,
            command=step.command or "swarmd node ls",
            since=record.since,
            stack=stack,
            node_id=node.id,
            steps=(step,),
            needs_action=True,
        )
