"""The git branch that a stack *follows*: the swarm checks it for commits, and deploys each new one.

The record is stored with the API token whose rights these deployments use.
"""

from enum import StrEnum

from swarmd.lib.golang import nanoseconds
from swarmd.model.base import Record

#: Matches a branch, tag or commit, but neither an option nor a refspec.
REF_PATTERN = r"\w[\w./+@-]*"


class BranchSpec(Record, frozen=True, kw_only=True):
    """Where the project is, and how `swarmd up` deploys it."""

    url: str
    branch: str
    #: nanoseconds between two checks
    interval: int = nanoseconds("1m")
    #: the Compose files, relative to the repository's root
    files: tuple[str, ...] = ()
    directory: str = ""
    profiles: tuple[str, ...] = ()
    remove_orphans: bool = False
    #: the name of the secret with the repository's credentials
    git_secret: str = ""
    #: the name of the secret with the project's variables
    env_secret: str = ""
    #: The name that the administrator gave this swarm with `--swarm`.  If a project's files
    #: restrict it to certain swarms, a commit is deployed only if this name is among them.
    swarm: str = ""


class CommitState(StrEnum):
    """The progress of a commit's deployment."""

    PENDING = "pending"
    #: the leader has all changes, and watches the services
    SENT = "sent"
    DEPLOYED = "deployed"
    FAILED = "failed"


class Commit(Record, frozen=True, kw_only=True):
    """A commit of a followed branch, and the outcome of its deployment."""

    id: str
    state: CommitState = CommitState.PENDING
    #: the stack's newest revision when the commit was found
    base_revision: int = 0
    #: the revision that the commit has created; 0 if there is none
    revision: int = 0
    failure: str = ""
    #: Whether the commit was not deployed because a person has to approve it first: it would drop
    #: data, or turn off a safeguard such as a backup.
    is_held: bool = False
    #: a hash of the project as this commit deploys it, or of the running project while the commit
    #: is pending
    fingerprint: str = ""


class FollowedBranch(Record, frozen=True, kw_only=True):
    """A stack's branch, and the state of following it."""

    stack: str
    spec: BranchSpec
    #: the newest commit that was found
    commit: Commit | None = None
    #: why the last check did not finish; the next one tries again
    error: str = ""
    #: why following is suspended; empty if it is not
    suspension: str = ""
    #: the held commit that a person has approved
    approved_commit: str = ""


def describe_commit(commit_id: str) -> str:
    """Name a commit in messages and revisions."""
    return f"commit {commit_id[:12]}"
