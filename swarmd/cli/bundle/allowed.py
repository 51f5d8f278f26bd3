"""Lists the fields of each API response that may go into a bug report.  Pure.

A *shape* is an allowlist: it maps each permitted field of an object to that field's own shape, or
to a function that redacts the value.  The shape of a list is the shape of its items.  A field that
a later engine or swarmd adds stays out until it is listed here.  A `Gist` redacts free text: it
keeps known phrases and names, and puts `GAP` in place of the rest.
"""

import re
from collections.abc import Callable, Mapping
from typing import Any

from swarmd.cli.bundle.gist import GAP, Gist
from swarmd.client.http import Json
from swarmd.model.names import NAMESPACE_LABEL
from swarmd.model.settings import SETTINGS

type Shape = Mapping[str, Shape] | Callable[[Any], Any]

_URL = re.compile(r"(?<![a-z])(?!unix://)[a-z]{2,12}://\S*", re.IGNORECASE)
#: Values of settings that are a switch, a count, a share or a duration.
_PLAIN_SETTING = re.compile(r"yes|no|([0-9]{1,4}(%|ms|s|m|h)?)")
_CONSTRAINT = re.compile(r"\s*(node|engine)\.[\w.-]+\s*[=!<>]*")
#: Matches the Compose key of a change in the history, without the names nested below it.
_CHANGED = re.compile(r"(deploy\.)?[a-z_]*")
#: The fields of log entries that hold ids, names, addresses and numbers.
_LOG_FIELDS = frozenset(
    """action address answer are_sealed asks_for at bytes change container engine file former_term from had
    has_ended host hosts image index last limit_s lines lock loop managers member method network
    networks new node offset_s old pause_s peer phase port program raft_id replicas retry_s role route
    service session stack state status task term to tried_for_s version what""".split()  # noqa: SIM905
)


def kept(value: Any, shape: Shape) -> Any:
    """Return the parts of a decoded response that the shape allows."""
    if value is None:
        return None
    if callable(shape):
        return shape(value)
    if isinstance(value, list):
        return [kept(item, shape) for item in value]
    return {name: kept(value[name], inner) for name, inner in shape.items() if name in value}


def _redact(value: Any) -> Any:
    """Redact the URLs in a scalar or a list.  An object is dropped, because it needs a shape."""
    if isinstance(value, list):
        return [_redact(item) for item in value]
    if isinstance(value, dict):
        return GAP
    return _URL.sub(GAP, value) if isinstance(value, str) else value


def _build_shape(plain: str = "", **parts: Shape) -> dict[str, Shape]:
    """Build a shape from the space-separated names of plain fields, and the shapes of others."""
    return {**dict.fromkeys(plain.split(), _redact), **parts}


def _describe_count(values: Any) -> str:
    return f"{len(values)} left out" if values else "none"


def _redact_labels(labels: Json) -> Json:
    """Keep the stack's name and swarmd's own labels, but redact any value that is not simple."""
    settings = {
        name: text if _PLAIN_SETTING.fullmatch(text) else GAP
        for name, text in labels.items()
        if name in SETTINGS
    }
    return {**kept(labels, _build_shape(NAMESPACE_LABEL)), **settings}


def _redact_constraints(constraints: list[str]) -> list[str]:
    """Remove the values from constraints, because they may be the values of labels."""
    return [_matched_prefix(_CONSTRAINT, text) + GAP for text in constraints]


def _redact_changed_field(field: str) -> str:
    return _matched_prefix(_CHANGED, field)


def _matched_prefix(pattern: re.Pattern[str], text: str) -> str:
    match = pattern.match(text)
    return match[0] if match else ""


_META = _build_shape("ID CreatedAt UpdatedAt", Version=_build_shape("Index"))
_DRIVER = _build_shape("Name", Options=_describe_count)
_AMOUNTS = _build_shape("NanoCPUs MemoryBytes Pids")
_PORT = _build_shape("Protocol TargetPort PublishedPort PublishMode")
_ROLLING = _build_shape("Parallelism Delay FailureAction Monitor MaxFailureRatio Order")
_TASK_SPEC = _build_shape(
    "ForceUpdate Runtime",
    ContainerSpec=_build_shape(
        "Image Init TTY ReadOnly StopSignal StopGracePeriod CapabilityAdd CapabilityDrop",
        Command=_describe_count,
        Args=_describe_count,
        Env=_describe_count,
        Healthcheck=_build_shape("Interval Timeout Retries StartPeriod StartInterval"),
        Mounts=_build_shape(
            "Type Target ReadOnly", VolumeOptions=_build_shape(DriverConfig=_DRIVER)
        ),
        Secrets=_build_shape("SecretName"),
        Configs=_build_shape("ConfigName"),
    ),
    Resources=_build_shape(Limits=_AMOUNTS, Reservations=_AMOUNTS),
    RestartPolicy=_build_shape("Condition Delay MaxAttempts Window"),
    Placement=_build_shape(
        "MaxReplicas", Constraints=_redact_constraints, Preferences=_describe_count
    ),
    Networks=_build_shape("Target"),
    LogDriver=_DRIVER,
)
VERSION = _build_shape(
    "Version ApiVersion MinAPIVersion Os Arch KernelVersion",
    Components=_build_shape("Name Version"),
)
LEVELS = _build_shape(
    "FeatureLevel",
    Nodes=lambda nodes: {
        key: kept(node, _build_shape("Version FeatureLevel")) for key, node in nodes.items()
    },
)
NETWORK = _build_shape(
    "Name Id Created Scope Driver EnableIPv6 Internal Attachable Ingress",
    IPAM=_build_shape("Driver", Config=_build_shape("Subnet IPRange Gateway")),
    Options=lambda options: {"Count": len(options), "IsEncrypted": "encrypted" in options},
    Labels=_redact_labels,
)
#: Volumes' names are left out, because they are the sources of mounts.
VOLUMES = _build_shape(Volumes=_build_shape("NodeID Stack Driver State SizeBytes OldSince"))
DAEMON = _build_shape(
    "Hostname",
    Versions=_build_shape("swarmd Python Kernel"),
    Settings=_build_shape(
        "hosts engine state_dir log_level log_format swarm_default_advertise_addr metrics_addr "
        "grants allow_secret_copies encrypted_port",
        node_generic_resources=_describe_count,
    ),
)


def info(gist: Gist) -> Shape:
    """Return the shape of `/info`: the queried node's engine, and the swarm's settings."""
    spec = _build_shape(
        Labels=_redact_labels,
        Orchestration=_build_shape("TaskHistoryRetentionLimit"),
        Raft=_build_shape("SnapshotInterval LogEntriesForSlowFollowers ElectionTick HeartbeatTick"),
        Dispatcher=_build_shape("HeartbeatPeriod"),
        CAConfig=_build_shape("NodeCertExpiry", ExternalCAs=_describe_count),
        TaskDefaults=_build_shape(LogDriver=_DRIVER),
        EncryptionConfig=_build_shape("AutoLockManagers"),
    )
    cluster = _build_shape(
        "RootRotationInProgress DataPathPort DefaultAddrPool SubnetSize", Spec=spec
    )
    return _build_shape(
        "Name Containers ContainersRunning Images Driver LoggingDriver CgroupDriver CgroupVersion "
        "KernelVersion OperatingSystem Architecture NCPU MemTotal ServerVersion SystemTime "
        "LiveRestoreEnabled",
        Swarm=_build_shape(
            "NodeID NodeAddr LocalNodeState ControlAvailable Nodes Managers",
            Error=gist,
            RemoteManagers=_build_shape("NodeID Addr"),
            Cluster={**_META, **cluster},
        ),
    )


def node(gist: Gist) -> Shape:
    """Return the shape of a node, without its certificates."""
    return _META | _build_shape(
        Spec=_build_shape("Role Availability", Labels=_redact_labels),
        Description=_build_shape(
            "Hostname",
            Platform=_build_shape("Architecture OS"),
            Resources=_AMOUNTS,
            Engine=_build_shape("EngineVersion"),
        ),
        Status=_build_shape("State Addr", Message=gist),
        ManagerStatus=_build_shape("Leader Reachability Addr"),
    )


def service(gist: Gist) -> Shape:
    """Return the shape of a service, without its previous spec."""
    mode = _build_shape(
        Replicated=_build_shape("Replicas"),
        Global=_build_shape(),
        ReplicatedJob=_build_shape("MaxConcurrent TotalCompletions"),
        GlobalJob=_build_shape(),
    )
    return _META | _build_shape(
        Spec=_build_shape(
            "Name",
            Labels=_redact_labels,
            TaskTemplate=_TASK_SPEC,
            Mode=mode,
            UpdateConfig=_ROLLING,
            RollbackConfig=_ROLLING,
            EndpointSpec=_build_shape("Mode", Ports=_PORT),
        ),
        Endpoint=_build_shape(Ports=_PORT, VirtualIPs=_build_shape("NetworkID Addr")),
        UpdateStatus=_build_shape("State StartedAt CompletedAt", Message=gist),
        ServiceStatus=_build_shape("RunningTasks DesiredTasks CompletedTasks JobState"),
    )


def task(gist: Gist) -> Shape:
    """Return the shape of a task, which keeps only the image of its spec."""
    return _META | _build_shape(
        "ServiceID Slot NodeID DesiredState",
        Spec=_build_shape(ContainerSpec=_build_shape("Image")),
        Status=_build_shape(
            "Timestamp State",
            Message=gist,
            Err=gist,
            ContainerStatus=_build_shape("ContainerID ExitCode"),
        ),
        NetworksAttachments=_build_shape("Addresses", Network=_build_shape("ID")),
    )


def history(gist: Gist) -> Shape:
    """Return the shape of the history, without who caused an event and the changed values."""
    event = _build_shape(
        "Number Time Kind ID Name ServiceID NodeID Hostname Action",
        Text=gist,
        Fields=_build_shape(Field=_redact_changed_field),
        Reason=_build_shape("Cause"),
    )
    return _build_shape("HasMore Since TasksSince", Events=event)


def problem(gist: Gist) -> Shape:
    """Return the shape of a problem.

    Its key, title and command may name a route, a registry or a receiver.  The key is therefore
    replaced by a number, the title is reduced to its gist, and the command is left out.
    """
    numbers: dict[str, int] = {}

    def number(key: str) -> int | None:
        return numbers.setdefault(key, len(numbers) + 1) if key else None

    plain = "Kind Severity Since Stack ServiceID NodeID TaskID"
    return _build_shape(plain, Key=number, Follows=number, Title=gist, Cause=gist)


def doctor(gist: Gist) -> Shape:
    """Return the shape of the report of `swarmd doctor`.

    A finding keeps its full text only if the daemon says that the text quotes no outside data.
    """

    def finding(entry: Json) -> Any:
        text = _redact if entry.get("MayQuote") is False else gist
        return kept(entry, _build_shape("Node Severity", Text=text, Remedy=text))

    return _build_shape(
        "Nodes InLine", Findings=lambda entries: [finding(entry) for entry in entries]
    )


def log_entry(entry: Json, gist: Gist) -> Json:
    """Return the allowed parts of an entry of a daemon's log."""
    fields = entry["Fields"].items()
    return {
        **kept(entry, _build_shape("Number TimeNano Level")),
        "Event": _redact(entry["Event"]) if entry["IsFixed"] else gist(entry["Event"]),
        "Fields": {
            key: _redact(text) if key in _LOG_FIELDS else gist(text) for key, text in fields
        },
        "Traceback": gist.of_traceback(entry["Traceback"]),
    }
