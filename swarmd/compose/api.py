"""Types for the JSON of the daemon's API: Docker's objects, and swarmd's list of volumes.

The types have only the keys that a deployment reads or changes.  The actual dicts have more keys,
which are passed on.  Docker omits zero values, so any key may be absent.  Nothing is checked at run
time: a value is cast once, where it is fetched or where `convert` builds it.
"""

from typing import TypedDict

from swarmd.compose.model import Labels
from swarmd.model.storage.volume_list import KeptVolume as KeptVolume  # noqa: PLC0414
from swarmd.model.storage.volume_list import MissingNode as MissingNode  # noqa: PLC0414
from swarmd.model.storage.volume_list import Volume as Volume  # noqa: PLC0414
from swarmd.model.storage.volume_list import VolumeList as VolumeList  # noqa: PLC0414
from swarmd.model.storage.volume_list import Writer as Writer  # noqa: PLC0414


class Driver(TypedDict, total=False):
    """A volume's driver."""

    Name: str
    Options: Labels


class VolumeOptions(TypedDict, total=False):
    """The options of a volume mount; an external volume has no `Labels`."""

    NoCopy: bool
    Subpath: str
    Labels: Labels
    DriverConfig: Driver


class BindOptions(TypedDict, total=False):
    """The options of a bind mount."""

    CreateMountpoint: bool
    NonRecursive: bool


class TmpfsOptions(TypedDict, total=False):
    """The options of a tmpfs mount."""

    Mode: int


class Mount(TypedDict, total=False):
    """A mount; `Source` may be a template."""

    Type: str
    Source: str
    Target: str
    ReadOnly: bool
    VolumeOptions: VolumeOptions
    BindOptions: BindOptions
    TmpfsOptions: TmpfsOptions


class File(TypedDict, total=False):
    """The file as which a container sees a secret or config."""

    Name: str
    UID: str
    GID: str
    Mode: int


class Reference(TypedDict, total=False):
    """A service's reference to a secret or config."""

    SecretName: str
    ConfigName: str
    File: File


class Healthcheck(TypedDict, total=False):
    """A container's health check."""

    Test: list[str]


class ContainerSpec(TypedDict, total=False):
    """A task's container."""

    Image: str
    Command: list[str]
    Args: list[str]
    Labels: Labels
    ReadOnly: bool
    Mounts: list[Mount]
    Secrets: list[Reference]
    Configs: list[Reference]
    Healthcheck: Healthcheck
    #: each is `ADDRESS NAME`
    Hosts: list[str]


class Platform(TypedDict, total=False):
    """What an image runs on."""

    Architecture: str
    OS: str


class Placement(TypedDict, total=False):
    """Where tasks may run."""

    Constraints: list[str]
    Platforms: list[Platform]


class RestartPolicy(TypedDict, total=False):
    """What happens when a task ends."""

    Condition: str


class NetworkAttachment(TypedDict):
    """A service's attachment to a network."""

    #: the network's name or id
    Target: str


class TaskSpec(TypedDict, total=False):
    """What each task of a service is made from."""

    ContainerSpec: ContainerSpec
    Placement: Placement
    RestartPolicy: RestartPolicy
    ForceUpdate: int
    Networks: list[NetworkAttachment]
    Resources: dict[str, object]


class Replicated(TypedDict, total=False):
    """The mode with a number of tasks."""

    Replicas: int


class Mode(TypedDict, total=False):
    """A service's mode, with one key: `Replicated`, `Global`, `ReplicatedJob` or `GlobalJob`."""

    Replicated: Replicated


class UpdateConfig(TypedDict, total=False):
    """How an update or rollback proceeds."""

    FailureAction: str
    Order: str


class Port(TypedDict, total=False):
    """A published port."""

    Protocol: str
    TargetPort: int
    PublishedPort: int
    PublishMode: str
    #: This key exists only in the client.  A spec stores the addresses in a label.
    HostIP: str


class Endpoint(TypedDict, total=False):
    """The ports that a service asks for, or has got."""

    Ports: list[Port]


class ServiceSpec(TypedDict, total=False):
    """The desired state of a service."""

    Name: str
    Labels: Labels
    TaskTemplate: TaskSpec
    Mode: Mode
    UpdateConfig: UpdateConfig
    RollbackConfig: UpdateConfig
    EndpointSpec: Endpoint


class Version(TypedDict):
    """An object's version, which an update must name."""

    Index: int


class ServiceStatus(TypedDict):
    """A service's task count, which is listed only with `status=true`."""

    RunningTasks: int


class Service(TypedDict, total=False):
    """`GET /services/{id}`."""

    ID: str
    Version: Version
    Spec: ServiceSpec
    Endpoint: Endpoint
    ServiceStatus: ServiceStatus


class Status(TypedDict, total=False):
    """The status of a task or a node."""

    State: str
    Err: str


class Task(TypedDict, total=False):
    """`GET /tasks/{id}`."""

    NodeID: str
    Spec: TaskSpec
    Status: Status
    DesiredState: str


class NodeSpec(TypedDict, total=False):
    """What users set on a node."""

    Labels: Labels
    Availability: str


class Engine(TypedDict, total=False):
    """A node's engine."""

    EngineVersion: str


class NodeDescription(TypedDict, total=False):
    """What a node reports of itself."""

    Hostname: str
    Platform: Platform
    Engine: Engine
    #: `NanoCPUs` and `MemoryBytes`
    Resources: dict[str, int]
    Grants: list[str]


class Node(TypedDict, total=False):
    """`GET /nodes/{id}`."""

    ID: str
    Spec: NodeSpec
    Description: NodeDescription
    Status: Status


class Pool(TypedDict, total=False):
    """One subnet."""

    Subnet: str
    IPRange: str
    Gateway: str


class Ipam(TypedDict, total=False):
    """The subnets of a network."""

    Config: list[Pool] | None


class Network(TypedDict, total=False):
    """`GET /networks/{id}`, and the body that creates one.  An engine's may have nulls."""

    Id: str
    Name: str
    Driver: str
    Scope: str
    Internal: bool
    Attachable: bool
    EnableIPv6: bool
    Options: Labels | None
    Labels: Labels | None
    IPAM: Ipam | None


class PayloadSpec(TypedDict, total=False):
    """The desired state of a secret or config."""

    Name: str
    Labels: Labels
    #: base64
    Data: str
    Generator: str


class Payload(TypedDict, total=False):
    """`GET /secrets/{id}` or `/configs/{id}`."""

    ID: str
    Version: Version
    Spec: PayloadSpec


class Versions(TypedDict, total=False):
    """`GET /swarmd/versions`: the managers' level, and that of each node by its id."""

    FeatureLevel: int
    Nodes: dict[str, Versions]
