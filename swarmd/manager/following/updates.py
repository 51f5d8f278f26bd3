"""Decides the steps to a tag's new image: the backup, the update, and its rollback.

A service *follows* its image's tag if it is to be updated whenever the tag points to a new digest.
Its `Following` record is called `state` here, and a `Release` is the group of services that are
updated together.  Each step is computed from the records and from the results of the nodes' pulls,
so the next leader can continue.  This module does no I/O.
"""

from collections.abc import Mapping, Sequence

from msgspec.structs import replace

from swarmd.api.writes.atomic import failed
from swarmd.api.writes.steering import aborted
from swarmd.dispatcher.control.monitor import is_check_enforced
from swarmd.dispatcher.control.rollback import HOW_TO_KEEP, judge_rollback
from swarmd.dispatcher.control.step import update_config
from swarmd.dispatcher.control.versions import way_back
from swarmd.errors import PreconditionError, SwarmError
from swarmd.manager.following.checks import WINDOW, append_digests, put_state, track_spec
from swarmd.manager.following.releases import PullResult, Release, decide_image
from swarmd.model.deployment.project import is_compose
from swarmd.model.deployment.rollout import AUTO_ROLLBACK
from swarmd.model.deployment.stack import Atomic, AtomicState, StackRevision
from swarmd.model.ids import TaskID, id_from
from swarmd.model.names import NAMESPACE_LABEL, short_image
from swarmd.model.service import Failure, Following, Service, UpdateState, UpdateStatus
from swarmd.model.settings import BACKUP, updates_image
from swarmd.model.spec import FailureAction
from swarmd.model.storage.operation import Action, Phase, operation_id
from swarmd.model.storage.volumes import SHARED_HOME
from swarmd.ports import Timestamp
from swarmd.stacks.content import changed_in, open_deployment, revisions
from swarmd.stacks.outcome import AllExcept
from swarmd.stacks.progress import Judge, State
from swarmd.stacks.recording import Author, recorded
from swarmd.store.entry import Change, PutOperation, PutService
from swarmd.store.view import View
from swarmd.volumes.lookups import sharers
from swarmd.volumes.requests import queued
from swarmd.volumes.slots import bound_slots, follows_schedule

PRINCIPAL = "follow-image"
_BACKUP_ACTIONS = (Action.BACKUP, Action.TRIAL, Action.PRUNE)


def advance(
    view: View, service: Service, now: Timestamp, pulls: Mapping[str, PullResult] | None = None
) -> Sequence[Change]:
    """Return the changes of the service's next step, or none while it has to wait.

    `pulls` has the results of the pulls that have ended, by service id.  If it is None, no update
    waits for pulls.
    """
    state = service.following
    tracked = track_spec(view, service, now)
    if tracked or state is None:
        return tracked
    if state.is_watched and (changes := _judge_update(view, service, state, now)):
        return changes
    if not state.pending_since:
        return ()
    if not updates_image(view.spec(service).labels):
        return put_state(service, replace(state, pending_since=0))
    release = Release(view, service, state)
    try:
        return _pursue_update(view, release, state, now, pulls)
    except SwarmError as error:
        return _give_up(release, state, str(error))


def _give_up(release: Release, own: Following, reason: str) -> list[Change]:
    """Give up the update for all members that are waiting for it."""
    if len(release.members) > 1:
        names = ", ".join(member.name for member in release.members)
        reason = f"{names} are updated only together, and {reason}"
    changes: list[Change] = []
    for member in release.members:
        if (state := member.following) and state.pending_since and state.latest == own.latest:
            news = "" if reason == state.obstacle else f"not updated to the new image: {reason}"
            changes += put_state(member, replace(state, pending_since=0, obstacle=reason), news)
    return changes


def is_in_progress(view: View, service: Service) -> bool:
    """Whether the next step depends on tasks, backups or time, and not only on the record."""
    state = service.following
    has_tasks = view.scaled_spec(service).slots != 0
    return bool(state and (state.pending_since or (state.is_watched and has_tasks)))


def _pursue_update(
    view: View,
    release: Release,
    state: Following,
    now: Timestamp,
    pulls: Mapping[str, PullResult] | None,
) -> Sequence[Change]:
    """Return the next changes towards the update, or none while it has to wait.

    Raises SwarmError with the reason if the update is off until the next scheduled check.
    """
    members = release.members
    release.check()
    reasons_to_wait = (
        release.describe_straggler(),
        *(_describe_activity(view, member) for member in members),
    )
    if reason := next(filter(None, reasons_to_wait), ""):
        if now - state.pending_since < WINDOW:
            return ()
        raise PreconditionError(reason)
    if pulls is not None:
        if any(member.id not in pulls for member in members):
            return ()
        release.check_pulls(pulls)
    since = max(member.following.pending_since for member in members if member.following)
    for member in members:
        if (backups := _back_up(view, member, since, now)) is not None:
            return backups
    descriptions = (_describe_unready_service(view, member, now) for member in members)
    unready = next(filter(None, descriptions), "")
    # The time for the backups does not count against the window.
    last_backup_end = max(_find_last_backup_end(view, member) for member in members)
    if now - max(since, last_backup_end) >= WINDOW:
        raise PreconditionError(unready or "it could not begin within an hour of its time")
    return () if unready else _update(view, release, state, now)


def _describe_activity(view: View, service: Service) -> str:
    """Describe what an update has to wait for, or return "" if there is nothing."""
    status = service.update_status
    owner_name = _get_home_owner(view, service).name
    if service.order or (status and status.state.is_under_way) or _is_deploying(view, service):
        return "another update was under way"
    for operation in view.open_operations().values():
        if operation.service == owner_name and operation.action not in _BACKUP_ACTIONS:
            return f"the {operation.title} was under way"
    can_be_proven = service.job is None and view.scaled_spec(service).slots != 0
    if can_be_proven and view.current(service).is_untried:
        return f"the current version of {service.name} has not worked yet"
    return ""


def _describe_unready_service(view: View, service: Service, now: Timestamp) -> str:
    """Describe a service that shares these volumes and is still starting, or return "".

    The backup before the update may have stopped the database too.  A good image would then fail,
    because the database is not back yet.
    """
    judge = Judge(view, now, excused=view.services())  # the new image may end a crash loop
    for member in sharers(view, _get_home_owner(view, service), 1):
        is_server = not view.spec(member).runs_to_completion
        if is_server and judge.of(member).state in (State.WORKING, State.RECOVERING):
            return f"{member.name} was not ready"
    return ""


def _is_deploying(view: View, service: Service) -> bool:
    stack = view.spec(service).labels.get(NAMESPACE_LABEL)
    return bool(stack and open_deployment(view, stack))


def _get_home_owner(view: View, service: Service) -> Service:
    """Return the service whose backups hold this service's data.  It may be the same service."""
    name = view.spec(service).labels.get(SHARED_HOME)
    return (view.service_named(name) if name else None) or service


def _back_up(view: View, service: Service, since: Timestamp, now: Timestamp) -> list[Change] | None:
    """Return the changes that queue the missing backups, or None once all are made.

    Raises PreconditionError.
    """
    owner = _get_home_owner(view, service)
    if not view.spec(owner).labels.get(BACKUP):
        return None
    bound = {slot for holder, slot, _ in bound_slots(view) if holder.id == owner.id}
    slots = [slot for slot in sorted(bound) if follows_schedule(view, owner, slot)]
    if not slots:
        raise PreconditionError(
            f"{service.name} needs a backup first, and no slot of {owner.name} is in use"
        )
    changes: list[Change] = []
    is_waiting = False
    for slot in slots:
        backup = view.operations().get(operation_id(owner.name, slot, Action.BACKUP))
        if backup and not backup.has_ended:
            is_waiting = True
        elif backup is None or backup.queued_at < since:
            run = id_from("operation", Action.BACKUP, owner.name, slot, now)
            changes += [
                PutOperation(record=queued(view, Action.BACKUP, owner.name, slot, run, now))
            ]
        elif backup.phase is Phase.FAILED:
            raise PreconditionError(f"the {backup.title} failed: {backup.problem}")
    return changes if changes or is_waiting else None


def _find_last_backup_end(view: View, service: Service) -> Timestamp:
    key = (_get_home_owner(view, service).name, Action.BACKUP)
    operations = view.operations()
    return max(
        (
            operation.since
            for operation in operations.values()
            if (operation.service, operation.action) == key
        ),
        default=0,
    )


def _update(view: View, release: Release, state: Following, now: Timestamp) -> Sequence[Change]:
    """Return the update as one revision of the stack.

    For several services, it is a deployment like that of `up`.
    """
    changes = [change for member in release.members for change in _update_one(view, member, now)]
    names = ", ".join(member.name for member in release.members)
    images = f"{short_image(state.tag)} to {short_image(state.latest)}"
    # `recorded` adds the changes that write the stack's new revision.
    if len(release.members) == 1:
        return recorded(view, changes, now, Author(PRINCIPAL, message=f"{names} follows {images}"))
    author = Author(
        PRINCIPAL,
        deployment=id_from(PRINCIPAL, release.stack, now),
        message=f"{names} follow {images}",
        atomic=AtomicState.WATCHED,
        is_guarded=True,
    )
    return recorded(view, changes, now, author)


def _update_one(view: View, service: Service, now: Timestamp) -> list[Change]:
    state = service.following
    assert state is not None
    state = replace(
        state.without_offer(),
        deployed=append_digests(state.deployed, view.current(service).image_digest, state.latest),
        is_watched=service.job is None,
    )
    changes: list[Change] = []
    for change in decide_image(view, service, now):
        if isinstance(change, PutService):
            changes.append(PutService(record=replace(change.record, following=state)))
        else:
            changes.append(change)
    return changes


def _judge_update(view: View, service: Service, state: Following, now: Timestamp) -> list[Change]:
    """Roll a failed update back, even if it is set to pause, because nobody is watching it."""
    current = view.current(service)
    rollback_target = way_back(view, service)
    action = update_config(current.spec, is_rollback=False).failure_action
    is_declined = action is FailureAction.CONTINUE or current.spec.labels.get(AUTO_ROLLBACK) == "no"
    unwatched = replace(state, is_watched=False)
    if not current.is_untried or is_declined or rollback_target is None:
        return put_state(service, unwatched)
    progress = Judge(view, now, excused=AllExcept({service.id})).of(service)
    if not progress.has_failed or _is_deploying(view, service):
        return []
    if progress.has_bad_answers and not is_check_enforced(view, service):
        return put_state(service, unwatched)
    if changes := _judge_release(view, service, state, progress.cause, now):
        return changes
    if risk := judge_rollback(view, service, is_guarded=True).objection:
        return put_state(service, unwatched, f"the new image is not taken back, because {risk}")
    failure = Failure(
        cause=progress.cause,
        task_id=TaskID(progress.task_id) or None,
        has_bad_answers=progress.has_bad_answers,
    )
    status = UpdateStatus(state=UpdateState.PAUSED, failure=failure)
    message = f"update rolled back because {failure.cause}; {HOW_TO_KEEP}"
    return aborted(view, replace(service, following=unwatched), status, now, message)


def _find_release(view: View, service: Service) -> StackRevision | None:
    """Return the revision in which the service got its version together with others, if any."""
    stack = view.spec(service).labels.get(NAMESPACE_LABEL, "")
    for revision in revisions(view, stack):
        if revision.deployment and PRINCIPAL in revision.principals:
            written = filter(None, (member.service for member in changed_in(view, revision)))
            versions = {(stored.service_id, stored.version) for stored in written}
            if (service.id, service.spec_version) in versions:
                return revision
    return None


def _judge_release(
    view: View, service: Service, state: Following, cause: str, now: Timestamp
) -> list[Change]:
    """Apply a service's failure to its whole release.  Return nothing if it rolls back alone."""
    revision = _find_release(view, service)
    spec = view.spec(service)
    if revision is None or (revision.atomic and not revision.atomic.failed_at):
        return []
    has_own_action = is_compose(spec) and AUTO_ROLLBACK not in spec.labels
    if revision.atomic or has_own_action:  # its deployment has decided that it stays
        return put_state(service, replace(state, is_watched=False))
    if revision.number != revisions(view, revision.stack)[-1].number:
        return []
    # Only the labels of `up` make a guarded deployment fail by itself.
    atomic = Atomic(state=AtomicState.WATCHED, to=revision.number - 1, is_guarded=True)
    return [failed(replace(revision, atomic=atomic), f"{service.name}: {cause}", now)]
