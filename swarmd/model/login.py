"""The record of the swarm's login at a registry."""

from swarmd.model.base import Record
from swarmd.ports import Timestamp


class Login(Record, frozen=True, kw_only=True):
    """The swarm's login at a registry.  Its account is sealed like a secret's data."""

    #: new with each `key`, which is stored under it
    id: str
    #: the registry's host, perhaps with the path below which its images are
    scope: str
    username: str = ""
    #: the name of the credential program that renews it
    program: str = ""
    sealed: bytes = b""
    key: bytes = b""
    #: when it got its password or token
    updated_at: Timestamp = 0
    #: why the program has last failed; empty once it has answered again
    problem: str = ""

    def __repr__(self) -> str:
        return f"Login({self.id}, {self.scope})"
