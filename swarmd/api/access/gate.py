"""Authenticates the caller of a request, and limits the failed logins from each address.

A remote caller presents a token or a client certificate. A client of the local socket may instead
name a user, and then gets that user's rights.
"""

import asyncio
import hashlib
import logging
from collections.abc import Collection
from http import HTTPStatus
from typing import Protocol

from msgspec.structs import replace

from swarmd.api import respond
from swarmd.api.access.credentials import Credentials, as_user
from swarmd.api.dispatch import RequestRouter
from swarmd.api.message import Request, Response
from swarmd.errors import ErrorCode, NotAuthenticatedError
from swarmd.lib.api_tokens import digest_of
from swarmd.lib.attempts import Attempts
from swarmd.model.spec import SECOND
from swarmd.model.user import Caller
from swarmd.ports import Timestamp
from swarmd.store.view import View

log = logging.getLogger(__name__)

#: The last use of a token is stored at most once in this time.
USE_NOTED_EVERY = 600 * SECOND
#: These routes reveal nothing about the swarm, so they work without a leader.
_HARMLESS = ("ping", "version")
_NO_CREDENTIAL = "this API needs a token (set SWARMD_TOKEN) or a client certificate"
_TOO_MANY = respond.error(429, "too many failed logins from this address: wait a minute")


class Records(Protocol):
    """What the gate needs from the daemon.  Both methods raise NotManagerError on a worker."""

    def view(self) -> View:
        """Committed state."""
        ...

    def now(self) -> Timestamp:
        """Cluster time."""
        ...


class Gate:
    """Authenticates the callers of one daemon.

    Attributes:
        unnoted: the names of the tokens whose use is yet to be stored.
    """

    def __init__(self, records: Records, front: RequestRouter, forwarded: Collection[str]) -> None:
        """The leader answers the routes in `forwarded`, and verifies their callers itself."""
        self._records = records
        self._front = front
        self._forwarded = forwarded
        self._credentials = Credentials()
        self._attempts = Attempts()
        self.unnoted: set[str] = set()

    def remote(self, authorization: str, certificate: bytes | None, host: str) -> Caller | Response:
        """Return the caller that the Authorization header names, or else the client certificate.

        If there is no valid credential, return the response that refuses the request.
        """
        cluster = self._records.view().cluster
        now = self._records.now()
        if authorization:
            scheme, _, text = authorization.partition(" ")
            digest = digest_of(text) if scheme.lower() == "bearer" else ""
        elif certificate:
            digest = hashlib.sha256(certificate).hexdigest()
        else:
            # With the swarm's root certificates, a client can verify this server before it sends
            # its token.
            roots = cluster.trusted if cluster else ""
            refusal = respond.json({"message": _NO_CREDENTIAL, "Roots": roots}, status=401)
            return respond.add_code(refusal, ErrorCode.NOT_AUTHENTICATED)
        try:
            token, caller = self._credentials.find(cluster, digest, now)
        except NotAuthenticatedError as error:
            return respond.refusal(error) if self.failed(host, str(error)) else _TOO_MANY
        if now - token.used_at >= USE_NOTED_EVERY:
            self.unnoted.add(token.name)
        return caller

    def failed(self, host: str, reason: str) -> bool:
        """Log a failed login.  Return False, and log nothing, if the address has had too many.

        A valid token still gets in from that address, so that nobody can lock others out.
        """
        is_counted = self._attempts.admit(host, asyncio.get_running_loop().time())
        if is_counted:
            log.warning("a login to the API failed", extra={"address": host, "reason": reason})
        return is_counted

    def user(self, name: str) -> Caller:
        """Return the user on whose behalf a client of the socket asks.  Raises SwarmError."""
        return as_user(self._records.view().cluster, name)

    def find_caller(self, digest: str) -> Caller:
        """The caller that has the token with this digest.  Raises SwarmError."""
        cluster = self._records.view().cluster
        _, caller = self._credentials.find(cluster, digest, self._records.now())
        return caller

    def is_current(self, caller: Caller) -> bool:
        """Whether the caller's token is still valid, with the same rights.  Raises NotManagerError."""
        try:
            self._credentials.verify(self._records.view().cluster, caller, self._records.now())
        except NotAuthenticatedError:
            return False
        return True

    async def refusal_of_leader(self, route: str, request: Request) -> Response | None:
        """Let the leader verify the caller's token, and return its refusal, if any.

        This manager may not know yet that the token was revoked.
        """
        has_token = request.caller is not None and request.caller.digest
        if not has_token or route in self._forwarded or route in _HARMLESS:
            return None
        caller_request = replace(request, method="GET", target="/swarmd/caller", query={}, body=b"")
        answer = await self._front.answer("caller", caller_request)
        return None if answer.status == HTTPStatus.OK else answer
