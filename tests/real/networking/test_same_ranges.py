"""Hosts whose router leads to machines with the same addresses as the swarm's networks."""

import json
import subprocess
import sys
import time
from collections.abc import Iterator
from functools import partial

import pytest

from tests.real.swarm import RealSwarm
from tools.lab.waits import stretch

pytestmark = pytest.mark.real

#: The lab's host that is the router, and has the addresses of all machines behind it.
ROUTER = 4
#: In the ingress network, and in the network `back`.
OUTSIDE = ("10.0.5.20", "10.9.0.200")
OUTSIDE6 = "fd00:9::c8"
#: Answers with its own name, and with the address that it sees.
SERVER = """
import http.server, socket, sys
class Server(http.server.ThreadingHTTPServer):
    address_family = socket.AF_INET6
    server_bind = http.server.socketserver.TCPServer.server_bind
class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        client = self.client_address[0].removeprefix("::ffff:")
        self.wfile.write(f"HTTP/1.0 200 OK\\r\\n\\r\\n{sys.argv[1]} {client}".encode())
Server(("::", 8000), Handler).serve_forever()
"""
#: Speaks only after the file exists.
LATE_SERVER = """
import os, socket, sys, time
client, _ = socket.create_server(("", 8001)).accept()
open(sys.argv[1] + ".accepted", "w").close()
while not os.path.exists(sys.argv[1]):
    time.sleep(0.1)
client.sendall(b"HTTP/1.0 200 OK\\r\\n\\r\\nstill here")
client.recv(999)
"""
WEB = ("busybox", "sh", "-c", "echo task >/index.html; trap 'exit 0' TERM; httpd -f -h / & wait")
WGET = ("timeout", "5", "wget", "-qO-")
#: Only a full check notices a change of the host's routes.  The pause before it is fifty times a
#: check's duration, which is a second or two on an overloaded machine.
FULL_CHECK_S = 150
TRACES = (
    "ip rule; ip -6 rule; ip route show table all | grep 'table 52'; nft list tables | grep swarmd"
)


def shell(swarm, number, script):
    return swarm.lab.run(swarm.host(number), ["sh", "-c", script], is_checked=False).strip()


def ask(swarm, number, url, source=""):
    interface = source and f"--interface {source}"
    resolve = f"--connect-to ::{swarm.ip(number)}:" if url.startswith("https") else ""
    origin = ROUTER if source else number
    return shell(swarm, origin, f"curl -skg -m 2 {interface} {resolve} '{url}'")


def expect(swarm, answer, *question, limit_s=30):
    swarm.eventually(f"{question} gets {answer}", lambda: ask(swarm, *question) == answer, limit_s)


def add_machine(swarm, address):
    shell(swarm, ROUTER, f"ip address replace {address} dev lo")


def addresses_of(swarm, number, container):
    form = "{{json .NetworkSettings.Networks}}"
    networks = json.loads(swarm.engine_docker(number, "inspect", "-f", form, container)).values()
    return [network["IPAddress"] for network in networks]


@pytest.fixture(scope="module")
def hosts(lab, engine_bin, tmp_path_factory) -> Iterator[RealSwarm]:
    """Two hosts with strict reverse path filters.  They and the router have a web server."""
    made = RealSwarm(lab, engine_bin / "docker", tmp_path_factory.mktemp("docker"), nodes=2)
    made.reset()
    for number in (1, 2, ROUTER):
        shell(made, number, f"ip address replace {made.ipv6(number)}/64 dev eth0 nodad")
    for number in made.numbers:
        shell(made, number, f"ip route replace default via {made.ip(ROUTER)}")
        shell(made, number, f"ip route replace default via {made.ipv6(ROUTER)}")
        shell(made, number, "sysctl net.ipv4.conf.all.rp_filter=1 net.ipv4.conf.eth0.rp_filter=1")
    for address in (*OUTSIDE, OUTSIDE6):
        add_machine(made, address)
    servers = [
        lab.popen(made.host(n), [sys.executable, "-c", SERVER, name], output=subprocess.DEVNULL)
        for n, name in ((1, "host"), (2, "host"), (ROUTER, "outside"))
    ]
    yield made
    for server in servers:
        server.kill()
        server.wait()
    shell(made, ROUTER, "ip address flush dev lo scope global")
    made.power_off()


def test_a_session_survives_the_swarms_creation(hosts, tmp_path):
    """As the ssh session that runs `swarm init` does, whose server speaks next."""
    signal = tmp_path / "speak"
    server = hosts.lab.popen(hosts.host(1), [sys.executable, "-c", LATE_SERVER, str(signal)])
    curl = (
        f"curl -s -m 100 --retry 9 --retry-connrefused --interface {OUTSIDE[0]} {hosts.ip(1)}:8001"
    )
    client = hosts.lab.popen(hosts.host(ROUTER), curl.split(), output=subprocess.PIPE)
    try:
        hosts.eventually("it is connected", signal.with_suffix(".accepted").exists)
        hosts.form(managers=1)
        hosts.eventually(
            "the ingress network has its own table",
            lambda: "swb" in shell(hosts, 1, "ip route show table 5201"),
        )
        signal.touch()
        assert client.communicate(timeout=stretch(30))[0] == "still here"
    finally:
        for process in (server, client):
            process.kill()
            process.communicate()


@pytest.fixture(scope="module")
def swarm(hosts):
    """Host 2 has the only task, and so the only bridge of `back`."""
    if not hosts.daemons[1].socket_path.exists():
        hosts.form(managers=1)
    subnets = ("--subnet", "10.9.0.0/24", "--ipv6", "--subnet", "fd00:9::/64")
    hosts.docker(1, "network", "create", "-d", "overlay", "--attachable", *subnets, "back")
    ports = ("-p", "8080:80", "-p", "mode=host,published=8081,target=80")
    place = ("--network", "back", "--constraint", f"node.hostname=={hosts.host(2)}")
    create = ("service", "create", "--detach", "--no-resolve-image", *place)
    hosts.docker(1, *create, "--name", "ports", *ports, *WEB)
    hosts.docker(1, *create, "--name", "web", "-l", "swarmd.route=web.test:80", *WEB)
    for service in ("ports", "web"):
        hosts.settled(service, 1)
    return hosts


def task_addresses(swarm, service):
    """They also become those of machines behind the router."""
    addresses = addresses_of(swarm, 2, swarm.running(service)[0].container_id)
    for address in addresses:
        add_machine(swarm, address)
    return addresses


def check_clients(swarm, clients):
    for client in clients:
        for number in swarm.numbers:
            expect(swarm, f"host {client}", number, f"{swarm.ip(number)}:8000", client)
            expect(swarm, "task", number, f"{swarm.ip(number)}:8080", client)
            expect(swarm, "task", number, "https://web.test", client)
        expect(swarm, "task", 2, f"{swarm.ip(2)}:8081", client)


def test_clients_reach_hosts_ports_and_routes(swarm):
    check_clients(swarm, OUTSIDE)
    expect(swarm, f"host {OUTSIDE6}", 2, f"[{swarm.ipv6(2)}]:8000", OUTSIDE6)
    expect(swarm, "task", 2, f"[{swarm.ipv6(2)}]:8080", OUTSIDE6)


def test_so_does_a_client_with_the_address_of_a_task(swarm):
    check_clients(swarm, [*task_addresses(swarm, "web"), *task_addresses(swarm, "ports")])


def test_a_request_stays_in_the_overlay_while_its_task_has_no_route(swarm):
    """The proxy may learn of a task before the mesh does.  The stopped daemon repairs nothing."""
    task_addresses(swarm, "web")
    expect(swarm, "task", 1, "https://web.test", OUTSIDE[0])
    swarm.daemons[1].end()
    try:
        shell(swarm, 1, "ip route flush table 5201 proto 93")
        assert "via" not in shell(swarm, 1, "ip route show table 5201")
        time.sleep(1)  # the proxy closes its idle connections
        assert ask(swarm, 1, "https://web.test", OUTSIDE[0]) == "task"
    finally:
        swarm.start(1)
    check_clients(swarm, OUTSIDE)


def test_hosts_reach_machines_behind_the_router(swarm):
    for address in (*OUTSIDE, *task_addresses(swarm, "web")):
        for number in swarm.numbers:
            expect(swarm, f"outside {swarm.ip(number)}", number, f"{address}:8000")
    expect(swarm, f"outside {swarm.ipv6(2)}", 2, f"[{OUTSIDE6}]:8000")


def test_plain_containers_reach_them_and_see_their_addresses(swarm):
    serve = ("busybox", "httpd", "-f", "-vv", "-h", "/etc")
    swarm.engine_docker(2, "run", "-d", "--name", "plain", "-p", "8082:80", *serve)
    for address in OUTSIDE:
        asked = swarm.engine_docker(2, "exec", "plain", *WGET, f"{address}:8000")
        assert asked == f"outside {swarm.ip(2)}"
        assert "root" in ask(swarm, 2, f"{swarm.ip(2)}:8082/passwd", address)
        log = shell(swarm, 2, "cat " + swarm.engine_docker(2, "inspect", "-f{{.LogPath}}", "plain"))
        assert address in log
    swarm.engine_docker(2, "rm", "-f", "plain")


def test_tasks_still_reach_their_host_and_the_outside(swarm):
    wget = partial(swarm.docker, 2, "exec", swarm.running("web")[0].container_id, *WGET)
    for address, name in ((swarm.ip, "{}"), (swarm.ipv6, "[{}]")):
        assert wget(f"http://{name.format(address(2))}:8000").startswith("host ")
        assert wget(f"http://{name.format(address(ROUTER))}:8000").startswith("outside ")
    assert wget(f"http://{swarm.ip(2)}:8080") == "task\n"


def test_the_engines_proxy_reaches_tasks_and_standalone_containers(swarm):
    swarm.docker(2, "run", "-d", "--name", "alone", "--network", "back", "-p", "8083:80", *WEB)
    for port in (8080, 8081, 8083):
        for address in ("127.0.0.1", "[::1]"):
            expect(swarm, "task", 2, f"{address}:{port}")
    swarm.docker(2, "rm", "-f", "alone")


@pytest.mark.parametrize("change", ["del default", "add blackhole 10.0.0.0/9"])
def test_ports_answer_on_a_host_without_a_way_to_those_ranges(swarm, change):
    shell(swarm, 2, f"ip route {change}")
    try:
        for address in ("127.0.0.1", swarm.ip(2)):
            expect(swarm, "task", 2, f"{address}:8080", limit_s=FULL_CHECK_S)
        expect(swarm, "task", 2, "https://web.test", swarm.ip(ROUTER))
    finally:
        shell(swarm, 2, "ip route del blackhole 10.0.0.0/9")
        shell(swarm, 2, f"ip route replace default via {swarm.ip(ROUTER)}")
    check_clients(swarm, OUTSIDE)


def test_a_deleted_table_and_a_restored_route_are_repaired(swarm):
    shell(swarm, 2, "nft delete table ip swarmd_routing")
    shell(swarm, 2, "ip route add $(ip route show table 5201 10.9.0.0/24 | cut -d' ' -f1-3)")
    expect(swarm, "task", 2, f"{swarm.ip(2)}:8080", OUTSIDE[0], limit_s=FULL_CHECK_S)
    check_clients(swarm, OUTSIDE)


def test_a_host_answers_after_a_reboot_though_no_manager_does(swarm):
    swarm.daemons[1].end()
    swarm.lab.poweroff(swarm.host(2))
    swarm.lab.poweron(swarm.host(2))
    shell(swarm, 2, f"ip route replace default via {swarm.ip(ROUTER)}")
    assert "swb" in shell(swarm, 2, f"ip route get {OUTSIDE[0]}")
    swarm.start(2)
    for address in OUTSIDE:
        ping = f"busybox ping -c1 -W1 -I {address} {swarm.ip(2)} >/dev/null && echo yes"
        swarm.eventually("it answers", lambda ping=ping: shell(swarm, ROUTER, ping) == "yes")
    swarm.start(1)
    expect(swarm, "task", 2, f"{swarm.ip(2)}:8080", OUTSIDE[0])


def test_leaving_removes_the_rules_and_tables(swarm):
    swarm.docker(2, "swarm", "leave")
    assert shell(swarm, 2, TRACES) == shell(swarm, ROUTER, TRACES)
