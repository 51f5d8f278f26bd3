"""Finds the git branches that stacks follow, and suspends following when a person steps in.

A stack *follows* a branch if swarmd deploys each new commit of that branch.  The followed branch is
stored in the cluster's record, on the API token with which its commits are deployed.
"""

from collections.abc import Iterator, Sequence

from msgspec.structs import replace

from swarmd.errors import ConflictError
from swarmd.model.cluster import Cluster
from swarmd.model.deployment.branch import FollowedBranch
from swarmd.model.deployment.project import Source
from swarmd.model.user import Caller, Token
from swarmd.stacks.content import ROLLBACK
from swarmd.stacks.recording import Author, touched_stacks
from swarmd.store.entry import Change, Delete, PutCluster, PutService
from swarmd.store.view import View


def list_followed(cluster: Cluster | None) -> Iterator[tuple[Token, FollowedBranch]]:
    """Yield each followed branch with its token."""
    if cluster:
        for token in cluster.tokens:
            if token.follows:
                yield token, token.follows


def with_branch(cluster: Cluster, token: Token, branch: FollowedBranch) -> Cluster:
    """Return the cluster's record with `branch` set on the token, which is added if it is new."""
    tokens = {other.name: other for other in (*cluster.tokens, replace(token, follows=branch))}
    return replace(cluster, tokens=tuple(tokens[name] for name in sorted(tokens)))


def suspend_all(cluster: Cluster, reason: str) -> Cluster:
    """Return the record in which every followed branch is suspended."""
    for token, branch in list_followed(cluster):
        suspended = replace(branch, suspension=branch.suspension or reason)
        cluster = with_branch(cluster, token, suspended)
    return cluster


def add_suspensions(
    view: View, changes: Sequence[Change], author: Author, caller: Caller | None, source: str = ""
) -> Sequence[Change]:
    """Suspend following in the same write in which a client rolls back, replaces or removes a stack.

    Raises ConflictError for a late write of a follower that is already suspended.
    """
    if (cluster := view.cluster) is None:
        return changes
    for token, branch in list_followed(cluster):
        if caller and caller.digest == token.digest:
            if branch.suspension:
                raise ConflictError(f"following is suspended: {branch.suspension}")
        elif not branch.suspension and (
            action := _find_action(view, changes, author, source, branch.stack)
        ):
            suspended = replace(branch, suspension=f"{author.principal} has {action}")
            cluster = with_branch(cluster, token, suspended)
    return changes if cluster is view.cluster else [*changes, PutCluster(record=cluster)]


def _find_action(
    view: View, changes: Sequence[Change], author: Author, source: str, stack: str
) -> str:
    """Describe the manual action in this write that the branch's next commit must not undo.

    An example is "rolled back the stack".  Return "" if the write has no such action.
    """
    if author.action.startswith(ROLLBACK) and stack in dict(touched_stacks(view, changes)):
        return "rolled back the stack"
    if source in (Source.FILES, Source.APP) and stack in dict(touched_stacks(view, changes)):
        return "deployed other files"
    services = {service.id: service for service in view.services_in(stack)}
    for change in changes:
        if isinstance(change, PutService) and (old := services.get(change.record.id)):
            version = change.record.spec_version
            # A change to a version that is stored already is a rollback.
            if version != old.spec_version and view.stored_spec(old.id, version):
                return f"rolled back {old.name}"
    removed = {change.id for change in changes if isinstance(change, Delete)}
    return "removed the stack's services" if services and removed >= services.keys() else ""
