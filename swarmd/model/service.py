"""Services: the record of each, the versions of its spec, and the status of its updates.

A version of a spec is *untried* until its tasks have been seen to work, and is then *proven*, or
*good*.  A *canary* is a task of a new version that runs beside the old tasks, until a user or the
leader promotes the version.
"""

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
_WARNING_SEPARATOR = "; warning: "


def with_warning(message: str, warning: str) -> str:
    """Append a warning to an update's message, so that `UpdateStatus.warning` finds it."""
    return message + _WARNING_SEPARATOR + warning if warning else message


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
    """What an update waits for: a user's command, or the leader's verdict on its canary."""

    RESUME = "resume"
    PROMOTION = "promotion"
    VERDICT = "verdict"


class Failure(Record, frozen=True, kw_only=True):
    """Why an update failed."""

    #: such as "2 of 3 new tasks exited with 1"
    cause: str
    #: a task whose log may tell more
    task_id: TaskID | None = None
    #: whether the tasks ran but failed their requests
    has_bad_answers: bool = False


class Figures(Record, frozen=True, kw_only=True):
    """The HTTP requests that the proxies have counted for some tasks; see `ports.proxy.Sample`."""

    requests: int = 0
    errors: int = 0
    #: a histogram of the answer times
    times: tuple[int, ...] = ()
    #: answers with a status of 4xx
    client_errors: int = 0

    @property
    def is_mostly_4xx(self) -> bool:
        """Whether at least 90% of the answers are 4xx.  A lower share is blamed on the clients."""
        answers = self.requests - self.errors
        return 10 * self.client_errors >= 9 * answers


class CheckState(StrEnum):
    """The result so far of checking the HTTP answers of a new version."""

    #: there are too few answers, so the update does not complete yet
    AWAITED = "awaited"
    #: the answers look bad, so the update also stops replacing tasks
    DOUBTED = "doubted"
    PASSED = "passed"
    FAILED = "failed"


class AnswerCheck(Record, frozen=True, kw_only=True):
    """The comparison of an untried version's answers with those of the last good one."""

    state: CheckState
    #: what the old tasks did in the minute before the update; empty if they had no traffic
    baseline: Figures
    #: if FAILED, a clause with the figures; if PASSED, a finding that is only reported
    cause: str = ""
    #: when the check last became FAILED; a retry keeps this time
    failed_at: Timestamp = 0

    def retry(self) -> AnswerCheck:
        """Return the check as it is after a user has asked for the same version again."""
        if self.state is not CheckState.FAILED:
            return self
        return msgspec.structs.replace(self, state=CheckState.DOUBTED, cause="")


class Trial(Record, frozen=True, kw_only=True):
    """The comparison of canaries with the old tasks."""

    began_at: Timestamp
    new: Figures = Figures()
    old: Figures = Figures()
    #: whether the time for the trial has passed
    is_overdue: bool = False
    #: a description of the figures, and of what follows from them so far
    text: str = ""


#: The failure of an update that a user has aborted, and that had no fault of its own.
ABORTED = Failure(cause="a user aborted the update")


class UpdateStatus(Record, frozen=True, kw_only=True):
    """The progress of an update."""

    state: UpdateState
    started_at: Timestamp = 0
    completed_at: Timestamp = 0
    message: str = ""
    #: how many slots needed the update when it began; the denominator of the failure ratio
    slots: int = 0
    #: tasks of this update that failed, in the order in which they were counted
    failed_tasks: tuple[TaskID, ...] = ()
    #: whether the update waits for a pre-pull
    is_pulling: bool = False
    #: the node on which the pre-pull failed, and why
    pull_error: str = ""
    #: whether the update waits for a dependency; it continues once that is ready, even if it is
    #: paused
    is_held: bool = False
    #: why the update is paused, or why it is being rolled back
    failure: Failure | None = None
    #: what the update waits for, while it watches its tasks but replaces no more
    awaits: Awaited | None = None
    #: when a user last resumed the update
    resumed_at: Timestamp = 0
    #: the trial of the canary that runs, or that is being rolled back
    trial: Trial | None = None

    @property
    def shown_state(self) -> UpdateState:
        """The state that clients see.

        An update that waits for a user is shown as paused, because Docker's client would otherwise
        wait for it without a message.
        """
        if self.awaits in (None, Awaited.VERDICT):
            return self.state
        return UpdateState.ROLLBACK_PAUSED if self.state.is_rollback else UpdateState.PAUSED

    @property
    def warning(self) -> str:
        """The warning in the message, which outlasts the update.  It is usually empty."""
        return self.message.partition(_WARNING_SEPARATOR)[2]

    def kept_pause(self, now: Timestamp) -> UpdateStatus | None:
        """Return the status that carries a user's pause over to the next version, if there is one."""
        if self.awaits is not Awaited.RESUME:
            return None
        return msgspec.structs.replace(self, started_at=now, slots=0, failed_tasks=())

    def begun_anew(self, now: Timestamp) -> UpdateStatus | None:
        """Return the status for a next version that keeps the canaries.

        The result is None unless the canaries await a decision.  They are running already, so
        without a status a client would conclude that the service has converged.
        """
        if self.awaits not in (Awaited.PROMOTION, Awaited.VERDICT):
            return None
        return UpdateStatus(
            state=self.state, started_at=now, message=UPDATE_IN_PROGRESS, slots=self.slots
        )

    def after_pull(self, error: str = "") -> UpdateStatus:
        """Return the status after the wait for the pre-pull has ended."""
        message = self.message if self.awaits else UPDATE_IN_PROGRESS
        return msgspec.structs.replace(self, is_pulling=False, pull_error=error, message=message)


class JobStatus(Record, frozen=True, kw_only=True):
    """The current run of a job."""

    #: Docker's word for the number of a run, from 0
    iteration: int = 0
    started_at: Timestamp
    #: the spec of a run with its own arguments
    spec_version: Version | None = None
    #: when the schedule changed after this run began
    rescheduled_at: Timestamp = 0
    #: whether the job lost its schedule before its first run, and waits for `service run`
    awaits_run: bool = False


class Scaling(Record, frozen=True, kw_only=True):
    """The autoscaler's latest decision."""

    replicas: int
    #: the cause of the last change, as a clause that can follow "because"
    why: str = ""
    #: which metric is missing, and what to do
    problem: str = ""
    #: the quota that keeps the service from growing
    bound: str = ""


class Following(Record, frozen=True, kw_only=True):
    """What the leader knows of the image tag that it checks for new images of a service."""

    #: such as `nginx:1`; empty if the spec names its image by id
    tag: str
    schedule: str
    #: when the service got this tag and schedule; checks scheduled before that are not due
    since: Timestamp
    #: the tag's digest at the last check that got one
    latest: str = ""
    #: why the last check got no digest
    problem: str = ""
    #: the time before which the registry accepts no further request
    retry_at: Timestamp = 0
    #: whether `latest` is available as an update: it is neither deployed nor rejected
    is_offered: bool = False
    #: since when an update to `latest` is being prepared; earlier backups do not count for it
    pending_since: Timestamp = 0
    #: why that update was given up
    obstacle: str = ""
    #: whether the leader has deployed the current image, and will roll it back if it fails
    is_watched: bool = False
    #: the digests that the service has had, the current one last; "" for an image without one
    deployed: tuple[str, ...] = ()
    #: the digests that were rolled back
    rejected: tuple[str, ...] = ()
    #: the last `Cluster.begun_at` that was seen; another value shows that the swarm was restored
    epoch: int = 0
    #: whether `latest` is held back because it is the registry's first answer since a restore.  The
    #: restored records may have forgotten that this digest was rejected
    is_held: bool = False
    #: digest → a node's architecture → a hash of the manifests for it, or "" if there are none
    manifests: Mapping[str, Mapping[str, str]] = {}

    def without_offer(self) -> Following:
        """Return a copy in which no new image is on offer."""
        return msgspec.structs.replace(self, is_offered=False, pending_since=0, obstacle="")


class VirtualIP(Record, frozen=True, kw_only=True):
    """A service's address in one network, without prefix length."""

    network_id: NetworkID
    address: str


class Order(StrEnum):
    """A user's command to all tasks of a service.  The leader clears every order but STOP."""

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
    #: the version of the current spec, which is a key in the table of specs
    spec_version: Version
    previous_spec_version: Version | None = None
    update_status: UpdateStatus | None = None
    #: the ports of the spec with published ports filled in
    ports: tuple[PortConfig, ...] = ()
    virtual_ips: tuple[VirtualIP, ...] = ()
    #: credentials for pulling, as received in X-Registry-Auth; never shown
    registry_auth: str = ""
    #: the newest revisions of secrets and configs that the service deliberately does not use
    declined: tuple[str, ...] = ()
    #: the version that a client must have seen to update the service; None means the spec's
    client_version: Version | None = None
    #: the previous spec's credentials, which a rollback restores; None if they are the same
    previous_registry_auth: str | None = None
    #: set for a job, and only for a job
    job: JobStatus | None = None
    #: the host of the registry that the credentials are for; empty means that of the spec's image
    registry: str = ""
    #: like `registry`, for the previous spec
    previous_registry: str = ""
    #: set for an autoscaled service
    scaling: Scaling | None = None
    #: `swarmd rebalance` was run and has not finished
    is_rebalancing: bool = False
    #: host → credentials, for the other registries of the previous and the last good version
    other_logins: Mapping[str, str] = {}
    order: Order | None = None
    following: Following | None = None
    #: see `stacks.manual_settings`; None until a deployment has reported them
    file_settings: tuple[str, ...] | None = None

    def __repr__(self) -> str:
        return redacted(self, "registry_auth", "previous_registry_auth", "other_logins")

    @property
    def is_stopped(self) -> bool:
        """Whether a user has stopped the service."""
        return self.order is Order.STOP

    def resume(self) -> Service:
        """Return the service after a client's update, rollback or run, which each end a stop."""
        return msgspec.structs.replace(self, order=Order.RESUME) if self.is_stopped else self

    @property
    def was_rolled_back(self) -> bool:
        """Whether the leader rolled back the last update.

        A user's rollback differs in that it keeps a previous spec.
        """
        status = self.update_status
        return bool(status and status.state.is_rollback and self.previous_spec_version is None)

    @property
    def task_version(self) -> Version:
        """The version of the spec from which new tasks are made."""
        if self.job and self.job.spec_version:
            return self.job.spec_version
        return self.spec_version

    @property
    def seen_version(self) -> Version:
        """The version of a client's last change of the spec.

        The leader's own changes do not count, so they cause no conflict.
        """
        return self.meta.spec_version if self.client_version is None else self.client_version


class StoredSpec(Record, frozen=True, kw_only=True):
    """One version of a service's spec; shared by all tasks made from it."""

    service_id: ServiceID
    version: Version
    spec: ServiceSpec
    #: the image's digest when a node first pulled it
    digest: str = ""
    #: node → the id of the image that the node ran, if the image has no digest
    local_images: Mapping[NodeID, str] = {}
    #: when this version was last seen to work; 0 if it never was.  None means unknown, as for the
    #: previous version of a service that was taken over
    proven_at: Timestamp | None = None
    #: whether the version has been promoted from a canary
    is_promoted: bool = False
    #: whether a task's port has answered in time
    has_answered: bool = False
    #: another image that a one-off task has run on this version's data
    migrated_by: str = ""
    #: the check of an untried version whose routes have traffic
    answers: AnswerCheck | None = None
    #: the id by which nodes may copy an image that no registry has, unless `up` has built it
    shared_image: str = ""
    #: the nodes on which the leader last found such an image, or None before it has looked
    image_nodes: tuple[NodeID, ...] | None = None

    @property
    def image_digest(self) -> str:
        """The digest that the spec names, or else the one that a node has reported, or ""."""
        return self.spec.image.partition("@")[2] or self.digest

    @property
    def check_state(self) -> CheckState:
        """The state of the check of this version's answers.  It is PASSED if there is no check."""
        return self.answers.state if self.answers and self.is_untried else CheckState.PASSED

    @property
    def answers_failed_at(self) -> Timestamp:
        """When this untried version last failed the check of its HTTP answers, or else 0."""
        return self.answers.failed_at if self.answers and self.is_untried else 0

    @property
    def is_untried(self) -> bool:
        """Whether it is known that this version has not worked yet."""
        return self.proven_at == 0
