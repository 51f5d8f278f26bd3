"""Decides what becomes of an atomic deployment: it succeeds, or the stack is taken back.  Pure.

Everything that the decision needs is in the store, so it depends on no client and on no leader.
"""

from collections.abc import Sequence

from msgspec.structs import replace

from swarmd.api.writes.rollback import RollbackDecision
from swarmd.errors import ConflictError
from swarmd.model.ids import RequestID, id_from
from swarmd.model.spec import SECOND
from swarmd.model.stack import Atomic, AtomicState, StackRevision
from swarmd.ports import Timestamp
from swarmd.stacks.content import (
    AUTOMATIC_ROLLBACK,
    forked,
    open_deployment,
    revisions,
    written_since,
)
from swarmd.stacks.guard import describe_migration, select_triggers
from swarmd.stacks.progress import PATIENCE, State, judged
from swarmd.stacks.recording import Author, recorded
from swarmd.store.entry import Change, PutStackRevision
from swarmd.store.view import View

#: A client that sends nothing for this long, and has not reported its end, is gone.
ABANDONED = 60 * SECOND
#: Between a failure and the rollback.  A client reads the failed task's log in it: the rollback
#: may remove that task's service.
_GRACE = 2 * SECOND
_OUTCOME_CHARS = 600
_PRINCIPAL = "swarmd"


def conclude(view: View, stack: str, now: Timestamp) -> Sequence[Change]:
    """The next step of the stack's open atomic deployment; none while it has to be watched."""
    revision = open_deployment(view, stack)
    if revision is None or (atomic := revision.atomic) is None:
        return ()
    if atomic.state is AtomicState.FAILED:
        return _undone(view, revision, atomic, now) if atomic.failed_at + _GRACE <= now else ()
    if atomic.state is AtomicState.SENDING:
        is_gone = revision.changed_at + ABANDONED <= now or 0 < atomic.deadline <= now
        return [failed(revision, "its client did not send all changes", now)] if is_gone else ()
    return _judged(view, revision, atomic, now)


def _judged(view: View, revision: StackRevision, atomic: Atomic, now: Timestamp) -> list[Change]:
    changed = written_since(view, revision.stack, atomic.to)
    found = judged(
        view, [one for one in view.services_in(revision.stack) if one.id in changed], now
    )
    failures = [service for service in found if service.has_failed]
    if failures and atomic.is_guarded:
        failures = select_triggers(view, revision.stack, atomic.to, failures)
    if failures:
        first = next((service for service in failures if service.task_id), failures[0])
        return [failed(revision, f"{first.name}: {first.cause}", now)]
    working = [service for service in found if service.state is not State.DONE]
    if not working:
        return [_put(revision, AtomicState.SUCCEEDED, "converged")]
    if atomic.is_guarded and not any(service.state is State.WORKING for service in working):
        # The rest is up to the services' own failure actions, or to a user.
        return [PutStackRevision(record=replace(revision, atomic=None))]
    # A power cut may have used up the time.  A new leader gives the services a moment to come back.
    least = view.contact.since + min(PATIENCE, atomic.deadline - revision.created_at)
    if atomic.deadline and max(atomic.deadline, least) <= now:
        return [failed(revision, f"timed out; {working[0].name}: {working[0].text}", now)]
    return []


def failed(revision: StackRevision, cause: str, now: Timestamp) -> Change:
    """The change that records a deployment's failure.  An atomic one is then taken back."""
    atomic = revision.atomic and replace(revision.atomic, state=AtomicState.FAILED, failed_at=now)
    outcome = f"failed: {cause}"[:_OUTCOME_CHARS]
    return PutStackRevision(record=replace(revision, atomic=atomic, outcome=outcome))


def _undone(
    view: View, revision: StackRevision, atomic: Atomic, now: Timestamp
) -> Sequence[Change]:
    kept = {one.number: one for one in revisions(view, revision.stack)}
    nothing = StackRevision(stack=revision.stack, number=0, created_at=now, changed_at=now)
    target = kept.get(atomic.to) if atomic.to else nothing
    request_id = RequestID(id_from("undo", revision.stack, revision.deployment))
    problem = f"revision {atomic.to} is no longer kept"
    # The former data of a secret that no service used is destroyed.  That must not stop the rest.
    for keeps_secrets in (False, True) if target else ():
        assert target is not None
        decision = RollbackDecision(
            view, now, target, request_id, keeps_secrets=keeps_secrets, avoids_untried=True
        )
        try:
            changes = decision.decide()
        except ConflictError as error:
            problem = " ".join(str(error).split())
            continue
        if atomic.is_guarded and (
            risk := describe_migration(view, forked(view, changes, now), revision.stack)
        ):
            outcome = f"{revision.outcome}; not taken back, because {risk[:_OUTCOME_CHARS]}"
            return [_put(revision, AtomicState.KEPT, outcome)]
        author = Author(
            _PRINCIPAL,
            request_id,
            action=f"{AUTOMATIC_ROLLBACK} to {atomic.to}",
            files=target.files,
            retired_networks=tuple(decision.retired_networks),
        )
        notes = [*["its secrets keep their new data"] * keeps_secrets, *decision.warnings]
        outcome = "; ".join((revision.outcome, *notes))[: 2 * _OUTCOME_CHARS]
        return [*recorded(view, changes, now, author), _put(revision, AtomicState.UNDONE, outcome)]
    return [_put(revision, AtomicState.STUCK, f"{revision.outcome}; {problem[:_OUTCOME_CHARS]}")]


def _put(revision: StackRevision, state: AtomicState, outcome: str) -> Change:
    assert revision.atomic is not None
    atomic = replace(revision.atomic, state=state)
    return PutStackRevision(record=replace(revision, atomic=atomic, outcome=outcome))
