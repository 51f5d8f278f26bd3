"""The one exception to "a host belongs to one stack": an auth service's path on a host that it guards.

That gives the auth service nothing new.  It sees the requests for that path already, and may answer them.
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
    """The routes that leave their hosts to other stacks.  The first route's host is its own."""
    if not (auth.labels.get(FORWARD_AUTH_FOR) and (routes := routes_of(auth))):
        return []
    own_hosts = {routes[0].host, *(route.host for route in routes if not route.path)}
    return [route for route in routes if route.host not in own_hosts and not route.is_vague]


def yields_host(
    auth: ServiceSpec, route: Route, claimant: ServiceSpec, earlier: Iterable[ServiceSpec]
) -> bool:
    """Whether another stack may have the host of this route.  `earlier` are the stack's specs so far.

    The route may as well be a second login page.  So the stack must have guarded its path with `auth`
    before, or do so now and be admitted by its name.
    """
    stack = claimant.labels.get(NAMESPACE_LABEL, "")
    if not admits_stack(auth, stack) or route not in list_offered_callbacks(auth):
        return False
    is_named = stack in settings.value(auth.labels, FORWARD_AUTH_FOR)
    guards = [*earlier, claimant] if is_named else earlier
    return any(is_callback(auth, route, [spec]) for spec in guards)


def is_callback(auth: ServiceSpec, route: Route, owners: Iterable[ServiceSpec]) -> bool:
    """Whether `auth` guards the route that would get these requests, among those of `owners`."""
    around = [
        (len(path_key(outer.path)), outer, spec)
        for spec in owners
        for outer in routes_of(spec)
        if outer.host == route.host and covers(outer.path, route.path)
    ]
    if not around or route not in list_offered_callbacks(auth):
        return False
    length, outer, guarded = max(around, key=lambda candidate: candidate[0])
    address = settings.value(guarded.labels, FORWARD_AUTH)
    return (
        length < len(path_key(route.path))
        and not outer.redirect_to
        and bool(address and address.service == auth.name)
        and admits_stack(auth, guarded.labels.get(NAMESPACE_LABEL, ""))
    )
