"""`POST /swarmd/plan`: predicts what requests would do, without carrying them out.

The regular handlers run on a fork, a private copy of the state, and each request sees the effects
of the earlier ones. The leader's orchestrator and scheduler then run on the fork until nothing
changes any more.
"""

import asyncio
from collections.abc import Mapping, Sequence

import msgspec

from swarmd.api import respond, routes
from swarmd.api.access.ownership import scoped, sees_named
from swarmd.api.access.roles import check_role
from swarmd.api.access.stack_needs import StackNeed, list_new_needs
from swarmd.api.access.writes import check_own_needs
from swarmd.api.cluster import Call, CallHandler, Cluster, Decide
from swarmd.api.extensions._values import hide_unasked
from swarmd.api.message import Request, Response
from swarmd.api.read import read_json
from swarmd.api.writes.policies import check_refusals
from swarmd.api.writes.transaction import releasing_ports
from swarmd.defaults import ERROR_CODE_HEADER
from swarmd.errors import BadRequestError, NotPermittedError, SwarmError
from swarmd.explain.differences import Difference, beyond, differences
from swarmd.explain.fast_forward import fast_forwarded
from swarmd.explain.forecast import HORIZON, Forecast
from swarmd.lib.turns import in_turns
from swarmd.model.ids import RequestID, id_from
from swarmd.ports import Timestamp
from swarmd.store.entry import Change
from swarmd.store.store import check_fits
from swarmd.store.view import View
from swarmd.volumes.drains import forecast_drains

#: The size is limited because a few short requests can ask for large answers.
MOST_ANSWER_BYTES = 16 << 20


class Asked(msgspec.Struct, frozen=True, kw_only=True, rename="pascal"):
    """One request, as it would be sent."""

    method: str
    #: The path, without the API version and the query.
    path: str
    query: Mapping[str, str] = {}
    headers: Mapping[str, str] = {}
    body: msgspec.Raw = msgspec.Raw()


class _Body(msgspec.Struct, frozen=True, kw_only=True, rename="pascal"):
    requests: tuple[Asked, ...] = ()
    #: The ids of new objects derive from this text.
    seed: str = ""


class Answer(msgspec.Struct, frozen=True, kw_only=True, rename="pascal", omit_defaults=True):
    """The response that a request would get."""

    status: int
    body: msgspec.Raw | None
    #: The error code, if the request would be refused.
    code: str = ""
    missing_grants: tuple[str, ...] = ()


class Planned(msgspec.Struct, frozen=True, kw_only=True, rename="pascal"):
    """The responses in order, and the changes that the requests would cause."""

    answers: Sequence[Answer]
    differences: Sequence[Difference] = ()
    #: True if each task would be on the node that is named. Otherwise it may be on a similar one.
    is_exact: bool = True
    #: Present only if the query has `needs-of`.
    needs: Sequence[StackNeed] | msgspec.UnsetType = msgspec.UNSET


class _PlannedCall(Call):
    """A call whose state is a fork: what it writes is seen by nobody else."""

    def __init__(
        self, cluster: Cluster, request: Request, request_id: RequestID, forecast: Forecast
    ) -> None:
        super().__init__(cluster, request, request_id)
        self._forecast = forecast

    @property
    def view(self) -> View:
        """The fork, as of now."""
        return self._forecast.view()

    async def write(self, decide: Decide) -> None:
        """Check the write, and apply it to the fork."""
        view = self.view
        now = self._forecast.now
        changes = self.permitted(view, decide(view, now), now)
        check_refusals(view, changes, now)
        check_fits(changes)
        self._forecast.change(*releasing_ports(view, changes))
        self.index = self.view.index


class _OwnNeedsCall(_PlannedCall):
    """A call that tells a caller which grants its own request needs.

    A caller that lacks grants for the stack's deployed services is refused before its own request
    is checked.  This call skips that refusal.
    """

    def permitted(self, view: View, changes: Sequence[Change], now: Timestamp) -> Sequence[Change]:
        """See `check_own_needs`."""
        return check_own_needs(view, changes, now, self.request.caller)


class Planning:
    """The plan handler.  `parts` maps route names to handlers that use only a call's view."""

    def __init__(self, parts: Mapping[str, CallHandler]) -> None:
        self._handlers_by_route = parts

    def handlers(self) -> Mapping[str, CallHandler]:
        """Return the handlers by route name."""
        return {"plan": self.plan}

    async def plan(self, call: Call) -> Response:
        """Simulate the requests.  `answers=1` returns only responses, for a partial plan."""
        body = read_json(call.request, _decode, _Body())
        now = await call.time()
        before = call.view
        forecast = start_forecast(call, before, now)
        wants_forecast = not call.request.flag("answers")
        answers = []
        size = 0
        for number, planned_request in enumerate(body.requests):
            answers.append(
                await self._answer(call, forecast, planned_id(body.seed, number), planned_request)
            )
            size += len(answers[-1].body or b"")
            if size > MOST_ANSWER_BYTES and not call.rights.is_root:
                raise BadRequestError("the answers of this plan exceed 16 MiB: plan less at once")
            await asyncio.sleep(0)  # let the leader do its other work
            if wants_forecast:
                for _ in forecast.decide():
                    await asyncio.sleep(0)
        if not wants_forecast:
            return respond.json(Planned(answers=answers))
        needs = _list_needs(call, before, forecast)
        predicted, is_exact = await _predict_outcome(call, before, now, forecast)
        seen = seen_differences(before, call.request, predicted)
        return respond.json(
            Planned(answers=answers, differences=seen, is_exact=is_exact, needs=needs)
        )

    async def apply_requests(self, call: Call, forecast: Forecast) -> None:
        """Carry out the call's requests on the copy.  Raises the error of the first that fails."""
        body = read_json(call.request, _decode, _Body())
        for number, planned_request in enumerate(body.requests):
            handler, request = self.route(call.request, planned_request)
            request_id = planned_id(body.seed, number)
            await handler(_PlannedCall(call.cluster, request, request_id, forecast))
            await asyncio.sleep(0)

    async def _answer(
        self, call: Call, forecast: Forecast, request_id: RequestID, planned_request: Asked
    ) -> Answer:
        grants: tuple[str, ...] = ()
        checks_own_needs = call.request.flag("answers") and call.request.flag("own-needs")
        call_class = _OwnNeedsCall if checks_own_needs else _PlannedCall
        try:
            handler, request = self.route(call.request, planned_request)
            response = await handler(call_class(call.cluster, request, request_id, forecast))
        except SwarmError as error:
            response = respond.refusal(error)
            if isinstance(error, NotPermittedError):
                grants = tuple(error.missing_grants.splitlines())
        assert isinstance(response.body, bytes)
        body = msgspec.Raw(response.body) if response.body.strip() else None
        code = response.headers.get(ERROR_CODE_HEADER, "")
        return Answer(status=response.status, body=body, code=code, missing_grants=grants)

    def route(self, around: Request, asked: Asked) -> tuple[CallHandler, Request]:
        """Return the handler and the request for one part of a plan.  Raises SwarmError."""
        match = routes.find(asked.method, asked.path)
        if match.name not in self._handlers_by_route:
            raise BadRequestError(f"{asked.method} {asked.path} cannot be planned")
        request = msgspec.structs.replace(
            around,
            method=asked.method,
            target=asked.path,
            params=match.params,
            query=asked.query,
            headers={
                "content-type": "application/json",
                **{name.lower(): value for name, value in asked.headers.items()},
            },
            body=bytes(asked.body),
        )
        check_role(match.name, request)

        async def handler(call: Call) -> Response:
            call.request = scoped(call.view, match.name, call.request)
            return await self._handlers_by_route[match.name](call)

        return handler, request


def _list_needs(
    call: Call, before: View, forecast: Forecast
) -> list[StackNeed] | msgspec.UnsetType:
    if not (stack := call.request.query.get("needs-of")):
        return msgspec.UNSET
    if not (call.rights.sees_specs and call.rights.sees(stack)):
        raise NotPermittedError(f"needs-of takes a stack whose specs you may see, and not {stack}")
    return list_new_needs(before, forecast.view(), stack)


def planned_id(seed: str, number: int) -> RequestID:
    """Return a planned request's id.  It is stable, so a client can name what the request creates."""
    return RequestID(id_from(f"planned{seed}", number))


def start_forecast(call: Call, view: View, now: Timestamp) -> Forecast:
    """Return a forecast that goes on from where the leader is."""
    return Forecast(view, now, forecast_drains, call.cluster.fork_work(view))


async def forecast_of(
    call: Call, view: View, now: Timestamp, changes: Sequence[Change]
) -> tuple[Sequence[Difference], bool]:
    """Return the differences that one write would cause, and whether the placement is exact.

    Raises SwarmError if a quota or a guard of data would refuse the write.
    """
    check_refusals(view, changes, now)
    forecast = start_forecast(call, view, now)
    forecast.change(*changes)
    for _ in forecast.decide():
        await asyncio.sleep(0)
    return await _predict_outcome(call, view, now, forecast)


def seen_differences(view: View, request: Request, found: Sequence[Difference]) -> list[Difference]:
    """Return the differences for a response, without consequences for stacks that it may not name."""
    visible = (
        difference
        for difference in found
        if difference.action or sees_named(view, request.rights, difference.kind, difference.name)
    )
    return hide_unasked(request, visible)


def _decode(body: bytes) -> _Body:
    return msgspec.json.decode(body, type=_Body)


async def _predict_outcome(
    call: Call, before: View, now: Timestamp, forecast: Forecast
) -> tuple[Sequence[Difference], bool]:
    """Return the differences that the requests cause, and whether the placement is exact.

    Differences that would come about without the requests are left out.
    """
    predicted, is_exact = await _run_and_compare(before, forecast)
    if all(difference.action for difference in predicted):
        return predicted, is_exact
    baseline, _ = await _run_and_compare(before, start_forecast(call, before, now))
    return beyond(predicted, baseline), is_exact


async def _run_and_compare(before: View, forecast: Forecast) -> tuple[Sequence[Difference], bool]:
    requested_state = forecast.view()
    shortcuts, is_exact = fast_forwarded(requested_state, HORIZON)
    if shortcuts:
        forecast.change(*shortcuts)
    for _ in forecast.run():
        await asyncio.sleep(0)
    found = differences(before, requested_state, forecast.view(), forecast.least)
    return [one async for one in in_turns(found) if one is not None], is_exact
