"""Says what a rollback with data costs, and follows it to its end."""

from collections.abc import Callable, Sequence

from swarmd.client.http import Client, Json, path
from swarmd.client.operations import local_time
from swarmd.client.polling import poll
from swarmd.errors import PreconditionError

GOES_ON = "The rollback goes on without this command: see `swarmd volume ps`"
_POLL_S = 0.2


def describe_loss(plan: Json) -> str:
    """The writes that go.  Raises PreconditionError if the leader would leave the data alone."""
    if "Data" not in plan:
        raise PreconditionError("this swarm cannot roll back data: upgrade its managers")
    spans = " and ".join(
        f"to {home['Slot']} since its {home['Source']} of {local_time(home['Time'])}"
        for home in plan["Data"]
    )
    return (
        f"the stack stops, and returns to revision {plan['To']} without all that was written "
        f"{spans}. The present data is set aside"
    )


def await_undo(client: Client, stack: str, show: Callable[[Sequence[str]], None]) -> Sequence[str]:
    """Wait until the data is back, and return where the later data is.  `show` gets the progress.

    Raises PreconditionError if it has failed.
    """
    target = path("swarmd", "stacks", stack, "progress")
    answers = poll(lambda: client.get(target), interval_s=_POLL_S, advice=GOES_ON)
    while undo := next(answers).get("Undo"):
        if undo["State"] == "done":
            return list(undo["Lines"])
        if undo["State"] != "restoring":
            raise PreconditionError(undo["Lines"][0])
        show(undo["Lines"])
    raise PreconditionError(f"stack {stack} was removed meanwhile")
