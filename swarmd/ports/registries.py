"""Logins and tags at image registries, and the programs that hand out their tokens."""

from collections.abc import Sequence
from typing import NamedTuple, Protocol

import msgspec

from swarmd.errors import UnavailableError
from swarmd.lib.redact import redacted


class Account(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """Credentials for one registry, named as the engine reads them."""

    serveraddress: str
    username: str = ""
    password: str = ""
    identitytoken: str = ""

    def __repr__(self) -> str:
        return redacted(self, "password", "identitytoken")


class Manifest(NamedTuple):
    """The image of one platform."""

    #: such as `linux/amd64`, with a variant only for 32-bit ARM; empty if it may be for any
    platform: str
    digest: str


class RegistryError(UnavailableError):
    """A registry gave no digest.

    Attributes:
        retry_after_s: how long the registry wants no requests, or None if it has set no limit.
    """

    def __init__(self, message: str, retry_after_s: float | None = None) -> None:
        super().__init__(message)
        self.retry_after_s = retry_after_s


class Registries(Protocol):
    """Talks to registries.  No call has a time limit, so the caller must set one."""

    async def verify(self, account: Account) -> None:
        """Log in, as `docker login` does.  Raises EngineError with the registry's message."""
        ...

    async def fetch_digest(self, image: str, auth: str) -> str:
        """Return the digest of `HOST/REPOSITORY:TAG`.  `auth` is as in X-Registry-Auth.

        Raises RegistryError.
        """
        ...

    async def fetch_manifests(self, image: str, auth: str) -> Sequence[Manifest]:
        """Return the manifests of `HOST/REPOSITORY@DIGEST`.

        A registry may count this as a pull.

        Where the digest of a manifest is unknown, `DIGEST` stands in.  Raises RegistryError.
        """
        ...

    async def ask_program(self, name: str, server: str) -> Account:
        """Return what `docker-credential-NAME get` answers.

        Raises ProgramError, also if this node's operator has not allowed the program.
        """
        ...
