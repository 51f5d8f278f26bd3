"""`/swarmd/stacks/{id}/branch`: starts, suspends and resumes following a git branch.

A stack that follows a branch is deployed again for each new commit. The branch is stored with a
token named `git-STACK`, whose grants (extra permissions) limit what a commit may deploy.
"""

import re
from collections.abc import Mapping, Sequence

import msgspec
from msgspec.structs import replace

from swarmd.api import respond
from swarmd.api.access.grants import MANAGERS
from swarmd.api.cluster import Call, CallHandler
from swarmd.api.extensions.tokens import LONGEST_LIFE, MAX_TOKENS
from swarmd.api.extensions.users import check_name, checked_rights
from swarmd.api.message import Response
from swarmd.api.read import read_json
from swarmd.errors import BadRequestError, ConflictError, NotFoundError
from swarmd.lib.api_tokens import SECRET_BYTES
from swarmd.model.cluster import HOUR
from swarmd.model.deployment.branch import REF_PATTERN, BranchSpec, FollowedBranch
from swarmd.model.names import NAMESPACE_LABEL
from swarmd.model.node import Role
from swarmd.model.spec import SECOND
from swarmd.model.user import Token, UserRole
from swarmd.ports import Timestamp
from swarmd.routes.secrets import find_secret
from swarmd.stacks.branches import list_followed, with_branch
from swarmd.stacks.content import revisions
from swarmd.store.entry import Change, PutCluster
from swarmd.store.view import View

#: The number is limited because every change of the cluster's record writes all branches.
_MAX_BRANCHES = 50
_MAX_SPEC_BYTES = 2048
#: A server's URL without a password, or ssh's `USER@HOST:PATH`.
_URL = r"((https?|git)://|ssh://(\w[\w.-]*@)?)[\w\[][\w.:\]-]*/[^\s?#]*|\w[\w.-]*@\w[\w.-]*:[^\s#]+"


class _Body(msgspec.Struct, frozen=True, rename="pascal", forbid_unknown_fields=True):
    spec: BranchSpec = BranchSpec(url="", branch="")
    grants: tuple[str, ...] = ()


async def inspect(call: Call) -> Response:
    """Respond with the branch, its newest commit, and its token's name and grants."""
    token, branch = _find_branch(call.view, call.request.params["id"])
    commit = branch.commit
    stack_revisions = revisions(call.view, branch.stack)
    commit_revisions = (
        revision for revision in stack_revisions if commit and revision.number == commit.revision
    )
    warnings = next((revision.warnings for revision in commit_revisions), ())
    return respond.json(
        {
            "Spec": branch.spec,
            "Token": token.name,
            "Grants": _get_grants(token),
            "Commit": commit.id if commit else "",
            "State": commit.state if commit else "",
            "Failure": commit.failure if commit else "",
            "IsHeld": commit is not None and commit.is_held,
            "Warnings": warnings if call.rights.may_deploy else (),
            "Error": branch.error,
            "Suspension": branch.suspension,
        }
    )


async def follow(call: Call) -> Response:
    """Follow a branch from its newest commit on.  The grants stay if the repository is the same."""
    body = read_json(call.request, msgspec.json.Decoder(_Body).decode, _Body())
    stack = call.request.params["id"]
    name = f"git-{stack}"
    check_name("token", name)
    _check_spec(body.spec)

    def decide(view: View, now: Timestamp) -> Sequence[Change]:
        assert view.cluster is not None
        _check_secrets(view, body.spec)
        if stack in view.expiries():
            raise ConflictError(
                f"stack {stack} has a TTL, which commits would not renew: choose another name, or "
                "deploy each commit with `swarmd up --git URL#BRANCH --ttl DURATION`"
            )
        old = next((token for token in view.cluster.tokens if token.name == name), None)
        if old is None:
            _check_room(view.cluster.tokens)
        elif old.follows is None:
            raise ConflictError(f"following needs the name of token {name}: replace that token")
        grants = body.grants
        if old and old.follows and old.follows.spec.url == body.spec.url:
            grants = (*_get_grants(old), *grants)
        _check_placement(view, grants)
        token = Token(
            name=name,
            digest=_make_digest(call),
            rights=checked_rights(UserRole.DEPLOY, [stack], grants),
            created_at=now,
            expires_at=now + LONGEST_LIFE,
        )
        return _store(view, token, FollowedBranch(stack=stack, spec=body.spec))

    await call.write(decide)
    return respond.empty()


async def suspend(call: Call) -> Response:
    """Deploy no further commit."""

    def decide(view: View, _now: Timestamp) -> Sequence[Change]:
        token, branch = _find_branch(view, call.request.params["id"])
        reason = f"{call.author.principal} has asked for it"
        return _store(view, token, replace(branch, suspension=reason))

    await call.write(decide)
    return respond.empty()


async def resume(call: Call) -> Response:
    """Deploy the newest commit now, even if it is held, has failed or was rolled back, and go on."""

    def decide(view: View, _now: Timestamp) -> Sequence[Change]:
        token, branch = _find_branch(view, call.request.params["id"])
        renewed = replace(token, digest=_make_digest(call))
        commit = branch.commit
        approved = commit.id if commit and commit.is_held else branch.approved_commit
        resumed = FollowedBranch(stack=branch.stack, spec=branch.spec, approved_commit=approved)
        return _store(view, renewed, resumed)

    await call.write(decide)
    return respond.empty()


def _get_grants(token: Token) -> Sequence[str]:
    return token.rights.grants if token.rights else ()


def _make_digest(call: Call) -> str:
    """Return a random token digest, for which nobody knows a secret.

    The follower, which deploys the branch, acts under this digest.  Storing a new digest therefore
    revokes a follower that still runs with the former one.
    """
    return call.cluster.token(SECRET_BYTES).hex()


def _find_branch(view: View, stack: str) -> tuple[Token, FollowedBranch]:
    for token, branch in list_followed(view.cluster):
        if branch.stack == stack:
            return token, branch
    hint = "follow one with `swarmd up --git URL --follow-branch BRANCH`"
    raise NotFoundError("branch of stack", stack, hint=hint)


def _store(view: View, token: Token, branch: FollowedBranch) -> Sequence[Change]:
    assert view.cluster is not None
    return [PutCluster(record=with_branch(view.cluster, token, branch))]


def _check_spec(spec: BranchSpec) -> None:
    if len(msgspec.json.encode(spec)) > _MAX_SPEC_BYTES:
        raise BadRequestError(f"the URL and the options exceed {_MAX_SPEC_BYTES} bytes")
    if not (re.fullmatch(_URL, spec.url) and spec.url.isprintable()):
        raise BadRequestError(
            "write the repository as https://HOST/PATH or USER@HOST:PATH, without #REF, and give "
            "its credentials with --git-secret"
        )
    if not re.fullmatch(REF_PATTERN, spec.branch):
        raise BadRequestError(f"{spec.branch!r} is not the name of a branch")
    if not SECOND <= spec.interval <= 24 * HOUR:
        raise BadRequestError("choose an interval from 1s to 24h")


def _check_secrets(view: View, spec: BranchSpec) -> None:
    for name in filter(None, (spec.git_secret, spec.env_secret)):
        if (secret := find_secret(view, "", name)) is None:
            raise NotFoundError("secret", name, hint="make it with `swarmd secret create`")
        if NAMESPACE_LABEL in secret.spec.labels:
            raise ConflictError(
                f"secret {name} belongs to a stack, whose deployments can read and replace it: "
                "make another with `swarmd secret create`"
            )


def _check_placement(view: View, grants: Sequence[str]) -> None:
    has_workers = any(node.spec.role is Role.WORKER for node in view.nodes().values())
    if not has_workers and MANAGERS not in grants:
        raise ConflictError(
            "the swarm has no workers: add one, or let commits run on managers with --grant managers"
        )


def _check_room(tokens: Sequence[Token]) -> None:
    if len(tokens) >= MAX_TOKENS or sum(bool(token.follows) for token in tokens) >= _MAX_BRANCHES:
        raise ConflictError(
            f"a swarm has at most {MAX_TOKENS} tokens, of which {_MAX_BRANCHES} follow branches: "
            "remove one first"
        )


HANDLERS: Mapping[str, CallHandler] = {
    "branch_inspect": inspect,
    "branch_follow": follow,
    "branch_suspend": suspend,
    "branch_resume": resume,
}
