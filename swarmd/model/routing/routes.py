"""A service's HTTP routes and their options, as its labels state them.

Hosts, paths and names are limited to characters that mean nothing in a proxy's configuration.
"""

import contextlib
import ipaddress
import re
from collections.abc import Mapping
from functools import partial
from typing import TYPE_CHECKING, Any, NamedTuple
from urllib.parse import urlsplit

from swarmd.defaults import MAX_HEADER_BYTES
from swarmd.errors import InvalidArgumentError
from swarmd.lib.golang import nanoseconds, size_bytes
from swarmd.lib.memo import Memo
from swarmd.lib.sites import is_host, is_path
from swarmd.model.features import CANARY_LEVEL, ROUTE_OPTIONS_LEVEL, ROUTES_LEVEL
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

if TYPE_CHECKING:
    from swarmd.model.cluster import Cluster
    from swarmd.model.spec import ServiceSpec

HTTP_PORT = 80
HTTPS_PORT = 443
_MOST_ENTRIES = 100
_LAST_PORT = 65535


class Route(NamedTuple):
    """Requests for a host and a path go to a port of the tasks."""

    #: in lower case; `*.` stands for one more part of a name
    host: str
    #: a pattern of `lib.sites`; empty = every path
    path: str
    #: 0 if Traefik's labels name none
    port: int
    #: it stands for a rule of Traefik that matches an unknown part of these requests
    is_vague: bool = False
    #: the host to which its requests are redirected
    redirect_to: str = ""

    @property
    def address(self) -> str:
        """`shop.example.com/api`."""
        return self.host + self.path


def host_matches(pattern: str, host: str) -> bool:
    """Whether a certificate for `pattern` is valid for a route's host."""
    return pattern in (host, f"*.{host.partition('.')[2]}")


def _entries(label: str, text: str) -> list[str]:
    entries = text.replace(",", " ").split()
    if not 0 < len(entries) <= _MOST_ENTRIES:
        raise InvalidArgumentError(f"label {label}: write 1 to {_MOST_ENTRIES} entries")
    return entries


def _route(entry: str) -> Route:
    """Raises ValueError, with what to write."""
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


def _routes(label: str, text: str) -> tuple[Route, ...]:
    found: dict[str, Route] = {}
    for entry in _entries(label, text):
        try:
            route = _route(entry)
        except ValueError as error:
            raise InvalidArgumentError(f"label {label}: route {entry!r:.300}: {error}") from None
        if found.setdefault(route.address, route) != route:
            raise InvalidArgumentError(f"label {label}: {route.address} has two ports: remove one")
    return tuple(found.values())


def networks(label: str, text: str) -> tuple[str, ...]:
    """The networks in a label's value.  Raises InvalidArgumentError."""
    found = []
    for entry in _entries(label, text):
        try:
            # The zone of an IPv6 address is free text.
            found.append(str(ipaddress.ip_network(entry.replace("%", "?"), strict=False)))
        except ValueError:
            raise InvalidArgumentError(
                f"label {label}: {entry!r:.80} is no network: write 192.0.2.0/24 or 192.0.2.7"
            ) from None
    return tuple(found)


def _ports(label: str, text: str) -> frozenset[int]:
    entries = _entries(label, text)
    if not all(
        re.fullmatch("[1-9][0-9]{0,4}", port) and int(port) <= _LAST_PORT for port in entries
    ):
        raise InvalidArgumentError(f"label {label}: write published ports, such as 8080,8443")
    return frozenset(map(int, entries))


def _name(label: str, text: str) -> str:
    if not re.fullmatch(r"[A-Za-z0-9_][A-Za-z0-9_.-]{0,63}", text):
        raise InvalidArgumentError(f"label {label}: write a name of letters, digits and _.-")
    return text


def _names(label: str, text: str) -> tuple[str, ...]:
    return tuple(_name(label, entry) for entry in _entries(label, text))


def _size(label: str, text: str) -> int:
    try:
        size = size_bytes(text)
    except ValueError:
        size = 0
    if not 0 < size < 1 << 60:
        raise InvalidArgumentError(f"label {label}={text}: write a size such as 10M")
    return size


def _timeout(label: str, text: str) -> int:
    found: int = DURATION.parse(label, text)
    if not nanoseconds("1s") <= found <= nanoseconds("24h"):
        raise InvalidArgumentError(f"label {label}={text}: write a time from 1s to 24h")
    return found // 10**9


def _email(label: str, text: str) -> str:
    found = re.fullmatch(r"[A-Za-z0-9._+=~-]{1,64}@([^*]+\.[^*]+)", text)
    if not (found and is_host(found[1].lower())):
        raise InvalidArgumentError(f"label {label}: write one address, such as ops@example.com")
    return text


def _dns_providers(label: str, text: str) -> dict[str, str]:
    """The text is not quoted, because it may have a token in place of a provider."""
    providers: dict[str, str] = {}
    for entry in _entries(label, text.lower()):
        found = re.fullmatch(r"([^*=]+\.[^.=]+)\.?=([a-z][a-z0-9]{1,19})", entry)
        # A challenge's name may be a zone of its own.  Lexicon's `auto` only guesses a provider.
        domain = found[1].removeprefix("_acme-challenge.") if found else ""
        if not (found and is_host(domain)) or found[2] == "auto":
            raise InvalidArgumentError(
                f"label {label}: write ZONE=PROVIDER, such as example.com=cloudflare"
            )
        if providers.setdefault(found[1], found[2]) != found[2]:
            raise InvalidArgumentError(f"label {label}: {found[1]} has two providers: remove one")
    return providers


def _resolvers(label: str, text: str) -> tuple[str, ...]:
    entries = _entries(label, text)
    try:
        return tuple(str(ipaddress.ip_address(entry)) for entry in entries)
    except ValueError:
        raise InvalidArgumentError(f"label {label}: write IP addresses, without ports") from None


def _directory(label: str, text: str) -> str:
    place = r"(?:[A-Za-z0-9][A-Za-z0-9.-]{0,252}|\[[0-9a-fA-F:]+\])(?::[0-9]{1,5})?"
    with contextlib.suppress(ValueError):
        if re.fullmatch(rf"https://{place}(?:/[!-~]{{0,500}})?", text) and urlsplit(text).port != 0:
            return text
    raise InvalidArgumentError(f"label {label}: write a URL such as https://ca.internal/directory")


def _header(label: str, text: str) -> str:
    if not re.fullmatch("[A-Za-z][A-Za-z0-9-]{0,63}", text) or "forwarded" in text.lower():
        raise InvalidArgumentError(f"label {label}: write the name of a header, such as X-Canary")
    return text


def _preview(label: str, text: str) -> str:
    host = text.lower().removesuffix(".")
    if not (text.isascii() and is_host(host)):
        raise InvalidArgumentError(f"label {label}: write a host such as preview.example.com")
    return host


def _hosts(label: str, text: str) -> tuple[str, ...]:
    hosts = dict.fromkeys(entry.lower().removesuffix(".") for entry in _entries(label, text))
    if not (text.isascii() and all(map(is_host, hosts))):
        raise InvalidArgumentError(f"label {label}: write only hosts, such as www.example.com")
    return tuple(hosts)


def _header_size(label: str, text: str) -> int:
    with contextlib.suppress(ValueError):
        if size_bytes("32k") <= (size := size_bytes(text)) <= size_bytes("256k"):
            return size
    raise InvalidArgumentError(f"label {label}: write a size from 32k to 256k")


#: The rows that routes add to the table of settings, by label.
SETTINGS: dict[str, Setting] = {}
_NETWORKS = ValueType(networks, "list", ",")


def _row(name: str, kind: ValueType, text: str, **more: Any) -> str:
    label = f"swarmd.{name}"
    SETTINGS[label] = Setting(label, kind, text, **more)
    return label


ROUTE = _row(
    "route",
    ValueType(_routes, "list", ","),
    'Send requests for HOST[/PATH] to a port of the tasks ("shop.example.com/api:8000")',
    level=ROUTES_LEVEL,
)
STRIP_PATH = _row("route-strip-path", YES_NO_OR_BOOLEAN, "Remove the route's path from requests")
HTTP = _row(
    "route-http",
    one_of("redirect", "serve"),
    'What to do with requests without TLS ("redirect" to HTTPS, "serve")',
    default="redirect",
)
PROTOCOL = _row(
    "route-protocol",
    one_of("http", "https", "h2c"),
    'What the tasks speak ("http", "https", or "h2c" for gRPC)',
    default="http",
)
CERTIFICATE = _row(
    "route-certificate",
    ValueType(_names, "list", ","),
    "Secrets that together hold the routes' certificate and its key, as PEM",
)
COOKIE = _row(
    "route-cookie", ValueType(_name), "Keep a client on one task by a cookie of this name"
)
AUTH = _row("route-auth", ValueType(_name), "Ask for a password from this secret, an htpasswd file")
ALLOW = _row("route-allow", _NETWORKS, 'Answer only clients in these networks ("192.0.2.0/24")')
BYPASS_PORTS = _row(
    "route-bypass-ports",
    ValueType(_ports, "list", ","),
    'Accept that this published port reaches the tasks without the guards of the routes ("8080")',
)
TIMEOUT = _row(
    "route-timeout", ValueType(_timeout), "Time that a task may stay silent", default="60s"
)
MAX_BODY = _row("route-max-body", ValueType(_size), 'Largest body of a request ("10M")')
_new_option = partial(_row, level=ROUTE_OPTIONS_LEVEL)
RESPONSE_HEADER = _new_option(
    "route-response-header",
    ValueType(route_options.parse_headers, "list", "\n"),
    'Set a header in all answers ("X-Frame-Options: DENY"), or remove it ("Server:")',
)
COMPRESS = _new_option("route-compress", YES_NO_OR_BOOLEAN, "Compress answers of text with gzip")
BALANCE = _new_option(
    "route-balance",
    one_of("round-robin", "least-connections"),
    'Which task gets a request ("round-robin", "least-connections")',
    default="round-robin",
)
REDIRECT_FROM = _new_option(
    "route-redirect-from",
    ValueType(_hosts, "list", ","),
    'Redirect this host to that of the first route ("www.example.com")',
)
RATE = _new_option(
    "route-rate",
    ValueType(route_options.parse_rate),
    'Requests that one client may send to each node ("20/s", "100/m,burst=10")',
)
FORWARD_AUTH = _new_option(
    "route-forward-auth",
    ValueType(route_options.parse_auth_address),
    'Ask this service whether a request may pass ("auth:9091/verify")',
)
FORWARD_AUTH_HEADERS = _new_option(
    "route-forward-auth-headers",
    ValueType(route_options.parse_header_names, "list", ","),
    "Headers of the auth service's answer that the task gets, instead of the usual ones",
)
FORWARD_AUTH_FOR = _new_option(
    "route-forward-auth-for",
    ValueType(_entries, "list", ","),
    'Other stacks that may name this service in --route-forward-auth ("*": all)',
)
CANARY_HEADER = _row(
    "canary-header",
    ValueType(_header),
    'A request with this header set to "always" or "never" gets a canary, or none ("X-Canary")',
    level=CANARY_LEVEL,
)
CANARY_PREVIEW = _row(
    "canary-preview",
    ValueType(_preview),
    "A further host for the routes, which leads to the canaries only",
    level=CANARY_LEVEL,
)
CANARY_VERDICT = _row(
    "canary-verdict",
    DURATION,
    'Promote or abort a canary by its errors and answer times, within this time ("5m")',
    level=CANARY_LEVEL,
)
TRUSTED_PROXIES = _row(
    "trusted-proxies",
    _NETWORKS,
    "Networks of the proxies whose X-Forwarded headers routes believe. A load balancer can check "
    "each node at /.swarmd/health",
    of="swarm",
)
PROXY_PROTOCOL = _new_option(
    "proxy-protocol", YES_NO, "Expect the PROXY protocol from the trusted proxies", of="swarm"
)
MAX_HEADER_SIZE = _new_option(
    "max-header-size",
    ValueType(_header_size),
    "Size that the headers of a request or an answer may have on routes",
    default=f"{MAX_HEADER_BYTES // 1024}k",
    of="swarm",
)
TRAEFIK_LABELS = _row(
    "traefik-labels",
    YES_NO,
    "Make routes of the labels that services have for Traefik; this replaces their tasks",
    of="swarm",
)
ACME_EMAIL = _row(
    "acme-email",
    ValueType(_email),
    'Order the certificates of routes with this contact; it accepts the CA\'s terms ("": off)',
    of="swarm",
)
ACME_DIRECTORY = _row(
    "acme-directory",
    ValueType(_directory),
    "The CA's ACME directory",
    default="https://acme-v02.api.letsencrypt.org/directory",
    of="swarm",
)
ACME_CA = _row(
    "acme-ca", ValueType(_name), "The secret with the root of a private directory's TLS", of="swarm"
)
ACME_BINDING = _row(
    "acme-binding",
    ValueType(_name),
    "The secret with KEY_ID:HMAC_KEY, if the CA wants an external account",
    of="swarm",
)
ACME_DNS = _row(
    "acme-dns",
    ValueType(_dns_providers, "list", ","),
    'Prove the names of a zone by DNS records, and order wildcards ("example.com=cloudflare")',
    of="swarm",
)
ACME_DNS_SECRET = _row(
    "acme-dns-secret",
    ValueType(_name),
    "The secret with the DNS providers' credentials, as LEXICON_PROVIDER_OPTION=VALUE",
    of="swarm",
)
ACME_DNS_RESOLVER = _row(
    "acme-dns-resolver",
    ValueType(_resolvers, "list", ","),
    "The address of a resolver that finds the zones' servers, instead of the leader's own",
    of="swarm",
)
ACME_SKIP_CHECK = _row(
    "acme-skip-check",
    YES_NO,
    "Order without checking that a name leads to this swarm",
    of="swarm",
)
PROXY = _row(
    "proxy",
    YES_NO,
    "Whether the node answers routes; once a node has yes, only such nodes do",
    of="node",
    has_flag=False,
)


def option(labels: Mapping[str, str], label: str) -> Any:
    """An option's value, or its default; None without either.  Raises InvalidArgumentError.

    Unlike `settings.value`, it ignores no invalid value: that could open a private page.
    """
    setting = SETTINGS[label]
    text = labels.get(label) or setting.default
    return setting.parse(text) if text else None


def reads_traefik(cluster: "Cluster | None") -> bool:
    """Whether the swarm makes routes of Traefik's labels."""
    return cluster is not None and cluster.spec.labels.get(TRAEFIK_LABELS) == "yes"


def has_traefik_routers(spec: "ServiceSpec") -> bool:
    """Whether Traefik's labels give the service its routes, in a swarm that reads them."""
    is_other = spec.labels.get(ROUTE) or spec.mode.kind.is_job
    return not is_other and bool(traefik_labels(spec).routers)


def with_traefik(spec: "ServiceSpec", cluster: "Cluster | None") -> "ServiceSpec":
    """The spec as this swarm stores it; the same object if it is so already."""
    wanted = reads_traefik(cluster) and has_traefik_routers(spec)
    if spec.reads_traefik == wanted:
        return spec
    from msgspec.structs import replace  # noqa: PLC0415 - clients load this module, and start fast

    return replace(spec, reads_traefik=wanted)


def claimed_routes(spec: "ServiceSpec") -> tuple[Route, ...]:
    """The routes that a service has, or gets once the swarm reads Traefik's labels."""
    if not has_traefik_routers(spec):
        return routes_of(spec)
    return tuple(
        Route(*address, first.port, any(t.problem for t in first.targets if t[:2] == address))
        for address, (first, *_) in leading_routers(spec).items()
    )


@Memo
def routes_of(spec: "ServiceSpec") -> tuple[Route, ...]:
    """A service's routes, with previews and redirects; none if the label is absent or invalid."""
    if spec.reads_traefik and has_traefik_routers(spec):
        return claimed_routes(spec)
    try:
        own: tuple[Route, ...] = option(spec.labels, ROUTE) or ()
    except InvalidArgumentError:
        return ()
    if not own:
        return ()
    return own + _preview_routes(own, preview_of(spec.labels)) + _redirects(own, spec.labels)


def _redirects(own: tuple[Route, ...], labels: Mapping[str, str]) -> tuple[Route, ...]:
    """They lead to the first host that is no wildcard, and have its port."""
    with contextlib.suppress(InvalidArgumentError):  # the label predates its meaning
        if target := next((route for route in own if route.host[0] != "*"), None):
            hosts = option(labels, REDIRECT_FROM) or ()
            return tuple(Route(host, "", target.port, redirect_to=target.host) for host in hosts)
    return ()


def preview_of(labels: Mapping[str, str]) -> str:
    """The host that leads to the canaries; empty without one."""
    try:
        return option(labels, CANARY_PREVIEW) or ""
    except InvalidArgumentError:
        return ""


def _preview_routes(own: tuple[Route, ...], host: str) -> tuple[Route, ...]:
    """Each path leads to the port of the first route that has it."""
    paths: dict[str, Route] = {}
    if host:
        for route in own:
            paths.setdefault(route.path, route._replace(host=host))
    return tuple(paths.values())


@Memo
def is_in_mesh(spec: "ServiceSpec") -> bool:
    """Whether its tasks are in the ingress network.  Memoised, because each task asks."""
    return bool(routes_of(spec)) or any(port.is_ingress for port in spec.ports)
