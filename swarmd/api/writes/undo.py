"""A rollback with data.  Pure.

One write stops the stack, gives it the former specs, and queues a restore of each home.  The leader
starts it when all are done.  No home switches until all can, so after a failure the leader usually
just returns to the later specs.
"""

import contextlib
from collections.abc import Iterator, Sequence

from msgspec.structs import replace

from swarmd.api.writes.rollback import RollbackDecision
from swarmd.api.writes.transaction import Transaction
from swarmd.dispatcher.control.restart import may_run
from swarmd.errors import ConflictError, PreconditionError, SwarmError
from swarmd.model.ids import RequestID, id_from
from swarmd.model.names import NAMESPACE_LABEL, short_image
from swarmd.model.service import Order
from swarmd.model.settings import is_one_off
from swarmd.model.storage.homes import volumes_of
from swarmd.model.storage.operation import Action, Operation, Phase
from swarmd.model.storage.saves import (
    KEPT_DAYS,
    KEPT_SAVES,
    Save,
    SavedHome,
    StackData,
    Undo,
    UndoState,
)
from swarmd.model.task import Task
from swarmd.ports import Timestamp
from swarmd.stacks.content import AUTOMATIC_ROLLBACK, find_revision, forked
from swarmd.stacks.recording import Author, recorded
from swarmd.stacks.saves import (
    describe_hold,
    has_other_image,
    list_members,
    list_versions,
    resume_services,
)
from swarmd.store.entry import Change, PutOperation, PutService, PutSpec
from swarmd.store.saves import find_data, put_data
from swarmd.store.view import View
from swarmd.volumes.lookups import name_of, sharers
from swarmd.volumes.phases import failed
from swarmd.volumes.repository import location_of
from swarmd.volumes.requests import left_behind, planned, queued
from swarmd.volumes.slots import bound_slots, find_slot
from swarmd.volumes.status import status_text
from swarmd.wire.times import rfc3339


def find_save(view: View, stack: str, revision: int = 0) -> Save:
    """The save of a revision; by default the last one.  Raises SwarmError."""
    data = find_data(view, stack)
    if data.undo and data.undo.state is UndoState.RESTORING:
        raise ConflictError(describe_hold(stack, data.undo))
    if data.pending and not revision:
        raise PreconditionError(
            "the last release has not reached the data, which is not saved yet: leave out "
            "--with-data, or name a revision"
        )
    if not data.saves:
        raise PreconditionError(
            f"stack {stack} has no data from before a release. A protected project keeps that of its "
            f"last {KEPT_SAVES} for {KEPT_DAYS} days. For backups, see `swarmd volume backups`"
        )
    numbers = ", ".join(str(save.revision) for save in data.saves)
    if not revision and _has_unsaved_release(view, stack, data.saves[-1]):
        raise PreconditionError(
            f"nothing was saved before the last release: to go further back, name one of {numbers}"
        )
    for save in reversed(data.saves):
        if revision in (0, save.revision):
            return save
    raise PreconditionError(f"the data of revision {revision} is not saved: name one of {numbers}")


def _has_unsaved_release(view: View, stack: str, last: Save) -> bool:
    contents = [list_versions(view, stack, number) for number in (last.revision, last.release)]
    known = [stored for content in contents for stored in content.values()]
    return any(
        all(has_other_image(view.current(service), stored) for stored in known)
        for service in list_members(view, stack)
    )


class UndoDecision(RollbackDecision):
    """The write that begins a rollback with data."""

    #: the changes without the stop and the restores
    lasting: Sequence[Change] = ()
    #: each home as the API describes it
    restored: Sequence[dict[str, str]] = ()

    def decide(self) -> Sequence[Change]:
        """The changes.  Raises SwarmError."""
        view, stack = self._view, self._target.stack
        save = find_save(view, stack, self._target.number)
        for spec in map(view.spec_of, _list_live_tasks(view, stack)):
            if is_one_off(spec.labels):
                raise ConflictError(f"the one-off command {spec.name} still runs: let it end")
        self.lasting = tuple(super().decide())
        members = list_members(view, stack)
        self._write.add([PutService(record=replace(s, order=Order.STOP)) for s in members])
        for home in (home for home in save.homes if view.service_named(home.service)):
            restore = self._plan_restore(home)
            self._write.add([PutOperation(record=restore)])
            source, at = ("backup", restore.backup.at) if restore.backup else ("snapshot", home.at)
            shown = {"Slot": restore.subject, "Time": rfc3339(at), "Source": source}
            self.restored = [*self.restored, shown]
        if not self.restored:
            raise PreconditionError(
                "the services with data have other names in that revision: for their backups, see "
                "`swarmd volume backups`"
            )
        self.warnings += dict.fromkeys(self._describe_gaps(save))
        return self._write.changes

    def _warn_of_migration(self, risk: str) -> None:
        """The data goes back too."""

    def _plan_restore(self, home: SavedHome) -> Operation:
        view, run = self._view, id_from(self._request_id, home.service, home.slot)
        restore = queued(view, Action.RESTORE, home.service, home.slot, run, self._write.now)
        restore = replace(restore, is_requested=True, revision=self._target.number)
        self._check_home(home, restore)
        problem = "its snapshot is gone" if home.node_id else "it is in a former repository"
        if home.snapshot:
            from_pool = replace(restore, snapshot=home.snapshot, node_id=home.node_id)
            try:
                if planned(view, from_pool).source != home.node_id:
                    node = name_of(view.nodes()[home.node_id])
                    self.warnings.append(f"{restore.subject} returns to {node}, to its snapshot")
            except PreconditionError as error:
                problem = str(error)
            else:
                return from_pool
        if home.backup is None or home.backup.location != location_of(view):
            raise PreconditionError(
                f"the saved data of {restore.subject} is out of reach: {problem}. Correct that, or "
                f"choose from `swarmd volume backups {restore.subject}`"
            )
        if home.node_id:
            self.warnings.append(f"an earlier backup takes the place of the snapshot: {problem}")
        planned(view, restore := replace(restore, backup=home.backup))
        return restore

    def _check_home(self, home: SavedHome, restore: Operation) -> None:
        view = self._view
        for other in view.open_operations().values():
            is_switch = other.action in (Action.RESTORE, Action.MOVE, Action.IMPORT)
            if is_switch and other.subject == restore.subject:
                raise ConflictError(f"the {other.title} has not ended yet: wait for it")
        # The volumes of a service that has joined the home since would come back empty.
        for service in sharers(view, *find_slot(view, restore.subject)):
            is_new = service.name not in (home.service, *home.sharers)
            has_data = volumes_of(view.spec(service)) and not is_one_off(view.spec(service).labels)
            if is_new and has_data and self._before.service_named(service.name):
                raise PreconditionError(
                    f"the data was saved before {service.name} and {home.service} got one home: "
                    "choose from `swarmd volume backups`"
                )

    def _describe_gaps(self, save: Save) -> Iterator[str]:
        view, stack = self._view, self._target.stack
        members, saved = list_members(view, stack), {(h.service, h.slot) for h in save.homes}
        numbers = (other.revision for other in find_data(view, stack).saves)
        if earlier := ", ".join(str(number) for number in numbers if number < save.revision):
            yield f"if an earlier release did the damage, name one of the revisions {earlier}"
        if self.restored[1:]:
            yield "the homes were not saved at one instant, so their data may not agree"
        for service, slot, _ in bound_slots(view):
            if service in members and (service.name, slot) not in saved:
                yield f"the data of {service.name}.{slot} was not saved, and stays as it is"
        for path in (path for service in members for path in left_behind(view, service)):
            yield f"the host's directory {path} was not saved, and stays as it is"
        for stored in list_versions(view, stack, save.revision).values():
            if image := stored.migrated_by:
                yield f"a one-off command may have migrated the saved data with {short_image(image)}"


def _list_live_tasks(view: View, stack: str) -> Iterator[Task]:
    """Those that may have a process, also of services that were removed."""
    removed = (i for i in view.services_with_tasks() if view.service(i) is None)
    for service_id in (*removed, *(service.id for service in view.services_in(stack))):
        for task in view.tasks_of(service_id).values():
            if may_run(view, task) and view.spec_of(task).labels.get(NAMESPACE_LABEL) == stack:
                yield task


def advance_undo(view: View, stack: str, undo: Undo, now: Timestamp) -> Sequence[Change]:
    """Note the restores that have ended, and after the last one start the stack."""
    write, data = Transaction(view, now), find_data(view, stack)
    data, undo = _forget_lost_snapshots(view, data, undo), _note_restores(view, undo)
    for restore in (view.operations()[key] for key in undo.restores if undo.problem):
        if restore.phase is not Phase.SWITCHING:
            write.add(failed(view, restore, "another home of its stack cannot be restored", now))
    if not undo.restores and undo.problem:
        write.add(put_data(view, stack, replace(data, undo=None)))
        is_back = not undo.has_switched and _roll_forward(write, stack, undo)
        undo = replace(undo, state=UndoState.ABANDONED if is_back else UndoState.STUCK)
    elif not undo.restores and not any(_list_live_tasks(view, stack)):
        write.add(list(_forget_later_versions(view, stack, now)))
        undo = replace(undo, state=UndoState.DONE)
        data = replace(data, saves=tuple(s for s in data.saves if s.revision <= undo.revision))
    if not undo.holds_stack:
        write.add(resume_services(write.view, stack, undo))
    write.add(put_data(write.view, stack, replace(data, undo=undo)))
    return write.changes


def _forget_lost_snapshots(view: View, data: StackData, undo: Undo) -> StackData:
    """Then the next attempt takes a backup, or is refused before it stops anything."""
    restores = filter(None, map(view.operations().get, undo.restores))
    lost = {restore.snapshot for restore in restores if restore.has_found_damage}

    def forget(home: SavedHome) -> SavedHome:
        return replace(home, snapshot="") if home.snapshot in lost else home

    saves = (replace(save, homes=tuple(map(forget, save.homes))) for save in data.saves)
    return replace(data, saves=tuple(saves))


def _note_restores(view: View, undo: Undo) -> Undo:
    remaining = {}
    for key, run in undo.restores.items():
        restore = view.operations().get(key)
        if restore is None or restore.run != run:
            undo = replace(undo, problem=undo.problem or "another restore has taken its place")
        elif restore.phase is Phase.FAILED:
            problem = f"the {restore.title} failed: {restore.problem}"
            undo = replace(undo, problem=undo.problem or problem)
        elif restore.phase is Phase.DONE:
            notes = (*undo.notes, *_describe_kept(view, restore), *restore.warnings)
            undo = replace(undo, has_switched=True, notes=notes)
        else:
            remaining[key] = run
            undo = replace(undo, has_switched=undo.has_switched or restore.must_finish)
    return replace(undo, restores=remaining)


def _describe_kept(view: View, restore: Operation) -> Iterator[str]:
    is_moved = restore.source != restore.node_id
    names = [volume.name for volume in restore.volumes] if is_moved else restore.kept
    if names and (node := view.node(restore.source)):
        yield f"The later data is set aside on {name_of(node)}, in {', '.join(names)}."


def _forget_later_versions(view: View, stack: str, now: Timestamp) -> Iterator[Change]:
    """Leave no restart, failure action or interrupted run a way to the later images."""
    for service in list_members(view, stack):
        yield PutSpec(record=replace(view.current(service), proven_at=now))
        job = service.job and replace(service.job, spec_version=None)
        yield PutService(
            record=replace(service, previous_spec_version=None, update_status=None, job=job)
        )


def _roll_forward(write: Transaction, stack: str, undo: Undo) -> bool:
    """Give the stack the specs that it had before the undo, if that is possible."""
    view, now = forked(write.view, (), write.now), write.now
    request_id = RequestID(id_from("redo", stack, undo.since))
    with contextlib.suppress(SwarmError):
        target = find_revision(view, stack, undo.former)
        decision = RollbackDecision(view, now, target, request_id, keeps_secrets=False)
        changes, action = decision.decide(), f"{AUTOMATIC_ROLLBACK} to {target.number}"
        retired = tuple(decision.retired_networks)
        author = Author("swarmd", request_id, action, target.files, retired)
        write.add(recorded(view, changes, now, author))
        return True
    return False


def show_undo(view: View, stack: str) -> dict[str, object]:
    """The stack's last undo as a part of the API's answer, if it had one."""
    if (undo := find_data(view, stack).undo) is None:
        return {}
    restores = filter(None, map(view.operations().get, undo.restores))
    lines = {
        UndoState.RESTORING: [f"{op.subject}: {status_text(op)}" for op in restores],
        UndoState.DONE: list(undo.notes),
        UndoState.ABANDONED: [f"{undo.problem}. The stack keeps its release and its data"],
        UndoState.STUCK: [describe_hold(stack, undo)],
    }
    return {"Undo": {"State": undo.state, "Lines": lines[undo.state]}}
