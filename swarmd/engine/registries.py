"""Implements the interface `Registries`, for logins at image registries.

The Docker Engine verifies a login.  The programs that hand out credentials run on the host.
"""

import os
import re
from collections.abc import Collection, Sequence
from pathlib import Path

import msgspec

from swarmd.engine.calls import EngineCalls
from swarmd.errors import ProgramError
from swarmd.lib.decoding import UNREADABLE
from swarmd.lib.printable import one_line
from swarmd.lib.redact import redacted
from swarmd.linux import programs
from swarmd.model.containers.grants import allow_flags, program_grant
from swarmd.ports.registries import Account, Manifest
lazy from swarmd.engine import tags

#: The variables of swarmd's environment by which the clouds' programs find their settings.
_PASSED_VARIABLES = re.compile(r"(AWS|AZURE|CLOUDSDK|GOOGLE)_\w+|DOCKER_CONFIG")
#: This user name means that the secret is an identity token.
_TOKEN_USERNAME = "<token>"  # noqa: S105 - a mark
_PROBLEM_CHARS = 300


class _Answer(msgspec.Struct, frozen=True, rename="pascal"):
    secret: str
    username: str = ""

    def __repr__(self) -> str:
        return redacted(self, "secret")


class EngineRegistries:
    """Implements `Registries`.  `grants` are the daemon's own flags, which no manager can change."""

    def __init__(self, socket_path: str, grants: Collection[str]) -> None:
        self._path = socket_path
        self._grants = grants

    async def verify(self, account: Account) -> None:
        """See `Registries.verify`."""
        calls = EngineCalls(self._path)
        await calls.open()
        try:
            await calls.call("POST", "/auth", body=msgspec.json.encode(account))
        finally:
            await calls.close()

    async def fetch_digest(self, image: str, auth: str) -> str:
        """See `Registries.fetch_digest`."""
        return await tags.fetch_digest(self._path, image, auth)

    async def fetch_manifests(self, image: str, auth: str) -> Sequence[Manifest]:
        """See `Registries.fetch_manifests`."""
        return await tags.fetch_manifests(self._path, image, auth)

    async def ask_program(self, name: str, server: str) -> Account:
        """See `Registries.ask_program`."""
        program = f"docker-credential-{name}"
        lines = list[bytes]()
        if program_grant(name) not in self._grants:
            flag = allow_flags([program_grant(name)])
            raise ProgramError(f"the leader may not run {program}: start its swarmd with {flag}")
        environment = {
            key: text for key, text in os.environ.items() if _PASSED_VARIABLES.fullmatch(key)
        }
        environment["HOME"] = str(Path.home())  # systemd does not set it.
        try:
            with programs.in_memory(server.encode()) as request:
                ended = await programs.run(
                    [program, "get"],
                    environment=environment,
                    stdin=request.fileno(),
                    stdout=lines.append,
                )
        except OSError as error:
            raise ProgramError(f"{program} could not be started: {error}") from error
        output = b"\n".join(lines)
        if ended.status:
            # Credential helpers print their errors on the standard output.  JSON is not quoted,
            # because it may hold a secret.
            printed = "" if b"{" in output else output.decode(errors="replace")
            last_error_line = list(ended.errors)[-1:]
            why = one_line(": ".join(filter(None, [ended.how, *last_error_line, printed])))
            raise ProgramError(f"{program} {why[:_PROBLEM_CHARS]}")
        try:
            answer = msgspec.json.decode(output, type=_Answer)
        except UNREADABLE:
            answer = _Answer(secret="")
        if not answer.secret:
            raise ProgramError(f"{program} did not answer with JSON that has a Secret")
        if answer.username == _TOKEN_USERNAME:
            return Account(serveraddress=server, identitytoken=answer.secret)
        return Account(serveraddress=server, username=answer.username, password=answer.secret)
