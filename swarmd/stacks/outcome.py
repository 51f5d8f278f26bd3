"""Decides the outcome of a stack's newest revision, from the services that it changed.

A *revision* is a numbered snapshot of a stack, made by a deployment or another change.  Its outcome
is a text for the stack's history, such as "converged" or "shop_web: 1/3 running".  A task is
*clean* if it was made from its service's current spec or an equivalent one.
"""

from collections.abc import Collection, Container

import msgspec

from swarmd.dispatcher.control.slots import Cleanliness
from swarmd.model.deployment.stack import CONVERGED, SUPERSEDED, StackRevision
from swarmd.model.ids import ServiceID
from swarmd.model.sameness import is_equivalent, is_same_work
from swarmd.model.service import CheckState, Service, UpdateState
from swarmd.model.task import TaskState
from swarmd.stacks.content import (
    AUTOMATIC_ROLLBACK,
    changed_in,
    is_empty_at,
    open_deployment,
    revisions,
)
from swarmd.store.stacks import content_at
from swarmd.store.view import View

#: The most services that one outcome names.
_MAX_NAMED_SERVICES = 3


def outcome(view: View, revision: StackRevision) -> str:
    """Return the revision's stored outcome, or else compute one.

    A computed outcome is "converged", "removed", or a list of the services that have not converged.
    """
    if revision.outcome:
        return revision.outcome
    changed = changed_in(view, revision)
    is_removal = not any(member.object_id for member in changed)
    if is_removal and is_empty_at(view, revision.stack, revision.number):
        return "removed"
    problems = []
    for member in changed:
        service = view.service(member.object_id)
        if service is not None and member.service is not None:
            is_undone = service.spec_version < member.service.version
            problem = "rolled back" if is_undone else _describe_problem(view, service)
            if problem:
                problems.append(f"{service.name}: {problem}")
    if len(problems) > _MAX_NAMED_SERVICES:
        problems[_MAX_NAMED_SERVICES:] = [f"{len(problems) - _MAX_NAMED_SERVICES} more"]
    return "; ".join(problems) or CONVERGED


def shown_outcome(view: View, revision: StackRevision) -> str:
    """The outcome for clients: an atomic deployment is "converged" only once it has succeeded."""
    result = outcome(view, revision)
    if result != CONVERGED or not revision.is_undecided:
        return result
    watched = open_deployment(view, revision.stack)
    return "verifying" if watched and watched.number == revision.number else SUPERSEDED


def list_superseded(view: View, stack: str, number: int) -> list[str]:
    """Return the services of revision `number` that a client has since removed or changed.

    Only a change that replaces tasks counts, so scaling does not.  A rollback of the revision's own
    update does not count either, because it means that the revision has failed.
    """
    later_numbers = {
        revision.number
        for revision in revisions(view, stack)
        if revision.number > number
        and revision.principals
        and not revision.action.startswith(AUTOMATIC_ROLLBACK)
    }
    if not later_numbers:
        return []
    content = content_at(view, stack, number)
    names = set()
    for later_version in view.stack_objects(stack).values():
        deployed = content.get((later_version.kind, later_version.name))
        if later_version.number in later_numbers and deployed and deployed.service:
            service = view.service(deployed.object_id)
            later_spec = later_version.service
            is_older = later_spec and later_spec.version < deployed.service.version
            is_aborted = is_older and service and service.was_rolled_back
            if not (
                is_aborted or (later_spec and is_same_work(later_spec.spec, deployed.service.spec))
            ):
                names.add(later_version.name)
    return sorted(names)


def find_working_revision(view: View, stack: str, last: int, names: Collection[str]) -> int:
    """Return the newest revision up to `last` in which these services have worked, or else `last`.

    Rolling back a failed fix therefore does not lead to the broken release that it was meant to
    fix.
    """
    for revision in reversed(revisions(view, stack)):
        if revision.number > last or is_empty_at(view, stack, revision.number):
            continue
        members = content_at(view, stack, revision.number).values()
        copies = (member.service for member in members if member.service and member.name in names)
        # The version may have proved to work after the revision copied it.
        versions = (view.stored_spec(copy.service_id, copy.version) or copy for copy in copies)
        if not any(stored.is_untried for stored in versions):
            return revision.number
    return last


class AllExcept(msgspec.Struct, frozen=True):
    """Contains every service but the given ones, without listing the swarm's services."""

    excluded: Container[ServiceID]

    def __contains__(self, service_id: object) -> bool:
        return service_id not in self.excluded


def find_bystanders(view: View, stack: str, number: int) -> Container[ServiceID]:
    """Return the services of all stacks whose tasks no revision after `number` has changed."""
    former_versions = {
        member.object_id: member.service for member in content_at(view, stack, number).values()
    }
    changed_ids = {
        service.id
        for service in view.services_in(stack)
        if not (
            (old := former_versions.get(service.id)) and is_equivalent(old.spec, view.spec(service))
        )
    }
    return AllExcept(changed_ids)


def _describe_problem(view: View, service: Service) -> str:
    if service.is_stopped and view.current(service).is_untried:
        return "stopped"
    status = service.update_status
    if status is not None and status.state.is_paused:
        return "update paused" if status.state is UpdateState.PAUSED else "rollback paused"
    if status is not None and status.awaits:
        return f"awaits {status.awaits}"
    if view.current(service).check_state is CheckState.FAILED:
        return "fails its requests"
    cleanliness = Cleanliness(view, service)
    tasks = view.tasks_of(service.id).values()
    if view.spec(service).runs_to_completion:
        last_tasks = {task.slot_key: task for task in tasks if cleanliness.is_clean(task)}
        done = sum(task.state is TaskState.COMPLETE for task in last_tasks.values())
        return "" if done == len(last_tasks) else f"{done}/{len(last_tasks)} completed"
    expected_tasks = [task for task in tasks if task.is_expected]
    running = sum(task.is_running and cleanliness.is_clean(task) for task in expected_tasks)
    slots = view.scaled_spec(service).slots
    count = len(expected_tasks) if slots is None else slots
    return "" if running >= count else f"{running}/{count} running"
