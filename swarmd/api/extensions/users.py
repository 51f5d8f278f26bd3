"""`/swarmd/users`: the accounts of the web console, stored in the cluster's record."""

import re
from collections.abc import Iterable, Mapping, Sequence

import msgspec

from swarmd.api import respond
from swarmd.api.cluster import Call, CallHandler
from swarmd.api.message import Response
from swarmd.api.read import read_json
from swarmd.api.writes.levels import check_level
from swarmd.errors import BadRequestError, ConflictError, NotFoundError
from swarmd.model.features import USER_VERSIONS_LEVEL, USERS_LEVEL
from swarmd.model.user import User, UserRole
from swarmd.ports import Timestamp
from swarmd.store.entry import Change, PutCluster, level_of
from swarmd.store.view import View

#: Every change of the cluster's record writes all of them.
MAX_USERS = 500
_NAME = re.compile(r"[A-Za-z0-9][A-Za-z0-9_.@-]{0,63}")
_HASH = re.compile(r"scrypt\$[0-9a-f]{32}\$[0-9a-f]{64}")


class _Body(msgspec.Struct, frozen=True, rename="pascal"):
    name: str = ""
    role: UserRole | None = None
    password_hash: str = ""


class _Listed(msgspec.Struct, frozen=True, rename="pascal", omit_defaults=True):
    name: str
    role: UserRole
    password_hash: str
    version: int = 0


async def list_(call: Call) -> Response:
    """All users, by name."""
    users = _users(call.view).values()
    return respond.json(
        [_Listed(one.name, one.role, one.password_hash, one.version) for one in users]
    )


async def create(call: Call) -> Response:
    """Add a user (201)."""
    body = _read(call)
    if not _NAME.fullmatch(body.name):
        raise BadRequestError(
            "a user name has 1 to 64 letters, digits or _.@- and starts with a letter or digit"
        )
    if body.role is None or not body.password_hash:
        raise BadRequestError("a new user needs a Role and a PasswordHash")
    user = User(name=body.name, role=body.role, password_hash=body.password_hash)

    def decide(view: View, _now: Timestamp) -> Sequence[Change]:
        check_level(view, USERS_LEVEL, "users")
        users = _users(view)
        if user.name in users:
            raise ConflictError(f"user {user.name} already exists")
        if len(users) >= MAX_USERS:
            raise ConflictError(f"a swarm has at most {MAX_USERS} users: remove one first")
        return _stored(view, [*users.values(), user])

    await call.write(decide)
    return respond.empty(201)


async def update(call: Call) -> Response:
    """Change a user's role, password or both."""
    body = _read(call)

    def decide(view: View, _now: Timestamp) -> Sequence[Change]:
        old, others = _split(view, call.request.params["id"])
        new = msgspec.structs.replace(
            old, role=body.role or old.role, password_hash=body.password_hash or old.password_hash
        )
        if new != old and level_of(view.cluster) >= USER_VERSIONS_LEVEL:
            new = msgspec.structs.replace(new, version=old.version + 1)
        return _stored(view, [*others, new])

    await call.write(decide)
    return respond.empty()


async def remove(call: Call) -> Response:
    """Remove a user (204)."""
    await call.write(lambda view, _now: _stored(view, _split(view, call.request.params["id"])[1]))
    return respond.empty(204)


HANDLERS: Mapping[str, CallHandler] = {
    "user_list": list_,
    "user_create": create,
    "user_update": update,
    "user_remove": remove,
}


def _read(call: Call) -> _Body:
    body = read_json(call.request, lambda data: msgspec.json.decode(data, type=_Body), _Body())
    if body.password_hash and not _HASH.fullmatch(body.password_hash):
        raise BadRequestError("PasswordHash must have the form scrypt$SALT$KEY")
    return body


def _users(view: View) -> dict[str, User]:
    return {} if view.cluster is None else {user.name: user for user in view.cluster.users}


def _split(view: View, name: str) -> tuple[User, Iterable[User]]:
    """The named user, and all others."""
    users = _users(view)
    if name not in users:
        raise NotFoundError("user", name)
    return users.pop(name), users.values()


def _stored(view: View, users: Iterable[User]) -> Sequence[Change]:
    assert view.cluster is not None
    ordered = tuple(sorted(users, key=lambda user: user.name))
    return [PutCluster(record=msgspec.structs.replace(view.cluster, users=ordered))]
