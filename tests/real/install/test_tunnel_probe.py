"""The test of tunnels that `node add`, `node upgrade` and a take-over share, in network namespaces.

The hosts `a` and `b` are on a switch with a router, behind which is the host `nat`.
"""

import contextlib
import subprocess
import sys
from collections.abc import Iterator

import pytest

from swarmd.cli.commands.hosts import remote, tunnel_ends, tunnels
from swarmd.cli.commands.hosts.tunnel_ends import End
from swarmd.model.networking.encryption import Encryption
from tools.lab.shell import sh

pytestmark = pytest.mark.real

IPV4 = {"a": "192.0.2.1", "b": "192.0.2.2", "nat": "192.0.2.3"}
IPV6 = {"a": "2001:db8::1", "b": "2001:db8::2"}
ROUTER = """
ip link add lan up type bridge
ip link add name to-a master lan up type veth peer name eth0 netns {a}
ip link add name to-b master lan up type veth peer name eth0 netns {b}
ip link add home up type veth peer name eth0 netns {nat}
ip addr add 192.0.2.3/24 dev lan
ip addr add 192.168.0.1/24 dev home
echo 1 >/proc/sys/net/ipv4/ip_forward
nft 'add table ip t; add chain ip t c {{ type nat hook postrouting priority 100; }}
  add rule ip t c ip saddr 192.168.0.2 masquerade random'
"""
CARDS = {
    "a": "ip addr add 192.0.2.1/24 dev eth0; ip addr add 2001:db8::1/64 dev eth0 nodad",
    "b": "ip addr add 192.0.2.2/24 dev eth0; ip addr add 2001:db8::2/64 dev eth0 nodad",
    "nat": "ip addr add 192.168.0.2/24 dev eth0; ip route add default via 192.168.0.1",
}
STATEFUL = "ct state established accept; meta l4proto udp drop"
CLOSED = "udp dport 51820 drop"
HOLD_PORT = """
import socket, sys
held = socket.socket(type=socket.SOCK_DGRAM)
held.bind(("", 51820))
print(flush=True)
sys.stdin.read()
"""


class Hosts:
    def __init__(self, stack: contextlib.ExitStack) -> None:
        self._stack = stack
        #: Shell functions that stand for programs, by host.  No systemd of this machine is asked.
        self.programs = dict.fromkeys(IPV4, "systemctl() { :; }")
        hold = ("unshare", "--net", "sh", "-c", "echo; exec cat")
        self._pids = {name: self._start(*hold) for name in (*IPV4, "router")}
        self.run("router", ROUTER.format(**self._pids))
        for name, script in CARDS.items():
            self.run(name, f"ip link set eth0 up; {script}")

    def _start(self, *argv: str) -> int:
        process = subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        assert self._stack.enter_context(process).stdout.readline()
        return process.pid

    def _enter(self, name: str) -> tuple[str, ...]:
        return "nsenter", "--net", f"--target={self._pids[name]}"

    def run(self, name: str, script: str) -> None:
        sh(*self._enter(name), "sh", "-ec", script)

    def build_argv(self, name: str, script: str) -> tuple[str, ...]:
        return *self._enter(name), "sh", "-c", f"{self.programs[name]}\n{script}"

    def filter(self, name: str, rules: str) -> None:
        chain = f"chain c {{ type filter hook input priority 0; {rules}; }}"
        self.run(name, f"nft 'table inet t {{ {chain}; }}'")

    def hold_port(self, name: str) -> None:
        self._start(*self._enter(name), sys.executable, "-c", HOLD_PORT)


@pytest.fixture
def hosts(monkeypatch: pytest.MonkeyPatch) -> Iterator[Hosts]:
    with contextlib.ExitStack() as stack:
        hosts = Hosts(stack)
        monkeypatch.setattr(remote, "build_argv", hosts.build_argv)
        monkeypatch.setattr(tunnels, "_PROBE_TIMEOUT_S", 4)
        # Whether this machine has WireGuard or a node of its own must not matter.
        survey = tunnel_ends.SURVEY.replace("/var/lib/swarmd", "/nonexistent")
        monkeypatch.setattr(tunnel_ends, "SURVEY", f"{survey}\necho swarmd.wireguard=yes")
        yield hosts


def check(addresses: dict[str, str]) -> list[str]:
    ends = [End(name, address, gets_tools=True) for name, address in addresses.items()]
    return tunnels.check(tunnels.find_pairs(ends, (), Encryption.PUBLIC), (), "Or do without")


@pytest.mark.usefixtures("hosts")
def test_a_host_behind_nat_passes() -> None:
    assert check(IPV4) == []


@pytest.mark.parametrize("addresses", [{"a": IPV4["a"], "b": IPV4["b"]}, IPV6])
def test_two_stateful_firewalls_pass(hosts: Hosts, addresses: dict[str, str]) -> None:
    hosts.filter("a", STATEFUL)
    hosts.filter("b", STATEFUL)
    assert check(addresses) == []


@pytest.mark.parametrize("addresses", [IPV4, IPV6])
def test_a_closed_port_is_refused(hosts: Hosts, addresses: dict[str, str]) -> None:
    hosts.filter("a", CLOSED)
    refusal, _ = check(addresses)
    assert refusal.startswith(f"No tunnel is possible between a ({addresses['a']}) and b")
    assert "open 51820/udp" in refusal


def test_only_the_nodes_own_link_may_have_the_port(hosts: Hosts) -> None:
    hosts.hold_port("b")
    refusal, _ = check(IPV4)
    assert refusal.startswith("On b, python")
    hosts.run("b", "ip link add swg0 up type bridge")
    hosts.programs["b"] += "; wg() { echo 51820; }"
    assert check(IPV4) == []


def test_the_daemons_flags_give_the_port_and_the_data_path(hosts: Hosts, tmp_path) -> None:
    (tmp_path / "node.json").write_text('{\n "data_path_address": "192.0.2.2",\n "home": ""\n}')
    unit = f"argv[]=/usr/bin/swarmd daemon --state-dir {tmp_path} --encrypted-port=51999 ; pid=0"
    hosts.programs["b"] = f'systemctl() {{ case "$*" in *ExecStart*) echo "{unit}"; esac; }}'
    hosts.hold_port("b")
    hosts.filter("b", CLOSED)
    assert check({"a": IPV4["a"], "b": "10.0.0.2"}) == []
