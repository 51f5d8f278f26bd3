"""Reads the Traefik routers that a service's labels define.

A router's *targets* are the hosts and paths that its rule matches.  A label that swarmd cannot
support becomes the router's `problem`.  Keys and names ignore case, as keys do in Traefik.
"""

import re
from collections.abc import Iterator, Mapping
from typing import NamedTuple

from swarmd.lib.memo import Memo
from swarmd.model.traefik.rules import MOST_TARGETS, Target, targets_of
lazy from swarmd.model.spec import ServiceSpec

#: Name → option → value.
Section = Mapping[str, Mapping[str, str]]

_LAST_PORT = 65535
_YES = ("true", "t", "1")
_NO = ("false", "f", "0")
#: The usual names of the entry points for plain HTTP and, below, for HTTPS.  Only Traefik's own
#: configuration defines entry points, so one with another name may be a private port.
_PLAIN_ENTRY_POINTS = frozenset(("web", "http"))
_SECURE_ENTRY_POINTS = frozenset(("websecure", "web-secure", "web-secured", "https", "secure"))
_SECTION_KEY = re.compile(r"http\.(routers|services|middlewares)\.([^.]+)\.(.+)")
# Each of these matches the `KEY=VALUE` of the labels that are honoured, or that change no answer.
_KNOWN_GENERAL_OPTIONS = re.compile(
    r"enable=.*|(docker|swarm)\.(network|lbswarm)=.*|(constraint-label|tags)=(traefik-)?public"
)
_KNOWN_ROUTER_OPTIONS = re.compile(
    r"(rule|rulesyntax|entrypoints|middlewares|service|tls|tls\.certresolver)=.*|priority=-?[0-9]{1,18}"
    r"|(tls\.domains\[[0-9]+\]\.(main|sans)|observability\.\w+)=.*|tls\.options=default",
    re.DOTALL,
)
_KNOWN_SERVICE_OPTIONS = re.compile(
    r"loadbalancer\.(server\.port=.*|server\.scheme=(https?|h2c)|passhostheader=true"
    r"|strategy=(wrr|p2c)|serverstransport=.*"
    r"|responseforwarding\.flushinterval=.*|sticky(\.cookie(\.(httponly|secure|samesite))?)?=\w*"
    r"|sticky\.cookie\.name=[a-z0-9_][a-z0-9_.-]{0,63})"
)


class Router(NamedTuple):
    """One router, together with the options of its Traefik service."""

    name: str
    #: empty if the router has no rule for HTTP
    targets: tuple[Target, ...] = ()
    #: whether the router answers HTTPS
    is_secure: bool = False
    #: whether it answers plain HTTP
    is_plain: bool = False
    middlewares: tuple[str, ...] = ()
    #: the default is the length of the rule
    priority: int = 0
    #: the port of the tasks; 0 if it is unknown
    port: int = 0
    is_h2c: bool = False
    cookie: str = ""
    #: why the router cannot be honoured
    problem: str = ""
    #: whether the tasks speak HTTPS
    is_tls: bool = False
    uses_least_connections: bool = False

    def choose_protocol(self, own: str) -> str:
        """Return the protocol that the tasks speak.

        `own` is the service's own option, which wins unless it is the default.
        """
        if own in ("h2c", "https"):
            return own
        if self.is_tls:
            return "https"
        return "h2c" if self.is_h2c else "http"


class TraefikLabels(NamedTuple):
    """What one service's labels define."""

    routers: tuple[Router, ...] = ()
    middlewares: Section = {}


def listed(text: str) -> tuple[str, ...]:
    """Split a comma-separated list into its entries."""
    return tuple(filter(None, map(str.strip, text.split(","))))


def is_true(text: str) -> bool:
    """Whether Traefik reads the text as true."""
    return text.lower() in _YES


def is_disabled(enable: str) -> bool:
    """Whether Traefik ignores a service with this value of `traefik.enable`."""
    return enable.lower() in _NO


def has_tls(options: Mapping[str, str]) -> bool:
    """Whether a router's own options turn TLS on."""
    is_turned_off = options.get("tls", "").lower() in _NO
    return not is_turned_off and any(key.startswith("tls") for key in options)


def local_name(reference: str) -> str:
    """Return the name in lower case, without a provider that stands for labels."""
    return re.sub(r"@(docker|swarm)$", "", reference.lower())


def unknown_label(prefix: str, options: Mapping[str, str], known: re.Pattern[str]) -> str:
    """Return the problem of the first option that `known` does not match, or "".

    The message omits the value, which may be secret.
    """
    for key, value in options.items():
        if not known.fullmatch(f"{key}={value.lower()}"):
            remedy = "use --ready instead" if "healthcheck" in key else "remove it, or keep Traefik"
            return f"the label {f'traefik.{prefix}{key}':.200} is not supported: {remedy}"
    return ""


@Memo
def traefik_labels(spec: ServiceSpec) -> TraefikLabels:
    """Return what a service's labels define, whether or not the swarm reads them."""
    labels: dict[str, str] = {}
    contradiction = ""
    for label, value in sorted(spec.labels.items()):
        prefix, _, key = label.lower().partition(".")
        if prefix == "traefik" and labels.setdefault(key, value.strip()) != value.strip():
            contradiction = f"the label {label:.200} has two values: remove one"
    if not labels or is_disabled(labels.get("enable", "")):
        return TraefikLabels()
    sections: dict[str, dict[str, dict[str, str]]] = {"routers": {}, "services": {}}
    general_options = {}
    for key, value in labels.items():
        if match := _SECTION_KEY.fullmatch(key):
            kind, name, option = match.groups()
            section = sections.setdefault(kind, {})
            section.setdefault(name, {})[option] = value
        elif not key.startswith(("tcp.", "udp.")):
            general_options[key] = value
    problem = contradiction or unknown_label("", general_options, _KNOWN_GENERAL_OPTIONS)
    if not is_true(labels.get("enable", "")):
        problem = problem or "its service lacks the label traefik.enable=true: add it"
    routers = [
        _read_router(name, options, sections["services"], problem)
        for name, options in sections["routers"].items()
    ]
    routers += _read_unsupported_routers(labels)
    if len({target for router in routers for target in router.targets}) > MOST_TARGETS:
        too_many = f"its service has over {MOST_TARGETS} routes: split it"
        routers = [Router(routers[0].name, (Target(problem=too_many),))]
    # Where labels contradict each other, no middleware is known.
    return TraefikLabels(tuple(routers), {} if contradiction else sections.get("middlewares", {}))


def _read_unsupported_routers(labels: Mapping[str, str]) -> Iterator[Router]:
    for key, rule in labels.items():
        if match := re.fullmatch(r"(tcp|udp)\.routers\.([^.]+)\.entrypoints", key):
            protocol, name = match.groups()
            yield Router(name, problem=f"routes do not carry {protocol.upper()}: publish a port")
        elif key.endswith("frontend.rule"):
            problem = "its labels are those of Traefik 1: use --route instead"
            targets = tuple(target._replace(problem=problem) for target in targets_of(rule))
            yield Router("frontend", targets, is_secure=True)


def _read_router(name: str, options: Mapping[str, str], services: Section, problem: str) -> Router:
    entry_points = set(listed(options.get("entrypoints", "").lower()))
    rule = options.get("rule", "")
    problem = problem or unknown_label(f"http.routers.{name}.", options, _KNOWN_ROUTER_OPTIONS)
    non_plain_entry_points = entry_points - _PLAIN_ENTRY_POINTS
    unknown_entry_points = non_plain_entry_points - _SECURE_ENTRY_POINTS
    if unknown_entry_points and not problem:
        entry_point = min(unknown_entry_points)
        problem = f"the entry point {entry_point:.60} may be private: name web or websecure"
    # A router that names no entry point listens on all of them.
    has_plain_entry_point = not entry_points or bool(entry_points & _PLAIN_ENTRY_POINTS)
    priority = 0 if problem else int(options.get("priority", 0))
    router = Router(
        name,
        targets_of(rule) if rule else (),
        is_secure=has_tls(options) or bool(non_plain_entry_points),
        is_plain=has_plain_entry_point and not has_tls(options),
        middlewares=listed(options.get("middlewares", "")),
        priority=priority or len(rule),
        problem=problem if rule else "it has no rule: add one",
    )
    return _with_service(router, local_name(options.get("service", "")), services)


def _with_service(router: Router, name: str, services: Section) -> Router:
    """Add the options of the router's Traefik service.

    If the router names no service and the labels define exactly one, that service is used.
    """
    if not name and len(services) == 1:
        (name,) = services
    options = services.get(name, {})
    text = options.get("loadbalancer.server.port", "")
    port = int(text) if re.fullmatch("[0-9]{1,5}", text) and int(text) <= _LAST_PORT else 0
    problem = unknown_label(f"http.services.{name}.", options, _KNOWN_SERVICE_OPTIONS)
    if "@" in name:
        problem = f"only Traefik has the service {name:.60}: remove the router"
    elif services and not name:
        problem = f"it has several services: name one in traefik.http.routers.{router.name}.service"
    elif not (port or problem):
        label = f"traefik.http.services.{name or router.name:.60}.loadbalancer.server.port"
        problem = f"it needs the port of the tasks in the label {label}"
    is_sticky = any(
        key.startswith("loadbalancer.sticky") and (".cookie." in key or value.lower() not in _NO)
        for key, value in options.items()
    )
    return router._replace(
        port=port,
        is_h2c=options.get("loadbalancer.server.scheme", "").lower() == "h2c",
        is_tls=options.get("loadbalancer.server.scheme", "").lower() == "https",
        uses_least_connections=options.get("loadbalancer.strategy", "").lower() == "p2c",
        cookie=options.get("loadbalancer.sticky.cookie.name", f"_task{port}") if is_sticky else "",
        problem=router.problem or problem,
    )


def leading_routers(spec: ServiceSpec) -> dict[tuple[str, str], list[Router]]:
    """Return the routers of each host and path, with the one that takes precedence first.

    Routers for HTTPS come before the others.  Within each group, the highest priority comes first.
    """
    routers_by_address: dict[tuple[str, str], list[Router]] = {}
    routers = traefik_labels(spec).routers
    for router in sorted(routers, key=lambda router: (not router.is_secure, -router.priority)):
        addresses = ((target.host, target.path) for target in router.targets if target.host)
        for address in dict.fromkeys(addresses):
            routers_by_address.setdefault(address, []).append(router)
    return routers_by_address
