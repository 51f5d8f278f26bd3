"""Serves the read-only API socket that is mounted into tasks with `--api discover`.

The client may be a reverse proxy that an attacker controls. This server therefore parses as little
HTTP as it can: it takes one request on each connection, and uses only the request's first line. No
header or body reaches a handler.
"""

import asyncio
import contextlib
import logging
import re
import socket
from collections.abc import AsyncGenerator, Awaitable, Callable, Coroutine
from http.client import responses
from pathlib import Path
from urllib.parse import parse_qsl

from swarmd.api import listen, respond, routes
from swarmd.api.access.discovery import ROUTES, Question
from swarmd.api.access.pacing import Pacer
from swarmd.api.message import Response
from swarmd.api.proxy.upstream import Upstream
from swarmd.api.versions import agreed, split_version
from swarmd.errors import BadRequestError, NotPermittedError, SwarmError
from swarmd.model.containers.task_api import SOCKET

log = logging.getLogger(__name__)

#: Further connections wait in the kernel's backlog.
MOST_CONNECTIONS = 128
MOST_STREAMS = 32
MOST_HEAD_BYTES = 16 * 1024
#: How long a client may take to send its request, or to read a part of the answer.
PATIENCE_S = 10.0
_VERSION_TIMEOUT_S = 1.0
_REQUEST_LINE = re.compile(rb"([A-Z]+) (/[!-~]*) HTTP/1\.([01])\r\n")


def bind(folder: Path) -> socket.socket:
    """Return a listening socket in `folder`.  Raises OSError or StateError.

    The folder stays when the daemon ends, because containers have mounted it. Every user in a
    container may connect, and the mode of the parent folder keeps the host's users out.
    """
    folder.parent.mkdir(mode=0o700, exist_ok=True)
    folder.mkdir(exist_ok=True)
    folder.chmod(0o755)
    listener = listen.bind(f"unix://{folder / SOCKET}")
    (folder / SOCKET).chmod(0o666)
    return listener


class TaskSocket:
    """The server.  All tasks of the node share its limits."""

    def __init__(
        self, answer: Callable[[Question], Awaitable[Response]], upstream: Upstream
    ) -> None:
        self._answer = answer
        #: Used only to learn the engine's API versions.
        self._upstream = upstream
        self._request_pacer = Pacer()
        self._connection_pacer = Pacer()

    async def run(self, listener: socket.socket) -> None:
        """Serve until cancelled."""
        free_connections = asyncio.Semaphore(MOST_CONNECTIONS)
        async with asyncio.TaskGroup() as group:
            while True:
                await free_connections.acquire()
                await self._connection_pacer.take()
                connection, _ = await asyncio.get_running_loop().sock_accept(listener)
                serving = group.create_task(self._serve(connection))
                serving.add_done_callback(lambda _: free_connections.release())

    async def _serve(self, connection: socket.socket) -> None:
        reader, writer = await asyncio.open_unix_connection(sock=connection, limit=MOST_HEAD_BYTES)
        writer.transport.set_write_buffer_limits(0)  # after `drain`, closing loses nothing
        try:
            await self._serve_connection(reader, writer)
        except* (OSError, asyncio.IncompleteReadError, SwarmError) as error:
            log.debug("a task's request ended early", extra={"reason": repr(error)})
        except* Exception:
            log.exception("internal error in a task's request")
        finally:
            writer.transport.abort()

    async def _serve_connection(
        self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter
    ) -> None:
        method = "GET"
        is_chunked = False
        with contextlib.ExitStack() as stack:
            try:
                method, target, is_chunked = await _read_request_line(reader)
                question = await self._parse_question(method, target)
                if question.route == "events":
                    stack.enter_context(self._request_pacer.holding(MOST_STREAMS))
                response = await self._request_pacer.answer(lambda: self._answer(question))
            except SwarmError as error:
                response = respond.refusal(error)
            if isinstance(body := response.body, bytes):
                head = self._encode_head(response, {"Content-Length": str(len(body))})
                await _write(writer, head if method == "HEAD" else head + body)
                return
            async with contextlib.aclosing(body):
                framing = {"Transfer-Encoding": "chunked"} if is_chunked else {}
                await _write(writer, self._encode_head(response, framing))
                await _until_hang_up(reader, _stream(writer, body, is_chunked=is_chunked))

    async def _parse_question(self, method: str, target: str) -> Question:
        raw_path, _, query = target.partition("?")
        asked_version, path = split_version(raw_path)
        match = routes.find(method, path)
        if match.name not in ROUTES:
            raise NotPermittedError(
                f"this socket (--api discover) does not answer {method} {path}. It only shows "
                "services, tasks, nodes, networks, containers and events"
            )
        facts = self._upstream.facts
        if not facts.server or (asked_version is not None and not facts.accepts(asked_version)):
            await self._upstream.refresh(_VERSION_TIMEOUT_S)
        return Question(
            route=match.name,
            version=agreed(asked_version, self._upstream.facts),
            id=match.params.get("id", ""),
            query=dict(reversed(parse_qsl(query))),  # the first value of each key wins
        )

    def _encode_head(self, response: Response, framing: dict[str, str]) -> bytes:
        merged_headers = {**self._upstream.facts.headers, **response.headers, **framing}
        headers = {name.title(): value for name, value in merged_headers.items()}
        # nginx-proxy's client treats `Connection: close` on a stream of events as a failure.
        if "Transfer-Encoding" not in headers:
            headers["Connection"] = "close"
        lines = "".join(f"{name}: {value}\r\n" for name, value in headers.items())
        reason = responses.get(response.status, "")
        return f"HTTP/1.1 {response.status:d} {reason}\r\n{lines}\r\n".encode()


async def _read_request_line(reader: asyncio.StreamReader) -> tuple[str, str, bool]:
    """The method, the target, and whether the client speaks HTTP/1.1."""
    try:
        async with asyncio.timeout(PATIENCE_S):
            head = await reader.readuntil(b"\r\n\r\n")
    except asyncio.LimitOverrunError:
        raise BadRequestError(f"the request is longer than {MOST_HEAD_BYTES} bytes") from None
    if (line := _REQUEST_LINE.match(head)) is None:
        raise BadRequestError("the request is not HTTP/1.1")
    return line[1].decode(), line[2].decode(), line[3] == b"1"


async def _write(writer: asyncio.StreamWriter, data: bytes) -> None:
    if writer.is_closing():
        raise ConnectionResetError
    writer.write(data)
    async with asyncio.timeout(PATIENCE_S):
        await writer.drain()


async def _stream(
    writer: asyncio.StreamWriter, body: AsyncGenerator[bytes], *, is_chunked: bool
) -> None:
    async for chunk in body:
        await _write(writer, b"%x\r\n%b\r\n" % (len(chunk), chunk) if is_chunked else chunk)
    if is_chunked:
        await _write(writer, b"0\r\n\r\n")


async def _until_hang_up(reader: asyncio.StreamReader, work: Coroutine[None, None, None]) -> None:
    """Do `work`, unless the client hangs up or sends more."""
    async with asyncio.TaskGroup() as group:
        working = group.create_task(work)
        waiting = group.create_task(reader.read(1))
        working.add_done_callback(lambda _: waiting.cancel())
        waiting.add_done_callback(lambda _: working.cancel())
