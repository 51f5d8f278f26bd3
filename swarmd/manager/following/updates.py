"""Takes a service to the new image of its tag: the backup, the update, and the way back.  Pure.

Each step follows from the records alone, so the next leader continues it.
"""

from collections.abc import Sequence

from msgspec.structs import replace

from swarmd.api.writes import service as decide_service
from swarmd.api.writes.steering import aborted
from swarmd.dispatcher.control.monitor import is_check_enforced
from swarmd.dispatcher.control.rollback import obstacle
from swarmd.dispatcher.control.step import update_config
from swarmd.dispatcher.control.versions import way_back
from swarmd.errors import PreconditionError, SwarmError
from swarmd.manager.following.checks import WINDOW, append_digests, put_state, track_spec
from swarmd.model.ids import TaskID, id_from
from swarmd.model.names import NAMESPACE_LABEL, short_image
from swarmd.model.rollout import AUTO_ROLLBACK, PULL_POLICY, PullPolicy
from swarmd.model.schedule import is_scheduled
from swarmd.model.service import Failure, Following, Service, UpdateState, UpdateStatus
from swarmd.model.settings import BACKUP, updates_image, value
from swarmd.model.spec import FailureAction
from swarmd.model.storage.operation import Action, Phase, operation_id
from swarmd.model.storage.volumes import SHARED_HOME
from swarmd.ports import Timestamp
from swarmd.stacks.content import open_deployment
from swarmd.stacks.guard import describe_service_risk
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


def advance(view: View, service: Service, now: Timestamp) -> Sequence[Change]:
    """The service's next step; none while it has to wait."""
    state = service.following
    if (tracked := track_spec(view, service, now)) or state is None:
        return tracked
    if state.is_watched and (verdict := _judge_update(view, service, state, now)):
        return verdict
    if not state.pending_since:
        return ()
    if not updates_image(view.spec(service).labels):
        return put_state(service, replace(state, pending_since=0))
    try:
        return _pursue_update(view, service, state, now)
    except SwarmError as error:
        news = "" if str(error) == state.obstacle else f"not updated to the new image: {error}"
        return put_state(service, replace(state, pending_since=0, obstacle=str(error)), news)


def is_in_progress(view: View, service: Service) -> bool:
    """Whether its next step depends on tasks, backups or time, and not only on its own record."""
    state = service.following
    has_tasks = view.scaled_spec(service).slots != 0
    return bool(state and (state.pending_since or (state.is_watched and has_tasks)))


def _pursue_update(
    view: View, service: Service, state: Following, now: Timestamp
) -> Sequence[Change]:
    """Raises SwarmError with the reason if the update is off until the next scheduled check."""
    _check_updatable(view, service)
    if activity := _describe_activity(view, service):
        if now - state.pending_since < WINDOW:
            return ()
        raise PreconditionError(activity)
    backups = _back_up(view, service, state.pending_since, now)
    if backups is not None:
        return backups
    starting = _describe_start(view, service, now)
    if now - max(state.pending_since, _find_last_backup_end(view, service)) >= WINDOW:
        raise PreconditionError(starting or "the swarm had no leader at the time")
    return () if starting else _update(view, service, state, now)


def _check_updatable(view: View, service: Service) -> None:
    spec, status = view.spec(service), service.update_status
    if service.is_stopped:
        raise PreconditionError("it was stopped")
    if spec.runs_to_completion and not is_scheduled(spec.labels):
        raise PreconditionError("an update would run it again")
    if value(spec.labels, PULL_POLICY) == PullPolicy.NEVER:
        raise PreconditionError("its pull policy is never")
    if status and status.shown_state.is_paused:
        raise PreconditionError("an earlier update is paused")


def _describe_activity(view: View, service: Service) -> str:
    """What an update has to wait for; empty if nothing."""
    status, owner = service.update_status, _get_home_owner(view, service).name
    if service.order or (status and status.state.is_under_way) or _is_deploying(view, service):
        return "another update was under way"
    for operation in view.open_operations().values():
        if operation.service == owner and operation.action not in _BACKUP_ACTIONS:
            return f"the {operation.title} was under way"
    can_be_proven = service.job is None and view.scaled_spec(service).slots != 0
    if can_be_proven and view.current(service).is_untried:
        return "its current version has not worked yet"
    return ""


def _describe_start(view: View, service: Service, now: Timestamp) -> str:
    """A backup may have stopped its database too, and a good image would fail without that."""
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
    """The service whose backups have this one's data."""
    name = view.spec(service).labels.get(SHARED_HOME)
    return (view.service_named(name) if name else None) or service


def _back_up(view: View, service: Service, since: Timestamp, now: Timestamp) -> list[Change] | None:
    """Queue the backups that are missing; None once all are made.  Raises PreconditionError."""
    owner = _get_home_owner(view, service)
    if not view.spec(owner).labels.get(BACKUP):
        return None
    bound = {slot for holder, slot, _ in bound_slots(view) if holder.id == owner.id}
    slots = [slot for slot in sorted(bound) if follows_schedule(view, owner, slot)]
    if not slots:
        raise PreconditionError(f"it needs a backup first, and no slot of {owner.name} is in use")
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
    key, operations = (_get_home_owner(view, service).name, Action.BACKUP), view.operations()
    return max(
        (op.since for op in operations.values() if (op.service, op.action) == key), default=0
    )


def _update(view: View, service: Service, state: Following, now: Timestamp) -> Sequence[Change]:
    """What `service update --image` writes, with a revision of the service's stack."""
    spec = view.spec(service)
    assert spec.task_template.container_spec is not None, "it has a tag"
    container = replace(spec.task_template.container_spec, image=f"{state.tag}@{state.latest}")
    spec = replace(spec, task_template=replace(spec.task_template, container_spec=container))
    state = replace(
        state.without_offer(),
        deployed=append_digests(state.deployed, view.current(service).image_digest, state.latest),
        is_watched=service.job is None,
    )
    decide = decide_service.update(service.id, view.index, spec, "", auth_from="spec")
    changes = [
        PutService(record=replace(change.record, following=state))
        if isinstance(change, PutService)
        else change
        for change in decide(view, now)
    ]
    message = f"{service.name} follows {short_image(state.tag)} to {short_image(state.latest)}"
    return recorded(view, changes, now, Author(PRINCIPAL, message=message))


def _judge_update(view: View, service: Service, state: Following, now: Timestamp) -> list[Change]:
    """Take a failed update back even if it would only pause: nobody is there to do that."""
    current, target = view.current(service), way_back(view, service)
    action = update_config(current.spec, is_rollback=False).failure_action
    is_declined = action is FailureAction.CONTINUE or current.spec.labels.get(AUTO_ROLLBACK) == "no"
    unwatched = replace(state, is_watched=False)
    if not current.is_untried or is_declined or target is None:
        return put_state(service, unwatched)
    progress = Judge(view, now, excused=AllExcept({service.id})).of(service)
    if not progress.has_failed or _is_deploying(view, service):
        return []
    if progress.has_bad_answers and not is_check_enforced(view, service):
        return put_state(service, unwatched)
    if risk := obstacle(view, service, target) or describe_service_risk(view, service, target):
        return put_state(service, unwatched, f"the new image is not taken back, because {risk}")
    failure = Failure(
        cause=progress.cause,
        task_id=TaskID(progress.task_id) or None,
        has_bad_answers=progress.has_bad_answers,
    )
    status = UpdateStatus(state=UpdateState.PAUSED, failure=failure)
    message = f"update rolled back because {failure.cause}"
    return aborted(view, replace(service, following=unwatched), status, now, message)
