"""Callback paths, which an auth service may route on another stack's host that it guards.

This is the one exception to the rule that a host belongs to one stack.  It gives the auth service
no new power: the service already sees the requests for that path, and may answer them.
"""

from collections.abc import Iterable

from swarmd.lib.sites import covers, path_key
from swarmd.model import settings
from swarmd.model.names import NAMESPACE_LABEL
from swarmd.model.routing.routes import FORWARD_AUTH, FORWARD_AUTH_FOR, Route, routes_of
from swarmd.model.spec import ServiceSpec


def admits_stack(auth: ServiceSpec, stack: str) -> bool:
    """Whether another stack may use this auth service."""
    return not {stack, "*"}.isdisjoint(settings.value(auth.labels, FORWARD_AUTH_FOR) or ())


def list_offered_callbacks(auth: ServiceSpec) -> list[Route]:
    """Return the routes whose hosts other stacks may have.

    The host of the first route always stays the auth service's own.
    """
    if not (auth.labels.get(FORWARD_AUTH_FOR) and (routes := routes_of(auth))):
        return []
    own_hosts = {routes[0].host, *(route.host for route in routes if not route.path)}
    return [route for route in routes if route.host not in own_hosts and not route.is_vague]


def yields_host(
    auth: ServiceSpec, route: Route, claimant: ServiceSpec, earlier: Iterable[ServiceSpec]
) -> bool:
    """Whether the claimant's stack may have the host of this route of the auth service.

    `earlier` are the stack's specs so far.  The route might as well be a second login page.  So the
    stack must have guarded the route's path with `auth` before, or must do so now and be admitted
    by its name.
    """
    stack = claimant.labels.get(NAMESPACE_LABEL, "")
    if not admits_stack(auth, stack) or route not in list_offered_callbacks(auth):
        return False
    is_named = stack in settings.value(auth.labels, FORWARD_AUTH_FOR)
    guards = [*earlier, claimant] if is_named else earlier
    return any(is_callback(auth, route, [spec]) for spec in guards)


def is_callback(auth: ServiceSpec, route: Route, owners: Iterable[ServiceSpec]) -> bool:
    """Whether `auth` guards the route of `owners` that would otherwise get these requests."""
    enclosing = [
        (len(path_key(outer.path)), outer, spec)
        for spec in owners
        for outer in routes_of(spec)
        if outer.host == route.host and covers(outer.path, route.path)
    ]
    if not enclosing or route not in list_offered_callbacks(auth):
        return False
    length, outer, guarded = max(enclosing, key=lambda candidate: candidate[0])
    address = settings.value(guarded.labels, FORWARD_AUTH)
    return (
        length < len(path_key(route.path))
        and not outer.redirect_to
        and bool(address and address.service == auth.name)
        and admits_stack(auth, guarded.labels.get(NAMESPACE_LABEL, ""))
    )
