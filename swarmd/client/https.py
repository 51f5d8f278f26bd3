"""Connections to a manager's remote API.  The token is sent only to a server that was verified.

A token names the swarm's root certificate by its fingerprint.  The client asks the server for its
roots, without the token, and trusts the one that matches.  A server that cannot be verified in this
way, such as a proxy, needs a certificate for its host name that this machine trusts.
"""

import contextlib
import functools
import json
import os
import re
import socket
import ssl
from http.client import HTTPException, HTTPSConnection
from typing import NamedTuple
from urllib.parse import urlsplit

from swarmd.errors import InvalidArgumentError, UnavailableError
from swarmd.lib.api_tokens import SERVER_NAME, fingerprint, root_of
from swarmd.lib.trust import make_context

VARIABLE = "SWARMD_TOKEN"
DEFAULT_PORT = 2376
_CONNECT_TIMEOUT_S = 10.0
_MAX_RESPONSE_BYTES = 1 << 16
_CERTIFICATE = re.compile(r"-----BEGIN CERTIFICATE-----[^-]+-----END CERTIFICATE-----")


class Server(NamedTuple):
    """A remote API, and how it is verified."""

    address: tuple[str, int]
    context: ssl.SSLContext
    #: the swarm's root as PEM; empty if the machine's own trust verifies the server
    root: str

    def connect(self, timeout_s: float = _CONNECT_TIMEOUT_S) -> socket.socket:
        """A verified connection.  Raises OSError."""
        with socket.create_connection(self.address, timeout_s) as plain:
            name = SERVER_NAME if self.root else self.address[0]
            return self.context.wrap_socket(plain, server_hostname=name)


class _TokenHost(str):
    """An address that carries its own token, so that no client sends another token there."""

    __slots__ = ("token",)
    token: str


def bind_token(host: str, text: str, source: str) -> str:
    """Return the host with a token that overrides SWARMD_TOKEN.  Raises InvalidArgumentError."""
    bound = _TokenHost(host)
    bound.token = _parse_token(text, source)
    return bound


def token(host: str = "") -> str:
    """Return the host's own token, or else that in SWARMD_TOKEN.  Raises InvalidArgumentError."""
    if isinstance(host, _TokenHost):
        return host.token
    if not (text := os.environ.get(VARIABLE, "").strip()):
        raise InvalidArgumentError(
            f"an https:// host needs a token: set {VARIABLE} to one from `swarmd token create`"
        )
    return _parse_token(text, VARIABLE)


def _parse_token(text: str, source: str) -> str:
    text = text.strip().removeprefix("\ufeff")
    if not root_of(text):
        raise InvalidArgumentError(
            f"{source} is no token: one begins with SWMAPI-1- and has 106 characters. Copy it again"
        )
    return text


def connected(host: str, patience_s: float | None) -> socket.socket:
    """A connection to a verified server.  Raises SwarmError."""
    try:
        connection = server_at(host).connect(patience_s or _CONNECT_TIMEOUT_S)
    except OSError as error:
        raise _make_unreachable_error(host, error) from error
    connection.settimeout(patience_s)
    return connection


def server_at(host: str) -> Server:
    """Find out how the server is verified.  Raises SwarmError."""
    return _verify(host, _parse_address(host), root_of(token(host)))


@functools.cache
def _verify(host: str, address: tuple[str, int], token_fingerprint: str) -> Server:
    try:
        roots = _fetch_roots(address)
        matching_roots = [root for root in roots if fingerprint(root) == token_fingerprint]
        # Try the root that the token names, and then ("") the CAs that this machine trusts.
        for root in (*matching_roots[:1], ""):
            server = Server(address, make_context(root), root)
            try:
                server.connect().close()
            except ssl.SSLCertVerificationError as error:
                reason = error.verify_message
            else:
                return server
    except OSError as error:
        raise _make_unreachable_error(host, error) from error
    cause = (
        "The token is for another swarm, or the swarm's root certificate was rotated: ask for a new "
        "token"
        if roots and not matching_roots
        else "If it has a certificate of your own CA, name that CA's file in SSL_CERT_FILE"
    )
    raise UnavailableError(f"cannot verify the server at {host} ({reason}). {cause}")


def _parse_address(host: str) -> tuple[str, int]:
    with contextlib.suppress(ValueError):
        url = urlsplit(host)
        if url.hostname and url.path in ("", "/") and url.username is None:
            return url.hostname, url.port or DEFAULT_PORT
    raise InvalidArgumentError(f"write the host as https://NAME:PORT, and the token in {VARIABLE}")


def _fetch_roots(address: tuple[str, int]) -> list[str]:
    """Fetch the roots that a server claims, without verifying it or sending it the token."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    with contextlib.closing(
        HTTPSConnection(*address, timeout=_CONNECT_TIMEOUT_S, context=context)
    ) as connection:
        connection.request("GET", "/_ping")
        try:
            body = connection.getresponse().read(_MAX_RESPONSE_BYTES)
            return _CERTIFICATE.findall(json.loads(body)["Roots"])
        except HTTPException, ValueError, LookupError, TypeError, RecursionError:
            return []


def _make_unreachable_error(host: str, error: OSError) -> UnavailableError:
    return UnavailableError(
        f"Cannot connect to the swarmd daemon at {host} ({error.strerror or error}). Is it a "
        "manager, is the remote API on (`swarmd swarm update --api-listen :2376`), and does its "
        "firewall allow the port?"
    )
