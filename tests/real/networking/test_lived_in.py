"""A host as its administrator has made it: with a firewall, a DNS server and routes of its own."""

import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.real.swarm import SLEEP, WEB, RealSwarm
from tools.lab.lab import Lab

pytestmark = pytest.mark.real

#: What ufw lets in from the start, and the ports that README names.
_INPUT = (
    "-i lo -j ACCEPT",
    "-m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT",
    "-p tcp --dport 2377 -j ACCEPT",
    "-p udp -m multiport --dports 7946,4789 -j ACCEPT",
)
_CREATE = ("service", "create", "--detach", "--network", "between")
_FORM = "{{range .IPAM.Config}}{{.Subnet}}{{end}}"


@pytest.fixture(scope="module")
def swarm(
    lab: Lab, engine_bin: Path, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[RealSwarm]:
    """One host whose INPUT is closed; host 4 may not reach what is published on port 53."""
    made = RealSwarm(lab, engine_bin / "docker", tmp_path_factory.mktemp("docker"), nodes=1)
    made.reset()
    lab.poweron(made.host(2))  # a client
    host = made.host(1)
    published = "-p tcp -m conntrack --ctorigdstport 53 --ctdir ORIGINAL"
    closed = f"-I DOCKER-USER -s {lab.ip(made.host(4))} {published} -j DROP"
    rules = ["-P INPUT DROP", *(f"-A INPUT {rule}" for rule in _INPUT), closed]
    for rule in rules:
        lab.run(host, ["iptables", *rule.split()])
    # dnsmasq listens on all addresses, too.
    serve_names(made, "0.0.0.0", "192.0.2.1")
    resolve_by(made, "127.0.0.1")
    lab.run(host, ["ip", "route", "add", "10.0.0.0/12", "via", made.ip(2)])
    made.form(managers=1)
    made.docker(1, "network", "create", "--driver", "overlay", "between")
    yield made
    made.power_off()


def serve_names(swarm: RealSwarm, address: str, told: str) -> None:
    """A DNS server on host 1, for as long as the host is on."""
    program = [sys.executable, "-m", "tests.real.nameserver", address, told]
    quiet = 'exec "$@" >/dev/null 2>&1 </dev/null'
    swarm.lab.run(swarm.host(1), ["setsid", "--fork", "sh", "-c", quiet, "sh", *program])


def resolve_by(swarm: RealSwarm, server: str) -> None:
    """What a DHCP client or a VPN does."""
    text = f"nameserver {server}\noptions ndots:5 timeout:1\n"
    swarm.lab.run(swarm.host(1), ["sh", "-c", "cat >/etc/resolv.conf"], text=text)


def test_names_resolve_and_closed_ports_stay_closed(swarm: RealSwarm) -> None:
    """Also once the rules were loaded again, and the daemon was restarted beside a published port 53."""
    web = ("--name", "web", "--hostname", "web", "--publish", "53:80")
    swarm.docker(1, *_CREATE, *web, "busybox", "sh", "-c", WEB)
    (task,) = swarm.settled("web", 1)

    def is_as_it_should_be() -> bool:
        # A question that is lost costs the engine four seconds.
        found = swarm.docker(1, "exec", task.container_id, "timeout", "3", "nslookup", "web")
        return "Name:\tweb" in found and swarm.answers(2, swarm.ip(1), 53)

    swarm.eventually("web has a name, and answers host 2", is_as_it_should_be)
    assert not swarm.answers(4, swarm.ip(1), 53)
    # As `netfilter-persistent reload` does, with rules that were saved before there was a swarm.
    host = swarm.host(1)
    saved = swarm.lab.run(host, ["iptables-save", "-t", "filter"]).splitlines()
    others = [line for line in saved if "SWARMD" not in line and "swb" not in line]
    swarm.lab.run(host, ["iptables-restore"], text="\n".join(others) + "\n")
    swarm.daemons[1].end()
    swarm.start()
    swarm.eventually("all is as before", is_as_it_should_be)
    assert not swarm.answers(4, swarm.ip(1), 53)


def test_outside_names_follow_the_hosts_name_servers(swarm: RealSwarm) -> None:
    swarm.docker(1, *_CREATE, "--name", "asks", *SLEEP)
    (task,) = swarm.settled("asks", 1)

    def is_told(address: str) -> bool:
        ask = ("exec", task.container_id, "timeout", "3", "nslookup", "-type=a", "example.org")
        return f"Address: {address}" in swarm.docker(1, *ask)

    swarm.eventually("the host's server is asked", lambda: is_told("192.0.2.1"))
    serve_names(swarm, "127.0.0.9", "192.0.2.9")
    resolve_by(swarm, "127.0.0.9")
    swarm.eventually("a container that runs asks the new one", lambda: is_told("192.0.2.9"))


def test_networks_leave_the_host_its_routes(swarm: RealSwarm) -> None:
    shown = [swarm.docker(1, "network", "inspect", "-f", _FORM, n) for n in ("ingress", "between")]
    assert [subnet.strip() for subnet in shown] == ["10.16.0.0/16", "10.17.0.0/24"]
