"""What passes between the leader's dispatcher and a node's agent.

The agent opens a *session*; its first answer and every later change of what concerns the node
itself are `SessionMessage`s.  Within the session it follows its *assignments*: a complete set
first, then differences, each with the leader's term (an agent ignores a lower one) and a sequence
number (a gap makes it ask for a complete set).  What must not touch a disk is apart from what the
agent stores: registry credentials come beside the assignments, secrets and configs when they are
asked for, one by one.
"""

from collections.abc import Mapping

from swarmd.lib.redact import redacted
from swarmd.model.base import Record
from swarmd.model.cluster import Demoted
from swarmd.model.faults import NodeHealth
from swarmd.model.ids import ClusterID, NodeID, ServiceID, TaskID, Version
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
    """A manager that an agent may turn to; the leader last known comes first."""

    node_id: NodeID
    raft_id: str = ""
    #: "ip:port"
    address: str


class StatusUpdate(Record, frozen=True, kw_only=True):
    """The newest status of one task."""

    task_id: TaskID
    status: TaskStatus


class SessionRequest(Record, frozen=True, kw_only=True):
    """Opens a session; an older one of the same node ends."""

    description: NodeDescription
    engine_reachable: bool = True
    #: unreported ends of tasks that the host stopped: the leader must not take them for running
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
    #: former managers, whatever their certificates say
    demoted: tuple[Demoted, ...] = ()
    #: `Cluster.begun_at`
    begun_at: Timestamp = 0
    #: for the host to remember
    homes: HomeChanges = NO_CHANGES
    #: of its slots that move elsewhere if it is lost
    leases: Leases = NO_LEASES
    #: those under way in which it takes part
    operations: tuple[Operation, ...] = ()
    #: `Cluster.rotates_logs`
    rotates_logs: bool = False
    #: None unless the node may hold the floating address
    floating: FloatingPlan | None = None
    #: the leader takes a `PlaneRequest`; an older one does not
    resumes_planes: bool = False
    #: those in which it takes part, without what changes with each round
    mirrors: tuple[Mirror, ...] = ()
    #: its copies of kept volumes; None while the swarm keeps no records of those
    copies: tuple[ExpectedCopy, ...] | None = None
    #: the saves that it keeps (`SavedHome.snapshot`); None until it has reported a pool
    saves: tuple[str, ...] | None = None

    def __repr__(self) -> str:
        return redacted(self, "gossip_keys")


class Heartbeat(Record, frozen=True, kw_only=True):
    """Sent every period; also says whether the engine answers, and what else is wrong."""

    session_id: str
    engine_reachable: bool
    health: NodeHealth | None = None
    #: it is vacated, and still stops a task whose slot may fail over
    is_stopping: bool = False


#: The leader's answer to `Heartbeat.is_stopping`, if it has not marked the node down and will wait.
STAYS_UP = b"up"


class Assignments(Record, frozen=True, kw_only=True):
    """A node's complete set of tasks, or the changes since the previous message."""

    term: int
    #: 1 for a complete set, then 2, 3, …
    sequence: int
    is_complete: bool
    #: added or changed, with every spec that one of them is the first to need
    tasks: tuple[Task, ...] = ()
    specs: tuple[StoredSpec, ...] = ()
    #: deleted tasks, whose containers must be removed
    removed: tuple[TaskID, ...] = ()
    #: service → value of X-Registry-Auth; in memory only
    registry_auth: Mapping[ServiceID, str] = {}
    #: service → host of the registry that they are for; tasks of an older spec may have another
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
    #: the language that `data` is a template in; empty = it is none
    templating: str = ""

    def __repr__(self) -> str:
        """Without the data: answers are logged, and end up in errors."""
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
    """A batch of statuses; each task at most once."""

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
    #: with what the log driver's options add to each line
    details: bool = False


class LogSubscription(Record, frozen=True, kw_only=True):
    """A manager's request for the logs of tasks on this node; `close` ends it."""

    id: str
    task_ids: tuple[TaskID, ...] = ()
    options: LogOptions = LogOptions()
    close: bool = False


class LogMessage(Record, frozen=True, kw_only=True):
    """One line of one task."""

    task_id: TaskID
    #: 1 stdout, 2 stderr
    stream: int
    timestamp: int
    data: bytes
    #: as `LogChunk` has them
    details: str = ""


class LogBatch(Record, frozen=True, kw_only=True):
    """Lines on their way to a subscriber.  `ended` names tasks of which there will be no more."""

    subscription_id: str
    messages: tuple[LogMessage, ...] = ()
    ended: tuple[TaskID, ...] = ()
    #: why the logs of a task could not be read
    errors: Mapping[TaskID, str] = {}
