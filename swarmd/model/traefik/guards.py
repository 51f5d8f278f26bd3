"""The middlewares that keep strangers out, on routers that `swarmd.route` leaves unread."""

from collections.abc import Iterator, Sequence
from typing import NamedTuple

from swarmd.lib.sites import covers, path_key
from swarmd.model import routes
from swarmd.model.traefik.routers import Router, Section, TraefikLabels, listed, local_name
from swarmd.model.traefik.rules import Target

#: A middleware's type → the label that replaces it; empty if that is unknown.
_REPLACEMENTS = {
    "ipallowlist": routes.ALLOW,
    "ipwhitelist": routes.ALLOW,
    "basicauth": routes.AUTH,
    "digestauth": routes.AUTH,
    "forwardauth": routes.FORWARD_AUTH,
    "plugin": "",
}


class RouterGuard(NamedTuple):
    """A middleware of a router."""

    router: str
    middleware: str
    #: the label that replaces it; empty for a plugin, or if the service does not define it
    replacement: str


def find_router_guards(labels: TraefikLabels, route: routes.Route) -> Iterator[RouterGuard]:
    """Yield the guards that Traefik has before any of the route's pages."""
    for router in _find_routers(labels.routers, route):
        pending, seen = list(router.middlewares), set[str]()
        while pending:
            if (name := local_name(pending.pop())) not in seen:
                seen.add(name)
                pending += listed(labels.middlewares.get(name, {}).get("chain.middlewares", ""))
                for replacement in _list_replacements(name, labels.middlewares):
                    yield RouterGuard(router.name, name, replacement)


def _list_replacements(name: str, middlewares: Section) -> list[str]:
    if name not in middlewares:
        return [""]
    types = {option.partition(".")[0] for option in middlewares[name]}
    return [label for kind, label in _REPLACEMENTS.items() if kind in types]


def _find_routers(routers: Sequence[Router], route: routes.Route) -> list[Router]:
    """Return the routers of the route's pages.  Under another host name, those are the same pages."""
    targets = [
        (router, target)
        for router in routers
        for target in router.targets
        if router.port in (0, route.port)
    ]
    targets = [pair for pair in targets if _has_host(pair[1], route.host)] or targets
    # Beside a router for HTTPS, that for plain HTTP only redirects.
    secure = {(target.host, target.path) for router, target in targets if router.is_secure}
    targets = [
        (router, target)
        for router, target in targets
        if router.is_secure or (target.host, target.path) not in secure
    ]
    above = [target.path for _, target in targets if covers(target.path, route.path)]
    nearest = max(above, key=lambda path: len(path_key(path)), default=None)
    found = {
        router.name: router
        for router, target in targets
        if target.path == nearest or covers(route.path, target.path)
    }
    return list(found.values())


def _has_host(target: Target, host: str) -> bool:
    is_named = routes.host_matches(host, target.host) or routes.host_matches(target.host, host)
    return is_named or not target.host
