"""The API's connections: aiohttp's protocol, and who is at the other end."""

import asyncio
import contextlib
import logging
import socket
import struct
from pathlib import Path
from typing import NamedTuple, cast

from aiohttp import web
from aiohttp.http import StreamWriter

from swarmd.api import listen, respond
from swarmd.api.remote import RemoteConnection
from swarmd.errors import StateError

log = logging.getLogger(__name__)

#: struct ucred: pid, uid, gid
_UCRED = struct.Struct("3i")
#: A stranger may send a request's head, so it is kept small.
_REMOTE = {"max_line_size": 64 * 1024, "max_field_size": 16 * 1024, "max_headers": 32}


class Client(NamedTuple):
    """Who is at the other end of a connection."""

    #: the uid, if the socket tells it
    principal: str
    #: unix, or the address
    origin: str
    #: the client connected through a unix socket
    is_beside: bool
    #: None unless it came by the remote API
    remote: RemoteConnection | None = None
    #: of the token whose rights all its requests have, if it is the follower of a branch
    token_digest: str = ""


def _client(transport: asyncio.BaseTransport) -> Client:
    peer = transport.get_extra_info("socket")
    if peer is None or peer.family != socket.AF_UNIX:
        name = transport.get_extra_info("peername")
        return Client("", str(name[0]) if name else "", is_beside=False)
    credentials = peer.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, _UCRED.size)
    _, uid, _ = _UCRED.unpack(credentials)
    return Client(_principal(uid), "unix", is_beside=True)


def _principal(uid: int) -> str:
    """`ops(uid=1000)`.  Only the local file is read: a directory server could block the loop."""
    with contextlib.suppress(OSError):
        if uid:
            for line in Path("/etc/passwd").read_text(errors="replace").splitlines():
                if (fields := line.split(":"))[2:3] == [str(uid)]:
                    return f"{fields[0]}(uid={uid})"
    return f"uid={uid}"


class _Protocol(web.RequestHandler):
    """A connection.  What cannot be read as HTTP is answered in Docker's form, and is no event here."""

    __slots__ = ("client", "remote", "token_digest")
    remote: RemoteConnection | None
    token_digest: str

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """The client stays the same for all requests."""
        self.client = _client(transport)._replace(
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
        """The answer to a request that did not get as far as a handler, or that tripped one."""
        if status >= 500:
            log.error("could not answer a request", extra={"path": request.path}, exc_info=exc)
        if request.writer.output_size > 0:
            raise ConnectionError("the response has already started")
        words = " ".join((message or "").split()) or "swarmd failed to answer; its log says why"
        refused = respond.error(status, words)
        answer = web.Response(status=status, headers=refused.headers, body=refused.body)
        answer.force_close()
        return answer


def client_of(request: web.BaseRequest) -> Client:
    """Who has sent the request."""
    return cast("_Protocol", request.protocol).client


def check_aiohttp() -> None:
    """Raise StateError unless aiohttp has the private attributes that the server and `api.proxy.hijack` use."""

    async def unused(_: web.BaseRequest) -> web.StreamResponse:
        return web.Response()

    server = web.Server(unused)
    used = (
        (server, "_loop"),
        (server, "_kwargs"),
        (server(), "_message_tail"),
        (StreamWriter, "output_size"),
    )
    if missing := [name for owner, name in used if not hasattr(owner, name)]:
        raise StateError(
            f"the installed aiohttp has no {', '.join(missing)}. Install the version that "
            "requirements.lock names, or use swarmd's package"
        )


class Protocols(web.Server):
    """Makes a `_Protocol` of each connection."""

    def __call__(self, remote: RemoteConnection | None = None) -> web.RequestHandler:
        """`remote` is the TLS connection below it, if it has one."""
        protocol = _Protocol(self, loop=self._loop, **self._kwargs | (_REMOTE if remote else {}))
        protocol.remote = remote
        protocol.token_digest = ""
        return protocol

    def for_token(self, digest: str) -> web.RequestHandler:
        """Make a connection that has the rights of this token, whatever its client sends."""
        protocol = cast("_Protocol", self())
        protocol.token_digest = digest
        return protocol


def foreign(request: web.BaseRequest) -> str:
    """Why a request over TCP is not of a client of this machine; empty if it may be.

    A web page that somebody looks at here reaches loopback ports, also by a name of its own that was
    pointed to this machine.
    """
    if client_of(request).is_beside:
        return ""
    # Pictures and scripts are asked for without an origin; `none` is what a person has typed.
    if "Origin" in request.headers or request.headers.get("Sec-Fetch-Site", "none") != "none":
        return "web pages may not use this API"
    host = "localhost" if client_of(request).remote else request.headers.get("Host", "localhost")
    return "" if listen.is_inside(host) else f"{host} is not this machine: ask localhost"
