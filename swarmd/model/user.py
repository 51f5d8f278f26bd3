"""The users and tokens of the console and the remote API, and their rights.

Whoever can open the API's unix socket needs neither a user nor a token.  A *grant* is a permission
beyond a role, such as to publish a port or to mount a path of the host.
"""

import enum

from swarmd.lib.redact import redacted
from swarmd.model.base import Record
from swarmd.model.deployment.branch import FollowedBranch
from swarmd.model.names import match_stack
from swarmd.ports import Timestamp


class UserRole(enum.Enum):
    """What a caller may do.  Each role may also use the API routes of the roles before it."""

    DISCOVER = "discover"
    READ = "read"
    OPERATE = "operate"
    DEPLOY = "deploy"
    ADMINISTER = "administer"

    def includes(self, other: UserRole) -> bool:
        """Whether this role may use all routes that `other` may."""
        return _RANK[self] >= _RANK[other]


_RANK = {role: rank for rank, role in enumerate(UserRole)}


class Rights(Record, frozen=True, kw_only=True):
    """A role, the stacks that it is limited to, and what its specs may ask of the hosts."""

    role: UserRole
    #: names of stacks, and patterns; empty for all stacks
    stacks: tuple[str, ...] = ()
    #: the grants, in the form that `api.access.grants` reads
    grants: tuple[str, ...] = ()

    @property
    def is_root(self) -> bool:
        """Whether these are an administrator's rights, for which nothing is checked."""
        return self.role is UserRole.ADMINISTER

    @property
    def sees_specs(self) -> bool:
        """Whether variables, commands and mounts are shown."""
        return self.role.includes(UserRole.OPERATE)

    @property
    def may_deploy(self) -> bool:
        """Whether the role may deploy, and so see its stacks' files and what is made from them."""
        return self.role.includes(UserRole.DEPLOY)

    def sees(self, stack: str) -> bool:
        """Whether the objects of a stack are shown.  An empty name stands for those of no stack."""
        return not self.stacks or bool(match_stack(self.stacks, stack))

    def sees_problem(self, kind: str, stack: str) -> bool:
        """Whether a problem is shown, which requires that the caller may list its object."""
        if kind in ("login", "receiver", "token"):
            return self.is_root
        return kind == "node" or self.sees(stack)

    def sees_cause(self, kind: str, service_id: str) -> bool:
        """Whether a problem's cause is shown.

        The cause of a failed deployment may quote a spec.
        """
        may_quote_spec = kind == "deployment" and not service_id
        return self.sees_specs or not may_quote_spec

    def sees_verdict(self, stack: str) -> bool:
        """Whether a problem's verdict is shown.  A node's verdict names services of all stacks."""
        return self.sees(stack)

    def owns(self, stack: str) -> bool:
        """Whether the objects of a stack may be deployed and used without a grant."""
        return bool(stack) and self.sees(stack)

    def __str__(self) -> str:
        stacks = f" in {', '.join(self.stacks)}" if self.stacks else ""
        grants = f" with {', '.join(self.grants)}" if self.grants else ""
        return self.role.value + stacks + grants


ROOT = Rights(role=UserRole.ADMINISTER)


class User(Record, frozen=True, kw_only=True):
    """An account.  Only the console interprets the hash, which is empty without a password."""

    name: str
    role: UserRole
    password_hash: str
    #: counts the account's changes, so that even a reverted change ends the user's sessions
    version: int = 0
    stacks: tuple[str, ...] = ()
    grants: tuple[str, ...] = ()

    def __repr__(self) -> str:
        return redacted(self, "password_hash")

    @property
    def rights(self) -> Rights:
        """What the user may do."""
        return Rights(role=self.role, stacks=self.stacks, grants=self.grants)


class Token(Record, frozen=True, kw_only=True):
    """A credential of the remote API: a secret, or the key of a client certificate."""

    name: str
    #: SHA-256 of the secret, or of the certificate's DER
    digest: str
    #: the token's own rights; if None, the token has whichever rights `user` has at the time
    rights: Rights | None = None
    user: str = ""
    #: a self-signed certificate in PEM; no CA has signed it, so no node accepts it as a node's
    certificate: str = ""
    created_at: Timestamp
    expires_at: Timestamp
    #: when the token was last used; 0 if it never was
    used_at: Timestamp = 0
    #: the branch whose commits it deploys
    follows: FollowedBranch | None = None

    def __repr__(self) -> str:
        return redacted(self, "digest")


class Caller(Record, frozen=True, kw_only=True):
    """The sender of a request, unless that is the owner of the unix socket."""

    name: str
    rights: Rights
    #: the digest of the caller's token; empty if the request came through a unix socket
    digest: str = ""
