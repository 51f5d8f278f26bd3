"""Begins, shows and cancels a handover of a stack between Docker Compose and the swarm.

A take-over moves a project and its data from Compose to the swarm, and a hand-back returns them.
The handlers only write the `Handover` record, and the leader then carries the handover out.
"""

from collections.abc import Callable, Mapping, Sequence

import msgspec
from msgspec.structs import replace

from swarmd.api import respond
from swarmd.api.cluster import Call, CallHandler
from swarmd.api.extensions._deploy import read_deployment
from swarmd.api.extensions.stacks import summarize_deployment
from swarmd.api.extensions.take_over import check_order
from swarmd.api.leader import HEADERS, ForwardedRequest
from swarmd.api.message import Response
from swarmd.api.read import read_json
from swarmd.api.writes import handovers
from swarmd.api.writes.handover_guards import check_idle, name_request
from swarmd.errors import BadRequestError, ConflictError, ErrorCode, NotFoundError
from swarmd.lib.advice import NextStep
from swarmd.model.cluster import HOUR
from swarmd.model.deployment.stack import SavedPlan
from swarmd.model.ids import NodeID, RequestID, id_from
from swarmd.model.payload import KEY_BYTES, seal
from swarmd.model.settings import home_service
from swarmd.model.storage.handover import Handover, Report, Site, Stage
from swarmd.model.storage.take_over import Order
from swarmd.model.storage.volumes import VOLUME_NAME
from swarmd.ports import Crypto, Timestamp
from swarmd.store.entry import Change, PutHandover, PutPlan
from swarmd.store.find import find_node
from swarmd.store.store import EntryTooLargeError
from swarmd.store.view import View
from swarmd.volumes.lookups import name_of
from swarmd.volumes.take_over.calls import TakeOverCalls
from swarmd.volumes.take_over.records import Ownership
from swarmd.volumes.take_over.return_plan import ReturnPlan, choose_host
from swarmd.wire.packed import pack

#: The saved deployment must outlast the longest copy of a take-over.
_PLAN_LIFETIME = 7 * 24 * HOUR


class _Body(msgspec.Struct, frozen=True, kw_only=True, rename="pascal"):
    pass


class _TakeOverBody(_Body, frozen=True, kw_only=True):
    order: Order = Order()
    homes: Mapping[str, NodeID] = {}
    #: The body of `POST /deploy`, for the deployment that follows the copying.
    deployment: msgspec.Raw = msgspec.Raw()


class _ReleaseBody(_Body, frozen=True, kw_only=True):
    #: The ids of the nodes that have a copy, by volume.
    volumes: Mapping[str, tuple[NodeID, ...]] = {}
    #: The volumes that Compose mounts.
    shared: tuple[str, ...] = ()
    homes: tuple[str, ...] = ()


class _HandBackBody(_Body, frozen=True, kw_only=True):
    #: The plan's questions to which the user has agreed.
    accepted: tuple[str, ...] = ()
    external: tuple[tuple[str, str], ...] = ()


def report_handover(view: View, stack: str) -> Report | None:
    """Return the stack's latest handover, if the swarm remembers one."""
    if (record := view.handovers().get(stack)) is None:
        return None
    node = view.node(record.node_id)
    return Report(
        run=record.run,
        host=name_of(node) if node else "",
        stage=record.stage,
        is_take_over=record.order is not None,
        is_returned=record.is_returned,
        lacks_start=record.lacks_start and node is not None,
        done_bytes=record.done_bytes,
        total_bytes=record.total_bytes,
        kept=record.kept,
        error=record.error,
        revert_error=record.revert_error,
    )


class HandoverHandlers:
    """The handlers of take-overs from Compose, and of hand-backs to it."""

    def __init__(self, crypto: Crypto, get_calls: Callable[[], TakeOverCalls] | None) -> None:
        self._crypto = crypto
        self._get_calls = get_calls

    def handlers(self) -> Mapping[str, CallHandler]:
        """Return the handlers by route name."""
        return {
            "handover_inspect": _inspect,
            "handover_cancel": _cancel,
            "handover_release": _release,
            "handover_take_over": self._take_over,
            "hand_back_plan": self._show_plan,
            "hand_back": self._hand_back,
        }

    async def _take_over(self, call: Call) -> Response:
        body = read_json(call.request, msgspec.json.Decoder(_TakeOverBody).decode, _TakeOverBody())
        check_order(call.view, call.request.params["id"], body.order)
        _check_names([copy.volume for copy in body.order.copies], list(body.homes))
        if body.deployment:
            read_deployment(replace(call.request, body=bytes(body.deployment)))
        key = call.cluster.token(KEY_BYTES)

        def decide(view: View, now: Timestamp) -> Sequence[Change]:
            record = replace(
                _begin_without_stack(call, view, now), order=body.order, homes=body.homes
            )
            if not body.deployment:
                return [PutHandover(record=record)]
            sealed = seal(self._crypto, key, _pack_deployment(call, record, bytes(body.deployment)))
            # The plan names no stack, so that no client can apply it.
            plan = SavedPlan(
                id=record.run, stack="", expires_at=now + _PLAN_LIFETIME, sealed=sealed, key=key
            )
            return [PutPlan(record=plan), PutHandover(record=replace(record, plan_id=plan.id))]

        try:
            await call.write(decide)
        except EntryTooLargeError as error:
            raise BadRequestError(str(error)).with_code(ErrorCode.TOO_LARGE) from error
        return await _inspect(call)

    async def _collect_sites(self, call: Call) -> Mapping[NodeID, Site]:
        if self._get_calls is None:
            return {}
        return await self._get_calls().collect_sites(call.view, call.request.params["id"])

    async def _show_plan(self, call: Call) -> Response:
        sites = await self._collect_sites(call)
        view = call.view
        plan, record = _plan_hand_back(call, view, sites, view.time)
        host = name_of(view.nodes()[record.node_id])
        answer = {"Host": host, "Lines": list(plan.describe()), "Questions": plan.questions}
        return respond.json({**answer, "Alternative": plan.alternative})

    async def _hand_back(self, call: Call) -> Response:
        body = read_json(call.request, msgspec.json.Decoder(_HandBackBody).decode, _HandBackBody())
        sites = await self._collect_sites(call)

        def decide(view: View, now: Timestamp) -> Sequence[Change]:
            last = view.handovers().get(call.request.params["id"])
            if last and last.lacks_start and view.node(last.node_id):
                # Compose has the data already, so only the start of its containers is repeated.
                record = replace(_begin(call, view, last.node_id, now), hostnames=last.hostnames)
                return handovers.enter(view, record, Stage.STARTING, now)
            plan, record = _plan_hand_back(call, view, sites, now)
            for question in plan.questions:
                if question not in body.accepted:
                    raise ConflictError(f"the plan has changed, so try again: {question}")
            return [PutHandover(record=replace(record, external=body.external))]

        await call.write(decide)
        return await _inspect(call)


def _check_names(volumes: Sequence[str], homes: Sequence[str]) -> None:
    if not (all(map(VOLUME_NAME.fullmatch, volumes)) and all(map(home_service, homes))):
        raise BadRequestError("give volumes by their full names, and homes by their labels")


def _begin(call: Call, view: View, node_id: NodeID, now: Timestamp) -> Handover:
    stack = call.request.params["id"]
    check_idle(view, stack)
    assert view.cluster is not None
    last = view.handovers().get(stack)
    return Handover(
        id=stack,
        run=id_from("handover", call.request_id),
        node_id=node_id,
        principal=call.author.principal,
        since=now,
        epoch=view.cluster.begun_at,
        is_returned=bool(last and last.is_returned),
    )


def _begin_without_stack(call: Call, view: View, now: Timestamp) -> Handover:
    record = _begin(call, view, find_node(view, call.request.query.get("node", "")).id, now)
    if view.services_in(record.id):
        raise ConflictError(f"the swarm runs {record.id}").with_steps(
            NextStep("list its services", ("swarmd", "stack", "services", record.id))
        )
    return record


def _plan_hand_back(
    call: Call, view: View, sites: Mapping[NodeID, Site], now: Timestamp
) -> tuple[ReturnPlan, Handover]:
    if (stack := call.request.params["id"]) in view.expiries():
        raise ConflictError(f"{stack} has a TTL").with_steps(
            NextStep("end that first", ("swarmd", "stack", "ttl", stack, "none"))
        )
    last = view.handovers().get(stack)
    # If the swarm was restored from a backup, its record may miss a later take-over.  The node
    # that was taken over (the origin) still knows of it.
    if last and last.is_returned and not any(site.is_origin for site in sites.values()):
        raise ConflictError(f"{stack} was handed back already: use Docker Compose on its host")
    host = choose_host(view, stack, sites)
    record = _begin(call, view, host.id, now)
    plan = ReturnPlan(view, stack, host, sites[host.id], record.run)
    record = replace(
        record, returns=plan.returns, hostnames=plan.hostnames, services=plan.group_services()
    )
    handovers.check_hand_back(view, record)
    return plan, record


def _pack_deployment(call: Call, record: Handover, body: bytes) -> bytes:
    """Encode the caller's deployment as a follower would forward it."""
    request = call.request
    return pack(
        ForwardedRequest(
            name="stack_deploy",
            request_id=RequestID(name_request(record)),
            method="POST",
            target=request.target,
            params=request.params,
            version=(request.version.major, request.version.minor),
            query={},
            headers={key: request.headers[key] for key in HEADERS if key in request.headers},
            body=body,
            principal=request.principal,
            origin=request.origin,
            caller=request.caller,
        )
    )


async def _inspect(call: Call) -> Response:
    view = call.view
    stack = call.request.params["id"]
    if (record := view.handovers().get(stack)) is None:
        raise NotFoundError("handover", stack)
    revision = summarize_deployment(call, name_request(record))
    return respond.json({**msgspec.to_builtins(report_handover(view, stack)), "Revision": revision})


async def _cancel(call: Call) -> Response:
    """Give the handover up, unless it has gone too far.  The response shows its stage."""

    def decide(view: View, now: Timestamp) -> Sequence[Change]:
        record = view.handovers().get(call.request.params["id"])
        if record is None or not record.is_revocable:
            return []
        return handovers.revert(view, record, "it was cancelled", now)

    await call.write(decide)
    return await _inspect(call)


async def _release(call: Call) -> Response:
    """Record the user's decision that Compose's data is current, and the swarm's copies are old."""
    body = read_json(call.request, msgspec.json.Decoder(_ReleaseBody).decode, _ReleaseBody())
    _check_names(list(body.volumes), body.homes)

    def decide(view: View, now: Timestamp) -> Sequence[Change]:
        record = replace(_begin_without_stack(call, view, now), is_returned=True)
        handovers.check_unshared(view, record.id, body.volumes)
        ownership = Ownership(view, record.id, record.node_id, now)
        for name, nodes in body.volumes.items():
            ownership.release(name, nodes, has_own_writes=True)
            if name in body.shared:
                ownership.claim(name, nodes)
        ownership.set_homes(dict.fromkeys(body.homes))
        return [*ownership.list_changes(), *handovers.enter(view, record, Stage.DONE, now)]

    await call.write(decide)
    return await _inspect(call)
