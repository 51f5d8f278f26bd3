"""The types of the Compose model: the content of the files once it is checked and merged.

The model is what `stack config` prints, so it uses long syntax, and durations (`1m30s`) and sizes
(`"67108864"`) are canonical text.  It still contains the keys without effect, but these types omit
them.  Any key may be absent, because zero values are left out.  A zero is kept only where it
differs from an absent value, or if the files are read in *Compose's dialect*: as `docker compose`
reads them, and not as `docker stack deploy` does.
"""

from typing import TypedDict

#: A value of None means that the variable has no value, not even an empty one.
type Environment = dict[str, str | None]
type Labels = dict[str, str]


class Port(TypedDict, total=False):
    """A published port; without `published`, the cluster assigns the number."""

    mode: str
    target: int
    published: int
    #: an address or a prefix, in normal form
    host_ip: str
    protocol: str
    name: str


class BindOptions(TypedDict, total=False):
    """The options of a bind mount."""

    propagation: str
    create_host_path: bool


class VolumeOptions(TypedDict, total=False):
    """The options of a volume mount."""

    nocopy: bool
    subpath: str


class TmpfsOptions(TypedDict, total=False):
    """The options of a tmpfs mount; `size` is in bytes."""

    size: int
    mode: int
    #: The only option is `exec`, which comes from the service's key `tmpfs`.
    options: list[str]
    #: In Compose's dialect, whether `tmpfs` gives a `uid` or `gid` other than root's.
    has_owner: bool


class ImageOptions(TypedDict, total=False):
    """The options of an image mount."""

    subpath: str


#: The keys of a `Mount` that swarmd derives, and that cannot be written in a file.
DERIVED_MOUNT_KEYS = ("is_relative", "from_home", "is_on_node")


class Mount(TypedDict, total=False):
    """A mount; in a stack, `specs` refuses an option group of another type than `type`."""

    type: str
    source: str
    target: str
    read_only: bool
    consistency: str
    per: str
    #: In Compose's dialect, whether the source was written as a relative path or began with `~`.
    is_relative: bool
    #: In Compose's dialect, the source as it was written, if it began with `~`.
    from_home: str
    #: Whether `up` keeps it as a bind mount, even if the source is inside the project's folder.
    is_on_node: bool
    bind: BindOptions
    volume: VolumeOptions
    tmpfs: TmpfsOptions
    cluster: dict[str, str]
    image: ImageOptions


class Healthcheck(TypedDict, total=False):
    """How the engine finds out whether the container is healthy."""

    test: list[str]
    timeout: str
    interval: str
    retries: int
    start_period: str
    start_interval: str
    disable: bool


class UpdateConfig(TypedDict, total=False):
    """How an update or rollback proceeds."""

    parallelism: int
    delay: str
    failure_action: str
    monitor: str
    max_failure_ratio: float
    order: str


class Limits(TypedDict, total=False):
    """What the engine enforces; `cpus` in cores, `memory` in bytes."""

    cpus: str
    memory: str
    pids: int


class DiscreteResource(TypedDict, total=False):
    """A number of units that nodes offer."""

    kind: str
    value: int


class GenericResource(TypedDict, total=False):
    """A reservation of a generic resource; only discrete ones can be reserved."""

    discrete_resource_spec: DiscreteResource


class Reservations(TypedDict, total=False):
    """What the scheduler sets aside."""

    cpus: str
    memory: str
    generic_resources: list[GenericResource]


class Resources(TypedDict, total=False):
    """The limits and reservations of each task."""

    limits: Limits
    reservations: Reservations


class RestartPolicy(TypedDict, total=False):
    """What happens when a task ends."""

    condition: str
    delay: str
    max_attempts: int
    window: str


class Preference(TypedDict, total=False):
    """A placement preference: the label over whose values tasks are spread."""

    spread: str


class Placement(TypedDict, total=False):
    """Where tasks may and should run."""

    constraints: list[str]
    preferences: list[Preference]
    max_replicas_per_node: int


class Deploy(TypedDict, total=False):
    """The `deploy` section: settings for the swarm rather than the container."""

    mode: str
    replicas: int
    labels: Labels
    update_config: UpdateConfig
    rollback_config: UpdateConfig
    resources: Resources
    restart_policy: RestartPolicy
    placement: Placement
    endpoint_mode: str


class ServiceNetwork(TypedDict, total=False):
    """How a service takes part in a network."""

    aliases: list[str]
    ipv4_address: str
    ipv6_address: str
    driver_opts: Labels


class Reference(TypedDict, total=False):
    """The use of a secret or config."""

    source: str
    target: str
    uid: str
    gid: str
    mode: int


class Ulimit(TypedDict):
    """A resource limit of the container's processes."""

    soft: int
    hard: int


class Logging(TypedDict, total=False):
    """Where the container's output goes."""

    driver: str
    options: Labels


class CredentialSpec(TypedDict, total=False):
    """Windows' managed service accounts; exactly one is set."""

    config: str
    file: str
    registry: str


class Service(TypedDict, total=False):
    """One service; `environment` includes the variables of its env_file."""

    #: The value as it was written, which `deploy.ship.recipes` reads.
    build: object
    cap_add: list[str]
    cap_drop: list[str]
    command: list[str]
    configs: list[Reference]
    cpu_period: int
    cpu_quota: int
    credential_spec: CredentialSpec
    deploy: Deploy
    dns: list[str]
    dns_opt: list[str]
    dns_search: list[str]
    #: This key has an effect only in Compose's dialect.
    domainname: str
    entrypoint: list[str]
    environment: Environment
    extra_hosts: list[str]
    group_add: list[str]
    hostname: str
    healthcheck: Healthcheck
    image: str
    init: bool
    isolation: str
    labels: Labels
    logging: Logging
    networks: dict[str, ServiceNetwork | None]
    ports: list[Port]
    pull_policy: str
    read_only: bool
    restart: str
    secrets: list[Reference]
    #: This key is checked only in Compose's dialect.
    security_opt: list[str]
    stdin_open: bool
    stop_grace_period: str
    stop_signal: str
    sysctls: Labels
    tty: bool
    ulimits: dict[str, int | Ulimit]
    user: str
    oom_score_adj: int
    volumes: list[Mount]
    volumes_from: list[str]
    working_dir: str
    # The remaining keys are not written in files.  Translation adds them; see `translation`.
    #: The container labels that each key of the file became.
    options: dict[str, Labels]
    #: The condition to wait for, by the name of each dependency.
    waits_for: dict[str, str]
    #: The dependencies in `waits_for` that may be absent or fail.
    optional: list[str]
    #: Whether another service waits for this one to complete, although it is not a job.
    is_one_shot: bool
    #: The service whose network namespace this one joins.
    network_of: str
    #: The service whose PID namespace this one joins.
    pid_of: str
    #: The service whose IPC namespace this one joins.
    ipc_of: str
    #: `host` or `none`, in place of all other networks
    sole_network: str


class Pool(TypedDict, total=False):
    """One subnet, CIDR."""

    subnet: str
    ip_range: str
    gateway: str
    aux_addresses: Labels


class Ipam(TypedDict, total=False):
    """The subnets of a network."""

    driver: str
    config: list[Pool]
    options: Labels


class Network(TypedDict, total=False):
    """A network; an external one always has its full name in `name`."""

    name: str
    driver: str
    driver_opts: Labels
    ipam: Ipam
    external: bool
    enable_ipv6: bool
    internal: bool
    attachable: bool
    labels: Labels


class Volume(TypedDict, total=False):
    """A named volume; an external one always has its full name in `name`."""

    name: str
    driver: str
    driver_opts: Labels
    #: In Compose's dialect, the absolute path of a relative `device`.  It is derived, not written.
    device_path: str
    external: bool
    labels: Labels


class FileObject(TypedDict, total=False):
    """A secret or config; its data is in a file, a variable of the client, or here (`content`)."""

    name: str
    file: str
    environment: str
    content: str
    external: bool
    labels: Labels
    driver: str
    driver_opts: Labels
    template_driver: str


class Model(TypedDict):
    """The merged content of all compose files."""

    version: str
    services: dict[str, Service]
    networks: dict[str, Network]
    volumes: dict[str, Volume]
    secrets: dict[str, FileObject]
    configs: dict[str, FileObject]
