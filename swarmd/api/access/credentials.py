"""Finds the caller for a token or a user's name in the cluster's record.  Pure."""

from collections.abc import Mapping

from swarmd.errors import NotAuthenticatedError
from swarmd.model.cluster import Cluster
from swarmd.model.user import Caller, Token
from swarmd.ports import Timestamp
from swarmd.wire.times import rfc3339

_UNKNOWN = "the token or certificate is not known to this swarm, or was revoked: ask for a new one"


class Credentials:
    """Looks tokens up by digest.  The index is rebuilt whenever the cluster's record changes."""

    def __init__(self) -> None:
        self._cluster: Cluster | None = None
        self._by_digest: Mapping[str, tuple[Token, Caller]] = {}

    def find(self, cluster: Cluster | None, digest: str, now: Timestamp) -> tuple[Token, Caller]:
        """Return a valid token and its caller.  Raises NotAuthenticatedError."""
        if cluster is not self._cluster:
            self._cluster = cluster
            self._by_digest = _index_tokens(cluster)
        entry = self._by_digest.get(digest)
        if entry is None:
            raise NotAuthenticatedError(_UNKNOWN)
        token, _ = entry
        if token.expires_at <= now:
            when = rfc3339(token.expires_at)[:19]
            raise NotAuthenticatedError(f"token {token.name} expired at {when}Z: ask for a new one")
        return entry

    def verify(self, cluster: Cluster | None, caller: Caller, now: Timestamp) -> None:
        """Raises NotAuthenticatedError if the caller's token is gone, or has other rights now."""
        if not caller.digest:
            return
        _, current_caller = self.find(cluster, caller.digest, now)
        if current_caller != caller:
            raise NotAuthenticatedError(f"the rights of {caller.name} have changed: try again")


def as_user(cluster: Cluster | None, name: str) -> Caller:
    """Return the user on whose behalf the socket's owner asks.  Raises NotAuthenticatedError."""
    if cluster:
        for user in cluster.users:
            if user.name == name:
                return Caller(name=name, rights=user.rights)
    raise NotAuthenticatedError(f"there is no user {name}: see `swarmd user ls`")


def _index_tokens(cluster: Cluster | None) -> Mapping[str, tuple[Token, Caller]]:
    if cluster is None:
        return {}
    rights_by_user = {user.name: user.rights for user in cluster.users}
    by_digest = {}
    for token in cluster.tokens:
        if rights := token.rights or rights_by_user.get(token.user):
            name = f"{token.user}(token={token.name})" if token.user else f"{token.name}(token)"
            by_digest[token.digest] = token, Caller(name=name, rights=rights, digest=token.digest)
    return by_digest
