"""Refuses the writes that would leave a route open by mistake."""

from swarmd.errors import InvalidArgumentError
from swarmd.lib.printable import quote_word
from swarmd.model.names import NAMESPACE_LABEL
from swarmd.model.route_guards import describe_ineffective_guards, list_lost_guards
from swarmd.model.spec import ServiceSpec
from swarmd.stacks.content import changed_in, revisions
from swarmd.store.view import View


def check_guards_take_effect(old: ServiceSpec | None, new: ServiceSpec) -> None:
    """Raises InvalidArgumentError.  A slip that is stored already must not hold up other changes."""
    known = set(describe_ineffective_guards(old)) if old else set()
    for problem in describe_ineffective_guards(new):
        if problem not in known:
            raise InvalidArgumentError(
                f"the routes of {new.name} would lack a guard, because {problem}"
            )


def check_guards_are_kept(view: View, old: ServiceSpec, new: ServiceSpec) -> None:
    """Raises InvalidArgumentError if a stack's files would remove a guard that they have not set."""
    for label in list_lost_guards(old, new):
        if not _is_from_files(view, old, label):
            raise InvalidArgumentError(
                f"the routes of {new.name} would lose a guard that was set outside of the files: "
                f'add `{label}: "{old.labels[label]}"` to deploy.labels. To do without that guard, '
                f"first run `swarmd service update --label-rm {quote_word(label)} {new.name}`"
            )


def _is_from_files(view: View, spec: ServiceSpec, label: str) -> bool:
    """Whether the last deployment that changed the service gave it this guard."""

    def has_guard(earlier: ServiceSpec) -> bool:
        return label in earlier.labels and label not in list_lost_guards(spec, earlier)

    stack = spec.labels.get(NAMESPACE_LABEL, "")
    deployments = [
        revision
        for revision in revisions(view, stack)
        if (revision.deployment or revision.files) and "rollback" not in revision.action
    ]
    for revision in reversed(deployments):
        for version in changed_in(view, revision):
            if version.service and version.name == spec.name:
                return has_guard(version.service.spec)
    # That deployment has left the history, so a guard that a kept version lacks came after it.
    for version in view.stack_objects(stack).values():
        if version.service and version.name == spec.name and not has_guard(version.service.spec):
            return False
    return any(label in file.text for last in deployments[-1:] for file in last.files)
