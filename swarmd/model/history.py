"""The stored format of the history: events, and the summaries of objects in them.

A summary has only the fields that the history shows.  It has no place for the data of secrets and
configs, for keys, or for registry credentials.  Fields may only be added at the end.
"""

import msgspec

from swarmd.model.cluster import ClusterSpec, Quota
from swarmd.model.network import NetworkSpec
from swarmd.model.node import NodeSpec, NodeState
from swarmd.model.payload import PayloadSpec
from swarmd.model.reason import Reason
from swarmd.model.service import Scaling, UpdateState
from swarmd.model.spec import ServiceSpec
from swarmd.model.storage.operation import Phase
from swarmd.model.task import TaskState
from swarmd.ports import Timestamp


class _Stored(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A struct that is encoded as an array, so the order of its fields is part of the format."""


class TaskSummary(_Stored, frozen=True, tag="t"):
    """A task.  The states between ASSIGNED and RUNNING count as ASSIGNED."""

    state: TaskState
    desired_state: TaskState
    error: str = ""


class ServiceSummary(_Stored, frozen=True, tag="s"):
    """A service, its spec and the state of its update."""

    spec: ServiceSpec
    update: UpdateState | None = None
    update_message: str = ""
    #: the number of a job's run
    run: int | None = None
    scaling: Scaling | None = None


class NodeSummary(_Stored, frozen=True, tag="n"):
    """A node's spec and status."""

    spec: NodeSpec
    hostname: str
    state: NodeState
    message: str
    engine_reachable: bool


class NetworkSummary(_Stored, frozen=True, tag="w"):
    """A network."""

    spec: NetworkSpec


class PayloadSummary(_Stored, frozen=True, tag="p"):
    """One revision of a secret or config, without its data."""

    spec: PayloadSpec
    revision: int


class ClusterSummary(_Stored, frozen=True, tag="c"):
    """The cluster's settings.  Short hashes and a counter show when credentials were rotated."""

    spec: ClusterSpec
    worker_token_hash: str
    manager_token_hash: str
    root_hash: str
    lock_number: int
    begun_at: Timestamp
    #: name → rights, and a short hash of the salted password hash
    users: dict[str, tuple[str, str]] = {}
    quotas: dict[str, Quota] = {}
    #: name → rights, or the user who has them
    tokens: dict[str, str] = {}


class OperationSummary(_Stored, frozen=True, tag="o"):
    """An operation on a slot's data that was requested or has ended."""

    title: str
    phase: Phase
    problem: str
    #: the id of the backup that it made or read
    backup: str


class CertificateSummary(_Stored, frozen=True, tag="r"):
    """An order of a route's certificate that has ended.  The event's reason says how."""

    host: str


Summary = (
    OperationSummary
    | CertificateSummary
    | TaskSummary
    | ServiceSummary
    | NodeSummary
    | NetworkSummary
    | PayloadSummary
    | ClusterSummary
)


class Subject(_Stored, frozen=True):
    """The object of an event, with the names that it had then."""

    #: a value of `store.entry.Kind`
    kind: str
    id: str
    name: str
    #: the service of a task
    service_id: str = ""
    node_id: str = ""
    hostname: str = ""


class Event(_Stored, frozen=True):
    """One change of one object."""

    #: the event's position among all events of the cluster, from 1
    number: int
    time: Timestamp
    principal: str
    subject: Subject
    #: None if the object did not exist before
    before: Summary | None
    #: None if the object no longer exists
    after: Summary | None
    #: None for a user's change and for a report of a node
    reason: Reason | None = None

    @property
    def is_access(self) -> bool:
        """Whether the event records an access, not a change.  Both summaries are then the same."""
        return self.reason is not None and self.reason.cause.is_access
