"""Finds service updates and atomic deployments that have failed.  Pure.

A rollback leaves a working service, so the failure is listed only for a day, or until the next
update or deployment.

An *atomic* deployment updates a stack's services together, and rolls all back if one fails.
`Judge` tells how far an update has got.  `Undecided` means that an update or deployment is still
under way, so it is too early both for an alarm and for an all-clear.
"""

import shlex
from collections.abc import Iterator

from swarmd.dispatcher.control.monitor import find_bad_answers
from swarmd.dispatcher.control.rollback import obstacle
from swarmd.dispatcher.control.versions import way_back
from swarmd.health.problem import CERTAIN, DAY, Finding, Problem, Topic, Undecided
from swarmd.lib.advice import NextStep
from swarmd.model.deployment.stack import AtomicState
from swarmd.model.receiver import Severity
from swarmd.model.service import ABORTED, Failure, Service, UpdateState
from swarmd.model.storage.coverage import list_data_mounts
from swarmd.ports import Timestamp
from swarmd.stacks.content import AUTOMATIC_ROLLBACK, open_deployment, revisions
from swarmd.stacks.progress import Judge
from swarmd.store.view import View

#: How much of a failure's text is quoted, so that a cause has room for one more sentence.
_QUOTED_CHARS = 440
_MEND_FIRST = "Mend the cause before you try it again"


def update_key(service_id: str) -> str:
    """Return the key of a service's failed update."""
    return f"update/{service_id}"


def stack_key(stack: str) -> str:
    """Return the key of a stack's failed atomic deployment."""
    return f"stack/{stack}"


def of_update(service: Service, judge: Judge) -> Iterator[Finding]:
    """Yield the finding about an update that is paused, stuck or automatically rolled back."""
    status = service.update_status
    key = update_key(service.id)
    current = judge.view.current(service)
    failure = find_bad_answers(judge.view, service, current)
    if failure and not (status and status.state.is_paused):
        yield _describe_bad_release(judge.view, service, failure, current.answers_failed_at)
        return
    if status is None:
        return
    is_paused = status.state.is_paused
    is_aborted = status.failure == ABORTED
    has_failed = service.was_rolled_back and not is_aborted
    if is_paused or (has_failed and judge.now - status.started_at < DAY):
        failure = status.failure
        subject = "its rollback is" if status.state.is_rollback else "is"
        outcome = f"{subject} paused" if is_paused else "is rolled back"
        cause = failure.cause if failure else status.message
        yield Problem(
            key=key,
            topic=Topic.DEPLOYMENT,
            severity=Severity.CRITICAL if is_paused else Severity.WARNING,
            title=f"the update of {service.name} failed, and {outcome}",
            cause=cause if is_paused else _add_expiry(cause, "update"),
            command=f"swarmd service explain {service.name}",
            since=status.started_at,
            grace=CERTAIN,
            occasion=service.seen_version,
            task_id=(failure and failure.task_id) or "",
            steps=(*_advise_going_back(judge.view, service), _advise_resuming(service))
            if is_paused
            else (),
            outlook="" if is_paused else _MEND_FIRST,
            needs_action=is_paused or None,
        )
    elif (
        status.state.is_under_way and not is_aborted and (progress := judge.of(service)).has_failed
    ):
        yield Problem(
            key=key,
            topic=Topic.DEPLOYMENT,
            title=f"the update of {service.name} is stuck",
            cause=progress.cause,
            command=f"swarmd service explain {service.name}",
            since=status.started_at,
            occasion=service.seen_version,
            task_id=progress.task_id,
            steps=_advise_going_back(judge.view, service),
        )
    elif status.state.is_under_way:
        yield Undecided(key)


def _advise_going_back(view: View, service: Service) -> tuple[NextStep, ...]:
    """Return the step that rolls the current version back, unless it would be refused."""
    status = service.update_status
    target = way_back(view, service)
    if status is None or target is None or obstacle(view, service, target):
        return ()
    if status.state in (UpdateState.UPDATING, UpdateState.PAUSED):
        args = ("swarmd", "service", "abort", service.name)
    elif status.state is UpdateState.COMPLETED and target.version == service.previous_spec_version:
        args = ("swarmd", "service", "rollback", service.name)
    else:
        return ()
    has_data = bool(list_data_mounts(view.spec(service)))
    cost = "it must be able to read what the new one has written" if has_data else ""
    return (NextStep("return to the former version", args, cost),)


def _advise_resuming(service: Service) -> NextStep:
    args = ("swarmd", "service", "resume", service.name)
    return NextStep("try it again, once you have mended the cause", args)


def _add_expiry(cause: str, change: str) -> str:
    """Append for how long the problem is listed.  `change` is "update" or "deployment"."""
    return f"{cause[:_QUOTED_CHARS].rstrip('. ')}. This is listed until the next {change}, or for a day"


def _describe_bad_release(
    view: View, service: Service, failure: Failure, since: Timestamp
) -> Problem:
    return Problem(
        key=update_key(service.id),
        topic=Topic.DEPLOYMENT,
        severity=Severity.CRITICAL,
        title=f"the new version of {service.name} fails its requests",
        cause=failure.cause,
        command=f"swarmd service explain {service.name}",
        since=since,
        grace=CERTAIN,
        task_id=failure.task_id or "",
        steps=_advise_going_back(view, service),
        needs_action=True,
    )


def of_stack(view: View, stack: str, now: Timestamp) -> Iterator[Finding]:
    """Yield the finding about a failed atomic deployment, whether or not it was rolled back."""
    if open_deployment(view, stack):
        yield Undecided(stack_key(stack))
        return
    user_revisions = (
        revision
        for revision in revisions(view, stack)
        if not revision.action.startswith(AUTOMATIC_ROLLBACK)
    )
    last = max(user_revisions, key=lambda revision: revision.number, default=None)
    if last is None or last.atomic is None:
        return
    is_stuck = last.atomic.state is AtomicState.STUCK
    is_undone = last.atomic.state is AtomicState.UNDONE or last.atomic.undone
    if is_stuck or (is_undone and now - last.atomic.failed_at < DAY):
        outcome = "could not be taken back" if is_stuck else "is taken back"
        outcome += " in part" if last.atomic.undone else ""
        cause = last.outcome.removeprefix("failed: ")
        yield Problem(
            key=stack_key(stack),
            topic=Topic.DEPLOYMENT,
            severity=Severity.CRITICAL if is_stuck else Severity.WARNING,
            title=f"the deployment of {stack} failed, and {outcome}",
            cause=cause if is_stuck else _add_expiry(cause, "deployment"),
            command=f"swarmd stack history {shlex.quote(stack)}",
            since=last.atomic.failed_at,
            grace=CERTAIN,
            occasion=last.number,
            stack=stack,
            outlook="" if is_stuck else _MEND_FIRST,
            needs_action=is_stuck or None,
        )
