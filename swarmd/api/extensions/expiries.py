"""`/swarmd/expiries` and `/swarmd/stacks/{name}/expiry`: shows and sets a stack's time to live.

When the time to live (TTL) runs out, the stack is removed together with its volumes.
"""

from collections.abc import Mapping, Sequence

import msgspec

from swarmd.api import respond
from swarmd.api.access.writes import check_volume
from swarmd.api.cluster import Call, CallHandler
from swarmd.api.extensions.volumes import VolumeHandlers
from swarmd.api.message import Response
from swarmd.api.read import read_json
from swarmd.errors import ConflictError
from swarmd.model.deployment.stack import Expiry
from swarmd.ports import Timestamp
from swarmd.stacks.content import revisions
from swarmd.stacks.expiring import is_suspended
from swarmd.store.entry import Change, Delete, Kind
from swarmd.store.sequencer import Write
from swarmd.store.view import View
from swarmd.wire.times import rfc3339
lazy from swarmd.api.writes.ttl import list_data_nodes, set_ttl


class _Body(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    ttl: int | None = msgspec.field(name="TTL", default=None)


class ExpiryHandlers:
    """The handlers of TTLs.  Without `volumes` no node is asked, and no volume is ever deleted."""

    def __init__(self, volumes: VolumeHandlers | None) -> None:
        self._volumes = volumes

    def handlers(self) -> Mapping[str, CallHandler]:
        """Return the handlers by route name."""
        return {"expiry_list": _list, "stack_expiry_update": self._update}

    async def _update(self, call: Call) -> Response:
        """Set, renew or end a stack's TTL.  With `dry-run`, only check whether that is refused."""
        ttl = read_json(call.request, msgspec.json.Decoder(_Body).decode, _Body()).ttl
        stack = call.request.params["id"]
        before = call.view
        old_expiry = before.expiries().get(stack)
        has_new_nodes = old_expiry is None or before.nodes().keys() - set(old_expiry.clean_nodes)
        needs_inventory = (ttl != 0 and has_new_nodes) or _hastens_expiry(before, stack, ttl)
        inventory = await self._volumes.collect() if self._volumes and needs_inventory else {}

        def decide(view: View, now: Timestamp) -> Sequence[Change]:
            # A TTL removes the stack, so the caller must be allowed to remove its services.
            services = view.services_in(stack)
            call.permitted(
                view, [Delete(kind=Kind.SERVICE, id=service.id) for service in services], now
            )
            # The volumes may be left from removed services, so check the rights to them too.
            if _hastens_expiry(view, stack, ttl):
                for node in list_data_nodes(view, stack, inventory):
                    check_volume(view, f"{stack}_*", node, call.request.caller)
            is_new = ttl and stack not in view.expiries()
            if is_new and (old_expiry or revisions(view, stack) != revisions(before, stack)):
                raise ConflictError(f"stack {stack} has changed meanwhile: try again")
            return set_ttl(view, stack, ttl, inventory, now)

        if call.request.flag("dry-run"):
            decide(call.view, call.view.time)
        else:
            write = Write(
                request_id=call.request_id, principal=call.author.principal, decide=decide
            )
            call.index = await call.cluster.write(write)
        return respond.empty()


def _hastens_expiry(view: View, stack: str, ttl: int | None) -> bool:
    expiry = view.expiries().get(stack)
    return bool(expiry and ttl and (ttl < expiry.ttl or is_suspended(view, expiry)))


async def _list(call: Call) -> Response:
    """Respond with the expiry of each stack that has one, by the stack's name."""
    view = call.view
    stacks = sorted(filter(call.rights.sees, view.expiries()))
    return respond.json({stack: _show(view, view.expiries()[stack]) for stack in stacks})


def _show(view: View, expiry: Expiry) -> Mapping[str, object]:
    state = "expired" if expiry.has_expired else "running"
    return {
        "TTL": expiry.ttl,
        "ExpiresAt": rfc3339(expiry.counted_at + expiry.remaining),
        "State": "suspended" if is_suspended(view, expiry) else state,
    }
