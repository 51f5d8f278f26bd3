"""Users of the web console.  The API's socket knows no users: whoever can open it may do anything."""

import enum

from swarmd.lib.redact import redacted
from swarmd.model.base import Record


class UserRole(enum.Enum):
    """What a user may do.  Each role includes those before it."""

    READ = "read"
    OPERATE = "operate"
    ADMINISTER = "administer"

    def includes(self, other: "UserRole") -> bool:
        """Whether this role may do all that `other` may."""
        order = list(UserRole)
        return order.index(self) >= order.index(other)


class User(Record, frozen=True, kw_only=True):
    """An account.  Only the console interprets the hash."""

    name: str
    role: UserRole
    password_hash: str
    #: counts its changes, so that one that was undone still ends the user's sessions
    version: int = 0

    def __repr__(self) -> str:
        return redacted(self, "password_hash")
