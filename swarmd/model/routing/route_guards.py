"""Finds mistakes that leave a service's routes without their guards.

A *guard* is a label that restricts access to routes: an allow-list, a password or forward auth.  It
can be misspelt, bypassed by a published port, or lost in an update.  A middleware in Traefik's
labels counts too, and is *doubtful* if swarmd cannot tell whether it restricts access.
"""

import difflib
import ipaddress
import re
from collections.abc import Iterator, Mapping
from functools import cache, partial
from itertools import islice

from swarmd.errors import InvalidArgumentError
from swarmd.lib.memo import Memo
from swarmd.lib.sites import covers, path_key
from swarmd.model import settings
from swarmd.model.networking.port_addresses import Key, addresses_of, opened, port_addresses
from swarmd.model.routing import routes
from swarmd.model.spec import ServiceSpec
from swarmd.model.traefik.guards import RouterGuard, find_router_guards
from swarmd.model.traefik.middlewares import MAX_STEPS, rules_of
from swarmd.model.traefik.routers import leading_routers, listed, local_name, traefik_labels

GUARDS = (routes.ALLOW, routes.AUTH, routes.FORWARD_AUTH)
NO_GUARD = "none"
#: The value by which a spec opens what each guard has closed.
OPEN_VALUES = {routes.ALLOW: "0.0.0.0/0,::/0", routes.AUTH: NO_GUARD, routes.FORWARD_AUTH: NO_GUARD}
#: The names that other proxies use for the guards.
_SYNONYMS = {
    "route-basic-auth": routes.AUTH,
    "route-allowlist": routes.ALLOW,
    "route-whitelist": routes.ALLOW,
}
_LABELS_BY_NAME = {label.partition(".")[2]: label for label in routes.SETTINGS} | _SYNONYMS
_MIN_SIMILARITY = 0.75
_MAX_DOUBTFUL_GUARDS = 3
_PREFIX_AND_NAME = re.compile(r"(?:io\.)?([a-z]{4,8})[._-](.{1,40})")
_MIDDLEWARES = re.compile(r"traefik\.http\.routers\.([^.]+)\.middlewares")


def list_own_guards(labels: Mapping[str, str]) -> set[str]:
    """Return swarmd's guards among the labels.  An allow-list with `0.0.0.0/0` is none."""
    guards = set(filter(labels.get, GUARDS))
    if routes.ALLOW in guards and "0.0.0.0/0" in (settings.value(labels, routes.ALLOW) or ()):
        guards.remove(routes.ALLOW)
    return guards


def describe_ineffective_guards(spec: ServiceSpec) -> Iterator[str]:
    """Yield a sentence for each label that is meant as a guard, but has no effect.

    Such a label is misspelt, or is set on the container.
    """
    if not routes.routes_of(spec):
        return
    for label, value in spec.labels.items():
        if value and (guard := _guess_guard(label)) and not spec.labels.get(guard):
            yield f"the label {label} is unknown: write {guard}, or remove it"
    container = spec.task_template.container_spec
    labels = container.labels if container else {}
    # This maps each label of the container to the guard that it is meant as, or to "".
    misplaced = {label: _guess_guard(label) for label in labels if labels[label]}
    misplaced |= {label: label for label in _list_guards(labels, spec)}
    for label, guard in misplaced.items():
        if guard and not spec.labels.get(guard):
            yield (
                f"the label {label} has no effect on a container: "
                f"set {guard} under deploy.labels, or with --label"
            )


@Memo
def list_guard_gaps(spec: ServiceSpec) -> tuple[str, ...]:
    """Return a sentence, with its remedy, for each way to reach the service without its guard."""
    if not routes.routes_of(spec):
        return ()
    first_dropped = [
        describe_dropped_guard(spec, address, guard)
        for address, guard in list_dropped_guards(spec)[:1]
    ]
    return (*find_bypasses(spec).values(), *describe_ineffective_guards(spec), *first_dropped)


def list_guard_warnings(spec: ServiceSpec) -> list[str]:
    """Return the gaps, and the warnings about Traefik's labels that may or may not be guards."""
    doubts = {
        guard: address for address, guard in _list_unreplaced_guards(spec) if guard.is_doubtful
    }
    described = (describe_dropped_guard(spec, address, guard) for guard, address in doubts.items())
    return [*list_guard_gaps(spec), *islice(described, _MAX_DOUBTFUL_GUARDS)]


def list_dropped_guards(spec: ServiceSpec) -> list[tuple[str, RouterGuard]]:
    """Return each address of `swarmd.route` with a guard from Traefik's labels that it lacks."""
    return [
        (address, guard)
        for address, guard in _list_unreplaced_guards(spec)
        if not guard.is_doubtful
    ]


def _list_unreplaced_guards(spec: ServiceSpec) -> list[tuple[str, RouterGuard]]:
    """Return Traefik's guards, with their routes' addresses, that no label of swarmd replaces."""
    if not spec.labels.get(routes.ROUTE):
        return []
    own_guards = set(filter(spec.labels.get, GUARDS))
    unreplaced = []
    for route, guard in find_router_guards(spec):
        # If the kind of Traefik's guard is unknown, any guard of swarmd's replaces it.
        is_replaced = guard.replacement in own_guards if guard.replacement else bool(own_guards)
        if not is_replaced:
            unreplaced.append((route.address, guard))
    return unreplaced


def describe_dropped_guard(spec: ServiceSpec, address: str, guard: RouterGuard) -> str:
    """Say what a route lacks, and what to write."""
    doubt = ", which may be a guard" if guard.is_doubtful or not guard.replacement else ""
    labels = guard.replacement or f"{routes.ALLOW}, {routes.AUTH} or {routes.FORWARD_AUTH}"
    return (
        f"the route {address} of {spec.name} lacks Traefik's {guard.name}{doubt}: set {labels} "
        f"under deploy.labels. To do without it, {guard.waiver}"
    )


def find_bypasses(spec: ServiceSpec) -> dict[Key, str]:
    """Return each published port that leads past the proxy to a guarded port, with its remedy."""
    if not (spec.ports and routes.routes_of(spec)):
        return {}
    bypasses: dict[Key, str] = {}
    has_guard = bool(list_own_guards(spec.labels))
    middlewares = _middlewares_by_route(spec)
    guarded_ports = {
        route.port
        for route in routes.routes_of(spec)
        if has_guard or middlewares.get((route.host, route.path))
    }
    accepted_ports = settings.value(spec.labels, routes.BYPASS_PORTS) or frozenset()
    for port in spec.ports:
        number = port.published_port or port.target_port
        if (
            port.protocol != "tcp"
            or port.target_port not in guarded_ports
            or number in accepted_ports
        ):
            continue
        addresses = addresses_of(port_addresses(spec, is_ingress=port.is_ingress), port)
        if addresses and all(ipaddress.ip_network(address).is_loopback for address in addresses):
            continue
        name = f"port {number}" if port.published_port else f"the published port to {number}"
        reset = " (`ports: !reset []` in an override file)" if len(spec.ports) == 1 else ""
        numbers = ",".join(map(str, sorted({*accepted_ports, number})))
        bypasses[Key.of(port.protocol, port.published_port, port.target_port)] = (
            f"{name} reaches {spec.name} without the guards of its routes: remove the port{reset}, "
            "or publish it on 127.0.0.1, which `docker stack deploy` can say only by the label "
            f'{settings.PUBLISH_ON}. To accept it, add `{routes.BYPASS_PORTS}: "{numbers}"` '
            f"to deploy.labels, or give a service the flag --route-bypass-ports {numbers}"
        )
    return bypasses


def list_lost_guards(old: ServiceSpec, new: ServiceSpec) -> list[str]:
    """Return the labels that guard the routes of `old`, but no longer those of `new`."""
    if not (routes.routes_of(old) and routes.routes_of(new)):
        return []
    remaining = {label.lower() for label in _list_guards(new.labels, new)}
    return [
        label
        for label in _list_guards(old.labels, old)
        if label.lower() not in remaining and (label in GUARDS or _names_middlewares(label, new))
    ]


def describe_openings(old: ServiceSpec, new: ServiceSpec) -> list[str]:
    """Return warnings about routes and ports that an update or rollback opens to more clients."""
    lost = list_lost_guards(old, new)
    reported = {local_name(name) for label in lost for name in listed(old.labels[label])}
    middlewares = (name for name in find_lost_middlewares(old, new) if name not in reported)
    lost += (f"the middleware {name:.80}" for name in middlewares)
    return [
        *(f"the routes of {new.name} are no longer guarded by {guard}" for guard in lost),
        *opened(old, new),
    ]


def find_lost_middlewares(old: ServiceSpec, new: ServiceSpec) -> dict[str, str]:
    """Return the middlewares that guard a route of `old`, but not its successor, with their kinds.

    Their router may have a new name or fewer middlewares, or `swarmd.route` may have replaced it.
    """
    if not old.reads_traefik:
        return {}
    lost: dict[str, str] = {}
    own_guards = list_own_guards(new.labels)
    before = _middlewares_by_route(old)
    after = _middlewares_by_route(new)
    for (host, path), guards in before.items():
        # The route with the longest path gets these requests now.
        enclosing_paths = [
            new_path for new_host, new_path in after if new_host == host and covers(new_path, path)
        ]
        if not enclosing_paths:
            continue
        longest_path = max(enclosing_paths, key=lambda new_path: len(path_key(new_path)))
        new_guards = after[host, longest_path]
        for kind, name in guards.items():
            has_middleware = kind in new_guards or name in new_guards.values()
            if not (has_middleware or kind in own_guards):
                lost[name] = kind
    return dict(sorted(lost.items()))


def _middlewares_by_route(spec: ServiceSpec) -> dict[tuple[str, str], dict[str, str]]:
    """Return, for each route's host and path, the names of its guarding middlewares by kind."""
    if not spec.reads_traefik:
        return {(route.host, route.path): {} for route in routes.routes_of(spec)}
    list_kinds = cache(partial(_list_guard_kinds, spec=spec))
    # An allow-list of swarmd's replaces that of a middleware, even if it admits everybody.
    overridden = (
        {routes.ALLOW} - list_own_guards(spec.labels) if spec.labels.get(routes.ALLOW) else set()
    )
    return {
        address: {
            kind: name
            for name in map(local_name, router.middlewares[:MAX_STEPS])
            for kind in list_kinds(name)
            if kind not in overridden
        }
        for address, (router, *_) in leading_routers(spec).items()
    }


def _guess_guard(label: str) -> str:
    """Return the guard that the label resembles more than any other option, or ""."""
    # Both parts of the label may be misspelt: the prefix `swarmd`, and the name after it.
    match = _PREFIX_AND_NAME.fullmatch(label.lower())
    if not (match and difflib.get_close_matches(match[1], ["swarmd"], 1, _MIN_SIMILARITY)):
        return ""
    name = re.sub("[._]", "-", match[2])
    similar_names = difflib.get_close_matches(name, _LABELS_BY_NAME, 1, _MIN_SIMILARITY)
    meant_label = _LABELS_BY_NAME.get(similar_names[0] if similar_names else f"route-{name}", "")
    return meant_label if meant_label in GUARDS else ""


def _list_guards(labels: Mapping[str, str], spec: ServiceSpec) -> Iterator[str]:
    """Yield those of the labels that would guard a route of the service."""
    yield from sorted(list_own_guards(labels))
    for label, value in labels.items():
        if _names_middlewares(label, spec) and _list_guard_kinds(value, spec):
            yield label


def _names_middlewares(label: str, spec: ServiceSpec) -> bool:
    """Whether the label lists the middlewares of a Traefik router that the service has."""
    match = _MIDDLEWARES.fullmatch(label.lower())
    routers = traefik_labels(spec).routers if spec.reads_traefik else ()
    return match is not None and any(router.name == match[1] for router in routers)


def _list_guard_kinds(middlewares: str, spec: ServiceSpec) -> list[str]:
    """Return the `GUARDS` that the middlewares stand for.  Unknown ones are a kind of their own."""
    try:
        rules = rules_of(listed(middlewares), traefik_labels(spec).middlewares)
    except InvalidArgumentError:  # another service may define them
        return [f"middleware {middlewares}"]
    kinds = {
        routes.ALLOW: rules.allowed,
        routes.AUTH: rules.users,
        routes.FORWARD_AUTH: rules.forward_auth,
    }
    return [kind for kind, value in kinds.items() if value]
