"""Decides when a write has to wait for a stack's data to be saved or restored. Pure.

Every write of a stack's services passes through here, so no way of changing an image can skip the
save. `api.writes.saves` carries out what is recorded.
"""

from collections.abc import Sequence

from msgspec.structs import replace

from swarmd.errors import ConflictError
from swarmd.lib.advice import NextStep
from swarmd.model.deployment.rollout import SAVE_BEFORE_RELEASE
from swarmd.model.names import APP_RECORD_LABEL, NAMESPACE_LABEL
from swarmd.model.sameness import is_same_work
from swarmd.model.service import Order, Service, StoredSpec
from swarmd.model.settings import is_one_off, is_sticky
from swarmd.model.storage.migration import is_same_image
from swarmd.model.storage.saves import Save, StackData, Undo, UndoState
from swarmd.model.storage.volumes import PROTECTED
from swarmd.ports import Timestamp
from swarmd.stacks.content import AUTOMATIC_ROLLBACK, ROLLBACK, forked, revisions
from swarmd.store.entry import Change, PutOperation, PutService
from swarmd.store.saves import NO_DATA, find_data, put_data
from swarmd.store.stacks import content_at
from swarmd.store.view import View


def is_saved(view: View, stack: str) -> bool:
    """Whether the stack's data is to be saved before a release."""
    all_labels = [view.bound_spec(service).labels for service in view.services_in(stack)]
    if not any(map(is_sticky, all_labels)):
        return False
    if choices := {service_labels.get(SAVE_BEFORE_RELEASE) for service_labels in all_labels} & {
        "yes",
        "no",
    }:
        return "no" not in choices
    return any(service_labels.get(PROTECTED) for service_labels in all_labels) or any(
        APP_RECORD_LABEL in config.spec.labels and config.spec.labels.get(NAMESPACE_LABEL) == stack
        for config in view.configs().values()
    )


def is_home_saved(view: View, stack: str, owner: Service) -> bool:
    """Whether a save of the stack includes the homes of this service.

    A save may stop a service, and puts its data into the repository.  So one that the protection has
    left out, and that only its data binds, is saved only if the stack's own label asks for saves.
    """
    return is_sticky(view.spec(owner).labels) or any(
        view.spec(service).labels.get(SAVE_BEFORE_RELEASE) == "yes"
        for service in view.services_in(stack)
    )


def list_versions(view: View, stack: str, revision: int) -> dict[str, StoredSpec]:
    """The services of a revision, by their names."""
    content = content_at(view, stack, revision).values()
    return {member.name: member.service for member in content if member.service}


def list_undone_images(view: View, stack: str) -> list[str]:
    """Return the digests and ids of the images that the last undo removed and that stayed unused."""
    undo = find_data(view, stack).undo
    if undo is None or undo.state is not UndoState.DONE:
        return []
    undone = set[str]()
    others = set[str]()
    for member in view.stack_objects(stack).values():
        if member.service and member.number > undo.revision:
            images = undone if member.number <= undo.former else others
            images.update(_list_image_names(member.service))
    for stored in list_versions(view, stack, undo.revision).values():
        others.update(_list_image_names(stored))
    return sorted(undone - others)


def _list_image_names(stored: StoredSpec) -> set[str]:
    return {stored.spec.image, stored.image_digest, *stored.local_images.values()} - {""}


def has_other_image(new: StoredSpec, old: StoredSpec | None) -> bool:
    """Whether `new` may run another image than `old`. A forced update may pick up a rebuilt one."""
    if old is None:
        return True
    if (old.service_id, old.version) == (new.service_id, new.version):
        return False
    is_forced = old.spec.task_template.force_update != new.spec.task_template.force_update
    may_be_rebuilt = is_forced and not (new.image_digest or new.spec.mode.kind.is_job)
    return may_be_rebuilt or not is_same_image(new, old)


def list_members(view: View, stack: str) -> list[Service]:
    """The stack's services, without one-off commands."""
    return [
        service for service in view.services_in(stack) if not is_one_off(view.spec(service).labels)
    ]


def track_data(
    view: View, changes: Sequence[Change], now: Timestamp, stack: str, action: str
) -> list[Change]:
    """Return the changes to the stack's data record that a write causes.

    `changes` must already include the write's revisions. Raises ConflictError if an undo holds the
    stack.
    """
    after = forked(view, changes, now)
    old_data = find_data(view, stack)
    if stack not in after.stacks():
        return []
    is_rollback = action.startswith((ROLLBACK, AUTOMATIC_ROLLBACK))
    data = old_data
    service_changes = []
    undo = old_data.undo
    if undo and undo.holds_stack:
        if not list_members(after, stack) or (is_rollback and undo.state is UndoState.STUCK):
            data = replace(data, undo=None)
            service_changes = resume_services(after, stack, undo)
        elif any(view.service(service.id) != service for service in after.services_in(stack)):
            raise refuse_held(stack, undo)
    if new_undo := _find_undo(view, after, changes, stack, now):
        return put_data(after, stack, replace(data, pending=None, undo=new_undo))
    pending = data.pending or (None if is_rollback else _begin_save(view, after, stack, data, now))
    pending = pending and _hold_release(after, stack, pending, now)
    if old_data.pending and (pending is None or old_data.pending.problem):
        service_changes += wake_services(after, stack, now)
    data = replace(data, pending=pending)
    return [] if old_data == data == NO_DATA else [*service_changes, *put_data(after, stack, data)]


def describe_hold(stack: str, undo: Undo) -> str:
    """Explain why the stack cannot be changed during an undo."""
    return str(refuse_held(stack, undo))


def refuse_held(stack: str, undo: Undo) -> ConflictError:
    """Return the refusal of a change to the stack during an undo."""
    if undo.state is UndoState.RESTORING:
        return ConflictError(f"stack {stack} is being rolled back with its data").with_steps(
            NextStep("wait until that has ended"),
            NextStep("see how far it is", ("swarmd", "volume", "ps")),
        )
    cause = (
        f"stack {stack} stays stopped, because its data may not fit its images: {undo.problem}. "
        "A rollback without --with-data starts it on the data as it is"
    )
    return ConflictError(cause).with_steps(
        NextStep(
            "repeat the rollback, once you have corrected that",
            ("swarmd", "stack", "rollback", "--with-data", stack, str(undo.revision)),
            "it sets the later writes aside",
            loses_data=True,
        ),
    )


def _find_undo(
    view: View, after: View, changes: Sequence[Change], stack: str, now: Timestamp
) -> Undo | None:
    """Return the undo that the write begins by queueing restores, or None."""
    operations = (change.record for change in changes if isinstance(change, PutOperation))
    restores = [
        operation for operation in operations if operation.is_undo and not operation.has_ended
    ]
    if not restores:
        return None
    newest = revisions(after, stack)[-1]
    last_undo = find_data(view, stack).undo
    undo = Undo(
        revision=restores[0].revision,
        former=newest.number - 1 if newest.created_at == now else newest.number,
        since=now,
        restores={restore.id: restore.run for restore in restores},
        idle=tuple(service.name for service in view.services_in(stack) if service.is_stopped),
    )
    if last_undo and last_undo.holds_stack:
        return replace(
            undo,
            former=last_undo.former,
            idle=last_undo.idle,
            has_switched=last_undo.has_switched,
            set_aside=last_undo.set_aside,
        )
    return undo


def _begin_save(
    view: View, after: View, stack: str, data: StackData, now: Timestamp
) -> Save | None:
    """Return a new save of the previous revision, or None if none is needed.

    One is needed if the write has a new spec, and that revision has not been saved yet.
    """
    members = list_members(after, stack)
    updated_services = [
        member for member in members if view.stored_spec(member.id, member.spec_version) is None
    ]
    if all(_is_going_back(service, now) for service in updated_services) or not is_saved(
        after, stack
    ):
        return None
    *earlier, newest = revisions(after, stack)
    numbers = (revision.number for revision in reversed(earlier))
    base_revision = next((number for number in numbers if list_versions(after, stack, number)), 0)
    is_continued = newest.created_at < now and any(
        save.revision == base_revision for save in data.saves
    )
    if not base_revision or is_continued or newest.changed_at < now:
        return None
    # A followed tag has made its own backup since it began to wait.
    follow_states = (
        former.following for member in updated_services if (former := view.service(member.id))
    )
    since = max((state.pending_since for state in follow_states if state), default=0)
    return Save(revision=base_revision, since=since if since > earlier[-1].changed_at else now)


def _is_going_back(service: Service, now: Timestamp) -> bool:
    status = service.update_status
    return status is not None and status.state.is_rollback and status.started_at == now


def _hold_release(view: View, stack: str, save: Save, now: Timestamp) -> Save | None:
    """Return the save with the service versions that wait for it, or None if no image is new.

    A save that has failed begins again.
    """
    saved_versions = list_versions(view, stack, save.revision)
    pairs = [
        (view.current(service), saved_versions.get(service.name))
        for service in list_members(view, stack)
    ]
    if not (is_saved(view, stack) and any(has_other_image(new, old) for new, old in pairs)):
        return None
    held_versions = {
        new.service_id: min(new.version, save.held.get(new.service_id, new.version))
        for new, old in pairs
        if old is None or has_other_image(new, old) or not is_same_work(new.spec, old.spec)
    }
    return replace(
        Save(revision=save.revision, since=now) if save.problem else save, held=held_versions
    )


def wake_services(view: View, stack: str, now: Timestamp) -> list[Change]:
    """Make the leader look again at the services that waited. The wait counts towards no deadline."""
    changes: list[Change] = []
    for service in list_members(view, stack):
        status = service.update_status and replace(service.update_status, resumed_at=now)
        changes.append(PutService(record=replace(service, update_status=status)))
    return changes


def resume_services(view: View, stack: str, undo: Undo) -> list[Change]:
    """Start what an undo has stopped."""
    return [
        PutService(
            record=replace(service, order=Order.STOP if service.name in undo.idle else Order.START)
        )
        for service in list_members(view, stack)
    ]
