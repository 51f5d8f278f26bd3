"""Rolls a stack back together with its data, which is called an undo.

A save is the stack's data as it was before a release, kept as snapshots or backups. It has one part
for each home, that is, for the volumes that a replica has on its node.

One write stops the stack, gives it the former specs, and queues a restore of each home. The leader
starts the stack when all restores are done. No home switches to the restored data until all homes
can, so after a failure the leader usually just returns to the later specs.

The restores keep the data that they replace (they set it aside). That data becomes the save of the
later revision, so one undo can be reverted by another. This module does no I/O.
"""

import contextlib
from collections.abc import Iterator, Mapping, Sequence

from msgspec.structs import replace

from swarmd.api.writes.rollback import RollbackDecision
from swarmd.api.writes.transaction import Transaction
from swarmd.dispatcher.control.restart import may_run
from swarmd.errors import ConflictError, PreconditionError, SwarmError
from swarmd.lib.advice import NextStep, chain_steps
from swarmd.model.ids import RequestID, id_from
from swarmd.model.names import NAMESPACE_LABEL, short_image
from swarmd.model.service import Order, Service
from swarmd.model.settings import is_one_off
from swarmd.model.storage.homes import volumes_of
from swarmd.model.storage.operation import KEPT_SUFFIX, Action, Operation, Phase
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
    refuse_held,
    resume_services,
)
from swarmd.store.entry import Change, PutOperation, PutService, PutSpec
from swarmd.store.saves import CopyKind, choose_copy, find_data, list_restorable, put_data
from swarmd.store.view import View
from swarmd.volumes.lookups import name_of, sharers
from swarmd.volumes.lost_saves import forget_copies
from swarmd.volumes.phases import failed
from swarmd.volumes.repository import location_of
from swarmd.volumes.requests import list_host_paths, planned, queued
from swarmd.volumes.slot_folders import has_database_in_folder, list_database_folders
from swarmd.volumes.slots import bound_slots, find_slot, list_covering_slots
from swarmd.volumes.status import status_text
from swarmd.wire.times import rfc3339


def find_save(view: View, stack: str, revision: int = 0) -> Save:
    """Return the save of a revision, by default the last one.  Raises SwarmError."""
    data = find_data(view, stack)
    if data.undo and data.undo.state is UndoState.RESTORING:
        raise refuse_held(stack, data.undo)
    if data.pending and not revision:
        raise PreconditionError(
            "the last release has not reached the data, which is not saved yet: leave out "
            "--with-data, or name a revision"
        )
    if not data.complete:
        raise PreconditionError(
            f"stack {stack} has no data from before a release. A protected project keeps that of its "
            f"last {KEPT_SAVES} for {KEPT_DAYS} days. For backups, see `swarmd volume backups`"
        )
    if not revision and data.saves and not _has_unsaved_release(view, stack, data.saves[-1]):
        return data.saves[-1]
    for save in data.complete:
        if save.revision == revision:
            return save
    problem = "nothing was saved before the last release"
    if revision:
        problem = f"the data of revision {revision} is not saved"
    raise PreconditionError(problem).with_steps(
        *_offer_revisions(stack, list_restorable(view, stack))
    )


def _offer_revisions(stack: str, numbers: Sequence[int]) -> list[NextStep]:
    """Return a step for each revision whose data can come back instead, the newest first."""
    return [
        NextStep(
            f"go back to revision {number} with its data",
            ("swarmd", "stack", "rollback", "--with-data", stack, str(number)),
            "it sets the later writes aside",
            loses_data=True,
        )
        for number in sorted(numbers, reverse=True)
    ]


def _describe_revisions(stack: str, numbers: Sequence[int]) -> str:
    """Return a sentence on the revisions whose data can come back instead, for a hint."""
    command = _format_undo_command(stack, numbers[-1])
    if len(numbers) == 1:
        return f"That of revision {numbers[0]} can come back: run {command}"
    return (
        f"That of revisions {', '.join(map(str, numbers))} can come back: name one, as in {command}"
    )


def _format_undo_command(stack: str, revision: int) -> str:
    return f"`swarmd stack rollback --with-data {stack} {revision}`"


def _has_unsaved_release(view: View, stack: str, last: Save) -> bool:
    """Return whether a service runs an image from neither before nor after the last save."""
    contents = [list_versions(view, stack, number) for number in (last.revision, last.release)]
    known_versions = [stored for content in contents for stored in content.values()]
    return any(
        all(has_other_image(view.current(service), stored) for stored in known_versions)
        for service in list_members(view, stack)
    )


class UndoDecision(RollbackDecision):
    """The write that begins a rollback with data."""

    #: The changes of the rollback itself, without the stop and the restores.
    lasting: Sequence[Change] = ()
    #: The restored homes, as the API describes them.
    restored: Sequence[dict[str, object]] = ()
    #: Hints at other revisions that the user may mean. Unlike warnings, they are not stored.
    hints: Sequence[str] = ()

    def decide(self) -> Sequence[Change]:
        """Return the changes that begin the undo.  Raises SwarmError."""
        view = self._view
        stack = self._target.stack
        save = find_save(view, stack, self._target.number)
        for spec in map(view.spec_of, _list_live_tasks(view, stack)):
            if is_one_off(spec.labels):
                raise ConflictError(f"the one-off command {spec.name} still runs: let it end")
        self.lasting = tuple(super().decide())
        members = list_members(view, stack)
        if save.release:  # an undo, which made any other save, has left the folders as they were
            self._check_folders(members, save)
        self._write.add(
            [PutService(record=replace(service, order=Order.STOP)) for service in members]
        )
        for home in (home for home in save.homes if view.service_named(home.service)):
            self._restore(home)
        if not self.restored:
            raise PreconditionError(
                "the services with data have other names in that revision: for their backups, see "
                "`swarmd volume backups`"
            )
        self.warnings += dict.fromkeys(self._describe_gaps(save))
        self.hints = list(self._list_hints(save))
        return self._write.changes

    def _warn_of_migration(self, risk: str) -> None:
        """Do not warn, because the data is rolled back too."""

    def _check_folders(self, members: Sequence[Service], save: Save) -> None:
        """Refuse to start the former images on a database that the undo would not restore."""
        for service in members:
            if folders := list_database_folders(self._view.bound_spec(service)):
                raise PreconditionError(
                    f"nothing was changed, because {service.name} has its database in the host's "
                    f"folder {folders[0]}, which --with-data does not restore. The former images "
                    "would start on data that the release may have migrated"
                ).with_steps(_advise_restoring(self._before, self._target.stack, save))

    def _restore(self, home: SavedHome) -> None:
        """Queue the home's restore, and add its description to `restored`."""
        view = self._view
        run = id_from(self._request_id, home.service, home.slot)
        restore = queued(view, Action.RESTORE, home.service, home.slot, run, self._write.now)
        restore = replace(restore, is_requested=True, revision=self._target.number)
        self._check_home(home, restore)
        from_node = replace(
            restore, snapshot=home.snapshot, old_copies=home.old_copies, node_id=home.node_id
        )
        choice = choose_copy(view, home, _find_refusal(view, from_node))
        if choice.kind is None:
            raise self._refuse_unreachable(home, choice.problem)
        if choice.kind is CopyKind.BACKUP:
            restore = replace(restore, backup=home.backup)
            planned(view, restore)  # raises if the restore could not begin
            if choice.problem:
                self.warnings.append(
                    f"an earlier backup takes the place of the snapshot of {home.subject}, because "
                    f"{choice.problem}"
                )
        else:
            restore = from_node
            if planned(view, restore).source != home.node_id:
                node = name_of(view.nodes()[home.node_id])
                self.warnings.append(f"{home.subject} returns to {node}, to its {choice.kind}")
        self._write.add([PutOperation(record=restore)])
        shown: dict[str, object] = {
            "Slot": home.subject,
            "Time": rfc3339(choice.at),
            "Source": choice.kind.value,
            "Services": self._list_affected_services(home),
        }
        self.restored = [*self.restored, shown]

    def _refuse_unreachable(self, home: SavedHome, problem: str) -> PreconditionError:
        stack = self._target.stack
        number = self._target.number
        others = [other for other in list_restorable(self._before, stack) if other != number]
        cause = (
            f"nothing was changed, because the data of {home.subject} from revision {number} is out "
            f"of reach: {problem}"
        )
        steps = _offer_revisions(stack, others)
        if location_of(self._view):
            steps.insert(
                0, NextStep("list its backups", ("swarmd", "volume", "backups", home.subject))
            )
        return PreconditionError(cause).with_steps(*steps)

    def _list_affected_services(self, home: SavedHome) -> list[str]:
        """List the services that write to the restored volumes, even if the rollback removes them."""
        before = self._before
        after = self._view
        owner, slot = find_slot(after, home.subject)
        members = sharers(after, owner, slot)
        if members == [owner] and (slot > 1 or after.spec(owner).replicas > 1):
            return [home.subject]
        restored = {name for member in members for name in _list_written_volumes(after, member)}
        names = {member.name for member in members if _list_written_volumes(after, member)}
        if current_owner := before.service_named(home.service):
            for member in sharers(before, current_owner, slot):
                if restored & _list_written_volumes(before, member):
                    names.add(member.name)
        return sorted(names) or [home.service]

    def _list_hints(self, save: Save) -> Iterator[str]:
        stack = self._target.stack
        data = find_data(self._before, stack)
        numbers = list_restorable(self._before, stack)
        undo = data.undo
        is_repeated = undo and undo.state is UndoState.DONE and undo.revision == save.revision
        if undo and is_repeated and undo.former in numbers:
            yield (
                f"the stack has gone back to revision {save.revision} before. To undo that instead, "
                f"run {_format_undo_command(stack, undo.former)}"
            )
        earlier = [other.revision for other in data.saves if other.revision < save.revision]
        earlier = [number for number in earlier if number in numbers]
        if earlier and save in data.saves:
            yield (
                f"the data of revision {save.revision} may have the damage too, if an earlier "
                f"release did it. {_describe_revisions(stack, earlier)}"
            )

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
        """Yield warnings about data that the undo does not restore, or that may be inconsistent."""
        view = self._view
        stack = self._target.stack
        members = list_members(view, stack)
        saved = {(home.service, home.slot) for home in save.homes}
        # A save without a release comes from an undo, which set all homes aside while the stack was
        # stopped.
        if len(self.restored) > 1 and save.release:
            yield "the homes were not saved at one instant, so their data may not agree"
        for service, slot, node in bound_slots(view):
            if service not in members or (service.name, slot) in saved:
                continue
            covering = list_covering_slots(view, service, slot, node)
            if saved.isdisjoint((other.name, number) for other, number in covering):
                yield f"the data of {service.name}.{slot} was not saved, and stays as it is"
        for path in (path for service in members for path in list_host_paths(view, service)):
            yield f"the host's directory {path} is not restored, and stays as it is"
        for stored in list_versions(view, stack, save.revision).values():
            if image := stored.migrated_by:
                yield f"a one-off command may have migrated the saved data with {short_image(image)}"


def _advise_restoring(view: View, stack: str, save: Save) -> NextStep:
    """Return the way back by backups, which have the host folders too."""
    members = list_members(view, stack)
    times = {
        f"{service.name}.{slot}": rfc3339(save.since)
        for service, slot, _ in bound_slots(view)
        if service in members and has_database_in_folder(view, service, slot)
    }
    has_backups = bool(times and location_of(view))
    for home in save.homes:
        times[home.subject] = home.backup.id if home.backup else rfc3339(save.since)
    if has_backups:
        restores = [
            NextStep(
                f"restore {slot} from its last backup before the release",
                ("swarmd", "volume", "restore", "--at", at, slot),
                "it sets the writes since that backup aside",
                loses_data=True,
            )
            for slot, at in sorted(times.items())
        ]
    else:
        restores = [NextStep("put back your own copy of the data from before the release")]
    return chain_steps(
        NextStep("stop the stack", ("swarmd", "-p", stack, "stop")),
        *restores,
        NextStep(
            f"go back to revision {save.revision}",
            ("swarmd", "stack", "rollback", stack, str(save.revision)),
        ),
        NextStep("start the stack", ("swarmd", "-p", stack, "start")),
    )


def _find_refusal(view: View, restore: Operation) -> str:
    """Return why a restore from a node's own copy could not begin.

    Return an empty string if it could begin, or if there is no such copy.
    """
    try:
        if restore.stays_on_node:
            planned(view, restore)
    except PreconditionError as error:
        return str(error)
    return ""


def _list_written_volumes(view: View, service: Service) -> set[str]:
    """Return the volumes that the service writes to, and that a restore replaces."""
    spec = view.spec(service)
    volumes = () if is_one_off(spec.labels) else volumes_of(spec)
    return {
        volume.name
        for volume in volumes
        if volume.keeps_data and volume.is_local and not volume.device
    }


def _list_live_tasks(view: View, stack: str) -> Iterator[Task]:
    """Yield the stack's tasks that may have a process, including those of removed services."""
    removed = (
        service_id for service_id in view.services_with_tasks() if view.service(service_id) is None
    )
    for service_id in (*removed, *(service.id for service in view.services_in(stack))):
        for task in view.tasks_of(service_id).values():
            if may_run(view, task) and view.spec_of(task).labels.get(NAMESPACE_LABEL) == stack:
                yield task


def advance_undo(view: View, stack: str, undo: Undo, now: Timestamp) -> Sequence[Change]:
    """Note the restores that have ended, and after the last one start the stack."""
    write = Transaction(view, now)
    data = find_data(view, stack)
    data = _forget_lost_copies(view, data, undo)
    undo = _note_restores(view, undo)
    if undo.problem:
        for key in undo.restores:
            restore = view.operations()[key]
            if restore.phase is not Phase.SWITCHING:
                write.add(
                    failed(view, restore, "another home of its stack cannot be restored", now)
                )
    if not undo.restores and undo.problem:
        write.add(put_data(view, stack, replace(data, undo=None)))
        has_rolled_forward = not undo.has_switched and _roll_forward(write, stack, undo)
        undo = replace(undo, state=UndoState.ABANDONED if has_rolled_forward else UndoState.STUCK)
    elif not undo.restores and not any(_list_live_tasks(view, stack)):
        write.add(list(_forget_later_versions(view, stack, now)))
        data = _sort_saves(data, undo, now)
        undo = replace(undo, state=UndoState.DONE, set_aside=())
    if not undo.holds_stack:
        write.add(resume_services(write.view, stack, undo))
    write.add(put_data(write.view, stack, replace(data, undo=undo)))
    return write.changes


def _sort_saves(data: StackData, undo: Undo, now: Timestamp) -> StackData:
    """Return the stack's record with its saves sorted into those before and after the undo.

    The default for the next undo is then the last release up to the restored revision.
    """
    saves = data.complete
    if undo.set_aside:
        saves.append(Save(revision=undo.former, since=now, homes=undo.set_aside))
    # Data that an undo has set aside belongs to no release, and must never become the default.
    earlier = [save for save in saves if save.release and save.revision <= undo.revision]
    later = [save for save in saves if save not in earlier]
    return replace(data, saves=tuple(earlier), undone=tuple(later[-KEPT_SAVES:]))


def _forget_lost_copies(view: View, data: StackData, undo: Undo) -> StackData:
    """Forget the copies that a restore has found damaged.

    The next attempt then takes a backup, or is refused before it stops anything.
    """
    for restore in filter(None, map(view.operations().get, undo.restores)):
        if restore.has_found_damage:
            names = list(restore.old_copies.values()) or [restore.snapshot]
            data = forget_copies(data, restore.node_id, names)
    return data


def _note_restores(view: View, undo: Undo) -> Undo:
    """Return the undo with the outcomes of its ended restores, listing only the open ones."""
    remaining = {}
    for key, run in undo.restores.items():
        restore = view.operations().get(key)
        if restore is None or restore.run != run:
            undo = replace(undo, problem=undo.problem or "another restore has taken its place")
        elif restore.phase is Phase.FAILED:
            problem = f"the {restore.title} failed: {restore.problem}"
            undo = replace(undo, problem=undo.problem or problem)
            if undo.has_switched and restore.has_stopped:
                # The failed restore may have switched some volumes.  A second attempt would set
                # aside a mix of both states, so record the home now as having no usable copies.
                undo = _note_set_aside(undo, restore, {})
        elif restore.phase is Phase.DONE:
            notes = (*undo.notes, *_describe_kept(view, restore), *restore.warnings)
            undo = replace(undo, has_switched=True, notes=notes)
            if old_copies := _find_old_copies(restore):
                undo = _note_set_aside(undo, restore, old_copies)
        else:
            remaining[key] = run
            undo = replace(undo, has_switched=undo.has_switched or restore.must_finish)
    return replace(undo, restores=remaining)


def _find_old_copies(restore: Operation) -> dict[str, str]:
    """Map each restored volume to the volume on the former home that holds its former files."""
    if restore.source != restore.node_id:
        return {volume.name: volume.name for volume in restore.volumes}
    return {KEPT_SUFFIX.sub("", name): name for name in restore.kept}


def _note_set_aside(undo: Undo, restore: Operation, old_copies: Mapping[str, str]) -> Undo:
    """Record the data that a restore has set aside.

    Only the first attempt counts, because a repetition sets aside what the first has restored.
    """
    is_known = any(home.subject == restore.subject for home in undo.set_aside)
    if is_known or not restore.source:
        return undo
    home = SavedHome(
        service=restore.service,
        slot=restore.slot,
        sharers=restore.sharers,
        at=restore.queued_at,
        node_id=restore.source,
        old_copies=old_copies,
    )
    return replace(undo, set_aside=(*undo.set_aside, home))


def _describe_kept(view: View, restore: Operation) -> Iterator[str]:
    names = _find_old_copies(restore).values()
    if names and (node := view.node(restore.source)):
        yield f"The replaced data is set aside on {name_of(node)}, in {', '.join(names)}."


def _forget_later_versions(view: View, stack: str, now: Timestamp) -> Iterator[Change]:
    """Keep restarts, failure actions and interrupted runs from returning to the later images."""
    for service in list_members(view, stack):
        yield PutSpec(record=replace(view.current(service), proven_at=now))
        job = service.job and replace(service.job, spec_version=None)
        yield PutService(
            record=replace(service, previous_spec_version=None, update_status=None, job=job)
        )


def _roll_forward(write: Transaction, stack: str, undo: Undo) -> bool:
    """Give the stack the specs that it had before the undo, if that is possible."""
    view = forked(write.view, (), write.now)
    now = write.now
    request_id = RequestID(id_from("redo", stack, undo.since))
    with contextlib.suppress(SwarmError):
        target = find_revision(view, stack, undo.former)
        decision = RollbackDecision(view, now, target, request_id, keeps_secrets=False)
        changes = decision.decide()
        action = f"{AUTOMATIC_ROLLBACK} to {target.number}"
        retired = tuple(decision.retired_networks)
        author = Author("swarmd", request_id, action, target.files, retired)
        write.add(recorded(view, changes, now, author))
        return True
    return False


def _advise_redo(view: View, stack: str, undo: Undo) -> Iterator[str]:
    if undo.former in list_restorable(view, stack):
        yield (
            f"To undo this, run {_format_undo_command(stack, undo.former)}. That needs these old copies, and "
            f"works for up to {KEPT_DAYS} days."
        )


def show_undo(view: View, stack: str) -> dict[str, object]:
    """Return the API's field for the stack's last undo, if it had one."""
    if (undo := find_data(view, stack).undo) is None:
        return {}
    restores = filter(None, map(view.operations().get, undo.restores))
    lines = {
        UndoState.RESTORING: [f"{restore.subject}: {status_text(restore)}" for restore in restores],
        UndoState.DONE: [*undo.notes, *_advise_redo(view, stack, undo)],
        UndoState.ABANDONED: [f"{undo.problem}. The stack keeps its release and its data"],
        UndoState.STUCK: [describe_hold(stack, undo)],
    }
    return {"Undo": {"State": undo.state, "Lines": lines[undo.state]}}
