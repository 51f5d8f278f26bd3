"""The autoscaling policy in a service's labels, and the number of replicas that follows from it.

The spec keeps the number that the user declared.  The autoscaler's decision is in `Service.scaling`,
so it makes no new spec version, and disturbs neither rollbacks nor stack revisions.
"""

import re
from collections.abc import Callable, Mapping
from urllib.parse import urlsplit

import msgspec

from swarmd.errors import InvalidArgumentError
from swarmd.lib.golang import nanoseconds, size_bytes
from swarmd.lib.memo import Memo
from swarmd.model import settings
from swarmd.model.mode import ModeKind, Replicated, ServiceMode
from swarmd.model.names import PREDEFINED_NETWORKS
from swarmd.model.routing.routes import claimed_routes, is_in_mesh
from swarmd.model.scheduling.schedule import Schedule, check_comes_due, is_known_zone, read_schedule
from swarmd.model.service import Service
from swarmd.model.spec import ServiceSpec
from swarmd.ports import Timestamp

MAX_TIMETABLE_ENTRIES = 50
MAX_TIMETABLE_CHARACTERS = 4096


class Policy(msgspec.Struct, frozen=True, kw_only=True):
    """How one service is scaled."""

    minimum: int
    maximum: int
    #: what one task should use, by metric: cores, bytes, or new connections or requests per second
    targets: Mapping[str, float]
    query: str
    prometheus_url: str
    #: (when, the minimum number of replicas from then on)
    timetable: tuple[tuple[Schedule, int], ...]
    #: the nanoseconds that the load must stay high before scaling up, or low before scaling down
    up_window: int
    down_window: int
    tolerance: float
    #: whether the service may scale to zero, and a connection starts it again
    wakes: bool
    #: whether the service has a route, or a port in the routing mesh
    is_published: bool

    @property
    def counts_connections(self) -> bool:
        """Whether connections affect the number of replicas."""
        return self.wakes or "connections" in self.targets

    @property
    def needs_vip_counts(self) -> bool:
        """Whether the policy is valid only because connections to virtual addresses count."""
        only_wakes = self.wakes and not (self.query or self.timetable)
        return not self.is_published and (only_wakes or "connections" in self.targets)

    @property
    def unknown_zone(self) -> str:
        """The timetable's time zone if this host does not know it, and otherwise ""."""
        if not self.timetable:
            return ""
        schedule, _ = self.timetable[0]
        return "" if is_known_zone(schedule.zone) else schedule.zone

    def limited(self, replicas: int) -> int:
        """Return the number within the limits that is nearest to `replicas`."""
        return max(self.minimum, min(self.maximum, replicas))

    def scheduled(self, now: Timestamp) -> int:
        """Return the replicas of the timetable's latest entry that was due.

        The result is 0 without a timetable, or if its time zone is unknown.
        """
        if self.unknown_zone:
            return 0
        entries = ((schedule.last_due(now), replicas) for schedule, replicas in self.timetable)
        _due_at, replicas = max(entries, default=(0, 0))
        return replicas


def policy_of(spec: ServiceSpec) -> Policy | None:
    """Return the service's policy, or None if it has none or an invalid one."""
    return _policies(spec) if settings.is_autoscaled(spec.labels) else None


def _valid_policy(spec: ServiceSpec) -> Policy | None:
    try:
        return read_policy(spec)
    except InvalidArgumentError:
        return None  # a stored label may be invalid; see `model.validation`


_policies: Memo[ServiceSpec, Policy | None] = Memo(_valid_policy)


def scaled(service: Service, spec: ServiceSpec) -> ServiceSpec:
    """Return the spec with the number of replicas that should run now."""
    policy = policy_of(spec)
    if policy is None:
        return spec
    replicas = policy.limited(service.scaling.replicas if service.scaling else spec.replicas)
    return msgspec.structs.replace(spec, mode=ServiceMode(replicated=Replicated(replicas=replicas)))


def read_policy(spec: ServiceSpec) -> Policy | None:
    """Parse the labels.  Raises InvalidArgumentError, which names the label and the remedy."""
    labels = spec.labels
    if not (labels.get(settings.AUTOSCALE) or labels.get(settings.TIMETABLE)):
        return None
    if spec.mode.kind is not ModeKind.REPLICATED:
        raise InvalidArgumentError("autoscaling is for replicated services: use --mode replicated")
    if not labels.get(settings.MAX):
        raise InvalidArgumentError(
            f"autoscaling needs an upper limit: add --max or label {settings.MAX}"
        )

    def read[T](label: str, parse: Callable[[str], T]) -> T:
        try:
            return parse(labels.get(label) or settings.SETTINGS[label].default)
        except (ValueError, InvalidArgumentError) as error:
            raise InvalidArgumentError(f"label {label}: {error}") from error

    targets, query = read(settings.AUTOSCALE, lambda text: _parse_metrics(text, spec))
    minimum = read(settings.MIN, _parse_count)
    zone = labels.get(settings.TIME_ZONE, "")
    policy = Policy(
        minimum=minimum,
        maximum=read(settings.MAX, _parse_count),
        targets=targets,
        query=query,
        prometheus_url=read(settings.PROMETHEUS, _parse_url) if query else "",
        timetable=read(settings.TIMETABLE, lambda text: _parse_timetable(text, zone)),
        up_window=read(settings.SCALE_UP_WINDOW, _parse_window),
        down_window=read(settings.SCALE_DOWN_WINDOW, _parse_window),
        tolerance=read(settings.SCALE_TOLERANCE, _parse_tolerance),
        wakes=minimum == 0 and _has_counted_connections(spec),
        is_published=is_in_mesh(spec),
    )
    _check_limits(policy)
    return policy


def _check_limits(policy: Policy) -> None:
    lower_bounds = {
        f"{settings.MIN}={policy.minimum}": policy.minimum,
        **{f"the timetable's {count} replicas": count for _, count in policy.timetable},
        "one replica": 1,
    }
    for what, count in lower_bounds.items():
        if policy.maximum < count:
            raise InvalidArgumentError(
                f"label {settings.MAX}={policy.maximum} is less than {what}: raise --max"
            )
    if not (policy.minimum or policy.wakes or policy.query or policy.timetable):
        raise InvalidArgumentError(
            f"label {settings.MIN}=0: nothing would start the service again. Add a published port, "
            "an overlay network with the endpoint mode vip, a Prometheus query or a timetable, "
            "or use --min 1"
        )


def _has_counted_connections(spec: ServiceSpec) -> bool:
    """Whether connections pass a published port, a route or a virtual address, and so count."""
    has_overlay = any(
        not network.node_local and network.target not in PREDEFINED_NETWORKS
        for network in spec.task_template.networks
    )
    return is_in_mesh(spec) or (spec.uses_vip and has_overlay)


def _parse_metrics(text: str, spec: ServiceSpec) -> tuple[dict[str, float], str]:
    """Return the targets and the query.

    A query may contain commas, so it takes the rest of the text.
    """
    targets: dict[str, float] = {}
    while text:
        name, _, rest = (part.strip() for part in text.partition("="))
        if name == "prometheus" and rest:
            return targets, rest
        value, _, text = rest.partition(",")
        if name not in ("cpu", "memory", "connections", "requests") or not value:
            raise ValueError(
                f"{name!r} is not a metric with a target: write cpu=60%, memory=200M, "
                "connections=50, requests=100 or prometheus=QUERY"
            )
        if name in targets:
            raise ValueError(f"{name} has two targets: remove one")
        targets[name] = _parse_target(name, value.strip(), spec)
        if targets[name] <= 0:
            raise ValueError(f"{name}={value} cannot be reached: write a target above 0")
    return targets, ""


def _parse_target(name: str, text: str, spec: ServiceSpec) -> float:
    if name == "requests":
        if not claimed_routes(spec):
            raise ValueError("only the requests of routes are counted: add --route")
        return _parse_number(text)
    if name == "connections":
        if not _has_counted_connections(spec):
            raise ValueError(
                "only connections to published ports and virtual addresses are counted: "
                "add --publish, or an overlay network with the endpoint mode vip"
            )
        return _parse_number(text)
    if not text.endswith("%"):
        return _parse_cores(text) if name == "cpu" else size_bytes(text)
    resources = spec.task_template.resources
    if resources:
        for bound in (resources.reservations, resources.limits):
            if bound is None:
                continue
            amount = bound.nano_cpus / 1e9 if name == "cpu" else bound.memory_bytes
            if amount:
                return amount * _parse_number(text[:-1]) / 100
    raise ValueError(
        f"{name}={text} needs a reservation or a limit to refer to: add --reserve-{name}, or write "
        f"an amount such as {'cpu=0.5' if name == 'cpu' else 'memory=200M'}"
    )


def _parse_cores(text: str) -> float:
    if milli := re.fullmatch("([0-9]{1,9})m", text):  # as in Kubernetes
        cores = f"{int(milli[1]) / 1000:.3f}".rstrip("0").removesuffix(".")
        raise ValueError(f"cpu={text}: write a number of cores, as in cpu={cores}")
    try:
        return _parse_number(text)
    except ValueError:
        raise ValueError(
            f"cpu={text}: write a number of cores, as in cpu=0.5, or a share, as in cpu=60%"
        ) from None


def _parse_number(text: str) -> float:
    if not re.fullmatch(r"[0-9]{1,9}(\.[0-9]{1,9})?", text):
        raise ValueError(f"write a number such as 60 or 0.5, not {text!r}")
    return float(text)


def _parse_count(text: str) -> int:
    if not re.fullmatch("[0-9]{1,9}", text):
        raise ValueError(f"write a number of replicas, not {text!r}")
    return int(text)


def _parse_window(text: str) -> int:
    window = nanoseconds(text)
    if window < 0:
        raise ValueError(f"write a duration of 0s or more, not {text!r}")
    return window


def _parse_tolerance(text: str) -> float:
    if not re.fullmatch(r"[0-9]{1,2}(\.[0-9]{1,9})?%", text):
        raise ValueError(f"write a percentage below 100%, not {text!r}")
    return float(text[:-1]) / 100


def _parse_url(text: str) -> str:
    url = urlsplit(text)
    # Even an empty query or fragment would cut off the path that the leader appends.
    has_extras = "@" in url.netloc or "?" in text or "#" in text
    if url.scheme not in ("http", "https") or not url.hostname or url.port == 0 or has_extras:
        raise ValueError(
            "the query needs a server's URL, without credentials or parameters, as in "
            "--prometheus http://127.0.0.1:9090"
        )
    return text.rstrip("/")


def timetable_excess(text: str) -> str:
    """Return which limit a timetable exceeds and what to do, or "" if it exceeds none."""
    entries = text.count("=")
    if entries <= MAX_TIMETABLE_ENTRIES and len(text) <= MAX_TIMETABLE_CHARACTERS:
        return ""
    return (
        f"the timetable has {entries} entries and {len(text)} characters; the limits are "
        f"{MAX_TIMETABLE_ENTRIES} and {MAX_TIMETABLE_CHARACTERS}: join entries, as in `0 8 * * 1-5=10`"
    )


def _parse_timetable(text: str, zone: str) -> tuple[tuple[Schedule, int], ...]:
    """Parse the timetable's entries.

    This works even in a time zone that this host lacks, because all managers must see the same
    policy.
    """
    if excess := timetable_excess(text):
        raise ValueError(excess)
    entries = []
    if text:
        for entry in text.removesuffix(";").split(";"):
            expression, equals, count = entry.partition("=")
            if not equals:
                raise ValueError(
                    f"write a cron time and replicas, as in `0 8 * * *=10`, not {entry!r}"
                )
            schedule = Schedule(read_schedule(expression.strip(), "").expression, zone or "UTC")
            if is_known_zone(zone):
                check_comes_due(schedule)  # otherwise each decision would search 50 years
            entries.append((schedule, _parse_count(count.strip())))
    return tuple(entries)
