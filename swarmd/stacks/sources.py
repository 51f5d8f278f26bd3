"""Finds where a stack's services come from, and warns of updates that bypass that source.

A stack's *source* is what deploys it: a user's Compose files, a git branch whose commits swarmd
deploys, or an app.  A *project* is a stack that was deployed with `swarmd up`, and so follows
Docker Compose's rules.
"""

from collections.abc import Iterator

from swarmd.model.deployment.branch import FollowedBranch
from swarmd.model.deployment.project import Source, is_compose
from swarmd.model.deployment.stack import StackRevision
from swarmd.model.names import APP_RECORD_LABEL, NAMESPACE_LABEL
from swarmd.model.spec import ServiceSpec
from swarmd.stacks.branches import list_followed
from swarmd.stacks.content import ROLLBACK, revisions
from swarmd.store.stacks import content_at
from swarmd.store.view import View


def find_branch(view: View, stack: str) -> FollowedBranch | None:
    """Return the git branch that the stack follows, even if following is suspended."""
    branches = (branch for _, branch in list_followed(view.cluster))
    return next((branch for branch in branches if branch.stack == stack), None)


def list_deployments(view: View, stack: str) -> list[StackRevision]:
    """The kept revisions that a deployment of files has made, oldest first."""
    history = revisions(view, stack)
    return [
        revision
        for revision in history
        if (revision.files or revision.source) and ROLLBACK not in revision.action
    ]


def map_folders(view: View, stack: str) -> dict[str, str]:
    """Return, for each service, the project folder whose deployment changed it last.

    Removed services are among them, since their data may be left.  A service is missing if that
    deployment had no folder, or is older than the history.
    """
    deployments = {revision.number: revision for revision in list_deployments(view, stack)}
    latest = {}
    for version in sorted(view.stack_objects(stack).values(), key=lambda stored: stored.number):
        if version.service and version.number in deployments:
            latest[version.name] = deployments[version.number].files
    return {
        name: files[0].inputs.folder for name, files in latest.items() if files and files[0].inputs
    }


def find_source(view: View, stack: str) -> Source:
    """Return what deploys the stack.

    A branch or an app remains the source until a user deploys other files.
    """
    branch = find_branch(view, stack)
    sources = [revision.source for revision in revisions(view, stack) if revision.source]
    if branch and not branch.suspension:
        return Source.BRANCH
    if sources and sources[-1] == Source.FILES:
        return Source.FILES
    if branch:
        return Source.BRANCH
    is_app = any(
        APP_RECORD_LABEL in config.spec.labels and config.spec.labels.get(NAMESPACE_LABEL) == stack
        for config in view.configs().values()
    )
    return Source.APP if is_app else Source.FILES


def is_project(view: View, stack: str) -> bool:
    """Whether the stack's services follow Compose's rules, or did so before their removal."""
    specs = [view.spec(service) for service in view.services_in(stack)]
    for revision in reversed(revisions(view, stack)):
        if specs:
            break
        content = content_at(view, stack, revision.number).values()
        specs = [member.service.spec for member in content if member.service]
    return any(map(is_compose, specs))


def describe_bypass(view: View, old: ServiceSpec, new: ServiceSpec, source: str) -> Iterator[str]:
    """Warn a client that changes a project's service without knowing the project's source."""
    if source or not is_compose(old):
        return
    stack = old.labels.get(NAMESPACE_LABEL, "")
    if not is_compose(new):
        example = "the volumes of its image" if new.mode.kind.is_per_node else "its uploaded files"
        yield (
            f"{new.name} was deployed by `swarmd up`, and now loses what that had added, such as "
            f"{example}. To undo this, run `swarmd stack rollback {stack}` before any other change. "
            f"After one, give it the revision's number from `swarmd stack history {stack}`"
        )
    branch = find_branch(view, stack)
    is_changed = old.image != new.image or old.task_template.container_spec != (
        new.task_template.container_spec
    )
    if is_changed and branch and not branch.suspension:
        yield (
            f"{new.name} follows branch {branch.spec.branch}, whose next change of the project "
            f"undoes this: commit it, or run `swarmd stack follow --suspend {stack}`"
        )
