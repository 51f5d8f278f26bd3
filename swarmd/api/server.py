"""Serves the API on its sockets: reads each HTTP request, routes it, and writes the response.

aiohttp only parses and frames.  Routing uses swarmd's own table, because aiohttp's router tries
every route of a path that begins with a variable.  A lost connection cancels its handler, so a
client that disconnects also ends its request at the engine.

A caller is a client that has identified itself as a token or a user. The caller is None for the
owner of a local socket, who has all rights. The upstream is the local Docker engine, or the API of
another node.
"""

import asyncio
import contextlib
import logging
import socket
from collections.abc import AsyncGenerator, Awaitable, Callable, Mapping, Sequence
from http import HTTPStatus
from typing import NamedTuple, Self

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
#: The routes with a higher limit.  A restore carries the whole state, which can be as large as a
#: snapshot.
_MAX_BODY_BYTES_BY_ROUTE = {"restore": 1 << 30}
#: Routes whose handlers get an `Upload`.
UPLOADS = ("stack_image", "archive_upload")
#: X-Registry-Config and filters are long; Go takes heads of up to 1 MiB.
_MAX_LINE_BYTES = 1024 * 1024
_CHUNK_BYTES = 256 * 1024
#: How long the first request that needs the engine waits to learn its version.
_VERSION_TIMEOUT_S = 1.0
#: How long a client may pause in the middle of a body.  After that, it has either gone or announced
#: a wrong length.
_BODY_IDLE_TIMEOUT_S = 30.0
#: How long swarmd's own handlers may go on after the daemon is told to stop.
_GRACE_S = 2.0
_CREDENTIAL_HEADERS = ("authorization", AS_HEADER)


class Guards(NamedTuple):
    """The parts that authenticate callers and watch the requests that can reveal secrets."""

    trace: Trace
    #: Refuses `docker cp` of secrets.  None if the daemon runs with `--allow-secret-copies`.
    copies: SecretGuard | None
    gate: Gate
    containers: CallerContainers


class Server:
    """Serves the API on all its `--host`s, and on the sockets that systemd passed in (`held`).

    It serves inside `async with`.  Leaving the block ends every connection.
    """

    def __init__(  # noqa: PLR0913 - one for each part that it uses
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
        self._inherited_sockets = tuple(held)
        self._hosts = [
            host
            for host in hosts
            if not any(listen.is_same(host, inherited.host) for inherited in held)
        ]
        self._front = front
        self._upstream = upstream
        self._remote_containers = elsewhere
        #: The tasks that answer a single request.  At shutdown they get a grace period.
        self._short_requests: set[asyncio.Task[object]] = set()
        #: The tasks that stream.  At shutdown they get no grace period of their own.
        self._streams: set[asyncio.Task[object]] = set()
        self._cleanup = contextlib.AsyncExitStack()
        #: Creates the HTTP protocol of each connection.  The remote API uses it too.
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
        """Bind all sockets, then serve them.  If this raises StateError, none is left bound."""
        async with contextlib.AsyncExitStack() as stack:
            protocols = self.protocols
            stack.push_async_callback(self._finish, protocols)
            sockets = [inherited.listener for inherited in self._inherited_sockets]
            for host in self._hosts:
                sockets.append(listen.bind(host))
                stack.callback(listen.release, host, sockets[-1])
            for bound in sockets:
                server = await _start_serving(bound, protocols)
                stack.callback(server.close)
            self._cleanup = stack.pop_all()
        return self

    async def __aexit__(self, *_: object) -> None:
        await self._cleanup.aclose()

    async def _finish(self, protocols: web.Server) -> None:
        """End all connections: streams at once, short requests after a moment."""
        protocols.pre_shutdown()
        if self._short_requests:
            await asyncio.wait(self._short_requests, timeout=_GRACE_S)
        unfinished = self._short_requests | self._streams
        for task in unfinished:
            task.cancel()
        if unfinished:
            await asyncio.wait(unfinished)
        await protocols.shutdown(timeout=_GRACE_S)

    async def _serve(self, request: web.BaseRequest) -> web.StreamResponse:
        """Answer one request of one connection."""
        try:
            if browser_refusal := foreign(request):
                return await self._send(request, respond.error(403, browser_refusal))
            caller = self._authenticate(request)
            if isinstance(caller, Response):
                return await self._send(request, caller, is_last=True)
            return await self._admit_and_route(request, caller)
        except SwarmError as error:
            return await self._send(request, respond.refusal(error))
        except ConnectionError:
            # The client went away while it was being answered: nobody to tell.
            return Spent()

    def _authenticate(self, request: web.BaseRequest) -> Caller | Response | None:
        """Return the caller, the response that refuses it, or None for the owner of a socket."""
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

    async def _admit_and_route(
        self, request: web.BaseRequest, caller: Caller | None
    ) -> web.StreamResponse:
        """Find the route, agree on the API version, check the caller, and pass the request on."""
        # The engine would get only the path before the `#`, which the routes have not checked.
        if "#" in request.raw_path:
            return await self._send(
                request, respond.error(400, "write # as %23 in a request's URL")
            )
        raw_path, mark, query = request.raw_path.partition("?")
        asked_version, path = split_version(raw_path)
        match = routes.find(request.method, path)
        if match.kind is routes.Kind.UNKNOWN:
            refusal = respond.error(404, "page not found", ErrorCode.UNKNOWN_CALL)
            return await self._send(request, refusal)
        facts = self._upstream.facts
        # The engine may have been upgraded, and a client that keeps its version sends no ping.
        is_unknown_version = asked_version is not None and not facts.accepts(asked_version)
        if is_unknown_version or (match.kind is not routes.Kind.OURS and not facts.server):
            await self._upstream.refresh(_VERSION_TIMEOUT_S)
        version = agreed(asked_version, self._upstream.facts)
        call = _build_request(request, caller, version, path + mark + query, match.params)
        if caller is not None and (denial := await self._check_caller(match.name, call)):
            return await self._send(request, denial)
        if match.name != "distribution":
            return await self._route(request, match, asked_version, call)
        # Clients look up an image's digest before they write a service, and go on without it.
        async with self._upstream.unless_hung():
            if answer := await self._guards.containers.look_up(call):
                return await self._send(request, answer)
            return await self._route(request, match, asked_version, call)

    async def _route(
        self,
        request: web.BaseRequest,
        match: routes.Match,
        asked_version: ApiVersion | None,
        call: Request,
    ) -> web.StreamResponse:
        """Hand on a request that the caller's role allows."""
        if match.name in TASK_STREAMS or match.name == "container_forward":
            return await self._enter_task(request, match, call)
        if match.kind is routes.Kind.OURS or not (call.rights.is_root or _is_engine_call(match)):
            return await self._answer(
                request, match.name, self._with_handler_version(match, asked_version, call)
            )
        if not call.rights.is_root:
            return await self._serve_limited_engine_call(request, match, call)
        return await self._serve_root_engine_call(
            _without_credentials(request, call.caller), match, asked_version, call
        )

    def _with_handler_version(
        self, match: routes.Match, asked_version: ApiVersion | None, call: Request
    ) -> Request:
        """The request with the version that its handler is to speak."""
        version = for_handler(match.name, asked_version, call.version, self._upstream.facts.offered)
        return call if version == call.version else replace(call, version=version)

    async def _check_caller(self, route: str, call: Request) -> Response | None:
        try:
            check_role(route, call)
        except NotPermittedError as error:
            refusal = respond.refusal(error)
            await self._guards.trace.refused(call, refusal)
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
            with _TrackedTask(self._streams):
                return await forward_port(request, self._upstream, target)
        headers = {"Host": "swarmd", "Upgrade": "tcp"} if match.kind is routes.Kind.HIJACKED else {}
        return await self._pass_through(
            request.clone(headers=headers), match.kind, target, upstream
        )

    async def _serve_limited_engine_call(
        self, request: web.BaseRequest, match: routes.Match, call: Request
    ) -> web.StreamResponse:
        """Serve an engine call for a caller who is not root.  Only a few headers are passed on."""
        containers = self._guards.containers
        if match.name in STREAMS:
            destination = await containers.destination(match.name, call)
            allowed_headers = (
                ("content-type", "host", "upgrade") if match.kind is routes.Kind.HIJACKED else ()
            )
            headers = {
                name: value
                for name, value in request.headers.items()
                if name.lower() in allowed_headers
            }
            if match.kind is not routes.Kind.HIJACKED and request.body_exists:
                raise BadRequestError("this request takes no body")
            return await self._pass_through(
                request.clone(headers=headers), match.kind, destination.path, destination.upstream
            )
        with _TrackedTask(self._short_requests):
            call = replace(call, body=await _read_body(request, MAX_BODY_BYTES))
            try:
                response = await containers.answer(match.name, call)
            except NotPermittedError as error:
                response = respond.refusal(error)
                await self._guards.trace.refused(call, response)
            return await self._send(request, response)

    async def _serve_root_engine_call(
        self,
        request: web.BaseRequest,
        match: routes.Match,
        asked_version: ApiVersion | None,
        call: Request,
    ) -> web.StreamResponse:
        """Serve a request by root that may be for the engine of this node or of another."""
        version = call.version
        path, mark, query = call.target.partition("?")
        located = await self._remote_containers.find(path)
        if located is not None:
            path = located.path
            match = routes.find(request.method, located.path)
        container, access = container_access(path)
        if container and request.method != "HEAD":
            task_id = located.task_id if located else ""
            if access == "exec" and not task_id:
                task_id = self._remote_containers.local_task(container)
            await self._guards.trace.reached(replace(call, target=path), task_id)
        if located is not None and located.upstream is not None:
            return await self._forward_to_node(request, match.kind, version, located, mark + query)
        if (request.method, access) == ("GET", "archive") and self._guards.copies:
            mark = "?"
            query = await self._guards.copies.checked(container, query)
        if match.kind is routes.Kind.MERGED:
            call = replace(call, target=path + mark + query, params=match.params)
            return await self._answer(
                request, match.name, self._with_handler_version(match, asked_version, call)
            )
        if (request.method, path) == ("POST", "/images/prune") and self._before_image_prune:
            # `docker system prune` has just removed the stopped containers by which swarmd keeps
            # needed images from being pruned.
            await self._before_image_prune()
        target = f"/v{version}{path}{mark}{query}"
        return await self._pass_through(request, match.kind, target, self._upstream)

    async def _answer(
        self, request: web.BaseRequest, route: str, call: Request
    ) -> web.StreamResponse:
        """Answer a request with one of swarmd's own handlers."""
        with _TrackedTask(self._short_requests):
            if route in UPLOADS:
                call = Upload(**asdict(call), chunks=_read_chunks(request))
            elif request.body_exists:
                body = await _read_body(
                    request, _MAX_BODY_BYTES_BY_ROUTE.get(route, MAX_BODY_BYTES)
                )
                call = replace(call, body=body)
            response = await self._front.answer(route, call)
            if response.status == HTTPStatus.OK:
                await self._guards.trace.answered(route, call)
            if not call.rights.is_root:
                await self._guards.trace.refused(call, planned_refusal(route, response) or response)
            if isinstance(response.body, bytes):
                return await self._send(request, response)
        with _TrackedTask(self._streams):
            return await self._send_stream(request, response, response.body)

    async def _forward_to_node(
        self,
        request: web.BaseRequest,
        kind: routes.Kind,
        version: ApiVersion,
        target: Target,
        query: str,
    ) -> web.StreamResponse:
        """Forward a request to the node that has the container or the exec instance."""
        assert target.upstream is not None
        upstream = target.upstream
        path = f"/v{upstream.facts.nearest(version)}{target.path}{query}"
        if target.command_at is None:  # the request creates no exec instance
            return await self._pass_through(request, kind, path, upstream)
        with _TrackedTask(self._short_requests):
            body = await _read_body(request, MAX_BODY_BYTES)
            answer = await upstream.ask(
                request.method, path, headers=end_to_end(request.headers), body=body
            )
            self._remote_containers.remember(target, answer)
            return await self._send(request, answer)

    async def _pass_through(
        self, request: web.BaseRequest, kind: routes.Kind, path: str, upstream: Upstream
    ) -> web.StreamResponse:
        """Relay a request to the engine or to another node, and stream the response back."""
        with _TrackedTask(self._streams):
            if kind is routes.Kind.HIJACKED or "Upgrade" in request.headers:
                body = await _read_body(request, MAX_BODY_BYTES)
                return await splice(request, body, upstream.socket_path, path)
            await _send_continue(request)
            return await relay(
                request, upstream, path, {"Api-Version": str(self._upstream.facts.offered)}
            )

    def _send(
        self, request: web.BaseRequest, response: Response, *, is_last: bool = False
    ) -> Awaitable[web.StreamResponse]:
        return send_response(request, response, self._upstream.facts, is_last=is_last)

    async def _send_stream(
        self, request: web.BaseRequest, response: Response, body: AsyncGenerator[bytes]
    ) -> web.StreamResponse:
        """Stream a response.  If its body ends with an error, cut the connection."""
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


async def _start_serving(bound: socket.socket, protocols: web.Server) -> asyncio.Server:
    loop = asyncio.get_running_loop()
    if bound.family == socket.AF_UNIX:
        # The socket's file stays: `listen.release` removes it, or systemd keeps it.
        return await loop.create_unix_server(
            protocols, sock=bound, backlog=listen.BACKLOG, cleanup_socket=False
        )
    return await loop.create_server(protocols, sock=bound, backlog=listen.BACKLOG)


class _TrackedTask:
    """A context manager that keeps the current task in `tasks` while its block runs."""

    def __init__(self, tasks: set[asyncio.Task[object]]) -> None:
        task = asyncio.current_task()
        assert task is not None
        self._tasks = tasks
        self._task = task

    def __enter__(self) -> None:
        self._tasks.add(self._task)

    def __exit__(self, *_: object) -> None:
        self._tasks.discard(self._task)


def _build_request(
    request: web.BaseRequest,
    caller: Caller | None,
    version: ApiVersion,
    target: str,
    params: Mapping[str, str],
) -> Request:
    """Build the request without its body, which is read only if the caller may use the route."""
    client = client_of(request)
    return Request(
        method=request.method,
        target=target,
        params=params,
        version=version,
        query=dict(request.query) if "?" in target else {},
        headers=_select_headers(request, caller),
        principal=_describe_principal(client, caller),
        origin=client.origin,
        caller=caller,
    )


def _describe_principal(client: Client, caller: Caller | None) -> str:
    if caller is None:
        return client.principal
    has_token = client.remote or client.token_digest
    return caller.name if has_token else f"{caller.name} via {client.principal}"


def _is_engine_call(match: routes.Match) -> bool:
    return match.kind is not routes.Kind.MERGED or match.name == "container_inspect"


def _without_credentials(request: web.BaseRequest, caller: Caller | None) -> web.BaseRequest:
    """Remove the caller's credentials, which must not reach an engine's log or another node."""
    if caller is None:
        return request
    headers = [
        (name, value)
        for name, value in request.headers.items()
        if name.lower() not in _CREDENTIAL_HEADERS
    ]
    return request.clone(headers=headers)


def _select_headers(request: web.BaseRequest, caller: Caller | None) -> dict[str, str]:
    """Return the headers for a handler, without a caller's credentials and without `Accept`.

    Handlers parse the engine's responses, so those must be plain JSON.
    """
    lowered = {key.lower(): request.headers[key] for key in request.headers}
    for name in ("accept", *(_CREDENTIAL_HEADERS if caller else ())):
        lowered.pop(name, None)
    return lowered


async def _read_body(request: web.BaseRequest, max_bytes: int) -> bytes:
    """Read the whole body.  Raises BadRequestError if it is longer than `max_bytes`."""
    has_arrived = request.content.is_eof()
    if has_arrived and request.content.total_bytes <= max_bytes:
        return request.content.read_nowait()
    body = bytearray()
    async for chunk in _read_chunks(request):
        body += chunk
        if len(body) > max_bytes:
            raise BadRequestError(f"the request's body is larger than {max_bytes} bytes")
    return bytes(body)


async def _read_chunks(request: web.BaseRequest) -> AsyncGenerator[bytes]:
    await _send_continue(request)
    while request.can_read_body:
        yield request.content.read_nowait() or await _read_next_chunk(request)


async def _read_next_chunk(request: web.BaseRequest) -> bytes:
    """Wait for the next chunk of the body, which may be empty at its end."""
    try:
        async with asyncio.timeout(_BODY_IDLE_TIMEOUT_S):
            return await request.content.readany()
    except TimeoutError:
        raise BadRequestError("the rest of the request's body did not come") from None


async def _send_continue(request: web.BaseRequest) -> None:
    """Answer `Expect: 100-continue`, which aiohttp leaves to its router."""
    if request.headers.get("Expect", "").lower() == "100-continue":
        await request.writer.write(b"HTTP/1.1 100 Continue\r\n\r\n")
        # The interim response must not count as output: the real head is yet to be written.
        request.writer.output_size = 0
