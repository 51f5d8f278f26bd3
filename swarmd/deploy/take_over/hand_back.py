"""`swarmd down --hand-back`: shows the leader's plan, and follows its work."""

from collections.abc import Callable, Collection, Sequence

from swarmd.client.http import Client, path
from swarmd.deploy.facts import fetch_project
from swarmd.deploy.messages import Messages
from swarmd.deploy.take_over._watch import Watch
from swarmd.errors import NotPermittedError, PreconditionError
from swarmd.lib.advice import Advice
from swarmd.lib.printable import one_line
from swarmd.model.storage.handover import Report, Stage
from swarmd.model.storage.storage_steps import advise_handing_back

#: How long to wait for a revert.  The tasks start again at once, and only the removal of the copies
#: needs the node.
_REVERT_TIMEOUT_S = 10.0
_STAGE_TEXTS = {
    Stage.COPYING: "Copying the data while the tasks run",
    Stage.STOPPING: "Stopping the tasks",
    Stage.SWITCHING: "Copying the last changes",
    Stage.STARTING: "Starting Compose's containers",
}


def hand_back(
    client: Client,
    stack: str,
    external: Collection[tuple[str, str]],
    messages: Messages,
    confirm: Callable[[Sequence[str], str], None],
) -> None:
    """Hand the project back, and return once Compose runs it.

    `confirm` is called with the risks and an alternative that avoids them.  It must raise unless
    the user accepts the risks.
    """
    if client.is_limited():
        raise NotPermittedError(
            "a hand-back writes to a host's folders: it needs the role administer"
        )
    target = path("swarmd", "stacks", stack, "hand-back")
    watch = Watch(client, stack, messages, _STAGE_TEXTS)
    last_handover = fetch_project(client, stack).handover
    questions = []
    is_under_way = last_handover and not (
        last_handover.stage.has_ended or last_handover.is_take_over
    )
    lacks_only_start = last_handover and last_handover.lacks_start
    if not (is_under_way or lacks_only_start):
        plan = client.get(target)
        messages.progress(
            one_line(f"Project {stack} goes back to Docker Compose on {plan['Host']}")
        )
        for line in plan["Lines"]:
            messages.progress(one_line(f"  {line}"))
        if questions := plan["Questions"]:
            confirm(questions, plan["Alternative"])
    try:
        body = {"Accepted": questions, "External": sorted(external)}
        answer = client.get(watch.path) if is_under_way else client.post(target, body)
        report = watch.wait(answer, _REVERT_TIMEOUT_S)
    except KeyboardInterrupt:
        if answer := watch.cancel():
            messages.warn(str(_describe_outcome(stack, watch.wait(answer, _REVERT_TIMEOUT_S))))
        raise
    if report.error:
        raise PreconditionError().with_advice(_describe_outcome(stack, report))
    messages.progress(str(_describe_outcome(stack, report)))
    if any(kept.startswith("/") for kept in report.kept):
        messages.progress("Keep the folders that were set aside out of commits and builds.")
    messages.progress(
        "The swarm's other volumes stay as old copies, and its backups of the project end. "
        "`swarmd up --take-over` moves it in again."
    )


def _describe_outcome(stack: str, report: Report) -> Advice:
    steps = []
    if report.stage is not Stage.DONE:
        text = f"the hand-back to {report.host} has not happened: {report.error}. The swarm keeps the project and its data."
        steps.append(advise_handing_back(stack, "try again"))
    elif report.error:
        text = f"Compose on {report.host} has the data, but did not start: {report.error}."
        steps.append(advise_handing_back(stack, "start it, once you have corrected that"))
    else:
        text = f"Docker Compose runs {stack} on {report.host}."
    if report.kept:
        text += f" What was there is set aside as {', '.join(report.kept)}."
    return Advice(one_line(text), steps)
