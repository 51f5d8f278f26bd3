"""The helpers of `test_haproxy` that other tests use too."""

import contextlib
import os
import socket
import struct
import subprocess
import threading
import time
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

from msgspec.structs import replace

from swarmd.ports.proxy import ProxyRoute, ProxyTable, Target
from swarmd.routes.haproxy.build import Lua
from tests.real.routes.helpers.routes import SLOW_HASH
from tests.real.routes.loopback import run_haproxy

URL = "https://a.test"
PORT = 8000
VERSIONS = ("--http2", "--http1.1")
#: The task is of version 1.
MOVED = ProxyRoute(
    service_id="a", host="a.test", path="/moved", port=9, other_targets=((1, Target(PORT)),)
)
MOVED_TO_H2C = replace(MOVED, path="/h2c", is_h2c=True, canary_room=8)
ROUTES = (
    MOVED,
    MOVED_TO_H2C,
    ProxyRoute(service_id="a", host="a.test", port=PORT),
    ProxyRoute(service_id="a", host="a.test", path="/in", port=PORT, users=(("ann", SLOW_HASH),)),
    ProxyRoute(service_id="a", host="a.test", path="/closed", port=PORT, is_closed=True),
    ProxyRoute(service_id="a", host="a.test", path="/canary", port=PORT, canary_room=8),
    ProxyRoute(service_id="a", host="a.test", path="/hasty", port=PORT, timeout_s=1),
    ProxyRoute(
        service_id="a", host="a.test", path="/hasty/canary", port=PORT, timeout_s=1, canary_room=8
    ),
    ProxyRoute(service_id="a", host="a.test", path="/near", port=PORT, allowed=("192.0.2.0/24",)),
    ProxyRoute(service_id="a", host="a.test", path="/small", port=PORT, max_body_bytes=1),
    ProxyRoute(service_id="a", host="a.test", path="/deaf", port=PORT + 1),
    ProxyRoute(service_id="b", host="a.test", path="/empty", port=PORT),
)
requests: list[str] = []


class Task(BaseHTTPRequestHandler):
    """Takes the segments of the path as its steps.  Without an answer among them, it closes."""

    protocol_version = "HTTP/1.1"

    def do_POST(self) -> None:
        requests.append(self.path)
        self.close_connection = "200" not in self.path
        for step in self.path.split("/"):
            if step == "read":
                self.rfile.read(int(self.headers["Content-Length"]))
            elif step == "pause":
                time.sleep(0.1)
            elif step == "reset":
                linger = struct.pack("ii", 1, 0)
                self.connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, linger)
                os.close(self.connection.detach())
            elif step == "cut":
                self.wfile.write(b"HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\nhalf")
            elif step == "chunk":
                self.wfile.write(b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n1\r\nx\r\n")
            elif step in ("long", "many"):
                headers = b"X: y\r\n" * 1100 if step == "many" else b"X: %b\r\n" % (b"y" * 50_000)
                self.wfile.write(b"HTTP/1.1 204 No Content\r\n%b\r\n" % headers)
            elif step == "garbage":
                self.wfile.write(b"garbage\r\n\r\n")
            elif step.isdecimal():
                length = "" if step.startswith("1") else "Content-Length: 0\r\n"
                self.wfile.write(f"HTTP/1.1 {step} Reason\r\n{length}\r\n".encode())

    def do_GET(self) -> None:
        self.do_POST()


def post(*arguments: str) -> list[int]:
    """The status of each request."""
    curl = (
        "curl -qsk --noproxy * -m60 --connect-to ::127.0.0.1: -dx --http1.1 --no-progress-meter -w"
    )
    argv = [*curl.split(), "%{stderr}%{http_code} ", *arguments]
    return list(map(int, subprocess.run(argv, capture_output=True, check=False).stderr.split()))


@contextlib.contextmanager
def run_proxy(lua: Lua = Lua.FILTERS, build: str = "installed") -> Iterator[Path]:
    """Yields its folder, which has a large file `upload`.  No stream may be left in the end."""
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    table = ProxyTable(routes=ROUTES)
    servers = {"a": {"127.0.0.1": None}}
    requests.clear()
    with contextlib.ExitStack() as stack:
        server = stack.enter_context(ThreadingHTTPServer(("127.0.0.1", PORT), Task))
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        stack.callback(server.shutdown)
        folder = stack.enter_context(run_haproxy(table, servers, build, lua))
        (folder / "upload").write_text("x" * 2**23)
        yield folder
