"""The JSON of `GET /swarmd/volumes` as types, with the keys that a deployment reads."""

from typing import Any, TypedDict


class Volume(TypedDict, total=False):
    """One node's volume."""

    Name: str
    NodeID: str
    Hostname: str
    Driver: str
    OptionNames: list[str]
    State: str
    Stack: str
    IsAnonymous: bool
    #: whether the swarm keeps it for a service's data
    IsKept: bool
    #: the names of the slots and other containers that use it
    UsedBy: list[str]
    ForeignContainers: list[str]
    #: for an anonymous volume, slot → the id of its task
    Tasks: dict[str, str]
    #: for an anonymous volume, where those tasks mount it
    Target: str


class KeptVolume(TypedDict):
    """The node that has a volume's current copy, according to the swarm's records."""

    Name: str
    NodeID: str
    Condition: str


class MissingNode(TypedDict, total=False):
    """A node that did not list its volumes."""

    NodeID: str
    Hostname: str
    Error: str
    Advice: str
    #: the parts of `Advice`; see `lib.advice.encode_advice`
    Reason: str
    Steps: list[dict[str, Any]]


class Writer(TypedDict):
    """A container outside the swarm with writable mounts."""

    Name: str
    #: the container's Compose project, or empty
    Project: str
    IsRunning: bool
    Sources: list[str]
    AnonymousTargets: list[str]
    #: the command that stops the container for good
    Command: str


class VolumeList(TypedDict, total=False):
    """The answer to `GET /swarmd/volumes`."""

    Volumes: list[Volume]
    Missing: list[MissingNode]
    Kept: list[KeptVolume]
    #: by node id
    Writers: dict[str, list[Writer]]
    #: the replicas, such as `db.1`, that have lost the node with their data
    LostSlots: list[str]
    UndecidedSlots: list[str]
