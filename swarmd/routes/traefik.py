"""Turns the routers in services' Traefik labels into the proxy's routes.

swarmd cannot honour every router.  A request that Traefik would give to such a router must not
reach another route instead, which might be less protected.  So that router also *closes* the routes
that may get its requests: they answer 503.  This applies only to the routes of the router's own
stack.
"""

from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import cache, partial
from typing import NamedTuple

from msgspec.structs import replace

from swarmd.errors import InvalidArgumentError
from swarmd.lib.sites import covers
from swarmd.model.routing import routes
from swarmd.model.spec import ServiceSpec
from swarmd.model.traefik.middlewares import Defined, Rules, rules_of
from swarmd.model.traefik.routers import Router, leading_routers, traefik_labels
from swarmd.ports.proxy import ForwardAuth, ProxyRoute, RateLimit
from swarmd.routes.secrets import users_in

#: Stands for the hosts of a rule that names none.
_ANY_HOST = "any.invalid"
#: `rules_of`, bound to the middlewares that one stack defines.
_ReadRules = Callable[[tuple[str, ...]], Rules]


class Shadow(NamedTuple):
    """Requests that Traefik may give to a router, although another route has a longer path."""

    #: An empty host stands for any host.
    host: str
    path: str
    router: Router
    #: Why it is not known which of these requests the router gets.  Empty if it gets all of them.
    problem: str

    def takes(self, path: str, own: Router | None) -> str:
        """Return why this shadow closes a route of its host, or "" if it does not.

        `path` and `own` are that route's path and router.
        """
        name = f"Traefik's router {self.router.name:.80}"
        other = self.router
        if not covers(self.path, path):
            return ""
        if self.problem:
            return f"{name} may be meant for its requests, and {self.problem}"
        if own is None or own is other:
            return ""
        # A router for plain HTTP cannot hide one for HTTPS.
        is_harmless = own.is_secure and not other.is_secure
        if path != self.path and other.priority > own.priority and not is_harmless:
            return f"{name} has a higher priority and hides it: raise its own, or remove it"
        return ""


def shadows(spec: ServiceSpec, defined: Defined) -> Iterator[Shadow]:
    """Yield the shadows of a service's routers.  A router that only redirects to HTTPS has none."""
    for router in traefik_labels(spec).routers:
        if not _only_redirects(router, defined):
            yield from (Shadow(host, path, router, why) for host, path, why in router.targets)


def unserved(spec: ServiceSpec, defined: Defined) -> Iterator[str]:
    """Yield a sentence for each router that names no host."""
    for router in traefik_labels(spec).routers:
        reasons = [target.problem for target in router.targets if not target.host]
        if (reasons or not router.targets) and not _only_redirects(router, defined):
            why = reasons[0] if reasons else router.problem
            yield f"Traefik's router {router.name:.80} is not served: {why}"


def translated(
    spec: ServiceSpec, common: ProxyRoute, defined: Defined
) -> Iterator[tuple[ProxyRoute, Router, str]]:
    """Yield each route with its router and the reason, if any, why it must be closed.

    `common` has the options that the service's `swarmd` labels give to all of its routes.
    """
    read_rules = cache(partial(rules_of, defined=defined))  # a router may have a hundred hosts
    for (host, path), (router, *others) in leading_routers(spec).items():
        base_route = replace(common, host=host, path=path, port=router.port)
        try:
            route = _apply_router(base_route, router, read_rules, spec.labels)
        except InvalidArgumentError as error:
            yield base_route, router, f"Traefik's router {router.name:.80}: {error}"
            continue
        if not spec.labels.get(routes.HTTP):
            serves_plain_http = _serves_http(
                base_route, route, [router, *others], read_rules, spec.labels
            )
            route = replace(route, redirects=not serves_plain_http)
        yield route, router, ""


def _only_redirects(router: Router, defined: Defined) -> bool:
    if router.is_secure:
        return False
    hosts = [target.host or _ANY_HOST for target in router.targets] or [_ANY_HOST]
    try:
        rules = rules_of(router.middlewares, defined)
        return all(_redirects_to_https(rules, host) for host in hosts)
    except InvalidArgumentError:
        return False


def _redirects_to_https(rules: Rules, host: str) -> bool:
    """Whether plain HTTP leads to HTTPS on the same host."""
    redirect = rules.find_redirect("http", host)
    return rules.redirects or bool(redirect and redirect.follow("http", host) == ("https", host))


def _build_redirect(bare: ProxyRoute, router: Router, rules: Rules) -> ProxyRoute | None:
    """Return a redirect route if the router only leads to another host, or else None.

    Raises InvalidArgumentError.
    """
    schemes = ("https",) if router.is_secure else ("https", "http")
    for scheme in schemes:
        redirect = rules.find_redirect(scheme, bare.host)
        if redirect and (host := redirect.follow(scheme, bare.host)[1]) != bare.host:
            return ProxyRoute(
                service_id=bare.service_id,
                host=bare.host,
                path=bare.path,
                port=bare.port,
                redirects=bare.redirects,
                redirect_to=host,
                is_redirect_temporary=not redirect.is_permanent,
                response_headers=bare.response_headers or rules.response_headers,
            )
    return None


def _serves_http(
    bare: ProxyRoute,
    route: ProxyRoute,
    routers: Sequence[Router],
    read_rules: _ReadRules,
    labels: Mapping[str, str],
) -> bool:
    """Whether plain HTTP has a router with the same rules as HTTPS.

    Otherwise HTTP is redirected.
    """
    for router in (candidate for candidate in routers if candidate.is_plain):
        try:
            plain = _apply_router(replace(bare, port=router.port), router, read_rules, labels)
            rules = read_rules(router.middlewares)
            redirect = rules.find_redirect("http", bare.host)
        except InvalidArgumentError:
            return False
        # Ignore a difference in compression, which protects nothing.
        plain = replace(plain, compressed_types=route.compressed_types)
        is_upgraded = redirect and redirect.follow("http", bare.host)[0] == "https"
        return plain == route and not (rules.redirects or is_upgraded)
    return False


def _apply_router(
    bare: ProxyRoute, router: Router, read_rules: _ReadRules, labels: Mapping[str, str]
) -> ProxyRoute:
    """Return the route with the router's rules applied.

    Raises InvalidArgumentError.  The service's own password and networks replace the router's.
    """
    for target in router.targets:
        if (target.host, target.path) == (bare.host, bare.path) and target.problem:
            raise InvalidArgumentError(target.problem)
    if router.problem:
        raise InvalidArgumentError(router.problem)
    rules = read_rules(router.middlewares)
    if not router.is_secure and _redirects_to_https(rules, bare.host):
        raise InvalidArgumentError("it redirects to HTTPS, which has no such router: give it tls")
    if redirect := _build_redirect(bare, router, rules):
        return redirect
    protocol = router.choose_protocol(labels.get(routes.PROTOCOL, ""))
    auth = bare.forward_auth
    if rules.forward_auth:
        address, response_headers = rules.forward_auth
        auth = auth or ForwardAuth(*address, response_headers)
        auth = replace(auth, request_headers=rules.auth_request_headers)
    compression_source = bare if labels.get(routes.COMPRESS) else rules
    balance_source = bare if labels.get(routes.BALANCE) else router
    return replace(
        bare,
        strips_path=bare.strips_path or rules.strips(bare.path),
        is_h2c=bare.is_h2c or protocol == "h2c",
        is_tls=protocol == "https",
        cookie=bare.cookie or router.cookie,
        users=bare.users if labels.get(routes.AUTH) else _read_users(rules),
        allowed=bare.allowed if labels.get(routes.ALLOW) else _read_allowed(rules),
        max_body_bytes=bare.max_body_bytes or rules.max_body_bytes,
        response_headers=bare.response_headers or rules.response_headers,
        compressed_types=compression_source.compressed_types,
        uses_least_connections=balance_source.uses_least_connections,
        rate=bare.rate or (RateLimit(*rules.rate) if rules.rate else None),
        forward_auth=auth,
        request_headers=rules.request_headers,
    )


def _read_users(rules: Rules) -> tuple[tuple[str, str], ...]:
    if rules.users is None:
        return ()
    if "$$" in rules.users:
        raise InvalidArgumentError("a hash of its basicauth has $$: double a $ only in stack files")
    return users_in(rules.users, "its basicauth")


def _read_allowed(rules: Rules) -> tuple[str, ...]:
    return () if rules.allowed is None else routes.networks("sourcerange", rules.allowed)
