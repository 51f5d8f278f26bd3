"""`/swarmd/users`: the accounts of the API and the web console, stored in the cluster's record."""

import re
from collections.abc import Iterable, Mapping, Sequence

import msgspec

from swarmd.api import respond
from swarmd.api.access.grants import parse_grant
from swarmd.api.cluster import Call, CallHandler
from swarmd.api.message import Response
from swarmd.api.read import read_json
from swarmd.errors import BadRequestError, ConflictError, NotFoundError
from swarmd.model.names import find_scope_problem
from swarmd.model.user import Rights, User, UserRole
from swarmd.ports import Timestamp
from swarmd.store.entry import Change, PutCluster
from swarmd.store.view import View

#: The number is limited because every change of the cluster's record writes all users.
MAX_USERS = 500
_MAX_STACKS_AND_GRANTS = 100
_MAX_GRANT_CHARS = 4096
_NAME = re.compile(r"[A-Za-z0-9][A-Za-z0-9_.@-]{0,63}")
_HASH = re.compile(r"scrypt\$[0-9a-f]{32}\$[0-9a-f]{64}")


class _Body(msgspec.Struct, frozen=True, rename="pascal"):
    name: str = ""
    role: UserRole | None = None
    password_hash: str = ""
    stacks: tuple[str, ...] | None = None
    grants: tuple[str, ...] | None = None


class _Listed(msgspec.Struct, frozen=True, rename="pascal", omit_defaults=True):
    name: str
    role: UserRole
    password_hash: str
    version: int = 0
    stacks: tuple[str, ...] = ()
    grants: tuple[str, ...] = ()


async def list_(call: Call) -> Response:
    """Respond with all users, sorted by name."""
    users = _index_users(call.view).values()
    return respond.json(
        [
            _Listed(
                user.name, user.role, user.password_hash, user.version, user.stacks, user.grants
            )
            for user in users
        ]
    )


async def create(call: Call) -> Response:
    """Add a user (201)."""
    body = _read_body(call)
    check_name("user", body.name)
    if body.role is None or not (body.password_hash or call.request.flag("no-password")):
        raise BadRequestError("a new user needs a Role and a PasswordHash")
    user = _apply_changes(User(name=body.name, role=body.role, password_hash=""), body)

    def decide(view: View, _now: Timestamp) -> Sequence[Change]:
        users = _index_users(view)
        if user.name in users:
            raise ConflictError(f"user {user.name} already exists")
        if len(users) >= MAX_USERS:
            raise ConflictError(f"a swarm has at most {MAX_USERS} users: remove one first")
        return _store_users(view, [*users.values(), user])

    await call.write(decide)
    return respond.empty(201)


async def update(call: Call) -> Response:
    """Change a user's rights, password or both."""
    body = _read_body(call)

    def decide(view: View, _now: Timestamp) -> Sequence[Change]:
        old, others = _split_off_user(view, call.request.params["id"])
        new = _apply_changes(old, body)
        if new != old:
            new = msgspec.structs.replace(new, version=old.version + 1)
        return _store_users(view, [*others, new])

    await call.write(decide)
    return respond.empty()


async def remove(call: Call) -> Response:
    """Remove a user and its tokens (204)."""

    def decide(view: View, _now: Timestamp) -> Sequence[Change]:
        _, others = _split_off_user(view, call.request.params["id"])
        return _store_users(view, others)

    await call.write(decide)
    return respond.empty(204)


HANDLERS: Mapping[str, CallHandler] = {
    "user_list": list_,
    "user_create": create,
    "user_update": update,
    "user_remove": remove,
}


def check_name(kind: str, name: str) -> None:
    """Raise BadRequestError for an invalid name of a user or token."""
    if not _NAME.fullmatch(name):
        raise BadRequestError(
            f"a {kind} name has 1 to 64 letters, digits or _.@- and starts with a letter or digit"
        )


def checked_rights(role: UserRole, stacks: Sequence[str], grants: Sequence[str]) -> Rights:
    """Return the rights in normal form.  Raises BadRequestError."""
    if (
        len(stacks) + len(grants) > _MAX_STACKS_AND_GRANTS
        or sum(map(len, grants)) > _MAX_GRANT_CHARS
    ):
        raise BadRequestError(
            f"name at most {_MAX_STACKS_AND_GRANTS} stacks and grants, with {_MAX_GRANT_CHARS} characters: a "
            "grant may end with *, and a port may be a range"
        )
    for stack in stacks:
        if problem := find_scope_problem(stack):
            raise BadRequestError(f"invalid stack {stack[:80]!r}: {problem}")
    if role is UserRole.ADMINISTER and (stacks or grants):
        raise BadRequestError(
            "the role administer is root on every node, so it has no stacks and no grants: use the "
            "role deploy"
        )
    parsed = sorted(set(map(parse_grant, grants)))
    return Rights(role=role, stacks=tuple(sorted(set(stacks))), grants=tuple(parsed))


def _apply_changes(user: User, body: _Body) -> User:
    rights = checked_rights(
        body.role or user.role,
        user.stacks if body.stacks is None else body.stacks,
        user.grants if body.grants is None else body.grants,
    )
    password_hash = body.password_hash or user.password_hash
    return msgspec.structs.replace(
        user, **msgspec.structs.asdict(rights), password_hash=password_hash
    )


def _read_body(call: Call) -> _Body:
    body = read_json(call.request, lambda data: msgspec.json.decode(data, type=_Body), _Body())
    if body.password_hash and not _HASH.fullmatch(body.password_hash):
        raise BadRequestError("PasswordHash must have the form scrypt$SALT$KEY")
    return body


def _index_users(view: View) -> dict[str, User]:
    return {} if view.cluster is None else {user.name: user for user in view.cluster.users}


def _split_off_user(view: View, name: str) -> tuple[User, Iterable[User]]:
    """Return the named user, and all others."""
    users = _index_users(view)
    if name not in users:
        raise NotFoundError("user", name)
    return users.pop(name), users.values()


def _store_users(view: View, users: Iterable[User]) -> Sequence[Change]:
    assert view.cluster is not None
    ordered = tuple(sorted(users, key=lambda user: user.name))
    names = {"", *(user.name for user in ordered)}  # "" keeps the tokens that belong to no user
    tokens = tuple(token for token in view.cluster.tokens if token.user in names)
    return [PutCluster(record=msgspec.structs.replace(view.cluster, users=ordered, tokens=tokens))]
