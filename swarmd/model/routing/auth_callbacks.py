"""Callback paths, which an auth service may route on another stack's host that it guards.

An *auth service* guards a route by forward auth: the proxy asks it whether to admit each request.
Its *callback* is a path on the guarded host name that leads to the auth service itself.

This is the one exception to the rule that a host name belongs to one stack.  It gives the auth
service no new power: the service already sees the requests for that path, and may answer them.
"""

from collections.abc import Iterable

from swarmd.lib.sites import covers, path_key
from swarmd.model import settings
from swarmd.model.names import NAMESPACE_LABEL
from swarmd.model.routing.routes import FORWARD_AUTH, FORWARD_AUTH_FOR, Route, routes_of
from swarmd.model.spec import ServiceSpec


def admits_stack(auth: ServiceSpec, stack: str) -> bool:
    """Whether another stack may use this auth service."""
    admitted = settings.value(auth.labels, FORWARD_AUTH_FOR) or ()
    return stack in admitted or "*" in admitted


def list_offered_callbacks(auth: ServiceSpec) -> list[Route]:
    """Return the routes of the auth service that may be callback paths on other stacks' hosts.

    The host of the first route always stays the auth service's own.  So does any host that it
    routes as a whole, without a path.
    """
    if not (auth.labels.get(FORWARD_AUTH_FOR) and (routes := routes_of(auth))):
        return []
    own_hosts = {routes[0].host, *(route.host for route in routes if not route.path)}
    return [route for route in routes if route.host not in own_hosts and not route.is_vague]


def yields_host(
    auth: ServiceSpec, route: Route, claimant: ServiceSpec, earlier: Iterable[ServiceSpec]
) -> bool:
    """Whether the stack of `claimant` may use the host name of this route of the auth service.

    `earlier` are the stack's specs before this change.  The route alone does not show whether it is
    a callback or a second login page of the auth service.  So one of two things must hold.  Either
    the stack has already guarded the route's path with `auth`.  Or the claimant guards it now, and
    the auth service admits the stack by name, not just by `*`.
    """
    stack = claimant.labels.get(NAMESPACE_LABEL, "")
    if not admits_stack(auth, stack) or route not in list_offered_callbacks(auth):
        return False
    is_named = stack in settings.value(auth.labels, FORWARD_AUTH_FOR)
    specs = [*earlier, claimant] if is_named else earlier
    return any(is_callback(auth, route, [spec]) for spec in specs)


def is_callback(auth: ServiceSpec, route: Route, owners: Iterable[ServiceSpec]) -> bool:
    """Whether `auth` guards the route of `owners` that would otherwise get these requests."""
    enclosing = [
        (outer, spec)
        for spec in owners
        for outer in routes_of(spec)
        if outer.host == route.host and covers(outer.path, route.path)
    ]
    if not enclosing or route not in list_offered_callbacks(auth):
        return False
    # Without the callback, the enclosing route with the longest path would get the requests.
    outer, guarded = max(enclosing, key=lambda pair: _path_length(pair[0]))
    auth_address = settings.value(guarded.labels, FORWARD_AUTH)
    return (
        _path_length(outer) < _path_length(route)
        and not outer.redirect_to
        and bool(auth_address and auth_address.service == auth.name)
        and admits_stack(auth, guarded.labels.get(NAMESPACE_LABEL, ""))
    )


def _path_length(route: Route) -> int:
    return len(path_key(route.path))
