"""Authentication: one-time links for the socket's owner, or passwords of the cluster's users.

A session is a bearer token, not a cookie.  A browser would send a cookie with other sites'
requests, and to every other port of the host, where containers listen.
"""

import asyncio
import logging
import secrets
from collections.abc import Callable

from swarmd.console import passwords
from swarmd.console.client import Client, HttpError
from swarmd.console.sessions import LINK_S, SESSION_S, Tokens
from swarmd.lib.attempts import Attempts
from swarmd.model.user import User, UserRole

log = logging.getLogger(__name__)

_TOKEN_BYTES = 32


class Authenticator:
    """The sessions of one console.  With an `owner` it accepts links, otherwise passwords."""

    def __init__(self, client: Client, owner: str | None, clock: Callable[[], float]) -> None:
        self._client = client
        self._owner = owner
        self._clock = clock
        self._links = Tokens(LINK_S)
        self._sessions = Tokens(SESSION_S)
        self._attempts = Attempts()
        #: Hashing one password at a time bounds the memory and CPU that unauthenticated clients can
        #: use.
        self._hashing = asyncio.Lock()

    @property
    def uses_passwords(self) -> bool:
        """Whether the cluster's users log in."""
        return self._owner is None

    def new_link(self) -> str:
        """A code that logs the owner in once."""
        assert self._owner is not None
        owner = User(name=self._owner, role=UserRole.ADMINISTER, password_hash="")
        return self._issue(self._links, owner)

    def log_in_by_link(self, code: str) -> str:
        """Exchange a link's code for a session's token."""
        user = self._links.find(code, self._clock())
        if user is None:
            raise HttpError(401, "This link has been used or has expired.")
        self._links.remove(code)
        return self._issue(self._sessions, user)

    async def log_in(self, name: str, password: str, address: str) -> str:
        """Exchange a password for a session's token."""
        now = self._clock()
        if not self._attempts.admit(address, now):
            raise HttpError(429, "Too many failed logins. Try again in a minute.")
        try:
            user = await self._fetch_user(name)
        except HttpError:
            self._attempts.withdraw(address, now)  # no password was checked
            raise
        stored = (user and user.password_hash) or passwords.NO_HASH
        async with self._hashing:
            is_right = await asyncio.to_thread(passwords.matches, password, stored)
        if user is None or not is_right:
            log.warning("a login from %s failed", address)
            raise HttpError(401, "The name or the password is wrong.")
        self._attempts.withdraw(address, now)
        if user.role is UserRole.DISCOVER:
            raise HttpError(
                403, "The role discover is for proxies. The console needs the role read."
            )
        log.info("%s logged in from %s", name, address)
        return self._issue(self._sessions, user)

    def log_out(self, token: str) -> None:
        """End a session."""
        self._sessions.remove(token)

    async def authorize(self, token: str, needed: UserRole) -> User:
        """The session's user.  Any change of the account ends its sessions."""
        user = self._sessions.find(token, self._clock())
        if user is None or (self.uses_passwords and user != await self._fetch_user(user.name)):
            self.log_out(token)
            raise HttpError(401, "Your session has ended.")
        require(user, needed)
        return user

    def _issue(self, tokens: Tokens, user: User) -> str:
        token = secrets.token_urlsafe(_TOKEN_BYTES)
        tokens.add(token, user, self._clock())
        return token

    async def _fetch_user(self, name: str) -> User | None:
        for user in await self._client.get("/swarmd/users"):
            if user["Name"] == name:
                return User(
                    name=name,
                    role=UserRole(user["Role"]),
                    password_hash=user["PasswordHash"],
                    version=user.get("Version", 0),
                    stacks=tuple(user.get("Stacks") or ()),
                    grants=tuple(user.get("Grants") or ()),
                )
        return None


def require(user: User, needed: UserRole) -> None:
    """Raises HttpError unless the user's role includes `needed`."""
    if not user.role.includes(needed):
        raise HttpError(403, f"This needs the role {needed.value}. Yours is {user.role.value}.")
