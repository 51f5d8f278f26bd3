"""The API on its sockets: HTTP in, a route for each request, HTTP out.

aiohttp parses and frames, nothing more: dispatch is our own table, because its router walks through
all routes of a path that begins with a variable.  A connection that is lost cancels its handler, so
a client that goes away ends what it asked for, at the engine too.
"""

import asyncio
import contextlib
import logging
import socket
import struct
import sys
from collections.abc import AsyncGenerator, Iterator, Mapping, Sequence
from http import HTTPStatus
from pathlib import Path
from typing import Any, NamedTuple, Self, cast

from aiohttp import HttpVersion11, web
from aiohttp.http import StreamWriter

from swarmd.api import listen, respond, routes
from swarmd.api.audit import Trace, container_access
from swarmd.api.dispatch import RequestRouter
from swarmd.api.message import Request, Response
from swarmd.api.proxy.hijack import Spent, cut, splice
from swarmd.api.proxy.passthrough import relay
from swarmd.api.proxy.remote_containers import RemoteContainers, Target
from swarmd.api.proxy.secret_guard import SecretGuard
from swarmd.api.proxy.upstream import Upstream, end_to_end
from swarmd.api.socket_activation import Inherited
from swarmd.api.versions import agreed, for_handler, split_version
from swarmd.engine.version import ApiVersion
from swarmd.errors import BadRequestError, StateError, SwarmError

log = logging.getLogger(__name__)

#: Largest body that swarmd's own routes accept; well above a config of 1000 KiB in base64.
MAX_BODY_BYTES = 16 * 1024 * 1024
#: A swarm's whole state is as large as a snapshot may be.
_MOST_BYTES = {"restore": 1 << 30}
#: X-Registry-Config and filters are long; Go takes heads of up to 1 MiB.
_MAX_LINE_BYTES = 1024 * 1024
_CHUNK_BYTES = 256 * 1024
#: How long the first request that needs the engine waits to learn its version.
_GLANCE_S = 1.0
#: How long a client may be silent in the middle of a body: it has gone, or counts wrong.
_SILENCE_S = 30.0
#: How long requests of ours may go on after the daemon is told to stop.
_GRACE_S = 2.0
#: The file of a unix socket is not the loop's to remove: `listen.release` does, or systemd keeps it.
_KEEP_FILE: Mapping[str, Any] = {"cleanup_socket": False} if sys.version_info >= (3, 13) else {}
#: struct ucred: pid, uid, gid
_UCRED = struct.Struct("3i")


class Guards(NamedTuple):
    """What watches the requests that can reveal secrets."""

    trace: Trace
    #: None: `--allow-secret-copies`
    copies: SecretGuard | None


class Server:
    """The API on all its `--host`s, and on the sockets that systemd `held` for it.

    `async with` serves; leaving it ends every connection.
    """

    def __init__(
        self,
        hosts: Sequence[str],
        front: RequestRouter,
        upstream: Upstream,
        elsewhere: RemoteContainers,
        guards: Guards,
        *,
        held: Sequence[Inherited] = (),
    ) -> None:
        self._guards = guards
        self._held = tuple(held)
        self._hosts = [
            host for host in hosts if not any(listen.is_same(host, one.host) for one in held)
        ]
        self._front = front
        self._upstream, self._elsewhere = upstream, elsewhere
        #: tasks that answer a request of ours, which get a moment to finish
        self._short: set[asyncio.Task[object]] = set()
        #: tasks that stream, which do not
        self._long: set[asyncio.Task[object]] = set()
        self._cleanup = contextlib.AsyncExitStack()

    async def __aenter__(self) -> Self:
        """Bind all, then serve all.  Raises StateError, and then nothing is left bound."""
        async with contextlib.AsyncExitStack() as stack:
            protocols = _Protocols(
                self._serve,
                handler_cancellation=True,
                access_log=None,
                auto_decompress=False,
                max_line_size=_MAX_LINE_BYTES,
                max_field_size=_MAX_LINE_BYTES,
                read_bufsize=_CHUNK_BYTES,
            )
            stack.push_async_callback(self._finish, protocols)
            sockets = [one.listener for one in self._held]
            for host in self._hosts:
                sockets.append(listen.bind(host))
                stack.callback(listen.release, host, sockets[-1])
            for bound in sockets:
                stack.callback((await _served(bound, protocols)).close)
            self._cleanup = stack.pop_all()
        return self

    async def __aexit__(self, *_: object) -> None:
        await self._cleanup.aclose()

    async def _finish(self, protocols: web.Server) -> None:
        """End all connections: streams at once, short requests after a moment."""
        protocols.pre_shutdown()
        if self._short:
            await asyncio.wait(self._short, timeout=_GRACE_S)
        rest = self._short | self._long
        for task in rest:
            task.cancel()
        if rest:
            await asyncio.wait(rest)
        await protocols.shutdown(timeout=_GRACE_S)

    async def _serve(self, request: web.BaseRequest) -> web.StreamResponse:
        """Answer one request of one connection."""
        try:
            if reason := _foreign(request):
                return await self._send(request, respond.error(403, reason))
            return await self._lead(request)
        except SwarmError as error:
            return await self._send(request, respond.refusal(error))
        except ConnectionError:
            # The client went away while it was being answered: nobody to tell.
            return Spent()

    async def _lead(self, request: web.BaseRequest) -> web.StreamResponse:
        """To whom it is for."""
        if "#" in request.raw_path:  # the engine would get what precedes it, past the routes
            return await self._send(
                request, respond.error(400, "write # as %23 in a request's URL")
            )
        raw_path, mark, query = request.raw_path.partition("?")
        asked, path = split_version(raw_path)
        match = routes.find(request.method, path)
        if match.kind is routes.Kind.UNKNOWN:
            return await self._send(request, respond.error(404, "page not found"))
        facts = self._upstream.facts
        # The engine may have been upgraded, and a client that keeps its version sends no ping.
        is_news = asked is not None and not facts.accepts(asked)
        if is_news or (match.kind is not routes.Kind.OURS and not facts.server):
            await self._upstream.refresh(_GLANCE_S)
        version = agreed(asked, self._upstream.facts)
        there = await self._elsewhere.find(path)
        if there is not None:
            path, match = there.path, routes.find(request.method, there.path)
        container, call = container_access(path)
        if container and request.method != "HEAD":
            asked_of = _request(request, version, path, {}, b"")
            await self._guards.trace.reached(asked_of, there.task_id if there else "")
        if there is not None and there.upstream is not None:
            return await self._ask_there(request, match.kind, version, there, mark + query)
        if (request.method, call) == ("GET", "archive") and self._guards.copies:
            mark, query = "?", await self._guards.copies.checked(container, query)
        if match.kind in (routes.Kind.OURS, routes.Kind.MERGED):
            version = for_handler(match.name, asked, version)
            return await self._answer(request, match, version, path + mark + query)
        target = f"/v{version}{path}{mark}{query}"
        return await self._pass(request, match.kind, target, self._upstream)

    async def _answer(
        self, request: web.BaseRequest, match: routes.Match, version: ApiVersion, target: str
    ) -> web.StreamResponse:
        """A request that a handler of ours answers."""
        with _counted(self._short):
            body = await _whole_body(request, _MOST_BYTES.get(match.name, MAX_BODY_BYTES))
            asked = _request(request, version, target, match.params, body)
            response = await self._front.answer(match.name, asked)
            if response.status == HTTPStatus.OK:
                await self._guards.trace.answered(match.name, asked)
            if isinstance(response.body, bytes):
                return await self._send(request, response)
        with _counted(self._long):
            return await self._send_stream(request, response, response.body)

    async def _ask_there(
        self,
        request: web.BaseRequest,
        kind: routes.Kind,
        version: ApiVersion,
        there: Target,
        query: str,
    ) -> web.StreamResponse:
        """A request that another node answers."""
        assert there.upstream is not None
        upstream = there.upstream
        path = f"/v{upstream.facts.nearest(version)}{there.path}{query}"
        if there.command_at is None:
            return await self._pass(request, kind, path, upstream)
        with _counted(self._short):
            body = await _whole_body(request, MAX_BODY_BYTES)
            answer = await upstream.ask(
                request.method, path, headers=end_to_end(request.headers), body=body
            )
            self._elsewhere.remember(there, answer)
            return await self._send(request, answer)

    async def _pass(
        self, request: web.BaseRequest, kind: routes.Kind, path: str, upstream: Upstream
    ) -> web.StreamResponse:
        """A request that the engine answers, or another node."""
        with _counted(self._long):
            if kind is routes.Kind.HIJACKED or "Upgrade" in request.headers:
                body = await _whole_body(request, MAX_BODY_BYTES)
                return await splice(request, body, upstream.socket_path, path)
            await _invite_body(request)
            return await relay(
                request, upstream, path, {"Api-Version": str(self._upstream.facts.offered)}
            )

    async def _send(self, request: web.BaseRequest, response: Response) -> web.StreamResponse:
        """Write an answer of ours that is whole."""
        headers = {**self._upstream.facts.headers, **response.headers}
        whole = web.Response(status=response.status, headers=headers, body=response.body)
        await whole.prepare(request)
        await whole.write_eof()
        return whole

    async def _send_stream(
        self, request: web.BaseRequest, response: Response, body: AsyncGenerator[bytes, None]
    ) -> web.StreamResponse:
        """Write an answer as it comes; if it breaks off, the connection does, too."""
        headers = {**self._upstream.facts.headers, **response.headers}
        streamed = web.StreamResponse(status=response.status, headers=headers)
        if request.version >= HttpVersion11:
            streamed.enable_chunked_encoding()
        await streamed.prepare(request)
        try:
            async with contextlib.aclosing(body):
                async for chunk in body:
                    await streamed.write(chunk)
        except SwarmError as error:
            log.warning("a response ended early", extra={"path": request.path, "error": str(error)})
            return cut(request)
        await streamed.write_eof()
        return streamed


async def _served(bound: socket.socket, protocols: web.Server) -> asyncio.Server:
    loop = asyncio.get_running_loop()
    if bound.family == socket.AF_UNIX:
        return await loop.create_unix_server(
            protocols, sock=bound, backlog=listen.BACKLOG, **_KEEP_FILE
        )
    return await loop.create_server(protocols, sock=bound, backlog=listen.BACKLOG)


class _Client(NamedTuple):
    """Who is at the other end of a connection."""

    #: the uid, if the socket tells it
    principal: str
    #: unix, or the address
    origin: str
    #: the client connected through a unix socket
    is_beside: bool


def _client(transport: asyncio.BaseTransport) -> _Client:
    peer = transport.get_extra_info("socket")
    if peer is None or peer.family != socket.AF_UNIX:
        name = transport.get_extra_info("peername")
        return _Client("", str(name[0]) if name else "", is_beside=False)
    credentials = peer.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, _UCRED.size)
    _, uid, _ = _UCRED.unpack(credentials)
    return _Client(_principal(uid), "unix", is_beside=True)


def _principal(uid: int) -> str:
    """`ops(uid=1000)`.  Only the local file is read: a directory server could block the loop."""
    with contextlib.suppress(OSError):
        for line in Path("/etc/passwd").read_text(errors="replace").splitlines() if uid else ():
            if (fields := line.split(":"))[2:3] == [str(uid)]:
                return f"{fields[0]}(uid={uid})"
    return f"uid={uid}"


class _Protocol(web.RequestHandler):
    """A connection.  What cannot be read as HTTP is answered in Docker's form, and is no event here."""

    __slots__ = ("client",)

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """The client stays the same for all requests."""
        self.client = _client(transport)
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


def _client_of(request: web.BaseRequest) -> _Client:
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


class _Protocols(web.Server):
    """Makes a `_Protocol` of each connection."""

    def __call__(self) -> web.RequestHandler:
        return _Protocol(self, loop=self._loop, **self._kwargs)


@contextlib.contextmanager
def _counted(tasks: set[asyncio.Task[object]]) -> Iterator[None]:
    """Keep the running task in `tasks` meanwhile."""
    task = asyncio.current_task()
    assert task is not None
    tasks.add(task)
    try:
        yield
    finally:
        tasks.discard(task)


def _request(
    request: web.BaseRequest,
    version: ApiVersion,
    target: str,
    params: Mapping[str, str],
    body: bytes,
) -> Request:
    client = _client_of(request)
    return Request(
        method=request.method,
        target=target,
        params=params,
        version=version,
        query={key: request.query[key] for key in request.query},
        headers=_headers(request),
        body=body,
        principal=client.principal,
        origin=client.origin,
    )


def _headers(request: web.BaseRequest) -> dict[str, str]:
    """Without `Accept`: handlers read what the engine says, and read plain JSON."""
    lowered = {key.lower(): request.headers[key] for key in request.headers}
    lowered.pop("accept", None)
    return lowered


def _foreign(request: web.BaseRequest) -> str:
    """Why a request over TCP is not of a client of this machine; empty if it may be.

    A web page that somebody looks at here reaches loopback ports, also by a name of its own that was
    pointed to this machine.
    """
    if _client_of(request).is_beside:
        return ""
    # Pictures and scripts are asked for without an origin; `none` is what a person has typed.
    if "Origin" in request.headers or request.headers.get("Sec-Fetch-Site", "none") != "none":
        return "web pages may not use this API"
    host = request.headers.get("Host", "localhost")
    return "" if listen.is_inside(host) else f"{host} is not this machine: ask localhost"


async def _whole_body(request: web.BaseRequest, most: int) -> bytes:
    """The body of a request that is answered as a whole."""
    await _invite_body(request)
    body = bytearray()
    while request.can_read_body:
        body += request.content.read_nowait() or await _more_of(request)
        if len(body) > most:
            raise BadRequestError(f"the request's body is larger than {most} bytes")
    return bytes(body)


async def _more_of(request: web.BaseRequest) -> bytes:
    """What of the body has come next; it may be nothing but the end."""
    try:
        async with asyncio.timeout(_SILENCE_S):
            return await request.content.readany()
    except TimeoutError:
        raise BadRequestError("the rest of the request's body did not come") from None


async def _invite_body(request: web.BaseRequest) -> None:
    """Answer `Expect: 100-continue`, which aiohttp leaves to its router."""
    if request.headers.get("Expect", "").lower() == "100-continue":
        await request.writer.write(b"HTTP/1.1 100 Continue\r\n\r\n")
        # Not part of the answer, whose head has yet to be written.
        request.writer.output_size = 0
