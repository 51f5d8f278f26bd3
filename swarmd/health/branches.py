"""Finds the stacks that do not run the newest commit of their Git branch.  Pure.

A stack *follows* a branch if the swarm deploys the branch's new commits by itself.  A *held* commit
waits for the user.  A problem's `occasion` tells two incidents with the same key apart, so that
receivers are notified of both.
"""

import re
from collections.abc import Iterator

from msgspec.structs import replace

from swarmd.health.deployments import of_stack, stack_key
from swarmd.health.problem import CERTAIN, DAY, SLOW, Problem, Topic
from swarmd.model.deployment.branch import Commit, CommitState, describe_commit
from swarmd.model.deployment.project import Source
from swarmd.ports import Timestamp
from swarmd.stacks.branches import list_followed
from swarmd.stacks.sources import list_deployments
from swarmd.store.view import View

_LINE_NUMBER = re.compile(r":[0-9]+:")
_MAX_WARNINGS = 3


def find_branch_problems(view: View, now: Timestamp) -> Iterator[Problem]:
    """Yield suspensions, failed checks, commits that are held or have failed, and new warnings."""
    for _, branch in list_followed(view.cluster):
        stack = branch.stack
        name = branch.spec.branch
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
        yield from _describe_warnings(view, problem, now)


def _describe_warnings(view: View, template: Problem, now: Timestamp) -> Iterator[Problem]:
    """Report the last commit's new warnings for a day, because nobody has watched it deploy."""
    stack = template.stack
    deployments = list_deployments(view, template.stack)
    if len(deployments) < 2:  # the user has seen the first deployment's warnings
        return
    previous, last = deployments[-2:]
    previous_warnings = {_LINE_NUMBER.sub("", text) for text in previous.warnings}
    new_warnings = [
        text for text in last.warnings if _LINE_NUMBER.sub("", text) not in previous_warnings
    ]
    if new_warnings and last.source == Source.BRANCH and now - last.created_at < DAY:
        cause = ". ".join(text.rstrip(".") for text in new_warnings[:_MAX_WARNINGS])
        yield replace(
            template,
            key=f"warnings/{stack}",
            title=f"the deployment of {stack} has new warnings",
            cause=f"{cause}. This is listed until the next deployment, or for a day",
            command=f"swarmd stack history {stack}",
            since=last.created_at,
            grace=CERTAIN,
            occasion=last.number,
        )


def _describe_failure(
    view: View, template: Problem, commit: Commit, now: Timestamp
) -> Iterator[Problem]:
    """Report a failed commit.  If its stack reports the same failure, extend that problem."""
    stack = template.stack
    name = describe_commit(commit.id)
    stack_finding = next(of_stack(view, stack, now), None) if commit.revision else None
    cause = " ".join(commit.failure.split())
    if stack_finding is None:
        yield replace(
            template,
            key=stack_key(stack) if commit.revision else f"commit/{stack}",
            title=f"the deployment of {stack} {'waits for you' if commit.is_held else 'failed'} ({name})",
            cause=cause,
            grace=CERTAIN,
            occasion=commit.revision or int(commit.id[:7], 16),
        )
    elif isinstance(stack_finding, Problem) and stack_finding.occasion == commit.revision:
        yield replace(stack_finding, title=f"{stack_finding.title} ({name})", cause=cause)
