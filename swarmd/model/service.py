"""Services: a spec, and what the cluster makes of it."""

from collections.abc import Mapping
from enum import StrEnum

import msgspec

from swarmd.lib.redact import redacted
from swarmd.model.base import Record
from swarmd.model.ids import NetworkID, NodeID, ServiceID, TaskID, Version
from swarmd.model.meta import Meta
from swarmd.model.spec import PortConfig, ServiceSpec
from swarmd.ports import Timestamp

UPDATE_IN_PROGRESS = "update in progress"
_WARNING = "; warning: "


def with_warning(message: str, warning: str) -> str:
    """The message of an update, from which `UpdateStatus.warning` reads that warning."""
    return message + _WARNING + warning if warning else message


class UpdateState(StrEnum):
    """Docker's words for the progress of an update."""

    UPDATING = "updating"
    PAUSED = "paused"
    COMPLETED = "completed"
    ROLLBACK_STARTED = "rollback_started"
    ROLLBACK_PAUSED = "rollback_paused"
    ROLLBACK_COMPLETED = "rollback_completed"

    @property
    def is_paused(self) -> bool:
        """Whether the update or rollback is paused until the spec changes."""
        return self in (UpdateState.PAUSED, UpdateState.ROLLBACK_PAUSED)

    @property
    def is_under_way(self) -> bool:
        """Whether an update or rollback is replacing or monitoring tasks."""
        return self in (UpdateState.UPDATING, UpdateState.ROLLBACK_STARTED)

    @property
    def is_rollback(self) -> bool:
        """Whether this is a state of a rollback."""
        return self.startswith("rollback")


class Awaited(StrEnum):
    """The word for which an update waits: a user's, or the leader's verdict on its canary."""

    RESUME = "resume"
    PROMOTION = "promotion"
    VERDICT = "verdict"


class Failure(Record, frozen=True, kw_only=True):
    """Why an update failed."""

    #: such as "2 of 3 new tasks exited with 1"
    cause: str
    #: a task whose log may tell more
    task_id: TaskID | None = None
    #: its tasks ran, but failed their requests; from `model.features.ANSWER_CHECK_LEVEL` on
    has_bad_answers: bool = False


class Figures(Record, frozen=True, kw_only=True):
    """What the proxies have counted for some tasks; see `ports.proxy.Sample`."""

    requests: int = 0
    errors: int = 0
    times: tuple[int, ...] = ()
    #: answers with a status of 4xx; from `model.features.ANSWER_CHECK_LEVEL` on
    client_errors: int = 0

    @property
    def is_mostly_4xx(self) -> bool:
        """Whether nine answers in ten are.  Fewer are put down to the clients."""
        return 10 * self.client_errors >= 9 * (self.requests - self.errors)


class CheckState(StrEnum):
    """What the answers of a new version have shown."""

    #: too few have come, so its update does not complete yet
    AWAITED = "awaited"
    #: they look bad, so its update replaces no further task either
    DOUBTED = "doubted"
    PASSED = "passed"
    FAILED = "failed"


class AnswerCheck(Record, frozen=True, kw_only=True):
    """The comparison of an untried version's answers with those of the last good one."""

    state: CheckState
    #: what the old tasks did in the minute before the update; empty if they had no traffic
    baseline: Figures
    #: while it is FAILED, the figures as a clause; once it has PASSED, what is only reported
    cause: str = ""
    #: when it last became FAILED; a retry keeps that
    failed_at: Timestamp = 0

    def retry(self) -> "AnswerCheck":
        """The check after a user has asked for the same version again."""
        if self.state is not CheckState.FAILED:
            return self
        return msgspec.structs.replace(self, state=CheckState.DOUBTED, cause="")


class Trial(Record, frozen=True, kw_only=True):
    """The comparison of canaries with the old tasks."""

    began_at: Timestamp
    new: Figures = Figures()
    old: Figures = Figures()
    #: its time has passed
    is_overdue: bool = False
    #: the figures, and what follows from them so far
    text: str = ""


#: Of an update that had no fault of its own.
ABORTED = Failure(cause="a user aborted the update")


class UpdateStatus(Record, frozen=True, kw_only=True):
    """How far an update is."""

    state: UpdateState
    started_at: Timestamp = 0
    completed_at: Timestamp = 0
    message: str = ""
    #: slots that were dirty when the update began: the denominator of the failure ratio
    slots: int = 0
    #: tasks of this update that failed, in the order in which they were counted
    failed_tasks: tuple[TaskID, ...] = ()
    #: the update waits for a pre-pull; from `model.features.IMAGES_LEVEL` on
    is_pulling: bool = False
    #: the node on which the pre-pull failed, and why; from the same level on
    pull_error: str = ""
    #: the update waits for a dependency, and goes on once that is ready, even if it is paused;
    #: from `model.features.GOOD_VERSIONS_LEVEL` on
    is_held: bool = False
    #: of a paused update, or of the update that this rollback takes back; from the same level on
    failure: Failure | None = None
    #: the update is under way and watches its tasks, but replaces no more; from
    #: `model.features.CANARY_LEVEL` on
    awaits: Awaited | None = None
    #: when a user last let it go on; from the same level on
    resumed_at: Timestamp = 0
    #: of its canary, or of the canary that this rollback takes back; from the same level on
    trial: Trial | None = None

    @property
    def shown_state(self) -> UpdateState:
        """The state for clients.  Docker's would wait without a word for an update that waits."""
        if self.awaits in (None, Awaited.VERDICT):
            return self.state
        return UpdateState.ROLLBACK_PAUSED if self.state.is_rollback else UpdateState.PAUSED

    @property
    def warning(self) -> str:
        """The part of the message that outlasts the update; empty for most."""
        return self.message.partition(_WARNING)[2]

    def kept_pause(self, now: Timestamp) -> "UpdateStatus | None":
        """The status for a next version that must not end a user's pause; None without a pause."""
        if self.awaits is not Awaited.RESUME:
            return None
        return msgspec.structs.replace(self, started_at=now, slots=0, failed_tasks=())

    def begun_anew(self, now: Timestamp) -> "UpdateStatus | None":
        """The status for a next version that keeps the canaries; None unless they await a decision.

        They run already, so without a status a client would take the service for converged.
        """
        if self.awaits not in (Awaited.PROMOTION, Awaited.VERDICT):
            return None
        return UpdateStatus(
            state=self.state, started_at=now, message=UPDATE_IN_PROGRESS, slots=self.slots
        )

    def after_pull(self, error: str = "") -> "UpdateStatus":
        """The status once the wait for the pre-pull is over."""
        message = self.message if self.awaits else UPDATE_IN_PROGRESS
        return msgspec.structs.replace(self, is_pulling=False, pull_error=error, message=message)


class JobStatus(Record, frozen=True, kw_only=True):
    """Which run of a job is the present one."""

    #: Docker's word for the number of a run, from 0
    iteration: int = 0
    started_at: Timestamp
    #: the spec of a run with its own arguments; from `model.features.RUNS_LEVEL` on
    spec_version: Version | None = None
    #: when the schedule changed after this run began; from `model.features.RESCHEDULED_LEVEL` on
    rescheduled_at: Timestamp = 0
    #: it lost its schedule before its first run; from `model.features.RESCHEDULED_LEVEL` on
    awaits_run: bool = False


class Scaling(Record, frozen=True, kw_only=True):
    """The autoscaler's latest decision."""

    replicas: int
    #: the cause of the last change, as a clause that can follow "because"
    why: str = ""
    #: which metric is missing, and what to do
    problem: str = ""
    #: the quota that keeps it from growing; from `model.features.QUOTAS_LEVEL` on
    bound: str = ""


class Following(Record, frozen=True, kw_only=True):
    """What the leader knows of the tag that a service follows."""

    #: such as `nginx:1`; empty if the spec names its image by id
    tag: str
    schedule: str
    #: when the service got this tag and schedule; earlier times are not due
    since: Timestamp
    #: the tag's digest at the last check that got one
    latest: str = ""
    #: why the last check got none
    problem: str = ""
    #: the registry wants no request before this time
    retry_at: Timestamp = 0
    #: `latest` is neither deployed nor rejected
    is_offered: bool = False
    #: since when an update to it is being prepared; earlier backups do not count for that
    pending_since: Timestamp = 0
    #: why that update was given up
    obstacle: str = ""
    #: the leader has deployed the current image, and takes it back if it fails
    is_watched: bool = False
    #: the digests that the service has had, the current one last; "" for an image without one
    deployed: tuple[str, ...] = ()
    #: the digests that were taken back
    rejected: tuple[str, ...] = ()
    #: `Cluster.begun_at` as last seen
    epoch: int = 0
    #: `latest` is the first answer since a restore, which may have lost its rejection
    is_held: bool = False
    #: each of those digests → a node's architecture → a hash of its manifests, or "" if it has
    #: none; from `model.features.MANIFESTS_LEVEL` on
    manifests: Mapping[str, Mapping[str, str]] = {}

    def without_offer(self) -> "Following":
        """The state once no new image is waiting."""
        return msgspec.structs.replace(self, is_offered=False, pending_since=0, obstacle="")


class VirtualIP(Record, frozen=True, kw_only=True):
    """A service's address in one network, without prefix length."""

    network_id: NetworkID
    address: str


class Order(StrEnum):
    """What a user has asked of all tasks of a service.  The leader clears each but STOP."""

    STOP = "stop"
    START = "start"
    RESTART = "restart"
    #: the start that an update implies; it repeats no completed work
    RESUME = "resume"


class Service(Record, frozen=True, kw_only=True, weakref=True):
    """One service.  Its specs are stored beside it, by version."""

    id: ServiceID
    #: the spec's name, for the index
    name: str
    meta: Meta = Meta()
    #: which spec is in force: a key of the table of specs
    spec_version: Version
    previous_spec_version: Version | None = None
    update_status: UpdateStatus | None = None
    #: the ports of the spec with published ports filled in
    ports: tuple[PortConfig, ...] = ()
    virtual_ips: tuple[VirtualIP, ...] = ()
    #: credentials for pulling, as received in X-Registry-Auth; never shown
    registry_auth: str = ""
    #: newest revisions of secrets and configs that the service does without, on purpose
    declined: tuple[str, ...] = ()
    #: the version that a client has to have seen to update it; None: that of the spec
    client_version: Version | None = None
    #: credentials of the previous spec, which a rollback brings back with it; None: the same ones
    previous_registry_auth: str | None = None
    #: of a job, and only of one; from `model.features.JOBS_LEVEL` on
    job: JobStatus | None = None
    #: host of the registry that the credentials are for; empty: that of the spec's image
    registry: str = ""
    #: the same for the previous spec
    previous_registry: str = ""
    #: of an autoscaled service; from `model.features.SCALING_LEVEL` on
    scaling: Scaling | None = None
    #: `swarmd rebalance` was run and has not finished; from the same level on
    is_rebalancing: bool = False
    #: host → credentials, for the other registries of the previous and the last good version;
    #: from `model.features.GOOD_VERSIONS_LEVEL` on
    other_logins: Mapping[str, str] = {}
    #: from `model.features.ORDERS_LEVEL` on
    order: Order | None = None
    #: from `model.features.FOLLOW_IMAGE_LEVEL` on
    following: Following | None = None
    #: see `stacks.manual_settings`; None until a deployment has told, from `PROJECTS_LEVEL` on
    file_settings: tuple[str, ...] | None = None

    def __repr__(self) -> str:
        return redacted(self, "registry_auth", "previous_registry_auth", "other_logins")

    @property
    def is_stopped(self) -> bool:
        """Whether a user has stopped it."""
        return self.order is Order.STOP

    def resume(self) -> "Service":
        """The service after a client's update, rollback or run, each of which ends a stop."""
        return msgspec.structs.replace(self, order=Order.RESUME) if self.is_stopped else self

    @property
    def was_rolled_back(self) -> bool:
        """Whether the leader took back its last update.  A user's rollback keeps a previous spec."""
        status = self.update_status
        return bool(status and status.state.is_rollback and self.previous_spec_version is None)

    @property
    def task_version(self) -> Version:
        """The version of the spec from which new tasks are made."""
        return (self.job.spec_version if self.job else None) or self.spec_version

    @property
    def seen_version(self) -> Version:
        """The version of the last spec change by a client; the leader's own cause no conflict."""
        return self.meta.spec_version if self.client_version is None else self.client_version


class StoredSpec(Record, frozen=True, kw_only=True):
    """One version of a service's spec; shared by all tasks made from it."""

    service_id: ServiceID
    version: Version
    spec: ServiceSpec
    #: the image's digest when a node first pulled it; from `features.DIGESTS_LEVEL` on
    digest: str = ""
    #: of an image without a digest: node → id of the image that it ran; from
    #: `features.GOOD_VERSIONS_LEVEL` on
    local_images: Mapping[NodeID, str] = {}
    #: when this version was last seen to work; 0 = never; None = unknown, before the same level
    proven_at: Timestamp | None = None
    #: it is no canary any more; from `features.CANARY_LEVEL` on
    is_promoted: bool = False
    #: a task's port answered in time; from `features.ROLLOUT_LEVEL` on
    has_answered: bool = False
    #: another image that a one-off task has run on this version's data; from
    #: `features.ONE_OFF_LEVEL` on
    migrated_by: str = ""
    #: of an untried version whose routes have traffic; from `features.ANSWER_CHECK_LEVEL` on
    answers: AnswerCheck | None = None
    #: of an image that no registry has: the id by which nodes may copy it, unless `up` has built
    #: it; from `features.HELD_IMAGES_LEVEL` on
    shared_image: str = ""
    #: the nodes on which the leader has last found such an image; None before that; likewise
    image_nodes: tuple[NodeID, ...] | None = None

    @property
    def image_digest(self) -> str:
        """The digest that its spec names, or else that a node has reported; empty without either."""
        return self.spec.image.partition("@")[2] or self.digest

    @property
    def check_state(self) -> CheckState:
        """What its answers have shown; PASSED if they are not checked."""
        return self.answers.state if self.answers and self.is_untried else CheckState.PASSED

    @property
    def answers_failed_at(self) -> Timestamp:
        """When its answers last kept it from being proven; 0 if they never did."""
        return self.answers.failed_at if self.answers and self.is_untried else 0

    @property
    def is_untried(self) -> bool:
        """Whether it is known that this version has not worked yet."""
        return self.proven_at == 0
