"""Finds the access restrictions in Traefik's labels that a service with `swarmd.route` would lose.

If a service has `swarmd.route`, its labels for Traefik are ignored.  This module reads them anyway,
so that the user can be warned of a page that Traefik protected and the route does not.

There are two kinds of restriction.  A *guard* is a middleware, which checks the requests of its
router.  A *limit*, such as `ClientIP` or a private entry point, only keeps requests away from its
router.  So a limit protects a page only if no other router serves that page to everybody.
"""

import re
from collections.abc import Iterator, Mapping, Sequence
from typing import NamedTuple

from msgspec.structs import replace

from swarmd.lib.sites import covers, path_key
from swarmd.model.routing import routes
from swarmd.model.spec import ServiceSpec
from swarmd.model.traefik.routers import (
    Router,
    Section,
    has_tls,
    is_disabled,
    listed,
    local_name,
    traefik_labels,
)
from swarmd.model.traefik.rules import Target, targets_of

#: A middleware's type → the label that replaces it; empty if that is unknown.
_REPLACEMENTS = {
    "ipallowlist": routes.ALLOW,
    "ipwhitelist": routes.ALLOW,
    "basicauth": routes.AUTH,
    "digestauth": routes.AUTH,
    "forwardauth": routes.FORWARD_AUTH,
    "plugin": "",
}
#: An option of a frontend of Traefik 1 → the label that replaces it.
_FRONTEND_REPLACEMENTS = {
    **dict.fromkeys(("whitelist.sourcerange", "whitelistsourcerange"), routes.ALLOW),
    **dict.fromkeys(("auth.basic", "auth.basic.users", "auth.basic.usersfile"), routes.AUTH),
    **dict.fromkeys(("auth.digest.users", "auth.digest.usersfile"), routes.AUTH),
    "auth.forward.address": routes.FORWARD_AUTH,
}
_ROUTER_LABEL = re.compile(r"traefik\.http\.routers\.([^.]+)\.(.+)")
_FRONTEND_LABEL = re.compile(r"(traefik\.(?:[^.]+\.)?)frontend\.(.+)")

# Entry points and TLS options are defined in Traefik's own configuration, so only their names hint
# at what they are.
_PUBLIC_ENTRY = re.compile(r"(web|https?|(in)?secured?|tls|ssl|public|external|80|443|[-_]){1,6}")
_SECURE_ENTRY = re.compile(r"https|(?<!in)secure|tls|ssl|443")
_PRIVATE_ENTRY = re.compile(
    r"vpn|internal|intranet|private|tailscale|tailnet|wireguard|(?<![a-z])(lan|local|wg)(?![a-z])"
)
_CLIENT_CERTIFICATES = re.compile(r"mtls|mutual|client[-_]?(auth|cert|ca)")

_CLIENT_IP = re.compile(r"\bClientIP\s*\(", re.IGNORECASE)
_CONDITION = re.compile(r"!|\b(?:Headers?|Query|Method)(?:Regexp)?(?=\s*[(:])", re.IGNORECASE)
#: Matches a path that `Target` does not have in full: a pattern, or a path of Traefik 1.
_UNREAD_PATH = re.compile(r"\bPath(Regexp|\w{0,20}(:|\([^(){*]*[{*]))", re.IGNORECASE)


class RouterGuard(NamedTuple):
    """A guard or a limit of a router."""

    #: such as `middleware office`
    name: str
    #: the label that replaces it; empty if any guard does
    replacement: str
    #: advice on which label to change, for a user who does not want this restriction
    waiver: str
    #: whether it may well have another purpose, and so is only worth a warning
    is_doubtful: bool = False


class _Branch(NamedTuple):
    """One alternative of a router's rule, with the guards and limits that apply to it."""

    target: Target
    port: int
    is_https: bool
    #: whether it matches only some of its target's requests, regardless of who sends them
    is_partial: bool
    guards: Sequence[RouterGuard]
    limits: Sequence[RouterGuard]

    @property
    def address(self) -> tuple[str, str]:
        """The host and the path of its target."""
        return self.target.host, self.target.path

    @property
    def is_limited(self) -> bool:
        """Whether it has a limit that certainly restricts the access."""
        return not all(limit.is_doubtful for limit in self.limits)

    @property
    def is_general(self) -> bool:
        """Whether it takes all requests for its target, as far as the labels tell."""
        return not (self.is_partial or self.is_limited)


def find_router_guards(spec: ServiceSpec) -> Iterator[tuple[routes.Route, RouterGuard]]:
    """Yield each route with each guard or limit that Traefik puts before any of its pages."""
    container = spec.task_template.container_spec
    all_labels = {**(container.labels if container else {}), **spec.labels}
    labels = {label.lower(): value.strip() for label, value in all_labels.items()}
    if is_disabled(labels.get("traefik.enable", "")):
        return
    branches = [*_read_routers(replace(spec, labels=all_labels), labels), *_read_frontends(labels)]
    if not branches:
        return
    for route in routes.routes_of(spec):
        if not route.redirect_to:
            selected = _select_branches(branches, route)
            restrictions = [
                *(guard for branch in selected for guard in branch.guards),
                *_find_limits(selected),
            ]
            yield from ((route, guard) for guard in dict.fromkeys(restrictions))


def _read_routers(spec: ServiceSpec, labels: Mapping[str, str]) -> Iterator[_Branch]:
    traefik = traefik_labels(spec)
    sections = _group_options(labels, _ROUTER_LABEL)
    for router in traefik.routers:
        if options := sections.get(router.name):
            prefix = f"traefik.http.routers.{router.name:.80}."
            guards = list(_find_middlewares(router, traefik.middlewares, prefix))
            yield from _make_branches(prefix, options, router.port, guards)


def _read_frontends(labels: Mapping[str, str]) -> Iterator[_Branch]:
    """Read the labels of Traefik 1.  A segment inherits the labels that name no segment."""
    sections = _group_options(labels, _FRONTEND_LABEL)
    for prefix, own_options in sections.items():
        options = {**sections.get("traefik.", {}), **own_options}
        guards = []
        for key in filter(options.get, _FRONTEND_REPLACEMENTS):
            label_prefix = prefix if key in own_options else "traefik."
            label = f"{label_prefix:.80}frontend.{key}"
            guards.append(RouterGuard(f"label {label}", _FRONTEND_REPLACEMENTS[key], "remove it"))
        text = labels.get(f"{prefix}port") or labels.get("traefik.port", "")
        port = int(text) if re.fullmatch("[0-9]{1,5}", text) else 0
        yield from _make_branches(f"{prefix:.80}frontend.", options, port, guards)


def _group_options(labels: Mapping[str, str], pattern: re.Pattern[str]) -> Section:
    sections: dict[str, dict[str, str]] = {}
    for label, value in labels.items():
        if match := pattern.fullmatch(label):
            sections.setdefault(match[1], {})[match[2]] = value
    return sections


def _make_branches(
    prefix: str, options: Mapping[str, str], port: int, guards: Sequence[RouterGuard]
) -> Iterator[_Branch]:
    rule = options.get("rule", "")
    names = listed(options.get("entrypoints", "").lower())
    is_https = has_tls(options) or any(map(_SECURE_ENTRY.search, names))
    limits = list(_find_connection_limits(prefix, names, options.get("tls.options", "")))
    conditions = list(_find_conditions(prefix, rule))
    is_partial = bool(_CONDITION.search(rule) or _UNREAD_PATH.search(rule))
    # Without a rule, a router has the default one of Traefik's configuration.
    targets = targets_of(rule) if rule else (Target(),)
    for target in targets:
        yield _Branch(
            target=target,
            port=port,
            is_https=is_https,
            is_partial=is_partial and bool(target.problem),
            guards=guards,
            limits=limits + conditions if target.problem else limits,
        )


def _find_middlewares(router: Router, middlewares: Section, prefix: str) -> Iterator[RouterGuard]:
    """Yield a guard for each of the router's middlewares that restricts access, even in a chain."""
    # Each entry has a middleware, and the router's own middleware whose chain has led to it.
    pending = [(name, name) for name in router.middlewares]
    seen = set[str]()
    while pending:
        reference, outermost = pending.pop()
        if (name := local_name(reference)) in seen:
            continue
        seen.add(name)
        options = middlewares.get(name, {})
        pending += ((inner, outermost) for inner in listed(options.get("chain.middlewares", "")))
        types = {option.partition(".")[0] for option in options}
        replacements = [label for kind, label in _REPLACEMENTS.items() if kind in types]
        waiver = f"take {outermost:.80} out of the label {prefix}middlewares"
        if not options:  # it is defined elsewhere, so it may be a guard of any kind
            replacements = [""]
        for replacement in replacements:
            yield RouterGuard(f"middleware {name:.80}", replacement, waiver)


def _find_connection_limits(
    prefix: str, entry_points: Sequence[str], tls_options: str
) -> Iterator[RouterGuard]:
    if entry_points and not any(map(_PUBLIC_ENTRY.fullmatch, entry_points)):
        is_private = all(map(_PRIVATE_ENTRY.search, entry_points))
        name = f"entry point {','.join(entry_points):.80}"
        yield RouterGuard(
            name, "", f"remove the label {prefix}entrypoints", is_doubtful=not is_private
        )
    if tls_options.lower().partition("@")[0] not in ("", "default"):
        is_mutual = _CLIENT_CERTIFICATES.search(tls_options.lower())
        name = f"TLS option {tls_options:.80}"
        yield RouterGuard(
            name, "", f"remove the label {prefix}tls.options", is_doubtful=not is_mutual
        )


def _find_conditions(prefix: str, rule: str) -> Iterator[RouterGuard]:
    """Yield the limits in a rule.  Their names omit the values, because a header may be a token."""
    waiver = f"take it out of the label {prefix}rule"
    if _CLIENT_IP.search(rule):
        yield RouterGuard("matcher ClientIP", routes.ALLOW, waiver)
    if match := _CONDITION.search(rule):
        yield RouterGuard(f"condition `{match[0]}`", "", waiver, is_doubtful=True)


def _select_branches(branches: Sequence[_Branch], route: routes.Route) -> list[_Branch]:
    """Return the branches that lead to the route's pages.

    The pages under another host name count as the same.
    """
    branches = [branch for branch in branches if branch.port in (0, route.port)]
    host_branches = [branch for branch in branches if _has_host(branch.target, route.host)]
    if any(
        covers(branch.target.path, route.path) and not branch.is_partial for branch in host_branches
    ):
        branches = host_branches
    branches = list(_drop_redirects(branches))
    enclosing = [
        branch
        for branch in branches
        if covers(branch.target.path, route.path) and not branch.is_partial
    ]
    # The longest path gets the requests, but those that a limit turns away go to the next one.
    longest = max(map(_path_length, enclosing), default=0)
    longest_general = max(
        (_path_length(branch) for branch in enclosing if branch.is_general), default=0
    )
    selected = []
    for branch in branches:
        is_inside_route = covers(route.path, branch.target.path)
        encloses_route = covers(branch.target.path, route.path)
        min_length = longest if branch.is_limited else longest_general
        if is_inside_route or (encloses_route and _path_length(branch) >= min_length):
            selected.append(branch)
    return selected


def _path_length(branch: _Branch) -> int:
    return len(path_key(branch.target.path))


def _drop_redirects(branches: Sequence[_Branch]) -> Iterator[_Branch]:
    """Leave out the branches for plain HTTP that only redirect to a router for HTTPS."""
    secure = {branch.address for branch in branches if branch.is_https and branch.is_general}
    perhaps_secure = {branch.address for branch in branches if branch.is_https or branch.limits}
    for branch in branches:
        if branch.is_https or branch.address not in perhaps_secure:
            yield branch
        elif branch.address not in secure:
            # A middleware that is defined elsewhere may be the redirect.
            has_no_limits = not branch.limits
            guards = [
                guard._replace(is_doubtful=has_no_limits and not guard.replacement)
                for guard in branch.guards
            ]
            yield branch._replace(guards=guards)


def _find_limits(branches: Sequence[_Branch]) -> Iterator[RouterGuard]:
    """Yield the limits of the pages that no other router serves without one."""
    unlimited = {
        (branch.target.path, branch.is_https)
        for branch in branches
        if not branch.limits and branch.is_general
    }
    for branch in branches:
        # For each unlimited router that serves these pages too: whether it does so over HTTPS.
        unlimited_schemes = {
            is_https for path, is_https in unlimited if covers(path, branch.target.path)
        }
        if any(unlimited_schemes):
            continue
        # A router for plain HTTP may only redirect to this one.
        is_doubtful = bool(unlimited_schemes) and not branch.is_https
        for limit in branch.limits:
            yield limit._replace(is_doubtful=limit.is_doubtful or is_doubtful)


def _has_host(target: Target, host: str) -> bool:
    is_named = routes.host_matches(host, target.host) or routes.host_matches(target.host, host)
    return is_named or not target.host
