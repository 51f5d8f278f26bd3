"""Combines a router's middlewares into rules.  A service may use any middleware of its stack."""

import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import NamedTuple

from swarmd.errors import InvalidArgumentError
from swarmd.lib.golang import nanoseconds
from swarmd.lib.sites import covers, stem
from swarmd.model.routing import route_options
from swarmd.model.routing.route_options import COMPRESSED_TYPES, AuthAddress, Headers
from swarmd.model.traefik.redirects import Redirect, read_redirect
from swarmd.model.traefik.routers import Section, is_true, listed, local_name, unknown_label

#: A router with this many middlewares, counting those in chains, is closed.
MAX_STEPS = 50
#: Redirects are limited, because each is evaluated for every host of its router whenever a manager
#: lists the routes.
_MAX_REDIRECTS = 10
#: Options of `headers` → the header, and its value if the option is a switch.  A later one wins.
_HEADER_OPTIONS = {
    "framedeny": ("x-frame-options", "DENY"),
    "customframeoptionsvalue": ("x-frame-options", ""),
    "contenttypenosniff": ("x-content-type-options", "nosniff"),
    "browserxssfilter": ("x-xss-protection", "1; mode=block"),
    "custombrowserxssvalue": ("x-xss-protection", ""),
    "contentsecuritypolicy": ("content-security-policy", ""),
    "contentsecuritypolicyreportonly": ("content-security-policy-report-only", ""),
    "referrerpolicy": ("referrer-policy", ""),
    "permissionspolicy": ("permissions-policy", ""),
}
#: Matches the `KEY=VALUE` of the options that are honoured, or that change no answer.
_KNOWN_OPTIONS = re.compile(
    r"redirectscheme\.(scheme=https|permanent=.*|port=443)|basicauth\.(users|realm)=.*"
    r"|stripprefix\.(prefixes=.*|forceslash=.*)|ip(allow|white)list\.sourcerange=.*"
    r"|buffering\.(maxrequestbodybytes=[0-9]{1,18}|mem\w+=.*|retryexpression=.*)"
    rf"|headers\.({'|'.join(_HEADER_OPTIONS)}|custom(request|response)headers\.[^=]+)=.*"
    r"|headers\.(stsseconds=[0-9]{1,18}|(stsincludesubdomains|stspreload|forcestsheader)=\w*)"
    r"|forwardauth\.(address|authresponseheaders|trustforwardheader|maxresponsebodysize)=.*"
    r"|redirectregex\.(regex|replacement|permanent)=.*"
    r"|ratelimit\.((average|burst)=[0-9]{1,18}|period=.*)"
    r"|chain\.middlewares=.*|(compress|retry)(\.\w+)?=.*",
    re.DOTALL,
)
#: Middleware name → its options, or None if the services of a stack define it differently.
Defined = Mapping[str, Mapping[str, str] | None]


class Rules(NamedTuple):
    """The combined effect of a router's middlewares."""

    redirects: bool = False
    #: the text of an htpasswd file; None if no password is asked for
    users: str | None = None
    #: the allowed networks, separated by commas; None allows all
    allowed: str | None = None
    #: path prefixes, separated by commas; the first one that matches is removed
    stripped: str | None = None
    max_body_bytes: int = 0
    response_headers: Headers = ()
    compressed_types: tuple[str, ...] = ()
    #: the result of `check_rate`
    rate: tuple[int, int] | None = None
    #: the auth service's address, and the headers of its answer that the task gets
    forward_auth: tuple[AuthAddress, tuple[str, ...]] | None = None
    #: the request headers that are set after the forward auth, or all if there is none
    request_headers: Headers = ()
    #: the request headers that are set before the forward auth
    auth_request_headers: Headers = ()
    regex_redirects: tuple[Redirect, ...] = ()

    def find_redirect(self, scheme: str, host: str) -> Redirect | None:
        """Return the first redirect that leads elsewhere, or None.  Raises InvalidArgumentError."""
        origin = scheme, host
        for redirect in self.regex_redirects:
            if redirect.follow(scheme, host) != origin:
                return redirect
        return None

    def strips(self, path: str) -> bool:
        """Whether a route's path is stripped from its requests.  Raises InvalidArgumentError."""
        for prefix in listed(self.stripped or ""):
            if prefix.removesuffix("/") == stem(path):
                return True
            if covers(path, f"{prefix}*") or covers(f"{prefix}*", path):
                raise InvalidArgumentError(
                    f"only a route's whole path can be stripped: make {prefix:.80} its PathPrefix"
                )
        return False


def merged(sections: Iterable[Section]) -> Defined:
    """Merge the middlewares that several services define."""
    middlewares: dict[str, Mapping[str, str] | None] = {}
    for section in sections:
        for name, options in section.items():
            if middlewares.setdefault(name, options) != options:
                middlewares[name] = None
    return middlewares


def rules_of(names: Sequence[str], defined: Defined) -> Rules:
    """Combine the named middlewares.

    Raises InvalidArgumentError if one of them cannot be honoured.
    """
    rules = Rules()
    for options in _walk_middlewares(names, defined):
        kinds = {key.partition(".")[0] for key in options}
        if "redirectscheme" in kinds:
            rules = rules._replace(redirects=True)
        if "basicauth" in kinds:
            users = "\n".join(listed(options.get("basicauth.users", "")))
            rules = rules._replace(users=_require_single(rules.users, users, "basicauth"))
        for kind in sorted(kinds & {"ipallowlist", "ipwhitelist"}):
            networks = options[f"{kind}.sourcerange"]
            rules = rules._replace(allowed=_require_single(rules.allowed, networks, kind))
        if prefixes := options.get("stripprefix.prefixes"):
            rules = rules._replace(
                stripped=_require_single(rules.stripped, prefixes, "stripprefix")
            )
        if size := int(options.get("buffering.maxrequestbodybytes", 0)):
            rules = rules._replace(max_body_bytes=min(size, rules.max_body_bytes or size))
        if "forwardauth" in kinds:
            auth = _require_single(rules.forward_auth, _read_forward_auth(options), "forwardauth")
            rules = rules._replace(forward_auth=auth)
        if int(options.get("ratelimit.average", 0)):
            rules = rules._replace(
                rate=_require_single(rules.rate, _read_rate(options), "ratelimit")
            )
        if "redirectregex" in kinds:
            rules = _add_redirect(rules, options)
        rules = _add_request_headers(rules, options)
        # An answer passes the middlewares from the last to the first, as this loop does.
        headers = dict((*rules.response_headers, *_read_response_headers(options)))
        rules = rules._replace(
            response_headers=route_options.check_headers("headers", headers.items()),
            compressed_types=rules.compressed_types or _read_compressed_types(options),
        )
    return rules


def _add_redirect(rules: Rules, options: Mapping[str, str]) -> Rules:
    if len(rules.regex_redirects) >= _MAX_REDIRECTS:
        raise InvalidArgumentError(
            f"it has over {_MAX_REDIRECTS} middlewares of the kind redirectregex: split the router"
        )
    return rules._replace(regex_redirects=(read_redirect(options), *rules.regex_redirects))


def _add_request_headers(rules: Rules, options: Mapping[str, str]) -> Rules:
    """Add a middleware's request headers to `rules`.

    The middlewares are read from last to first.  So `rules` has the headers of the later ones,
    which win.  If it has a forward auth already, this middleware runs before that.
    """
    later = rules.auth_request_headers if rules.forward_auth else rules.request_headers
    pairs = _read_custom_headers(options, "request") | dict(later)
    headers = route_options.check_headers("headers", pairs.items())
    if rules.forward_auth:
        return rules._replace(auth_request_headers=headers)
    return rules._replace(request_headers=headers)


def _read_custom_headers(options: Mapping[str, str], direction: str) -> dict[str, str]:
    prefix = f"headers.custom{direction}headers."
    return {key.removeprefix(prefix): options[key] for key in options if key.startswith(prefix)}


def _read_response_headers(options: Mapping[str, str]) -> Iterator[tuple[str, str]]:
    yield from _read_custom_headers(options, "response").items()
    for key, (name, fixed_value) in _HEADER_OPTIONS.items():
        value = options.get(f"headers.{key}", "")
        is_set = is_true(value) if fixed_value else bool(value)
        if is_set:
            yield name, fixed_value or " ".join(value.split())
    if seconds := int(options.get("headers.stsseconds", 0)):
        flags = ("includeSubDomains", "preload")
        chosen = (flag for flag in flags if is_true(options.get(f"headers.sts{flag.lower()}", "")))
        yield "strict-transport-security", "; ".join((f"max-age={seconds}", *chosen))


def _read_compressed_types(options: Mapping[str, str]) -> tuple[str, ...]:
    has_options = any(key.startswith("compress.") for key in options)
    if not (has_options or is_true(options.get("compress", ""))):
        return ()
    included = listed(options.get("compress.includedcontenttypes", "").lower()) or COMPRESSED_TYPES
    excluded = listed(options.get("compress.excludedcontenttypes", "").lower())
    return tuple(name for name in COMPRESSED_TYPES if name in included and name not in excluded)


def _read_forward_auth(options: Mapping[str, str]) -> tuple[AuthAddress, tuple[str, ...]]:
    address_key = "forwardauth.address"
    headers_key = "forwardauth.authresponseheaders"
    url = re.fullmatch(r"http://([^/:]+)(:[0-9]+)?(/.*)?", options.get(address_key, ""))
    if not url or "." in url[1]:
        raise InvalidArgumentError(
            f"its {address_key} must name a service of the swarm: write http://SERVICE:PORT/PATH"
        )
    return (
        route_options.parse_auth_address(address_key, f"{url[1]}{url[2] or ':80'}{url[3] or ''}"),
        route_options.parse_header_names(headers_key, options.get(headers_key, "")),
    )


def _read_rate(options: Mapping[str, str]) -> tuple[int, int]:
    period = options.get("ratelimit.period", "1s")
    try:
        period_us = nanoseconds(f"{period}s" if period.isdecimal() else period) // 1000
    except ValueError:
        raise InvalidArgumentError("its ratelimit.period is no time: write 1s or 1m") from None
    average = int(options["ratelimit.average"])
    burst = int(options.get("ratelimit.burst", 1))
    return route_options.check_rate("ratelimit", average, period_us, max(1, burst))


def _require_single[T](earlier: T | None, value: T, kind: str) -> T:
    """Return `value`.  Raises InvalidArgumentError if another middleware has set one already."""
    if earlier is not None:
        raise InvalidArgumentError(f"it has two middlewares of the kind {kind}: join them")
    return value


def _walk_middlewares(names: Sequence[str], defined: Defined) -> Iterator[Mapping[str, str]]:
    """Yield the options of each middleware, including those in chains, from last to first."""
    pending = list(names)
    for _ in range(MAX_STEPS):
        if not pending:
            return
        name = local_name(pending.pop())
        if name not in defined:
            raise InvalidArgumentError(
                f"no service of its stack has the middleware {name:.80}: define it in their labels"
            )
        if (options := defined[name]) is None:
            raise InvalidArgumentError(
                f"services of its stack define the middleware {name:.80} differently: rename one"
            )
        if problem := unknown_label(f"http.middlewares.{name}.", options, _KNOWN_OPTIONS):
            raise InvalidArgumentError(problem)
        pending += listed(options.get("chain.middlewares", ""))
        yield options
    raise InvalidArgumentError("its chain of middlewares is too long, or a circle: shorten it")
