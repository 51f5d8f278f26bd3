"""`/swarmd/operations`: lists, queues and cancels moves, backups and restores of volumes.

An operation concerns a slot, which is one replica of a service, such as `db.1`. A slot's home is
the node that has its volumes, and a mirror is a copy that is kept up to date on a second node. A
`Loss` records that a slot has lost its home. The slot then waits for a restore, or for a user to
accept the loss, which this module also handles.
"""

import asyncio
import contextlib
from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import partial
from typing import Any

import msgspec

from swarmd.api import respond
from swarmd.api.access.grants import MANAGERS, covers
from swarmd.api.access.ownership import sees_named, stack_of
from swarmd.api.access.placement import ON_WORKERS
from swarmd.api.access.slots import check_slot
from swarmd.api.access.writes import check_constraints
from swarmd.api.cluster import Call, CallHandler
from swarmd.api.extensions._left_data import find_left_data, give_up_left_data, is_with_its_volumes
from swarmd.api.message import Response
from swarmd.api.read import read_json
from swarmd.dispatcher.control.data_moves import moves_data
from swarmd.dispatcher.scheduler.lost_data import (
    RESTORE_LOST,
    choose_restore_command,
    describe_loss,
    format_slots,
)
from swarmd.dispatcher.scheduler.reverted_data import find_mirror_conflict
from swarmd.errors import (
    BadRequestError,
    NotFoundError,
    NotPermittedError,
    PreconditionError,
    SwarmError,
)
from swarmd.health.earlier_data import list_earlier_backups
from swarmd.health.mirrors import list_pinned_homes
from swarmd.health.protection import Protection, list_protections
from swarmd.health.stranded import assess_slots, awaits_decision, is_coming_back
from swarmd.lib.advice import Advice, NextStep, encode_advice
from swarmd.model.deployment.project import is_compose
from swarmd.model.ids import id_from
from swarmd.model.node import Availability
from swarmd.model.settings import home_label
from swarmd.model.storage.loss import Loss
from swarmd.model.storage.operation import Action, Operation, operation_id
from swarmd.model.storage.stamps import Condition
from swarmd.model.storage.volume_record import VolumeRecord
from swarmd.model.user import Rights
from swarmd.ports import Timestamp
from swarmd.store.data_location import is_lost, locate_data, whereabouts
from swarmd.store.entry import (
    Change,
    Kind,
    PutFailover,
    PutNode,
    PutOperation,
)
from swarmd.store.losses import (
    Slot,
    accept_loss,
    describe_unreachable_mirror,
    find_last_backup,
    find_mirror_copy,
    keeps_data,
    list_reported_writes,
)
from swarmd.store.old_copies import list_home_members
from swarmd.store.view import View
from swarmd.store.volume_records import list_kept_mounts
from swarmd.store.volume_requests import accept_copies
from swarmd.volumes.empty_start import can_start_empty, request_empty_start
from swarmd.volumes.lookups import absence, homes_of, name_of
from swarmd.volumes.mirrors.plan import give_up_copy
from swarmd.volumes.phases import cancelled
from swarmd.volumes.repository import location_of
from swarmd.volumes.requests import Request, list_host_paths, planned, requested
from swarmd.volumes.slots import (
    assume_moved,
    bound_slots,
    describe_unsaved_data,
    find_slot,
    is_home_serving,
    split_slot,
)
from swarmd.volumes.status import list_unsaved_services, problems, shown, shown_mirror
from swarmd.wire.times import rfc3339


async def list_operations(call: Call) -> Response:
    """Respond with each slot's latest operations, the homes, and what is wrong with the backups."""
    now = await call.time()
    view = call.view
    is_seen = partial(sees_named, view, call.rights, Kind.SERVICE)
    if call.request.flag("protection"):
        return respond.json({"Protections": await _list_seen_protections(view, now, is_seen)})
    operations = sorted(
        view.operations().values(), key=lambda operation: (operation.queued_at, operation.id)
    )
    homes = [
        {
            "Slot": f"{service.name}.{slot}",
            "NodeID": node.id,
            "State": node.status.state,
            "IsWanted": slot <= view.scaled_spec(service).replicas,
        }
        for service, slot, node in bound_slots(view)
        if is_seen(service.name)
    ]
    unsaved_services = list_unsaved_services(view) if call.request.flag("unsaved") else ()
    unsaved = [
        {
            "Service": service.name,
            "Writers": sorted(
                member.name
                for member in list_home_members(view, view.bound_spec(service))
                if list_kept_mounts(member) and is_seen(member.name)
            ),
            "Stack": stack_of(view.bound_spec(service)),
            "IsProject": is_compose(view.spec(service)),
            "IsProtectable": True,  # a client of 0.6 reads this
        }
        for service in unsaved_services
        if is_seen(service.name) and stack_of(view.bound_spec(service)) not in view.expiries()
    ]
    earlier_backups = list_earlier_backups(view) if call.request.flag("unsaved") else ()
    earlier = [
        {
            "Slot": backup.subject,
            "Stack": stack_of(view.bound_spec(backup.service)),
            "Time": rfc3339(backup.at),
            **encode_advice(Advice(backup.remark, backup.steps)),
        }
        for backup in earlier_backups
        if is_seen(backup.service.name)
    ]
    pinned_homes = list_pinned_homes(view) if call.request.flag("unsaved") else ()
    pinned = [encode_advice(advice) for service, advice in pinned_homes if is_seen(service.name)]
    mirrors = [
        shown_mirror(view, mirror, now)
        for _, mirror in sorted(view.mirrors().items())
        if is_seen(mirror.service)
    ]
    return respond.json(
        {
            "Operations": [
                shown(view, operation) for operation in operations if is_seen(operation.service)
            ],
            "Homes": homes,
            "Losses": [loss for loss in _list_losses(view, now) if is_seen(loss["Service"])],
            "Silent": call.cluster.silent_nodes(),
            "Problems": [
                text for operation, text in problems(view, now) if is_seen(operation.service)
            ],
            **({"Mirrors": mirrors} if mirrors else {}),
            "HasRepository": bool(location_of(view)),
            **({"Unsaved": unsaved} if unsaved else {}),
            **({"EarlierBackups": earlier} if earlier else {}),
            **({"Pinned": pinned} if pinned else {}),
        }
    )


async def _list_seen_protections(
    view: View, now: Timestamp, is_seen: Callable[[str], bool]
) -> list[Protection]:
    protections = []
    for protection in list_protections(view, now):
        if is_seen(protection.service):
            protections.append(protection)
        await asyncio.sleep(0)  # the leader does its other work between the services
    return protections


def _list_losses(view: View, now: Timestamp) -> Iterator[dict[str, Any]]:
    for loss in view.losses().values():
        slot = loss.service, loss.slot
        if keeps_data(view, slot) and not whereabouts(view, loss.id).heir:
            yield {
                "Service": loss.service,
                "Slot": loss.subject,
                "NodeID": loss.node_id,
                "Hostname": loss.hostname,
                "IsWaiting": choose_restore_command(view, slot) == RESTORE_LOST,
                "Text": describe_loss(view, loss, now),
            }


async def accept(call: Call) -> Response:
    """Let a slot go on without the data that it has lost, and respond whether it had lost any."""
    reference = call.request.params["id"]
    check_slot(call.view, call.rights, reference)

    def decide(view: View, now: Timestamp) -> Sequence[Change]:
        if changes := list(_give_up_writes(view, reference, now)):
            return changes
        loss = _find_loss(view, reference, now)
        if loss:
            return accept_loss(view, loss)
        _, unusable = _find_unusable(view, reference)
        return list(accept_copies(view, unusable, now))

    now = await call.time()
    if slot := _find_waiting_slot(call.view, reference, now):
        return await _start_empty(call, slot)
    if any(_give_up_writes(call.view, reference, now)):
        await call.write(decide)
        return respond.json({"WasLost": True, "HasBackup": False})
    if is_with_its_volumes(call.view, reference):
        return respond.json({"WasLost": False, "HasBackup": False})
    loss = _find_loss(call.view, reference, now)
    records: list[VolumeRecord] = []
    if loss:
        slot = (loss.service, loss.slot)
    else:
        slot, records = _find_unusable(call.view, reference)
    await call.write(decide)
    was_lost = bool(loss or records)
    has_backup = was_lost and find_last_backup(call.view, slot) is not None
    return respond.json({"WasLost": was_lost, "HasBackup": has_backup})


def _find_waiting_slot(view: View, reference: str, now: Timestamp) -> Slot | None:
    """Return the slot if it waits for a home that is down, and has no other question open."""
    if find_left_data(view, reference):
        return None
    try:
        service, number = find_slot(view, reference)
    except SwarmError:  # another kind of loss may fit the name
        return None
    slot = service.name, number
    return slot if awaits_decision(view, slot, now) else None


async def _start_empty(call: Call, slot: Slot) -> Response:
    """Queue the operation that starts a slot without the data on its home, and respond with it."""
    run = id_from("operation", call.request_id)
    subject = format_slots([slot])

    def decide(view: View, now: Timestamp) -> Sequence[Change]:
        if not awaits_decision(view, slot, now):
            raise PreconditionError(f"{subject} no longer waits for its node").with_steps(
                NextStep("see what has become of it", ("swarmd", "status"))
            )
        operation = request_empty_start(view, *find_slot(view, subject), run, now)
        return [PutOperation(record=operation)]

    await call.write(decide)
    has_backup = find_last_backup(call.view, slot) is not None
    return respond.json({"WasLost": True, "HasBackup": has_backup, "OperationID": run})


def _find_unusable(view: View, reference: str) -> tuple[Slot, list[VolumeRecord]]:
    """Return the slot, and the records of its home whose current copy is gone."""
    try:
        service, number = find_slot(view, reference)
    except NotFoundError:  # its service was removed
        return split_slot(reference), []
    records = {
        record.id: record
        for spec in list_home_members(view, view.bound_spec(service))
        for record in locate_data(view, spec, number).unusable
        if record.condition is Condition.MISSING or not record.node_id
    }
    return (service.name, number), list(records.values())


def _give_up_writes(view: View, reference: str, now: Timestamp) -> Iterator[Change]:
    """Yield the changes that give up the writes which only another copy has.

    That copy may be data that the slot has left behind, the former home after a failover, or a
    mirror that is ahead of its home.  `accept` tries these changes first, because they leave the
    slot's current data as it is.
    """
    if changes := give_up_left_data(view, reference):
        yield from changes
        return
    slot = split_slot(reference)
    if home_label(*slot) not in view.failovers() and home_label(*slot) not in view.mirrors():
        with contextlib.suppress(SwarmError):
            service, number = find_slot(view, reference)
            slot = service.name, number
    record = view.failovers().get(home_label(*slot))
    if record and (reported := list_reported_writes(view, record)):
        remaining = tuple(writes for writes in record.lost_writes if writes not in reported)
        yield PutFailover(record=msgspec.structs.replace(record, lost_writes=remaining))
    mirror = find_mirror_conflict(view, home_label(*slot))
    if mirror and not is_lost(view, slot):
        if operation_id(*slot, Action.RESTORE) in view.open_operations():
            raise _refuse_during_restore(reference)
        yield give_up_copy(mirror, now)


def _refuse_during_restore(reference: str) -> PreconditionError:
    return PreconditionError(f"{reference} is being restored").with_steps(
        NextStep("wait until the restore has ended"),
        NextStep("see how far it is", ("swarmd", "volume", "ps")),
    )


def _refuse_while_down(view: View, reference: str, slot: Slot, now: Timestamp) -> PreconditionError:
    home = whereabouts(view, home_label(*slot)).homes[0]
    outlook = assess_slots(view, [slot], home, now)
    remarks, steps = outlook.advice
    if is_coming_back(view, slot, home, now):
        return PreconditionError(f"there is no loss to accept yet: {outlook.text}").with_steps(
            *steps
        )
    service = view.service_named(slot[0])
    if service and is_home_serving(view, service, slot[1]):
        cause = f"the host {name_of(home)} answers, and {reference} still gets its traffic there"
        return PreconditionError(cause).with_steps(
            NextStep("bring its swarmd and engine back, or switch that host off and try again")
        )
    purpose = "remove that node first, if you want to give the data up"
    if not can_start_empty(view):
        purpose = f"upgrade all managers, or {purpose}"
    elif service is None:
        purpose = f"deploy {slot[0]} again, or {purpose}"
    cause = "; ".join(filter(None, (f"{reference} still waits for its node", remarks)))
    return PreconditionError(cause).with_steps(*steps, NextStep(purpose, loses_data=True))


def _find_loss(view: View, reference: str, now: Timestamp) -> Loss | None:
    """Return the loss that a user may accept now, even of a removed service.  Raises SwarmError."""
    slot = split_slot(reference)
    if home_label(*slot) not in view.losses() and (
        view.service_named(slot[0]) or not whereabouts(view, home_label(*slot)).homes
    ):
        service, number = find_slot(view, reference)
        slot = service.name, number
    loss = view.losses().get(home_label(*slot))
    if operation_id(*slot, Action.RESTORE) in view.open_operations():
        raise _refuse_during_restore(reference)
    if loss is None and is_lost(view, slot):
        raise _refuse_while_down(view, reference, slot, now)
    return loss


async def create(call: Call) -> Response:
    """Queue an operation, and respond with its id.  With `dry-run`, respond with how it would begin."""
    request = read_json(call.request, msgspec.json.Decoder(Request).decode, None)
    if request is None:
        raise BadRequestError("the request has no body: name an Action and a Slot")
    if request.start and not call.rights.is_root:  # no quota counts a trial's services
        raise NotPermittedError("a trial that starts services needs the role administer")
    run = id_from("operation", call.request_id)
    for slot in (request.slot, *request.after):
        check_slot(call.view, call.rights, slot)
    check_constraints(call.view, request.slot, request.constraints, call.request.caller)
    if not (call.rights.is_root or covers(call.rights.grants, MANAGERS)):
        request = msgspec.structs.replace(request, constraints=(*request.constraints, ON_WORKERS))
    drains = call.rights.is_root and request.action is Action.MOVE and call.request.flag("drain")

    def decide(view: View, now: Timestamp) -> Sequence[Change]:
        operation = requested(view, request, run, now)
        if drains and moves_data(view):
            return _drain_source(view, operation)
        return [PutOperation(record=operation)]

    if not call.request.flag("dry-run"):
        if request.after:
            raise BadRequestError("After is only for a dry run: name a Node instead")
        await call.write(decide)
        return respond.json({"ID": run})
    now = await call.time()
    view = assume_moved(call.view, request.after)
    operation = requested(view, request, run, now)
    call.permitted(view, [PutOperation(record=operation)], now)
    plan = _try_planning(view, operation)
    warnings = _list_warnings(view, plan)
    return respond.json(
        {"Operation": shown(view, plan), "NodeID": plan.node_id, "Warnings": warnings}
    )


def _drain_source(view: View, move: Operation) -> list[Change]:
    """Drain the slot's home, with this move as the first of the drain."""
    replace = msgspec.structs.replace
    home = homes_of(view, move.service, move.slot)[0]
    drained = replace(home, spec=replace(home.spec, availability=Availability.DRAIN))
    move = replace(move, is_for_drain=True, source=home.id)
    return [PutNode(record=drained), PutOperation(record=move)]


def _try_planning(view: View, operation: Operation) -> Operation:
    try:
        return planned(view, operation)
    except PreconditionError as error:
        return msgspec.structs.replace(operation, problem=str(error))


def _list_warnings(view: View, operation: Operation) -> list[str]:
    if operation.has_archive:
        return []
    service, _ = find_slot(view, operation.subject)
    if operation.action is Action.BACKUP:
        return list(describe_unsaved_data(view, service))
    warnings = [
        f"{path} is a directory of the host, and is not part of the {operation.title}"
        for path in list_host_paths(view, service)
        if not (operation.folders or operation.problem or operation.is_in_place)
    ]
    if operation.action is Action.RESTORE and not operation.reads_mirror:
        warnings += _warn_of_newer_mirror(view, operation)
    return warnings


def _warn_of_newer_mirror(view: View, restore: Operation) -> Iterator[str]:
    """Yield a warning if a backup replaces a lost home although the mirror has later writes."""
    slot = (restore.service, restore.slot)
    mirrored = find_mirror_copy(view, slot)
    backup = find_last_backup(view, slot)
    if mirrored is None or not is_lost(view, slot) or (backup and backup.at > mirrored.at):
        return
    if place := describe_unreachable_mirror(view, slot):
        yield (
            f"the backup of {restore.subject} lacks the later writes that its mirror has on {place}. "
            "If that host returns, they stay there as an old copy"
        )
    else:
        yield f"the mirror of {restore.subject} is newer than any backup: --mirror takes that"


async def cancel(call: Call) -> Response:
    """End an operation.  Its slot goes on with the data that it had."""

    def decide(view: View, now: Timestamp) -> Sequence[Change]:
        operation = _find_operation(view, call.rights, call.request.params["id"])
        node = view.node(operation.node_id)
        if operation.must_finish and node and (absence(node) or not operation.problem):
            raise PreconditionError(
                f"the {operation.title} may have switched some of the volumes: wait for its node, "
                "or remove that node"
            )
        why = f"{call.author.principal} cancelled it"
        if operation.has_ended and not operation.is_retried:
            return ()
        return cancelled(view, operation, why, now)

    await call.write(decide)
    return respond.empty()


def _find_operation(view: View, rights: Rights, run: str) -> Operation:
    match = next(
        (operation for operation in view.operations().values() if operation.run == run), None
    )
    if match is None or not sees_named(view, rights, Kind.SERVICE, match.service):
        raise NotFoundError("operation", run)
    return match


HANDLERS: Mapping[str, CallHandler] = {
    "operation_list": list_operations,
    "operation_create": create,
    "operation_cancel": cancel,
    "loss_accept": accept,
}
