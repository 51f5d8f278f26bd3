"""Limits what clients may write while a stack moves between Docker Compose and the swarm.

Such a move is a handover: a take-over moves a project from Compose to the swarm, and a hand-back
returns it. Tasks must not start while Compose's containers use the data. This module does no I/O.
"""

from collections.abc import Sequence

from msgspec.structs import replace

from swarmd.api.access.ownership import stack_of
from swarmd.errors import ConflictError
from swarmd.lib.advice import NextStep
from swarmd.model.storage.handover import Handover, Stage
from swarmd.ports import Timestamp
from swarmd.stacks.content import forked
from swarmd.stacks.recording import Author
from swarmd.store.entry import Change, PutHandover, PutService
from swarmd.store.view import View


def check_idle(view: View, stack: str) -> None:
    """Raise ConflictError while the stack has an open handover."""
    if (record := view.handovers().get(stack)) and not record.stage.has_ended:
        raise ConflictError(f"the {record.title} is under way").with_steps(
            NextStep("wait until it has ended"), NextStep("see how far it is", ("swarmd", "status"))
        )


def guard_handovers(
    view: View, changes: Sequence[Change], now: Timestamp, author: Author, source: str
) -> Sequence[Change]:
    """Keep clients from starting tasks beside Compose.  Raises ConflictError.

    A deployment with a `source` comes from swarmd's own planner, which has already checked whether
    Compose runs the project.
    """
    written_service_ids = [change.record.id for change in changes if isinstance(change, PutService)]
    if not (written_service_ids and view.handovers()) or any(
        isinstance(c, PutHandover) for c in changes
    ):
        return changes
    after = forked(view, changes, now)
    stacks = {
        stack_of(after.spec(service))
        for service in map(after.service, written_service_ids)
        if service
    }
    for record in filter(None, map(view.handovers().get, sorted(stacks))):
        if record.order:  # only a take-over has an order
            may_write = record.stage is Stage.STARTING or author.deployment == name_request(record)
        else:
            may_write = record.stage is Stage.REVERTING
        if not may_write:
            check_idle(view, record.id)
        if record.is_returned and not source:
            raise ConflictError(f"Docker Compose has the data of {record.id}").with_steps(
                NextStep("bring it back, in the project's folder", ("swarmd", "up", "--take-over"))
            )
        if record.is_returned:
            changes = [*changes, PutHandover(record=replace(record, is_returned=False))]
    return changes


def name_request(record: Handover) -> str:
    """Return the id of a take-over's deployment.

    Every leader derives the same id, so a change of leader does not repeat the deployment.
    """
    return f"take-over {record.run}"
