"""The API on its sockets: HTTP in, a route for each request, HTTP out.

aiohttp parses and frames, nothing more: dispatch is our own table, because its router walks through
all routes of a path that begins with a variable.  A connection that is lost cancels its handler, so
a client that goes away ends what it asked for, at the engine too.
"""

import asyncio
import contextlib
import logging
import socket
import sys
from collections.abc import AsyncGenerator, Awaitable, Callable, Mapping, Sequence
from http import HTTPStatus
from typing import Any, NamedTuple, Self

from aiohttp import HttpVersion11, web
from msgspec.structs import asdict, replace

from swarmd.api import listen, respond, routes
from swarmd.api.access.containers import STREAMS, TASK_STREAMS, CallerContainers
from swarmd.api.access.gate import Gate
from swarmd.api.access.roles import check_role
from swarmd.api.audit import Trace, container_access, planned_refusal
from swarmd.api.connections import Client, Protocols, client_of, foreign
from swarmd.api.dispatch import RequestRouter
from swarmd.api.message import Request, Response, Upload
from swarmd.api.proxy.forward import forward_port
from swarmd.api.proxy.hijack import Spent, cut, splice
from swarmd.api.proxy.passthrough import relay
from swarmd.api.proxy.remote_containers import RemoteContainers, Target
from swarmd.api.proxy.secret_guard import SecretGuard
from swarmd.api.proxy.upstream import Upstream, end_to_end
from swarmd.api.send import send_response
from swarmd.api.socket_activation import Inherited
from swarmd.api.versions import agreed, for_handler, split_version
from swarmd.defaults import AS_HEADER
from swarmd.engine.version import ApiVersion
from swarmd.errors import BadRequestError, ErrorCode, NotPermittedError, SwarmError
from swarmd.model.user import Caller

log = logging.getLogger(__name__)

#: Largest body that swarmd's own routes accept; well above a config of 1000 KiB in base64.
MAX_BODY_BYTES = 16 * 1024 * 1024
#: A swarm's whole state is as large as a snapshot may be.
_MAX_BYTES = {"restore": 1 << 30}
#: Routes whose handlers get an `Upload`.
UPLOADS = ("stack_image", "archive_upload")
#: X-Registry-Config and filters are long; Go takes heads of up to 1 MiB.
_MAX_LINE_BYTES = 1024 * 1024
_CHUNK_BYTES = 256 * 1024
#: How long the first request that needs the engine waits to learn its version.
_GLANCE_S = 1.0
#: How long a client may be silent in the middle of a body: it has gone, or counts wrong.
_SILENCE_S = 30.0
#: How long requests of ours may go on after the daemon is told to stop.
_GRACE_S = 2.0
_CREDENTIALS = ("authorization", AS_HEADER)
#: The file of a unix socket is not the loop's to remove: `listen.release` does, or systemd keeps it.
_KEEP_FILE: Mapping[str, Any] = {"cleanup_socket": False} if sys.version_info >= (3, 13) else {}


class Guards(NamedTuple):
    """What decides who gets in, and watches the requests that can reveal secrets."""

    trace: Trace
    #: None: `--allow-secret-copies`
    copies: SecretGuard | None
    gate: Gate
    containers: CallerContainers


class Server:
    """The API on all its `--host`s, and on the sockets that systemd `held` for it.

    `async with` serves; leaving it ends every connection.
    """

    def __init__(  # noqa: PLR0913 - released callers pass the first five one by one
        self,
        hosts: Sequence[str],
        front: RequestRouter,
        upstream: Upstream,
        elsewhere: RemoteContainers,
        guards: Guards,
        *,
        held: Sequence[Inherited] = (),
        before_image_prune: Callable[[], Awaitable[None]] | None = None,
    ) -> None:
        self._before_image_prune = before_image_prune
        self._guards = guards
        self._held = tuple(held)
        self._hosts = [
            host
            for host in hosts
            if not any(listen.is_same(host, inherited.host) for inherited in held)
        ]
        self._front = front
        self._upstream = upstream
        self._elsewhere = elsewhere
        #: tasks that answer a request of ours, which get a moment to finish
        self._short: set[asyncio.Task[object]] = set()
        #: tasks that stream, which do not
        self._long: set[asyncio.Task[object]] = set()
        self._cleanup = contextlib.AsyncExitStack()
        #: makes the HTTP protocol of a connection; the remote API uses it too
        self.protocols = Protocols(
            self._serve,
            handler_cancellation=True,
            access_log=None,
            auto_decompress=False,
            max_line_size=_MAX_LINE_BYTES,
            max_field_size=_MAX_LINE_BYTES,
            read_bufsize=_CHUNK_BYTES,
        )

    async def __aenter__(self) -> Self:
        """Bind all, then serve all.  Raises StateError, and then nothing is left bound."""
        async with contextlib.AsyncExitStack() as stack:
            protocols = self.protocols
            stack.push_async_callback(self._finish, protocols)
            sockets = [inherited.listener for inherited in self._held]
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
            if reason := foreign(request):
                return await self._send(request, respond.error(403, reason))
            caller = self._caller(request)
            if isinstance(caller, Response):
                return await self._send(request, caller, is_last=True)
            return await self._lead(request, caller)
        except SwarmError as error:
            return await self._send(request, respond.refusal(error))
        except ConnectionError:
            # The client went away while it was being answered: nobody to tell.
            return Spent()

    def _caller(self, request: web.BaseRequest) -> Caller | Response | None:
        """Who asks, or the refusal; None for the owner of a socket."""
        remote = client_of(request).remote
        gate = self._guards.gate
        if digest := client_of(request).token_digest:
            return gate.find_caller(digest)
        if remote is None:
            return gate.user(request.headers[AS_HEADER]) if AS_HEADER in request.headers else None
        if AS_HEADER in request.headers:
            return respond.error(403, "X-Swarmd-As works only on the unix socket")
        authorization = request.headers.get("Authorization", "")
        certificate = None if authorization else remote.tls.getpeercert(binary_form=True)
        caller = gate.remote(authorization, certificate, remote.host)
        if isinstance(caller, Caller) and not remote.belongs_to(caller):
            return respond.error(429, f"{caller.name} has too many connections: close some")
        return caller

    async def _lead(self, request: web.BaseRequest, caller: Caller | None) -> web.StreamResponse:
        """To whom it is for."""
        if "#" in request.raw_path:  # the engine would get what precedes it, past the routes
            return await self._send(
                request, respond.error(400, "write # as %23 in a request's URL")
            )
        raw_path, mark, query = request.raw_path.partition("?")
        asked, path = split_version(raw_path)
        match = routes.find(request.method, path)
        if match.kind is routes.Kind.UNKNOWN:
            refusal = respond.error(404, "page not found", ErrorCode.UNKNOWN_CALL)
            return await self._send(request, refusal)
        facts = self._upstream.facts
        # The engine may have been upgraded, and a client that keeps its version sends no ping.
        is_news = asked is not None and not facts.accepts(asked)
        if is_news or (match.kind is not routes.Kind.OURS and not facts.server):
            await self._upstream.refresh(_GLANCE_S)
        version = agreed(asked, self._upstream.facts)
        call = _request(request, caller, version, path + mark + query, match.params)
        early = await self._refusal(match.name, call) if caller is not None else None
        if early is None and match.name == "distribution":
            early = await self._guards.containers.look_up(call)
        if early is not None:
            return await self._send(request, early)
        return await self._route(request, match, asked, call)

    async def _route(
        self, request: web.BaseRequest, match: routes.Match, asked: ApiVersion | None, call: Request
    ) -> web.StreamResponse:
        """Hand on a request that the caller's role allows."""
        if match.name in TASK_STREAMS or match.name == "container_forward":
            return await self._enter_task(request, match, call)
        if match.kind is routes.Kind.OURS or not (call.rights.is_root or _is_of_engine(match)):
            return await self._answer(request, match.name, self._for(match, asked, call))
        if not call.rights.is_root:
            return await self._in_task(request, match, call)
        return await self._as_root(_without_credentials(request, call.caller), match, asked, call)

    def _for(self, match: routes.Match, asked: ApiVersion | None, call: Request) -> Request:
        """The request with the version that its handler is to speak."""
        version = for_handler(match.name, asked, call.version, self._upstream.facts.offered)
        return call if version == call.version else replace(call, version=version)

    async def _refusal(self, route: str, call: Request) -> Response | None:
        try:
            check_role(route, call)
        except NotPermittedError as error:
            await self._guards.trace.refused(call, refusal := respond.refusal(error))
            return refusal
        return await self._guards.gate.refusal_of_leader(route, call)

    async def _enter_task(
        self, request: web.BaseRequest, match: routes.Match, call: Request
    ) -> web.StreamResponse:
        """Connect the client to a task's terminal, or to one of its ports."""
        if request.body_exists:
            raise BadRequestError("this request takes no body")
        upstream = None
        target = call.params["id"]
        try:
            if match.name in TASK_STREAMS:
                upstream, target = await self._guards.containers.enter_task(match.name, call)
        except NotPermittedError as error:
            await self._guards.trace.refused(call, respond.refusal(error))
            raise
        if upstream is None:
            with _Counted(self._long):
                return await forward_port(request, self._upstream, target)
        headers = {"Host": "swarmd", "Upgrade": "tcp"} if match.kind is routes.Kind.HIJACKED else {}
        return await self._pass(request.clone(headers=headers), match.kind, target, upstream)

    async def _in_task(
        self, request: web.BaseRequest, match: routes.Match, call: Request
    ) -> web.StreamResponse:
        """A call of the engine by a caller who is not root.  Few of its headers go on."""
        containers = self._guards.containers
        if match.name in STREAMS:
            there = await containers.destination(match.name, call)
            names = (
                ("content-type", "host", "upgrade") if match.kind is routes.Kind.HIJACKED else ()
            )
            kept = {name: value for name, value in request.headers.items() if name.lower() in names}
            if match.kind is not routes.Kind.HIJACKED and request.body_exists:
                raise BadRequestError("this request takes no body")
            return await self._pass(
                request.clone(headers=kept), match.kind, there.path, there.upstream
            )
        with _Counted(self._short):
            call = replace(call, body=await _whole_body(request, MAX_BODY_BYTES))
            try:
                response = await containers.answer(match.name, call)
            except NotPermittedError as error:
                await self._guards.trace.refused(call, response := respond.refusal(error))
            return await self._send(request, response)

    async def _as_root(
        self, request: web.BaseRequest, match: routes.Match, asked: ApiVersion | None, call: Request
    ) -> web.StreamResponse:
        """A request that may be for the engine, here or on another node."""
        version = call.version
        (path, mark, query) = call.target.partition("?")
        there = await self._elsewhere.find(path)
        if there is not None:
            path = there.path
            match = routes.find(request.method, there.path)
        container, access = container_access(path)
        if container and request.method != "HEAD":
            task_id = there.task_id if there else ""
            if access == "exec" and not task_id:
                task_id = self._elsewhere.local_task(container)
            await self._guards.trace.reached(replace(call, target=path), task_id)
        if there is not None and there.upstream is not None:
            return await self._ask_there(request, match.kind, version, there, mark + query)
        if (request.method, access) == ("GET", "archive") and self._guards.copies:
            mark = "?"
            query = await self._guards.copies.checked(container, query)
        if match.kind is routes.Kind.MERGED:
            call = replace(call, target=path + mark + query, params=match.params)
            return await self._answer(request, match.name, self._for(match, asked, call))
        if (request.method, path) == ("POST", "/images/prune") and self._before_image_prune:
            await self._before_image_prune()  # `system prune` has just removed the holders
        target = f"/v{version}{path}{mark}{query}"
        return await self._pass(request, match.kind, target, self._upstream)

    async def _answer(
        self, request: web.BaseRequest, route: str, call: Request
    ) -> web.StreamResponse:
        """A request that a handler of ours answers."""
        with _Counted(self._short):
            if route in UPLOADS:
                call = Upload(**asdict(call), chunks=_chunks(request))
            elif request.body_exists:
                body = await _whole_body(request, _MAX_BYTES.get(route, MAX_BODY_BYTES))
                call = replace(call, body=body)
            response = await self._front.answer(route, call)
            if response.status == HTTPStatus.OK:
                await self._guards.trace.answered(route, call)
            if not call.rights.is_root:
                await self._guards.trace.refused(call, planned_refusal(route, response) or response)
            if isinstance(response.body, bytes):
                return await self._send(request, response)
        with _Counted(self._long):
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
        with _Counted(self._short):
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
        with _Counted(self._long):
            if kind is routes.Kind.HIJACKED or "Upgrade" in request.headers:
                body = await _whole_body(request, MAX_BODY_BYTES)
                return await splice(request, body, upstream.socket_path, path)
            await _invite_body(request)
            return await relay(
                request, upstream, path, {"Api-Version": str(self._upstream.facts.offered)}
            )

    def _send(
        self, request: web.BaseRequest, response: Response, *, is_last: bool = False
    ) -> Awaitable[web.StreamResponse]:
        return send_response(request, response, self._upstream.facts, is_last=is_last)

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


class _Counted:
    """Keeps the running task in `tasks` meanwhile."""

    def __init__(self, tasks: set[asyncio.Task[object]]) -> None:
        task = asyncio.current_task()
        assert task is not None
        self._tasks = tasks
        self._task = task

    def __enter__(self) -> None:
        self._tasks.add(self._task)

    def __exit__(self, *_: object) -> None:
        self._tasks.discard(self._task)


def _request(
    request: web.BaseRequest,
    caller: Caller | None,
    version: ApiVersion,
    target: str,
    params: Mapping[str, str],
) -> Request:
    """Without the body, which is read only if the caller may use the route."""
    client = client_of(request)
    return Request(
        method=request.method,
        target=target,
        params=params,
        version=version,
        query=dict(request.query) if "?" in target else {},
        headers=_headers(request, caller),
        principal=_principal(client, caller),
        origin=client.origin,
        caller=caller,
    )


def _principal(client: Client, caller: Caller | None) -> str:
    if caller is None:
        return client.principal
    has_token = client.remote or client.token_digest
    return caller.name if has_token else f"{caller.name} via {client.principal}"


def _is_of_engine(match: routes.Match) -> bool:
    return match.kind is not routes.Kind.MERGED or match.name == "container_inspect"


def _without_credentials(request: web.BaseRequest, caller: Caller | None) -> web.BaseRequest:
    """A token must not reach an engine's log, or another node."""
    if caller is None:
        return request
    kept = [pair for pair in request.headers.items() if pair[0].lower() not in _CREDENTIALS]
    return request.clone(headers=kept)


def _headers(request: web.BaseRequest, caller: Caller | None) -> dict[str, str]:
    """Without `Accept`: handlers read what the engine says, and read plain JSON."""
    lowered = {key.lower(): request.headers[key] for key in request.headers}
    for name in ("accept", *(_CREDENTIALS if caller else ())):
        lowered.pop(name, None)
    return lowered


async def _whole_body(request: web.BaseRequest, most: int) -> bytes:
    """The body of a request that is answered as a whole."""
    if request.content.is_eof() and request.content.total_bytes <= most:  # it came with the head
        return request.content.read_nowait()
    body = bytearray()
    async for chunk in _chunks(request):
        body += chunk
        if len(body) > most:
            raise BadRequestError(f"the request's body is larger than {most} bytes")
    return bytes(body)


async def _chunks(request: web.BaseRequest) -> AsyncGenerator[bytes, None]:
    await _invite_body(request)
    while request.can_read_body:
        yield request.content.read_nowait() or await _read_next_chunk(request)


async def _read_next_chunk(request: web.BaseRequest) -> bytes:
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
