"""Parses the Docker Engine's JSON into the structs of `ports.engine`.

The private structs here mirror that JSON.  They declare only the fields in use, and the decoder
skips the others.  Go writes `null` for an empty list or map, and omits `omitempty` fields.  So such
fields are optional here, but not in the structs of `ports.engine`.
"""

from collections.abc import Mapping

import msgspec

from swarmd.errors import EngineError
from swarmd.model.storage.volumes import clean_paths
from swarmd.ports import (
    Container,
    ContainerEnd,
    EngineEvent,
    EngineInfo,
    EngineNetwork,
    Timestamp,
)
from swarmd.ports.engine import ContainerMount, EngineImage, Exec, Program
from swarmd.wire.hosts_file import is_hosts_file
from swarmd.wire.times import parse_rfc3339

_NANO = 1_000_000_000

#: The limit on the reported output of a health check.
_OUTPUT_CHARS = 300
#: How many checks in a row must fail, unless the container or its image says otherwise.
_DEFAULT_RETRIES = 3


class _Probe(msgspec.Struct, frozen=True, kw_only=True, rename="pascal"):
    exit_code: int = 0
    output: str = ""


class _Exec(msgspec.Struct, frozen=True, kw_only=True, rename="pascal"):
    running: bool = False
    exit_code: int | None = None


class _Healthcheck(msgspec.Struct, frozen=True, kw_only=True, rename="pascal"):
    retries: int = 0
    start_period: int = 0


class _Health(msgspec.Struct, frozen=True, kw_only=True, rename="pascal"):
    status: str = ""
    failing_streak: int = 0
    log: tuple[_Probe, ...] | None = None

    def verdict(self, check: _Healthcheck) -> str:
        """Return `Container.health`.

        The engine says "unhealthy" from a pause until a check passes, even if none has failed.  Only
        the number of failures tells that apart (moby daemon/container/health.go).
        """
        if self.status == "none":  # the check is switched off
            return ""
        retries = check.retries if check.retries > 0 else _DEFAULT_RETRIES
        if self.status == "unhealthy" and self.failing_streak < retries:
            return "interrupted"
        return self.status

    def failure(self) -> str:
        """Return the latest non-empty output of the failing checks.  An interrupted one prints none."""
        for probe in reversed(self.log or ()):
            if not probe.exit_code:
                break
            if probe.output.strip():
                return " ".join(probe.output.split())[-_OUTPUT_CHARS:]
        return ""


class _State(msgspec.Struct, frozen=True, kw_only=True, rename="pascal"):
    status: str = ""
    pid: int = 0
    exit_code: int = 0
    error: str = ""
    oom_killed: bool = msgspec.field(default=False, name="OOMKilled")
    started_at: str = ""
    finished_at: str = ""
    health: _Health | None = None


class _Config(msgspec.Struct, frozen=True, kw_only=True, rename="pascal"):
    hostname: str = ""
    image: str = ""
    stop_signal: str = ""
    tty: bool = False
    labels: dict[str, str] | None = None
    healthcheck: _Healthcheck | None = None


class _ProgramConfig(msgspec.Struct, frozen=True, kw_only=True, rename="pascal"):
    user: str = ""
    env: list[str] | None = None
    working_dir: str = ""


class _Program(msgspec.Struct, frozen=True, kw_only=True, rename="pascal"):
    path: str = ""
    args: list[str] | None = None
    config: _ProgramConfig = _ProgramConfig()


class _IPAMConfig(msgspec.Struct, frozen=True, kw_only=True):
    ipv4_address: str = msgspec.field(default="", name="IPv4Address")


class _Endpoint(msgspec.Struct, frozen=True, kw_only=True, rename="pascal"):
    ip_address: str = msgspec.field(default="", name="IPAddress")
    ipam_config: _IPAMConfig | None = msgspec.field(default=None, name="IPAMConfig")
    mac_address: str = ""
    aliases: list[str] | None = None


class _HostConfig(msgspec.Struct, frozen=True, kw_only=True, rename="pascal"):
    dns: list[str] | None = None


class _Binding(msgspec.Struct, frozen=True, kw_only=True, rename="pascal"):
    host_port: str = ""


class _NetworkSettings(msgspec.Struct, frozen=True, kw_only=True, rename="pascal"):
    networks: dict[str, _Endpoint | None] | None = None
    ports: dict[str, list[_Binding] | None] | None = None


class _Mount(msgspec.Struct, frozen=True, kw_only=True, rename="pascal"):
    type: str = ""
    name: str = ""
    source: str = ""
    destination: str = ""
    is_writable: bool = msgspec.field(name="RW", default=False)


class _Inspected(msgspec.Struct, frozen=True, kw_only=True, rename="pascal"):
    id: str
    name: str = ""
    image: str = ""
    state: _State = _State()
    config: _Config = _Config()
    host_config: _HostConfig = _HostConfig()
    mounts: list[_Mount] | None = None
    network_settings: _NetworkSettings = _NetworkSettings()


class _ListedEndpoint(msgspec.Struct, frozen=True, kw_only=True):
    #: This id changes each time the container starts.
    endpoint_id: str = msgspec.field(default="", name="EndpointID")


class _ListedNetworks(msgspec.Struct, frozen=True, kw_only=True, rename="pascal"):
    networks: dict[str, _ListedEndpoint | None] | None = None


class _Listed(msgspec.Struct, frozen=True, kw_only=True, rename="pascal"):
    id: str
    names: list[str] | None = None
    state: str = ""
    labels: dict[str, str] | None = None
    network_settings: _ListedNetworks = _ListedNetworks()

    @property
    def mark(self) -> str:
        """A text that changes when the container is started, stopped, renamed or reconnected."""
        endpoints = self.network_settings.networks or {}
        ids = sorted(
            (name, endpoint.endpoint_id if endpoint else "") for name, endpoint in endpoints.items()
        )
        return f"{self.state} {self.names} {ids}"


class _Identified(msgspec.Struct, frozen=True, kw_only=True, rename="pascal"):
    id: str


class _Warned(msgspec.Struct, frozen=True, kw_only=True, rename="pascal"):
    warnings: list[str] | None = None


class _Swarm(msgspec.Struct, frozen=True, kw_only=True, rename="pascal"):
    local_node_state: str = ""


class _Generic(msgspec.Struct, frozen=True, kw_only=True, rename="pascal"):
    kind: str
    value: int | str


class _GenericResource(msgspec.Struct, frozen=True, kw_only=True, rename="pascal"):
    discrete_resource_spec: _Generic | None = None
    named_resource_spec: _Generic | None = None


class _Firewall(msgspec.Struct, frozen=True, kw_only=True, rename="pascal"):
    driver: str = ""


class _Containerd(msgspec.Struct, frozen=True, rename="pascal"):
    address: str = ""


class _ImageStore(msgspec.Struct, frozen=True, rename="pascal"):
    driver_status: list[list[str]] | None = None
    containerd: _Containerd | None = None


class _Info(msgspec.Struct, frozen=True, kw_only=True, rename="pascal"):
    id: str = msgspec.field(default="", name="ID")
    name: str = ""
    os_type: str = msgspec.field(default="", name="OSType")
    architecture: str = ""
    cpus: int = msgspec.field(default=0, name="NCPU")
    mem_total: int = 0
    server_version: str = ""
    logging_driver: str = ""
    labels: list[str] | None = None
    plugins: dict[str, list[str] | None] | None = None
    swarm: _Swarm | None = None
    security_options: list[str] | None = None
    docker_root_dir: str = ""
    live_restore_enabled: bool = False
    memory_limit: bool = True
    firewall_backend: _Firewall = _Firewall()
    generic_resources: list[_GenericResource] | None = None


class _Version(msgspec.Struct, frozen=True, kw_only=True, rename="pascal"):
    api_version: str = ""
    min_api_version: str = msgspec.field(default="", name="MinAPIVersion")


class _Actor(msgspec.Struct, frozen=True, kw_only=True):
    id: str = msgspec.field(default="", name="ID")
    attributes: dict[str, str] | None = msgspec.field(default=None, name="Attributes")


class _Event(msgspec.Struct, frozen=True, kw_only=True):
    type: str = msgspec.field(default="", name="Type")
    action: str = msgspec.field(default="", name="Action")
    actor: _Actor = msgspec.field(default=_Actor(), name="Actor")
    time_nano: int = msgspec.field(default=0, name="timeNano")


class _Network(msgspec.Struct, frozen=True, kw_only=True, rename="pascal"):
    id: str
    name: str = ""
    driver: str = ""
    labels: dict[str, str] | None = None
    options: dict[str, str] | None = None


class _Problem(msgspec.Struct, frozen=True, kw_only=True):
    message: str = ""


class _Progress(msgspec.Struct, frozen=True, kw_only=True, rename="camel"):
    status: str = ""
    #: The older form of `error_detail`, which engines may leave out one day.
    error: str = ""
    error_detail: _Problem = _Problem()


def decoded[S](data: bytes, kind: type[S]) -> S:
    """Decode JSON as `kind`.  Raises EngineError (502) if it does not match."""
    try:
        return msgspec.json.decode(data, type=kind)
    except (msgspec.DecodeError, UnicodeDecodeError) as error:
        raise EngineError(502, f"the engine's answer cannot be read: {error}") from error


def timestamp(text: str) -> Timestamp:
    """Parse RFC 3339 into nanoseconds since 1970.  Return 0 for Go's zero time or invalid text."""
    try:
        return parse_rfc3339(text)
    except ValueError:
        return 0


def container(data: bytes) -> Container:
    """Parse the response of `GET /containers/{id}/json`."""
    inspected = decoded(data, _Inspected)
    state = inspected.state
    health = state.health or _Health()
    check = inspected.config.healthcheck or _Healthcheck()
    networks = inspected.network_settings.networks or {}
    volumes = [mount for mount in inspected.mounts or () if mount.type == "volume"]
    return Container(
        id=inspected.id,
        name=inspected.name.removeprefix("/"),
        labels=inspected.config.labels or {},
        status=state.status,
        pid=state.pid,
        exit_code=state.exit_code,
        error=state.error,
        oom_killed=state.oom_killed,
        health=health.verdict(check),
        health_start_period=check.start_period,
        health_output=health.failure(),
        has_volumes=bool(volumes),
        mounts=tuple(
            ContainerMount(target=mount.destination, path=mount.source, volume=mount.name)
            for mount in inspected.mounts or ()
            if mount.is_writable and mount.type in ("bind", "volume")
            if not is_hosts_file(mount.source)
        ),
        has_hosts_file=any(is_hosts_file(mount.source) for mount in inspected.mounts or ()),
        started_at=timestamp(state.started_at),
        finished_at=timestamp(state.finished_at),
        image=inspected.config.image,
        image_id=inspected.image,
        stop_signal=inspected.config.stop_signal,
        addresses={
            name: endpoint.ip_address
            for name, endpoint in networks.items()
            if endpoint and endpoint.ip_address
        },
        ends={name: _build_endpoint(inspected.id, end) for name, end in networks.items() if end},
        hostname=inspected.config.hostname,
        name_servers=tuple(inspected.host_config.dns or ()),
        ports=_bound_ports(inspected.network_settings.ports or {}),
    )


def _build_endpoint(container_id: str, endpoint: _Endpoint) -> ContainerEnd:
    static_address = endpoint.ipam_config.ipv4_address if endpoint.ipam_config else ""
    # Up to API 1.44 the aliases include the container's short id.
    aliases = (alias for alias in endpoint.aliases or () if alias != container_id[:12])
    return ContainerEnd(
        address=static_address or endpoint.ip_address,
        mac=endpoint.mac_address,
        aliases=tuple(aliases),
    )


def _bound_ports(
    ports: Mapping[str, list[_Binding] | None],
) -> tuple[tuple[str, int, int], ...]:
    """Return the sorted (protocol, target, published) ports.  IPv4 and IPv6 bindings count once."""
    bound = set()
    for name, bindings in ports.items():
        target, _, protocol = name.partition("/")
        for binding in bindings or ():
            if binding.host_port.isdecimal() and target.isdecimal():
                bound.add((protocol or "tcp", int(target), int(binding.host_port)))
    return tuple(sorted(bound))


def is_tty(data: bytes) -> bool:
    """Whether an inspected container has a terminal, and so an unframed log."""
    return decoded(data, _Inspected).config.tty


def identifier(data: bytes) -> str:
    """Return the `Id` in the response to a create."""
    return decoded(data, _Identified).id


def list_warnings(data: bytes) -> list[str]:
    """Return the `Warnings` in the response to a create."""
    return decoded(data, _Warned).warnings or []


def program(data: bytes) -> Program:
    """Parse how a container starts, from `GET /containers/{id}/json`."""
    inspected = decoded(data, _Program)
    assignments = (line.partition("=") for line in inspected.config.env or ())
    return Program(
        user=inspected.config.user,
        command=(inspected.path, *(inspected.args or ())),
        variables={name: value for name, _, value in assignments},
        working_dir=inspected.config.working_dir,
    )


def execution(data: bytes) -> Exec:
    """Parse the response of `GET /exec/{id}/json`."""
    parsed = decoded(data, _Exec)
    return Exec(is_running=parsed.running, exit_code=parsed.exit_code)


def members(data: bytes, label: str) -> dict[str, str]:
    """Map id to change marker for the listed containers that lack `label`."""
    listed = decoded(data, list[_Listed])
    return {
        container.id: container.mark
        for container in listed
        if label not in (container.labels or {})
    }


def ids_by_name(data: bytes, label: str) -> dict[str, str]:
    """Map name to id for the listed containers that lack `label`."""
    return {
        name.removeprefix("/"): container.id
        for container in decoded(data, list[_Listed])
        if label not in (container.labels or {})
        for name in container.names or ()
    }


def identifiers(data: bytes) -> tuple[str, ...]:
    """Return the `Id` of each item in a JSON list."""
    return tuple(item.id for item in decoded(data, list[_Identified]))


def info(data: bytes, version: bytes, api_version: str) -> EngineInfo:
    """Parse `GET /info` and `GET /version`.  `api_version` is the negotiated version."""
    parsed = decoded(data, _Info)
    parsed_version = decoded(version, _Version)
    pairs = (label.partition("=") for label in parsed.labels or ())
    return EngineInfo(
        id=parsed.id,
        hostname=parsed.name,
        os=parsed.os_type,
        architecture=parsed.architecture,
        nano_cpus=parsed.cpus * _NANO,
        memory_bytes=parsed.mem_total,
        engine_version=parsed.server_version,
        api_version=api_version,
        min_api_version=parsed_version.min_api_version,
        labels={key: value for key, _, value in pairs},
        plugins=tuple(
            sorted(
                (kind, name)
                for kind, names in (parsed.plugins or {}).items()
                for name in names or ()
            )
        ),
        swarm_state=(parsed.swarm.local_node_state if parsed.swarm else "") or "inactive",
        security_options=tuple(parsed.security_options or ()),
        has_live_restore=parsed.live_restore_enabled,
        root_dir=parsed.docker_root_dir,
        can_limit_memory=parsed.memory_limit,
        has_nftables=parsed.firewall_backend.driver.startswith("nftables"),
        generic_resources=tuple(
            (spec.kind, spec.value)
            for resource in parsed.generic_resources or ()
            if (spec := resource.discrete_resource_spec or resource.named_resource_spec) is not None
        ),
    )


def logs_to_json(data: bytes) -> bool:
    """Whether `GET /info` shows the default log driver, `json-file`."""
    return decoded(data, _Info).logging_driver == "json-file"


def has_containerd_store(data: bytes) -> bool:
    """Whether `GET /info` shows the containerd image store."""
    status = decoded(data, _ImageStore).driver_status
    return ["driver-type", "io.containerd.snapshotter.v1"] in (status or ())


def keeps_images_outside(data: bytes) -> bool:
    """Whether `GET /info` shows the containerd store in the host's containerd, not the engine's."""
    store = decoded(data, _ImageStore)
    address = store.containerd.address if store.containerd else ""
    return has_containerd_store(data) and address.endswith("/run/containerd/containerd.sock")


def event(line: bytes) -> EngineEvent:
    """Parse one line of `GET /events`.  The labels are the actor's attributes, such as `name`."""
    parsed = decoded(line, _Event)
    return EngineEvent(
        type=parsed.type,
        action=parsed.action,
        id=parsed.actor.id,
        labels=parsed.actor.attributes or {},
        at=parsed.time_nano,
    )


def networks(data: bytes) -> tuple[EngineNetwork, ...]:
    """Parse the response of `GET /networks`."""
    return tuple(
        EngineNetwork(
            id=network.id,
            name=network.name,
            driver=network.driver,
            labels=network.labels or {},
            options=network.options or {},
        )
        for network in decoded(data, list[_Network])
    )


def problem(data: bytes) -> str:
    """Return the message of an error response, or the body's text if it is not Docker's JSON."""
    try:
        return msgspec.json.decode(data, type=_Problem).message
    except msgspec.DecodeError, UnicodeDecodeError:
        return data.decode(errors="replace").strip()


class _RootFS(msgspec.Struct, frozen=True, rename="pascal"):
    layers: tuple[str, ...] | None = None


class _ImageConfig(msgspec.Struct, frozen=True, rename="pascal"):
    volumes: dict[str, object] | None = None


class _Image(msgspec.Struct, frozen=True, rename="pascal"):
    id: str
    repo_tags: tuple[str, ...] | None = None
    architecture: str = ""
    root_fs: _RootFS = msgspec.field(default=_RootFS(), name="RootFS")
    repo_digests: tuple[str, ...] | None = None
    config: _ImageConfig | None = None
    size: int = 0


class _Configured(msgspec.Struct, frozen=True, rename="pascal"):
    config: _ImageConfig


def declared_volumes(data: bytes) -> tuple[str, ...]:
    """Return the volume paths that an inspected container has inherited from its image."""
    return clean_paths(decoded(data, _Configured).config.volumes or ())


def image_names(data: bytes) -> list[str]:
    """Return the tags in the response of `GET /images/json`."""
    return [name for image in decoded(data, list[_Image]) for name in image.repo_tags or ()]


def image(data: bytes) -> EngineImage:
    """Parse the response of `GET /images/NAME/json`."""
    parsed = decoded(data, _Image)
    # The containerd store also lists here each digest by which the image was pulled.
    tags = tuple(name for name in parsed.repo_tags or () if "@" not in name)
    layers = parsed.root_fs.layers or ()
    return EngineImage(
        id=parsed.id,
        tags=tags,
        architecture=parsed.architecture,
        layers=layers,
        repo_digests=parsed.repo_digests or (),
        volumes=clean_paths((parsed.config or _ImageConfig()).volumes or ()),
        size_bytes=parsed.size,
    )


def pull_progress(line: bytes) -> tuple[str, str]:
    """Return the status and the error in a line of a pull's progress.  Either may be empty."""
    progress = decoded(line, _Progress)
    return progress.status, progress.error_detail.message or progress.error
