"""Tasks: one attempt to run one container, once, on one node.

A task's observed state and its desired state only rise, and its node never changes once it is set
(swarmkit design/task_model.md).  `docs/reference/words.md` says who may make each transition.

A *slot* is one replica of a service.  When the slot's task ends, a new task takes its place.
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
    """Docker's task states.  They are ordered by `rank`, and a task only moves up."""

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
        return _RANK[self] > _RUNNING_RANK


_RANK = {
    TaskState.NEW: 0,
    TaskState.PENDING: 64,
    TaskState.ASSIGNED: 192,
    TaskState.ACCEPTED: 256,
    TaskState.PREPARING: 320,
    TaskState.READY: 384,
    TaskState.STARTING: 448,
    TaskState.RUNNING: 512,
    TaskState.COMPLETE: 576,
    TaskState.SHUTDOWN: 640,
    TaskState.FAILED: 704,
    TaskState.REJECTED: 768,
    TaskState.REMOVE: 800,
    TaskState.ORPHANED: 832,
}
_RUNNING_RANK = _RANK[TaskState.RUNNING]

TERMINAL_STATES = frozenset(state for state in TaskState if _RANK[state] > _RUNNING_RANK)
FAILED_STATES = frozenset((TaskState.FAILED, TaskState.REJECTED))
#: Observed states of a task that the scheduler has not assigned yet.
UNPLACED_STATES = frozenset((TaskState.NEW, TaskState.PENDING))
#: Desired states of a task that is to run, now or later.
_WANTED_STATES = frozenset(
    state for state in TaskState if _RANK[state] <= _RANK[TaskState.COMPLETE]
)


_EXIT_ERROR = re.compile(r"task: non-zero exit \((\d+)\)(?:: (.*))?", re.DOTALL)
OVERDUE = "the job did not complete within its time limit"
#: The error of a task that the engine stopped during an orderly shutdown.
STOPPED = "the engine shut down and stopped the task before it finished"
#: The error of a task that swarmd stopped before an orderly shutdown of its engine or host.
VACATED = "swarmd stopped the task because its engine or host was about to stop"
#: The prefix of the error of a task whose readiness probe fails.
NOT_READY = "not ready"
#: The prefix of the error of a task whose liveness probe fails.
NOT_LIVE = "not live"
#: The error that the leader gives a task which it keeps on a lost host.
UNREACHABLE = f"{NOT_READY}: its node is down, and the host does not answer"
#: The error that a node gives a task which it cannot inspect.
EXITED = f"{NOT_READY}: its container has stopped with the engine"
#: The error of a running task whose container somebody has paused.
PAUSED = f"{NOT_READY}: its container is paused, until `docker unpause` on its node"
#: The prefix of the error of a starting task whose health check has failed, after its start period
#: and retries.
NOT_HEALTHY = "not healthy yet"


def goal(job_iteration: int | None) -> TaskState:
    """Return the desired state of a task that may run now."""
    return TaskState.RUNNING if job_iteration is None else TaskState.COMPLETE


class ContainerStatus(Record, frozen=True, kw_only=True, gc=False):
    """The status of a task's container.  `pid` is set only while the container runs."""

    container_id: str
    pid: int = 0
    exit_code: int = 0
    #: the output of the last failed check of a starting or unhealthy container
    health_output: str = ""
    #: whether the running container has volumes, including its image's; None if that is unknown
    has_volumes: bool | None = None


class WrittenMount(Record, frozen=True, kw_only=True, gc=False):
    """A folder of the host, or an anonymous volume, in which a file has changed while a task ran."""

    target: str
    #: the engine's name of the anonymous volume; empty for a folder
    volume: str = ""
    #: for an anonymous volume, the paths of the container's other writable mounts
    other_targets: tuple[str, ...] = ()


class HostPort(Record, frozen=True, kw_only=True, gc=False):
    """A port that the engine bound on the node (mode=host)."""

    protocol: str
    target_port: int
    published_port: int


class PortState(StrEnum):
    """How the wait for a task's port has ended."""

    OPEN = "open"
    CLOSED = "closed"
    #: the port opened after the wait had ended
    LATE = "late"


class TaskStatus(Record, frozen=True, kw_only=True, gc=False):
    """A task's status.  The manager writes it until the task has a node, and then the agent."""

    state: TaskState
    #: the observer's wall clock: for display only
    timestamp: Timestamp = 0
    message: str = ""
    err: str = ""
    container: ContainerStatus | None = None
    host_ports: tuple[HostPort, ...] = ()
    #: the nanoseconds that an ended task was RUNNING, as its node measured; 0 if that is unknown
    ran_for: int = 0
    #: whether a FAILED task was stopped by its engine or host, through no fault of its own
    is_interrupted: bool = False
    #: whether a RUNNING task is not ready, in which case `err` says why
    is_unready: bool = False
    #: set for a RUNNING task that has waited for its port
    port_state: PortState | None = None
    #: the engine's warnings about the container
    warnings: tuple[str, ...] = ()
    #: from `features.LEVEL_0_7` on
    written: tuple[WrittenMount, ...] = ()

    @property
    def has_lost_port(self) -> bool:
        """Whether the task's port stays closed, although it opened under the last good spec."""
        return self.is_unready and self.port_state is PortState.CLOSED and self.err != PAUSED

    @property
    def fails_probe(self) -> bool:
        """Whether the task is unready because of its probe, and not for another cause."""
        has_other_cause = self.has_lost_port or self.err in (UNREACHABLE, EXITED, PAUSED)
        return self.is_unready and not has_other_cause

    @property
    def unreadiness(self) -> str:
        """Why a running task gets no traffic, as a predicate: "is not ready: status 503"."""
        return self.err if self.has_lost_port else f"is {self.err}"

    @property
    def full_error(self) -> str:
        """Docker's error text `err`, followed by the output of a failed health check."""
        output = self.container.health_output if self.container else ""
        return f"{self.err}; its health check printed: {output}" if output else self.err


class Attachment(Record, frozen=True, kw_only=True, gc=False):
    """The addresses of one task in one network, without prefix lengths, one per family."""

    network_id: NetworkID
    addresses: tuple[str, ...]


#: In a swarm with more nodes, the scheduler may stop looking for eligible nodes once it has this
#: many to spare.
COUNTED_NODES = 500
#: The `Choice.setting` of a task that has returned to the volumes of its slot.
BY_VOLUME = "volume"
#: The same for the files that its predecessor wrote outside volumes; from `features.LEVEL_0_7` on.
BY_FILES = "files"


class Choice(Record, frozen=True, kw_only=True, gc=False, array_like=True):
    """Why the scheduler chose a task's node.

    A rank has three counts for a node: the service's recent failures there (0 unless there are
    many), the service's tasks there, and all tasks there.  The lowest rank wins.
    """

    #: how many nodes could run the task; with placement preferences, only one group is counted
    candidates: int
    rank: tuple[int, int, int]
    #: the second best node; empty if there was none
    runner_up: NodeID = NodeID("")
    runner_up_rank: tuple[int, int, int] = (0, 0, 0)
    #: the label or strategy by which the node beat the runner-up, if any
    setting: str = ""


class Partner(Record, frozen=True, kw_only=True, gc=False):
    """A task on the same node whose namespaces or volumes another task uses."""

    #: the partner's service, as the other task's spec names it
    service: str
    task_id: TaskID
    #: the name of its container
    container: str


class Task(Record, frozen=True, kw_only=True, gc=False):
    """One task.  Its spec is the service's at `spec_version`, stored once for all tasks."""

    id: TaskID
    service_id: ServiceID
    spec_version: Version
    #: the slot's number, from 1; 0 for a global service, whose slots are its nodes
    slot: int = 0
    node_id: NodeID = NodeID("")
    meta: Meta = Meta()
    desired_state: TaskState = TaskState.RUNNING
    status: TaskStatus = TaskStatus(state=TaskState.NEW)
    #: cluster time at which the leader learned of `status.state`; deadlines count from here
    observed_at: Timestamp = 0
    #: cluster time at which it was first observed RUNNING; 0 = never
    running_at: Timestamp = 0
    #: cluster time at which the leader created this task
    created_at: Timestamp = 0
    attachments: tuple[Attachment, ...] = ()
    generic_resources: tuple[GenericResource, ...] = ()
    #: the task of the same slot that this one takes over from, if that may still run
    replaces: TaskID | None = None
    #: cluster time before which a READY task is not asked to run (restart delay)
    not_before: Timestamp = 0
    #: when tasks of this slot were replaced because they ended, under this spec version, oldest first
    restarts: tuple[Timestamp, ...] = ()
    #: the cluster's default when the task was created, which applies if the spec names no driver
    log_driver: Driver | None = None
    #: the run of a job to which the task belongs; None if its service is not a job
    job_iteration: int | None = None
    #: its addresses in node-local networks, where the whole swarm shares the subnet
    local_attachments: tuple[Attachment, ...] = ()
    #: None for a task of a global service, and if the reason was not recorded
    choice: Choice | None = None
    #: set with its node
    partners: tuple[Partner, ...] = ()
    #: the service that preempted the slot's previous task
    preempted_by: str = ""
    #: when the series of failed attempts right before this task began, or 0 if it follows no
    #: failure
    tried_since: Timestamp = 0
    #: whether the leader stopped the task at its job's time limit
    is_overdue: bool = False
    #: the *stamps* that the node must find before it starts the task: the marker files that
    #: identify the current copy of each of its volumes
    copies: tuple[ExpectedCopy, ...] = ()
    #: the anonymous volumes of earlier tasks that it mounts; from `features.LEVEL_0_7` on
    image_volumes: tuple[WrittenMount, ...] = ()

    @property
    def held(self) -> tuple[Attachment, ...]:
        """All of the task's attachments, those in node-local networks included."""
        if not self.local_attachments:
            return self.attachments
        return (*self.attachments, *self.local_attachments)

    @property
    def slot_key(self) -> str:
        """The key that all tasks of a slot share: its number, or the node if it is global."""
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
        """Return the task's name in messages: `web.1`, `job.0`, or `agent.<node id>` if global."""
        return f"{service_name}.{self.shown_slot if self.slot else self.node_id}"

    def is_at(self, place: str) -> bool:
        """Whether the slot part of a name refers to this task's slot.

        A job's first slot has two names: its node's id, and 0.
        """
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
        return self.desired_state in _WANTED_STATES and not self.has_completed

    @property
    def is_active(self) -> bool:
        """Whether the task counts towards its node's load: wanted and not ended, as in swarmkit."""
        return self.desired_state in _WANTED_STATES and self.status.state not in TERMINAL_STATES

    @property
    def holds_resources(self) -> bool:
        """Whether the task still holds its addresses, which it does until it ends."""
        return self.status.state not in TERMINAL_STATES

    @property
    def takes_room(self) -> bool:
        """Whether its reservations and ports count on its node: from ASSIGNED until it ends.

        A global task that waits for room on its node takes none.  If it were counted, it would
        drive out the tasks that it waits for.
        """
        return self.holds_resources and self.status.state.rank >= TaskState.ASSIGNED.rank

    @property
    def is_running(self) -> bool:
        """Whether the observed state is RUNNING, unless the leader has lost its host."""
        return self.status.state is TaskState.RUNNING and self.status.err != UNREACHABLE

    @property
    def shown_desired_state(self) -> TaskState:
        """The desired state that Docker's API shows.

        A task on a lost host is shown as shut down, so that clients such as Traefik send it no
        traffic.
        """
        is_lost = self.status.err == UNREACHABLE and self.is_wanted
        return TaskState.SHUTDOWN if is_lost else self.desired_state

    @property
    def is_expected(self) -> bool:
        """Whether the task is wanted and counts as a replica.

        A global task on a lost host does not count.
        """
        return self.is_wanted and (self.slot > 0 or self.status.err != UNREACHABLE)

    @property
    def is_ready(self) -> bool:
        """Whether the task runs and passes its readiness probe, if any.

        This is unrelated to Docker's state READY.
        """
        return self.status.state is TaskState.RUNNING and not self.status.is_unready

    @property
    def has_process(self) -> bool:
        """Whether the container runs.  That includes a STARTING task which is not healthy yet."""
        is_starting = self.status.state is TaskState.STARTING
        return self.is_running or (is_starting and self.status.container is not None)

    def ended_within(self, nanoseconds: int) -> bool:
        """Whether an ended task never ran, or ran for less than `nanoseconds`.

        The leader may learn of the end much later, so the time that the node has measured is used
        if it is shorter.
        """
        if not self.running_at:
            return True
        run_time = self.observed_at - self.running_at
        if self.status.ran_for:
            run_time = min(run_time, self.status.ran_for)
        return run_time < nanoseconds

    def stopped_as(self, status: TaskStatus) -> TaskStatus:
        """Return the status to store for a reported one.

        A task that was stopped for being overdue is stored as failed.
        """
        if self.is_overdue and status.state is TaskState.SHUTDOWN:
            return msgspec.structs.replace(status, state=TaskState.FAILED, err=OVERDUE)
        return status

    def asked_to(self, desired: TaskState) -> Task:
        """Return a copy with a new desired state, which must not be lower."""
        assert desired.rank >= self.desired_state.rank, (self.id, self.desired_state, desired)
        return msgspec.structs.replace(self, desired_state=desired)

    def observed(self, status: TaskStatus, now: Timestamp) -> Task:
        """Return a copy with the status observed at cluster time `now`.  The state never falls."""
        assert status.state.rank >= self.state.rank, (self.id, self.state, status.state)
        observed_at = self.observed_at if status.state is self.state else now
        running_at = self.running_at
        if status.state is TaskState.RUNNING and not running_at:
            running_at = now
        return msgspec.structs.replace(
            self, status=status, observed_at=observed_at, running_at=running_at
        )

    def assigned_to(self, node_id: NodeID, message: str, now: Timestamp) -> Task:
        """Return a copy that is ASSIGNED to the node.  A task's node never changes afterwards."""
        assert self.node_id in ("", node_id), (self.id, self.node_id, node_id)
        assert self.state.rank < TaskState.ASSIGNED.rank, (self.id, self.state)
        status = TaskStatus(state=TaskState.ASSIGNED, timestamp=now, message=message)
        return msgspec.structs.replace(self, node_id=node_id, status=status, observed_at=now)


def task_name(task: Task, service_name: str) -> str:
    """Return the name of a task and its container.

    That is `web.1.<task id>`, or `web.<node id>.<task id>` for a global service.
    """
    return f"{service_name}.{task.place_name}.{task.id}"


def ending(task: Task) -> str:
    """Describe how a task ended, in words that follow its name: "exited with 1"."""
    error = task.status.full_error
    if task.status.has_lost_port:
        return f"{error}, unlike the last good version"
    if task.is_overdue:
        return "exceeded the time limit"
    if exited := _EXIT_ERROR.fullmatch(error):
        code, detail = exited.groups()
        return f"exited with {code} ({detail})" if detail else f"exited with {code}"
    if task.state is TaskState.COMPLETE:
        return "exited with 0"
    verb = "could not start" if task.state is TaskState.REJECTED else "failed"
    return f"{verb} ({error})" if error else verb
