"""Hosts with public addresses encrypt all traffic between them, without any flag."""

import compileall
import os
import signal
import subprocess
import sys
from functools import partial

import pytest

from tests.real.networking.wiretap import SECRET, await_enforcement, takes_clear_frames, tapped
from tests.real.routed import OUTSIDE, swarmd
from tests.real.swarm import DockerError, RealSwarm
from tests.real.versions import LATEST, SOURCE, unpacked
from tools.lab.lab import Lab
from tools.lab.records import EngineOptions
from tools.lab.shell import ip_batch

pytestmark = pytest.mark.real

#: The page has the secret, in segments of the full size.  Port 81 sends it without an end.
SERVER = f"""
yes {SECRET} | head -n 3000 >/var/www/index.html; httpd -p 80 -h /var/www
while :; do cat /var/www/index.html; sleep 0.1; done | nc -lp 81 &
trap 'exit 0' TERM; sleep 1000000 & wait
"""
PAGE = f"{SECRET}\n" * 3000
CLOSED = """table inet closed {
    chain input { type filter hook input priority 0; udp dport 51820 drop; }
}"""
LOSES_FRAGMENTS = """table ip lossy {
    chain prerouting { type filter hook prerouting priority -500; ip frag-off & 0x1fff != 0 drop; }
}"""


@pytest.fixture(scope="module")
def public_lab(engine_bin):
    made = Lab(f"p{os.environ.get('SWARMD_TEST_LAB', 'test')}")
    made.destroy()
    try:
        engine = EngineOptions(program=str(engine_bin / "dockerd"))
        made.create(3, engine=engine, subnet="203.0.113.0/24")
        made.create(OUTSIDE)
        yield made
    finally:
        made.destroy()


@pytest.fixture
def swarm(public_lab, engine_bin, tmp_path):
    made = RealSwarm(public_lab, engine_bin / "docker", tmp_path)
    made.reset()
    return made


def close_port(swarm, number):
    swarm.lab.run(swarm.host(number), ["nft", "-f", "-"], text=CLOSED)


def open_port(swarm, number):
    swarm.lab.run(swarm.host(number), ["nft", "delete", "table", "inet", "closed"])


class Site:
    """A task on each host in one overlay.  That of host 2 has a port and a route."""

    def __init__(self, swarm):
        self.swarm = swarm
        swarm.docker(1, "network", "create", "-d", "overlay", "back")
        for number in swarm.numbers:
            public = ("-p=8080:80", "--label=swarmd.route=shop.test:80") if number == 2 else ()
            place = f"--constraint=node.hostname=={swarm.host(number)}"
            options = ("-d", "--no-resolve-image", f"--name=web{number}", "--network=back", place)
            swarm.docker(1, "service", "create", *options, *public, "busybox", "sh", "-c", SERVER)
        self.tasks = {number: swarm.settled(f"web{number}", 1)[0] for number in swarm.numbers}

    def run(self, number, script, *flags):
        container = self.tasks[number].container_id
        return self.swarm.engine_docker(number, "exec", *flags, container, "sh", "-c", script)

    def reaches(self, number, other):
        return self.run(number, f"timeout 3 wget -qO- web{other}") == PAGE

    def serves(self, number):
        """Whether a client gets the page from this node, by the port and by the route."""
        curl = [
            "curl",
            "-sk",
            "--noproxy",
            "*",
            "-m5",
            "--connect-to",
            f"::{self.swarm.ip(number)}:",
        ]
        ask = partial(self.swarm.lab.run, self.swarm.host(OUTSIDE))
        return all(ask([*curl, url]) == PAGE for url in ("http://any:8080", "https://shop.test"))

    def await_all_ways(self):
        for number, other in ((1, 2), (2, 3), (3, 1)):
            self.swarm.eventually(f"{number} reaches {other}", partial(self.reaches, number, other))
            self.swarm.eventually(f"{number} serves", partial(self.serves, number))

    def check_long_packets(self, number, other):
        """The first of them arrives, too."""
        for size in ("$(($(cat /sys/class/net/eth0/mtu) - 28))", "9000"):
            self.run(number, f"ping -c 1 -W 5 -s {size} tasks.web{other}")


def lose_a_fragment(site, number, other):
    """The other host gives up the rest of the packet, and would quote it in an ICMP error."""
    on_other = partial(site.swarm.lab.run, site.swarm.host(other))
    on_other(["sysctl", "net.ipv4.ipfrag_time=1"])
    on_other(["nft", "-f", "-"], text=LOSES_FRAGMENTS)
    site.run(number, f"ping -c 1 -W 1 -s 9000 tasks.web{other} || true")
    site.swarm.eventually(
        "it gives up", lambda: on_other(["nstat", "-asz", "IpReasmTimeout"]).split()[-2] != "0"
    )
    on_other(["nft", "delete", "table", "ip", "lossy"])


def count_fragments(swarm, number):
    """Those that a host has made, which a tap does not see inside the tunnel."""
    return int(swarm.lab.run(swarm.host(number), ["nstat", "-asz", "IpFragCreates"]).split()[-2])


def read_status(swarm):
    command = [sys.executable, "-m", "swarmd", "-H", swarm.daemons[1].url, "status"]
    return subprocess.run(command, capture_output=True, text=True, check=False).stdout


def test_nothing_between_them_is_readable_or_can_be_forged(swarm):
    with tapped(swarm, 1, 2, 3) as counts:
        swarm.form(managers=2)
        site = Site(swarm)
        site.await_all_ways()
        assert [count_fragments(swarm, number) for number in swarm.numbers] == [0, 0, 0]
        site.check_long_packets(1, 2)
        assert count_fragments(swarm, 1)
        lose_a_fragment(site, 1, 2)
        assert "encrypt" not in read_status(swarm)
        with pytest.raises(DockerError, match="51820/udp cannot be published"):
            swarm.docker(1, "service", "update", "-d", "--publish-add=51820:1/udp", "web1")

        swarm.daemons[3].end(signal.SIGKILL)
        swarm.lab.run(swarm.host(3), ["nft", "delete", "table", "ip", "swarmd_pairs"])
        site.run(3, "ping -c 1 -W 5 tasks.web1 || true")
        swarm.lab.run(swarm.host(3), ["ip", "link", "del", "swg0"])
        address = site.run(1, "hostname -i").strip()
        with pytest.raises(DockerError):
            site.run(3, f"ping -c 2 -W 1 {address}")
        swarm.start(3)
        swarm.lab.run(swarm.host(2), ["ip", "rule", "del", "lookup", "5203"])
        site.await_all_ways()
    assert counts["tunnel"]
    assert counts["readable"] == counts["vxlan"] == counts["fragments"] == 0, counts
    assert not takes_clear_frames(swarm, "back")
    assert not takes_clear_frames(swarm, "ingress")


def test_a_host_that_cannot_encrypt_is_refused(swarm):
    swarm.start(1, 2)
    swarm.docker(1, "swarm", "init", "--advertise-addr", swarm.ip(1))
    token = swarm.token("worker")
    close_port(swarm, 2)
    with pytest.raises(DockerError, match=r"open 51820/udp.*--encrypt-data=false"):
        swarm.join(2, token)
    assert list(swarm.node_states(1)) == [swarm.host(1)]
    assert "swg0" not in swarm.lab.run(swarm.host(2), ["ip", "link"])

    swarmd(swarm, "swarm", "update", "--encrypt-data=false")
    swarm.join(2, token)
    swarm.eventually("plain frames pass", partial(takes_clear_frames, swarm, "ingress"))


def test_a_worker_behind_nat_needs_no_encrypted_network(swarm):
    """As in a cloud, the address at which the others see it is on none of its links."""
    router = swarm.host(OUTSIDE)
    cable = f"link add lan up type veth peer name lan netns {swarm.host(3)}"
    ip_batch([cable, "addr add 192.168.3.1/24 dev lan"], router)
    private = [
        "link set lan up",
        "addr add 192.168.3.2/24 dev lan",
        "route add default via 192.168.3.1",
    ]
    ip_batch(["link set eth0 down", "addr flush dev eth0", *private], swarm.host(3))
    swarm.lab.run(router, ["sysctl", "net.ipv4.ip_forward=1"])
    swarm.lab.run(
        router,
        [
            "iptables",
            "-t",
            "nat",
            "-A",
            "POSTROUTING",
            "-s",
            "192.168.3.2",
            "-j",
            "MASQUERADE",
            "--random",
        ],
    )
    swarm.form(managers=1)
    site = Site(swarm)
    for number, other in ((3, 1), (1, 3), (2, 3)):
        swarm.eventually(f"{number} reaches {other}", partial(site.reaches, number, other))
        site.check_long_packets(number, other)


def test_data_paths_may_be_ipv6(swarm):
    swarm.add_ipv6()
    swarm.start()
    with tapped(swarm, 1) as counts:
        swarm.docker(1, "swarm", "init", "--advertise-addr", swarm.ipv6(1))
        for number in (2, 3):
            manager = f"[{swarm.ipv6(1)}]:2377"
            swarm.docker(number, "swarm", "join", "--token", swarm.token("worker"), manager)
        site = Site(swarm)
        site.await_all_ways()
        site.check_long_packets(1, 2)
    assert counts["tunnel"]
    assert counts["readable"] == counts["vxlan"] == 0

    # The kernel has now cached the plain routes, and must forget them at the switch.
    swarmd(swarm, "swarm", "update", "--encrypt-data=false")
    links = partial(swarm.lab.run, swarm.host(1), ["ip", "link"])
    swarm.eventually("the tunnel is gone", lambda: "swg0" not in links())
    site.await_all_ways()
    swarmd(swarm, "swarm", "update", "--encrypt-data")
    await_enforcement(swarm, "ip6")
    site.await_all_ways()


def test_an_upgrade_switches_each_pair_under_traffic(swarm, tmp_path):
    def upgrade(number):
        swarm.daemons[number].end()
        swarm.daemons[number].source = None
        swarm.start(number)

    def check_streams_go_on():
        for number in swarm.numbers:
            before = int(site.run(number, "wc -c </stream"))
            swarm.eventually(
                f"the connection of {number} goes on",
                lambda number=number, before=before: (
                    int(site.run(number, "wc -c </stream")) > before
                ),
            )

    def is_switched(number, other):
        routes = swarm.lab.run(swarm.host(number), ["ip", "route", "show", "table", "all"])
        return f"{swarm.ip(other)} dev swg0" in routes

    code = unpacked(LATEST / SOURCE, tmp_path / "release")
    assert compileall.compile_dir(code, quiet=1)
    for daemon in swarm.daemons.values():
        daemon.source = code
    swarm.form(managers=1)
    site = Site(swarm)
    with tapped(swarm, 1) as counts:
        site.await_all_ways()
    assert counts["readable"], "the release sends it plainly"
    containers = swarm.task_containers()
    for number, other in ((1, 2), (2, 3), (3, 1)):
        site.run(number, f"sleep 1000 | nc web{other} 81 >/stream", "-d")

    close_port(swarm, 3)
    upgrade(1)
    older = f"traffic with {swarm.host(2)} and {swarm.host(3)} is not encrypted"
    swarm.eventually("status names the older nodes", lambda: older in read_status(swarm))
    upgrade(2)
    upgrade(3)
    swarm.eventually("a proven pair switches", lambda: is_switched(1, 2) and is_switched(2, 1))
    swarm.eventually("status names the port", lambda: "51820/udp" in read_status(swarm))
    assert not is_switched(1, 3)
    assert not is_switched(3, 1)
    check_streams_go_on()
    assert takes_clear_frames(swarm, "back")

    open_port(swarm, 3)
    await_enforcement(swarm)
    assert not takes_clear_frames(swarm, "back")
    with tapped(swarm, 1, 2, 3) as counts:
        check_streams_go_on()
        site.await_all_ways()
    assert counts["readable"] == counts["vxlan"] == counts["fragments"] == 0, counts
    assert "encrypt" not in read_status(swarm)
    assert swarm.task_containers() == containers
