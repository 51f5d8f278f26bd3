"""Each node's HAProxy answers the swarm's routes, and loses no request while tasks move."""

import json
import re
import subprocess
import sys
import sysconfig
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from tests.real.polling import attempts
from tests.real.routed import OUTSIDE, Client, asking, create, idle_connection, shop_site, swarmd
from tests.real.routes.helpers.routes import SLOW_HASH
from tests.real.swarm import WEB, RealSwarm

pytestmark = pytest.mark.real

#: The password is "open".
USERS = "ann:$5$salt$MAzCb8agVQohO4.bXCH321t9vubIqkDr7Rk.2wkYqw1\n"


@pytest.fixture(scope="module")
def client(formed: RealSwarm, tmp_path_factory: pytest.TempPathFactory):
    yield shop_site(formed, tmp_path_factory.mktemp("routes") / "ca.pem", replicas=2)
    formed.empty()


def test_a_request_finds_its_service_by_host_and_path(client: Client):
    forged = ("-H", "X-Forwarded-For: 192.0.2.1", "-H", "X-Forwarded-Host: bank.test")
    forged += ("-H", "X-Real-IP: 192.0.2.1")
    told = client.told("https://SHOP.test/api/cart?n=1", *forged, node=3)
    assert (told["name"], told["path"], told["x-forwarded-prefix"]) == ("api", "/cart?n=1", "/api")
    assert told["x-forwarded-for"] == told["x-real-ip"] == client.swarm.ip(OUTSIDE)
    assert told["x-forwarded-proto"] == "https"
    assert (told["x-forwarded-host"].lower(), told["x-forwarded-port"]) == ("shop.test", "443")
    for header in ("X_Forwarded_For: 192.0.2.1", "X-Real_IP: 192.0.2.1", "Upgrade: h2c"):
        sent = ("--http1.1", "-H", header, "-H", "Connection: upgrade")
        assert header.partition(":")[0].lower() not in client.told("https://shop.test/", *sent)
    dropping = ("Connection: X-Forwarded-For", "Connection: close, x-real-ip")
    for header in ("Host: a.test, shop.test", "Host: shop.test:1@a", *dropping):
        assert client.ask("http://shop.test/", "-H", header)[0] == 400
    assert client.told("https://shop.test/apis")["name"] == "web"
    assert client.told("https://eu.shop.test/api")["name"] == "web"
    assert client.ask("http://other.test/") == (404, "404 No route\n")
    assert client.ask("https://shop.test/api/%2e%2e/x", "--path-as-is")[0] == 400
    status, head = client.ask("http://shop.test/a?b", "-i")
    assert (status, "location: https://shop.test/a?b" in head) == (308, True)

    def is_recorded():
        client.told("https://shop.test/", node=3)
        return any(client.swarm.daemons[1].get("/swarmd/services/web/usage")["Requests"])

    client.swarm.eventually("the service's usage has its requests", is_recorded)


def test_an_upload_by_http2_may_have_512_kib_under_way(client: Client):
    program = r"""
import socket, ssl, struct, sys
tls = ssl.create_default_context(cafile=sys.argv[1])
tls.set_alpn_protocols(["h2"])
link = tls.wrap_socket(socket.create_connection((sys.argv[2], 443), 30), server_hostname="shop.test")
link.sendall(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + bytes([0, 0, 0, 4, 0, 0, 0, 0, 0]))
frames = link.makefile("rb")
settings = frames.read(int.from_bytes(frames.read(9)[:3], "big"))
print(dict(struct.iter_unpack("!HI", settings))[4])  # SETTINGS_INITIAL_WINDOW_SIZE
"""
    swarm = client.swarm
    argv = [sys.executable, "-S", "-c", program, str(client.ca), swarm.ip(1)]
    assert int(swarm.lab.run(swarm.host(OUTSIDE), argv)) == 512 * 1024


def test_no_request_fails_in_three_updates_a_reload_and_a_restart_of_swarmd(client: Client):
    swarm = client.swarm
    with asking(client) as seen, idle_connection(client) as ask:
        assert ask() == "200 kept"
        update = ("service", "update", "-d", "--update-order=start-first", "--update-parallelism=0")
        for number in range(3):
            before = set(swarm.running("web"))
            more = ["--label-add=swarmd.route-timeout=30s"] if number == 0 else []
            swarm.docker(1, *update, "--update-monitor=1ms", "--force", *more, "web")
            swarm.eventually(
                "two new tasks run",
                lambda before=before: (
                    len(now := set(swarm.running("web"))) == len(now - before) == 2
                ),
            )
            if number == 1:
                swarm.daemons[3].end()
                swarm.start(3)
        assert ask() == "200 closed", "the old process has followed the tasks"
    assert seen.lost == []
    assert min(seen.answered[kind] for kind in ("HTTP/1.1", "HTTP/2", "WebSocket")) > 100
    assert seen.answered["reconnection"] >= 3


def test_an_update_lets_the_open_requests_of_all_nodes_finish(client: Client):
    swarm = client.swarm
    url = "https://slow.test"
    create(swarm, "slow", "--route=slow.test:8000", "--stop-grace-period=30s")
    client.awaits(200, url)
    (task,) = swarm.running("slow")
    with ThreadPoolExecutor() as pool:
        # The server ends at its signal.  Each node's request is the last one for a while.
        requests = [
            pool.submit(client.ask, url, "-dx", f"-HDelay: {4 + 2 * node}", node=node)
            for node in swarm.numbers
        ]
        time.sleep(2)
        swarm.docker(1, "service", "update", "-d", "--force", "slow")
    assert [request.result()[0] for request in requests] == [200] * 3
    swarm.eventually("the old task has stopped", lambda: task not in swarm.running("slow"))
    swarm.docker(1, "service", "rm", "slow")


def test_a_post_that_its_task_drops_runs_once_and_counts_as_one_error(
    client: Client, tmp_path: Path
):
    swarm = client.swarm
    url = "https://pay.test"
    create(swarm, "pay", "--route=pay.test:8000", "--route-timeout=3s")
    client.awaits(200, url)
    (tmp_path / "upload").write_text("x" * 2**20)
    cases = {
        "/drop": (502, "-dx"),
        "/reset": (502, "-dx"),
        "/drop-continued": (502, "-dx", "-HExpect: 100-continue"),
        "/reset-upload": (502, f"-d@{tmp_path}/upload"),
        "/hang": (504, "-dx"),
    }

    def count_errors() -> int:
        (row,) = (line for line in swarmd(swarm, "route", "ls").splitlines() if "pay:8000" in line)
        return int(row.split()[-2])

    sent = []
    errors_before = count_errors()
    for version in ("--http2", "--http1.1"):
        for path, (status, *options) in cases.items():
            sent.append(path + version)
            # The request for `url` comes first, and leaves both connections open.
            assert client.ask(url + sent[-1], version, *options, url)[0] == status, sent[-1]
    assert client.told(url)["dropped"].split() == sent
    assert count_errors() - errors_before == len(sent)
    swarm.docker(1, "service", "rm", "pay")


def test_a_task_that_drops_requests_is_ejected_and_a_wrong_port_is_named(client: Client):
    swarm = client.swarm
    url = "https://odd.test"
    create(swarm, "odd", "--replicas=2", "--route=odd.test:8000", "--route=deaf.test:81")
    swarm.settled("odd", 2)
    client.awaits(200, url)
    bad = client.told(url)["task"]

    def is_listed(text: str, urls: str) -> bool:
        client.ask(urls, "--parallel", node=2)
        return text in str(swarm.daemons[1].get("/swarmd/problems"))

    swarm.eventually("it is named", lambda: is_listed("gets no requests", f"{url}/{bad}?key=[1-4]"))
    swarm.eventually(
        "another node avoids it",
        lambda: all(client.told(url, node=3)["task"] != bad for _ in range(3)),
    )
    last = swarmd(swarm, "route", "logs", "odd.test").splitlines()[-1]
    assert re.search(
        rf"{swarm.host(2)} .* odd\.\d +task: closed without an answer +GET /{bad}$", last
    )
    (row,) = (line for line in swarmd(swarm, "route", "ls").splitlines() if "odd:8000" in line)
    assert int(row.split()[-2]) >= 5
    swarm.eventually(
        "the port is named",
        lambda: is_listed("nothing listens on port 81", "https://deaf.test/[1-2]"),
    )
    swarm.docker(1, "service", "rm", "odd")


def test_slow_passwords_hold_up_neither_the_tasks_nor_the_requests_of_others(client: Client):
    swarm = client.swarm
    url = "https://slow.test/0"
    for count in (20, 1000):
        users = "".join(f"user{number}:{SLOW_HASH}\n" for number in range(count))
        swarmd(swarm, "secret", "create", f"users{count}", "-", text=users)
    create(swarm, "slower", "--replicas=0", "--route=slower.test:80", "--route-auth=users1000")
    paths = (f"--route=slow.test/{n}:80" for n in range(50))
    before = set(swarm.running("web"))
    update = ("service", "update", "-d", "--update-order=start-first", "--update-parallelism=0")
    with asking(client) as seen:
        create(swarm, "slow", "--replicas=0", *paths, "--route-auth=users20")
        swarm.docker(1, *update, "--force", "web")
        swarm.eventually("the old tasks are gone", lambda: not before & set(swarm.running("web")))
        client.awaits(401, url)
    assert seen.lost == []
    assert "slower.test: it is closed: the passwords of its stack" in swarmd(swarm, "route", "ls")

    assert client.ask(url, "-u", "user0:open")[0] == 503, "it passes, and finds no task"
    began = time.perf_counter()
    assert client.ask(f"{url}?[1-5]", "-u", "user0:wrong")[0] == 401
    assert time.perf_counter() - began > 1, "there are pauses between the hashes"
    at_once = (f"{url}?[1-50]", "--parallel", "-i")
    assert client.ask(*at_once, "-u", "user0:open")[1].count("HTTP/2 503") == 50
    assert "HTTP/2 429" in client.ask(*at_once, "-u", "user0:" + "wrong" * 20)[1]
    swarm.docker(1, "service", "rm", "slow", "slower")


def test_grpc_gets_its_answers_streams_and_trailers_through_an_h2c_route(client: Client):
    swarm = client.swarm
    packages = sysconfig.get_path("platlib")
    grpcio = (f"--mount=type=bind,src={packages},dst=/packages,ro", "--env=PYTHONPATH=/packages")
    route = ("--route=rpc.test:8000", "--route-protocol=h2c")
    create(swarm, "rpc", *grpcio, *route, server="route_grpc.py")
    as_grpc = ("-H", "Content-Type: application/grpc", "-H", "TE: trailers", "-d", "")
    client.awaits(200, "https://rpc.test/Shop/None", *as_grpc)
    argv = [sys.executable, "-m", "tests.real.route_grpc", str(client.ca), swarm.ip(2), "rpc.test"]
    seen = json.loads(swarm.lab.run(swarm.host(OUTSIDE), argv))
    swarm.docker(1, "service", "rm", "rpc")
    assert seen == {
        "unary": ["hello", "OK", "", {"client": swarm.ip(OUTSIDE)}],
        "stream": ["one", "two", "OK", "", {}],
        "refused": ["NOT_FOUND", "no such cart", {"cart": "7"}],
        "broken off": ["one", "NOT_FOUND", "no such cart", {"cart": "7"}],
    }


def test_options_guard_a_route_and_a_bad_one_leaves_the_others_alone(
    client: Client, tmp_path: Path
):
    swarm = client.swarm
    url = "https://shop.test/api"
    ann = ("-u", "ann:open")
    options = ("--route-auth=users", "--route-max-body=1k", "--route-certificate=tls")
    swarmd(swarm, "service", "update", "-d", *options, "api")
    client.awaits(503, url)
    closed = "it is closed: secret users does not exist: create it"
    for command in (("route", "ls"), ("service", "explain", "api"), ("doctor",)):
        assert closed in " ".join(swarmd(swarm, *command).split())
    assert client.told("https://shop.test/")["name"] == "web"
    (api,) = swarm.running("api")
    web = swarm.running("web")[0]
    address = "{{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}"
    address = swarm.engine_docker(api.place, "inspect", "-f", address, api.container_id).strip()
    direct = f"nc -w1 {address} 8000 </dev/null; echo $?"
    assert swarm.engine_docker(web.place, "exec", web.container_id, "sh", "-c", direct) == "1\n"

    swarmd(swarm, "secret", "create", "users", "-", text=USERS)
    client.awaits(401, url, "-u", "ann:wrong")
    assert client.told(url, *ann)["name"] == "api"
    assert client.ask(url, *ann, "--http1.1", "-d", "x" * 2000)[0] == 413
    assert (
        client.ask(url, *ann, "--http1.1", "-H", "Transfer-Encoding: chunked", "-d", "x" * 2000)[0]
        == 413
    )

    own = tmp_path / "own.pem"
    key = tmp_path / "key.pem"
    request = "openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=own -addext"
    names = "subjectAltName=DNS:shop.test,DNS:*.shop.test"
    subprocess.run([*request.split(), names, "-out", own, "-keyout", key], check=True)
    swarmd(swarm, "secret", "create", "tls", "-", text=key.read_text() + own.read_text())
    client.awaits(200, "https://shop.test/", "--cacert", str(own))
    assert client.ask("https://eu.shop.test/")[0] == 200, "the certificate is for api's host only"

    options = ("--route-cookie=task", "--route-allow=192.0.2.0/24", "--route-http=serve")
    swarmd(swarm, "service", "update", "-d", *options, "web")
    forwarded = ("http://eu.shop.test/", "-H", "X-Forwarded-For: 192.0.2.1")
    client.awaits(403, *forwarded)
    swarmd(swarm, "swarm", "update", "--trusted-proxies", swarm.ip(OUTSIDE))
    client.awaits(200, *forwarded)
    assert client.told(*forwarded)["x-real-ip"] == "192.0.2.1"
    jar = ("-b", str(tmp_path / "jar"), "-c", str(tmp_path / "jar"))
    assert len({client.told(*forwarded, *jar, node=n)["task"] for n in (1, 1, 2, 2, 3, 3)}) == 1


def test_a_task_does_not_pass_for_a_proxy_of_a_trusted_network(client: Client):
    swarm = client.swarm
    forged = "X-Forwarded-For: 192.0.2.7"
    create(swarm, "near", "--route=near.test:8000", "--route-http=serve", "--route-allow=192.0.2.7")
    swarmd(swarm, "swarm", "update", "--trusted-proxies=0.0.0.0/0")
    client.awaits(200, "http://near.test/", "-H", f"{forged}, 198.51.100.1")
    (task,) = swarm.running("near")
    for node in swarm.numbers:
        wget = f"wget -Y off -O- --header 'Host: near.test' --header '{forged}' {swarm.ip(node)} 2>&1; true"
        assert "403" in swarm.engine_docker(task.place, "exec", task.container_id, "sh", "-c", wget)
    swarmd(swarm, "swarm", "update", "--trusted-proxies=")
    swarm.docker(1, "service", "rm", "near")


def test_forward_auth_wakes_its_service_and_follows_its_tasks(client: Client):
    swarm = client.swarm
    url = "https://admin.test/"
    scaling = ("--replicas=0", "--autoscale=requests=50", "--min=0", "--max=1")
    create(swarm, "sso", "--route=sso.test:8000", *scaling)
    auth = ("--route-forward-auth=sso:8000/verify", "--route-forward-auth-headers=Server")
    create(swarm, "admin", "--route=admin.test:8000", "--route-redirect-from=www.admin.test", *auth)
    swarm.settled("admin", 1)
    client.awaits(308, "https://www.admin.test/")
    assert "Python" in client.told("https://www.admin.test/", "-L", "-HServer: forged")["server"]
    assert client.ask(f"https://{swarm.ip(1)}/", "-k", "-HHost: admin.test")[0] == 200
    swarmd(swarm, "service", "update", "-d", "--env-add=STATUS=401", "--route-rate=99/s", "sso")
    client.awaits(401, url)
    swarm.docker(1, "service", "rm", "sso")
    client.awaits(503, url)
    assert "its auth service sso does not exist" in swarmd(swarm, "route", "ls")
    swarm.docker(1, "service", "rm", "admin")


def test_traefiks_labels_become_routes_and_none_opens_a_guarded_path(client: Client):
    swarm = client.swarm
    url = "https://old.test"
    host = "Host(`old.test`)"
    labels = {
        "services.old.loadbalancer.server.port": "8000",
        "routers.all.rule": host,
        "routers.admin.rule": f"{host} && PathPrefix(`/admin`)",
        "routers.admin.middlewares": "users,strip",
        "routers.up.rule": f"{host} && Path(`/admin/up`)",
        "routers.up.priority": "99",
        "routers.sso.rule": f"{host} && PathPrefix(`/sso`)",
        "routers.sso.middlewares": "sso@file",
        "routers.board.rule": f"{host} && PathPrefix(`/dashboard`)",
        "routers.board.service": "api@internal",
        "middlewares.users.basicauth.users": USERS,
        "middlewares.strip.stripprefix.prefixes": "/admin",
    }
    flags = (f"--label=traefik.http.{key}={value}" for key, value in labels.items())
    create(swarm, "old", "--label=traefik.enable=true", *flags)
    swarmd(swarm, "swarm", "update", "--traefik-labels")
    client.awaits(200, url)
    wanted = {
        200: ("/admi", "/admin/up", "/a%20b//c", "/a;b=c/d%5ce"),
        400: (
            "/%61dmin/%zz",
            "/admin/up%00",
            "/x%2f..%2fadmin",
            "/x%5c..%5cadmin",
            "/admin../x",
            "/;x/admin",
            "/;x%2fy/admin",
            "/%5cadmin",
        ),
        401: ("/admin", "/admin.php", "/%61dmin", "//admin", "/admin/up/", "/admin/up/%3f"),
        503: ("/sso", "/ssology", "/dashboard"),
    }
    for status, paths in wanted.items():
        options = ("--path-as-is", "-u", "ann:wrong" if status == 401 else "ann:open")
        assert {p: client.ask(url + p, *options)[0] for p in paths} == dict.fromkeys(paths, status)
    assert client.told(f"{url}/admin/users", "-u", "ann:open")["path"] == "/users"
    assert "has the middleware sso@file" in swarmd(swarm, "route", "ls")
    swarm.docker(1, "service", "rm", "old")


def test_a_request_waits_for_a_service_at_zero(client: Client):
    swarm = client.swarm
    scaling = ("--autoscale=requests=50", "--min=0", "--max=2")
    create(swarm, "lazy", "--replicas=0", "--route=lazy.test:8000", *scaling)
    client.awaits(308, "http://lazy.test/")
    assert not swarm.running("lazy")
    assert client.told("https://lazy.test/", "-d", "order", node=3)["name"] == "lazy"
    (row,) = (line for line in swarmd(swarm, "route", "ls").splitlines() if "lazy" in line)
    assert row.split()[:6] == ["lazy.test", "lazy:8000", "1", "swarm", "CA", "-"]
    assert int(row.split()[6]) >= 4


def test_a_websocket_reaches_the_task_of_an_h2c_route_by_http1(client: Client):
    swarm = client.swarm
    key = "Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ=="
    create(swarm, "chat", "--route=chat.test:8000", "--route-protocol=h2c")  # it has no HTTP/2
    headers = ("Connection: Upgrade", "Upgrade: websocket", key)
    upgrade = ("--http1.1", "-m3", *(f"-H{one}" for one in headers))
    swarm.eventually("it is open", lambda: client.ask("https://chat.test/", *upgrade)[0] == 101)
    swarm.docker(1, "service", "rm", "chat")


def test_a_service_gets_its_host_port_from_the_proxy_and_keeps_it_without_tasks(client: Client):
    swarm = client.swarm

    def has_proxy(number: int) -> bool:
        return "haproxy" in swarm.lab.run(swarm.host(number), ["ss", "-Htlnp", "sport = :80"])

    def await_edge() -> None:
        (task,) = swarm.settled("edge", 1)
        name = task.container_id[:12]
        swarm.eventually("it answers", lambda: swarm.asked(OUTSIDE, swarm.ip(2), 80) == name)

    flags = ("--publish=mode=host,published=80,target=80", "--constraint=node.labels.edge==yes")
    swarm.docker(1, "service", "create", "-d", "--name=edge", *flags, "busybox", "sh", "-c", WEB)
    try:
        assert has_proxy(2)
        swarm.docker(1, "node", "update", "--label-add=edge=yes", swarm.host(2))
        await_edge()
        swarm.docker(1, "service", "scale", "-d", "edge=0")
        swarm.settled("edge", 0)
        assert not any(has_proxy(2) for _ in attempts(3))
        swarm.docker(1, "service", "scale", "-d", "edge=1")
        await_edge()
        assert not swarm.docker(1, "service", "ps", "--format={{.Error}}", "edge").strip()
        assert [has_proxy(number) for number in swarm.numbers] == [True, False, True]
    finally:
        swarm.docker(1, "service", "rm", "edge")
        swarm.docker(1, "node", "update", "--label-rm=edge", swarm.host(2))
    swarm.eventually("the proxy has the port again", lambda: has_proxy(2))


def test_the_proxy_comes_back_after_a_crash_and_ends_with_the_last_route(client: Client):
    swarm = client.swarm
    listening = swarm.lab.run(swarm.host(3), ["ss", "-Htlnp", "sport = :443"])
    pid = listening.partition("pid=")[2].partition(",")[0]
    swarm.lab.run(swarm.host(3), ["sh", "-c", f"kill -KILL {int(pid)}"])
    client.awaits(308, "http://lazy.test/")
    swarm.docker(1, "service", "rm", "web", "api", "lazy")
    client.awaits(0, "http://lazy.test/")
