"""The record of the swarm's login at a registry."""

from swarmd.model.base import Record
from swarmd.ports import Timestamp


class Login(Record, frozen=True, kw_only=True):
    """The swarm's login at a registry.  The account is stored encrypted, in `sealed`."""

    #: the id under which `key` is stored; each new key gets a new id
    id: str
    #: the registry's host, optionally followed by the path that the login covers
    scope: str
    username: str = ""
    #: the name of the credential program that renews the login
    program: str = ""
    sealed: bytes = b""
    key: bytes = b""
    #: when the login got its password or token
    updated_at: Timestamp = 0
    #: the error of the program's last run; empty if that run succeeded
    problem: str = ""

    def __repr__(self) -> str:
        return f"Login({self.id}, {self.scope})"
