"""Decides whether the commit of a followed git branch was deployed.

A stack *follows* a branch if swarmd deploys each new commit of that branch.  A commit is PENDING
until all its changes are written to the store, then SENT, and finally DEPLOYED or FAILED.  The
decision rests only on stored records, so a new leader neither repeats a failed commit nor drops one
that was partly sent.
"""

from msgspec.structs import replace

from swarmd.model.deployment.branch import Commit, CommitState, FollowedBranch, describe_commit
from swarmd.model.deployment.stack import AtomicState, StackRevision
from swarmd.model.settings import is_one_off
from swarmd.ports import Timestamp
from swarmd.stacks.content import open_deployment, revisions
from swarmd.stacks.outcome import find_bystanders
from swarmd.stacks.progress import State, judged
from swarmd.stacks.sources import list_deployments
from swarmd.store.view import View

#: How often an interrupted deployment is tried. There is a limit because each may restart tasks.
_MAX_ATTEMPTS = 3


def note_head(view: View, branch: FollowedBranch, head: str) -> FollowedBranch:
    """Return the branch with `head` as its newest commit.

    The branch's error is cleared, unless `head` is already known and is still pending.
    """
    if branch.commit and branch.commit.id == head:
        return branch if branch.commit.state is CommitState.PENDING else replace(branch, error="")
    newest_revision = max(
        (revision.number for revision in revisions(view, branch.stack)), default=0
    )
    commit = Commit(
        id=head, base_revision=newest_revision, fingerprint=_find_fingerprint(view, branch)
    )
    return replace(branch, commit=commit, error="")


def _find_fingerprint(view: View, branch: FollowedBranch) -> str:
    """Return the fingerprint of the project that runs now, or "" if it is unknown.

    The fingerprint of the last commit still holds if nothing else was deployed after that commit.
    """
    commit = branch.commit
    deployments = list_deployments(view, branch.stack)
    if commit is None or commit.state is not CommitState.DEPLOYED:
        return ""
    commit_revision = max(commit.revision, commit.base_revision)
    is_last = not deployments or deployments[-1].number <= commit_revision
    return commit.fingerprint if is_last else ""


def note_sent(
    branch: FollowedBranch, refusal: str, *, is_held: bool = False, fingerprint: str = ""
) -> FollowedBranch:
    """Record that the follower has sent the pending commit, or why it cannot be deployed."""
    assert branch.commit is not None
    state = CommitState.FAILED if refusal else CommitState.SENT
    commit = replace(
        branch.commit, state=state, failure=refusal, is_held=is_held, fingerprint=fingerprint
    )
    return replace(branch, commit=commit, error="")


def is_due(view: View, branch: FollowedBranch) -> bool:
    """Whether a commit should be sent now. It waits while a deployment is sent or rolled back."""
    current = open_deployment(view, branch.stack)
    if current and current.atomic and current.atomic.state is not AtomicState.WATCHED:
        return False
    return branch.commit is not None and branch.commit.state is CommitState.PENDING


def judge_commit(view: View, branch: FollowedBranch, now: Timestamp) -> FollowedBranch:
    """Advance the commit's state as far as the stack's revisions and services show."""
    if (commit := branch.commit) is None:
        return branch
    attempts = [
        revision
        for revision in revisions(view, branch.stack)
        if revision.number > commit.base_revision and revision.message == describe_commit(commit.id)
    ]
    last_attempt = attempts[-1] if attempts else None
    if last_attempt:
        # An interrupted attempt has changed the stack, so a pending commit loses its fingerprint.
        is_pending = commit.state is CommitState.PENDING
        commit = replace(
            commit,
            revision=last_attempt.number,
            fingerprint="" if is_pending else commit.fingerprint,
        )
    if last_attempt and commit.state is CommitState.PENDING:
        if last_attempt.files:  # A client reports the files after its last change, so all was sent.
            commit = replace(commit, state=CommitState.SENT)
        elif len(attempts) >= _MAX_ATTEMPTS:
            commit = _fail(commit, f"its deployment was interrupted {len(attempts)} times")
    if commit.state is CommitState.SENT and not open_deployment(view, branch.stack):
        commit = _conclude(view, branch.stack, commit, last_attempt, now)
    return replace(branch, commit=commit)


def _conclude(
    view: View, stack: str, commit: Commit, revision: StackRevision | None, now: Timestamp
) -> Commit:
    """Return a sent commit as DEPLOYED or FAILED, or unchanged while its services still update."""
    if revision and revision.outcome.startswith("failed: "):
        return _fail(commit, revision.outcome.removeprefix("failed: "))
    services = [
        service for service in view.services_in(stack) if not is_one_off(view.spec(service).labels)
    ]
    progress = judged(
        view, services, now, excused=find_bystanders(view, stack, commit.base_revision)
    )
    if failed := next((service for service in progress if service.has_failed), None):
        return _fail(commit, f"{failed.name}: {failed.cause}")
    if any(service.state is State.WORKING for service in progress):
        return commit
    return replace(commit, state=CommitState.DEPLOYED)


def _fail(commit: Commit, cause: str) -> Commit:
    return replace(commit, state=CommitState.FAILED, failure=cause)
