"""`/swarmd/logins`: the swarm's logins at registries.  No response has a password or a token."""

import asyncio
from collections.abc import Mapping, Sequence

import msgspec
from msgspec.structs import replace

from swarmd.api import respond
from swarmd.api.access.images import check_deployers
from swarmd.api.cluster import Call, CallHandler
from swarmd.api.message import Response
from swarmd.api.read import read_json
from swarmd.dispatcher.swarm_logins import parse_scope, sealed, server_of
from swarmd.errors import (
    BadRequestError,
    ConflictError,
    EngineError,
    NotFoundError,
    PreconditionError,
    ProgramError,
)
from swarmd.model.containers.grants import allow_flags, is_program_name, program_grant
from swarmd.model.ids import id_from
from swarmd.model.login import Login
from swarmd.model.node import Role
from swarmd.model.payload import KEY_BYTES
from swarmd.model.reason import Cause, Reason
from swarmd.ports import Crypto, Seconds, Timestamp
from swarmd.ports.registries import Account, Registries
from swarmd.store.entry import Change, Delete, Kind, PutLogin
from swarmd.store.view import View
from swarmd.wire.times import rfc3339

#: The number is limited because each pull looks through all logins.
MAX_LOGINS = 100
_MAX_USER_CHARS = 255
_MAX_PASSWORD_CHARS = 16_000
#: This is shorter than the timeout of a request.
_VERIFY_TIMEOUT_S: Seconds = 17.0


class _Body(msgspec.Struct, frozen=True, rename="pascal", forbid_unknown_fields=True):
    registry: str = ""
    username: str = ""
    password: str = ""
    program: str = ""


class Logins:
    """The handlers of registry logins."""

    def __init__(self, crypto: Crypto) -> None:
        self._crypto = crypto

    def handlers(self) -> Mapping[str, CallHandler]:
        """Return the handlers by route name."""
        return {"login_list": _list, "login_create": self._create, "login_remove": _remove}

    async def _create(self, call: Call) -> Response:
        """Verify a login, and store it in place of the one with the same scope."""
        body = read_json(call.request, msgspec.json.Decoder(_Body).decode, _Body())
        scope = parse_scope(body.registry)
        _check_form(body)
        _check_can_store(call.view, scope, body.program)
        account = await _verify_account(call.cluster.registries, scope, body)
        identity = id_from(Kind.LOGIN, call.request_id)
        key = call.cluster.token(KEY_BYTES)
        login = Login(id=identity, scope=scope, program=body.program, key=key)
        login = sealed(self._crypto, login, account)
        how = f"by docker-credential-{body.program}" if body.program else f"as {body.username}"

        def decide(view: View, now: Timestamp) -> Sequence[Change]:
            _check_can_store(view, scope, body.program)
            reason = Reason(Cause.LOGIN, f"logged in to {scope} {how}")
            former = (login.id for login in view.logins().values() if login.scope == scope)
            return [
                *(Delete(kind=Kind.LOGIN, id=login) for login in former),
                PutLogin(record=replace(login, updated_at=now), reason=reason),
            ]

        await call.write(decide)
        return respond.json({"Registry": scope})


def _check_form(body: _Body) -> None:
    if body.program:
        if body.username or body.password or not is_program_name(body.program):
            raise BadRequestError(
                "name a program by what follows docker-credential-, such as ecr-login, and give no "
                "user or password with it"
            )
    elif not (body.username and body.password):
        raise BadRequestError("a login needs a user and a password, or a program")
    elif len(body.username) > _MAX_USER_CHARS or not body.username.isprintable():
        raise BadRequestError(f"a user's name has at most {_MAX_USER_CHARS} printable characters")
    elif len(body.password) > _MAX_PASSWORD_CHARS:
        raise BadRequestError(f"a password has at most {_MAX_PASSWORD_CHARS} characters")


def _check_can_store(view: View, scope: str, program: str) -> None:
    managers = (node for node in view.nodes().values() if node.role is Role.MANAGER)
    lacking = sorted(
        node.hostname for node in managers if program_grant(program) not in node.grants
    )
    if program and lacking:
        raise PreconditionError(
            f"every manager must be able to renew the login, and {', '.join(lacking)} may not run "
            f"docker-credential-{program}: start swarmd there with "
            + allow_flags([program_grant(program)])
        )
    if all(login.scope != scope for login in view.logins().values()):
        if len(view.logins()) >= MAX_LOGINS:
            raise ConflictError(f"a swarm has at most {MAX_LOGINS} logins: remove one first")
        check_deployers(view, scope)


async def _verify_account(registries: Registries, scope: str, body: _Body) -> Account:
    server = server_of(scope)
    waited_for = f"docker-credential-{body.program}"
    account = Account(serveraddress=server, username=body.username, password=body.password)
    try:
        async with asyncio.timeout(_VERIFY_TIMEOUT_S):
            if body.program:
                account = await registries.ask_program(body.program, server)
            waited_for = "the registry"
            await registries.verify(account)
    except (EngineError, ProgramError, TimeoutError) as error:
        why = str(error) or f"{waited_for} did not answer the leader in time"
        raise BadRequestError(
            f"the login for {scope} has failed, and is not stored: {why}"
        ) from error
    return account


async def _list(call: Call) -> Response:
    """Respond with all logins, sorted by scope."""
    return respond.json(
        [
            {
                "Registry": login.scope,
                "Username": login.username,
                "Program": login.program,
                "UpdatedAt": rfc3339(login.updated_at),
                "Problem": login.problem,
            }
            for login in sorted(call.view.logins().values(), key=lambda login: login.scope)
        ]
    )


async def _remove(call: Call) -> Response:
    """Remove the login that `registry` names (204).  Running tasks stay."""
    scope = parse_scope(call.request.query.get("registry", ""))

    def decide(view: View, _now: Timestamp) -> Sequence[Change]:
        stored = next((login for login in view.logins().values() if login.scope == scope), None)
        if stored is None:
            raise NotFoundError("login", scope)
        reason = Reason(Cause.LOGIN, f"logged out of {scope}")
        return [Delete(kind=Kind.LOGIN, id=stored.id, reason=reason)]

    await call.write(decide)
    return respond.empty(204)
