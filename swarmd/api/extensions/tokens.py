"""`/swarmd/tokens`: the credentials of the remote API, stored in the cluster's record.

The client makes the secret or the key, and sends only its digest or its certificate.
"""

import re
from collections.abc import Iterable, Mapping, Sequence

import msgspec
from msgspec.structs import replace

from swarmd.api import respond
from swarmd.api.cluster import Call, CallHandler
from swarmd.api.extensions.users import check_name, checked_rights
from swarmd.api.message import Response
from swarmd.api.read import read_json
from swarmd.ca.api_certificates import client_digest
from swarmd.errors import BadRequestError, ConflictError, NotFoundError
from swarmd.model.cluster import HOUR
from swarmd.model.spec import SECOND
from swarmd.model.user import Rights, Token, UserRole
from swarmd.ports import Timestamp
from swarmd.store.entry import Change, PutCluster
from swarmd.store.view import View
from swarmd.wire.times import rfc3339

#: The number is limited because every change of the cluster's record writes all tokens.
MAX_TOKENS = 500
LONGEST_LIFE = 3650 * 24 * HOUR


class _Body(msgspec.Struct, frozen=True, rename="pascal", forbid_unknown_fields=True):
    name: str = ""
    digest: str = ""
    certificate: str = ""
    #: How long the token is valid, in nanoseconds.
    lifetime: int = 0
    user: str = ""
    role: UserRole | None = None
    stacks: tuple[str, ...] = ()
    grants: tuple[str, ...] = ()


class _Change(msgspec.Struct, frozen=True, rename="pascal", forbid_unknown_fields=True):
    role: UserRole | None = None
    stacks: tuple[str, ...] | None = None
    grants: tuple[str, ...] | None = None


async def list_(call: Call) -> Response:
    """Respond with all tokens, sorted by name and without their digests."""
    now = await call.time()
    cluster = call.view.cluster
    assert cluster is not None
    users = {user.name: user.rights for user in cluster.users}
    return respond.json(
        [_show_token(token, token.rights or users[token.user], now) for token in cluster.tokens]
    )


def _show_token(token: Token, rights: Rights, now: Timestamp) -> Mapping[str, object]:
    return {
        "Name": token.name,
        "User": token.user,
        **_show_rights(rights),
        "IsCertificate": bool(token.certificate),
        "CreatedAt": rfc3339(token.created_at),
        "ExpiresAt": rfc3339(token.expires_at),
        "HasExpired": token.expires_at <= now,
        "UsedAt": rfc3339(token.used_at) if token.used_at else None,
    }


def _show_rights(rights: Rights) -> Mapping[str, object]:
    return {"Role": rights.role, "Stacks": rights.stacks, "Grants": rights.grants}


async def create(call: Call) -> Response:
    """Add a token (201).  The response has the root certificate that its client is to trust."""
    body = read_json(call.request, msgspec.json.Decoder(_Body).decode, _Body())
    check_name("token", body.name)
    digest = _read_digest(body)
    rights = _read_own_rights(body)
    if not SECOND <= body.lifetime <= LONGEST_LIFE:
        raise BadRequestError("a token is valid for at least a second, and at most 3650 days")

    def decide(view: View, now: Timestamp) -> Sequence[Change]:
        assert view.cluster is not None
        tokens = view.cluster.tokens
        if body.user and all(user.name != body.user for user in view.cluster.users):
            raise NotFoundError("user", body.user)
        if any(token.name == body.name or token.digest == digest for token in tokens):
            raise ConflictError(f"token {body.name} already exists: remove it, or use another name")
        if len(tokens) >= MAX_TOKENS:
            raise ConflictError(f"a swarm has at most {MAX_TOKENS} tokens: remove one first")
        token = Token(
            name=body.name,
            digest=digest,
            rights=rights,
            user=body.user,
            certificate=body.certificate,
            created_at=now,
            expires_at=now + body.lifetime,
        )
        return _store_tokens(view, [*tokens, token])

    await call.write(decide)
    assert call.view.cluster is not None
    root_certificate, _ = call.view.cluster.signing_root
    return respond.json({"Root": root_certificate}, status=201)


def _read_digest(body: _Body) -> str:
    if body.certificate and not body.digest:
        return client_digest(body.certificate)
    if body.certificate or not re.fullmatch("[0-9a-f]{64}", body.digest):
        raise BadRequestError(
            "a token needs either a Certificate, or its secret's SHA-256 as Digest"
        )
    return body.digest


def _read_own_rights(body: _Body) -> Rights | None:
    if body.user and not (body.role or body.stacks or body.grants):
        return None
    if body.user or body.role is None:
        raise BadRequestError(
            "a token has either a role, or the rights of a user: name one of them"
        )
    return checked_rights(body.role, body.stacks, body.grants)


async def update(call: Call) -> Response:
    """Change a token's rights.  Its open connections end."""
    body = read_json(call.request, msgspec.json.Decoder(_Change).decode, _Change())

    def decide(view: View, _now: Timestamp) -> Sequence[Change]:
        token, others = _split_off_token(view, call.request.params["id"])
        if (old := token.rights) is None:
            raise ConflictError(
                f"token {token.name} has the rights of a user: run `swarmd user update {token.user}`"
            )
        rights = checked_rights(
            body.role or old.role,
            old.stacks if body.stacks is None else body.stacks,
            old.grants if body.grants is None else body.grants,
        )
        if token.follows and (rights.role, rights.stacks) != (old.role, old.stacks):
            raise ConflictError(f"token {token.name} follows a branch: change only its grants")
        return _store_tokens(view, [*others, replace(token, rights=rights)])

    await call.write(decide)
    return respond.empty()


async def note_use(call: Call) -> Response:
    """Store that a token was used now (204)."""

    def decide(view: View, now: Timestamp) -> Sequence[Change]:
        token, others = _split_off_token(view, call.request.params["id"])
        return _store_tokens(view, [*others, replace(token, used_at=now)])

    await call.write(decide)
    return respond.empty(204)


async def remove(call: Call) -> Response:
    """Revoke a token (204)."""

    def decide(view: View, _now: Timestamp) -> Sequence[Change]:
        _, others = _split_off_token(view, call.request.params["id"])
        return _store_tokens(view, others)

    await call.write(decide)
    return respond.empty(204)


async def caller(call: Call) -> Response:
    """Respond with the caller's name and rights."""
    return respond.json({"Name": call.request.principal, **_show_rights(call.request.rights)})


HANDLERS: Mapping[str, CallHandler] = {
    "token_list": list_,
    "token_create": create,
    "token_update": update,
    "token_used": note_use,
    "token_remove": remove,
    "caller": caller,
}


def _split_off_token(view: View, name: str) -> tuple[Token, Iterable[Token]]:
    """Return the named token, and all others."""
    tokens = {token.name: token for token in view.cluster.tokens} if view.cluster else {}
    if name not in tokens:
        raise NotFoundError("token", name)
    return tokens.pop(name), tokens.values()


def _store_tokens(view: View, tokens: Iterable[Token]) -> Sequence[Change]:
    assert view.cluster is not None
    ordered = tuple(sorted(tokens, key=lambda token: token.name))
    return [PutCluster(record=replace(view.cluster, tokens=ordered))]
