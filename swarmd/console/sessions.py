"""Keeps the tokens of logins until they expire.  Times are in seconds."""

import hashlib

from swarmd.model.user import User

#: The lifetime of a login link.
LINK_S = 5 * 60
#: The lifetime of a session.
SESSION_S = 12 * 3600


class Tokens:
    """Maps secret tokens to users for a limited time."""

    def __init__(self, lifetime_s: float) -> None:
        self._lifetime_s = lifetime_s
        #: Each token's user and expiry.  The key is a digest, so the time of a lookup reveals
        #: nothing about a token.
        self._entries: dict[bytes, tuple[User, float]] = {}

    def add(self, token: str, user: User, now: float) -> None:
        """Make a token valid, and forget the expired ones."""
        self._entries = {
            digest: (holder, expires_at)
            for digest, (holder, expires_at) in self._entries.items()
            if expires_at > now
        }
        self._entries[_digest(token)] = (user, now + self._lifetime_s)

    def find(self, token: str, now: float) -> User | None:
        """The user of a valid token."""
        user, expires_at = self._entries.get(_digest(token), (None, now))
        return user if now < expires_at else None

    def remove(self, token: str) -> None:
        """Make a token invalid."""
        self._entries.pop(_digest(token), None)


def _digest(token: str) -> bytes:
    return hashlib.sha256(token.encode(errors="replace")).digest()
