"""Implements the API's HTTP connections on aiohttp, and identifies the client of each."""

import asyncio
import contextlib
import logging
import socket
import struct
from pathlib import Path
from typing import Any, NamedTuple, cast

from aiohttp import web
from aiohttp.http import StreamWriter

from swarmd.api import listen, respond
from swarmd.api.remote import RemoteConnection
from swarmd.errors import StateError

log = logging.getLogger(__name__)

#: struct ucred: pid, uid, gid
_UCRED = struct.Struct("3i")
#: The size limits for remote requests are small, because their heads are read before the client is
#: authenticated.
_REMOTE_LIMITS = {"max_line_size": 64 * 1024, "max_field_size": 16 * 1024, "max_headers": 32}


class Client(NamedTuple):
    """Who is at the other end of a connection."""

    #: The client's user, if the socket reveals it.
    principal: str
    #: "unix", or the client's IP address.
    origin: str
    #: Whether the client connected through a unix socket, and so runs "beside" the daemon, on the
    #: same machine.  It is False for every TCP client, even one on the loopback interface.
    is_beside: bool
    #: The TLS connection, or None unless the client uses the remote API.
    remote: RemoteConnection | None = None
    #: Set only on the connections of the follower that deploys a stack from a Git branch.  All of
    #: their requests have the rights of the token with this digest.
    token_digest: str = ""


def _identify_client(transport: asyncio.BaseTransport) -> Client:
    peer = transport.get_extra_info("socket")
    if peer is None or peer.family != socket.AF_UNIX:
        name = transport.get_extra_info("peername")
        return Client("", str(name[0]) if name else "", is_beside=False)
    credentials = peer.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, _UCRED.size)
    _, uid, _ = _UCRED.unpack(credentials)
    return Client(_describe_user(uid), "unix", is_beside=True)


def _describe_user(uid: int) -> str:
    """Return the user in the form `ops(uid=1000)`.

    Only the local file is read, because a directory server could block the event loop.
    """
    with contextlib.suppress(OSError):
        if uid:
            for line in Path("/etc/passwd").read_text(errors="replace").splitlines():
                fields = line.split(":")  # name:password:uid:...
                if len(fields) > 2 and fields[2] == str(uid):
                    return f"{fields[0]}(uid={uid})"
    return f"uid={uid}"


class _Protocol(web.RequestHandler):
    """An HTTP connection.

    Malformed requests get an error in Docker's format, and are not logged.
    """

    __slots__ = ("client", "remote", "token_digest")
    remote: RemoteConnection | None
    token_digest: str

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Identify the client, which is the same for all requests on this connection."""
        self.client = _identify_client(transport)._replace(
            remote=self.remote, token_digest=self.token_digest
        )
        super().connection_made(transport)

    def handle_error(
        self,
        request: web.BaseRequest,
        status: int = 500,
        exc: BaseException | None = None,
        message: str | None = None,
    ) -> web.StreamResponse:
        """Answer a request that failed before it reached a handler, or whose handler raised."""
        if status >= 500:
            log.error("could not answer a request", extra={"path": request.path}, exc_info=exc)
        if request.writer.output_size > 0:
            raise ConnectionError("the response has already started")
        text = " ".join((message or "").split()) or "swarmd failed to answer; its log says why"
        error_response = respond.error(status, text)
        answer = web.Response(
            status=status, headers=error_response.headers, body=error_response.body
        )
        answer.force_close()
        return answer


def client_of(request: web.BaseRequest) -> Client:
    """Return the client that sent the request."""
    return cast("_Protocol", request.protocol).client


def check_aiohttp() -> None:
    """Raise StateError unless aiohttp has the private attributes that the server and `api.proxy.hijack` use."""

    async def unused(_: web.BaseRequest) -> web.StreamResponse:
        return web.Response()

    server = web.Server(unused)
    required_attributes = (
        (server, "_loop"),
        (server, "_kwargs"),
        (server(), "_message_tail"),
        (StreamWriter, "output_size"),
    )
    if missing := [name for owner, name in required_attributes if not hasattr(owner, name)]:
        raise StateError(
            f"the installed aiohttp has no {', '.join(missing)}. Install the version that "
            "requirements.lock names, or use swarmd's package"
        )


class Protocols(web.Server):
    """Creates a `_Protocol` for each connection."""

    def __call__(self, remote: RemoteConnection | None = None) -> web.RequestHandler:
        """Create the protocol for a connection.

        `remote` is the TLS connection below it, if any.
        """
        options: dict[str, Any] = self._kwargs | (_REMOTE_LIMITS if remote else {})
        protocol = _Protocol(self, loop=self._loop, **options)
        protocol.remote = remote
        protocol.token_digest = ""
        return protocol

    def for_token(self, digest: str) -> web.RequestHandler:
        """Create a connection whose requests all have the rights of the token with this digest."""
        protocol = cast("_Protocol", self())
        protocol.token_digest = digest
        return protocol


def foreign(request: web.BaseRequest) -> str:
    """Return why the request must be refused as coming from a web page, or "" if it is allowed.

    A page in a browser on this machine can send requests to loopback ports.  Browsers reveal such
    requests by the headers `Origin` and `Sec-Fetch-Site`.  A page can also use a domain of its own that
    resolves to this machine (DNS rebinding), and then the `Host` header has that domain.
    """
    if client_of(request).is_beside:  # A browser cannot connect to a unix socket.
        return ""
    # Browsers fetch images and scripts without an Origin.  `none` marks a URL that a person typed.
    if "Origin" in request.headers or request.headers.get("Sec-Fetch-Site", "none") != "none":
        return "web pages may not use this API"
    # Clients of the remote API may use any name for this machine, so their `Host` is not checked.
    host = "localhost" if client_of(request).remote else request.headers.get("Host", "localhost")
    is_loopback_name = listen.is_inside(host)
    return "" if is_loopback_name else f"{host} is not this machine: ask localhost"
