"""`/swarmd/quotas` and `/swarmd/stacks/{name}/quota`: shows and sets the quotas of stacks.

A quota limits a stack's CPU, memory and tasks. The amount that counts against it is called booked.
"""

from collections.abc import Mapping
from typing import Annotated

import msgspec
from msgspec import UNSET, UnsetType

from swarmd.api import respond
from swarmd.api.cluster import Call, CallHandler
from swarmd.api.message import Response
from swarmd.api.read import read_json
from swarmd.api.writes.quota import changed
from swarmd.dispatcher.scheduler.quota import (
    booked,
    find_quota_scope,
    list_scope_services,
    quota_of,
    stack_of,
    unlimited,
)
from swarmd.errors import BadRequestError
from swarmd.model.base import docker_name
from swarmd.model.cluster import Quota
from swarmd.model.user import Rights
from swarmd.store.view import View

_Number = Annotated[int, msgspec.Meta(ge=0, le=2**63 - 1)]
_MAX_NAME_CHARS = 255


class _Body(msgspec.Struct, frozen=True, rename=docker_name, forbid_unknown_fields=True):
    """The fields of `Quota` that are to change."""

    nano_cpus: _Number | UnsetType = UNSET
    memory_bytes: _Number | UnsetType = UNSET
    tasks: _Number | UnsetType = UNSET
    default_nano_cpus: _Number | UnsetType = UNSET
    default_memory_bytes: _Number | UnsetType = UNSET


async def list_(call: Call) -> Response:
    """Respond with the stacks that have a quota, sorted by name."""
    view = call.view
    assert view.cluster is not None
    return respond.json(
        [
            _show_quota(view, call.rights, stack)
            for stack in filter(call.rights.sees, view.cluster.quotas)
        ]
    )


async def inspect(call: Call) -> Response:
    """Respond with one stack's quota.  Neither the stack nor its quota has to exist."""
    scope = find_quota_scope(call.view, call.request.params["id"])
    return respond.json(_show_quota(call.view, call.rights, scope))


async def update(call: Call) -> Response:
    """Change the fields that the body has.  No task is stopped for it."""
    stack = call.request.params["id"]
    if not stack.isprintable() or len(stack) > _MAX_NAME_CHARS:
        raise BadRequestError(f"a stack's name has at most {_MAX_NAME_CHARS} printable characters")
    body = read_json(call.request, msgspec.json.Decoder(_Body).decode, _Body())
    fields = {
        name: limit for name, limit in msgspec.structs.asdict(body).items() if limit is not UNSET
    }
    await call.write(lambda view, _now: changed(view, stack, fields))
    return respond.empty()


def _show_quota(view: View, rights: Rights, stack: str) -> Mapping[str, object]:
    quota = quota_of(view, stack) or Quota()
    services = list_scope_services(view, stack)
    seen = (spec for spec in map(view.spec, services) if rights.sees(stack_of(spec)))
    return {
        "Stack": stack,
        "Quota": _with_docker_names(msgspec.structs.asdict(quota)),
        "Booked": _with_docker_names(booked(view, stack)._asdict()),
        "Services": len(services),
        "Unlimited": sorted(spec.name for spec in seen if unlimited(quota, spec)),
    }


def _with_docker_names(fields: Mapping[str, int]) -> Mapping[str, int]:
    return {docker_name(name): value for name, value in fields.items()}


HANDLERS: Mapping[str, CallHandler] = {
    "quota_list": list_,
    "stack_quota": inspect,
    "stack_quota_update": update,
}
