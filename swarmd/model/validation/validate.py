"""Validates a service's spec with Docker's messages, and normalises it.

This module checks only what can be told from the spec alone.  Whether its name is free, its
networks exist and its ports are available is decided against the cluster's state.  What this
version does not support is refused here, so that nothing is accepted and then ignored.

Source: swarmkit manager/controlapi/service.go, moby daemon/cluster/convert/service.go.
"""

import ipaddress
from collections.abc import Iterable

import msgspec

from swarmd.errors import BadRequestError, InvalidArgumentError, UnsupportedError
from swarmd.model.containers.container_options import MEMORY_SWAP, check_options
from swarmd.model.names import PROTOCOLS, dns_name_problem, is_image
from swarmd.model.networking.port_addresses import check_addresses
from swarmd.model.scheduling.autoscale import read_policy
from swarmd.model.scheduling.constraints import check_placement, parse_preferences
from swarmd.model.scheduling.dependencies import parse_dependencies
from swarmd.model.scheduling.schedule import check_schedule, check_zone, overlaps_runs
from swarmd.model.settings import (
    CANARY,
    ORDERED,
    PORT_MAP,
    SCHEDULE,
    STICKY,
    TIME_ZONE,
    TIMETABLE,
    TWO_WRITERS,
    check_settings,
    is_autoscaled,
    is_stateful,
    is_sticky,
)
from swarmd.model.spec import (
    BindOptions,
    ContainerSpec,
    DNSConfig,
    EndpointSpec,
    Healthcheck,
    Limits,
    ModeKind,
    Mount,
    PortConfig,
    Privileges,
    Replicated,
    ReplicatedJob,
    Reservations,
    ResourceRequirements,
    RestartPolicy,
    ServiceMode,
    ServiceSpec,
    TaskSpec,
    UpdateConfig,
    UpdateOrder,
    kind_of,
)
from swarmd.model.storage.coverage import check_dump_covers
from swarmd.model.storage.homes import check_copies, check_shared_home
from swarmd.model.storage.volumes import SHARED_HOME, replicas_share_data
from swarmd.model.validation.route_labels import check_canary_options, check_redirects
from swarmd.model.validation.spec_size import size_problem

#: The size that a whole swarm is designed for.  A typo must not fill every manager's memory.
MAX_REPLICAS = 100_000
_MIN_NANO_CPUS = 10**6
_MAX_SWAPPINESS = 100
#: The engine reads a limit as an int64.
_MAX_BYTES = 2**63 - 1
MIN_MEMORY = 4 << 20
_MIN_HEALTH_CHECK_NS = 10**6
_MAX_PORT = 65535
_PUBLISH_MODES = ("ingress", "host")
_ENDPOINT_MODES = ("vip", "dnsrr")
_SECCOMP_MODES = ("", "default", "unconfined", "custom")
_APPARMOR_MODES = ("", "default", "disabled")
#: These are for Windows.  Docker reads any other word as "default".
_ISOLATIONS = ("default", "process", "hyperv")
_PROPAGATIONS = ("", "private", "rprivate", "shared", "rshared", "slave", "rslave")
_MOUNT_TYPES = ("bind", "volume", "tmpfs", "image")
_ONE_REPLICA = Replicated(replicas=1)


# ---- the normal form


def normalised(spec: ServiceSpec) -> ServiceSpec:
    """Return the spec with Docker's default keywords, and `networks` moved to the template."""
    template = spec.task_template
    return msgspec.structs.replace(
        spec,
        task_template=msgspec.structs.replace(
            template,
            container_spec=_normalise_container(template.container_spec),
            restart_policy=_normalise_restart_policy(template.restart_policy),
            networks=template.networks or spec.networks,
            runtime=template.runtime or "container",
        ),
        networks=(),
        mode=_normalise_mode(spec.mode),
        endpoint_spec=spec.endpoint_spec and _normalise_endpoint(spec.endpoint_spec),
        update_config=_normalise_update(spec.update_config),
        rollback_config=_normalise_update(spec.rollback_config),
    )


def _normalise_mode(mode: ServiceMode) -> ServiceMode:
    if mode.replicated is not None and mode.replicated.replicas is None:
        return msgspec.structs.replace(mode, replicated=_ONE_REPLICA)
    if mode.replicated_job is not None:
        return msgspec.structs.replace(mode, replicated_job=_normalise_job(mode.replicated_job))
    return mode if _count_modes(mode) else ServiceMode(replicated=_ONE_REPLICA)


def _normalise_job(job: ReplicatedJob) -> ReplicatedJob:
    """Fill in the defaults: one task at a time, and as many completions as run at once."""
    at_once = 1 if job.max_concurrent is None else job.max_concurrent
    total = at_once if job.total_completions is None else job.total_completions
    return ReplicatedJob(max_concurrent=at_once, total_completions=total)


def _normalise_container(container: ContainerSpec | None) -> ContainerSpec | None:
    if container is None:
        return None
    isolation = container.isolation if container.isolation in _ISOLATIONS else "default"
    return msgspec.structs.replace(
        container, isolation=isolation, mounts=tuple(map(_normalise_mount, container.mounts))
    )


def _normalise_mount(mount: Mount) -> Mount:
    """Drop bind options that are all at their defaults."""
    if mount.bind_options != BindOptions():
        return mount
    return msgspec.structs.replace(mount, bind_options=None)


def _normalise_restart_policy(policy: RestartPolicy | None) -> RestartPolicy | None:
    if policy is None or policy.max_attempts is not None:
        return policy
    return msgspec.structs.replace(policy, max_attempts=0)


def _normalise_update(config: UpdateConfig | None) -> UpdateConfig | None:
    """Treat a monitoring time of 0 as absent, which selects the default, as Docker does."""
    if config is None or config.monitor != 0:
        return config
    return msgspec.structs.replace(config, monitor=None)


def _normalise_endpoint(endpoint: EndpointSpec) -> EndpointSpec:
    return EndpointSpec(
        mode=(endpoint.mode or "vip").lower(), ports=tuple(map(_normalise_port, endpoint.ports))
    )


def _normalise_port(port: PortConfig) -> PortConfig:
    return msgspec.structs.replace(
        port,
        protocol=(port.protocol or "tcp").lower(),
        publish_mode=(port.publish_mode or "ingress").lower(),
    )


# ---- problems


def check_service(spec: ServiceSpec, stored: ServiceSpec | None = None) -> None:
    """Raise an error for the first problem of a spec in normal form.

    The error is BadRequestError for what Docker's front end refuses, InvalidArgumentError for what
    its control API refuses, and UnsupportedError for what this version does not support yet.
    """
    if problem := size_problem(spec, stored):
        raise InvalidArgumentError(problem)
    _check_runtime(spec.task_template)
    _check_mode(spec.mode)
    _check_keywords(spec)
    _check_name(spec.name)
    if spec.has_settings:
        _check_labels(spec, stored)
    check_addresses(spec, stored)
    _check_task(spec.task_template)
    if spec.mode.kind.is_job and spec.update_config is not None:
        raise InvalidArgumentError("Jobs may not have an update config")
    _check_update(spec.update_config)
    _check_update(spec.rollback_config)
    if spec.endpoint_spec is not None:
        _check_endpoint(spec.endpoint_spec)
    check_placement(spec)


def _check_labels(spec: ServiceSpec, stored: ServiceSpec | None) -> None:
    """Check the settings.

    A stored label may be invalid.  An update that keeps such a label is judged only by the labels
    that it changes.
    """
    if stored and _keeps_refused_zone(spec, stored):
        spec = _in_utc(spec)
        stored = _in_utc(stored)
    problem = _label_problem(spec)
    if problem and stored and problem == _label_problem(stored):
        problem = _label_problem(_with_changed_labels(spec, stored))
    if problem:
        raise InvalidArgumentError(problem)


def _keeps_refused_zone(spec: ServiceSpec, stored: ServiceSpec) -> bool:
    """Whether an update keeps a stored time zone that this host refuses."""
    zone = spec.labels.get(TIME_ZONE, "")
    is_used = stored.labels.get(SCHEDULE) or stored.labels.get(TIMETABLE)
    if not is_used or zone != stored.labels.get(TIME_ZONE):
        return False
    try:
        check_zone(zone)
    except InvalidArgumentError:
        return True
    return False


def _in_utc(spec: ServiceSpec) -> ServiceSpec:
    return msgspec.structs.replace(spec, labels={**spec.labels, TIME_ZONE: "UTC"})


def _with_changed_labels(spec: ServiceSpec, stored: ServiceSpec) -> ServiceSpec:
    """Return the spec with only those labels that are new or changed, compared with `stored`."""
    replace = msgspec.structs.replace
    template = spec.task_template
    if (new := template.container_spec) and (old := stored.task_template.container_spec):
        container = replace(new, labels=dict(new.labels.items() - old.labels.items()))
        template = replace(template, container_spec=container)
    labels = dict(spec.labels.items() - stored.labels.items())
    return replace(spec, labels=labels, task_template=template)


def _label_problem(spec: ServiceSpec) -> str:
    try:
        check_settings(spec.labels)
        check_redirects(spec)
        check_copies(spec.labels)
        _check_stateful(spec)
        check_canary(spec)
        _check_port_map(spec)
        parse_dependencies(spec.labels)
        parse_preferences(spec.labels)
        check_options(spec)
        check_schedule(spec.labels, is_job=spec.mode.kind.is_job)
        _check_overlap(spec)
        if policy := read_policy(spec):
            _check_count("replicas", policy.maximum)
    except InvalidArgumentError as error:
        return str(error)
    return ""


def _check_name(name: str) -> None:
    if not name:
        raise InvalidArgumentError("meta: name must be provided")
    if problem := dns_name_problem(name):
        raise InvalidArgumentError(problem)


def _check_runtime(template: TaskSpec) -> None:
    if template.runtime == "plugin":
        raise UnsupportedError("services that run plugins are not supported yet")
    if template.runtime != "container":
        raise BadRequestError("unsupported runtime")
    if template.container_spec is None:
        raise BadRequestError("mismatched Runtime and *Spec fields")


def _count_modes(mode: ServiceMode) -> int:
    """Return how many modes are set."""
    parts = (mode.replicated, mode.global_, mode.replicated_job, mode.global_job)
    return sum(part is not None for part in parts)


def _check_port_map(spec: ServiceSpec) -> None:
    if spec.labels.get(PORT_MAP) and not spec.uses_vip:
        raise InvalidArgumentError(
            f"label {PORT_MAP} needs a virtual IP: remove it, or set the endpoint mode to vip"
        )


def _check_stateful(spec: ServiceSpec) -> None:
    check_shared_home(spec)
    check_dump_covers(spec)
    if is_stateful(spec.labels) and spec.mode.kind is not ModeKind.REPLICATED:
        raise InvalidArgumentError(
            f"per=slot, {STICKY} and {ORDERED} need a replicated service: remove them, or change "
            "the mode"
        )
    orders = [config.order for config in (spec.update_config, spec.rollback_config) if config]
    if is_sticky(spec.labels) and UpdateOrder.START_FIRST in orders and not _may_overlap(spec):
        raise InvalidArgumentError(
            "with start-first, two tasks of a sticky service would use the same data: set the "
            "update and rollback order to stop-first"
        )


def _may_overlap(spec: ServiceSpec) -> bool:
    """Whether a sticky service may use start-first, because its data bears several writers.

    Such a service may also be scaled to zero by hand.
    """
    if spec.labels.get(TWO_WRITERS) == "yes":
        return True
    if spec.replicas == 0:
        return bool(spec.labels.get(SHARED_HOME)) and not is_autoscaled(spec.labels)
    return replicas_share_data(spec.labels, spec.replicas)


def check_canary(spec: ServiceSpec) -> None:
    """Raise InvalidArgumentError if the spec asks for a canary that it cannot have."""
    if spec.labels.get(CANARY) and (why := canary_obstacle(spec)):
        raise InvalidArgumentError(f"label {CANARY}: {why}. Remove the label")
    check_canary_options(spec, CANARY)


def canary_obstacle(spec: ServiceSpec) -> str:
    """Return why the service cannot have a canary, or "" if it can."""
    if spec.runs_to_completion:
        return "a job or one-shot service has no connections to share"
    if spec.mode.kind is not ModeKind.REPLICATED or is_stateful(spec.labels):
        return "a slot of a global, sticky or ordered service runs only one task"
    if not (spec.uses_vip and all(port.is_ingress for port in spec.ports)):
        return "with endpoint mode dnsrr or a port in host mode, clients choose the task"
    return ""


def _check_mode(mode: ServiceMode) -> None:
    if _count_modes(mode) > 1:
        raise BadRequestError("must specify only one service mode")
    replicated = mode.replicated or Replicated()
    job = mode.replicated_job or ReplicatedJob()
    if (replicated.replicas or 0) < 0:
        raise BadRequestError("Number of replicas must be non-negative")
    if (job.max_concurrent or 0) < 0:
        raise BadRequestError("Maximum concurrent jobs must not be negative")
    if (job.total_completions or 0) < 0:
        raise BadRequestError("Total completed jobs must not be negative")
    _check_count("replicas", replicated.replicas or 0)
    _check_count("completions", job.total_completions or 0)


def _check_overlap(spec: ServiceSpec) -> None:
    """Check that overlapping runs start all their tasks at once.

    Only the newest run gets new tasks, so an earlier one must already have all of its own.
    """
    job = spec.mode.replicated_job
    if job is None or not overlaps_runs(spec.labels):
        return
    tasks_at_once = job.max_concurrent or 0
    tasks_per_run = spec.slots or 0
    if tasks_at_once < tasks_per_run:
        raise InvalidArgumentError(
            "--concurrency allow needs all tasks of a run to start together: raise "
            f"--max-concurrent to {spec.slots}"
        )


def _check_count(what: str, count: int) -> None:
    if count > MAX_REPLICAS:
        raise InvalidArgumentError(
            f"Number of {what} ({count}) is more than a service may have: {MAX_REPLICAS}"
        )


def _check_keywords(spec: ServiceSpec) -> None:
    """Check the keywords that Docker's front end translates, and refuses if it cannot."""
    endpoint = spec.endpoint_spec or EndpointSpec(mode="vip")
    if endpoint.mode not in _ENDPOINT_MODES:
        raise BadRequestError(f'invalid resolution mode: "{endpoint.mode}"')
    for port in endpoint.ports:
        if port.protocol not in PROTOCOLS:
            raise BadRequestError(f'invalid port protocol: "{port.protocol}"')
        if port.publish_mode not in _PUBLISH_MODES:
            raise BadRequestError(f'invalid port publish mode: "{port.publish_mode}"')
    for mount in spec.mounts:
        if mount.type in ("cluster", "npipe"):
            raise UnsupportedError(f"mounts of type {mount.type} are not supported")
        if mount.type not in _MOUNT_TYPES:
            raise BadRequestError(f'invalid MountType: "{mount.type}"')
        propagation = mount.bind_options.propagation if mount.bind_options else ""
        if propagation not in _PROPAGATIONS:
            raise BadRequestError(f'invalid MountPropagation: "{propagation}"')


def _check_task(template: TaskSpec) -> None:
    resources = template.resources
    if resources is not None:
        for amounts in (resources.limits, resources.reservations):
            if amounts is not None:
                _check_resources(amounts)
        _check_swap(template, resources)
    policy = template.restart_policy
    if policy is not None:
        if (policy.delay or 0) < 0:
            raise InvalidArgumentError("TaskSpec: restart-delay cannot be negative")
        if (policy.window or 0) < 0:
            raise InvalidArgumentError("TaskSpec: restart-window cannot be negative")
    if template.placement and any(item.spread is None for item in template.placement.preferences):
        raise InvalidArgumentError(
            "TaskSpec: placement preferences support only one strategy: spread"
        )
    assert template.container_spec is not None
    _check_container(template.container_spec)


def _check_swap(template: TaskSpec, resources: ResourceRequirements) -> None:
    """Check the swap settings.  Docker leaves that to the engines, where every task would fail."""
    if not -1 <= (resources.memory_swappiness or 0) <= _MAX_SWAPPINESS:
        raise InvalidArgumentError(
            f"invalid memory swappiness {resources.memory_swappiness}: give 0 to {_MAX_SWAPPINESS}, "
            "or -1 for the host's"
        )
    if resources.swap_bytes is None:
        return
    if not (resources.limits and resources.limits.memory_bytes):
        raise InvalidArgumentError("memory swap provided, but no memory-limit was set")
    if not -1 <= resources.swap_bytes <= _MAX_BYTES - resources.limits.memory_bytes:
        raise InvalidArgumentError(
            f"invalid memory swap {resources.swap_bytes}: give a number of bytes, or -1 for no limit"
        )
    if template.container_spec and template.container_spec.labels.get(MEMORY_SWAP):
        raise InvalidArgumentError(
            f"--memory-swap and the container label {MEMORY_SWAP} exclude each other: remove one"
        )


def _check_resources(amounts: Limits | Reservations) -> None:
    if amounts.nano_cpus and amounts.nano_cpus < _MIN_NANO_CPUS:
        cores = format(amounts.nano_cpus / 1e9, "g")
        raise InvalidArgumentError(f"invalid cpu value {cores}: Must be at least 0.001")
    if amounts.memory_bytes and amounts.memory_bytes < MIN_MEMORY:
        raise InvalidArgumentError(
            f"invalid memory value {amounts.memory_bytes}: Must be at least 4MiB"
        )
    if not isinstance(amounts, Reservations):
        return
    for resource in amounts.generic_resources:
        count = resource.discrete_resource_spec
        if not kind_of(resource) or (count is not None and count.value < 0):
            raise InvalidArgumentError(
                "invalid generic resource: a reservation is a count of a kind, or one unit of it"
            )


def _check_container(container: ContainerSpec) -> None:
    if not container.image:
        raise InvalidArgumentError("ContainerSpec: image reference must be provided")
    if not is_image(container.image):
        raise InvalidArgumentError(
            f'ContainerSpec: "{container.image}" is not a valid repository/tag'
        )
    if container.privileges is not None:
        _check_privileges(container.privileges)
    duplicate = _find_duplicate(mount.target for mount in container.mounts)
    if duplicate is not None:
        raise InvalidArgumentError(f"ContainerSpec: duplicate mount point: {duplicate}")
    if container.healthcheck is not None:
        _check_health(container.healthcheck)
    if container.dns_config is not None:
        _check_nameservers(container.dns_config)


def _check_nameservers(config: DNSConfig) -> None:
    """Refuse a name server that is not an IP address.

    Clients since Docker 29 parse these addresses, and one invalid address would make the list of
    all services fail.
    """
    for server in filter(None, config.nameservers):
        try:
            ipaddress.ip_address(server)
        except ValueError:
            raise InvalidArgumentError(
                f'ContainerSpec: the name server "{server}" is not an IP address'
            ) from None


def _check_privileges(privileges: Privileges) -> None:
    """Refuse unknown security modes, which Docker silently treats as "default"."""
    if privileges.credential_spec:
        raise UnsupportedError("credential specs are for Windows and not supported")
    seccomp = privileges.seccomp
    apparmor = privileges.apparmor
    if seccomp and seccomp.mode not in _SECCOMP_MODES:
        raise InvalidArgumentError(f'ContainerSpec: invalid Seccomp mode: "{seccomp.mode}"')
    if apparmor and apparmor.mode not in _APPARMOR_MODES:
        raise InvalidArgumentError(f'ContainerSpec: invalid AppArmor mode: "{apparmor.mode}"')


def _check_health(check: Healthcheck) -> None:
    for name, value in (
        ("Interval", check.interval),
        ("Timeout", check.timeout),
        ("StartPeriod", check.start_period),
        ("StartInterval", check.start_interval),
    ):
        if value and value < _MIN_HEALTH_CHECK_NS:
            raise InvalidArgumentError(
                f"ContainerSpec: {name} in HealthConfig cannot be less than 1ms"
            )
    if check.retries < 0:
        raise InvalidArgumentError("ContainerSpec: Retries in HealthConfig cannot be negative")


def _check_update(update: UpdateConfig | None) -> None:
    if update is None:
        return
    if update.parallelism < 0:
        raise BadRequestError("invalid JSON: Parallelism cannot be negative")
    if update.delay < 0:
        raise InvalidArgumentError("TaskSpec: update-delay cannot be negative")
    if (update.monitor or 0) < 0:
        raise InvalidArgumentError("TaskSpec: update-monitor cannot be negative")
    if not 0 <= update.max_failure_ratio <= 1:
        raise InvalidArgumentError(
            "TaskSpec: update-maxfailureratio cannot be less than 0 or bigger than 1"
        )


def _check_endpoint(endpoint: EndpointSpec) -> None:
    published = []
    for port in endpoint.ports:
        if not 0 < port.target_port <= _MAX_PORT or not 0 <= port.published_port <= _MAX_PORT:
            raise InvalidArgumentError(
                f"EndpointSpec: ports are numbers from 1 to {_MAX_PORT}, "
                f"not {port.published_port}:{port.target_port}"
            )
        if port.is_ingress and endpoint.mode == "dnsrr":
            raise InvalidArgumentError(
                "EndpointSpec: port published with ingress mode can't be used with dnsrr mode"
            )
        if port.published_port:
            published.append(f"{port.published_port}/{port.protocol}")
    if _find_duplicate(published) is not None:
        raise InvalidArgumentError("EndpointSpec: duplicate published ports provided")


def _find_duplicate(items: Iterable[str]) -> str | None:
    seen: set[str] = set()
    for item in items:
        if item in seen:
            return item
        seen.add(item)
    return None
