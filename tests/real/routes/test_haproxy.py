"""The installed HAProxy with swarmd's configuration and one task, without a swarm."""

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

import pytest
from msgspec.structs import replace

from swarmd.ports.proxy import ProxyRoute, ProxyTable, Target
from swarmd.routes.haproxy import config
from swarmd.routes.haproxy._generation import _SUCCESS
from swarmd.routes.haproxy.build import Lua
from swarmd.routes.haproxy.slots import Slots, counts_in
from tests.real.linux.test_volume_files import own_network  # noqa: F401 - a fixture
from tests.real.routes.loopback import run_haproxy, send_command
from tests.real.routes.test_routes import SLOW_HASH

pytestmark = pytest.mark.real

URL, PORT = "https://a.test", 8000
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


def count_errors(folder: Path) -> int:
    return sum(counts.errors for counts in counts_in(send_command(folder, "show stat")).values())


def post(*arguments: str) -> list[int]:
    """The status of each request."""
    curl = (
        "curl -qsk --noproxy * -m60 --connect-to ::127.0.0.1: -dx --http1.1 --no-progress-meter -w"
    )
    argv = [*curl.split(), "%{stderr}%{http_code} ", *arguments]
    return list(map(int, subprocess.run(argv, capture_output=True, check=False).stderr.split()))


def add_canary_paths(paths: tuple[str, ...]) -> tuple[str, ...]:
    """A route that may have canaries has more rules."""
    return (*paths, *(f"/canary{path}" for path in paths))


@contextlib.contextmanager
def run_proxy(lua: Lua = Lua.FILTERS, build: str = "installed") -> Iterator[Path]:
    """Yields its folder, which has a large file `upload`.  No stream may be left in the end."""
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    table, servers = ProxyTable(routes=ROUTES), {"a": {"127.0.0.1": None}}
    requests.clear()
    with contextlib.ExitStack() as stack:
        server = stack.enter_context(ThreadingHTTPServer(("127.0.0.1", PORT), Task))
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        stack.callback(server.shutdown)
        folder = stack.enter_context(run_haproxy(table, servers, build, lua))
        (folder / "upload").write_text("x" * 2**23)
        yield folder


@pytest.mark.parametrize("version", VERSIONS)
def test_a_post_that_is_dropped_before_or_after_an_interim_answer_gets_502(version: str) -> None:
    paths = (
        "/read",
        "/read/reset",
        "/read/103",
        "/read/103/pause",
        "/read/102/pause/103/pause/reset",
    )
    paths = add_canary_paths(paths)
    with run_proxy() as folder:
        for path in paths:
            assert post(version, f"{URL}/read/103/200", URL + path) == [200, 502], path
            assert requests.count(path) == 1
        assert count_errors(folder) == len(paths)


@pytest.mark.parametrize("version", VERSIONS)
def test_a_post_that_is_dropped_during_its_upload_runs_once(version: str) -> None:
    paths = add_canary_paths(("/", "/pause", "/103/pause", "/103/reset"))
    with run_proxy() as folder:
        for path in paths:
            upload = ("-HExpect:", "--data-binary", f"@{folder}/upload")
            first, second = post(version, *upload, f"{URL}/read/200", URL + path)
            # The proxy then stops the upload, which curl may notice before it has read the answer.
            assert (first, second in (502, 103, 0), requests.count(path)) == (200, True, 1), path
        assert count_errors(folder) == len(paths)


@pytest.mark.parametrize("version", VERSIONS)
def test_an_early_answer_or_a_cancelled_upload_is_no_error(version: str) -> None:
    with run_proxy() as folder:
        upload = (version, "-HExpect:", "--data-binary", f"@{folder}/upload")
        assert post(*upload, f"{URL}/413/read") in ([413], [0])
        assert post(*upload, "--limit-rate", "100k", "-m1", f"{URL}/read/pause/200") == [0]
        assert post(version, f"{URL}/read/200") == [200]
        assert count_errors(folder) == 0


@pytest.mark.parametrize("lua", Lua)
def test_each_build_serves_guards_and_limits_the_checks_of_passwords(lua: Lua) -> None:
    guarded = f"{URL}/in/read/200"
    with run_proxy(lua) as folder:
        assert lua is Lua.NONE or "value=<1>" in send_command(folder, "get var proc.has_begun")
        assert post(f"{URL}/read/200", f"{URL}/closed", guarded) == [200, 503, 401]
        assert post("-HHost: other.test", URL) == [404]
        assert post("-uann:open", guarded) == [200]
        began = time.perf_counter()
        statuses = post("-uann:wrong", "--parallel", *[guarded] * 8)
        assert statuses.count(401) <= 4 + 4 * (time.perf_counter() - began)
        assert {401} <= set(statuses) <= ({401, 429} if lua is Lua.NONE else {401})
        assert post("-uann:open", *[guarded] * 8) == [200] * 8


def test_a_task_is_reached_at_the_port_and_by_the_protocol_of_its_version() -> None:
    servers, routes = {"a": {"127.0.0.1": None}}, (MOVED, MOVED_TO_H2C)
    targets = {config.backend_name(route): route.find_targets({"127.0.0.1": 1}) for route in routes}
    with run_proxy() as folder:

        def list_commands() -> list[str]:
            slots = Slots(send_command(folder, "show servers state"), str(folder))
            return slots.follow(servers, targets)

        for command in list_commands():
            assert _SUCCESS.fullmatch(send_command(folder, command).strip()), command
        assert post(*(f"{URL}{route.path}/read/200" for route in routes)) == [200, 200]
        assert not [command for command in list_commands() if command.startswith("set server")]
