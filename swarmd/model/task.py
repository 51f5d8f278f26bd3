"""Tasks: one attempt to run one container, once, on one node.

A task's observed state only rises; its desired state only rises; its node, once set, never changes
(swarmkit design/task_model.md).  Whoever may make a transition is named in `docs/reference/words.md`.
"""

import re
from enum import StrEnum

import msgspec

from swarmd.model.base import Record
from swarmd.model.ids import NetworkID, NodeID, ServiceID, TaskID, Version
from swarmd.model.meta import Meta
from swarmd.model.spec import Driver, GenericResource
from swarmd.model.storage.stamps import ExpectedCopy
from swarmd.ports import Timestamp


class TaskState(StrEnum):
    """States in Docker's words.  Ordered by `rank`; only ever moves up."""

    NEW = "new"
    PENDING = "pending"
    ASSIGNED = "assigned"
    ACCEPTED = "accepted"
    PREPARING = "preparing"
    READY = "ready"
    STARTING = "starting"
    RUNNING = "running"
    COMPLETE = "complete"
    SHUTDOWN = "shutdown"
    FAILED = "failed"
    REJECTED = "rejected"
    REMOVE = "remove"
    ORPHANED = "orphaned"

    @property
    def rank(self) -> int:
        """Swarmkit's number of the state (api/types.proto)."""
        return _RANK[self]

    @property
    def is_terminal(self) -> bool:
        """Whether a task in this state has ended for good."""
        return _RANK[self] > _RUNNING


_RANK = dict(
    zip(
        TaskState,
        (0, 64, 192, 256, 320, 384, 448, 512, 576, 640, 704, 768, 800, 832),
        strict=True,
    )
)
_RUNNING = _RANK[TaskState.RUNNING]

TERMINAL_STATES = frozenset(state for state in TaskState if _RANK[state] > _RUNNING)
FAILED_STATES = frozenset((TaskState.FAILED, TaskState.REJECTED))
#: Observed states of a task that the scheduler has not assigned yet.
UNPLACED_STATES = frozenset((TaskState.NEW, TaskState.PENDING))
#: Desired states of a task that is to run, now or later.
_WANTED = frozenset(state for state in TaskState if _RANK[state] <= _RANK[TaskState.COMPLETE])


_EXITED = re.compile(r"task: non-zero exit \((\d+)\)(?:: (.*))?", re.DOTALL)
OVERDUE = "the job did not complete within its time limit"
#: The errors of a task whose engine or host was shut down in an orderly way.
STOPPED = "the engine shut down and stopped the task before it finished"
VACATED = "swarmd stopped the task because its engine or host was about to stop"
#: How the error of a task begins whose probe fails.
NOT_READY = "not ready"
NOT_LIVE = "not live"
#: The leader's error for a task that it spares, and a node's for one that it cannot inspect.
UNREACHABLE = f"{NOT_READY}: its node is down, and the host does not answer"
EXITED = f"{NOT_READY}: its container has stopped with the engine"
#: How the error begins of a starting task whose health check has failed, after its start period and retries.
NOT_HEALTHY = "not healthy yet"


def goal(job_iteration: int | None) -> TaskState:
    """The desired state of a task that may run now."""
    return TaskState.RUNNING if job_iteration is None else TaskState.COMPLETE


class ContainerStatus(Record, frozen=True, kw_only=True, gc=False):
    """The container of a task; `pid` only while it runs."""

    container_id: str
    pid: int = 0
    exit_code: int = 0
    #: of the last failed check of a starting or unhealthy container; from `features.HISTORY_LEVEL` on
    health_output: str = ""
    #: of a running container, including its image's; None = unknown, before `features.SCALING_LEVEL`
    has_volumes: bool | None = None
    #: of a running container with volumes: those with a driver or options, as on NFS; None = unknown,
    #: as before `features.SLOT_VOLUMES_LEVEL`
    remote_volumes: tuple[str, ...] | None = None


class HostPort(Record, frozen=True, kw_only=True, gc=False):
    """A port that the engine bound on the node (mode=host)."""

    protocol: str
    target_port: int
    published_port: int


class PortState(StrEnum):
    """How the wait for a task's port has ended."""

    OPEN = "open"
    CLOSED = "closed"
    #: it opened after the wait
    LATE = "late"


class TaskStatus(Record, frozen=True, kw_only=True, gc=False):
    """What is known of a task: by its agent once it has a node, by the manager before."""

    state: TaskState
    #: the observer's wall clock: for display only
    timestamp: Timestamp = 0
    message: str = ""
    err: str = ""
    container: ContainerStatus | None = None
    host_ports: tuple[HostPort, ...] = ()
    #: of an ended task: nanoseconds that it was RUNNING, as its node measured; 0 = unknown,
    #: as before `features.RUN_TIMES_LEVEL`
    ran_for: int = 0
    #: of a FAILED task: its engine or host stopped it, which is no fault of the task; from
    #: `features.INTERRUPTIONS_LEVEL` on
    is_interrupted: bool = False
    #: of a RUNNING task: its readiness probe fails, and `err` says how; from `features.PROBES_LEVEL` on
    is_unready: bool = False
    #: of a RUNNING task that has waited for its port; from `features.ROLLOUT_LEVEL` on
    port_state: PortState | None = None
    #: the engine's, about its container; from `features.ENGINE_WARNINGS_LEVEL` on
    warnings: tuple[str, ...] = ()

    @property
    def has_lost_port(self) -> bool:
        """Whether its port stays closed, although that of the last good version answered."""
        return self.is_unready and self.port_state is PortState.CLOSED

    @property
    def fails_probe(self) -> bool:
        """Whether it is unready because of its readiness probe, and not its port, node or engine."""
        return self.is_unready and not self.has_lost_port and self.err not in (UNREACHABLE, EXITED)

    @property
    def unreadiness(self) -> str:
        """Why a running task gets no traffic, to follow its name: "is not ready: status 503"."""
        return self.err if self.has_lost_port else f"is {self.err}"

    @property
    def full_error(self) -> str:
        """`err`, which is Docker's text, and the output of a failed health check."""
        output = self.container.health_output if self.container else ""
        return f"{self.err}; its health check printed: {output}" if output else self.err


class Attachment(Record, frozen=True, kw_only=True, gc=False):
    """The addresses of one task in one network, without prefix lengths, one per family."""

    network_id: NetworkID
    addresses: tuple[str, ...]


#: In a larger swarm, the scheduler may stop looking for eligible nodes when it has this many to spare.
COUNTED_NODES = 500
#: The `Choice.setting` of a task that has returned to the volumes of its slot.
BY_VOLUME = "volume"


class Choice(Record, frozen=True, kw_only=True, gc=False, array_like=True):
    """Why the scheduler chose a task's node.

    A rank counts the service's recent failures on a node (0 unless they are many), the service's tasks
    there, and all tasks there.  The lowest rank wins.
    """

    #: nodes that could run the task; with placement preferences, those of one group
    candidates: int
    rank: tuple[int, int, int]
    #: the second best node; empty if there was none
    runner_up: NodeID = NodeID("")
    runner_up_rank: tuple[int, int, int] = (0, 0, 0)
    #: the label or strategy by which it beat the runner-up, if any; from `features.PLACEMENT_LEVEL` on
    setting: str = ""


class Partner(Record, frozen=True, kw_only=True, gc=False):
    """A task on the same node whose namespaces or volumes another task uses."""

    #: as the other task's spec names it
    service: str
    task_id: TaskID
    #: the name of its container
    container: str


class Task(Record, frozen=True, kw_only=True, gc=False):
    """One task.  Its spec is the service's at `spec_version`, stored once for all tasks."""

    id: TaskID
    service_id: ServiceID
    spec_version: Version
    #: 1… of a replicated service or job; 0 of a global one, whose slot is its node
    slot: int = 0
    node_id: NodeID = NodeID("")
    meta: Meta = Meta()
    desired_state: TaskState = TaskState.RUNNING
    status: TaskStatus = TaskStatus(state=TaskState.NEW)
    #: cluster time at which the leader learned of `status.state`; deadlines count from here
    observed_at: Timestamp = 0
    #: cluster time at which it was first observed RUNNING; 0 = never
    running_at: Timestamp = 0
    #: cluster time at which the leader decided this task
    created_at: Timestamp = 0
    attachments: tuple[Attachment, ...] = ()
    generic_resources: tuple[GenericResource, ...] = ()
    #: the task of the same slot that this one takes over from, if that may still run
    replaces: TaskID | None = None
    #: cluster time before which a READY task is not asked to run (restart delay)
    not_before: Timestamp = 0
    #: when tasks of this slot were replaced because they ended, under this spec version, oldest first
    restarts: tuple[Timestamp, ...] = ()
    #: the cluster's default when the task was made, for a spec that names none
    log_driver: Driver | None = None
    #: the run of a job to which the task belongs; None: its service is no job
    job_iteration: int | None = None
    #: its addresses in node-local networks, where the whole swarm shares the subnet
    local_attachments: tuple[Attachment, ...] = ()
    #: None for a task of a global service, and for one that an older version placed
    choice: Choice | None = None
    #: set with its node; from `features.CONTAINER_OPTIONS_LEVEL` on
    partners: tuple[Partner, ...] = ()
    #: the service that preempted the slot's previous task; from `features.PLACEMENT_LEVEL` on
    preempted_by: str = ""
    #: when the first of the failed attempts right before this one began; 0 if it follows no
    #: failure.  From `features.ATTEMPTS_LEVEL` on
    tried_since: Timestamp = 0
    #: the leader stopped it at its job's time limit; from the same level on
    is_overdue: bool = False
    #: what its node has to find before it starts the task; from `features.STAMPS_LEVEL` on
    copies: tuple[ExpectedCopy, ...] = ()

    @property
    def held(self) -> tuple[Attachment, ...]:
        """All of the task's attachments, those in node-local networks included."""
        if not self.local_attachments:
            return self.attachments
        return (*self.attachments, *self.local_attachments)

    @property
    def slot_key(self) -> str:
        """What tasks of one slot share: its number, or the node of a global service."""
        return str(self.slot) if self.slot else self.node_id

    @property
    def shown_slot(self) -> int:
        """The slot's number in Docker's API, which counts those of a job from 0."""
        return self.slot - 1 if self.slot and self.job_iteration is not None else self.slot

    @property
    def place_name(self) -> str:
        """The slot part of the container's name: Docker's slot number, or the node's id if that is 0."""
        return str(self.shown_slot) if self.shown_slot else self.node_id

    def short_name(self, service_name: str) -> str:
        """What swarmd calls it: `web.1`, `job.0`; if global, `agent.<node id>`."""
        return f"{service_name}.{self.shown_slot if self.slot else self.node_id}"

    def is_at(self, place: str) -> bool:
        """Whether a name's slot part means its slot.  A job's first slot has two names."""
        return place == self.place_name or (self.slot > 0 and place == str(self.shown_slot))

    @property
    def state(self) -> TaskState:
        """Observed state."""
        return self.status.state

    @property
    def is_terminal(self) -> bool:
        """Whether the task has ended or was orphaned."""
        return self.status.state in TERMINAL_STATES

    @property
    def has_completed(self) -> bool:
        """Whether this is a job's task that completed successfully."""
        return self.status.state is TaskState.COMPLETE and self.job_iteration is not None

    @property
    def has_failed(self) -> bool:
        """Whether the task failed or was rejected, and not because its host or engine stopped."""
        return self.status.state in FAILED_STATES and not self.status.is_interrupted

    @property
    def is_wanted(self) -> bool:
        """Whether the task is meant to run, now or later."""
        return self.desired_state in _WANTED and not self.has_completed

    @property
    def is_active(self) -> bool:
        """Whether it counts towards its node's load: wanted and not ended, as in swarmkit."""
        return self.desired_state in _WANTED and self.status.state not in TERMINAL_STATES

    @property
    def holds_resources(self) -> bool:
        """Whether the task still holds its addresses, which it does until it ends."""
        return self.status.state not in TERMINAL_STATES

    @property
    def takes_room(self) -> bool:
        """Whether its reservations and ports count on its node: from ASSIGNED until it ends.

        A global task that waits for room on its node takes none: counted, it would drive out the
        tasks that it waits for.
        """
        return self.holds_resources and self.status.state.rank >= TaskState.ASSIGNED.rank

    @property
    def is_running(self) -> bool:
        """Whether the observed state is RUNNING, unless the leader has lost its host."""
        return self.status.state is TaskState.RUNNING and self.status.err != UNREACHABLE

    @property
    def shown_desired_state(self) -> TaskState:
        """In Docker's API.  Its clients, such as Traefik, must not send traffic to a lost host."""
        is_lost = self.status.err == UNREACHABLE and self.is_wanted
        return TaskState.SHUTDOWN if is_lost else self.desired_state

    @property
    def is_expected(self) -> bool:
        """Whether it is wanted and counts as a replica.  A global task on a lost host does not."""
        return self.is_wanted and (self.slot > 0 or self.status.err != UNREACHABLE)

    @property
    def is_ready(self) -> bool:
        """Whether it runs, and its readiness probe, if any, passes.  Not Docker's state READY."""
        return self.status.state is TaskState.RUNNING and not self.status.is_unready

    @property
    def has_process(self) -> bool:
        """Whether its container runs; while the task is STARTING, it is not healthy yet."""
        is_starting = self.status.state is TaskState.STARTING
        return self.is_running or (is_starting and self.status.container is not None)

    def ended_within(self, nanoseconds: int) -> bool:
        """Whether an ended task never ran, or ran for less than that.

        The leader may learn of the end much later, so the node's measure counts too.
        """
        seen = self.observed_at - self.running_at
        return not self.running_at or min(seen, self.status.ran_for or seen) < nanoseconds

    def stopped_as(self, status: TaskStatus) -> TaskStatus:
        """The status to store for a reported one: a task that is stopped for being overdue fails."""
        if self.is_overdue and status.state is TaskState.SHUTDOWN:
            return msgspec.structs.replace(status, state=TaskState.FAILED, err=OVERDUE)
        return status

    def asked_to(self, desired: TaskState) -> "Task":
        """A copy with a new desired state, which must not be lower."""
        assert desired.rank >= self.desired_state.rank, (self.id, self.desired_state, desired)
        return msgspec.structs.replace(self, desired_state=desired)

    def observed(self, status: TaskStatus, now: Timestamp) -> "Task":
        """A copy with the status observed at cluster time `now`; the state never goes back."""
        assert status.state.rank >= self.state.rank, (self.id, self.state, status.state)
        at = self.observed_at if status.state is self.state else now
        running_at = self.running_at
        if status.state is TaskState.RUNNING and not running_at:
            running_at = now
        return msgspec.structs.replace(self, status=status, observed_at=at, running_at=running_at)

    def assigned_to(self, node_id: NodeID, message: str, now: Timestamp) -> "Task":
        """A copy that is ASSIGNED to the node; a task's node never changes afterwards."""
        assert self.node_id in ("", node_id), (self.id, self.node_id, node_id)
        assert self.state.rank < TaskState.ASSIGNED.rank, (self.id, self.state)
        status = TaskStatus(state=TaskState.ASSIGNED, timestamp=now, message=message)
        return msgspec.structs.replace(self, node_id=node_id, status=status, observed_at=now)


def task_name(task: Task, service_name: str) -> str:
    """The task's and container's name: `web.1.<task id>`; if global, `web.<node id>.<task id>`."""
    return f"{service_name}.{task.place_name}.{task.id}"


def ending(task: Task) -> str:
    """How a task ended, to follow its name: "exited with 1"."""
    error = task.status.full_error
    if task.status.has_lost_port:
        return f"{error}, unlike the last good version"
    if task.is_overdue:
        return "exceeded the time limit"
    if exited := _EXITED.fullmatch(error):
        return f"exited with {exited[1]}" + (f" ({exited[2]})" if exited[2] else "")
    if task.state is TaskState.COMPLETE:
        return "exited with 0"
    verb = "could not start" if task.state is TaskState.REJECTED else "failed"
    return f"{verb} ({error})" if error else verb
