"""The options of routes on both versions of HAProxy, where Traefik cannot be the judge."""

import asyncio
import contextlib
import os
import re
import socket
import ssl
import subprocess
import time
from collections.abc import Callable, Iterator

import pytest
from msgspec.structs import replace

from swarmd.model.routing.route_options import COMPRESSED_TYPES
from swarmd.ports.proxy import ForwardAuth, ProxyRoute, ProxyTable, RateLimit, Serving, Target
from swarmd.ports.traffic import Ending, Traffic
from swarmd.routes.haproxy import config, forward_auth, limits, request_log
from swarmd.routes.haproxy._generation import Generation
from swarmd.routes.haproxy.build import Lua
from swarmd.routes.haproxy.process import HAProxy
from swarmd.routes.haproxy.slots import counts_in
from tests.real.polling import attempts
from tests.real.routes import loopback
from tests.real.routes.helpers.draining import proxy as proxy
from tests.real.routes.helpers.hung_proxy import root as root
from tests.real.routes.loopback import (
    AUTH_PORT,
    BUILDS,
    COOKIES,
    PORT,
    TLS_PORT,
    VERSIONS,
    curl,
    send_command,
)

pytestmark = pytest.mark.real

WEB = ProxyRoute(service_id="web", host="a.test", port=PORT)
SSO = ProxyRoute(service_id="sso", host="sso.test", port=AUTH_PORT, is_auth_server=True)
IDENTITY = ("remote-user", "x-user_id", "authorization")
GUARDED = replace(
    WEB,
    forward_auth=ForwardAuth("sso", AUTH_PORT, "/", IDENTITY, SSO.key),
    identity_headers=IDENTITY,
)
SERVERS = {"web": {"127.0.0.1": None, "127.0.0.9": None}, "sso": {"127.0.0.1": None}}
BALANCER = "127.0.0.2"


@pytest.fixture(autouse=True)
def received() -> Iterator[list[loopback.Received]]:
    with loopback.enter_empty_network(), loopback.run_tasks() as requests:
        yield requests


@pytest.fixture(params=BUILDS)
def serve(request: pytest.FixtureRequest) -> Callable:
    def run(*routes: ProxyRoute, lua: Lua = Lua.FILTERS, **fields):
        return loopback.run_haproxy(
            ProxyTable(routes=routes, **fields), SERVERS, request.param, lua
        )

    return run


def forwarded_for(addresses: str) -> tuple[str, ...]:
    return "--interface", BALANCER, f"-HX-Forwarded-For: {addresses}"


def send_raw(data: bytes, source: str = "127.0.0.1") -> socket.socket:
    connection = socket.create_connection(("127.0.0.1", 80), 30, (source, 0))
    connection.sendall(data)
    return connection


def begin_http2_upload(chunk_count: int) -> int:
    """Return the status for a POST that never ends.  curl may drop an answer during its upload."""

    def frame(kind: int, flags: int, stream: int, data: bytes) -> bytes:
        return len(data).to_bytes(3, "big") + bytes((kind, flags, 0, 0, 0, stream)) + data

    preface = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + frame(4, 0, 0, b"")
    post = frame(1, 4, 1, b"\x83\x86\x84\x01\x06a.test")
    body = frame(0, 0, 1, bytes(10_000)) * chunk_count
    with send_raw(preface + post + body) as connection, connection.makefile("rb") as frames:
        while (head := frames.read(9))[3] != 1:
            frames.read(int.from_bytes(head[:3], "big"))
        return int(frames.read(5)[2:])


def attach(folder) -> Generation:
    return Generation(str(folder), Serving("", ()))


def read_traffic(folder) -> Traffic:
    loopback.wait_for_no_streams(folder)
    reader = attach(folder).traffic
    reader.is_adopted = False
    return asyncio.run(reader.read())[config.backend_name(WEB)]


def list_failures(folder) -> list[Ending]:
    lines = send_command(folder, f"show events {request_log.FAILURES_RING}").splitlines()
    return [request.ending for _, request in request_log.parse_lines(lines)]


def test_the_client_is_the_last_address_that_is_no_trusted_proxy(serve, received):
    clients = {
        "192.0.2.7": "192.0.2.7",
        "192.0.2.7:4711, 198.51.100.1": "192.0.2.7",
        "192.0.2.7, 2001:db8::1, 198.51.100.1, 198.51.100.2": "2001:db8::1",
        "192.0.2.7, 198.51.100.1, 203.0.113.1": "203.0.113.1",
        "192.0.2.7, unknown, 198.51.100.1": "198.51.100.1",
        "192.0.2.7, unknown": BALANCER,
        "192.0.2.7" + ", 198.51.100.1" * 7: "192.0.2.7",
        "192.0.2.7" + ", 198.51.100.1" * 8: "198.51.100.1",
    }
    with serve(WEB, trusted=(BALANCER, "198.51.100.0/24")):
        for header in clients:
            curl("/", *forwarded_for(header))
    assert [request.headers["x-real-ip"] for request in received] == list(clients.values())


def test_the_trusted_proxies_change_without_a_reload(serve):
    others = tuple(f"198.51.100.{number}/32" for number in range(120))
    with serve(replace(WEB, allowed=("192.0.2.7",)), trusted=(BALANCER,)) as folder:
        for networks, status in (((), 403), ((*others, BALANCER), 200), (others, 403)):
            asyncio.run(attach(folder).trust(networks))
            assert curl("/", *forwarded_for("192.0.2.7")).status == status
    with serve(replace(WEB, allowed=("192.0.2.7",))) as folder:
        asyncio.run(attach(folder).trust((BALANCER,)))
        assert curl("/", *forwarded_for("192.0.2.7")).status == 403


def test_an_ipv6_client_does_not_pass_for_the_private_address_inside_its_own(serve, received):
    def ask(path: str, source: str) -> bytes:
        subprocess.run(["ip", "address", "replace", source, "dev", "lo", "nodad"], check=True)
        with (
            contextlib.suppress(ConnectionError),
            socket.create_connection(("::1", 80), 30, (source, 0)) as connection,
        ):
            connection.sendall(f"GET {path} HTTP/1.1\r\nHost: a.test\r\n\r\n".encode())
            return connection.recv(12)[9:]
        return b""

    private = replace(WEB, path="/private", allowed=("10.0.0.0/8", "192.168.0.0/16"))
    with serve(WEB, private, trusted=(BALANCER,)):
        assert ask("/private", "2001:db8::7") == b"403"
        for source in ("2002:a00:1::1", "2002:c0a8:101::1", "::10.0.0.1"):
            assert ask("/private", source) == b"", source
            assert curl("/private", *forwarded_for(source)).status == 403, source
        for source in ("2001:db8::7", "2002:cb00:7101::1"):
            assert ask("/", source) == b"200", source
        assert curl("/private", *forwarded_for("10.0.0.1")).status == 200
    clients = [request.headers["x-real-ip"] for request in received]
    assert clients == ["2001:db8::7", "2002:cb00:7101::1", "10.0.0.1"]


def test_a_proxy_that_looks_like_a_task_causes_no_loop_and_opens_no_route(serve, received):
    private = replace(WEB, redirects=True, allowed=("127.0.0.0/8",))
    with serve(private, trusted=("127.0.0.0/24",)) as folder:
        asyncio.run(attach(folder).trust(()))
        for client, status in (("127.0.1.1", 200), ("203.0.113.1", 403)):
            answer = curl("http://a.test/", "-HX-Forwarded-Proto: https", *forwarded_for(client))
            assert answer.status == status
    assert [request.headers["x-real-ip"] for request in received] == [BALANCER]


def test_only_a_trusted_proxy_may_name_its_client_by_the_proxy_protocol(serve, received):
    request = b"GET / HTTP/1.1\r\nHost: a.test\r\nX-Forwarded-For: 203.0.113.1\r\n\r\n"
    version_1 = b"PROXY TCP4 192.0.2.7 192.0.2.1 4711 80\r\n"
    version_2 = b"\r\n\r\n\0\r\nQUIT\n" + bytes.fromhex("2111000c c0000207 c0000201 1267 0050")
    with serve(WEB, trusted=(BALANCER,), expects_proxy_protocol=True):
        for header in (version_1, version_2):
            for source, status in ((BALANCER, b"200"), ("127.0.0.3", b"400")):
                with send_raw(header + request, source) as connection:
                    assert connection.recv(12)[9:] == status
        assert [request.headers["x-real-ip"] for request in received] == ["192.0.2.7"] * 2
        assert curl("/", "--interface", BALANCER, "--haproxy-protocol").status == 200
        assert (curl("/").status, curl("/", "--interface", BALANCER).status) == (200, 0)


def test_a_request_has_one_host_for_the_proxy_and_the_task(serve, received):
    """Some rules read the first header, and some the last."""
    headers = b"\x82\x86\x84\x0f\x17\x06a.test\x0f\x17\x06b.test"
    preface = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\4\0\0\0\0\0"
    request = preface + bytes((0, 0, len(headers), 1, 5, 0, 0, 0, 1)) + headers
    with serve(WEB, replace(WEB, host="b.test", port=AUTH_PORT)):
        with send_raw(b"GET / HTTP/1.1\r\nHost: a.test\r\nHost: b.test\r\n\r\n") as connection:
            assert connection.recv(12) == b"HTTP/1.1 400"
        with send_raw(request) as connection, connection.makefile("rb") as frames:
            while (head := frames.read(9))[3] != 1:
                frames.read(int.from_bytes(head[:3], "big"))
    assert [(request.port, request.headers["host"]) for request in received] == [(PORT, "a.test")]


def test_a_client_without_a_server_name_learns_no_host(serve):
    default = loopback.issue("default.invalid")
    with serve(WEB, default_certificate=default):
        assert ssl.get_server_certificate(("127.0.0.1", 443)) in default.pem
        assert b"DNS:a.test" in curl("/", "-w%{certs}").body
    with serve(WEB):
        assert curl("https://127.0.0.1/").status == 0


@pytest.mark.parametrize("lua", [Lua.FILTERS, Lua.ACTIONS])
def test_no_identity_header_of_a_client_passes_forward_auth(serve, received, lua: Lua):
    names = ("Remote-User", "Remote_User", "remote.user", "Remote-Email", "X-Auth-Request-User")
    names += ("X-Authentik-Jwt", "X-Auth-Request-Access-Token", "X.User-Id", "X.Forwarded.Uri")
    names += ("X-Webauth-User", "X-Remote-User")
    forged = [f"-H{name}: forged" for name in (*names, "X-Forwarded-Uri", "X-Forwarded-Method")]
    misleading = ("-HX-Original-URL: forged", "-Hswarmd-backend: forged", "-HHost: A.test.:8443")
    with serve(GUARDED, SSO, trusted=(BALANCER,), lua=lua):
        for version in VERSIONS:
            assert curl("/", version, "-HVerdict: ann", *forged).status == 200
            assert received[-1].headers["remote-user"] == "ann"
            assert curl("/", version, *forged).status == 200
        assert "forged" not in str(received)
        curl("/", *misleading, "--interface", BALANCER, "-HX-Forwarded-Host: forged")
        assert "forged" not in str(received[-2])
        assert received[-2].headers["x-forwarded-host"] == "a.test:8443"
        assert curl("/", "--http1.1", "-HConnection: remote-user").status == 400


def test_an_open_route_of_a_guarded_service_passes_credentials_but_no_identity(serve, received):
    sent = ("-HAuthorization: own", "-HRemote-User: forged", "-HX-User-Id: forged")
    with serve(GUARDED, replace(GUARDED, path="/api", forward_auth=None), SSO):
        assert [curl(path, *sent).status for path in ("/api", "/")] == [200, 200]
    assert "forged" not in str(received)
    credentials = [(request.port, request.headers.get("authorization")) for request in received]
    assert credentials == [(PORT, "own"), (AUTH_PORT, "own"), (PORT, None)]


@pytest.mark.parametrize("version", VERSIONS)
def test_the_auth_service_and_the_task_read_the_same_path(serve, received, version: str):
    with serve(GUARDED, SSO):
        curl("//admin//public?a=//b", version)
    question, request = received
    assert question.headers["x-forwarded-uri"] == request.line[4:] == "/admin/public?a=//b"


@pytest.mark.parametrize("version", VERSIONS)
def test_the_cookies_of_an_auth_service_reach_the_client_if_they_are_named(serve, version: str):
    auth = replace(GUARDED.forward_auth, headers=("set-cookie",))
    with serve(GUARDED, replace(GUARDED, path="/named", forward_auth=auth), SSO):
        assert "set-cookie" not in curl("/", version, "-HVerdict: renew").headers
        assert "set-cookie" not in curl("/named", version).headers
        for method in ("-XGET", "-XPOST"):
            answer = curl("/named", version, method, "-HVerdict: renew", "-HAnswer: download")
            assert (answer.status, answer.headers["set-cookie"]) == (200, ", ".join(COOKIES))
        assert curl("/named", version, "-HVerdict: many-cookies").status == 503


def test_a_hung_auth_service_holds_only_so_many_connections(serve, received, monkeypatch):
    monkeypatch.setattr(forward_auth, "_MAX_OPEN_QUESTIONS", 2)
    with serve(GUARDED, replace(SSO, timeout_s=2)):
        curl("/[1-6]", "-Z", "-HVerdict: hang")
        assert (len(received), curl("/").status) == (2, 200)


def test_forward_auth_works_under_a_strict_umask_and_after_a_reload(proxy):
    async def story():
        for digest in "12":
            await proxy.start(ProxyTable(routes=(GUARDED, SSO)), Serving(digest, (80,)), SERVERS)
            assert curl("http://a.test/").status == 200

    umask = os.umask(0o077)
    try:
        asyncio.run(story())
    finally:
        os.umask(umask)


@pytest.mark.parametrize("kept", [(443,), ()])
def test_a_port_is_given_up_although_older_processes_have_clients(proxy, kept):
    table = ProxyTable(routes=(WEB,), certificates=(loopback.issue("a.test"),))

    def can_listen() -> bool:
        with contextlib.suppress(OSError), socket.create_server(("", 80)):
            return True
        return False

    async def story(clients: contextlib.ExitStack):
        uploads = []
        for digest in "12":
            await proxy.start(table, Serving(digest, (80, 443)), SERVERS)
            head = b"POST / HTTP/1.1\r\nHost: a.test\r\nContent-Length: 2\r\n\r\nx"
            uploads.append(clients.enter_context(send_raw(head)))
            assert curl("http://a.test/").status == 200
        assert not can_listen()
        if kept:
            await proxy.start(table, Serving("3", kept), SERVERS)
            assert curl("https://a.test/").status == 200
        else:
            await proxy.stop()
        assert any(can_listen() for _ in attempts(5))
        for upload in uploads:
            upload.sendall(b"y")
            assert upload.recv(12) == b"HTTP/1.1 200"

    with contextlib.ExitStack() as clients:
        asyncio.run(story(clients))


def test_a_replaced_program_is_noticed(tmp_path, monkeypatch):
    monkeypatch.setenv("PATH", str(tmp_path))
    identities = []
    with contextlib.closing(HAProxy(None, tmp_path / "files")) as haproxy:
        for _ in range(2):
            (tmp_path / "new").touch(0o755)
            (tmp_path / "new").replace(tmp_path / "haproxy")
            identities += [asyncio.run(haproxy.identify_program()) for _ in range(2)]
    assert identities[0] == identities[1] != identities[2] == identities[3]


def test_a_wrong_auth_path_counts_as_the_routes_error(serve):
    with serve(GUARDED, SSO) as folder:
        curl("/[1-3]", "-HVerdict: not-found")
        traffic = read_traffic(folder)
    assert (traffic.total.requests, traffic.total.errors) == (3, 3)
    assert {request.ending for request in traffic.log} == {Ending.NO_AUTH}


def test_a_route_is_closed_while_its_auth_service_does_not_answer(serve, received):
    with serve(GUARDED, replace(SSO, timeout_s=1)) as folder:
        for verdict in ("hang", "drop", "reset"):
            assert curl("/", "--http1.1", "-dx", f"-HVerdict: {verdict}").status == 503
        asyncio.run(attach(folder).follow(SERVERS | {"sso": {}}, {}))
        assert curl("/").status == 503
        assert {request.port for request in received} == {AUTH_PORT}
        assert list_failures(folder) == [Ending.NO_AUTH] * 4
        asyncio.run(attach(folder).follow(SERVERS | {"sso": {"127.0.0.5": None}}, {}))
        assert (curl("/").status, received[-2].address) == (200, "127.0.0.5")
        counts = counts_in(send_command(folder, "show stat"))
        assert sum(counts[name].requests for name in config.list_counted_backends(SSO)) == 5
    with serve(GUARDED):
        assert curl("/").status == 503


@pytest.mark.parametrize("version", VERSIONS)
def test_all_options_together_serve_parallel_and_large_requests(serve, received, version: str):
    route = replace(
        GUARDED,
        rate=RateLimit(10**6, 1000),
        max_body_bytes=10**7,
        compressed_types=COMPRESSED_TYPES,
        response_headers=(("x-a", "b"),),
        uses_least_connections=True,
        canary_room=8,
    )
    with serve(route, SSO) as folder:
        assert curl("/[1-200]", version, "-dx", "-Z", "--parallel-max", "10").body == b"ok" * 200
        large = (f"-HCookie: a={'x' * 32_000}", "-HVerdict: ann", "-HExpect:", "--compressed")
        assert curl("/", version, "-T-", "-XPOST", *large, upload=bytes(10**7)).body == b"ok"
        assert (received[-1].body_bytes, received[-1].headers["remote-user"]) == (10**7, "ann")
        # HAProxy 2.6 cancels a stream whose body comes after the answer, and curl then drops that.
        refusal = curl(
            "/", version, "-XPOST" if version == "--http2" else "-dx", "-HVerdict: login"
        )
        assert (refusal.status, refusal.headers["x-a"]) == (302, "b")
        assert list_failures(folder) == []
        assert curl("/", version, "-dx", "-HAnswer: drop").status == 502


@pytest.mark.parametrize(
    ("build", "header"),
    [("debian-13", "X-A: b"), *((b, "Cache-Control: no-transform") for b in BUILDS)],
)
def test_a_part_of_a_streamed_page_arrives_whole_on_a_compressing_route(build, header):
    part = b"<p>the first part of a page</p><script>show(1)</script>"
    head = f"HTTP/1.1 200 OK\r\nContent-Type: text/html\r\n{header}\r\nTransfer-Encoding: chunked"
    route = replace(WEB, port=8123, compressed_types=COMPRESSED_TYPES)
    ask = "curl -qskN -m60 --noproxy * --connect-to ::127.0.0.1: --compressed https://a.test/"
    with (
        socket.create_server(("127.0.0.1", route.port)) as server,
        loopback.run_haproxy(ProxyTable(routes=(route,)), {"web": {"127.0.0.1": None}}, build),
        subprocess.Popen(ask.split(), stdout=subprocess.PIPE) as client,
    ):
        server.settimeout(60)
        while not (task := server.accept()[0]).recv(9999):
            task.close()  # a health check
        with task:
            task.sendall(b"%s\r\n\r\n%x\r\n%s\r\n" % (head.encode(), len(part), part))
            assert client.stdout.read(len(part)) == part


def test_each_client_has_one_bucket_for_all_routes_of_a_service(serve):
    route = replace(WEB, rate=RateLimit(3600 * 10**6, 2))
    with serve(route, replace(route, path="/b"), trusted=(BALANCER,)):
        for addresses in (["192.0.2.1"] * 3, ["192.0.2.2"] * 3, [f"2001:db8::{n}" for n in "123"]):
            first, second, third = map(forwarded_for, addresses)
            answers = curl("/", *first), curl("/b", "-dx", *second), curl("/", *third)
            assert [answer.status for answer in answers] == [200, 200, 429]
            assert answers[2].headers["retry-after"] == "3600"


def test_a_burst_covers_a_tenth_of_a_second(serve):
    with serve(replace(WEB, rate=RateLimit(10_000, 1))):
        assert curl("/[1-5]", "-Z").body == b"ok" * 5


def test_a_request_over_the_rate_is_logged_and_is_no_error(serve):
    with serve(replace(WEB, rate=RateLimit(3600 * 10**6, 1))) as folder:
        curl("/[1-3]")
        traffic = read_traffic(folder)
    failures = [(request.ending, request.path) for request in traffic.log if request.has_failed]
    assert failures == [(Ending.RATE_LIMITED, "/2"), (Ending.RATE_LIMITED, "/3")]
    assert traffic.total.errors == 0


def test_a_rate_outlasts_a_new_process(proxy, monkeypatch):
    monkeypatch.setattr("swarmd.routes.haproxy.rates._TIMEOUT_S", 60)
    table = ProxyTable(routes=(replace(WEB, rate=RateLimit(3600 * 10**6, 2)),))

    async def story():
        for digest, status in (("1", 200), ("2", 200), ("3", 429)):
            await proxy.start(table, Serving(digest, (80,)), SERVERS)
            assert curl("http://a.test/").status == status

    asyncio.run(story())


def test_a_client_that_asks_too_often_still_gets_its_rate(serve, received):
    with serve(replace(WEB, rate=RateLimit(100_000, 1))):
        began = time.perf_counter()
        curl("/[1-50]", "--rate", "50/s")
        assert 7 <= len(received) <= 2 + 10 * (time.perf_counter() - began)


@pytest.mark.parametrize("limit", [1, 100_000])
def test_a_stream_gets_413_at_the_limit_and_is_no_failure(serve, received, limit: int):
    with serve(replace(WEB, max_body_bytes=limit)) as folder:
        assert begin_http2_upload(limit // 10_000 + 1) == 413
        chunked = b"POST / HTTP/1.1\r\nHost: a.test\r\nTransfer-Encoding: chunked\r\n\r\n%x\r\n%b\r\n0\r\n\r\n"
        with send_raw(chunked % (limit + 1, bytes(limit + 1))) as connection:
            assert connection.recv(12) == b"HTTP/1.1 413"
        assert (received, list_failures(folder)) == ([], [])


def test_without_filters_only_a_body_that_lacks_its_length_gets_411(serve):
    with serve(replace(WEB, max_body_bytes=9), lua=Lua.NONE):
        assert [curl("/", version, "-XPOST").status for version in VERSIONS] == [200, 200]
        assert curl("/", "--http1.1", "-T-", upload=b"x").status == 411
        assert begin_http2_upload(1) == 411


def test_a_redirect_keeps_the_path_and_reaches_https_in_one_step(serve, received):
    www = replace(WEB, host="www.test", redirect_to="a.test", redirects=True)
    with serve(www, replace(www, host="*.old.test", redirects=False)):
        for host, scheme in (("www.test", "https"), ("x.old.test", "http")):
            answer = curl(f"http://{host}//a%20b?c=%0d", "-dx")
            assert (answer.status, answer.headers["location"]) == (
                308,
                f"{scheme}://a.test//a%20b?c=%0d",
            )
    assert received == []


def test_the_task_with_the_fewest_open_requests_gets_the_next(serve, received):
    request = b"GET / HTTP/1.1\r\nHost: a.test\r\nAnswer: download\r\n\r\n"
    with serve(replace(WEB, uses_least_connections=True)), send_raw(request) as connection:
        connection.recv(1)
        for _ in range(4):
            curl("/")
    busy, *others = (request.address for request in received)
    assert (len(others), busy in others) == (4, False)


def test_each_task_is_reached_by_its_own_protocol_during_a_change_to_tls(serve, received):
    route = replace(WEB, port=TLS_PORT, is_tls=True, other_targets=((1, Target(PORT)),))
    targets = {config.backend_name(route): route.find_targets({"127.0.0.9": 1})}
    with serve(route) as folder:
        asyncio.run(attach(folder).follow(SERVERS, targets))
        assert curl("/[1-4]").body == b"ok" * 4
    assert {request[:2] for request in received} == {("127.0.0.1", TLS_PORT), ("127.0.0.9", PORT)}


def test_a_task_that_offers_http2_by_tls_is_served(serve, received):
    """The proxy is its own task."""
    with serve(WEB, replace(WEB, path="/hop", port=443, is_tls=True, strips_path=True)) as folder:
        assert curl("/hop/a", "--http1.1", "-dx").body == b"ok"
        assert re.search(r"h2_headers_rcvd\S*:1\n", send_command(folder, "show stat typed"))
    assert [request.line for request in received] == ["POST /a"]


def test_the_limit_of_headers_can_be_raised(serve):
    with serve(WEB, max_header_bytes=256 * 1024):
        assert [curl("/", v, "-HAnswer: huge-cookies").status for v in VERSIONS] == [200, 200]


@pytest.mark.parametrize(
    ("build", "method", "header"),
    [
        *((build, "POST", "Content-Length: 9") for build in BUILDS),
        ("debian-13", "GET", "Answer: download"),
    ],
)
def test_a_client_stalls_only_as_long_as_its_own_route_allows(monkeypatch, build, method, header):
    monkeypatch.setattr(limits, "MIN_CLIENT_TIMEOUT_S", 1)
    routes = (replace(WEB, timeout_s=1), replace(WEB, path="/patient", timeout_s=3600))
    request = f"{method} / HTTP/1.1\r\nHost: a.test\r\n{header}\r\n\r\n".encode()
    with (
        loopback.run_haproxy(ProxyTable(routes=routes), SERVERS, build) as folder,
        send_raw(request) as connection,
    ):
        assert connection.recv(4) == b"HTTP"
        loopback.wait_for_no_streams(folder)
