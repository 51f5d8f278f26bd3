"""The changes and leases of sticky slots' homes, and the checks of their settings.

A *slot* is one replica of a service.  A *sticky* slot stays on the node that has its data, which is
its *home*.  A *mirror* copies that data to a second node at an interval, and a *fail-over*
continues from a copy when the home dies.

A *home change* records when a node became a slot's home, or ceased to be.  The swarm can forget
such changes: a restore turns its records back, and a host that joins again gets a new record.  So
each host remembers its own changes, and reports them.
"""

from collections.abc import Iterator, Mapping

import msgspec

from swarmd.errors import InvalidArgumentError
from swarmd.lib.golang import duration_text
from swarmd.model.base import Record
from swarmd.model.names import dns_name_problem
from swarmd.model.settings import (
    BACKUP,
    CANARY,
    FOLLOW_IMAGE,
    FOLLOW_IMAGE_ACTION,
    MOVE_AFTER,
    STICKY,
    failover_max_loss,
    home_label,
    is_autoscaled,
    is_ordered,
    is_sticky,
    mirror_interval,
    move_after,
    updates_image,
)
from swarmd.model.spec import SECOND, ModeKind, ServiceSpec, UpdateOrder
from swarmd.model.storage.volumes import (
    FAILOVER_MAX_LOSS,
    MIRROR,
    REPLICA_SUFFIX,
    SHARED_HOME,
    TWO_WRITERS,
    Volume,
    replicas_share_data,
    volumes,
)
from swarmd.ports import Timestamp

#: The most changes that are kept for one node.
MOST_CHANGES = 1000
#: The longest label of a change.  With both limits, the changes fit into the node's description.
MOST_LABEL_CHARS = 100
#: The shortest interval of a mirror.  There is a minimum because each round writes to the disks of
#: two nodes, and to the managers' log.
_MIN_MIRROR_INTERVAL = 2 * SECOND
#: How long the leader may need to mark a dead home as down, which may include an election.  The
#: mirror's copy gets older during this time.
_DETECTION_TIME = 45 * SECOND
#: The usual lease of a mirrored slot is shorter than this, and that of a slot with only a backup is
#: longer.
_MAX_SHORT_LEASE = 60 * SECOND


class SlotRecord(Record, frozen=True, kw_only=True):
    """The base of the records of which a sticky slot has at most one."""

    #: the service's name, not its id, because the record may outlive the service
    service: str
    slot: int

    @property
    def id(self) -> str:
        """The record's key in the store, which is the slot's home label."""
        return home_label(self.service, self.slot)

    @property
    def subject(self) -> str:
        """The slot's name, such as `db.1`."""
        return f"{self.service}.{self.slot}"


class HomeChange(Record, frozen=True, kw_only=True):
    """The latest change of one `swarmd.home.*` label of one node."""

    is_home: bool
    #: logical time (`time_reset`); 0 if it is not known
    at: Timestamp


#: The changes of one node, by home label.
type HomeChanges = Mapping[str, HomeChange]
NO_CHANGES: HomeChanges = {}


class Lease(Record, frozen=True, kw_only=True):
    """How long a slot may run on a node that has lost the leader, in nanoseconds."""

    stop_after: int
    kill_after: int
    #: if set, the kernel cuts the tasks off after `kill_after`
    fence_id: str = ""

    @property
    def is_revoked(self) -> bool:
        """Whether the lease has ended, even if the node's other leases are renewed."""
        return self.kill_after == 0

    @property
    def is_short(self) -> bool:
        """Whether the lease is so short that a restore elsewhere waits for its end.

        The restore then waits even if a user has declared the host lost.
        """
        return self.kill_after <= _MAX_SHORT_LEASE


class LeaseRenewal(Record, frozen=True, kw_only=True):
    """A node's request to renew its leases outside its session."""

    #: the home labels of those leases
    labels: tuple[str, ...] = ()
    #: whether the node's swarmd is about to stop, and needs time to return
    is_stopping: bool = False


#: The leases of one node, by the slot's home label.
type Leases = Mapping[str, Lease]
NO_LEASES: Leases = {}


def newer(changes: HomeChanges, than: HomeChanges) -> HomeChanges:
    """Return those of `changes` that `than` lacks, or has from an earlier time."""
    return {
        label: change
        for label, change in changes.items()
        if label not in than or change.at > than[label].at
    }


def merged(known: HomeChanges, more: HomeChanges) -> HomeChanges:
    """Return the later change of each label, within the limits.

    If there are too many, former homes are forgotten first.
    """
    latest = {**known, **newer(more, known)}
    labels = (label for label in latest if len(label) <= MOST_LABEL_CHARS)
    ranked = sorted(labels, key=lambda label: (latest[label].is_home, latest[label].at, label))
    return {label: latest[label] for label in ranked[-MOST_CHANGES:]}


def check_shared_home(spec: ServiceSpec) -> None:
    """Raise InvalidArgumentError if the spec shares a home, but could not stay at it."""
    if not spec.labels.get(SHARED_HOME):
        return
    owner = spec.labels[SHARED_HOME]
    container = spec.task_template.container_spec
    mounts = container.mounts if container else ()
    if not is_sticky(spec.labels):
        problem = f"needs {STICKY}=yes: add it"
    elif dns_name_problem(owner):
        problem = "must be the full name of a service"
    elif spec.labels.get(MOVE_AFTER) and not failover_max_loss(spec.labels):
        problem = f"conflicts with {MOVE_AFTER}: remove one"
    elif owner != spec.name and spec.labels.get(BACKUP):
        problem = f"leaves backups to {owner}: set {BACKUP} there"
    elif owner != spec.name and spec.labels.get(MIRROR):
        problem = f"leaves the mirror to {owner}: set {MIRROR} there"
    elif any(".Task.Slot" in mount.source.removesuffix(REPLICA_SUFFIX) for mount in mounts):
        problem = "conflicts with a volume for each slot"
    else:
        return
    raise InvalidArgumentError(f"label {SHARED_HOME} {problem}")


def can_share_home(spec: ServiceSpec) -> bool:
    """Whether the service is meant to have one set of volumes, which can then be mirrored."""
    has_replicas = spec.replicas > 1 or is_autoscaled(spec.labels) or is_ordered(spec.labels)
    return not has_replicas and not any(".Task." in name for name in list_local_volumes(spec))


def may_overlap(spec: ServiceSpec) -> bool:
    """Whether two tasks of a service with a home may use its data at once."""
    return spec.labels.get(TWO_WRITERS) == "yes" or replicas_share_data(spec.labels, spec.replicas)


def explain_obstacle(spec: ServiceSpec) -> str:
    """Return why a service cannot stay with its volumes, with any remedy, or "" if it can."""
    if spec.mode.kind is not ModeKind.REPLICATED:
        kind = "a job" if spec.mode.kind.is_job else "global"
        return f"it is {kind}, and only a replicated service can stay with its data"
    if spec.labels.get(STICKY) == "no":
        return f"it has the label {STICKY}=no"
    if move_after(spec.labels):
        return f"with the label {MOVE_AFTER}, it starts empty when its host dies"
    orders = (config.order for config in (spec.update_config, spec.rollback_config) if config)
    # A single replica with data is updated stop-first anyway, so a home takes nothing from it.
    if UpdateOrder.START_FIRST in orders and not (can_share_home(spec) or may_overlap(spec)):
        return (
            "with the order start-first, two of its tasks may write to the data at once. Run `swarmd "
            f"service update --update-order stop-first --rollback-order stop-first {spec.name}`, "
            "and change its file too"
        )
    if spec.labels.get(CANARY):
        return f"a canary would write to the data beside its task. Remove the label {CANARY}"
    return ""


def check_copies(labels: Mapping[str, str]) -> None:
    """Raise InvalidArgumentError if a service's mirror or fail-over could not work as set."""
    interval = mirror_interval(labels)
    limit = failover_max_loss(labels)
    if limit and not (interval or labels.get(BACKUP)):
        raise InvalidArgumentError(
            f"label {FAILOVER_MAX_LOSS} needs a copy to go on from: add {MIRROR} (--mirror) or a "
            f"schedule with {BACKUP} (--backup), or omit it"
        )
    if interval is None:
        return
    if interval < _MIN_MIRROR_INTERVAL:
        raise InvalidArgumentError(
            f"label {MIRROR}: give at least {duration_text(_MIN_MIRROR_INTERVAL)}"
        )
    min_limit = interval + _DETECTION_TIME
    if limit and limit < min_limit:
        raise InvalidArgumentError(
            f"label {FAILOVER_MAX_LOSS}: a mirror may be {duration_text(min_limit)} old when its "
            "host is known to be dead: give at least that"
        )
    if move_after(labels):
        raise InvalidArgumentError(
            f"label {MOVE_AFTER} would start the slot empty beside its mirror: add "
            f"{FAILOVER_MAX_LOSS}, or remove it"
        )


def check_failover_removal(old: Mapping[str, str], new: Mapping[str, str]) -> None:
    """Raise InvalidArgumentError if an update would turn a fail-over into an empty start."""
    if failover_max_loss(old) and move_after(new):
        raise InvalidArgumentError(
            f"without {FAILOVER_MAX_LOSS}, the label {MOVE_AFTER} would start the slot empty: "
            "remove both"
        )


def describe_failover_cost(services: str) -> str:
    """Return what a user has to know before a fail-over gives these services a lease."""
    return (
        f"So as never to run twice, {services} will stop while most managers are unreachable, or "
        "while swarmd stays off on the data's host"
    )


def describe_lost_copies(old: ServiceSpec, new: ServiceSpec) -> Iterator[str]:
    """Warn of the backups, mirrors and fail-overs that an update or a rollback ends."""
    effects = {
        BACKUP: "is no longer backed up",
        MIRROR: "is no longer mirrored",
        FAILOVER_MAX_LOSS: "no longer fails over",
    }
    return _describe_lost_labels(old, new, effects)


def describe_lost_protection(old: ServiceSpec, new: ServiceSpec) -> Iterator[str]:
    """Warn of the copies and image checks that an update or a rollback ends, perhaps by mistake."""
    yield from describe_lost_copies(old, new)
    effects = {FOLLOW_IMAGE: "no longer follows its tag"}
    if new.labels.get(FOLLOW_IMAGE) and not updates_image(old.labels):
        effects[FOLLOW_IMAGE_ACTION] = "now deploys new images by itself"
    yield from _describe_lost_labels(old, new, effects)


def _describe_lost_labels(
    old: ServiceSpec, new: ServiceSpec, effects: Mapping[str, str]
) -> Iterator[str]:
    for label, effect in effects.items():
        if old.labels.get(label) and not new.labels.get(label):
            note = ". Its last copy stays as an old copy" if label == MIRROR else ""
            yield f"{new.name} {effect}: it has lost the label {label}{note}"


def list_local_volumes(spec: ServiceSpec) -> set[str]:
    """Return the named volumes on the engine's own disk that a spec mounts, even read-only."""
    local = (volume for volume in volumes_of(spec) if volume.is_local and not volume.device)
    return {volume.name.removesuffix(REPLICA_SUFFIX) for volume in local if volume.name}


def volumes_of(spec: ServiceSpec) -> list[Volume]:
    """Return the volumes that a stored spec mounts."""
    return list(volumes(msgspec.to_builtins(spec)))
