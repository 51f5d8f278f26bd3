"""What `inspect` templates see: the API's JSON as values of the docker CLI's Go types.

The API leaves empty members out, but in Go they exist with their type's zero value.  A template
may therefore name them, while naming an unknown member is an error.  Structs are printed as
`{a b}`, durations as `1m30s`, and times as Go prints them.  `json` gives the API's original JSON.

Source: moby api/types/swarm (API 1.51).  The members are in the same order as there.
"""

import base64
from collections.abc import Mapping
from dataclasses import dataclass, field

from swarmd.cli.format.go_values import GoList, GoMap, GoStruct
from swarmd.cli.format.tables import Json, go_time
from swarmd.lib.golang import duration_text
from swarmd.lib.gotemplate.values import NilPointer


@dataclass(frozen=True)
class Plain:
    """A string, number or boolean."""

    zero: str | int | bool = ""

    def value(self, raw: object) -> object:
        """`raw`, or the type's zero value if it is None."""
        return self.zero if raw is None else raw


@dataclass(frozen=True)
class Untyped:
    """A type that is not declared here; fields that the API omits have no value."""

    def value(self, raw: object) -> object:
        """`raw` as Go maps, slices and plain values."""
        if isinstance(raw, Mapping):
            return GoMap(raw, {key: self.value(item) for key, item in raw.items()})
        if isinstance(raw, list):
            return GoList(raw, [self.value(item) for item in raw])
        return raw


@dataclass(frozen=True)
class Duration:
    """Go's `time.Duration`, which JSON has in nanoseconds."""

    def value(self, raw: object) -> object:
        """The duration as Go prints it."""
        return duration_text(raw if isinstance(raw, int) else 0)


@dataclass(frozen=True)
class Time:
    """Go's `time.Time`."""

    def value(self, raw: object) -> object:
        """The time as Go prints it."""
        return go_time(raw if isinstance(raw, str) else "0001-01-01T00:00:00Z")


@dataclass(frozen=True)
class Bytes:
    """A slice of bytes, which JSON has in Base64."""

    def value(self, raw: object) -> object:
        """The decoded bytes as a list of numbers, which is how Go prints them."""
        return GoList(raw, list(base64.b64decode(raw if isinstance(raw, str) else "")))


@dataclass(frozen=True)
class Listed:
    """A slice."""

    of: GoType

    def value(self, raw: object) -> object:
        """The converted items; null becomes an empty list."""
        items = raw if isinstance(raw, list) else []
        return GoList(items, [self.of.value(item) for item in items])


@dataclass(frozen=True)
class Mapped:
    """A map with string keys; `index` decides what a missing key gives."""

    of: GoType = field(default_factory=Plain)

    def value(self, raw: object) -> object:
        """The converted entries; null becomes an empty map."""
        items = raw if isinstance(raw, Mapping) else {}
        return GoMap(items, {key: self.of.value(item) for key, item in items.items()})


@dataclass(frozen=True)
class Pointer:
    """A pointer, usually to a struct, that may be nil."""

    to: GoType

    def value(self, raw: object) -> object:
        """The converted value, or a nil pointer."""
        if raw is not None:
            return self.to.value(raw)
        return NilPointer(f"*{self.to.name}" if isinstance(self.to, Struct) else "interface {}")


@dataclass(frozen=True)
class Struct:
    """A struct; its name appears in errors."""

    name: str
    members: Mapping[str, GoType]

    def value(self, raw: object) -> object:
        """All members, in their order."""
        given = raw if isinstance(raw, Mapping) else {}
        members = {name: of.value(given.get(name)) for name, of in self.members.items()}
        return GoStruct(self.name, given, members)


type GoType = Plain | Untyped | Duration | Time | Bytes | Listed | Mapped | Pointer | Struct


def node_value(found: Json) -> object:
    """A node's JSON as a Go value for templates."""
    return _NODE.value(found)


def service_value(found: Json) -> object:
    """A service's JSON as a Go value for templates."""
    return _SERVICE.value(found)


def secret_value(found: Json) -> object:
    """A secret's JSON as a Go value for templates."""
    return _SECRET.value(found)


def config_value(found: Json) -> object:
    """A config's JSON as a Go value for templates."""
    return _CONFIG.value(found)


def network_value(found: Json) -> object:
    """A network's JSON as a Go value; templates may use both `.Id` and `.ID`."""
    members = {name: of.value(found.get(name)) for name, of in _NETWORK.items()}
    return GoStruct("network.Inspect", found, {**members, "ID": found["Id"]})


# ---- the types

_TEXT = Plain()
_NUMBER = Plain(0)
_BOOLEAN = Plain(zero=False)
_DURATION = Duration()
_TIME = Time()
_TEXTS = Listed(_TEXT)
_LABELS = Mapped()
_ANY = Untyped()

_META: Mapping[str, GoType] = {
    "ID": _TEXT,
    "Version": Struct("swarm.Version", {"Index": _NUMBER}),
    "CreatedAt": _TIME,
    "UpdatedAt": _TIME,
}
_ANNOTATIONS: Mapping[str, GoType] = {"Name": _TEXT, "Labels": _LABELS}
_DRIVER = Pointer(Struct("swarm.Driver", {"Name": _TEXT, "Options": _LABELS}))
_PLATFORM = Struct("swarm.Platform", {"Architecture": _TEXT, "OS": _TEXT})
_RESOURCES = Struct(
    "swarm.Resources",
    {"NanoCPUs": _NUMBER, "MemoryBytes": _NUMBER, "GenericResources": Listed(_ANY)},
)

_NODE = Struct(
    "swarm.Node",
    {
        **_META,
        "Spec": Struct("swarm.NodeSpec", {**_ANNOTATIONS, "Role": _TEXT, "Availability": _TEXT}),
        "Description": Struct(
            "swarm.NodeDescription",
            {
                "Hostname": _TEXT,
                "Platform": _PLATFORM,
                "Resources": _RESOURCES,
                "Engine": Struct(
                    "swarm.EngineDescription",
                    {
                        "EngineVersion": _TEXT,
                        "Labels": _LABELS,
                        "Plugins": Listed(
                            Struct("swarm.PluginDescription", {"Type": _TEXT, "Name": _TEXT})
                        ),
                    },
                ),
                "TLSInfo": Struct(
                    "swarm.TLSInfo",
                    {
                        "TrustRoot": _TEXT,
                        "CertIssuerSubject": _TEXT,
                        "CertIssuerPublicKey": _TEXT,
                    },
                ),
                "CSIInfo": Listed(_ANY),
            },
        ),
        "Status": Struct("swarm.NodeStatus", {"State": _TEXT, "Message": _TEXT, "Addr": _TEXT}),
        "ManagerStatus": Pointer(
            Struct(
                "swarm.ManagerStatus", {"Leader": _BOOLEAN, "Reachability": _TEXT, "Addr": _TEXT}
            )
        ),
    },
)

_HEALTH = Struct(
    "container.HealthConfig",
    {
        "Test": _TEXTS,
        "Interval": _DURATION,
        "Timeout": _DURATION,
        "StartPeriod": _DURATION,
        "StartInterval": _DURATION,
        "Retries": _NUMBER,
    },
)
_CONTAINER = Struct(
    "swarm.ContainerSpec",
    {
        "Image": _TEXT,
        "Labels": _LABELS,
        **dict.fromkeys(("Command", "Args"), _TEXTS),
        "Hostname": _TEXT,
        "Env": _TEXTS,
        **dict.fromkeys(("Dir", "User"), _TEXT),
        "Groups": _TEXTS,
        "Privileges": Pointer(_ANY),
        "Init": Pointer(_BOOLEAN),
        "StopSignal": _TEXT,
        **dict.fromkeys(("TTY", "OpenStdin", "ReadOnly"), _BOOLEAN),
        "Mounts": Listed(_ANY),
        "StopGracePeriod": Pointer(_DURATION),
        "Healthcheck": Pointer(_HEALTH),
        "Hosts": _TEXTS,
        "DNSConfig": Pointer(
            Struct(
                "swarm.DNSConfig",
                dict.fromkeys(("Nameservers", "Search", "Options"), _TEXTS),
            )
        ),
        **dict.fromkeys(("Secrets", "Configs"), Listed(_ANY)),
        "Isolation": _TEXT,
        "Sysctls": _LABELS,
        **dict.fromkeys(("CapabilityAdd", "CapabilityDrop"), _TEXTS),
        "Ulimits": Listed(_ANY),
        "OomScoreAdj": _NUMBER,
    },
)
_LIMITS = Struct("swarm.Limit", dict.fromkeys(("NanoCPUs", "MemoryBytes", "Pids"), _NUMBER))
_NETWORKS = Listed(
    Struct(
        "swarm.NetworkAttachmentConfig",
        {"Target": _TEXT, "Aliases": _TEXTS, "DriverOpts": _LABELS},
    )
)
_TASK = Struct(
    "swarm.TaskSpec",
    {
        "ContainerSpec": Pointer(_CONTAINER),
        **dict.fromkeys(("PluginSpec", "NetworkAttachmentSpec"), Pointer(_ANY)),
        "Resources": Pointer(
            Struct(
                "swarm.ResourceRequirements",
                {"Limits": Pointer(_LIMITS), "Reservations": Pointer(_RESOURCES)},
            )
        ),
        "RestartPolicy": Pointer(
            Struct(
                "swarm.RestartPolicy",
                {
                    "Condition": _TEXT,
                    "Delay": Pointer(_DURATION),
                    "MaxAttempts": Pointer(_NUMBER),
                    "Window": Pointer(_DURATION),
                },
            )
        ),
        "Placement": Pointer(
            Struct(
                "swarm.Placement",
                {
                    "Constraints": _TEXTS,
                    "Preferences": Listed(_ANY),
                    "MaxReplicas": _NUMBER,
                    "Platforms": Listed(_PLATFORM),
                },
            )
        ),
        "Networks": _NETWORKS,
        "LogDriver": _DRIVER,
        "ForceUpdate": _NUMBER,
        "Runtime": _TEXT,
    },
)
_UPDATE = Pointer(
    Struct(
        "swarm.UpdateConfig",
        {
            "Parallelism": _NUMBER,
            "Delay": _DURATION,
            "FailureAction": _TEXT,
            "Monitor": _DURATION,
            "MaxFailureRatio": _NUMBER,
            "Order": _TEXT,
        },
    )
)
_JOB = dict.fromkeys(("MaxConcurrent", "TotalCompletions"), Pointer(_NUMBER))
_MODE = Struct(
    "swarm.ServiceMode",
    {
        "Replicated": Pointer(Struct("swarm.ReplicatedService", {"Replicas": Pointer(_NUMBER)})),
        "Global": Pointer(Struct("swarm.GlobalService", {})),
        "ReplicatedJob": Pointer(Struct("swarm.ReplicatedJob", _JOB)),
        "GlobalJob": Pointer(Struct("swarm.GlobalJob", {})),
    },
)
_PORTS = Listed(
    Struct(
        "swarm.PortConfig",
        {
            **dict.fromkeys(("Name", "Protocol"), _TEXT),
            **dict.fromkeys(("TargetPort", "PublishedPort"), _NUMBER),
            "PublishMode": _TEXT,
        },
    )
)
_ENDPOINT_SPEC = Struct("swarm.EndpointSpec", {"Mode": _TEXT, "Ports": _PORTS})
_SERVICE_SPEC = Struct(
    "swarm.ServiceSpec",
    {
        **_ANNOTATIONS,
        "TaskTemplate": _TASK,
        "Mode": _MODE,
        **dict.fromkeys(("UpdateConfig", "RollbackConfig"), _UPDATE),
        "Networks": _NETWORKS,
        "EndpointSpec": Pointer(_ENDPOINT_SPEC),
    },
)
_SERVICE = Struct(
    "swarm.Service",
    {
        **_META,
        "Spec": _SERVICE_SPEC,
        "PreviousSpec": Pointer(_SERVICE_SPEC),
        "Endpoint": Struct(
            "swarm.Endpoint",
            {
                "Spec": _ENDPOINT_SPEC,
                "Ports": _PORTS,
                "VirtualIPs": Listed(
                    Struct("swarm.EndpointVirtualIP", {"NetworkID": _TEXT, "Addr": _TEXT})
                ),
            },
        ),
        "UpdateStatus": Pointer(
            Struct(
                "swarm.UpdateStatus",
                {
                    "State": _TEXT,
                    **dict.fromkeys(("StartedAt", "CompletedAt"), Pointer(_TIME)),
                    "Message": _TEXT,
                },
            )
        ),
        "ServiceStatus": Pointer(
            Struct(
                "swarm.ServiceStatus",
                dict.fromkeys(("RunningTasks", "DesiredTasks", "CompletedTasks"), _NUMBER),
            )
        ),
        "JobStatus": Pointer(_ANY),
    },
)

_CONFIG = Struct(
    "swarm.Config",
    {
        **_META,
        "Spec": Struct(
            "swarm.ConfigSpec", {**_ANNOTATIONS, "Data": Bytes(), "Templating": _DRIVER}
        ),
    },
)
_SECRET = Struct(
    "swarm.Secret",
    {
        **_META,
        "Spec": Struct(
            "swarm.SecretSpec",
            {**_ANNOTATIONS, "Data": Bytes(), "Driver": _DRIVER, "Templating": _DRIVER},
        ),
    },
)
_NETWORK: Mapping[str, GoType] = {
    **dict.fromkeys(("Name", "Id"), _TEXT),
    "Created": _TIME,
    **dict.fromkeys(("Scope", "Driver"), _TEXT),
    **dict.fromkeys(("EnableIPv4", "EnableIPv6"), _BOOLEAN),
    "IPAM": Struct(
        "network.IPAM",
        {
            "Driver": _TEXT,
            "Options": _LABELS,
            "Config": Listed(
                Struct(
                    "network.IPAMConfig",
                    {
                        **dict.fromkeys(("Subnet", "IPRange", "Gateway"), _TEXT),
                        "AuxiliaryAddresses": _LABELS,
                    },
                )
            ),
        },
    ),
    **dict.fromkeys(("Internal", "Attachable", "Ingress"), _BOOLEAN),
    "ConfigFrom": Struct("network.ConfigReference", {"Network": _TEXT}),
    "ConfigOnly": _BOOLEAN,
    "Containers": Mapped(_ANY),
    **dict.fromkeys(("Options", "Labels"), _LABELS),
    "Peers": Listed(_ANY),
    "Services": Mapped(_ANY),
}
