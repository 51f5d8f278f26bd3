"""Detects when a rollback would start an old image on data that a newer image may have migrated.

The `describe_*` functions return such a *risk* as a clause for a message, or "" if there is none.
A version of a service is *proven* once its tasks were seen to work, and the *last good* version is
the one that was proven last (see `versions`).
"""

from collections.abc import Iterator, Sequence

from swarmd.dispatcher.control.database_clients import find_named_database, list_waiters
from swarmd.dispatcher.control.versions import (
    bind_version,
    last_good,
    list_failed_releases,
    list_tried_versions,
    way_back,
)
from swarmd.dispatcher.swarm_logins import repository_of
from swarmd.model.names import NAMESPACE_LABEL, short_image
from swarmd.model.scheduling.dependencies import Condition, dependencies
from swarmd.model.service import Service, StoredSpec
from swarmd.model.settings import is_one_off
from swarmd.model.storage.migration import find_adopted_path, find_written_data, is_same_image
from swarmd.model.storage.volumes import REPLICA_SUFFIX
from swarmd.model.task import TaskState
from swarmd.store.saves import advise_undo
from swarmd.store.view import View


def list_data_warnings(view: View, service: Service | None, to: StoredSpec | None) -> list[str]:
    """Return the warnings about a service's data for a rollback to the version `to`."""
    if not (service and to):
        return []
    risk = describe_service_risk(view, service, to) or describe_network_risk(view, service, to)
    stack = to.spec.labels.get(NAMESPACE_LABEL, "")
    return [to_warning(risk, advise_undo(view, stack))] if risk else []


def describe_network_risk(view: View, service: Service, target: StoredSpec) -> str:
    """Describe how a database in another service may have been migrated since `target`."""
    risk = _describe_awaited_job(view, service, target)
    return risk or describe_database_client(view, service, target)


def _describe_awaited_job(view: View, service: Service, target: StoredSpec) -> str:
    """Describe the risk from the service, or a job that it awaits, having run a migration.

    A migration over the network leaves no trace except that the job completed.  Return "" if
    there is no such risk.
    """
    if is_same_image(view.current(service), target):
        return ""
    conditions = dependencies(view.spec(service))
    jobs = (
        view.service_named(name) for name in conditions if conditions[name] is Condition.COMPLETED
    )
    for job in filter(None, jobs):
        is_job_proven_later = (view.current(job).proven_at or 0) > (target.proven_at or 0)
        rollback_target = way_back(view, job)
        if not is_job_proven_later or rollback_target is None:
            continue
        if risk := describe_completed_job(view, job, rollback_target):
            return risk
    return describe_completed_job(view, service, target)


def describe_completed_job(view: View, job: Service, former: StoredSpec) -> str:
    """Describe how an awaited job may have migrated a database since `former`, or return ""."""
    current = view.current(job)
    tasks = (task for task in view.tasks_of(job.id).values() if task.state is TaskState.COMPLETE)
    has_completed = any(task.spec_version == current.version for task in tasks)
    if is_same_image(current, former) or not (has_completed and list_waiters(view, job)):
        return ""
    return (
        f"{job.name} has completed with the new image {short_image(current.spec.image)}, and may "
        "have migrated a database"
    )


def describe_database_client(view: View, service: Service, former: StoredSpec) -> str:
    """Describe how a service may have migrated a database that it names, or return "".

    Many applications migrate as they start, and nothing shows whether one has.
    """
    current = view.current(service)
    spec = current.spec
    if is_same_image(current, former):
        return ""
    if not any(is_same_image(current, started) for started in list_started_versions(view, service)):
        return ""
    if database := find_named_database(view, spec):
        return (
            f"{spec.name} has started the new image {short_image(spec.image)}, and may have "
            f"migrated the database in {database}"
        )
    return ""


def to_warning(risk: str, advice: str = "") -> str:
    """Return the warning of a rollback that goes on despite this risk."""
    default_advice = ". If the former version cannot use it, deploy the new one or restore a backup"
    if advice:
        return f"{risk}. The data stays as it is{advice}"
    return risk + default_advice


def describe_service_risk(view: View, service: Service, target: StoredSpec) -> str:
    """Explain why a service must not go back to `target`, or return "" if its data is safe."""
    stack = view.spec(service).labels.get(NAMESPACE_LABEL)
    is_other_image = not is_same_image(view.current(service), target)
    others = view.services_in(stack) if stack and is_other_image else ()
    writers = (other for other in others if _may_write_new_format(view, other, target))
    risks = (describe_stack_risk(view, writer, [target]) for writer in (service, *writers))
    return next(filter(None, risks), "")


def _may_write_new_format(view: View, writer: Service, target: StoredSpec) -> bool:
    """Return whether `writer` may have written data in a format that `target` cannot read.

    That is ruled out if the writer is a different program, already existed when `target` was proven,
    and has the same image in all its versions.  `target` has then worked beside that very image.
    """
    current = view.current(writer)
    has_worked_beside_target = (
        writer.meta.created_at <= (target.proven_at or 0)
        and repository_of(current.spec.image) != repository_of(target.spec.image)
        and all(is_same_image(stored, current) for stored in view.specs_of(writer.id).values())
    )
    return shares_format(current, target) and not has_worked_beside_target


def describe_stack_risk(view: View, service: Service, restored: Sequence[StoredSpec]) -> str:
    """Explain why a service's data forbids restoring these versions of its stack, or return ""."""
    current = view.current(service)
    rollback_target = way_back(view, service)
    own_restored = next((stored for stored in restored if stored.service_id == service.id), None)
    if own_restored == current or is_one_off(current.spec.labels):
        return ""
    restores_other_image = own_restored and not is_same_image(own_restored, current)
    if restores_other_image and rollback_target and rollback_target.migrated_by:
        return (
            f"a one-off command has run the image {short_image(rollback_target.migrated_by)} on the "
            f"data of {service.name}, and may have migrated that data"
        )
    if own_restored and (path := find_adopted_path(current, own_restored)):
        return f"{service.name} has its data at {path} in a volume that it did not mount before"
    bound = [bind_version(view, old) for old in restored]
    for version in list_started_versions(view, service):
        started = bind_version(view, version)
        data_users = [old for old in bound if find_written_data(started.spec, old.spec)]
        # If the service's own restored version uses the data, only that version counts.
        data_users = [old for old in data_users if old.service_id == service.id] or data_users
        if data_users and not any(is_same_image(started, old) for old in data_users):
            return describe_migration(started, data_users[0])
    return ""


def describe_migration(started: StoredSpec, old: StoredSpec) -> str:
    """Describe how a version that has run may have changed an older one's data, or return ""."""
    source = find_written_data(started.spec, old.spec)
    if not source or is_same_image(started, old):
        return ""
    return (
        f"{started.spec.name} has started the new image {short_image(started.spec.image)} on "
        f"{source.removesuffix(REPLICA_SUFFIX)}, and may have migrated that data"
    )


def shares_format(writer: StoredSpec, other: StoredSpec) -> bool:
    """Return whether `other` depends on the format of data that `writer` writes.

    Another program that only reads the files, such as a web server, has no schema in them.
    """
    if not find_written_data(writer.spec, other.spec):
        return False
    is_same_program = repository_of(writer.spec.image) == repository_of(other.spec.image)
    return is_same_program or bool(find_written_data(other.spec, writer.spec))


def list_started_versions(view: View, service: Service) -> Iterator[StoredSpec]:
    """Yield the last good version, and the later ones that may have had a process."""
    good_version = last_good(view, service)
    versions = list_tried_versions(view, service)
    versions.update(stored.version for stored in list_failed_releases(view, service))
    if good_version:
        yield good_version
    for version in sorted(versions):
        if good_version is None or version > good_version.version:
            yield view.specs_of(service.id)[version]
