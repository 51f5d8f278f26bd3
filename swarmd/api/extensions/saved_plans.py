"""Saves the requests of a deployment as a plan for an hour, and applies a plan in one write.

The requests hold secrets and credentials. Each plan is therefore encrypted (sealed) with its own
key, which every manager destroys when the plan is deleted.
"""

from collections.abc import Mapping, Sequence

import msgspec
from msgspec.structs import replace

from swarmd.api import respond
from swarmd.api.access.writes import check_changes
from swarmd.api.cluster import Call, CallHandler, Decide
from swarmd.api.extensions._one_write import combine_requests
from swarmd.api.extensions.plan import Asked, Planning, forecast_of, seen_differences
from swarmd.api.extensions.stacks import check_files, written
from swarmd.api.message import Request, Response
from swarmd.api.read import read_json
from swarmd.engine.version import ApiVersion
from swarmd.errors import BadRequestError, ConflictError, NotFoundError
from swarmd.model.deployment.files import StackFile
from swarmd.model.deployment.stack import AtomicState, SavedPlan
from swarmd.model.ids import id_from
from swarmd.model.payload import KEY_BYTES, NONCE, seal
from swarmd.model.spec import SECOND
from swarmd.model.user import Caller
from swarmd.ports import Crypto, Timestamp
from swarmd.stacks.basis import Basis, basis_of, changed_since
from swarmd.stacks.content import forked
from swarmd.store.entry import Change, Delete, Kind, PutPlan
from swarmd.store.find import check_new
from swarmd.store.view import View
from swarmd.wire.times import rfc3339

LIFETIME = 3600 * SECOND
#: How many plans a cluster keeps. A further one replaces the oldest.
KEPT = 64
_ID_LENGTH = 6


class _Body(msgspec.Struct, frozen=True, kw_only=True, rename="pascal"):
    requests: tuple[Asked, ...] = ()
    seed: str = ""
    files: tuple[StackFile, ...] = ()
    warnings: tuple[str, ...] = ()


class _Sealed(msgspec.Struct, frozen=True, kw_only=True):
    """The content of a plan, stored as JSON."""

    #: The JSON of a `_Body`.
    body: msgspec.Raw
    #: The API version that the body was sent with.
    version: tuple[int, int]
    #: The state on which the plan depends.  If that changes, the plan is out of date.
    basis: Basis
    #: For each service, how many of its tasks the plan showed without a node.
    waiting: Mapping[str, int]
    #: The author, if its rights are limited. These limits apply no matter who applies the plan.
    author: Caller | None = None


class SavedPlans:
    """The handlers that save and apply plans."""

    def __init__(self, planning: Planning, crypto: Crypto) -> None:
        self._planning = planning
        self._crypto = crypto

    def handlers(self) -> Mapping[str, CallHandler]:
        """Return the handlers by route name."""
        return {"stack_plan": self._save, "stack_apply": self._apply}

    async def _save(self, call: Call) -> Response:
        """Respond with the forecast of the requests, and save them if they change anything."""
        stack = call.request.params["id"]
        version = call.request.version
        body = read_json(call.request, _decode, _Body())
        check_files(body.files)
        if not body.seed:
            raise BadRequestError("a saved plan needs a Seed: send a random text")
        now = await call.time()
        view = call.view
        author = None if call.rights.is_root else call.request.caller
        changes = (await self._combine_writes(call, body, version, author))(view, now)
        differences, is_exact = await forecast_of(call, view, now, changes)
        differences = seen_differences(view, call.request, differences)
        answer = {"ID": "", "Differences": differences, "IsExact": is_exact}
        if not any(difference.action for difference in differences):
            return respond.json(answer)
        hosts = {
            task.after for difference in differences for task in difference.tasks if task.after
        }
        content = _Sealed(
            body=msgspec.Raw(call.request.body),
            version=(version.major, version.minor),
            basis=basis_of(view, forked(view, changes, now), stack, hosts),
            waiting={
                difference.name: difference.waiting
                for difference in differences
                if difference.waiting
            },
            author=author and replace(author, digest=""),
        )
        key = call.cluster.token(KEY_BYTES)
        plan = SavedPlan(
            id=id_from("plan", call.request_id)[-_ID_LENGTH:],
            stack=stack,
            expires_at=now + LIFETIME,
            sealed=seal(self._crypto, key, msgspec.json.encode(content)),
            key=key,
        )
        await call.write(lambda view, _now: _store_plan(view, plan))
        return respond.json({**answer, "ID": plan.id, "ExpiresAt": rfc3339(plan.expires_at)})

    async def _apply(self, call: Call) -> Response:
        """Carry out a plan and delete it, unless something that it depends on has changed."""
        now = await call.time()
        view = call.view
        if (index := view.answered(call.request_id)) is not None:  # a retry
            call.index = index
            return written(call)
        plan = _find_plan(view, now, call.request)
        content = msgspec.json.decode(
            self._crypto.unseal(plan.key, NONCE, plan.sealed), type=_Sealed
        )
        _refuse_if_outdated(plan, changed_since(view, plan.stack, content.basis))
        body = _with_current_versions(_decode(bytes(content.body)), view)
        author = content.author or call.request.caller
        write = await self._combine_writes(call, body, ApiVersion(*content.version), author)
        differences, _ = await forecast_of(call, view, now, write(view, now))
        unfit = [
            difference
            for difference in differences
            if difference.action and difference.waiting > content.waiting.get(difference.name, 0)
        ]
        _refuse_if_outdated(
            plan,
            [
                f"service {difference.name} no longer fits: {difference.reason}"
                for difference in unfit
            ],
        )

        def decide(view: View, now: Timestamp) -> Sequence[Change]:
            # Other writes may have come during the forecast.
            _refuse_if_outdated(
                _find_plan(view, now, call.request), changed_since(view, plan.stack, content.basis)
            )
            return [*write(view, now), Delete(kind=Kind.PLAN, id=plan.id)]

        call.author = call.author._replace(
            deployment=call.request_id,
            action=f"deploy of plan {plan.id}",
            files=body.files,
            atomic=call.author.atomic and AtomicState.WATCHED,
        )
        call.remarks = call.remarks._replace(warnings=body.warnings)
        await call.write(decide)
        return written(call)

    async def _combine_writes(
        self, call: Call, body: _Body, version: ApiVersion, author: Caller | None
    ) -> Decide:
        """Run the requests' handlers, and combine their writes."""
        request = replace(call.request, version=version, caller=author)
        outer_call = Call(call.cluster, request, call.request_id)
        write = await combine_requests(self._planning, outer_call, body.requests, body.seed)
        return lambda view, now: check_changes(view, write(view, now), now, author)


def _decode(body: bytes) -> _Body:
    return msgspec.json.decode(body, type=_Body)


def _with_current_versions(body: _Body, view: View) -> _Body:
    """Return the body with the state's current index as the version in each request.

    Otherwise an update since the plan was saved would fail the plan, even if it changed no field.
    """
    version = {"version": str(view.index)}
    requests = tuple(
        replace(request, query={**request.query, **version}) for request in body.requests
    )
    return replace(body, requests=requests)


def _store_plan(view: View, plan: SavedPlan) -> Sequence[Change]:
    check_new(view, Kind.PLAN, plan.id)
    # The newest KEPT - 1 plans stay, which leaves room for the new one.
    oldest = list(view.plans())[: 1 - KEPT]
    return [PutPlan(record=plan), *(Delete(kind=Kind.PLAN, id=identity) for identity in oldest)]


def _find_plan(view: View, now: Timestamp, request: Request) -> SavedPlan:
    stack = request.params["id"]
    identity = request.query.get("plan", "")
    plan = view.plans().get(identity)
    if plan is None or plan.expires_at <= now or not plan.key:
        raise NotFoundError(Kind.PLAN, identity)
    if plan.stack != stack:
        raise BadRequestError(f"plan {identity} is for stack {plan.stack}, not for {stack}")
    return plan


def _refuse_if_outdated(plan: SavedPlan, reasons: Sequence[str]) -> None:
    if reasons:
        lines = "".join(f"\n  {reason}" for reason in reasons)
        raise ConflictError(
            f"plan {plan.id} is out of date, and nothing was changed:{lines}\n"
            "Run `swarmd stack plan` again."
        )
