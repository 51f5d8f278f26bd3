"""The answers of swarmd's own calls as types, with the keys that a deployment reads (docs/reference/api.md).

`compose.api` has Docker's objects.  An answer is cast once, where it is fetched.
"""

from typing import NotRequired, TypedDict

from swarmd.compose import api


class Verdict(TypedDict):
    """The leader's verdict on the progress of one service."""

    ID: str
    Name: str
    Text: str
    IsStopped: NotRequired[bool]
    StoppedSlots: NotRequired[int]


class Progress(TypedDict):
    """`GET /swarmd/stacks/{id}/progress`."""

    Services: list[Verdict]


class NodeImage(TypedDict, total=False):
    """What one node has under an image reference."""

    Hostname: str
    #: Present only if the node has the image.
    ImageID: str
    Digests: list[str]
    Volumes: list[str]
    Error: str
    IsSilent: bool


class Pull(TypedDict):
    """`POST /swarmd/stacks/{id}/pull`."""

    Nodes: list[NodeImage]


class RunningImage(TypedDict):
    """What a service's image reference stands for."""

    Image: str
    Digest: str
    #: Maps the id of each node to the id of the image that the node has run.
    LocalImages: dict[str, str]


class Following(TypedDict):
    """What the leader has learned by following a tag."""

    Tag: str
    Rejected: list[str]


class ServiceVersions(TypedDict):
    """`GET /swarmd/services/{id}/versions`."""

    Current: RunningImage
    Following: NotRequired[Following]


class ImageConfig(TypedDict, total=False):
    """An image's defaults for its containers."""

    Volumes: dict[str, object] | None


class Image(TypedDict, total=False):
    """The engine's `GET /images/{name}/json`."""

    Id: str
    Config: ImageConfig | None
    RootFS: object


class TaskChange(TypedDict):
    """A task that a plan starts, moves or stops."""

    #: The hostname of the task's node after the change, or empty if the task stops.
    After: str


class Difference(TypedDict):
    """What a plan does to one object."""

    Name: str
    Tasks: list[TaskChange]
    #: the number of tasks that would find no node
    Waiting: int


class Outcome(TypedDict):
    """`POST /swarmd/plan`."""

    Differences: list[Difference]


class Member(TypedDict):
    """An object of a revision."""

    Kind: str
    Name: str
    #: Empty if the revision removed the object.
    ID: str
    #: Present only if the request had `specs=1`.
    Spec: NotRequired[api.ServiceSpec]


class Revision(TypedDict):
    """`GET /swarmd/stacks/{id}/revisions/{number}`."""

    Number: int
    Action: str
    Changed: list[Member]
    Objects: NotRequired[list[Member]]


class Installations(TypedDict):
    """`GET /swarmd/stacks/{id}/installations`, by node id."""

    #: see `Installation`
    Installations: dict[str, object]
    Removed: NotRequired[dict[str, object]]
    #: For each node that was not searched, the reason.
    Missing: dict[str, str]


class Operation(TypedDict):
    """An item of `GET /swarmd/operations`."""

    ID: str
    Title: str
    Phase: str
    Text: str
    Node: str
    #: The node's id, which is present only if other nodes have the same hostname.
    TargetID: NotRequired[str]


class Caller(TypedDict):
    """`GET /swarmd/caller`."""

    Name: str
    Stacks: list[str]
    Grants: list[str]
