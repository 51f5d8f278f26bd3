"""Decides when a guarded deployment is not taken back.  Pure.

`swarmd up` makes its deployments atomic without being asked.  So the rollback must neither overrule
the file's own failure action, nor start an old image on data that a new one may have migrated.
"""

from collections.abc import Iterator, Sequence

from msgspec.structs import replace

from swarmd.dispatcher.control.monitor import is_check_enforced
from swarmd.dispatcher.control.versions import last_good, list_failed_releases, way_back
from swarmd.dispatcher.swarm_logins import repository_of
from swarmd.model.names import NAMESPACE_LABEL, short_image
from swarmd.model.rollout import AUTO_ROLLBACK
from swarmd.model.service import Service, StoredSpec
from swarmd.model.settings import is_one_off, value
from swarmd.model.storage.migration import find_adopted_path, find_written_data, is_same_image
from swarmd.model.storage.volumes import REPLICA_SUFFIX
from swarmd.model.task import Task, TaskState
from swarmd.stacks.content import content_at
from swarmd.stacks.progress import Progress
from swarmd.store.entry import Change, PutSpec
from swarmd.store.view import View


def select_triggers(
    view: View, stack: str, target: int, failures: Sequence[Progress]
) -> list[Progress]:
    """The failures that take the stack back to revision `target`.

    A service without a failed task may only be waiting for one that has.  A service that has never
    worked gains nothing from its former spec.
    """
    former = {member.object_id for member in content_at(view, stack, target).values()}

    def is_trigger(failure: Progress) -> bool:
        service = view.services()[failure.id]
        if failure.has_bad_answers and not is_check_enforced(view, service):
            return False
        has_way_back = service.id not in former or last_good(view, service) is not None
        return has_way_back and bool(value(view.spec(service).labels, AUTO_ROLLBACK))

    return list(
        filter(is_trigger, [failure for failure in failures if failure.task_id] or failures)
    )


def find_risks(view: View, after: View, stack: str) -> dict[str, str]:
    """The services whose data forbids that they become what they are in `after`, and why."""
    remaining = map(after.current, after.services_in(stack))
    restored = [stored for stored in remaining if not is_one_off(stored.spec.labels)]
    return {
        service.name: risk
        for service in view.services_in(stack)
        if (risk := _describe_risk(view, service, restored))
    }


def describe_service_risk(view: View, service: Service, target: StoredSpec) -> str:
    """Why one service must not go back to `target`; empty if that is safe for its data."""
    stack = view.spec(service).labels.get(NAMESPACE_LABEL)
    others = view.services_in(stack) if stack else ()
    writers = (other for other in others if shares_format(view.current(other), target))
    risks = (_describe_risk(view, writer, [target]) for writer in (service, *writers))
    return next(filter(None, risks), "")


def _describe_risk(view: View, service: Service, restored: Sequence[StoredSpec]) -> str:
    current, former = view.current(service), way_back(view, service)
    own = next((stored for stored in restored if stored.service_id == service.id), None)
    if own == current or is_one_off(current.spec.labels):
        return ""
    if own and not is_same_image(own, current) and former and former.migrated_by:
        return (
            f"a one-off command has run the image {short_image(former.migrated_by)} on the "
            f"data of {service.name}, and may have migrated that data"
        )
    if own and (path := find_adopted_path(current, own)):
        return f"{service.name} has its data at {path} in a volume that it did not mount before"
    for started in list_started_versions(view, service):
        users = [old for old in restored if find_written_data(started.spec, old.spec)]
        users = [old for old in users if old is own] or users
        if users and not any(is_same_image(started, old) for old in users):
            source = find_written_data(started.spec, users[0].spec)
            return (
                f"{service.name} has started the new image {short_image(started.spec.image)} on "
                f"{source.removesuffix(REPLICA_SUFFIX)}, and may have migrated that data"
            )
    return ""


def mark_migrated_versions(view: View, one_off: StoredSpec) -> list[Change]:
    """Record on the stack's services that a new image is about to run on their data.

    The record has to outlast the one-off service, which `run --rm` removes.
    """
    services = view.services_in(one_off.spec.labels.get(NAMESPACE_LABEL, ""))
    users = [
        last_good(view, service) or view.current(service)
        for service in services
        if not is_one_off(view.spec(service).labels)
    ]
    users = [user for user in users if shares_format(one_off, user)]
    if any(is_same_image(one_off, user) for user in users):
        return []
    return [
        PutSpec(record=replace(stored, migrated_by=one_off.spec.image))
        for user in users
        for stored in view.specs_of(user.service_id).values()
        if is_same_image(stored, user) and not stored.migrated_by
    ]


def shares_format(writer: StoredSpec, other: StoredSpec) -> bool:
    """Another program that only reads the files, such as a web server, has no schema in them."""
    if not find_written_data(writer.spec, other.spec):
        return False
    is_same_program = repository_of(writer.spec.image) == repository_of(other.spec.image)
    return is_same_program or bool(find_written_data(other.spec, writer.spec))


def list_started_versions(view: View, service: Service) -> Iterator[StoredSpec]:
    """The last good version, and the later ones that may have had a process."""
    good, status = last_good(view, service), service.update_status
    versions = {t.spec_version for t in view.tasks_of(service.id).values() if _may_have_run(t)}
    if status and any(view.task(task_id) is None for task_id in status.failed_tasks):
        versions.add(service.spec_version)  # the history of tasks is too short to tell
    versions.update(stored.version for stored in list_failed_releases(view, service))
    if good:
        yield good
    for version in sorted(versions):
        if good is None or version > good.version:
            yield view.specs_of(service.id)[version]


def _may_have_run(task: Task) -> bool:
    """A node may have started a task without having reported it yet."""
    if task.state is TaskState.SHUTDOWN:
        return bool(task.running_at or task.status.container)
    is_placed = task.state.rank >= TaskState.ASSIGNED.rank
    return (
        is_placed
        and task.state is not TaskState.REJECTED
        and task.desired_state is not TaskState.READY
    )
