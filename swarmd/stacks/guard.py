"""Decides which failures roll a guarded deployment back, and whose data forbids that.

The leader rolls an *atomic* deployment back as a whole if it fails.  `swarmd up` makes its
deployments atomic without being asked, and marks them as *guarded*.  The rollback of a guarded
deployment must neither overrule the failure action in the Compose file, nor start an old image on
data that a new image may have migrated.  This module does no I/O.
"""

from collections.abc import Sequence

from msgspec.structs import replace

from swarmd.dispatcher.control.migrations import shares_format
from swarmd.dispatcher.control.monitor import is_check_enforced
from swarmd.dispatcher.control.rollback import judge_rollback
from swarmd.dispatcher.control.versions import last_good
from swarmd.model.deployment.rollout import AUTO_ROLLBACK
from swarmd.model.names import NAMESPACE_LABEL
from swarmd.model.service import StoredSpec
from swarmd.model.settings import is_one_off, value
from swarmd.model.storage.migration import is_same_image
from swarmd.stacks.progress import Progress
from swarmd.store.entry import Change, PutSpec
from swarmd.store.stacks import content_at
from swarmd.store.view import View


def select_triggers(
    view: View, stack: str, target: int, failures: Sequence[Progress]
) -> list[Progress]:
    """Return the failures that roll the stack back to revision `target`.

    If some services have a failed task, the failures of the other services are ignored, because
    those services may only be waiting for the failed ones.  A service that has never worked is
    ignored too: its former spec would not help.
    """
    former_ids = {member.object_id for member in content_at(view, stack, target).values()}

    def is_trigger(failure: Progress) -> bool:
        service = view.services()[failure.id]
        if failure.has_bad_answers and not is_check_enforced(view, service):
            return False
        has_rollback_target = service.id not in former_ids or last_good(view, service) is not None
        return has_rollback_target and bool(value(view.spec(service).labels, AUTO_ROLLBACK))

    task_failures = [failure for failure in failures if failure.task_id]
    return list(filter(is_trigger, task_failures or failures))


def list_restored(after: View, stack: str) -> list[StoredSpec]:
    """Return the versions that a stack's services have in the state `after` a rollback."""
    remaining = map(after.current, after.services_in(stack))
    return [stored for stored in remaining if not is_one_off(stored.spec.labels)]


def find_risks(view: View, after: View, stack: str, *, is_guarded: bool) -> dict[str, str]:
    """Return the services whose data forbids a rollback to the state in `after`, with the reasons."""
    restored = list_restored(after, stack)
    return {
        service.name: risk
        for service in view.services_in(stack)
        if (risk := judge_rollback(view, service, restored, is_guarded=is_guarded).objection)
    }


def mark_migrated_versions(view: View, one_off: StoredSpec) -> list[Change]:
    """Return the changes which record that a one-off command runs a new image on services' data.

    `one_off` is the spec of that command, from `swarmd run`.  The mark is stored in the specs of
    the services that use the data, because `run --rm` removes the one-off service.
    """
    services = view.services_in(one_off.spec.labels.get(NAMESPACE_LABEL, ""))
    data_users = [
        last_good(view, service) or view.current(service)
        for service in services
        if not is_one_off(view.spec(service).labels)
    ]
    data_users = [user for user in data_users if shares_format(one_off, user)]
    if any(is_same_image(one_off, user) for user in data_users):
        return []
    return [
        PutSpec(record=replace(stored, migrated_by=one_off.spec.image))
        for user in data_users
        for stored in view.specs_of(user.service_id).values()
        if is_same_image(stored, user) and not stored.migrated_by
    ]
