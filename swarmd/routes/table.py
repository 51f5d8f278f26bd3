"""Derives the swarm's HTTP routes from the committed state.  A fault affects only its own route.

A route whose password or rule cannot be read is *closed*: it answers 503.  If the certificate that
a user has supplied for a host cannot be used, the host gets one from the swarm's CA.

A *shadow* describes requests that Traefik may give to one router, although another route has a
longer path.  That other route is then closed, because it may lack the router's protection.
"""

import contextlib
from collections import Counter, defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence

import msgspec
from msgspec.structs import replace

from swarmd.dispatcher.feed.targets import find_other_targets
from swarmd.errors import InvalidArgumentError
from swarmd.lib.sites import wildcard_for
from swarmd.model import settings
from swarmd.model.ids import ServiceID
from swarmd.model.names import NAMESPACE_LABEL
from swarmd.model.routing import routes
from swarmd.model.routing.auth_callbacks import is_callback, list_offered_callbacks
from swarmd.model.routing.route_options import COMPRESSED_TYPES, IDENTITY_HEADERS, MAX_HEADERS
from swarmd.model.routing.routes import host_matches, option, routes_of
from swarmd.model.scheduling.autoscale import policy_of
from swarmd.model.service import Service
from swarmd.model.spec import ServiceSpec
from swarmd.model.traefik.middlewares import Defined, merged
from swarmd.model.traefik.routers import Router, Section, traefik_labels
from swarmd.ports import Crypto
from swarmd.ports.crypto import SiteFacts
from swarmd.ports.proxy import ForwardAuth, ProxyRoute, RateLimit
from swarmd.routes import room, start_budget, traefik
from swarmd.routes.auth_services import find_auth_route
from swarmd.routes.secrets import secret_text, users_in
from swarmd.routes.traefik import Shadow
from swarmd.store.view import View
from swarmd.wire.packed import pack

#: Stands for the host of a router of Traefik that names none.
_ANY_HOST = "*"
#: The shadows of Traefik's routers, by stack and host.
_Shadows = Mapping[tuple[str, str], Sequence[tuple[Service, Shadow]]]
#: The most server entries that the proxy reserves for a service with canaries.  Beyond this, a
#: canary may need a restart of the proxy.
_MAX_CANARY_ROOM = 512
#: A certificate of the swarm's CA, with its key, is smaller than this.
_ISSUED_BYTES = 1500
_NO_ROOM = (
    "its host is left out, because the table of routes is full and its stack has over its share: "
    "use fewer routes, fewer users or a shorter certificate"
)
_HOST_TAKEN = "another service had this host first: remove one of the routes"
_NO_CALLBACK = (
    "its host belongs to another stack, and no route around this path has this service as its "
    "forward auth: remove this route, or guard that one"
)
_SLOW_START = (
    "its host is left out, because the proxy would take too long to start and its stack has over "
    "its share: use fewer hosts, routes or canaries"
)
_SLOW_PASSWORDS = (
    "the passwords of its stack would take the proxy too long to load: remove users, or make "
    "cheaper hashes with `htpasswd -nB -C 5 USER`"
)


class OwnCertificate(msgspec.Struct, frozen=True):
    """A certificate that a user has put into secrets."""

    secrets: str
    facts: SiteFacts


class Entry(msgspec.Struct, frozen=True, kw_only=True):
    """One route of one service."""

    service: str
    stack: str
    route: ProxyRoute
    #: False if an older service has its host or address, or the table has no room
    is_served: bool = True
    problem: str = ""
    #: The router, if the route comes from Traefik's labels.
    router: Router | None = None


class Routes(msgspec.Struct, frozen=True):
    """All routes, and the users' certificates by host."""

    entries: tuple[Entry, ...]
    certificates: Mapping[str, OwnCertificate]
    #: see `ProxyTable.reserved`
    reserved: tuple[str, ...] = ()


def all_routes(view: View, crypto: Crypto) -> Routes:
    """Return the routes of all services, those of the oldest service first."""
    entries: list[Entry] = []
    certificates: dict[str, OwnCertificate] = {}
    address_owners: dict[str, Entry] = {}
    middlewares = _collect_middlewares(view)
    shadows: dict[tuple[str, str], list[tuple[Service, Shadow]]] = {}
    routed_services = [service for service in view.services().values() if addresses(view, service)]
    routed_services.sort(key=lambda service: (service.meta.created_at, service.id))
    specs = list(map(view.spec, routed_services))
    claims = [
        list(_build_entries(view, crypto, service, middlewares.get(_get_stack(spec), {})))
        for service, spec in zip(routed_services, specs, strict=True)
    ]
    host_owners = _find_host_owners(
        specs, [[entry for entry, _ in service_claims] for service_claims in claims]
    )
    for service, spec, service_claims in zip(routed_services, specs, claims, strict=True):
        stack = _get_stack(spec)
        stack_middlewares = middlewares.get(stack, {})
        for entry, certificate in service_claims:
            host = entry.route.host
            address = entry.route.key[1]
            # The API refuses a host of another stack and a duplicate address, but a restored stack
            # or an old label can still bring either.
            problem = _explain_foreign_host(entry, spec, host_owners[host], specs)
            if not problem and address_owners.setdefault(address, entry) != entry:
                problem = _HOST_TAKEN
            if problem:
                if entry.route.is_closed:
                    problem = entry.problem
                entries.append(replace(entry, is_served=False, problem=problem))
                continue
            entries.append(entry)
            if certificate is not None and host_owners[host] == stack:
                certificates.setdefault(host, certificate)
        if _has_traefik(view, spec):
            for shadow in traefik.shadows(spec, stack_middlewares):
                shadows.setdefault((stack, shadow.host), []).append((service, shadow))
            entries += (
                _build_closed_entry(service, stack, _ANY_HOST, "", why, is_served=False)
                for why in traefik.unserved(spec, stack_middlewares)
            )
    if shadows:
        entries += _close_paths_on_all_hosts(host_owners, address_owners, shadows)
        entries = [_apply_shadows(entry, shadows) for entry in entries]
    entries = _link_auth_services(view, list(_separate_cookies(entries)))
    return _fit_to_limits(view, Routes(tuple(entries), certificates))


def _find_host_owners(
    specs: Sequence[ServiceSpec], claims: Sequence[Sequence[Entry]]
) -> dict[str, str]:
    """Map each host to the stack that owns it, which is the stack of its oldest service.

    An auth service's callback route makes its stack the owner only if the host has no other route.
    """
    stacks: dict[str, str] = {}
    fallbacks: dict[str, str] = {}
    for spec, entries in zip(specs, claims, strict=True):
        offered = {route.address for route in list_offered_callbacks(spec)}
        for entry in entries:
            owners = fallbacks if entry.route.key[1] in offered else stacks
            owners.setdefault(entry.route.host, entry.stack)
    return fallbacks | stacks


def _explain_foreign_host(
    entry: Entry, spec: ServiceSpec, owner: str, specs: Sequence[ServiceSpec]
) -> str:
    """Return why the entry may not use a host of the stack `owner`, or "" if it may."""
    if entry.stack == owner:
        return ""
    for route in list_offered_callbacks(spec):
        if route.address == entry.route.key[1]:
            owners = (other for other in specs if _get_stack(other) == owner)
            return "" if is_callback(spec, route, owners) else _NO_CALLBACK
    return _HOST_TAKEN


def _separate_cookies(entries: Iterable[Entry]) -> Iterator[Entry]:
    """Give the newer service's cookie a suffix if two services of a host use the same name.

    A browser sends a cookie to all paths of its host, so the two would overwrite each other.
    """
    owners: dict[tuple[str, str], str] = {}
    for entry in entries:
        route = entry.route
        service_id = entry.route.service_id
        if route.cookie and owners.setdefault((route.host, route.cookie), service_id) != service_id:
            yield replace(entry, route=replace(route, cookie=f"{route.cookie}-{service_id}"))
        else:
            yield entry


def _link_auth_services(view: View, entries: Sequence[Entry]) -> list[Entry]:
    """Link each forward auth to the route of its auth service.

    If the auth service has no usable route, close the route that the forward auth protects.
    """
    served = defaultdict[str, list[ProxyRoute]](list)
    for entry in entries:
        if entry.is_served:
            served[entry.route.service_id].append(entry.route)

    def link(entry: Entry) -> Entry:
        if not (entry.is_served and (auth := entry.route.forward_auth)):
            return entry
        guarded = view.services()[ServiceID(entry.route.service_id)]
        try:
            key = find_auth_route(view, guarded, auth, served)
        except InvalidArgumentError as error:
            return _close(entry, str(error))
        return replace(entry, route=replace(entry.route, forward_auth=replace(auth, route=key)))

    linked = list(map(link, entries))
    auth_route_keys = {
        entry.route.forward_auth.route for entry in linked if entry.route.forward_auth
    }
    return [
        replace(entry, route=replace(entry.route, is_auth_server=True))
        if entry.route.key in auth_route_keys and not entry.route.is_closed
        else entry
        for entry in linked
    ]


def _fit_to_limits(view: View, untrimmed: Routes) -> Routes:
    """Leave out the hosts that do not fit, and close the routes whose passwords load too slowly."""
    slow_hosts, slow_users = start_budget.find_excess(
        [(entry.stack, entry.route) for entry in untrimmed.entries if entry.is_served]
    )
    checked = [
        _close(entry, _SLOW_PASSWORDS) if (entry.stack, entry.route.users) in slow_users else entry
        for entry in untrimmed.entries
    ]
    acme_sizes = {record.host: len(record.sealed) for record in view.certificates().values()}
    sizes_by_stack: defaultdict[str, Counter[str]] = defaultdict(Counter)
    for entry in (entry for entry in checked if entry.is_served):
        bytes_by_host = sizes_by_stack[entry.stack]
        host = entry.route.host
        if host not in bytes_by_host:
            own_certificate = untrimmed.certificates.get(host)
            issued_bytes = max(
                acme_sizes.get(host, 0), acme_sizes.get(wildcard_for(host), 0), _ISSUED_BYTES
            )
            pem_bytes = len(own_certificate.facts.pem) if own_certificate else issued_bytes
            # The table also names the host twice: with its certificate, and with its challenge.
            bytes_by_host[host] = pem_bytes + 2 * len(host)
        bytes_by_host[host] += len(pack(entry.route))
    excluded = dict.fromkeys(slow_hosts, _SLOW_START)
    excluded |= dict.fromkeys(room.left_out(sizes_by_stack), _NO_ROOM)
    entries = (
        replace(entry, is_served=False, problem=excluded[entry.route.host])
        if entry.is_served and entry.route.host in excluded
        else entry
        for entry in checked
    )
    certificates = {
        host: own_certificate
        for host, own_certificate in untrimmed.certificates.items()
        if host not in excluded
    }
    return Routes(tuple(entries), certificates, room.reserved(sizes_by_stack, excluded))


def addresses(view: View, service: Service) -> tuple[str, ...]:
    """Return the hosts and paths under which `all_routes` lists the service."""
    spec = view.spec(service)
    if _has_traefik(view, spec):
        return tuple(route.address for route in routes.claimed_routes(spec)) or (_ANY_HOST,)
    return tuple(route.address for route in routes_of(spec))


def _get_stack(spec: ServiceSpec) -> str:
    return spec.labels.get(NAMESPACE_LABEL, "")


def _has_traefik(view: View, spec: ServiceSpec) -> bool:
    return routes.reads_traefik(view.cluster) and routes.has_traefik_routers(spec)


def _collect_middlewares(view: View) -> dict[str, Defined]:
    """Return Traefik's middlewares by stack, because another stack must not decide who gets in."""
    sections_by_stack: dict[str, list[Section]] = {}
    if routes.reads_traefik(view.cluster):
        for spec in map(view.spec, view.services().values()):
            sections_by_stack.setdefault(_get_stack(spec), []).append(
                traefik_labels(spec).middlewares
            )
    return {stack: merged(sections) for stack, sections in sections_by_stack.items()}


def _build_closed_entry(
    service: Service, stack: str, host: str, path: str, problem: str, *, is_served: bool = True
) -> Entry:
    route = ProxyRoute(service_id=service.id, host=host, path=path, port=0, is_closed=True)
    return Entry(
        service=service.name, stack=stack, route=route, is_served=is_served, problem=problem
    )


def _close(entry: Entry, why: str) -> Entry:
    route = entry.route
    bare = ProxyRoute(
        service_id=route.service_id, host=route.host, path=route.path, port=route.port
    )
    return replace(entry, route=replace(bare, is_closed=True), problem=f"it is closed: {why}")


def _close_paths_on_all_hosts(
    stacks: Mapping[str, str], taken: Collection[str], shadows: _Shadows
) -> Iterator[Entry]:
    """Yield closed routes for the routers that name no host.

    Such a router closes its path on each host of its stack.
    """
    for host, stack in stacks.items():
        paths = {route.path: (service, route) for service, route in shadows.get((stack, ""), ())}
        for path, (service, shadow) in paths.items():
            if host + path not in taken:
                why = f"it is closed: {shadow.takes(path, None)}"
                yield _build_closed_entry(service, stack, host, path, why)


def _apply_shadows(entry: Entry, shadows: _Shadows) -> Entry:
    if entry.is_served and not entry.route.is_closed:
        for host in (entry.route.host, ""):
            for _, shadow in shadows.get((entry.stack, host), ()):
                if why := shadow.takes(entry.route.path, entry.router):
                    return _close(entry, why)
    return entry


def _build_entries(
    view: View, crypto: Crypto, service: Service, middlewares: Defined
) -> Iterator[tuple[Entry, OwnCertificate | None]]:
    """Yield an entry for each of the service's routes, with the user's certificate for its host."""
    spec = view.spec(service)
    stack = _get_stack(spec)
    certificate_problem = ""  # is only reported
    closing_reason = ""  # closes all routes of the service
    certificate = None
    try:
        certificate = _read_certificate(view, crypto, spec, stack)
    except InvalidArgumentError as error:
        certificate_problem = f"its certificate is not used: {error}"
    try:
        common = _read_options(view, crypto, service, stack)
    except InvalidArgumentError as error:
        common = ProxyRoute(service_id=service.id, host="", port=0)
        closing_reason = str(error)
    candidates: list[tuple[ProxyRoute, Router | None, str]] = [
        (_build_own_route(common, route, routes.preview_of(spec.labels)), None, "")
        for route in routes_of(spec)
    ]
    if _has_traefik(view, spec):
        candidates = list(traefik.translated(spec, common, middlewares))
        if not spec.reads_traefik:
            closing_reason = (
                "it was rolled back to before --traefik-labels: run "
                f"`swarmd service update --force {service.name}`. "
                "That replaces its tasks, and the new ones get empty anonymous volumes"
            )
    other_targets = find_other_targets(view, service)
    identity_headers = _list_identity_headers(route for route, _, _ in candidates)
    if len(identity_headers or ()) > MAX_HEADERS:
        closing_reason = (
            f"its routers have too many authResponseHeaders: name at most {MAX_HEADERS} in all"
        )
    for route, router, router_problem in candidates:
        targets = tuple(sorted(other_targets.get(route.key[1], {}).items()))
        entry = Entry(
            service=service.name,
            stack=stack,
            route=replace(
                route,
                stack=stack if route.users else "",
                other_targets=targets,
                identity_headers=identity_headers,
            ),
            problem=certificate_problem,
            router=router,
        )
        if closing_reason or router_problem:
            entry = _close(entry, closing_reason or router_problem)
        host = route.host
        if certificate and not any(host_matches(name, host) for name in certificate.facts.names):
            mismatch = f"the certificate in {certificate.secrets} is not for {host}: add that name"
            yield replace(entry, problem=entry.problem or mismatch), None
        else:
            yield entry, certificate


def _list_identity_headers(siblings: Iterable[ProxyRoute]) -> tuple[str, ...] | None:
    """Return the identity headers of all of a service's routes, or None without forward auth.

    Identity headers tell an application who has logged in.  It trusts them on all of its routes, so
    the routes without forward auth have to know them too.
    """
    auths = [route.forward_auth for route in siblings if route.forward_auth]
    return tuple(sorted({name for auth in auths for name in auth.headers})) if auths else None


def _build_own_route(common: ProxyRoute, entry: routes.Route, preview: str) -> ProxyRoute:
    if entry.redirect_to:
        common = ProxyRoute(
            service_id=common.service_id,
            host="",
            port=0,
            redirect_to=entry.redirect_to,
            redirects=common.redirects,
            response_headers=common.response_headers,
        )
    route = replace(common, host=entry.host, path=entry.path, port=entry.port)
    return replace(route, is_preview=True, waits=False) if entry.host == preview else route


def _read_certificate(
    view: View, crypto: Crypto, spec: ServiceSpec, stack: str
) -> OwnCertificate | None:
    if not (names := option(spec.labels, routes.CERTIFICATE)):
        return None
    text = "\n".join(secret_text(view, crypto, stack, name) for name in names)
    return OwnCertificate(",".join(names), crypto.site_facts(text))


def _read_options(view: View, crypto: Crypto, service: Service, stack: str) -> ProxyRoute:
    """Return a route with the options that all of the service's routes share.

    Raises InvalidArgumentError.
    """
    spec = view.spec(service)
    labels = spec.labels
    policy = policy_of(spec)
    auth = option(spec.labels, routes.AUTH)
    rate = option(labels, routes.RATE)
    auth_address = option(labels, routes.FORWARD_AUTH)
    identity = option(labels, routes.FORWARD_AUTH_HEADERS) or IDENTITY_HEADERS
    return ProxyRoute(
        service_id=service.id,
        host="",
        port=0,
        strips_path=bool(option(labels, routes.STRIP_PATH)),
        redirects=option(labels, routes.HTTP) == "redirect",
        is_h2c=option(labels, routes.PROTOCOL) == "h2c",
        waits=policy is not None and policy.wakes,
        cookie=option(labels, routes.COOKIE) or "",
        users=users_in(secret_text(view, crypto, stack, auth), f"secret {auth}") if auth else (),
        allowed=option(labels, routes.ALLOW) or (),
        timeout_s=option(labels, routes.TIMEOUT),
        max_body_bytes=option(labels, routes.MAX_BODY) or 0,
        canary_room=_count_canary_slots(policy.maximum if policy else spec.replicas, labels),
        canary_header=option(labels, routes.CANARY_HEADER) or "",
        is_tls=option(labels, routes.PROTOCOL) == "https",
        response_headers=option(labels, routes.RESPONSE_HEADER) or (),
        compressed_types=COMPRESSED_TYPES if option(labels, routes.COMPRESS) else (),
        uses_least_connections=option(labels, routes.BALANCE) == "least-connections",
        rate=RateLimit(*rate) if rate else None,
        forward_auth=replace(ForwardAuth(*auth_address), headers=identity)
        if auth_address
        else None,
    )


def _count_canary_slots(replicas: int, labels: Mapping[str, str]) -> int:
    """Return how many server entries the proxy reserves for a service with canaries.

    Each replica may run two versions and be replacing one of them.  The result is a power of two,
    so that most scaling does not change it.
    """
    if settings.value(labels, settings.CANARY) is None:
        return 0
    needed_slots = 3 * max(replicas, 5)
    next_power_of_two = 1 << needed_slots.bit_length()
    return min(next_power_of_two, _MAX_CANARY_ROOM)


def trusted_proxies(view: View) -> tuple[str, ...]:
    """Return the networks of the proxies whose forwarding headers are trusted."""
    with contextlib.suppress(InvalidArgumentError):
        return (
            option(view.cluster.spec.labels if view.cluster else {}, routes.TRUSTED_PROXIES) or ()
        )
    return ()
