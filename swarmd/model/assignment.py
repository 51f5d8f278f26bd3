"""The messages between the leader's dispatcher and a node's agent.

The agent opens a *session*.  The leader answers with a `SessionMessage`, and sends another whenever
the node's own settings change.  Within the session, the agent follows its *assignments*: first a
complete set, then the differences.  Each message has the leader's term and a sequence number.  The
agent ignores a lower term, and asks for a complete set after a gap.

Data that must not reach a disk travels apart from what the agent stores.  Registry credentials come
beside the assignments, and the agent requests each secret and config separately.
"""

from collections.abc import Mapping
from enum import Enum

from swarmd.lib.redact import redacted
from swarmd.model.base import Record
from swarmd.model.cluster import Demoted
from swarmd.model.faults import NodeHealth
from swarmd.model.ids import ClusterID, NodeID, ServiceID, TaskID, Version
from swarmd.model.log_position import LogPosition
from swarmd.model.networking.floating import FloatingPlan
from swarmd.model.node import Availability, NodeDescription, Role
from swarmd.model.service import StoredSpec
from swarmd.model.storage.homes import NO_CHANGES, NO_LEASES, HomeChanges, Leases
from swarmd.model.storage.mirror import Mirror
from swarmd.model.storage.operation import Operation
from swarmd.model.storage.stamps import ExpectedCopy
from swarmd.model.task import Task, TaskStatus
from swarmd.ports import Timestamp


class ManagerAddress(Record, frozen=True, kw_only=True):
    """A manager that an agent may connect to.  Lists begin with the last known leader."""

    node_id: NodeID
    raft_id: str = ""
    #: "ip:port"
    address: str


class StatusUpdate(Record, frozen=True, kw_only=True):
    """The newest status of one task."""

    task_id: TaskID
    status: TaskStatus


class SessionRequest(Record, frozen=True, kw_only=True):
    """A request to open a session, which ends any earlier session of the same node."""

    description: NodeDescription
    engine_reachable: bool = True
    #: the tasks that the host stopped and that are not reported yet; the leader must not assume
    #: that they still run
    interrupted: tuple[StatusUpdate, ...] = ()
    health: NodeHealth | None = None


class SessionMessage(Record, frozen=True, kw_only=True):
    """A node's settings from the leader; sent when a session opens and whenever they change."""

    session_id: str
    term: int
    cluster_id: ClusterID
    managers: tuple[ManagerAddress, ...]
    heartbeat_period_s: float
    #: the node's role; the node renews its certificate if that has another role
    role: Role
    availability: Availability
    #: PEM of all roots to trust
    trusted: str
    #: newest first
    gossip_keys: tuple[bytes, ...] = ()
    #: the demoted managers, which count as workers even if their certificates say "manager"
    demoted: tuple[Demoted, ...] = ()
    #: the time of the swarm's last recovery or restore; see `Cluster.begun_at`
    begun_at: Timestamp = 0
    #: when this node gained or lost the data of each replica; the host stores these changes on disk
    homes: HomeChanges = NO_CHANGES
    #: for each replica that fails over if the node is lost, how long it may keep running without
    #: contact to the leader
    leases: Leases = NO_LEASES
    #: the running moves, backups and restores of volumes in which the node takes part
    operations: tuple[Operation, ...] = ()
    #: whether the logs of containers are rotated by default; see `Cluster.rotates_logs`
    rotates_logs: bool = False
    #: whether the managers store `TaskStatus.written`
    watches_writes: bool = False
    #: None unless the node may hold the floating address
    floating: FloatingPlan | None = None
    #: always set: a node of 0.6 otherwise never asks for only the missing parts of its data plane
    resumes_planes: bool = False
    #: the periodic copies of volumes (*mirrors*) that the node sends or receives, without the
    #: fields that change with each copy
    mirrors: tuple[Mirror, ...] = ()
    #: the copies of volumes that the node should have (`storage.stamps`); None while the swarm does
    #: not record them
    copies: tuple[ExpectedCopy, ...] | None = None
    #: the snapshots from before releases that the node must retain (`SavedHome.snapshot`); None
    #: until the node has reported a *pool*, the file system for snapshots
    saves: tuple[str, ...] | None = None
    #: whether the node is to report `NodeDescription.pooled_volumes`; from `LEVEL_0_7` on
    lists_pool: bool = False
    #: `Cluster.feature_level`; a leader of 0.6.0 sends none
    swarm_level: int = 0

    def __repr__(self) -> str:
        return redacted(self, "gossip_keys")


class Heartbeat(Record, frozen=True, kw_only=True):
    """A node's periodic sign of life, with the state of its engine and its faults."""

    session_id: str
    engine_reachable: bool
    health: NodeHealth | None = None
    #: whether the node is stopping its tasks before a shutdown, and a task that may fail over still
    #: runs
    is_stopping: bool = False


#: The leader's answer to `Heartbeat.is_stopping`, if it has not marked the node down and will wait.
STAYS_UP = b"up"


class Assignments(Record, frozen=True, kw_only=True):
    """A node's complete set of tasks, or the changes since the previous message."""

    term: int
    #: 1 for a complete set, then 2, 3, …
    sequence: int
    is_complete: bool
    #: the added or changed tasks
    tasks: tuple[Task, ...] = ()
    #: the specs of these tasks, except those that the node has received already
    specs: tuple[StoredSpec, ...] = ()
    #: deleted tasks, whose containers must be removed
    removed: tuple[TaskID, ...] = ()
    #: service → value of X-Registry-Auth; in memory only
    registry_auth: Mapping[ServiceID, str] = {}
    #: service → the registry that its credentials are for; tasks of an older spec may use another
    registries: Mapping[ServiceID, str] = {}

    def __repr__(self) -> str:
        return redacted(self, "registry_auth")


class PayloadRequest(Record, frozen=True, kw_only=True):
    """A node asks for one secret or config of one of its tasks."""

    session_id: str
    task_id: TaskID
    #: secret | config
    kind: str
    id: str


class PayloadData(Record, frozen=True, kw_only=True):
    """The bytes of one secret or config."""

    data: bytes
    #: the template language of `data`; empty if `data` is not a template
    templating: str = ""

    def __repr__(self) -> str:
        """Leave out the data, because answers are logged and end up in errors."""
        return f"PayloadData({len(self.data)} bytes)"


class FoundImage(Record, frozen=True, kw_only=True):
    """What the image name of a spec version resolved to on a node."""

    service_id: ServiceID
    version: Version
    #: as the registry gave it; empty if the node ran a local image
    digest: str
    #: the id of that local image
    image_id: str = ""


class StatusReport(Record, frozen=True, kw_only=True):
    """A batch of task statuses, with at most one for each task."""

    session_id: str
    updates: tuple[StatusUpdate, ...]
    images: tuple[FoundImage, ...] = ()


class LogOptions(Record, frozen=True, kw_only=True):
    """What a client of the logs asked for."""

    follow: bool = False
    stdout: bool = True
    stderr: bool = True
    tail: str = "all"
    since: str = ""
    #: whether to include the attributes that the log driver's options add to each line
    details: bool = False


class LogSubscription(Record, frozen=True, kw_only=True):
    """A manager's request for the logs of tasks on this node; `close` ends it."""

    id: str
    task_ids: tuple[TaskID, ...] = ()
    options: LogOptions = LogOptions()
    close: bool = False
    #: the nanoseconds since the client's request; a duration, because the nodes' clocks differ
    age: int = 0
    #: for each task of which the reader already has lines, the time from which to read again
    resume_at: Mapping[TaskID, Timestamp] = {}


class LogMessage(Record, frozen=True, kw_only=True):
    """One line of one task."""

    task_id: TaskID
    #: 1 stdout, 2 stderr
    stream: int
    timestamp: int
    data: bytes
    #: the log driver's attributes, in the format of `LogChunk`
    details: str = ""


class LogBatch(Record, frozen=True, kw_only=True):
    """Log lines for a subscriber.  `ended` lists the tasks that will send no more lines."""

    subscription_id: str
    messages: tuple[LogMessage, ...] = ()
    ended: tuple[TaskID, ...] = ()
    #: why the logs of a task could not be read
    errors: Mapping[TaskID, str] = {}
    #: Counts the subscription's batches from 1, so that one may be sent again.  A batch without a
    #: number is answered only when the reader has room: an empty one, or that of a node of 0.6.
    number: int = 0
    #: the positions that `messages` reach; set by the leader's broker, and not by the node
    positions: Mapping[TaskID, LogPosition] = {}


class LogReceipt(Enum):
    """The leader's answer to a `LogBatch`."""

    #: The reader has left, or the subscription was replaced.
    GONE = b""
    TAKEN = b"1"
    #: The batch was taken, but the node must wait for room before it sends the next.
    FULL = b"2"
