"""The leader's writes that judge a canary, or an ordinary update, by its HTTP responses.  Pure.

`Figures` are counts of requests and errors.  A canary's *trial* adds them up for the new and the
old tasks, and its *verdict* promotes the canary, aborts it, or stays open.
"""

from collections.abc import Mapping, Sequence
from functools import reduce

from msgspec.structs import replace

from swarmd.api.writes.steering import aborted, promoted, with_status
from swarmd.dispatcher.control.monitor import find_bad_answers, is_check_enforced
from swarmd.dispatcher.control.rollback import judge_rollback
from swarmd.dispatcher.control.slots import Cleanliness
from swarmd.dispatcher.control.step import update_config
from swarmd.dispatcher.control.versions import canary_share, canary_shares
from swarmd.model.routing.routes import CANARY_VERDICT
from swarmd.model.service import (
    AnswerCheck,
    Awaited,
    CheckState,
    Failure,
    Figures,
    Service,
    Trial,
    UpdateState,
    UpdateStatus,
)
from swarmd.model.settings import value
from swarmd.model.spec import FailureAction
from swarmd.model.task import Task
from swarmd.ports import Timestamp
from swarmd.routes.verdict import FEW_REQUESTS, WARM_UP, Verdict, judge, plus
from swarmd.store.entry import Change, PutSpec
from swarmd.store.view import View


def is_on_trial(view: View, service: Service) -> bool:
    """Return whether the service's canaries run, await a verdict, and are not paused."""
    status = service.update_status
    if status is None or status.awaits not in (Awaited.VERDICT, Awaited.PROMOTION):
        return False
    wants_verdict = value(view.spec(service).labels, CANARY_VERDICT) is not None
    return wants_verdict and canary_share(view, service) is not None


def weigh(
    view: View,
    service: Service,
    grown: Mapping[str, Figures],
    now: Timestamp,
    *,
    may_be_login: bool = False,
) -> Sequence[Change]:
    """Add new figures to the canary's trial, and return the changes that its verdict needs.

    `grown` maps each task's address to the figures that were added since the last call.
    """
    status = service.update_status
    if status is None or not is_on_trial(view, service):
        return ()
    shares = canary_shares(view, service)
    cleanliness = Cleanliness(view, service)
    tasks = [task for task in view.tasks_of(service.id).values() if task.is_wanted]
    canaries = [task for task in tasks if cleanliness.is_clean(task)]
    previous_trial = status.trial or Trial(began_at=now)
    new = _add_figures(previous_trial.new, canaries, grown)
    old = _add_figures(
        previous_trial.old, [task for task in tasks if task.spec_version not in shares], grown
    )
    is_idle = previous_trial.is_overdue and new.requests == previous_trial.new.requests
    if is_idle and previous_trial.old.requests >= max(FEW_REQUESTS, new.requests):
        # A canary without requests may wait for days.  Stop counting the old tasks' requests, so
        # that the trial is not written again and again meanwhile.
        old = previous_trial.old
    period = value(view.spec(service).labels, CANARY_VERDICT)
    is_due = now >= previous_trial.began_at + period
    verdict, text = judge(new, old, is_due=is_due, may_be_login=may_be_login)
    started_at = min((task.running_at for task in canaries if task.running_at), default=0)
    if now < started_at + min(WARM_UP, period) and (new.errors or verdict is Verdict.ABORT):
        trial = Trial(began_at=now, text=f"begun anew, in case they are warming up: {text}")
        return [with_status(service, replace(status, trial=trial))]
    if verdict is Verdict.PROMOTE and not any(task.is_ready for task in canaries):
        verdict = Verdict.OPEN
        text = "no canary is ready"
    trial = replace(previous_trial, new=new, old=old, text=text, is_overdue=is_due)
    status = replace(status, trial=trial)
    if verdict is Verdict.PROMOTE:
        return promoted(view, service, status, now, f"canary promoted, because {text}")
    if verdict is Verdict.ABORT:
        cause = f"{text}. Without the label {CANARY_VERDICT}, a canary waits for your decision"
        return _take_back(view, service, status, Failure(cause=cause), now)
    return [with_status(service, status)] if status != service.update_status else ()


def _add_figures(
    figures: Figures, tasks: Sequence[Task], added_by_address: Mapping[str, Figures]
) -> Figures:
    addresses = (
        address
        for task in tasks
        for attachment in task.attachments
        for address in attachment.addresses
    )
    return reduce(
        plus,
        (added_by_address[address] for address in addresses if address in added_by_address),
        figures,
    )


def record_check(
    view: View, service: Service, check: AnswerCheck, now: Timestamp
) -> Sequence[Change]:
    """Store the verdict on the current version's HTTP responses, and act on a failure.

    Depending on the service's failure action, a failed update is rolled back or paused.
    """
    current = view.current(service)
    status = service.update_status
    changes: list[Change] = []
    if current.answers is None or current.answers.state is not check.state:
        failed_at = now if check.state is CheckState.FAILED else current.answers_failed_at
        current = replace(current, answers=replace(check, failed_at=failed_at))
        changes.append(PutSpec(record=current))
    failure = find_bad_answers(view, service, current)
    if not (failure and is_check_enforced(view, service)) or (status and status.state.is_paused):
        return changes
    status = status or UpdateStatus(state=UpdateState.UPDATING, started_at=now)
    action = update_config(current.spec, is_rollback=False).failure_action
    if action is not FailureAction.ROLLBACK:
        return [*changes, _pause(service, status, failure)]
    return [*changes, *_take_back(view, service, status, failure, now)]


def _take_back(
    view: View, service: Service, status: UpdateStatus, failure: Failure, now: Timestamp
) -> Sequence[Change]:
    """Roll the update back.  If that is refused, pause it, which stops the canaries too."""
    ruling = judge_rollback(view, service, is_guarded=failure.has_bad_answers)
    if ruling.objection:
        return [_pause(service, status, ruling.annotate(failure))]
    action = "update rolled back" if failure.has_bad_answers else "canary aborted,"
    status = replace(status, failure=ruling.annotate(failure))
    return aborted(view, service, status, now, f"{action} because {failure.cause}")


def _pause(service: Service, status: UpdateStatus, failure: Failure) -> Change:
    paused = replace(
        status,
        state=UpdateState.ROLLBACK_PAUSED if status.state.is_rollback else UpdateState.PAUSED,
        awaits=None,
        is_held=False,
        message=f"update paused because {failure.cause}",
        failure=failure,
    )
    return with_status(service, paused)
