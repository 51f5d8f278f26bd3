"""Tracks which versions of a service have worked, and decides what a new version inherits.

Every write of a spec makes a version.  A version is *untried* until the pass `prove` has seen it
work.  The one that was proven last is the *last good version*: a failed update returns to it, and a
replica (*slot*) that loses its task restarts with that version until the update has reached it.

A version that makes the same tasks as a proven one is proven from the start.  So scaling a service
or deploying its file again does not change where a rollback leads.

A version's *answers* are the HTTP responses of its tasks, which are compared with those of the last
good version.
"""

from msgspec.structs import replace

from swarmd.dispatcher.control.database_clients import awaits_later_job, find_named_database
from swarmd.model.deployment.project import is_compose
from swarmd.model.deployment.rollout import (
    ANSWER_CHECK,
    AUTO_ROLLBACK,
    PULL_POLICY,
    CheckMode,
    PullPolicy,
)
from swarmd.model.ids import ID_LENGTH, ServiceID, Version
from swarmd.model.payload import payload_references
from swarmd.model.routing.routes import routes_of
from swarmd.model.sameness import is_equivalent, is_same_work
from swarmd.model.service import AnswerCheck, Service, StoredSpec
from swarmd.model.settings import CANARY, updates_image, value
from swarmd.model.spec import FailureAction, ServiceSpec
from swarmd.model.storage.binding import bind_spec
from swarmd.model.storage.migration import find_written_data, is_same_image
from swarmd.model.task import Task, TaskState
from swarmd.model.validation.validate import canary_obstacle
from swarmd.store.entry import Kind
from swarmd.store.rows import ROW_OF
from swarmd.store.view import View


def last_good(view: View, service: Service) -> StoredSpec | None:
    """Return the version that was last seen to work, or None if none was."""
    proven = (stored for stored in view.specs_of(service.id).values() if stored.proven_at)
    return max(proven, key=lambda stored: (stored.proven_at, stored.version), default=None)


def previous(view: View, service: Service) -> StoredSpec | None:
    """Return the version before the last write: Docker's `PreviousSpec`."""
    version = service.previous_spec_version
    return None if version is None else view.stored_spec(service.id, version)


def way_back(view: View, service: Service) -> StoredSpec | None:
    """Return the rollback target of a failed update: the last good version, else the previous one.

    If a later release may have migrated the last good version's data, that release is the target
    instead, because the older image may be unable to read the data.
    """
    good = last_good(view, service)
    if good is None or good.version == service.spec_version:
        return previous(view, service)
    return find_data_owner(view, service, good, skips_current=True)


def list_versions_in_update(view: View, service: Service) -> set[Version]:
    """Return the versions that an unfinished update or rollback still runs, or may return to."""
    tasks = view.tasks_of(service.id).values()
    running = {task.spec_version for task in tasks if task.is_active}
    if status := service.update_status:
        is_unfinished = status.state.is_under_way or status.state.is_paused
    else:  # a write clears the status, and the leader begins the update only in its next round
        is_unfinished = view.current(service).is_untried and bool(running - {service.spec_version})
    if not is_unfinished:
        return set()
    targets = (previous(view, service), last_good(view, service), way_back(view, service))
    return running | {stored.version for stored in targets if stored}


def list_failed_releases(view: View, service: Service) -> list[StoredSpec]:
    """Return the versions whose answers have failed since the last good one ran, the latest first."""
    failed = [stored for stored in view.specs_of(service.id).values() if stored.answers_failed_at]
    good = last_good(view, service) if failed else None
    since = (good and good.proven_at) or 0
    recent = (stored for stored in failed if stored.answers_failed_at > since)
    return sorted(recent, key=lambda stored: (-stored.answers_failed_at, -stored.version))


def find_data_owner(
    view: View, service: Service, good: StoredSpec, *, skips_current: bool = False
) -> StoredSpec:
    """Return the version that is safe to run on the service's data.

    That is `good`, unless a later release has run another image on the data, and may have migrated
    it, before its answers failed.  Then it is the latest such release.  `skips_current` ignores the
    releases that are equivalent to the current spec.
    """
    for stored in list_failed_releases(view, service):
        is_skipped = skips_current and is_equivalent(stored.spec, view.spec(service))
        if _may_have_migrated(view, stored, good) and not is_skipped:
            return stored
    return good


def canary_share(view: View, service: Service) -> int | None:
    """Return the current version's percentage of connections if it is a canary, else None."""
    return _version_canary_share(view, service, view.current(service))


def canary_shares(view: View, service: Service) -> dict[Version, int]:
    """Return the share of each version that is a canary.

    A version that is equivalent to the current one gets the current one's share.
    """
    versions = view.specs_of(service.id).values()
    if not any(CANARY in stored.spec.labels for stored in versions):
        return {}
    current = view.current(service)
    shares = {}
    for stored in versions:
        effective = current if is_equivalent(stored.spec, current.spec) else stored
        share = _version_canary_share(view, service, effective)
        if share is not None:
            shares[stored.version] = share
    return shares


def _version_canary_share(view: View, service: Service, stored: StoredSpec) -> int | None:
    """Return a version's share of connections, or None if it is not a canary.

    A first version is no canary, because it has nothing to run beside.  Nor is a version that only
    brings a secret's new data, because that data must reach all tasks without waiting for a user.
    """
    if CANARY not in stored.spec.labels or stored.is_promoted or not stored.is_untried:
        return None
    good = last_good(view, service)
    if good is None or is_same_work(good.spec, stored.spec):
        return None
    if canary_obstacle(stored.spec):
        # The label was set before swarmd gave it a meaning.
        return None
    share: int | None = value(stored.spec.labels, CANARY)
    return share


def canary_count(share: int, replicas: int) -> int:
    """Return how many canaries a share needs.

    At 0% every slot gets one, so that they can take over at once.
    """
    if not share:
        return replicas
    return (share * replicas + 99) // 100  # the division rounds up


def slot_version(view: View, service: Service, old: Task | None) -> Version:
    """Return the version for a task created outside an update.

    `old` is the outdated task that it replaces, or None for a new slot.  Only the update brings an
    untried version into an existing slot, at the pace that its config allows.  A new slot gets that
    version at once, unless the update is paused or held, or the version is a canary.
    """
    status = service.update_status
    is_canary = canary_share(view, service) is not None
    is_rolling_back = status and status.state.is_rollback and not is_canary
    if service.job or view.current(service).proven_at or is_rolling_back:
        return service.task_version
    is_halted = status and (status.is_held or status.shown_state.is_paused)
    if old is None and not (is_canary or is_halted):
        return service.task_version
    old_version = view.stored_spec(service.id, old.spec_version) if old else None
    fallback = (
        last_good(view, service) if old_version is None or old_version.is_untried else old_version
    )
    if fallback and fallback is not old_version:
        # Do not fall back to a version that may be unable to read the data.
        fallback = find_data_owner(view, service, fallback)
        newer = old_version or view.current(service)
        has_reached_data = old_version is not None or _has_reached_data(view, service)
        if has_reached_data and _must_stay(view, service, newer, fallback):
            fallback = newer
    if fallback is None:
        return service.task_version
    # A one-off command may also have migrated the data, by running a newer image on it.
    is_migrated = bool(fallback.migrated_by)
    if is_migrated and not is_canary and _is_guarded_upgrade(view.current(service), fallback):
        return service.task_version
    return service.task_version if missing(view, fallback.spec) else fallback.version


def _has_reached_data(view: View, service: Service) -> bool:
    """Return whether the current version has failed, or has started other than as a canary."""
    if service.update_status and service.update_status.failed_tasks:
        return True
    return canary_share(view, service) is None and any(
        task.spec_version == service.spec_version and (task.running_at or task.status.container)
        for task in view.tasks_of(service.id).values()
    )


def _must_stay(view: View, service: Service, newer: StoredSpec, older: StoredSpec) -> bool:
    """Return whether a slot keeps a failing version, because `older` may be unable to read its data.

    A version whose image could not even be pulled has migrated nothing itself.
    """
    if is_same_image(newer, older):
        return False
    is_asked = asks_for_rollbacks(newer.spec)
    if not is_asked and awaits_later_job(view, newer.spec, older):
        return True
    tried = map(view.specs_of(service.id).__getitem__, list_tried_versions(view, service))
    if not any(is_same_image(stored, newer) for stored in tried):
        return False
    names_database = not is_asked and bool(find_named_database(view, newer.spec))
    return names_database or _may_have_migrated(view, newer, older)


def list_tried_versions(view: View, service: Service) -> set[Version]:
    """Return the versions whose tasks may have had a process."""
    tasks = view.tasks_of(service.id).values()
    versions = {task.spec_version for task in tasks if _may_have_run(task)}
    status = service.update_status
    if status and any(view.task(task_id) is None for task_id in status.failed_tasks):
        versions.add(service.spec_version)  # the history of tasks is too short to tell
    return versions


def _may_have_run(task: Task) -> bool:
    """Return whether the task may have started, even if its node has not reported that yet."""
    if task.state is TaskState.SHUTDOWN:
        return bool(task.running_at or task.status.container)
    is_placed = task.state.rank >= TaskState.ASSIGNED.rank
    return (
        is_placed
        and task.state is not TaskState.REJECTED
        and task.desired_state is not TaskState.READY
    )


def asks_for_rollbacks(spec: ServiceSpec) -> bool:
    """Return whether the service's failure action is a rollback."""
    config = spec.update_config
    return config is not None and config.failure_action is FailureAction.ROLLBACK


def bind_version(view: View, stored: StoredSpec) -> StoredSpec:
    """Return the version with the image's volumes that its tasks would mount.  It is never stored."""
    service = view.service(stored.service_id)
    binding = view.binding_of(service) if service else None
    return replace(stored, spec=bind_spec(stored.spec, binding)) if binding else stored


def _may_have_migrated(view: View, newer: StoredSpec, older: StoredSpec) -> bool:
    """Return whether `newer` may have migrated data of `older`, so that falling back is unsafe."""
    return _is_guarded_upgrade(newer, older) and bool(
        find_written_data(bind_version(view, newer).spec, bind_version(view, older).spec)
    )


def _is_guarded_upgrade(newer: StoredSpec, older: StoredSpec) -> bool:
    """Return whether `newer` changes the image of a service whose data we guard against rollbacks.

    We guard every service that does not ask for rollbacks.  One that does is guarded if it belongs to
    a Compose project, or if swarmd may roll it back for another cause: by `AUTO_ROLLBACK`, after an
    automatic image update, or for bad answers.
    """
    spec = newer.spec
    has_other_cause = (
        value(spec.labels, AUTO_ROLLBACK) or updates_image(spec.labels) or newer.answers_failed_at
    )
    is_guarded = has_other_cause or is_compose(spec) or not asks_for_rollbacks(spec)
    return bool(is_guarded) and not is_same_image(newer, older)


def missing(view: View, spec: ServiceSpec) -> list[str]:
    """Return the secrets, configs and networks of a spec that were removed."""
    payloads = payload_references(spec.task_template.container_spec)
    # A spec names a cluster network by its id, and an engine's own network by its name.
    targets = [config.target for config in spec.task_template.networks]
    removed_payloads = [
        f"{reference.kind} {reference.name}"
        for reference in payloads
        if ROW_OF[Kind(reference.kind)].find(view, reference.id) is None
    ]
    removed_networks = [
        f"network {target}"
        for target in targets
        if len(target) == ID_LENGTH and view.network(target) is None
    ]
    return [*removed_payloads, *removed_networks]


def next_version(view: View, service: Service) -> Version:
    """Return the version that a service's next spec gets."""
    return Version(max(view.specs_of(service.id)) + 1)


def untried(service_id: ServiceID, version: Version, spec: ServiceSpec) -> StoredSpec:
    """Create a version that is not proven yet."""
    return StoredSpec(service_id=service_id, version=version, spec=spec, proven_at=0)


def successor(view: View, service: Service, spec: ServiceSpec) -> StoredSpec:
    """Return the service's next version, for `spec`.

    If it does the same work as the current version, it keeps that version's image.  If it makes the
    same tasks as a proven version, it is proven too.
    """
    new = untried(service.id, next_version(view, service), spec)
    for source in (view.current(service), last_good(view, service)):
        if source is not None and is_equivalent(source.spec, spec):
            answers = _inherit_check(source, spec)
            return replace(source, version=new.version, spec=spec, answers=answers)
    current = view.current(service)
    if not is_same_work(current.spec, spec):
        return replace(new, digest=current.digest) if _keeps_digest(current.spec, spec) else new
    return replace(with_image_of(current, new), is_promoted=current.is_promoted)


def _inherit_check(source: StoredSpec, spec: ServiceSpec) -> AnswerCheck | None:
    """Return the state of the answer check for a new version that is equivalent to `source`.

    Scaling keeps the result so far.  Any other write starts the check again.
    """
    if (
        not (source.answers and routes_of(spec))
        or value(spec.labels, ANSWER_CHECK) == CheckMode.OFF
    ):
        return None
    return source.answers if source.spec.replicas != spec.replicas else source.answers.retry()


def _keeps_digest(old: ServiceSpec, new: ServiceSpec) -> bool:
    """Return whether the new spec keeps the pinned digest, so that its tag is not resolved again."""
    is_forced = old.task_template.force_update != new.task_template.force_update
    is_pulled = value(new.labels, PULL_POLICY) == PullPolicy.ALWAYS
    return old.image == new.image and not (is_forced or is_pulled)


def with_image_of(source: StoredSpec, stored: StoredSpec) -> StoredSpec:
    """Return `stored` with the image that the tasks of `source` run."""
    return replace(
        stored,
        digest=source.digest,
        local_images=source.local_images,
        shared_image=source.shared_image,
        image_nodes=source.image_nodes,
        migrated_by=source.migrated_by,
    )
