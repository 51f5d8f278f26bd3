"""A port with an address answers there and nowhere else, as real packets show."""

import json
import sys
from contextlib import contextmanager

import pytest

from tests.real import steady
from tests.real.routed import OUTSIDE, swarmd
from tests.real.shared_swarm import SharedSwarm
from tests.real.steady import PORT, SERVICE
from tests.real.swarm import RealSwarm

pytestmark = [pytest.mark.real, pytest.mark.shares_swarm]

#: Asks a port at each address, by TCP and UDP.  Prints what answered.
_ASK = """
import socket, sys
port, *addresses = sys.argv[1:]
for address in addresses:
    for name, kind in (("tcp", socket.SOCK_STREAM), ("udp", socket.SOCK_DGRAM)):
        with socket.socket(socket.AF_INET6 if ":" in address else socket.AF_INET, kind) as one:
            one.settimeout(1)
            try:
                one.connect((address, int(port)))
                one.send(b"1\\n")
                if one.recv(99):
                    print(f"{address}/{name}")
            except OSError:
                pass
"""
#: Makes the client outside send packets for 127.0.0.1 to a node.
_MISROUTE = """
echo 1 > /proc/sys/net/ipv4/conf/eth0/route_localnet
ip addr del 127.0.0.1/8 dev lo
ip route add 127.0.0.0/8 via {}
"""
_RESTORE = """
ip route del 127.0.0.0/8
ip addr add 127.0.0.1/8 dev lo
echo 0 > /proc/sys/net/ipv4/conf/eth0/route_localnet
"""


def answered(swarm: RealSwarm, number: int, *addresses: str, port: int = PORT) -> set[str]:
    argv = [sys.executable, "-S", "-c", _ASK, str(port), *addresses]
    return set(swarm.lab.run(swarm.host(number), argv).split())


def both(*addresses: str) -> set[str]:
    return {f"{address}/{protocol}" for address in addresses for protocol in ("tcp", "udp")}


def expect(swarm: RealSwarm, *, inside: set[str], outside: set[str]) -> None:
    """What answers on each node's loopback, and what answers the client outside."""
    public = [address(number) for address in (swarm.ip, swarm.ipv6) for number in swarm.numbers]

    def is_so() -> bool:
        found = [answered(swarm, n, "127.0.0.1", "::1") for n in swarm.numbers]
        return found == [inside] * len(found) and answered(swarm, OUTSIDE, *public) == outside

    swarm.eventually(f"only {inside} and {outside} answer", is_so)


@contextmanager
def misrouted(swarm: RealSwarm, number: int):
    swarm.lab.run(swarm.host(OUTSIDE), ["sh", "-ec", _MISROUTE.format(swarm.ip(number))])
    try:
        yield
    finally:
        swarm.lab.run(swarm.host(OUTSIDE), ["sh", "-ec", _RESTORE])


def publish(*ports: str, verb: str = "add") -> list[str]:
    return [f"--publish-{verb}={port}{end}" for port in ports for end in ("", "/udp")]


@pytest.fixture(scope="module")
def served(hosts: RealSwarm, shared: SharedSwarm):
    """A service on all addresses, with its task on host 2."""
    with shared.on(hosts):
        hosts.add_ipv6()
        steady.create_service(hosts, "--detach", f"--constraint=node.hostname=={hosts.host(2)}")
        hosts.settled(SERVICE, 1)
        yield hosts


def test_a_port_of_the_mesh_follows_its_addresses(served: RealSwarm):
    swarm = served
    update = ("service", "update", "--detach", SERVICE)
    public = [address(number) for address in (swarm.ip, swarm.ipv6) for number in swarm.numbers]
    expect(swarm, inside=both("127.0.0.1", "::1"), outside=both(*public))
    tasks = swarm.running(SERVICE)

    swarmd(swarm, *update, *publish(f"127.0.0.1:{PORT}:80"))
    expect(swarm, inside=both("127.0.0.1"), outside=set())
    assert f"127.0.0.1:{PORT}->80/tcp" in swarmd(swarm, "service", "ls")
    assert answered(swarm, 1, *public) == set(), "not from another node, nor from itself"
    for number in (1, 2):
        with misrouted(swarm, number):
            assert answered(swarm, OUTSIDE, "127.0.0.1", "127.93.0.1") == set()
    # The node's other addresses stay free, and the loopback is reserved.
    bind = "import socket, sys; socket.create_server((sys.argv[1], 8080)); print('bound')"
    for address, said in ((swarm.ip(1), "bound\n"), ("127.0.0.1", "")):
        argv = [sys.executable, "-S", "-c", bind, address]
        assert swarm.lab.run(swarm.host(1), argv, is_checked=False) == said

    swarm.docker(1, *update, "--label-add=by=docker")
    more = (f"[::1]:{PORT}:80", f"{swarm.ip(1)}:{PORT}:80", f"[{swarm.ipv6(2)}/127]:{PORT}:80")
    swarmd(swarm, *update, *publish(*more), *publish(f"127.0.0.1:{PORT}:80", verb="rm"))
    expect(swarm, inside=both("::1"), outside=both(swarm.ip(1), swarm.ipv6(2), swarm.ipv6(3)))

    swarm.docker(1, "service", "rollback", "--detach", SERVICE)
    expect(swarm, inside=both("127.0.0.1"), outside=set())
    swarm.daemons[3].end()
    swarm.start(3)
    expect(swarm, inside=both("127.0.0.1"), outside=set())
    assert swarm.running(SERVICE) == tasks
    assert "WARNING: published" not in swarm.docker(1, "info", "--format", "{{.Warnings}}")


def test_a_port_of_mode_host_is_bound_on_the_matching_addresses(served: RealSwarm):
    swarm = served
    port = 8090
    update = ("service", "update", "--quiet", "--update-monitor=1s", SERVICE)

    def add(*addresses: str) -> list[str]:
        flag = f"--publish-add=mode=host,published={port},target=80"
        return [f"{flag},protocol={p},host_ip={a}" for a in addresses for p in ("tcp", "udp")]

    def found() -> tuple[set[str], set[str]]:
        inside = answered(swarm, 2, "127.0.0.1", "::1", port=port)
        return inside, answered(swarm, OUTSIDE, swarm.ip(2), swarm.ipv6(2), port=port)

    swarmd(swarm, *update, *add("127.0.0.1", "::1", "198.51.100.0/24"))
    swarm.eventually("loopback answers", lambda: found() == (both("127.0.0.1", "::1"), set()))
    assert f"127.0.0.1:{port}->80/tcp" in swarmd(swarm, "service", "ps", SERVICE)
    with misrouted(swarm, 2):
        assert answered(swarm, OUTSIDE, "127.0.0.1", port=port) == set()

    # Only the label changes, through Docker's command.
    label = f"{swarm.ip(2)}/28:{port},{swarm.ip(2)}/28:{port}/udp"
    swarm.docker(1, *update, f"--label-add=swarmd.publish-on={label}")
    swarm.eventually("the prefix answers", lambda: found() == (set(), both(swarm.ip(2))))


def test_the_docker_command_opens_only_what_it_names(served: RealSwarm, tmp_path):
    swarm = served
    port = 8095
    guard = "swarmd.route-allow"
    file = tmp_path / "stack.yml"

    def write(labels: dict[str, str]) -> tuple[str, ...]:
        web = {
            "image": "busybox",
            "init": True,
            "command": ["httpd", "-f", "-p", "80"],
            "ports": [f"127.0.0.1:{port}:80"],
            "deploy": {"labels": labels},
        }
        file.write_text(json.dumps({"services": {"web": web}}))
        return ("stack", "deploy", "--detach", "--resolve-image=never", "-c", str(file), "kept")

    def read_labels() -> dict[str, str]:
        return json.loads(swarm.docker(1, "service", "inspect", "kept_web"))[0]["Spec"]["Labels"]

    swarmd(swarm, *write({guard: "192.0.2.7"}))
    swarm.eventually("loopback answers", lambda: bool(answered(swarm, 1, "127.0.0.1", port=port)))
    swarm.docker(1, *write({}))
    assert {guard, "swarmd.publish-on"} <= read_labels().keys()
    assert not answered(swarm, OUTSIDE, swarm.ip(1), port=port)

    swarm.docker(1, "service", "update", "--detach", f"--label-rm={guard}", "kept_web")
    assert guard not in read_labels()
    swarm.docker(1, *write({"swarmd.publish-on": f"0.0.0.0:{port}"}))
    swarm.eventually("it is open", lambda: bool(answered(swarm, OUTSIDE, swarm.ip(1), port=port)))
