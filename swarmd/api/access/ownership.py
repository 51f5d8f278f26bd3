"""Decides which stack an object belongs to, and whether a caller may see the object.

An object belongs to the stack that its label names. Volumes, aliases and removed objects have only
a name, which belongs to the stack `S` if it begins with `S_`. A caller that is limited to some
stacks (`rights.stacks`) gets "not found" for the objects of other stacks, unless it has a grant, an
explicit permission such as `network=proxy`. This module does no I/O.
"""

from collections.abc import Mapping

from msgspec.structs import replace

from swarmd.api.access.grants import covers
from swarmd.api.message import Request
from swarmd.api.routes import BY_NAME, Scope
from swarmd.errors import AmbiguousError, NotFoundError
from swarmd.model.history import Event
from swarmd.model.names import NAMESPACE_LABEL, match_stack
from swarmd.model.network import NetworkSpec
from swarmd.model.node import Node
from swarmd.model.payload import PayloadSpec
from swarmd.model.settings import home_service
from swarmd.model.spec import ServiceSpec
from swarmd.model.storage.data_labels import OLD_COPY
from swarmd.model.task import Task
from swarmd.model.user import Rights
from swarmd.stacks.content import KINDS, live
from swarmd.store.entry import Kind
from swarmd.store.find import find_named_task, find_payload, find_service
from swarmd.store.view import View

Spec = ServiceSpec | NetworkSpec | PayloadSpec


def stack_of(spec: Spec) -> str:
    """Return the spec's stack, or an empty string if it belongs to none."""
    return spec.labels.get(NAMESPACE_LABEL, "")


def stack_of_name(view: View, name: str, own: tuple[str, ...] = ()) -> str:
    """Return the stack that a name belongs to, or an empty string.

    The longest known prefix wins: of the stacks `shop` and `shop_eu`, `shop_eu_data` belongs to the
    latter.  The stacks in `own` count as known.
    """
    prefixes = (name[:at] for at in range(min(len(name), 256) - 1, 0, -1) if name[at] == "_")
    known = known_stacks(view).union(own)
    # Names that differ only in upper and lower case conflict, so they belong to the same stack.
    stack_by_lower_name = {stack.lower(): stack for stack in sorted(known)}
    matching_stacks = (
        prefix if prefix in known else stack_by_lower_name.get(prefix.lower())
        for prefix in prefixes
    )
    if stack := next(filter(None, matching_stacks), ""):
        return stack
    first, separator, _ = name.partition("_")
    return first if separator and match_stack(known, first) else ""


def known_stacks(view: View) -> set[str]:
    """Return the stacks with revisions or services, and those that limit a user or token."""
    users, tokens = (view.cluster.users, view.cluster.tokens) if view.cluster else ((), ())
    return {
        *view.stacks(),
        *view.stacks_with_services(),
        *(stack for user in users for stack in user.stacks),
        *(stack for token in tokens if token.rights for stack in token.rights.stacks),
    }


def sees(rights: Rights, kind: str, spec: Spec) -> bool:
    """Whether the object is shown.  A grant shows a network, secret or config of another stack."""
    if not rights.stacks or rights.sees(stack_of(spec)):
        return True
    return kind != Kind.SERVICE and covers(rights.grants, f"{kind}={spec.name}")


def sees_named(view: View, rights: Rights, kind: str, name: str) -> bool:
    """Like `sees`, for an object that may have been removed, or not be there yet."""
    if not rights.stacks or kind == Kind.NODE:
        return True
    member = live(view, (kind, name)) if kind in KINDS else None
    return rights.sees(member.stack if member else stack_of_name(view, name, rights.stacks))


def sees_volume(view: View, rights: Rights, name: str) -> bool:
    """Whether the volume has a name of the caller's stacks, or is granted."""
    return sees_named(view, rights, "volume", name) or covers(rights.grants, f"volume={name}")


def sees_task(view: View, rights: Rights, task: Task) -> bool:
    """Whether the task is shown, by the spec that it was made from."""
    return not rights.stacks or rights.sees(stack_of(view.spec_of(task)))


def sees_event(view: View, rights: Rights, event: Event) -> bool:
    """Whether an event of the history concerns the caller's stacks, and no other."""
    subject = event.subject
    if subject.kind not in (Kind.TASK, *KINDS):
        return False
    specs = [
        spec for summary in (event.before, event.after) if (spec := getattr(summary, "spec", None))
    ]
    if specs:
        return all(rights.sees(stack_of(spec)) for spec in specs)
    service = view.service(subject.service_id or subject.id)
    if service is None:
        return rights.sees(stack_of_name(view, subject.name, rights.stacks))
    return rights.sees(stack_of(view.spec(service)))


def seen_node(view: View, rights: Rights, node: Node) -> Node:
    """Return the node without the labels that reveal the services and volumes of other stacks."""
    if not rights.stacks:
        return node
    labels = {
        label: value
        for label, value in node.spec.labels.items()
        if not (name := home_service(label)) or sees_named(view, rights, Kind.SERVICE, name)
        if not label.startswith(OLD_COPY) or sees_volume(view, rights, label.removeprefix(OLD_COPY))
    }
    return replace(node, spec=replace(node.spec, labels=labels))


def scoped(view: View, route: str, request: Request) -> Request:
    """Return the request with the named object's id in place of its name or id prefix.

    With the id, the handler finds the checked object even if another object gets the name
    meanwhile. Raises NotFoundError if the caller may not see the object.
    """
    rights = request.rights
    scope = BY_NAME[route].scope if rights.stacks and route in BY_NAME else Scope.OWN
    if scope in (Scope.OWN, Scope.SWARM):
        return request
    params: Mapping[str, str] = {
        **request.params,
        "id": visible_id(view, rights, scope, request.params["id"]),
    }
    return replace(request, params=params)


def visible_id(view: View, rights: Rights, scope: Scope, reference: str) -> str:
    """The id of a stack, service, task, secret or config.  Raises NotFoundError."""
    try:
        identity, is_seen = _look_up(view, rights, scope, reference)
    except NotFoundError, AmbiguousError:
        if not rights.stacks:
            raise
        identity = ""
        is_seen = False
    if not is_seen:
        hint = f"you are limited to {', '.join(rights.stacks)}" if scope is Scope.STACK else ""
        raise NotFoundError(scope.value, reference, hint=hint)
    return identity


def _look_up(view: View, rights: Rights, scope: Scope, reference: str) -> tuple[str, bool]:
    """Return the object's id, and whether the caller may see the object."""
    if scope is Scope.STACK:
        return reference, rights.sees(reference)
    if scope is Scope.SERVICE:
        service = find_service(view, reference)
        return service.id, sees(rights, Kind.SERVICE, view.spec(service))
    if scope is Scope.TASK:
        task = find_named_task(view, reference)
        return task.id, sees_task(view, rights, task)
    payload = find_payload(view, Kind(scope.value), reference)
    return payload.id, sees(rights, scope.value, view.newest(payload).spec)
