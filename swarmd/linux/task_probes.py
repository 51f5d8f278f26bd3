"""Implements the `TaskProbes` interface, which checks whether a task's server answers.

A probe opens a TCP, HTTP or HTTPS connection from inside the container's network namespace.  Only
the status line of an HTTP response is examined, so no redirect is followed and no body is kept.
"""

import asyncio
import errno
import functools
import os
import re
import socket
import ssl
from collections.abc import Awaitable, Callable

from swarmd.lib.sites import is_host
from swarmd.linux.firewall.nft_sockets import inside
from swarmd.linux.networking import socket_tables
from swarmd.ports.task_probes import ProbeRequest

_STATUS = re.compile(rb"HTTP/1\.[01] ([1-5]\d\d)(?:\s|$)")
_INTERIM = range(100, 200)
_PASSING = range(200, 400)
_MAX_BYTES = 16 << 10
_MAX_READS = 32


class NamespaceProbes:
    """Probes containers from the event loop's thread."""

    async def ask(self, request: ProbeRequest) -> str:
        """See `TaskProbes.ask`."""
        answer = bytearray()
        with _open_socket_inside(request) as stream:
            try:
                async with asyncio.timeout(request.timeout_s):
                    await _connect(stream, request)
                    if request.scheme == "tcp":
                        return ""
                    await _read_answer(stream, request, answer)
                failure = "the answer is not HTTP" if answer else "closed without an answer"
            except TimeoutError:
                failure = f"no answer within {request.timeout_s:g}s"
            except ssl.SSLError:
                failure = "the TLS handshake failed"
            except OSError as error:
                failure = os.strerror(error.errno or errno.ECONNRESET).lower()
        if status := _parse_status(bytes(answer)):
            return "" if status in _PASSING else f"status {status}"
        return failure

    async def is_idle(self, pid: int) -> bool:
        """See `TaskProbes.is_idle`."""
        return await asyncio.to_thread(socket_tables.is_idle, pid)


async def connect_inside(request: ProbeRequest) -> socket.socket:
    """Open a connection from inside the container.  Raises ProcessLookupError or another OSError."""
    stream = _open_socket_inside(request)
    try:
        async with asyncio.timeout(request.timeout_s):
            await _connect(stream, request)
    except BaseException:
        stream.close()
        raise
    return stream


def _open_socket_inside(request: ProbeRequest) -> socket.socket:
    family = socket.AF_INET6 if ":" in request.address else socket.AF_INET
    try:
        namespace = os.open(f"/proc/{request.pid}/ns/net", os.O_RDONLY)
        try:
            _check_owner(request)
            with inside(namespace):
                return socket.socket(family, socket.SOCK_STREAM | socket.SOCK_NONBLOCK)
        finally:
            os.close(namespace)
    except FileNotFoundError as error:
        raise ProcessLookupError(f"process {request.pid} is gone") from error


def _check_owner(request: ProbeRequest) -> None:
    """Check that the pid is still the container's, because a host process may have reused it."""
    file = os.open(f"/proc/{request.pid}/cgroup", os.O_RDONLY)
    try:
        if request.container_id.encode() not in os.read(file, _MAX_BYTES):
            raise ProcessLookupError(f"process {request.pid} is not the container's")
    finally:
        os.close(file)


async def _connect(stream: socket.socket, request: ProbeRequest) -> None:
    """Connect the socket.  The address is in the same namespace, so that usually takes no wait."""
    target = (request.address, request.port)
    stream.connect_ex(target)
    # The first call starts the connection, and the second one reports how far it has come.
    code = stream.connect_ex(target)
    if code == errno.EALREADY:
        loop = asyncio.get_running_loop()
        is_done = asyncio.Event()
        loop.add_writer(stream.fileno(), is_done.set)
        try:
            await is_done.wait()
        finally:
            loop.remove_writer(stream.fileno())
        code = stream.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR)
    if code not in (0, errno.EISCONN):
        raise OSError(code, os.strerror(code))


async def _read_answer(stream: socket.socket, request: ProbeRequest, answer: bytearray) -> None:
    """Read a short answer to its end, so that the server sees no broken connection."""
    if request.scheme == "http":
        loop = asyncio.get_running_loop()
        await loop.sock_sendall(stream, _build_request(request))
        await _fill(answer, functools.partial(loop.sock_recv, stream))
        return
    reader, writer = await asyncio.open_connection(
        sock=stream.dup(),
        ssl=_make_unverified_context(),
        server_hostname=_find_server_name(request),
    )
    try:
        writer.write(_build_request(request))
        await _fill(answer, reader.read)
    finally:
        writer.transport.abort()


async def _fill(answer: bytearray, read: Callable[[int], Awaitable[bytes]]) -> None:
    for _ in range(_MAX_READS):
        if len(answer) >= _MAX_BYTES:
            return
        more = await read(_MAX_BYTES - len(answer))
        if not more:
            return
        answer += more


def _parse_status(answer: bytes) -> int:
    """Return the final status, after any interim ones such as "103 Early Hints", or 0 if none."""
    heads = (_STATUS.match(head) for head in answer.split(b"\r\n\r\n"))
    codes = (int(head[1]) if head else 0 for head in heads)
    return next((code for code in codes if code not in _INTERIM), 0)


def _build_request(request: ProbeRequest) -> bytes:
    host = f"[{request.address}]" if ":" in request.address else request.address
    default_headers = (
        f"Host: {host}:{request.port}",
        "User-Agent: swarmd-probe",
        "Connection: close",
    )
    headers = {
        line.partition(":")[0].lower(): line for line in (*default_headers, *request.headers)
    }
    return "\r\n".join((f"GET {request.path} HTTP/1.1", *headers.values(), "", "")).encode()


def _find_server_name(request: ProbeRequest) -> str:
    """Return the domain name in the probe's own `Host` header, or "" if it has none."""
    fields = (line.lower().partition(":") for line in request.headers)
    headers = {name: value for name, _, value in fields}
    host = headers.get("host", "").strip().partition(":")[0].removesuffix(".")
    return host if is_host(host) else ""


@functools.cache
def _make_unverified_context() -> ssl.SSLContext:
    """Return a TLS context that does not verify the server.

    No certificate names a task's address, and the connection never leaves the task.
    """
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    return context
