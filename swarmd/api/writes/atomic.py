"""Decides whether an atomic deployment has succeeded, and rolls the stack back if it has failed.

An atomic deployment is all or nothing. Its state is stored in the stack's revision, and `atomic.to`
is the number of the revision to roll back to. The decision therefore depends on no client, and a
new leader can continue it.

A guarded rollback must not run an old image on data that a new image may have migrated. A service
has bad answers if its HTTP responses show that the new version fails. This module does no I/O.
"""

from collections.abc import Collection, Sequence
from contextlib import suppress
from functools import partial
from typing import NamedTuple

from msgspec.structs import replace

from swarmd.api.writes.backups import add_inherited_backups
from swarmd.api.writes.rollback import RollbackDecision
from swarmd.dispatcher.control.monitor import find_pending_check
from swarmd.dispatcher.control.rollback import HOW_TO_KEEP
from swarmd.errors import ConflictError
from swarmd.model.deployment.stack import CONVERGED, SUPERSEDED, Atomic, AtomicState, StackRevision
from swarmd.model.ids import RequestID, id_from
from swarmd.model.spec import SECOND
from swarmd.ports import Timestamp
from swarmd.stacks.content import (
    AUTOMATIC_ROLLBACK,
    changed_in,
    forked,
    open_deployment,
    revisions,
    written_since,
)
from swarmd.stacks.guard import find_risks, select_triggers
from swarmd.stacks.outcome import find_bystanders, list_superseded
from swarmd.stacks.partial_rollback import PartialRollback
from swarmd.stacks.progress import PATIENCE, Progress, State, judged
from swarmd.stacks.recording import Author, recorded
from swarmd.store.entry import Change, PutStackRevision
from swarmd.store.view import View

#: A deployment counts as abandoned if its client has not finished, and sends nothing for this long.
ABANDONED = 60 * SECOND
#: The delay between a failure and the rollback. It lets a client read the failed task's log,
#: because the rollback may remove that task's service.
_GRACE = 2 * SECOND
_OUTCOME_CHARS = 600
_PRINCIPAL = "swarmd"


def conclude(view: View, stack: str, now: Timestamp) -> Sequence[Change]:
    """Return the next step of the stack's open atomic deployment, or nothing while it runs."""
    revision = open_deployment(view, stack)
    if revision is None or (atomic := revision.atomic) is None:
        return ()
    if atomic.state is AtomicState.FAILED:
        return _roll_back(view, revision, atomic, now) if atomic.failed_at + _GRACE <= now else ()
    if atomic.state is AtomicState.SENDING:
        is_abandoned = revision.changed_at + ABANDONED <= now
        is_overdue = 0 < atomic.deadline <= now
        if is_abandoned or is_overdue:
            return [failed(revision, "its client did not send all changes", now)]
        return ()
    return _judge(view, revision, atomic, now)


def _list_progress(view: View, stack: str, to: int, now: Timestamp) -> list[Progress]:
    """Return the progress of the stack's services that were changed after revision `to`."""
    changed = written_since(view, stack, to)
    services = [service for service in view.services_in(stack) if service.id in changed]
    return judged(view, services, now, excused=find_bystanders(view, stack, to))


def _judge(view: View, revision: StackRevision, atomic: Atomic, now: Timestamp) -> list[Change]:
    progress = _list_progress(view, revision.stack, atomic.to, now)
    # If the deployment fails by bad answers, or times out while the answers are being checked, the
    # new image has already run on the data. The rollback must then be guarded.
    guarded = replace(revision, atomic=replace(atomic, is_guarded=True))
    failures = [service for service in progress if service.has_failed]
    if failures and atomic.is_guarded:
        failures = select_triggers(view, revision.stack, atomic.to, failures)
    if failures:
        culprit = next((service for service in failures if service.task_id), failures[0])
        if any(service.has_bad_answers for service in failures):
            revision = guarded
        return [failed(revision, f"{culprit.name}: {culprit.cause}", now)]
    unfinished = [service for service in progress if service.state is not State.DONE]
    if not unfinished:
        changed_names = {member.name for member in changed_in(view, revision) if member.service}
        is_superseded = changed_names.intersection(
            list_superseded(view, revision.stack, revision.number)
        )
        return [_put(revision, AtomicState.SUCCEEDED, SUPERSEDED if is_superseded else CONVERGED)]
    if atomic.is_guarded and not any(service.state is State.WORKING for service in unfinished):
        # No service makes progress any more. Stop watching the deployment, and leave the unfinished
        # services to their own failure actions or to a user.
        return [PutStackRevision(record=replace(revision, atomic=None))]
    # A power cut may have used up the time.  A new leader gives the services a moment to come back.
    earliest_timeout = view.contact.since + min(PATIENCE, atomic.deadline - revision.created_at)
    if atomic.deadline and max(atomic.deadline, earliest_timeout) <= now:
        if all(find_pending_check(view, view.services()[service.id]) for service in unfinished):
            revision = guarded
        return [failed(revision, f"timed out; {unfinished[0].name}: {unfinished[0].text}", now)]
    return []


def failed(revision: StackRevision, cause: str, now: Timestamp) -> Change:
    """Return the change that records a failed deployment.  An atomic one is then rolled back."""
    atomic = revision.atomic and replace(revision.atomic, state=AtomicState.FAILED, failed_at=now)
    outcome = f"failed: {cause}"[:_OUTCOME_CHARS]
    return PutStackRevision(record=replace(revision, atomic=atomic, outcome=outcome))


class _Rollback(NamedTuple):
    changes: Sequence[Change]
    author: Author
    notes: Sequence[str]


def _roll_back(
    view: View, revision: StackRevision, atomic: Atomic, now: Timestamp
) -> Sequence[Change]:
    """Roll back the whole stack, or else the services whose data is not at risk, or nothing."""
    try:
        full_rollback = _plan_rollback(view, revision, atomic.to, now)
    except ConflictError as error:
        problem = " ".join(str(error).split())[:_OUTCOME_CHARS]
        return [_put(revision, AtomicState.STUCK, f"{revision.outcome}; {problem}")]
    after = forked(view, full_rollback.changes, now)
    find_risks_in = partial(find_risks, view, stack=revision.stack, is_guarded=atomic.is_guarded)
    if not (risks := find_risks_in(after)):
        if _follows_label(view, revision.stack, atomic, now):
            full_rollback = full_rollback._replace(notes=[*full_rollback.notes, HOW_TO_KEEP])
        return _record(view, revision, full_rollback, AtomicState.UNDONE, now)
    # Clients look for a partial rollback only in a guarded deployment.
    atomic = replace(atomic, is_guarded=True)
    revision = replace(revision, atomic=atomic)
    first_risk = next(iter(risks.values()))
    reason = f"not taken back, because {first_risk[:_OUTCOME_CHARS]}"
    rollback_split = PartialRollback(view, after, revision.stack, now)
    kept_services = rollback_split.select_kept(risks)
    if undone := tuple(sorted(rollback_split.changed - kept_services)):
        with suppress(ConflictError):  # a kept service has the port of a former one, for example
            partial_rollback = _plan_rollback(view, revision, atomic.to, now, kept_services)
            if not find_risks_in(forked(view, partial_rollback.changes, now)):
                outcome = f"{revision.outcome}; {', '.join(sorted(kept_services))} {reason}"
                partly_undone = replace(
                    revision, atomic=replace(atomic, undone=undone), outcome=outcome
                )
                return _record(view, partly_undone, partial_rollback, AtomicState.KEPT, now)
    return [_put(revision, AtomicState.KEPT, f"{revision.outcome}; {reason}")]


def _follows_label(view: View, stack: str, atomic: Atomic, now: Timestamp) -> bool:
    """Return whether a label has asked for the rollback.

    Failures by bad answers are left out, because their message already names the relevant label.
    """
    if not atomic.is_guarded:
        return False
    failures = [
        progress for progress in _list_progress(view, stack, atomic.to, now) if progress.has_failed
    ]
    return any(
        not progress.has_bad_answers
        for progress in select_triggers(view, stack, atomic.to, failures)
    )


def _plan_rollback(
    view: View, revision: StackRevision, to: int, now: Timestamp, kept: Collection[str] = ()
) -> _Rollback:
    """Plan the rollback of all but the `kept` services.  Raises ConflictError."""
    empty_revision = StackRevision(stack=revision.stack, number=0, created_at=now, changed_at=now)
    revision_by_number = {
        former.number: former for former in (empty_revision, *revisions(view, revision.stack))
    }
    if to not in revision_by_number:
        raise ConflictError(f"revision {to} is no longer kept")
    target = revision_by_number[to]
    request_id = RequestID(id_from("undo", revision.stack, revision.deployment))

    def plan(*, keeps_secrets: bool) -> _Rollback:
        decision = RollbackDecision(
            view,
            now,
            target,
            request_id,
            keeps_secrets=keeps_secrets,
            avoids_untried=True,
            kept=kept,
        )
        changes = decision.decide()
        author = Author(
            _PRINCIPAL,
            request_id,
            action=f"{AUTOMATIC_ROLLBACK} to {to}{', in part' if kept else ''}",
            files=() if kept else target.files,
            retired_networks=tuple(decision.retired_networks),
        )
        notes = [
            *(["its secrets keep their new data"] if keeps_secrets else []),
            *decision.warnings,
        ]
        return _Rollback(changes, author, notes)

    # A secret's former data is destroyed once no service uses it, and then cannot be restored.
    # The rest of the stack is rolled back all the same.
    with suppress(ConflictError):
        return plan(keeps_secrets=False)
    return plan(keeps_secrets=True)


def _record(
    view: View, revision: StackRevision, rollback: _Rollback, state: AtomicState, now: Timestamp
) -> list[Change]:
    """Return the rollback's changes, a new revision for them, and the deployment's final state."""
    outcome = "; ".join((revision.outcome, *rollback.notes))[: 2 * _OUTCOME_CHARS]
    changes = add_inherited_backups(view, rollback.changes, now)
    return [*recorded(view, changes, now, rollback.author), _put(revision, state, outcome)]


def _put(revision: StackRevision, state: AtomicState, outcome: str) -> Change:
    assert revision.atomic is not None
    atomic = replace(revision.atomic, state=state)
    return PutStackRevision(record=replace(revision, atomic=atomic, outcome=outcome))
