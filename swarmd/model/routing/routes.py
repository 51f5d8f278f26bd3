"""A service's HTTP routes and their options, as its labels state them.

Hosts, paths and names are limited to characters that mean nothing in a proxy's configuration.
"""

import contextlib
import ipaddress
import re
from collections.abc import Mapping
from typing import Any, NamedTuple
from urllib.parse import urlsplit

lazy from msgspec.structs import replace

from swarmd.defaults import MAX_HEADER_BYTES
from swarmd.errors import InvalidArgumentError
from swarmd.lib.golang import nanoseconds, size_bytes
from swarmd.lib.memo import Memo
from swarmd.lib.sites import is_host, is_path
from swarmd.model.routing import route_options
from swarmd.model.setting_types import (
    DURATION,
    YES_NO,
    YES_NO_OR_BOOLEAN,
    Setting,
    ValueType,
    one_of,
)
from swarmd.model.traefik.routers import leading_routers, traefik_labels
lazy from swarmd.model.cluster import Cluster
lazy from swarmd.model.spec import ServiceSpec

HTTP_PORT = 80
HTTPS_PORT = 443
_MAX_ENTRIES = 100
_LAST_PORT = 65535


class Route(NamedTuple):
    """A rule that sends the requests for a host and a path to a port of the tasks."""

    #: in lower case; `*.example.com` matches `a.example.com`, but not `a.b.example.com`
    host: str
    #: a pattern of `lib.sites`; empty for every path
    path: str
    #: the port of the tasks; 0 if the route comes from Traefik's labels, and they name no port
    port: int
    #: whether the route comes from a rule of Traefik that swarmd cannot fully interpret, so that
    #: the rule matches an unknown part of the requests for this host and path
    is_vague: bool = False
    #: the host to which its requests are redirected
    redirect_to: str = ""

    @property
    def address(self) -> str:
        """The host and the path, such as `shop.example.com/api`."""
        return self.host + self.path


def host_matches(pattern: str, host: str) -> bool:
    """Whether a certificate for `pattern` is valid for a route's host."""
    _, _, parent_domain = host.partition(".")
    return pattern in (host, f"*.{parent_domain}")


def _split_entries(label: str, text: str) -> list[str]:
    entries = text.replace(",", " ").split()
    if not 0 < len(entries) <= _MAX_ENTRIES:
        raise InvalidArgumentError(f"label {label}: write 1 to {_MAX_ENTRIES} entries")
    return entries


def _parse_route(entry: str) -> Route:
    """Parse `HOST[/PATH]:PORT`.  Raises ValueError, which says what to write."""
    if "://" in entry:
        raise ValueError("leave out the scheme; a route answers HTTP and HTTPS")
    address, _, port = entry.rpartition(":")
    if not (address and re.fullmatch("[1-9][0-9]{0,4}", port) and int(port) <= _LAST_PORT):
        raise ValueError("end it with the port of the tasks, as in shop.example.com/api:8000")
    host, slash, rest = address.partition("/")
    if not host.isascii():
        raise ValueError("write the host in its ASCII form, which begins with xn--")
    host = host.lower().removesuffix(".")
    path = (slash + rest).removesuffix("/")
    if not is_host(host):
        raise ValueError("begin it with a domain name, such as shop.example.com or *.example.com")
    if not is_path(path):
        raise ValueError("a path is a prefix such as /api/v1, of letters, digits and ._~@+=-")
    return Route(host, path, int(port))


def _parse_routes(label: str, text: str) -> tuple[Route, ...]:
    routes_by_address: dict[str, Route] = {}
    for entry in _split_entries(label, text):
        try:
            route = _parse_route(entry)
        except ValueError as error:
            raise InvalidArgumentError(f"label {label}: route {entry!r:.300}: {error}") from None
        if routes_by_address.setdefault(route.address, route) != route:
            raise InvalidArgumentError(f"label {label}: {route.address} has two ports: remove one")
    return tuple(routes_by_address.values())


def networks(label: str, text: str) -> tuple[str, ...]:
    """Parse the networks in a label's value.  Raises InvalidArgumentError."""
    parsed = []
    for entry in _split_entries(label, text):
        try:
            # Make an IPv6 address with a zone invalid, because the zone could be any text.
            parsed.append(str(ipaddress.ip_network(entry.replace("%", "?"), strict=False)))
        except ValueError:
            raise InvalidArgumentError(
                f"label {label}: {entry!r:.80} is no network: write 192.0.2.0/24 or 192.0.2.7"
            ) from None
    return tuple(parsed)


def _parse_ports(label: str, text: str) -> frozenset[int]:
    entries = _split_entries(label, text)
    if not all(
        re.fullmatch("[1-9][0-9]{0,4}", port) and int(port) <= _LAST_PORT for port in entries
    ):
        raise InvalidArgumentError(f"label {label}: write published ports, such as 8080,8443")
    return frozenset(map(int, entries))


def _parse_name(label: str, text: str) -> str:
    if not re.fullmatch(r"[A-Za-z0-9_][A-Za-z0-9_.-]{0,63}", text):
        raise InvalidArgumentError(f"label {label}: write a name of letters, digits and _.-")
    return text


def _parse_names(label: str, text: str) -> tuple[str, ...]:
    return tuple(_parse_name(label, entry) for entry in _split_entries(label, text))


def _parse_size(label: str, text: str) -> int:
    try:
        size = size_bytes(text)
    except ValueError:
        size = 0
    if not 0 < size < 1 << 60:
        raise InvalidArgumentError(f"label {label}={text}: write a size such as 10M")
    return size


def _parse_timeout_s(label: str, text: str) -> int:
    timeout_ns: int = DURATION.parse(label, text)
    if not nanoseconds("1s") <= timeout_ns <= nanoseconds("24h"):
        raise InvalidArgumentError(f"label {label}={text}: write a time from 1s to 24h")
    return timeout_ns // 10**9


def _parse_email(label: str, text: str) -> str:
    match = re.fullmatch(r"[A-Za-z0-9._+=~-]{1,64}@([^*]+\.[^*]+)", text)
    if not (match and is_host(match[1].lower())):
        raise InvalidArgumentError(f"label {label}: write one address, such as ops@example.com")
    return text


def _parse_dns_providers(label: str, text: str) -> dict[str, str]:
    """Parse `ZONE=PROVIDER` pairs.

    Errors omit the text, because it may have a token in place of a provider.
    """
    providers: dict[str, str] = {}
    for entry in _split_entries(label, text.lower()):
        match = re.fullmatch(r"([^*=]+\.[^.=]+)\.?=([a-z][a-z0-9]{1,19})", entry)
        zone, provider = match.groups() if match else ("", "")
        # A challenge's name may be a zone of its own.  Lexicon's `auto` only guesses a provider.
        domain = zone.removeprefix("_acme-challenge.")
        if not (match and is_host(domain)) or provider == "auto":
            raise InvalidArgumentError(
                f"label {label}: write ZONE=PROVIDER, such as example.com=cloudflare"
            )
        if providers.setdefault(zone, provider) != provider:
            raise InvalidArgumentError(f"label {label}: {zone} has two providers: remove one")
    return providers


def _parse_resolvers(label: str, text: str) -> tuple[str, ...]:
    entries = _split_entries(label, text)
    try:
        return tuple(str(ipaddress.ip_address(entry)) for entry in entries)
    except ValueError:
        raise InvalidArgumentError(f"label {label}: write IP addresses, without ports") from None


def _parse_directory(label: str, text: str) -> str:
    host_and_port = r"(?:[A-Za-z0-9][A-Za-z0-9.-]{0,252}|\[[0-9a-fA-F:]+\])(?::[0-9]{1,5})?"
    with contextlib.suppress(ValueError):
        if (
            re.fullmatch(rf"https://{host_and_port}(?:/[!-~]{{0,500}})?", text)
            and urlsplit(text).port != 0
        ):
            return text
    raise InvalidArgumentError(f"label {label}: write a URL such as https://ca.internal/directory")


def _parse_header(label: str, text: str) -> str:
    if not re.fullmatch("[A-Za-z][A-Za-z0-9-]{0,63}", text) or "forwarded" in text.lower():
        raise InvalidArgumentError(f"label {label}: write the name of a header, such as X-Canary")
    return text


def _parse_preview(label: str, text: str) -> str:
    host = text.lower().removesuffix(".")
    if not (text.isascii() and is_host(host)):
        raise InvalidArgumentError(f"label {label}: write a host such as preview.example.com")
    return host


def _parse_hosts(label: str, text: str) -> tuple[str, ...]:
    hosts = dict.fromkeys(entry.lower().removesuffix(".") for entry in _split_entries(label, text))
    if not (text.isascii() and all(map(is_host, hosts))):
        raise InvalidArgumentError(f"label {label}: write only hosts, such as www.example.com")
    return tuple(hosts)


def _parse_header_size(label: str, text: str) -> int:
    with contextlib.suppress(ValueError):
        if size_bytes("32k") <= (size := size_bytes(text)) <= size_bytes("256k"):
            return size
    raise InvalidArgumentError(f"label {label}: write a size from 32k to 256k")


#: The rows that routes add to the table of settings, by label.
SETTINGS: dict[str, Setting] = {}
_NETWORKS = ValueType(networks, "list", ",")


def _define(name: str, kind: ValueType, help_text: str, **options: Any) -> str:
    """Add a setting to the table, and return its label."""
    label = f"swarmd.{name}"
    SETTINGS[label] = Setting(label, kind, help_text, **options)
    return label


ROUTE = _define(
    "route",
    ValueType(_parse_routes, "list", ","),
    'Send requests for HOST[/PATH] to a port of the tasks ("shop.example.com/api:8000")',
)
STRIP_PATH = _define("route-strip-path", YES_NO_OR_BOOLEAN, "Remove the route's path from requests")
HTTP = _define(
    "route-http",
    one_of("redirect", "serve"),
    'What to do with requests without TLS ("redirect" to HTTPS, "serve")',
    default="redirect",
)
PROTOCOL = _define(
    "route-protocol",
    one_of("http", "https", "h2c"),
    'What the tasks speak ("http", "https", or "h2c" for gRPC)',
    default="http",
)
CERTIFICATE = _define(
    "route-certificate",
    ValueType(_parse_names, "list", ","),
    "Secrets that together hold the routes' certificate and its key, as PEM",
)
COOKIE = _define(
    "route-cookie", ValueType(_parse_name), "Keep a client on one task by a cookie of this name"
)
AUTH = _define(
    "route-auth",
    ValueType(_parse_name),
    'Ask for a password from this secret, an htpasswd file ("none": stop asking)',
)
ALLOW = _define("route-allow", _NETWORKS, 'Answer only clients in these networks ("192.0.2.0/24")')
BYPASS_PORTS = _define(
    "route-bypass-ports",
    ValueType(_parse_ports, "list", ","),
    'Accept that this published port reaches the tasks without the guards of the routes ("8080")',
)
TIMEOUT = _define(
    "route-timeout", ValueType(_parse_timeout_s), "Time that a task may stay silent", default="60s"
)
MAX_BODY = _define("route-max-body", ValueType(_parse_size), 'Largest body of a request ("10M")')
RESPONSE_HEADER = _define(
    "route-response-header",
    ValueType(route_options.parse_headers, "list", "\n"),
    'Set a header in all answers ("X-Frame-Options: DENY"), or remove it ("Server:")',
)
COMPRESS = _define("route-compress", YES_NO_OR_BOOLEAN, "Compress answers of text with gzip")
BALANCE = _define(
    "route-balance",
    one_of("round-robin", "least-connections"),
    'Which task gets a request ("round-robin", "least-connections")',
    default="round-robin",
)
REDIRECT_FROM = _define(
    "route-redirect-from",
    ValueType(_parse_hosts, "list", ","),
    'Redirect this host to that of the first route ("www.example.com")',
)
RATE = _define(
    "route-rate",
    ValueType(route_options.parse_rate),
    'Requests that one client may send to each node ("20/s", "100/m,burst=10")',
)
FORWARD_AUTH = _define(
    "route-forward-auth",
    ValueType(route_options.parse_auth_address),
    'Ask this service whether a request may pass ("auth:9091/verify", "none")',
)
FORWARD_AUTH_HEADERS = _define(
    "route-forward-auth-headers",
    ValueType(route_options.parse_header_names, "list", ","),
    "Headers of the auth service's answer that the task gets, instead of the usual ones",
)
FORWARD_AUTH_FOR = _define(
    "route-forward-auth-for",
    ValueType(_split_entries, "list", ","),
    'Other stacks that may name this service in --route-forward-auth ("*": all)',
)
CANARY_HEADER = _define(
    "canary-header",
    ValueType(_parse_header),
    'A request with this header set to "always" or "never" gets a canary, or none ("X-Canary")',
)
CANARY_PREVIEW = _define(
    "canary-preview",
    ValueType(_parse_preview),
    "A further host for the routes, which leads to the canaries only",
)
CANARY_VERDICT = _define(
    "canary-verdict",
    DURATION,
    'Promote or abort a canary by its errors and answer times, within this time ("5m")',
)
TRUSTED_PROXIES = _define(
    "trusted-proxies",
    _NETWORKS,
    "Networks of the proxies whose X-Forwarded headers routes believe. A load balancer can check "
    "each node at /.swarmd/health",
    of="swarm",
)
PROXY_PROTOCOL = _define(
    "proxy-protocol", YES_NO, "Expect the PROXY protocol from the trusted proxies", of="swarm"
)
MAX_HEADER_SIZE = _define(
    "max-header-size",
    ValueType(_parse_header_size),
    "Size that the headers of a request or an answer may have on routes",
    default=f"{MAX_HEADER_BYTES // 1024}k",
    of="swarm",
)
TRAEFIK_LABELS = _define(
    "traefik-labels",
    YES_NO,
    "Make routes of the labels that services have for Traefik; this replaces their tasks",
    of="swarm",
)
ACME_EMAIL = _define(
    "acme-email",
    ValueType(_parse_email),
    'Order the certificates of routes with this contact; it accepts the CA\'s terms ("": off)',
    of="swarm",
)
ACME_DIRECTORY = _define(
    "acme-directory",
    ValueType(_parse_directory),
    "The CA's ACME directory",
    default="https://acme-v02.api.letsencrypt.org/directory",
    of="swarm",
)
ACME_CA = _define(
    "acme-ca",
    ValueType(_parse_name),
    "The secret with the root of a private directory's TLS",
    of="swarm",
)
ACME_BINDING = _define(
    "acme-binding",
    ValueType(_parse_name),
    "The secret with KEY_ID:HMAC_KEY, if the CA wants an external account",
    of="swarm",
)
ACME_DNS = _define(
    "acme-dns",
    ValueType(_parse_dns_providers, "list", ","),
    'Prove the names of a zone by DNS records, and order wildcards ("example.com=cloudflare")',
    of="swarm",
)
ACME_DNS_SECRET = _define(
    "acme-dns-secret",
    ValueType(_parse_name),
    "The secret with the DNS providers' credentials, as LEXICON_PROVIDER_OPTION=VALUE",
    of="swarm",
)
ACME_DNS_RESOLVER = _define(
    "acme-dns-resolver",
    ValueType(_parse_resolvers, "list", ","),
    "The address of a resolver that finds the zones' servers, instead of the leader's own",
    of="swarm",
)
ACME_SKIP_CHECK = _define(
    "acme-skip-check",
    YES_NO,
    "Order without checking that a name leads to this swarm",
    of="swarm",
)
PROXY = _define(
    "proxy",
    YES_NO,
    "Whether the node answers routes; once a node has yes, only such nodes do",
    of="node",
    has_flag=False,
)


def option(labels: Mapping[str, str], label: str) -> Any:
    """Return an option's value, or its default, or None.  Raises InvalidArgumentError.

    Unlike `settings.value`, this does not ignore an invalid value, because that could open a
    private page to everybody.
    """
    setting = SETTINGS[label]
    text = labels.get(label) or setting.default
    return setting.parse(text) if text else None


def reads_traefik(cluster: Cluster | None) -> bool:
    """Whether the swarm makes routes of Traefik's labels."""
    return cluster is not None and cluster.spec.labels.get(TRAEFIK_LABELS) == "yes"


def has_traefik_routers(spec: ServiceSpec) -> bool:
    """Whether Traefik's labels give the service its routes, in a swarm that reads them."""
    ignores_traefik = spec.labels.get(ROUTE) or spec.mode.kind.is_job
    return not ignores_traefik and bool(traefik_labels(spec).routers)


def with_traefik(spec: ServiceSpec, cluster: Cluster | None) -> ServiceSpec:
    """Return the spec with `reads_traefik` set for this swarm.  An unchanged spec is not copied."""
    should_read = reads_traefik(cluster) and has_traefik_routers(spec)
    if spec.reads_traefik == should_read:
        return spec
    return replace(spec, reads_traefik=should_read)


def claimed_routes(spec: ServiceSpec) -> tuple[Route, ...]:
    """Return the routes that a service has, or will get once the swarm reads Traefik's labels."""
    if not has_traefik_routers(spec):
        return routes_of(spec)
    routes = []
    for (host, path), (router, *_) in leading_routers(spec).items():
        is_vague = any(
            target.problem
            for target in router.targets
            if (target.host, target.path) == (host, path)
        )
        routes.append(Route(host, path, router.port, is_vague))
    return tuple(routes)


@Memo
def routes_of(spec: ServiceSpec) -> tuple[Route, ...]:
    """Return a service's routes, including previews and redirects.

    There are none if the label is absent or invalid.
    """
    if spec.reads_traefik and has_traefik_routers(spec):
        return claimed_routes(spec)
    try:
        declared: tuple[Route, ...] = option(spec.labels, ROUTE) or ()
    except InvalidArgumentError:
        return ()
    if not declared:
        return ()
    return (
        declared
        + _preview_routes(declared, preview_of(spec.labels))
        + _redirect_routes(declared, spec.labels)
    )


def _redirect_routes(declared: tuple[Route, ...], labels: Mapping[str, str]) -> tuple[Route, ...]:
    """Return the redirects, which lead to the first host that is not a wildcard."""
    target = next((route for route in declared if not route.host.startswith("*")), None)
    if target is None:
        return ()
    try:
        hosts = option(labels, REDIRECT_FROM) or ()
    except InvalidArgumentError:
        return ()  # a stored label may be invalid; see `model.validation`
    return tuple(Route(host, "", target.port, redirect_to=target.host) for host in hosts)


def preview_of(labels: Mapping[str, str]) -> str:
    """Return the host that leads to the canaries, or "" if there is none."""
    try:
        return option(labels, CANARY_PREVIEW) or ""
    except InvalidArgumentError:
        return ""


def _preview_routes(declared: tuple[Route, ...], host: str) -> tuple[Route, ...]:
    """Return a route on the preview host for each path, with the port of its first route."""
    paths: dict[str, Route] = {}
    if host:
        for route in declared:
            paths.setdefault(route.path, route._replace(host=host))
    return tuple(paths.values())


@Memo
def is_in_mesh(spec: ServiceSpec) -> bool:
    """Whether the tasks are in the ingress network.  Memoised, because it is asked per task."""
    return bool(routes_of(spec)) or any(port.is_ingress for port in spec.ports)
