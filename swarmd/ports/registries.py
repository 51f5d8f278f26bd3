"""Image registries, as far as a login concerns them, and the programs that hand out their tokens."""

from typing import Protocol

import msgspec

from swarmd.lib.redact import redacted


class Account(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """Credentials for one registry, named as the engine reads them."""

    serveraddress: str
    username: str = ""
    password: str = ""
    identitytoken: str = ""

    def __repr__(self) -> str:
        return redacted(self, "password", "identitytoken")


class Registries(Protocol):
    """Neither call has a time limit: the caller sets one."""

    async def verify(self, account: Account) -> None:
        """Log in, as `docker login` does.  Raises EngineError with the registry's message."""
        ...

    async def ask_program(self, name: str, server: str) -> Account:
        """What `docker-credential-NAME get` answers.

        Raises ProgramError, also if this node's operator has not allowed the program.
        """
        ...
