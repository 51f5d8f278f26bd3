"""Updates and atomic deployments that have failed.  Pure.

One that was taken back leaves a working service, so it is a problem for a day, or until the next one.
"""

import shlex
from collections.abc import Iterator

from swarmd.dispatcher.control.monitor import find_bad_answers
from swarmd.health.problem import CERTAIN, DAY, Finding, Problem, Topic, Undecided
from swarmd.model.deployment.stack import AtomicState
from swarmd.model.receiver import Severity
from swarmd.model.service import ABORTED, Failure, Service
from swarmd.ports import Timestamp
from swarmd.stacks.content import AUTOMATIC_ROLLBACK, open_deployment, revisions
from swarmd.stacks.progress import Judge
from swarmd.store.view import View


def update_key(service_id: str) -> str:
    """The key of a service's failed update."""
    return f"update/{service_id}"


def stack_key(stack: str) -> str:
    """The key of a stack's failed atomic deployment."""
    return f"stack/{stack}"


def of_update(service: Service, judge: Judge) -> Iterator[Finding]:
    """An update that is paused or stuck, or that the leader has rolled back."""
    status, key = service.update_status, update_key(service.id)
    current = judge.view.current(service)
    failure = find_bad_answers(judge.view, service, current)
    if failure and not (status and status.state.is_paused):
        yield _describe_bad_release(service, failure, current.answers_failed_at)
        return
    if status is None:
        return
    is_paused = status.state.is_paused
    is_aborted = status.failure == ABORTED
    has_failed = service.was_rolled_back and not is_aborted
    if is_paused or (has_failed and judge.now - status.started_at < DAY):
        failure, who = status.failure, "its rollback is" if status.state.is_rollback else "is"
        how = f"{who} paused" if is_paused else "is rolled back"
        cause = failure.cause if failure else status.message
        yield Problem(
            key=key,
            topic=Topic.DEPLOYMENT,
            severity=Severity.CRITICAL if is_paused else Severity.WARNING,
            title=f"the update of {service.name} failed, and {how}",
            cause=cause if is_paused else _add_expiry(cause, "update"),
            command=f"swarmd service explain {service.name}",
            since=status.started_at,
            grace=CERTAIN,
            occasion=service.seen_version,
            task_id=(failure and failure.task_id) or "",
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
        )
    elif status.state.is_under_way:
        yield Undecided(key)


def _add_expiry(cause: str, change: str) -> str:
    return f"{cause.rstrip('. ')}. This is listed until the next {change}, or for a day"


def _describe_bad_release(service: Service, failure: Failure, since: Timestamp) -> Problem:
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
    )


def of_stack(view: View, stack: str, now: Timestamp) -> Iterator[Finding]:
    """An atomic deployment that the leader has taken back, or could not."""
    if open_deployment(view, stack):
        yield Undecided(stack_key(stack))
        return
    asked = (
        revision
        for revision in revisions(view, stack)
        if not revision.action.startswith(AUTOMATIC_ROLLBACK)
    )
    last = max(asked, key=lambda revision: revision.number, default=None)
    if last is None or last.atomic is None:
        return
    is_stuck = last.atomic.state is AtomicState.STUCK
    is_undone = last.atomic.state is AtomicState.UNDONE or last.atomic.undone
    if is_stuck or (is_undone and now - last.atomic.failed_at < DAY):
        how = "could not be taken back" if is_stuck else "is taken back"
        how += " in part" if last.atomic.undone else ""
        cause = last.outcome.removeprefix("failed: ")
        yield Problem(
            key=stack_key(stack),
            topic=Topic.DEPLOYMENT,
            severity=Severity.CRITICAL if is_stuck else Severity.WARNING,
            title=f"the deployment of {stack} failed, and {how}",
            cause=cause if is_stuck else _add_expiry(cause, "deployment"),
            command=f"swarmd stack history {shlex.quote(stack)}",
            since=last.atomic.failed_at,
            grace=CERTAIN,
            occasion=last.number,
            stack=stack,
        )
