"""HAProxy, tasks and curl on the loopback of a network namespace, without a swarm."""

import contextlib
import ctypes
import functools
import os
import shutil
import socket
import ssl
import struct
import subprocess
import tempfile
import threading
import time
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import NamedTuple

from msgspec.structs import replace

from swarmd.ca.crypto import X509Crypto
from swarmd.ports.proxy import ProxyTable, Servers, SiteCertificate
from swarmd.routes.haproxy import config
from swarmd.routes.haproxy.build import Lua
from tests.real.linux.helpers.volume_files import CLONE_NEWNET
from tools.lab.waits import stretch

ROOT = Path(__file__).parents[3]
BUILDS = ("installed", "debian-13")
VERSIONS = ("--http1.1", "--http2")
PORT = 8000
TLS_PORT = 8443
AUTH_PORT = 9091
PAGE = b"a line of text\n" * 200


@contextlib.contextmanager
def enter_empty_network() -> Iterator[None]:
    libc = ctypes.CDLL(None)
    with Path("/proc/thread-self/ns/net").open() as original:
        assert libc.unshare(CLONE_NEWNET) == 0
        try:
            subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
            yield
        finally:
            assert libc.setns(original.fileno(), CLONE_NEWNET) == 0


@functools.cache
def issue(host: str) -> SiteCertificate:
    crypto = X509Crypto()
    now = time.time_ns()
    pem = crypto.issue_site(host, crypto.new_site_root("swarm", now), now, now + 10**15)
    return SiteCertificate(host=host, pem=pem)


def send_command(folder: Path, command: str) -> str:
    with socket.socket(socket.AF_UNIX) as connection:
        connection.connect(str(folder / config.WORKER_SOCKET))
        connection.sendall(f"{command}\n".encode())
        return connection.makefile().read()


@contextlib.contextmanager
def run_haproxy(
    table: ProxyTable, servers: Servers, build: str = "installed", lua: Lua = Lua.FILTERS
) -> Iterator[Path]:
    """Yields its folder.  It has a certificate for a.test.  No stream may be left in the end."""
    path = f"{os.environ['PATH']}:/usr/sbin" if build == "installed" else ROOT / ".haproxy/bin"
    program = shutil.which("haproxy", path=path)
    assert program, "HAProxy is missing: run `tools/system test` and `make .haproxy/bin/haproxy`"
    table = replace(table, certificates=(issue("a.test"),))
    with contextlib.ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        (folder / "empty").mkdir()
        files = config.files(table, servers, [80, 443], str(folder), has_ipv6=True, lua=lua)
        for name, text in files.items():
            (folder / name).write_text(text)
        process = stack.enter_context(subprocess.Popen([program, "-f", folder / config.CONFIG]))
        stack.callback(process.kill)
        while True:
            with contextlib.suppress(FileNotFoundError, ConnectionRefusedError):
                send_command(folder, config.BEGIN_COMMAND)
                break
            assert process.poll() is None
            time.sleep(0.02)
        yield folder
        wait_for_no_streams(folder)


def wait_for_no_streams(folder: Path) -> None:
    deadline = time.perf_counter() + stretch(10)
    while "fe=routes" in (streams := send_command(folder, "show sess")):
        assert time.perf_counter() < deadline, streams
        time.sleep(0.05)


class Received(NamedTuple):
    """A request that has reached a task whole."""

    address: str
    port: int
    line: str
    headers: dict[str, str]
    body_bytes: int


def _build_answer(status: int, *headers: str, body: bytes = b"") -> bytes:
    lines = (f"HTTP/1.1 {status} Reason", "Content-Type: text/plain", *headers)
    return "\r\n".join((*lines, f"Content-Length: {len(body)}", "", "")).encode() + body


_CHUNKED = b"HTTP/1.1 %d Reason\r\nContent-Type: %b\r\nTransfer-Encoding: chunked\r\n\r\n"
_CHUNKS = b"3\r\none\r\n4\r\n two\r\n0\r\n\r\n"
COOKIES = [f"session{number}={'x' * 4000}; Secure" for number in range(4)]
_ANSWERS = {
    "": _build_answer(200, "Server: task", body=b"ok"),
    "page": _build_answer(200, body=PAGE),
    "download": _build_answer(200, body=PAGE * 10_000),
    "error": _build_answer(500, body=b"sorry"),
    "not-found": _build_answer(404),
    "no-content": b"HTTP/1.1 204 No Content\r\n\r\n",
    "chunks": _CHUNKED % (200, b"text/plain") + _CHUNKS,
    "events": _CHUNKED % (200, b"text/event-stream") + _CHUNKS,
    "hints": b"HTTP/1.1 103 Early Hints\r\n\r\n" + _build_answer(200),
    "large-cookies": _build_answer(200, *(f"Set-Cookie: c{n}={'x' * 4000}" for n in range(8))),
    "many-cookies": _build_answer(200, *(f"Set-Cookie: c{n}={'x' * 15}" for n in range(900))),
    "huge-cookies": _build_answer(200, *(f"Set-Cookie: c{n}={'x' * 4000}" for n in range(15))),
    "renew": _build_answer(200, *(f"Set-Cookie: {cookie}" for cookie in COOKIES)),
    "ann": _build_answer(200, "Remote-User: ann", "X-Private: 1", body=b"welcome"),
    "login": _build_answer(
        302, "Location: https://sso.test/", "Set-Cookie: a=1", "Set-Cookie: b=2"
    ),
    "forbidden": _CHUNKED % (403, b"text/html") + _CHUNKS,
    "long-refusal": _build_answer(401, body=PAGE * 20),
}
#: After these the task closes its connection.
_LAST_ANSWERS = {
    "drop": b"",
    "reset": b"",
    "hang": b"",
    "garbage": b"garbage\r\n\r\n",
    "half-head": b"HTTP/1.1 200 OK\r\nRemote-User: ann\r\n",
    "half-body": _build_answer(200, body=PAGE * 4)[:-5],
    "two-lengths": _build_answer(200, "Content-Length: 1", body=b"ok"),
    "http-1.0": b"HTTP/1.0 200 OK\r\nContent-Type: text/plain\r\n\r\nold",
}


class _Task(BaseHTTPRequestHandler):
    """The header `Answer` names its answer; at the port of the auth service, `Verdict` does."""

    protocol_version = "HTTP/1.1"

    def handle(self) -> None:
        with contextlib.suppress(OSError, ValueError):  # the proxy has broken off
            super().handle()

    def do_GET(self) -> None:
        address, port = self.connection.getsockname()
        headers = {name.lower(): ", ".join(self.headers.get_all(name)) for name in self.headers}
        line = f"{self.command} {self.requestline.split()[1]}"
        self.server.received.append(Received(address, port, line, headers, self._read_body()))
        name = headers.get("verdict" if port == AUTH_PORT else "answer", "")
        self.close_connection = name in _LAST_ANSWERS
        answer = (_ANSWERS | _LAST_ANSWERS)[name].replace(
            b"\nContent-Type", b"\nAnswered-By: task\r\nContent-Type"
        )
        self.wfile.write(answer.removesuffix(b"ok") if self.command == "HEAD" else answer)
        if name == "hang":
            self.rfile.read(1)
        elif name == "half-body":
            time.sleep(0.2)
        elif name == "reset":
            self.connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
            os.close(self.connection.detach())

    do_POST = do_HEAD = do_DELETE = do_PROPFIND = do_GET  # noqa: N815 - the base class's names

    def _read_body(self) -> int:
        total = len(self.rfile.read(int(self.headers["Content-Length"] or 0)))
        while self.headers["Transfer-Encoding"]:
            total += (size := int(self.rfile.readline(), 16))
            self.rfile.read(size + 2)
            if not size:
                break
        return total


class _Server(ThreadingHTTPServer):
    request_queue_size = 128


@contextlib.contextmanager
def run_tasks() -> Iterator[list[Received]]:
    """At the three ports of each address of the loopback.  TLS needs the server name a.test."""
    received = []
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    with tempfile.NamedTemporaryFile("w") as file:
        print(issue("task.test").pem, file=file, flush=True)
        tls.load_cert_chain(file.name)
    refusal = ssl.ALERT_DESCRIPTION_UNRECOGNIZED_NAME
    tls.sni_callback = lambda _socket, name, _context: None if name == "a.test" else refusal
    with contextlib.ExitStack() as stack:
        for port in (PORT, TLS_PORT, AUTH_PORT):
            server = stack.enter_context(_Server(("", port), _Task))
            server.received = received
            if port == TLS_PORT:
                server.socket = tls.wrap_socket(server.socket, server_side=True)
            threading.Thread(target=server.serve_forever, args=(0.02,)).start()
            stack.callback(server.shutdown)
        yield received


class Answer(NamedTuple):
    #: 0 if there is none
    status: int
    headers: dict[str, str]
    #: None if it broke off
    body: bytes | None


def curl(url: str, *options: str, upload: bytes = b"") -> Answer:
    """The last answer, if there are several.  A `url` may be a path of https://a.test."""
    command = "curl -qsk --noproxy * -m60 --connect-to ::127.0.0.1: --path-as-is -D/dev/stderr"
    url = f"https://a.test{url}" if url.startswith("/") else url
    argv = [*command.split(), "--no-progress-meter", *options, url]
    result = subprocess.run(argv, input=upload, capture_output=True, check=False)
    first, *lines = result.stderr.decode().strip().split("\r\n\r\n")[-1].split("\r\n")
    headers = {}
    for name, _, value in (line.partition(": ") for line in lines):
        headers.setdefault(name.lower(), []).append(value)
    return Answer(
        int(first.split()[1]) if first else 0,
        {name: ", ".join(values) for name, values in headers.items()},
        None if result.returncode else result.stdout,
    )
