"""Stacks that do not run the newest commit of their branch.  Pure."""

from collections.abc import Iterator

from msgspec.structs import replace

from swarmd.health.deployments import of_stack, stack_key
from swarmd.health.problem import CERTAIN, SLOW, Problem, Topic
from swarmd.model.branch import Commit, CommitState, describe_commit
from swarmd.ports import Timestamp
from swarmd.stacks.branches import list_followed
from swarmd.store.view import View


def find_branch_problems(view: View, now: Timestamp) -> Iterator[Problem]:
    """Yield suspensions, failed checks and failed commits."""
    for _, branch in list_followed(view.cluster):
        stack, name = branch.stack, branch.spec.branch
        problem = Problem(
            key=f"branch/{stack}",
            topic=Topic.DEPLOYMENT,
            title=f"{stack} cannot follow branch {name}",
            cause=branch.error,
            command=f"swarmd stack follow {stack}",
            grace=SLOW,
            stack=stack,
        )
        if branch.suspension:
            title = f"following branch {name} is suspended for {stack}"
            yield replace(problem, title=title, cause=branch.suspension, occasion=1)
            continue
        if branch.error:
            yield problem
        if branch.commit and branch.commit.state is CommitState.FAILED:
            yield from _describe_failure(view, problem, branch.commit, now)


def _describe_failure(
    view: View, template: Problem, commit: Commit, now: Timestamp
) -> Iterator[Problem]:
    """A commit that has made a revision is one incident with that revision's failure."""
    stack, name = template.stack, describe_commit(commit.id)
    known = next(of_stack(view, stack, now), None) if commit.revision else None
    cause = " ".join(commit.failure.split())
    if known is None:
        yield replace(
            template,
            key=stack_key(stack) if commit.revision else f"commit/{stack}",
            title=f"the deployment of {stack} failed ({name})",
            cause=cause,
            grace=CERTAIN,
            occasion=commit.revision or int(commit.id[:7], 16),
        )
    elif isinstance(known, Problem) and known.occasion == commit.revision:
        yield replace(known, title=f"{known.title} ({name})", cause=cause)
