"""What users ask for: the specs of services and tasks, in Docker's shape (Engine API 1.57).

Durations are in nanoseconds, memory in bytes, and CPU in billionths of a core.  `None` means that
the user left a part out, and an empty struct that they sent it empty.  The API returns both as they
were sent.
"""

from collections.abc import Mapping
from enum import StrEnum
from typing import assert_never

from swarmd.model.base import NO_LABELS, Labels, Record
from swarmd.model.labels import ONE_SHOT_LABEL
from swarmd.model.mode import Global as Global  # noqa: PLC0414  re-exported
from swarmd.model.mode import GlobalJob as GlobalJob  # noqa: PLC0414  re-exported
from swarmd.model.mode import ModeKind as ModeKind  # noqa: PLC0414  re-exported
from swarmd.model.mode import Replicated as Replicated  # noqa: PLC0414  re-exported
from swarmd.model.mode import ReplicatedJob as ReplicatedJob  # noqa: PLC0414  re-exported
from swarmd.model.mode import ServiceMode as ServiceMode  # noqa: PLC0414  re-exported
from swarmd.model.network import NetworkSpec

SECOND = 1_000_000_000


class Healthcheck(Record, frozen=True, kw_only=True):
    """How the engine checks a container's health.  An empty `test` means the image's own check."""

    test: tuple[str, ...] = ()
    interval: int = 0
    timeout: int = 0
    start_period: int = 0
    start_interval: int = 0
    retries: int = 0


class BindOptions(Record, frozen=True, kw_only=True):
    """Options of a bind mount."""

    propagation: str = ""
    non_recursive: bool = False
    create_mountpoint: bool = False
    read_only_non_recursive: bool = False
    read_only_force_recursive: bool = False


class Driver(Record, frozen=True, kw_only=True):
    """A driver and its options (volumes, logs, IPAM)."""

    name: str = ""
    options: Labels = NO_LABELS


class VolumeOptions(Record, frozen=True, kw_only=True):
    """Options of a volume mount."""

    no_copy: bool = False
    labels: Labels = NO_LABELS
    driver_config: Driver | None = None
    subpath: str = ""


class TmpfsOptions(Record, frozen=True, kw_only=True):
    """Options of a tmpfs mount."""

    size_bytes: int = 0
    mode: int = 0
    options: tuple[tuple[str, ...], ...] = ()


class Mount(Record, frozen=True, kw_only=True):
    """A mount; `type` is bind | volume | tmpfs | npipe | cluster | image."""

    type: str = "volume"
    source: str = ""
    target: str = ""
    read_only: bool = False
    consistency: str = ""
    bind_options: BindOptions | None = None
    volume_options: VolumeOptions | None = None
    tmpfs_options: TmpfsOptions | None = None


class DNSConfig(Record, frozen=True, kw_only=True):
    """The container's resolver."""

    nameservers: tuple[str, ...] = ()
    search: tuple[str, ...] = ()
    options: tuple[str, ...] = ()


class FileTarget(Record, frozen=True, kw_only=True, omit_defaults=False):
    """The file of a secret or config in a container.  Defaults are encoded too, as in Docker."""

    name: str
    uid: str = "0"
    gid: str = "0"
    mode: int = 0o444


class SecretReference(Record, frozen=True, kw_only=True):
    """A secret in a container."""

    file: FileTarget | None = None
    secret_id: str = ""
    secret_name: str = ""


class ConfigReference(Record, frozen=True, kw_only=True):
    """A config in a container."""

    file: FileTarget | None = None
    runtime: Mapping[str, str] | None = None
    config_id: str = ""
    config_name: str = ""


class Ulimit(Record, frozen=True, kw_only=True):
    """A resource limit."""

    name: str
    hard: int = 0
    soft: int = 0


class CredentialSpec(Record, frozen=True, kw_only=True):
    """Windows' managed service accounts."""

    config: str = ""
    file: str = ""
    registry: str = ""


class SELinuxContext(Record, frozen=True, kw_only=True):
    """SELinux labels of the container."""

    disable: bool = False
    user: str = ""
    role: str = ""
    type: str = ""
    level: str = ""


class Seccomp(Record, frozen=True, kw_only=True):
    """Seccomp settings: `mode` is default | unconfined | custom; `profile` is base64 of JSON."""

    mode: str = ""
    profile: str = ""


class AppArmor(Record, frozen=True, kw_only=True):
    """AppArmor settings: `mode` is default | disabled."""

    mode: str = ""


class Privileges(Record, frozen=True, kw_only=True):
    """Security options."""

    credential_spec: CredentialSpec | None = None
    selinux_context: SELinuxContext | None = None
    seccomp: Seccomp | None = None
    apparmor: AppArmor | None = None
    no_new_privileges: bool = False


class ContainerSpec(Record, frozen=True, kw_only=True):
    """The container of a task."""

    image: str = ""
    labels: Labels = NO_LABELS
    #: Docker's entrypoint
    command: tuple[str, ...] = ()
    #: Docker's cmd
    args: tuple[str, ...] = ()
    hostname: str = ""
    env: tuple[str, ...] = ()
    dir: str = ""
    user: str = ""
    groups: tuple[str, ...] = ()
    privileges: Privileges | None = None
    init: bool | None = None
    stop_signal: str = ""
    tty: bool = False
    open_stdin: bool = False
    read_only: bool = False
    mounts: tuple[Mount, ...] = ()
    stop_grace_period: int | None = None
    healthcheck: Healthcheck | None = None
    #: "address name [alias ...]"
    hosts: tuple[str, ...] = ()
    dns_config: DNSConfig | None = None
    secrets: tuple[SecretReference, ...] = ()
    configs: tuple[ConfigReference, ...] = ()
    isolation: str = ""
    sysctls: Labels = NO_LABELS
    capability_add: tuple[str, ...] = ()
    capability_drop: tuple[str, ...] = ()
    ulimits: tuple[Ulimit, ...] = ()
    oom_score_adj: int = 0


class NamedResource(Record, frozen=True, kw_only=True):
    """One named unit of a resource, such as a particular GPU."""

    kind: str
    value: str


class DiscreteResource(Record, frozen=True, kw_only=True):
    """A count of interchangeable units."""

    kind: str
    value: int


class GenericResource(Record, frozen=True, kw_only=True):
    """A named or a discrete resource; exactly one field is set."""

    named_resource_spec: NamedResource | None = None
    discrete_resource_spec: DiscreteResource | None = None


def generic_resource(kind: str, value: int | str) -> GenericResource:
    """Build a discrete resource if `value` is a number, and otherwise a named one."""
    if isinstance(value, int):
        return GenericResource(discrete_resource_spec=DiscreteResource(kind=kind, value=value))
    return GenericResource(named_resource_spec=NamedResource(kind=kind, value=value))


def kind_of(resource: GenericResource) -> str:
    """Return the kind of a generic resource, whether it is named or discrete."""
    spec = resource.discrete_resource_spec or resource.named_resource_spec
    return spec.kind if spec else ""


class Limits(Record, frozen=True, kw_only=True):
    """The resource limits that the engine enforces on a task."""

    nano_cpus: int = 0
    memory_bytes: int = 0
    pids: int = 0


class Reservations(Record, frozen=True, kw_only=True):
    """The resources that the scheduler reserves for a task."""

    nano_cpus: int = 0
    memory_bytes: int = 0
    generic_resources: tuple[GenericResource, ...] = ()


class ResourceRequirements(Record, frozen=True, kw_only=True):
    """Limits and reservations of one task."""

    limits: Limits | None = None
    reservations: Reservations | None = None
    #: the swap in addition to the memory limit, or -1 for no limit
    swap_bytes: int | None = None
    #: a percentage, or -1 for the host's setting
    memory_swappiness: int | None = None


class RestartCondition(StrEnum):
    """When a task that ended is replaced."""

    ANY = "any"
    ON_FAILURE = "on-failure"
    NONE = "none"


class RestartPolicy(Record, frozen=True, kw_only=True):
    """What happens when a task ends (reference: swarmkit restart supervisor)."""

    condition: RestartCondition = RestartCondition.ANY
    delay: int | None = None
    max_attempts: int | None = None
    window: int | None = None


class Spread(Record, frozen=True, kw_only=True):
    """Spread over the values of a label: `node.labels.zone`, `engine.labels.rack`."""

    spread_descriptor: str


class PlacementPreference(Record, frozen=True, kw_only=True):
    """A soft placement rule; spread is the only kind."""

    spread: Spread | None = None


class Platform(Record, frozen=True, kw_only=True):
    """An operating system and an architecture.  An empty field matches any."""

    architecture: str = ""
    os: str = ""


class Placement(Record, frozen=True, kw_only=True):
    """Where tasks may and should run."""

    constraints: tuple[str, ...] = ()
    preferences: tuple[PlacementPreference, ...] = ()
    max_replicas: int = 0
    platforms: tuple[Platform, ...] = ()


class NetworkAttachmentConfig(Record, frozen=True, kw_only=True):
    """A network of a service; `target` is an id once the service is stored."""

    target: str = ""
    aliases: tuple[str, ...] = ()
    driver_opts: Labels = NO_LABELS
    #: in a stored spec, the network's spec if each node creates the network itself; hidden from
    #: clients
    node_local: NetworkSpec | None = None
    #: in a stored spec, whether only nodes that can encrypt may take part; hidden from clients
    is_encrypted: bool = False


class TaskSpec(Record, frozen=True, kw_only=True):
    """The template from which a service's tasks are made."""

    container_spec: ContainerSpec | None = None
    resources: ResourceRequirements | None = None
    restart_policy: RestartPolicy | None = None
    placement: Placement | None = None
    networks: tuple[NetworkAttachmentConfig, ...] = ()
    log_driver: Driver | None = None
    force_update: int
    runtime: str = ""


class FailureAction(StrEnum):
    """What a failing update does."""

    PAUSE = "pause"
    CONTINUE = "continue"
    ROLLBACK = "rollback"


class UpdateOrder(StrEnum):
    """Which of the old and the new task of a slot goes first."""

    STOP_FIRST = "stop-first"
    START_FIRST = "start-first"


class UpdateConfig(Record, frozen=True, kw_only=True):
    """How an update proceeds (defaults: swarmkit api/defaults)."""

    parallelism: int
    delay: int = 0
    failure_action: FailureAction = FailureAction.PAUSE
    monitor: int | None = None
    max_failure_ratio: float
    order: UpdateOrder = UpdateOrder.STOP_FIRST


class PortConfig(Record, frozen=True, kw_only=True):
    """A published port.  If `published_port` is 0, a free port is chosen."""

    name: str = ""
    protocol: str = ""
    target_port: int = 0
    published_port: int = 0
    publish_mode: str = ""

    @property
    def is_ingress(self) -> bool:
        """Whether every node answers on the port, and not only the task's node (mode=host)."""
        return self.publish_mode != "host"


class EndpointSpec(Record, frozen=True, kw_only=True):
    """How a service is reached; `mode` is vip | dnsrr."""

    mode: str = ""
    ports: tuple[PortConfig, ...] = ()


class ServiceSpec(Record, frozen=True, kw_only=True, weakref=True):
    """The desired configuration of a service."""

    name: str
    labels: Labels
    task_template: TaskSpec
    mode: ServiceMode
    update_config: UpdateConfig | None = None
    rollback_config: UpdateConfig | None = None
    #: deprecated form of `task_template.networks` (API < 1.44); moved there when stored
    networks: tuple[NetworkAttachmentConfig, ...] = ()
    endpoint_spec: EndpointSpec | None = None
    #: in a stored spec, whether the routes come from Traefik's labels; hidden from clients
    reads_traefik: bool = False
    #: in a stored spec, a value of `containers.docker_socket`, or empty if nobody has decided;
    #: hidden from clients
    docker_socket: str = ""

    @property
    def replicas(self) -> int:
        """The number of slots that a replicated service wants.  The default is 1."""
        mode = self.mode.replicated
        return 1 if mode is None or mode.replicas is None else mode.replicas

    @property
    def slots(self) -> int | None:
        """How many numbered slots to fill; None for the global modes."""
        match kind := self.mode.kind:
            case ModeKind.REPLICATED:
                return self.replicas
            case ModeKind.REPLICATED_JOB:
                job = self.mode.replicated_job
                return job.total_completions if job and job.total_completions is not None else 1
            case ModeKind.GLOBAL | ModeKind.GLOBAL_JOB:
                return None
            case _:
                assert_never(kind)

    @property
    def image(self) -> str:
        """The image of the service's containers; empty if the spec names none."""
        container = self.task_template.container_spec
        return container.image if container else ""

    @property
    def has_settings(self) -> bool:
        """Whether the service or its container has a label that begins with `swarmd.`."""
        container = self.task_template.container_spec
        labels = (*self.labels, *(container.labels if container else ()))
        return any(label.startswith("swarmd.") for label in labels)

    @property
    def mounts(self) -> tuple[Mount, ...]:
        """The mounts of the service's containers."""
        container = self.task_template.container_spec
        return container.mounts if container else ()

    @property
    def swap_settings(self) -> tuple[int | None, int | None] | None:
        """The swap limit and the swappiness, or None if neither is set."""
        resources = self.task_template.resources
        if resources is None:
            return None
        if resources.swap_bytes is None and resources.memory_swappiness is None:
            return None
        return resources.swap_bytes, resources.memory_swappiness

    @property
    def constraints(self) -> tuple[str, ...]:
        """The placement constraints, as written."""
        placement = self.task_template.placement
        return placement.constraints if placement else ()

    @property
    def ports(self) -> tuple[PortConfig, ...]:
        """All published ports, of both modes."""
        return self.endpoint_spec.ports if self.endpoint_spec else ()

    @property
    def is_encrypted(self) -> bool:
        """Whether any of the service's networks is encrypted."""
        return any(network.is_encrypted for network in self.task_template.networks)

    @property
    def restarts_after_success(self) -> bool:
        """Whether a task that exits with 0 is replaced."""
        policy = self.task_template.restart_policy
        is_always = policy is None or policy.condition is RestartCondition.ANY
        return is_always and not self.mode.kind.is_job

    @property
    def runs_to_completion(self) -> bool:
        """Whether the tasks do their work and exit: those of a job, or of a one-shot service."""
        if self.mode.kind.is_job:
            return True
        return self.labels.get(ONE_SHOT_LABEL) == "yes" and not self.restarts_after_success

    @property
    def uses_vip(self) -> bool:
        """Whether names resolve to one virtual address."""
        return self.endpoint_spec is None or self.endpoint_spec.mode in ("", "vip")
