"""The routers in a service's labels.  Keys and names count without their case, as keys do in Traefik."""

import re
from collections.abc import Iterator, Mapping
from typing import TYPE_CHECKING, NamedTuple

from swarmd.lib.memo import Memo
from swarmd.model.traefik.rules import MOST_TARGETS, Target, targets_of

if TYPE_CHECKING:
    from swarmd.model.spec import ServiceSpec

#: Name → option → value.
Section = Mapping[str, Mapping[str, str]]

_LAST_PORT = 65535
_YES = ("true", "t", "1")
_NO = ("false", "f", "0")
#: Only Traefik's own configuration says what an entry point is.  Another one may be a private port.
_PLAIN = frozenset(("web", "http"))
_SECURE = frozenset(("websecure", "web-secure", "web-secured", "https", "secure"))
_NAMED = re.compile(r"http\.(routers|services|middlewares)\.([^.]+)\.(.+)")
# Each of these matches the `KEY=VALUE` of the labels that are honoured, or that change no answer.
_OF_ALL = re.compile(
    r"enable=.*|(docker|swarm)\.(network|lbswarm)=.*|(constraint-label|tags)=(traefik-)?public"
)
_OF_ROUTER = re.compile(
    r"(rule|rulesyntax|entrypoints|middlewares|service|tls|tls\.certresolver)=.*|priority=-?[0-9]{1,18}"
    r"|(tls\.domains\[[0-9]+\]\.(main|sans)|observability\.\w+)=.*|tls\.options=default",
    re.DOTALL,
)
_OF_SERVICE = re.compile(
    r"loadbalancer\.(server\.port=.*|server\.scheme=(https?|h2c)|passhostheader=true"
    r"|strategy=(wrr|p2c)|serverstransport=.*"
    r"|responseforwarding\.flushinterval=.*|sticky(\.cookie(\.(httponly|secure|samesite))?)?=\w*"
    r"|sticky\.cookie\.name=[a-z0-9_][a-z0-9_.-]{0,63})"
)


class Router(NamedTuple):
    """One router, with what its service adds."""

    name: str
    #: none if it has no rule for HTTP
    targets: tuple[Target, ...] = ()
    #: whether it answers HTTPS, and whether plain HTTP
    is_secure: bool = False
    is_plain: bool = False
    middlewares: tuple[str, ...] = ()
    #: by default the length of the rule
    priority: int = 0
    #: 0 = unknown
    port: int = 0
    is_h2c: bool = False
    cookie: str = ""
    #: why it cannot be honoured
    problem: str = ""
    is_tls: bool = False
    uses_least_connections: bool = False

    def choose_protocol(self, own: str) -> str:
        """What the tasks speak.  `own` is the service's option, which wins unless it is the default."""
        if own in ("h2c", "https"):
            return own
        return "https" if self.is_tls else "h2c" if self.is_h2c else "http"


class TraefikLabels(NamedTuple):
    """What one service's labels define."""

    routers: tuple[Router, ...] = ()
    middlewares: Section = {}


def listed(text: str) -> tuple[str, ...]:
    """The entries of a list with commas."""
    return tuple(filter(None, map(str.strip, text.split(","))))


def is_true(text: str) -> bool:
    """Whether Traefik reads it so."""
    return text.lower() in _YES


def is_disabled(enable: str) -> bool:
    """Whether Traefik ignores a service with this value of `traefik.enable`."""
    return enable.lower() in _NO


def has_tls(options: Mapping[str, str]) -> bool:
    """Whether a router's own options turn TLS on."""
    return options.get("tls", "").lower() not in _NO and any(key[:3] == "tls" for key in options)


def local_name(reference: str) -> str:
    """A name without the provider, if that is the one of labels."""
    return re.sub(r"@(docker|swarm)$", "", reference.lower())


def unknown_label(prefix: str, options: Mapping[str, str], known: re.Pattern[str]) -> str:
    """The problem of the first option that `known` does not match.  Values may be secret."""
    for key, value in options.items():
        if not known.fullmatch(f"{key}={value.lower()}"):
            remedy = "use --ready instead" if "healthcheck" in key else "remove it, or keep Traefik"
            return f"the label {f'traefik.{prefix}{key}':.200} is not supported: {remedy}"
    return ""


@Memo
def traefik_labels(spec: "ServiceSpec") -> TraefikLabels:
    """What a service's labels define, whether or not the swarm reads them."""
    own: dict[str, str] = {}
    twice = ""
    for label, value in sorted(spec.labels.items()):
        first, _, key = label.lower().partition(".")
        if first == "traefik" and own.setdefault(key, value.strip()) != value.strip():
            twice = f"the label {label:.200} has two values: remove one"
    if not own or is_disabled(own.get("enable", "")):
        return TraefikLabels()
    sections: dict[str, dict[str, dict[str, str]]] = {"routers": {}, "services": {}}
    others = {}
    for key, value in own.items():
        if named := _NAMED.fullmatch(key):
            sections.setdefault(named[1], {}).setdefault(named[2], {})[named[3]] = value
        elif not key.startswith(("tcp.", "udp.")):
            others[key] = value
    problem = twice or unknown_label("", others, _OF_ALL)
    if not is_true(own.get("enable", "")):
        problem = problem or "its service lacks the label traefik.enable=true: add it"
    routers = [
        _router(name, options, sections["services"], problem)
        for name, options in sections["routers"].items()
    ]
    routers += _other_routers(own)
    if len({target for router in routers for target in router.targets}) > MOST_TARGETS:
        many = f"its service has over {MOST_TARGETS} routes: split it"
        routers = [Router(routers[0].name, (Target(problem=many),))]
    # Where labels contradict each other, no middleware is known.
    return TraefikLabels(tuple(routers), {} if twice else sections.get("middlewares", {}))


def _other_routers(labels: Mapping[str, str]) -> Iterator[Router]:
    for key, rule in labels.items():
        if found := re.fullmatch(r"(tcp|udp)\.routers\.([^.]+)\.entrypoints", key):
            yield Router(
                found[2], problem=f"routes do not carry {found[1].upper()}: publish a port"
            )
        elif key.endswith("frontend.rule"):
            problem = "its labels are those of Traefik 1: use --route instead"
            targets = tuple(target._replace(problem=problem) for target in targets_of(rule))
            yield Router("frontend", targets, is_secure=True)


def _router(name: str, options: Mapping[str, str], services: Section, problem: str) -> Router:
    entrances = set(listed(options.get("entrypoints", "").lower()))
    rule = options.get("rule", "")
    problem = problem or unknown_label(f"http.routers.{name}.", options, _OF_ROUTER)
    if other := sorted(entrances - _PLAIN - _SECURE):
        problem = problem or f"the entry point {other[0]:.60} may be private: name web or websecure"
    priority = 0 if problem else int(options.get("priority", 0))
    router = Router(
        name,
        targets_of(rule) if rule else (),
        is_secure=has_tls(options) or bool(entrances - _PLAIN),
        is_plain=not has_tls(options) and (not entrances or bool(entrances & _PLAIN)),
        middlewares=listed(options.get("middlewares", "")),
        priority=priority or len(rule),
        problem=problem if rule else "it has no rule: add one",
    )
    return _with_service(router, local_name(options.get("service", "")), services)


def _with_service(router: Router, name: str, services: Section) -> Router:
    name = name or (next(iter(services)) if len(services) == 1 else "")
    options = services.get(name, {})
    text = options.get("loadbalancer.server.port", "")
    port = int(text) if re.fullmatch("[0-9]{1,5}", text) and int(text) <= _LAST_PORT else 0
    problem = unknown_label(f"http.services.{name}.", options, _OF_SERVICE)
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


def leading_routers(spec: "ServiceSpec") -> dict[tuple[str, str], list[Router]]:
    """The routers of each host and path.  The first one leads: that for HTTPS, if there is one."""
    found: dict[tuple[str, str], list[Router]] = {}
    for router in sorted(traefik_labels(spec).routers, key=lambda r: (-r.is_secure, -r.priority)):
        for address in dict.fromkeys(
            (target.host, target.path) for target in router.targets if target.host
        ):
            found.setdefault(address, []).append(router)
    return found
