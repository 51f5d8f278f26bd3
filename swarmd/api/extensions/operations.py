"""`/swarmd/operations`: lists, queues and cancels moves, backups and restores."""

from collections.abc import Mapping, Sequence
from functools import partial

import msgspec

from swarmd.api import respond
from swarmd.api.access.ownership import check_slot, sees_named
from swarmd.api.cluster import Call, CallHandler
from swarmd.api.message import Response
from swarmd.api.read import read_json
from swarmd.api.writes.levels import check_level
from swarmd.errors import BadRequestError, NotFoundError, PreconditionError
from swarmd.model.features import OPERATIONS_LEVEL
from swarmd.model.ids import id_from
from swarmd.model.storage.operation import Action, Operation
from swarmd.model.user import Rights
from swarmd.ports import Timestamp
from swarmd.store.entry import Change, Kind, PutOperation
from swarmd.store.view import View
from swarmd.volumes.phases import failed
from swarmd.volumes.requests import Request, left_behind, planned, requested
from swarmd.volumes.slots import absence, bound_slots, describe_unsaved_data, find_slot
from swarmd.volumes.status import problems, shown


async def list_operations(call: Call) -> Response:
    """Respond with each slot's latest operations, the homes, and what is wrong with the backups."""
    now, view = await call.time(), call.view
    is_seen = partial(sees_named, view, call.rights, Kind.SERVICE)
    operations = sorted(view.operations().values(), key=lambda one: (one.queued_at, one.id))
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
    return respond.json(
        {
            "Operations": [shown(view, one) for one in operations if is_seen(one.service)],
            "Homes": homes,
            "Silent": call.cluster.silent_nodes(),
            "Problems": [text for one, text in problems(view, now) if is_seen(one.service)],
        }
    )


async def create(call: Call) -> Response:
    """Queue an operation, and respond with its id.  With `dry-run`, respond with how it would begin."""
    request = read_json(call.request, msgspec.json.Decoder(Request).decode, None)
    if request is None:
        raise BadRequestError("the request has no body: name an Action and a Slot")
    run = id_from("operation", call.request_id)
    check_slot(call.view, call.rights, request.slot)

    def decide(view: View, now: Timestamp) -> Sequence[Change]:
        return [PutOperation(record=_requested(view, request, run, now))]

    if not call.request.flag("dry-run"):
        await call.write(decide)
        return respond.json({"ID": run})
    now, view = await call.time(), call.view
    operation = _requested(view, request, run, now)
    call.permitted(view, [PutOperation(record=operation)], now)
    plan = shown(view, _as_planned(view, operation))
    return respond.json({"Operation": plan, "Warnings": _warnings(view, operation)})


def _requested(view: View, request: Request, run: str, now: Timestamp) -> Operation:
    check_level(view, OPERATIONS_LEVEL, "moves and backups of volumes")
    return requested(view, request, run, now)


def _as_planned(view: View, operation: Operation) -> Operation:
    try:
        return planned(view, operation)
    except PreconditionError as error:
        return msgspec.structs.replace(operation, problem=str(error))


def _warnings(view: View, operation: Operation) -> list[str]:
    service, _ = find_slot(view, operation.subject)
    if operation.action is Action.BACKUP:
        return list(describe_unsaved_data(view, service))
    return [
        f"{path} is a directory of the host, and is not part of the {operation.title}"
        for path in left_behind(view, service)
    ]


async def cancel(call: Call) -> Response:
    """End an operation.  Its slot goes on with the data that it had."""

    def decide(view: View, now: Timestamp) -> Sequence[Change]:
        operation = _find(view, call.rights, call.request.params["id"])
        node = view.node(operation.node_id)
        if operation.must_finish and node and (absence(node) or not operation.problem):
            raise PreconditionError(
                f"the {operation.title} may have switched some of the volumes: wait for its node, "
                "or remove that node"
            )
        why = f"{call.author.principal} cancelled it"
        return () if operation.has_ended else failed(view, operation, why, now)

    await call.write(decide)
    return respond.empty()


def _find(view: View, rights: Rights, run: str) -> Operation:
    found = next((one for one in view.operations().values() if one.run == run), None)
    if found is None or not sees_named(view, rights, Kind.SERVICE, found.service):
        raise NotFoundError("operation", run)
    return found


HANDLERS: Mapping[str, CallHandler] = {
    "operation_list": list_operations,
    "operation_create": create,
    "operation_cancel": cancel,
}
