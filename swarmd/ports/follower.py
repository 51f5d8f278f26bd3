"""The interface to the *follower*: a process that deploys the new commits of a git branch.

The leader starts the process.  The term is unrelated to a follower in Raft.
"""

from typing import Protocol

import msgspec

from swarmd.lib.redact import redacted


class FollowerJob(msgspec.Struct, frozen=True, kw_only=True):
    """The work of one process."""

    stack: str
    #: a `model.deployment.branch.BranchSpec`, as JSON
    spec: bytes
    #: the commit to deploy; empty to only look up the branch's newest
    commit: str = ""
    credentials: bytes = b""
    variables: bytes = b""
    #: The fingerprint of the deployed project.  A commit with the same fingerprint is not deployed.
    fingerprint: str = ""
    #: the commit is not deployed if it would drop data or a protection
    is_cautious: bool = False

    def __repr__(self) -> str:
        return redacted(self, "credentials", "variables")


class FollowerResult(msgspec.Struct, frozen=True, kw_only=True):
    """What a process that has finished its job reports."""

    commit: str
    #: why that commit cannot be deployed
    refusal: str = ""
    #: True if the commit was refused because of `FollowerJob.is_cautious`.
    is_held: bool = False
    fingerprint: str = ""


class Follower(Protocol):
    """Starts a process for each `FollowerJob`."""

    async def run(self, job: FollowerJob, token_digest: str) -> FollowerResult:
        """Do a job with the rights of a token.  Cancelling the call ends the process.

        Raises ProgramError for a failure that is not the commit's, such as an unreachable server.
        """
        ...
