"""Networks in which everybody has an IPv6 address as well."""

import sys
from functools import partial
from ipaddress import IPv4Address
from pathlib import Path

import pytest

from tests.real import steady
from tests.real.neighbours import CLOSED_PORT, OPEN_PORT, Neighbours, without_default_routes
from tests.real.swarm import DockerError, RealSwarm

pytestmark = [pytest.mark.real, pytest.mark.shares_swarm]

#: Listens on IPv6 alone.
_SERVE = "trap 'exit 0' TERM; httpd -f -p [::]:80 -h /etc & wait"


def test_tasks_and_containers_of_all_hosts_reach_one_another_by_ipv6(swarm: RealSwarm) -> None:
    create = ("network", "create", "-d", "overlay", "--attachable", "--ipv6")
    swarm.docker(1, *create, "--subnet", "fd00:66::/64", "six")
    serve = ("busybox", "sh", "-c", _SERVE)
    options = ("--mode=global", "--network=six", "--label=swarmd.ipv6=yes")
    swarm.docker(1, "service", "create", "--detach", "--name", "web", *options, *serve)
    tasks = swarm.settled("web", 3)
    form = "{{range .NetworkSettings.Networks}}{{.GlobalIPv6Address}}{{end}}"
    places = {swarm.docker(t.place, "inspect", "-f", form, t.container_id).strip() for t in tasks}
    assert len(places) == 3
    assert all(place.startswith("fd00:66::") for place in places)
    run = ("run", "--rm", "--network", "six", "busybox", "sh", "-c")

    def found() -> bool:
        asked = swarm.docker(3, *run, "nslookup -type=aaaa tasks.web")
        return places == {word for word in asked.split() if word.startswith("fd00:66::")}

    swarm.eventually("the names of all tasks have their addresses", found)
    for place in places:
        assert "localhost" in swarm.docker(3, *run, f"wget -qO- 'http://[{place}]/hosts'")

    form = "{{(index .Endpoint.VirtualIPs 1).Addr}}"
    vip = swarm.docker(1, "service", "inspect", "-f", form, "web").strip().removesuffix("/64")
    assert vip in swarm.docker(3, *run, "nslookup -type=aaaa web").split()
    swarm.docker(3, "run", "-d", "--name", "late", *serve)
    swarm.docker(3, "network", "connect", "six", "late")
    ask = ("sh", "-c", f"for i in 1 2 3; do timeout 5 wget -qO- [{vip}]/hostname || exit; done")

    def is_balanced(place: int, container: str) -> bool:
        return len(set(swarm.docker(place, "exec", container, *ask).split())) == 3

    def nft(command: str) -> str:
        pid = swarm.docker(3, "inspect", "-f", "{{.State.Pid}}", "late").strip()
        return swarm.lab.run(swarm.host(3), ["nsenter", "-t", pid, "-n", "nft", command])

    for client in [(3, "late"), *((task.place, task.container_id) for task in tasks)]:
        swarm.eventually(f"{client} reaches all tasks at {vip}", partial(is_balanced, *client))
    nft("delete table ip6 swarmd")
    swarm.eventually("the table is repaired", lambda: "ip6 swarmd\n" in nft("list tables"))
    swarm.eventually("it works again", partial(is_balanced, 3, "late"))
    swarm.docker(1, "service", "update", "-d", "--constraint-add", "node.id==none", "web")
    swarm.eventually("no backend is left", lambda: "dnat" not in nft("list table ip6 swarmd"))
    with pytest.raises(DockerError, match="refused"):
        swarm.docker(3, "exec", "late", *ask)
    swarm.docker(3, "network", "disconnect", "six", "late")
    swarm.eventually("the tables are removed", lambda: "swarmd" not in nft("list tables"))
    swarm.docker(3, "rm", "-f", "late")


#: $1 is the folder of `steady_clients`, $2 an address: one question by TCP and one by UDP.
_ASK = """
import sys
sys.path.insert(0, sys.argv[1])
from steady_clients import Datagrams, Stream
for kind in (Stream, Datagrams):
    client = kind(sys.argv[2], int(sys.argv[3]), is_kept=False)
    client.ask()
    print(client.last())
"""


def _answers(swarm: RealSwarm, number: int, address: str, port: int = steady.PORT) -> bool:
    """Whether the service answers a client on a host there, by TCP and UDP."""
    folder = str(Path(steady.__file__).parent)
    argv = [sys.executable, "-S", "-c", _ASK, folder, address, str(port)]
    return swarm.lab.run(swarm.host(number), argv, is_checked=False).count("last") == 2


@pytest.fixture
def served(swarm: RealSwarm) -> RealSwarm:
    """One task of a service that is published by TCP and UDP, and whose server listens on IPv4 alone."""
    swarm.add_ipv6()
    steady.create_service(swarm, "--detach")
    swarm.settled(steady.SERVICE, 1)
    return swarm


def test_a_visitor_is_seen_at_an_address_that_is_not_private(swarm: RealSwarm) -> None:
    """The server answers by its own network.  Some hosts have no IPv4 beyond their own network."""
    swarm.add_ipv6()
    neighbours = Neighbours(swarm, callers=(), server=3)
    for number in swarm.numbers:
        assert neighbours.read_visitor(number).is_global
        for port in (OPEN_PORT, CLOSED_PORT):
            own_program = swarm.asked(number, "[::1]", port)
            assert own_program == swarm.asked(number, "127.0.0.1", port)
            assert IPv4Address(own_program).is_private
    with without_default_routes(swarm):
        for number in swarm.numbers:
            assert neighbours.read_visitor(number).is_global


def test_a_closed_firewall_lets_clients_in_and_an_administrators_rules_hold(
    served: RealSwarm,
) -> None:
    """As with IPv4: what is published is open, unless DOCKER-USER says otherwise."""
    outside = served.numbers[-1] + 1
    served.eventually("it answers", partial(_answers, served, outside, served.ipv6(2)))

    def rule(*argv: str) -> None:
        served.lab.run(served.host(2), ["ip6tables", "-w", *argv])

    open_to = (("-i", "lo"), ("-p", "icmpv6"), ("-m", "conntrack", "--ctstate", "ESTABLISHED"))
    for some in open_to:
        rule("-A", "INPUT", *some, "-j", "ACCEPT")
    refused = ("-m", "conntrack", "--ctorigdstport", str(steady.PORT), "-j", "DROP")
    try:
        rule("-P", "INPUT", "DROP")
        assert _answers(served, outside, served.ipv6(2))
        rule("-I", "DOCKER-USER", *refused)
        assert not _answers(served, outside, served.ipv6(2))
        assert _answers(served, 2, "::1"), "the host's own programs are not forwarded"
        rule("-D", "DOCKER-USER", *refused)
        assert _answers(served, outside, served.ipv6(2))
    finally:
        rule("-P", "INPUT", "ACCEPT")
        for some in open_to:
            rule("-D", "INPUT", *some, "-j", "ACCEPT")
