"""Describes what a stack's rollback would lose, and waits for a rollback with data to end.

A plain rollback restores the stack's services, networks, secrets and configs.  A rollback *with
data*, also called an *undo*, restores the volumes too, from a snapshot or backup that was taken
before the release.  The present data is *set aside*: it is kept under another name.
"""

from collections.abc import Callable, Sequence

from swarmd.client.http import ApiError, Client, Json, path
from swarmd.client.operations import local_time
from swarmd.client.polling import poll
from swarmd.errors import PreconditionError
from swarmd.lib.advice import NextStep

#: The advice that is shown if the command stops waiting before the rollback has ended.
GOES_ON = "The rollback goes on without this command: see `swarmd volume ps`"
_POLL_INTERVAL_S = 0.2


def describe_loss(plan: Json) -> str:
    """Describe the writes that a rollback with data loses."""
    return (
        f"the stack stops, and returns to revision {plan['To']} without {_describe_writes(plan)}. "
        "The present data is set aside"
    )


def _describe_writes(plan: Json) -> str:
    """Return a phrase such as "all that was written to db since its snapshot of TIME"."""
    spans = []
    # Each entry of "Data" is about one set of volumes, which several services may share.
    for home in sorted(plan["Data"], key=lambda home: home["Slot"]):
        *others, last = home["Services"] or [home["Slot"]]
        names = f"{', '.join(others)} and {last}" if others else last
        copy = f"{'their' if others else 'its'} {home['Source']} of {local_time(home['Time'])}"
        spans.append(f"to {names} since {copy}")
    return f"all that was written {', and '.join(spans)}"


def list_ways_back(client: Client, stack: str, revision: int) -> list[NextStep]:
    """Return the commands for a rollback without data and for one with data.

    Return an empty list if a rollback with data could not begin now.
    """
    query = {"to": str(revision), "with-data": "1"}
    try:
        plan = client.get(path("swarmd", "stacks", stack, "rollback"), query)
    except ApiError:
        return []
    if "Data" not in plan:
        return []
    plain = NextStep(
        f"go back to revision {revision}",
        ("swarmd", "stack", "rollback", stack, str(revision)),
        "it loses no writes, but the former images must be able to use the data as it is now",
    )
    with_data = NextStep(
        "undo a migration too",
        ("swarmd", "stack", "rollback", "--with-data", stack, str(revision)),
        f"it stops the whole stack, and sets aside {_describe_writes(plan)}",
        loses_data=True,
    )
    return [plain, with_data]


def await_undo(client: Client, stack: str, show: Callable[[Sequence[str]], None]) -> Sequence[str]:
    """Wait until the data is restored, and return lines that say where the replaced data is kept.

    `show` gets the lines of each progress report.  Raises PreconditionError if the rollback fails.
    """
    target = path("swarmd", "stacks", stack, "progress")
    answers = poll(lambda: client.get(target), interval_s=_POLL_INTERVAL_S, advice=GOES_ON)
    while undo := next(answers).get("Undo"):
        if undo["State"] == "done":
            return list(undo["Lines"])
        if undo["State"] != "restoring":
            raise PreconditionError(undo["Lines"][0])
        show(undo["Lines"])
    raise PreconditionError(f"stack {stack} was removed meanwhile")
