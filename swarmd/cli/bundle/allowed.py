"""The fields of each answer that may go into a bug report.  Pure.

A shape names the fields of an object, each with its own shape or a function.  A list has the shape of
its items.  A field that a later engine or swarmd adds stays out until it is listed here.
"""

import re
from collections.abc import Callable, Mapping
from typing import Any, TypeAlias

from swarmd.cli.bundle.gist import GAP, Gist
from swarmd.client.http import Json
from swarmd.model.names import NAMESPACE_LABEL
from swarmd.model.settings import SETTINGS

Shape: TypeAlias = Mapping[str, "Shape"] | Callable[[Any], Any]

_URL = re.compile(r"(?<![a-z])(?!unix://)[a-z]{2,12}://\S*", re.IGNORECASE)
#: Values of settings that are a switch, a count, a share or a duration.
_PLAIN_SETTING = re.compile(r"yes|no|([0-9]{1,4}(%|ms|s|m|h)?)")
_CONSTRAINT = re.compile(r"\s*(node|engine)\.[\w.-]+\s*[=!<>]*")
#: What the history says has changed: a key of a Compose file, without the names below it.
_CHANGED = re.compile(r"(deploy\.)?[a-z_]*")
#: The fields of log entries that hold ids, names, addresses and numbers.
_LOG_FIELDS = frozenset(
    """action address answer are_sealed asks_for at bytes change container engine file former_term from had
    has_ended host hosts image index last limit_s lines lock loop managers member method network
    networks new node offset_s old pause_s peer phase port program raft_id replicas retry_s role route
    service session stack state status task term to tried_for_s version what""".split()  # noqa: SIM905
)


def kept(value: Any, shape: Shape) -> Any:
    """What the shape allows of a decoded answer."""
    if value is None:
        return None
    if callable(shape):
        return shape(value)
    if isinstance(value, list):
        return [kept(item, shape) for item in value]
    return {name: kept(value[name], inner) for name, inner in shape.items() if name in value}


def _plain(value: Any) -> Any:
    """A number, a text without URLs, or a list of those.  An object needs a shape."""
    if isinstance(value, list):
        return [_plain(item) for item in value]
    if isinstance(value, dict):
        return GAP
    return _URL.sub(GAP, value) if isinstance(value, str) else value


def _only(plain: str = "", **parts: Shape) -> dict[str, Shape]:
    return {**dict.fromkeys(plain.split(), _plain), **parts}


def _count(values: Any) -> str:
    return f"{len(values)} left out" if values else "none"


def _labels(labels: Json) -> Json:
    """The stack's name, and which of swarmd's settings are used."""
    settings = {
        name: text if _PLAIN_SETTING.fullmatch(text) else GAP
        for name, text in labels.items()
        if name in SETTINGS
    }
    return {**kept(labels, _only(NAMESPACE_LABEL)), **settings}


def _constraints(constraints: list[str]) -> list[str]:
    """Without their values, which may be those of labels."""
    return [(found[0] if (found := _CONSTRAINT.match(text)) else "") + GAP for text in constraints]


def _changed(field: str) -> str:
    found = _CHANGED.match(field)
    return found[0] if found else ""


_META = _only("ID CreatedAt UpdatedAt", Version=_only("Index"))
_DRIVER = _only("Name", Options=_count)
_AMOUNTS = _only("NanoCPUs MemoryBytes Pids")
_PORT = _only("Protocol TargetPort PublishedPort PublishMode")
_ROLLING = _only("Parallelism Delay FailureAction Monitor MaxFailureRatio Order")
_TASK_SPEC = _only(
    "ForceUpdate Runtime",
    ContainerSpec=_only(
        "Image Init TTY ReadOnly StopSignal StopGracePeriod CapabilityAdd CapabilityDrop",
        Command=_count,
        Args=_count,
        Env=_count,
        Healthcheck=_only("Interval Timeout Retries StartPeriod StartInterval"),
        Mounts=_only("Type Target ReadOnly", VolumeOptions=_only(DriverConfig=_DRIVER)),
        Secrets=_only("SecretName"),
        Configs=_only("ConfigName"),
    ),
    Resources=_only(Limits=_AMOUNTS, Reservations=_AMOUNTS),
    RestartPolicy=_only("Condition Delay MaxAttempts Window"),
    Placement=_only("MaxReplicas", Constraints=_constraints, Preferences=_count),
    Networks=_only("Target"),
    LogDriver=_DRIVER,
)
VERSION = _only(
    "Version ApiVersion MinAPIVersion Os Arch KernelVersion", Components=_only("Name Version")
)
LEVELS = _only(
    "FeatureLevel",
    Nodes=lambda nodes: {
        key: kept(node, _only("Version FeatureLevel")) for key, node in nodes.items()
    },
)
NETWORK = _only(
    "Name Id Created Scope Driver EnableIPv6 Internal Attachable Ingress",
    IPAM=_only("Driver", Config=_only("Subnet IPRange Gateway")),
    Options=lambda options: {"Count": len(options), "IsEncrypted": "encrypted" in options},
    Labels=_labels,
)
#: Their names are the sources of mounts, which are left out.
VOLUMES = _only(Volumes=_only("NodeID Stack Driver State SizeBytes OldSince"))
DAEMON = _only(
    "Hostname",
    Versions=_only("swarmd Python Kernel"),
    Settings=_only(
        "hosts engine state_dir log_level log_format swarm_default_advertise_addr metrics_addr "
        "grants allow_secret_copies encrypted_port",
        node_generic_resources=_count,
    ),
)


def info(gist: Gist) -> Shape:
    """The engine of the node that is asked, and the swarm's settings."""
    spec = _only(
        Labels=_labels,
        Orchestration=_only("TaskHistoryRetentionLimit"),
        Raft=_only("SnapshotInterval LogEntriesForSlowFollowers ElectionTick HeartbeatTick"),
        Dispatcher=_only("HeartbeatPeriod"),
        CAConfig=_only("NodeCertExpiry", ExternalCAs=_count),
        TaskDefaults=_only(LogDriver=_DRIVER),
        EncryptionConfig=_only("AutoLockManagers"),
    )
    cluster = _only("RootRotationInProgress DataPathPort DefaultAddrPool SubnetSize", Spec=spec)
    return _only(
        "Name Containers ContainersRunning Images Driver LoggingDriver CgroupDriver CgroupVersion "
        "KernelVersion OperatingSystem Architecture NCPU MemTotal ServerVersion SystemTime "
        "LiveRestoreEnabled",
        Swarm=_only(
            "NodeID NodeAddr LocalNodeState ControlAvailable Nodes Managers",
            Error=gist,
            RemoteManagers=_only("NodeID Addr"),
            Cluster={**_META, **cluster},
        ),
    )


def node(gist: Gist) -> Shape:
    """A node, without its certificates."""
    return _META | _only(
        Spec=_only("Role Availability", Labels=_labels),
        Description=_only(
            "Hostname",
            Platform=_only("Architecture OS"),
            Resources=_AMOUNTS,
            Engine=_only("EngineVersion"),
        ),
        Status=_only("State Addr", Message=gist),
        ManagerStatus=_only("Leader Reachability Addr"),
    )


def service(gist: Gist) -> Shape:
    """A service, without its previous spec."""
    mode = _only(
        Replicated=_only("Replicas"),
        Global=_only(),
        ReplicatedJob=_only("MaxConcurrent TotalCompletions"),
        GlobalJob=_only(),
    )
    return _META | _only(
        Spec=_only(
            "Name",
            Labels=_labels,
            TaskTemplate=_TASK_SPEC,
            Mode=mode,
            UpdateConfig=_ROLLING,
            RollbackConfig=_ROLLING,
            EndpointSpec=_only("Mode", Ports=_PORT),
        ),
        Endpoint=_only(Ports=_PORT, VirtualIPs=_only("NetworkID Addr")),
        UpdateStatus=_only("State StartedAt CompletedAt", Message=gist),
        ServiceStatus=_only("RunningTasks DesiredTasks CompletedTasks JobState"),
    )


def task(gist: Gist) -> Shape:
    """A task, with only the image of its spec."""
    return _META | _only(
        "ServiceID Slot NodeID DesiredState",
        Spec=_only(ContainerSpec=_only("Image")),
        Status=_only(
            "Timestamp State", Message=gist, Err=gist, ContainerStatus=_only("ContainerID ExitCode")
        ),
        NetworksAttachments=_only("Addresses", Network=_only("ID")),
    )


def history(gist: Gist) -> Shape:
    """Events, without who caused them and without the values that changed."""
    event = _only(
        "Number Time Kind ID Name ServiceID NodeID Hostname Action",
        Text=gist,
        Fields=_only(Field=_changed),
        Reason=_only("Cause"),
    )
    return _only("HasMore Since TasksSince", Events=event)


def problem(gist: Gist) -> Shape:
    """A problem.  Its key, title and command may name a route, a registry or a receiver."""
    numbers: dict[str, int] = {}

    def number(key: str) -> int | None:
        return numbers.setdefault(key, len(numbers) + 1) if key else None

    plain = "Kind Severity Since Stack ServiceID NodeID TaskID"
    return _only(plain, Key=number, Follows=number, Title=gist, Cause=gist)


def doctor(gist: Gist) -> Shape:
    """The findings.  One is whole only if the daemon says that it quotes nothing."""

    def finding(one: Json) -> Any:
        text = _plain if one.get("MayQuote") is False else gist
        return kept(one, _only("Node Severity", Text=text, Remedy=text))

    return _only("Nodes InLine", Findings=lambda found: [finding(item) for item in found])


def log_entry(entry: Json, gist: Gist) -> Json:
    """An entry of a daemon's log."""
    fields = entry["Fields"].items()
    return {
        **kept(entry, _only("Number TimeNano Level")),
        "Event": _plain(entry["Event"]) if entry["IsFixed"] else gist(entry["Event"]),
        "Fields": {key: _plain(text) if key in _LOG_FIELDS else gist(text) for key, text in fields},
        "Traceback": gist.of_traceback(entry["Traceback"]),
    }
