"""The leader's write that adds up a canary's figures, and promotes or aborts it by them.  Pure."""

from collections.abc import Mapping, Sequence
from functools import reduce

from msgspec.structs import replace

from swarmd.api.writes.steering import aborted, promoted, with_status
from swarmd.dispatcher.control.slots import Cleanliness
from swarmd.dispatcher.control.versions import canary_share, canary_shares
from swarmd.errors import PreconditionError
from swarmd.model.routes import CANARY_VERDICT
from swarmd.model.service import (
    Awaited,
    Failure,
    Figures,
    Service,
    Trial,
    UpdateState,
    UpdateStatus,
)
from swarmd.model.settings import value
from swarmd.model.task import Task
from swarmd.ports import Timestamp
from swarmd.routes.verdict import FEW_REQUESTS, Verdict, judge, plus
from swarmd.store.entry import Change
from swarmd.store.view import View


def is_on_trial(view: View, service: Service) -> bool:
    """Whether its canaries run, are to get a verdict, and nobody has paused them."""
    status = service.update_status
    if status is None or status.awaits not in (Awaited.VERDICT, Awaited.PROMOTION):
        return False
    is_asked = value(view.spec(service).labels, CANARY_VERDICT) is not None
    return is_asked and canary_share(view, service) is not None


def weigh(
    view: View, service: Service, grown: Mapping[str, Figures], now: Timestamp
) -> Sequence[Change]:
    """What follows from the figures that tasks have added, by their addresses."""
    status = service.update_status
    if status is None or not is_on_trial(view, service):
        return ()
    shares, clean = canary_shares(view, service), Cleanliness(view, service)
    tasks = [task for task in view.tasks_of(service.id).values() if task.is_wanted]
    canaries = [task for task in tasks if clean.is_clean(task)]
    before = status.trial or Trial(began_at=now)
    new = _added(before.new, canaries, grown)
    old = _added(before.old, [task for task in tasks if task.spec_version not in shares], grown)
    is_idle = before.is_overdue and new.requests == before.new.requests
    if is_idle and before.old.requests >= FEW_REQUESTS:
        # A canary that nobody asks may wait for days, and must not cause writes meanwhile.
        old = before.old
    is_due = now >= before.began_at + value(view.spec(service).labels, CANARY_VERDICT)
    verdict, text = judge(new, old, is_due=is_due)
    if verdict is Verdict.PROMOTE and not any(task.is_ready for task in canaries):
        verdict, text = Verdict.OPEN, "no canary is ready"
    trial = replace(before, new=new, old=old, text=text, is_overdue=is_due)
    status = replace(status, trial=trial)
    if verdict is Verdict.PROMOTE:
        return promoted(view, service, status, now, f"canary promoted, because {text}")
    if verdict is Verdict.ABORT:
        return _taken_back(view, service, status, text, now)
    return [with_status(service, status)] if status != service.update_status else ()


def _added(figures: Figures, tasks: Sequence[Task], grown: Mapping[str, Figures]) -> Figures:
    addresses = (one for task in tasks for part in task.attachments for one in part.addresses)
    return reduce(plus, (grown[one] for one in addresses if one in grown), figures)


def _taken_back(
    view: View, service: Service, status: UpdateStatus, why: str, now: Timestamp
) -> Sequence[Change]:
    """If the service cannot go back, its update is paused, which stops the canaries too."""
    status = replace(status, failure=Failure(cause=why))
    try:
        return aborted(view, service, status, now, f"canary aborted, because {why}")
    except PreconditionError as error:
        state = UpdateState.ROLLBACK_PAUSED if status.state.is_rollback else UpdateState.PAUSED
        message = f"update paused because {why}; {error}"
        return [with_status(service, replace(status, state=state, awaits=None, message=message))]
