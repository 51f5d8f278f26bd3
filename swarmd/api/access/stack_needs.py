"""Lists what a planned deployment would newly give a stack beyond the stack's own objects.

Each item is a need: a field of a spec, with the grant (permission) that a token limited to this
stack would need for the field. The actual caller's rights play no part. An administrator asks for
this list before deploying a stranger's file. This module does no I/O.
"""

from collections.abc import Iterator

import msgspec

from swarmd.api.access import admission, placement
from swarmd.api.access.grants import MANAGERS, covers
from swarmd.api.access.writes import lock_out_warnings
from swarmd.model.network import NetworkSpec
from swarmd.model.spec import ServiceSpec
from swarmd.model.user import Rights, UserRole
from swarmd.stacks.content import members
from swarmd.store.entry import Kind
from swarmd.store.view import View


class StackNeed(msgspec.Struct, frozen=True, kw_only=True, rename="pascal"):
    """An `admission.Need` of one object."""

    #: The object's kind and name.
    object: str
    field: str
    grant: str


def list_new_needs(before: View, after: View, stack: str) -> list[StackNeed]:
    """List the needs that the stack has in `after`, and did not have in `before`."""
    old_needs = set(_list_needs(before, stack))
    granted = {need.grant for need in old_needs if need.grant and "*" not in need.grant}
    if not _is_kept_off_managers(before, after, stack):
        granted.add(MANAGERS)
    needs = _list_needs(after, stack)
    return [need for need in needs if need not in old_needs and not covers(granted, need.grant)]


def _is_kept_off_managers(before: View, after: View, stack: str) -> bool:
    """Whether the stack may be deployed by somebody who lacks the grant `managers`."""
    if specs := [before.spec(service) for service in before.services_in(stack)]:
        return all(map(placement.is_confined, specs))
    return bool(members(before, stack)) and any(
        lock_out_warnings(before, placement.confined(spec), spec)
        for spec in map(after.spec, after.services_in(stack))
    )


def _list_needs(view: View, stack: str) -> Iterator[StackNeed]:
    rights = Rights(role=UserRole.DEPLOY, stacks=(stack,))
    for (kind, name), (_, spec) in members(view, stack).items():
        needs = list(admission.object_needs(view, rights, Kind(kind), spec))
        if isinstance(spec, ServiceSpec):
            needs += admission.service_needs(view, rights, spec)
            if not placement.is_confined(spec):
                needs += placement.placement_needs(view, spec)
            needs += admission.name_needs(view, rights, spec)
        elif isinstance(spec, NetworkSpec):
            needs += admission.network_needs(spec)
        else:
            needs += admission.payload_needs(spec)
        for need in needs:
            yield StackNeed(object=f"{kind} {name}", field=need.field, grant=need.grant)
