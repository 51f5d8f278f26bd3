"""The JSON of `GET /swarmd/volumes` as types, with the keys that a deployment reads."""

from typing import TypedDict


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
    #: names of slots and of other containers
    UsedBy: list[str]
    ForeignContainers: list[str]
    #: of an anonymous volume: slot → the id of its task, and where that mounts it
    Tasks: dict[str, str]
    Target: str


class KeptVolume(TypedDict):
    """Where the swarm's records have the current copy of a volume."""

    Name: str
    NodeID: str
    Condition: str


class MissingNode(TypedDict, total=False):
    """A node that gave no list."""

    NodeID: str
    Hostname: str
    Error: str
    Advice: str


class Writer(TypedDict):
    """A container outside the swarm with writable mounts."""

    Name: str
    #: of Docker Compose, or empty
    Project: str
    IsRunning: bool
    Sources: list[str]
    AnonymousTargets: list[str]
    #: what stops it for good
    Command: str


class VolumeList(TypedDict, total=False):
    """`GET /swarmd/volumes`."""

    Volumes: list[Volume]
    Missing: list[MissingNode]
    Kept: list[KeptVolume]
    #: by node id
    Writers: dict[str, list[Writer]]
    LostSlots: list[str]
    UndecidedSlots: list[str]
