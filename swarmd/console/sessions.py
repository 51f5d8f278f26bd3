"""Cores for logins: tokens that expire, and a limit on attempts.  Times are in seconds."""

import hashlib

from swarmd.lib.clients import network_of
from swarmd.model.user import User

LINK_S = 5 * 60
SESSION_S = 12 * 3600
MAX_ATTEMPTS = 5
ATTEMPTS_S = 60


class Tokens:
    """Maps secret tokens to users for a limited time."""

    def __init__(self, lifetime_s: float) -> None:
        self._lifetime_s = lifetime_s
        #: by digest, so that the time of a lookup says nothing about a token
        self._entries: dict[bytes, tuple[User, float]] = {}

    def add(self, token: str, user: User, now: float) -> None:
        """Make a token valid, and forget the expired ones."""
        self._entries = {key: entry for key, entry in self._entries.items() if entry[1] > now}
        self._entries[_digest(token)] = (user, now + self._lifetime_s)

    def find(self, token: str, now: float) -> User | None:
        """The user of a valid token."""
        user, expires_at = self._entries.get(_digest(token), (None, now))
        return user if now < expires_at else None

    def remove(self, token: str) -> None:
        """Make a token invalid."""
        self._entries.pop(_digest(token), None)


class Attempts:
    """Limits failed logins by client address.  A limit by name would let anybody lock users out."""

    def __init__(self) -> None:
        self._recent: list[tuple[str, float]] = []

    def admit(self, address: str, now: float) -> bool:
        """Count an attempt before it is checked.  False if the address has had too many."""
        self._recent = [one for one in self._recent if one[1] > now - ATTEMPTS_S]
        client = network_of(address)
        if sum(other == client for other, _ in self._recent) >= MAX_ATTEMPTS:
            return False
        self._recent.append((client, now))
        return True

    def withdraw(self, address: str, admitted_at: float) -> None:
        """Do not count that attempt.  Earlier failures still count."""
        if (attempt := (network_of(address), admitted_at)) in self._recent:
            self._recent.remove(attempt)


def _digest(token: str) -> bytes:
    return hashlib.sha256(token.encode(errors="replace")).digest()
