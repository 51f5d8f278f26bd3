"""Clients know only the floating address, while its holder is drained, hangs and dies.

The tests are one story.  The first host is the only manager, and has the site's task.  The other two
hold the address in turn: the second with the installed keepalived, and the third with Debian 13's.
"""

import contextlib
import json
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from swarmd.routes.haproxy.health import PATH
from swarmd.routes.haproxy.program import find_program
from tests.real.keepalived import NEWER, select_build
from tests.real.routed import OUTSIDE, Client, create, swarmd
from tests.real.swarm import DockerError
from tools.lab.waits import stretch

pytestmark = pytest.mark.real

BLOCK_VRRP = "nft 'table ip wall { chain input { type filter hook input priority 0; ip protocol 112 drop; }; }'"
FOLDER = "/run/swarmd-*-vrrp/keepalived"


class Site:
    def __init__(self, swarm, ca):
        self.swarm = swarm
        self.client = Client(swarm, ca)
        self.address = f"{swarm.ip(1).rpartition('.')[0]}.200"

    def shell(self, node, script):
        return self.swarm.lab.run(self.swarm.host(node), ["sh", "-c", script])

    def list_holders(self):
        swarm = self.swarm
        powered = (node for node in swarm.numbers if swarm.lab.init_pid(swarm.host(node)))
        return [node for node in powered if self.shell(node, f"ip address show to {self.address}")]

    def await_holder(self, *, unless=0):
        def find():
            holders = self.list_holders()
            return holders[0] if len(holders) == 1 and holders != [unless] else None

        return self.swarm.awaited(f"one holder other than {unless}", find)

    def await_health(self, node, status):
        url = f"http://{self.swarm.ip(node)}{PATH}"
        self.swarm.eventually(
            f"{url} gives {status}", lambda: self.client.ask(url, node=node)[0] == status
        )

    def read(self, node, name):
        return self.shell(node, f"cat {FOLDER}/{name} 2>/dev/null; true").strip()

    def await_ready(self, *nodes):
        self.swarm.eventually(
            "the routers are ready", lambda: all(self.read(n, "fitness") == "2" for n in nodes)
        )
        self.await_election(nodes[0])

    def await_election(self, node):
        self.shell(node, f"{sys.executable} -S {Path(__file__).with_name('vrrp_adverts.py')}")

    def read_retention(self, node):
        """What a hand-over changes on the host."""
        settings = "cat /proc/sys/net/ipv4/conf/eth0/arp_*"
        return self.shell(node, f"ip route show table local dev lo; {settings}")

    def update_node(self, node, flag):
        self.swarm.docker(1, "node", "update", flag, self.swarm.host(node))

    def has_problem(self, words):
        return words in json.dumps(self.swarm.daemons[1].get("/swarmd/problems"))

    @contextlib.contextmanager
    def asking(self):
        script = Path(__file__).with_name("floating_clients.py")
        seen = {}
        argv = [sys.executable, "-S", str(script), str(self.client.ca), self.address]
        command = self.swarm.lab.command(self.swarm.host(OUTSIDE), argv)
        with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as clients:
            assert clients.stdout.readline() == b"asking\n"
            yield seen
            seen |= json.loads(clients.communicate(timeout=stretch(60))[0])
        print(seen)  # noqa: T201 - for -rP


@pytest.fixture(scope="module")
def site(hosts, tmp_path_factory):
    program = tmp_path_factory.mktemp("build") / "swarmd"
    script = f'{select_build("debian-13")}\nexec {sys.executable} -m swarmd "$@"'
    program.write_text(f"#!/bin/sh -e\n{script}\n")
    program.chmod(0o700)
    hosts.daemons[3].binary = program
    hosts.reset()
    hosts.form(managers=1)
    site = Site(hosts, tmp_path_factory.mktemp("floating") / "ca.pem")
    place = f"--constraint=node.hostname=={hosts.host(1)}"
    create(hosts, "web", "--route=shop.test:8000", "--publish=8080:8000", place)
    hosts.settled("web", 1)
    site.client.ca.write_text(swarmd(hosts, "route", "ca"))
    site.client.awaits(200, "https://shop.test/")
    site.update_node(1, "--label-add=swarmd.proxy=no")
    swarmd(hosts, "swarm", "update", "--floating-address", site.address)
    site.await_ready(2, 3)
    for node in (2, 3):
        command_line = site.shell(node, f"cat /proc/$(cat {FOLDER}/parent.pid)/cmdline")
        assert (str(NEWER) in command_line) is (node == 3), command_line
    return site


def test_one_node_holds_it_and_answers_published_ports_too(site):
    holder = site.swarm.host(site.await_holder())
    site.swarm.eventually(
        "the holder is listed", lambda: f"held by {holder} (" in swarmd(site.swarm, "route", "ls")
    )
    for node in (*site.swarm.numbers, OUTSIDE):
        assert "web" in site.shell(node, f"curl -qsS --noproxy '*' -m10 {site.address}:8080")


def test_an_address_that_another_machine_has_is_refused(site):
    with pytest.raises(DockerError, match="is in use by the machine with the MAC address"):
        swarmd(site.swarm, "swarm", "update", "--floating-address", site.swarm.ip(OUTSIDE))


def test_other_peers_and_restarts_of_swarmd_and_the_engine_move_nothing(site):
    swarm = site.swarm
    holder = site.await_holder()
    with site.asking() as seen:
        site.update_node(1, "--label-rm=swarmd.proxy")
        site.await_ready(1)
        site.update_node(1, "--label-add=swarmd.proxy=no")
        swarm.daemons[holder].end()
        swarm.start(holder)
        swarm.lab.stop_engine(swarm.host(holder))
        swarm.lab.start_engine(swarm.host(holder))
        renewed_at = site.read(holder, "renewed-at")
        swarm.eventually("swarmd is back", lambda: site.read(holder, "renewed-at") != renewed_at)
        site.await_ready(holder)
    assert (site.list_holders(), seen["lost"]) == ([holder], [])


def test_no_request_fails_when_the_holder_is_drained(site):
    with site.asking() as seen:
        for _ in range(2):
            old = site.await_holder()
            (new,) = {2, 3} - {old}
            before = site.read_retention(old)
            swarmd(site.swarm, "node", "drain", site.swarm.host(old))
            assert (site.list_holders(), site.read_retention(old)) == ([new], before)
            site.await_health(old, 503)
            site.update_node(old, "--availability=active")
            site.await_health(old, 200)
            site.await_ready(old)
            assert site.list_holders() == [new]
    assert seen["lost"] == []


def test_a_swarmd_that_is_killed_in_a_hand_over_attracts_no_client_and_cleans_up(site):
    swarm = site.swarm
    old = site.await_holder()
    before = site.read_retention(old)
    site.update_node(old, "--availability=drain")
    swarm.eventually("the hand-over begins", lambda: site.read(old, "fitness") == "1")
    swarm.daemons[old].end(signal.SIGKILL)
    site.await_holder(unless=old)
    assert site.address in site.read_retention(old)
    probe = f"print(len(asyncio.run(probe('eth0', ['{site.address}']))['{site.address}']))"
    code = f"import asyncio; from swarmd.linux.networking.arp import probe; {probe}"
    assert site.shell(OUTSIDE, f'{sys.executable} -c "{code}"') == "1\n"
    site.update_node(old, "--availability=active")
    swarm.start(old)
    site.await_ready(old)
    assert site.read_retention(old) == before


def test_no_request_fails_when_the_holder_reboots(site):
    swarm = site.swarm
    old = site.await_holder()
    with site.asking() as seen:
        site.shell(old, f"{sys.executable} -m swarmd -H unix:///run/swarmd.sock node vacate")
        assert old not in site.list_holders()
        assert site.client.ask(f"https://shop.test{PATH}", node=old) == (503, "draining\n")
        swarm.lab.poweroff(swarm.host(old))
    swarm.lab.poweron(swarm.host(old))
    swarm.start(old)
    site.await_ready(old)
    assert (seen["lost"], old in site.list_holders()) == ([], False)


def test_it_leaves_a_node_whose_proxy_hangs_and_the_node_recovers(site):
    """No other proxy can start meanwhile.  One that did might answer before an election has ended."""
    old = site.await_holder()
    site.shell(old, f"mount --bind /bin/false {find_program()}")
    try:
        site.shell(old, r"kill -STOP $(ss -Htlnp sport = :443 | grep -oP 'pid=\K\d+')")
        site.await_holder(unless=old)
    finally:
        site.shell(old, f"umount --lazy {find_program()}")
    site.await_ready(old)


def test_a_killed_keepalived_is_replaced_and_its_peer_keeps_the_address(site):
    """The peer takes over while swarmd probes the address and the new router listens."""
    old = site.await_holder()
    killed = set(site.read(old, "*.pid").split())
    site.shell(old, f"kill -KILL {' '.join(killed)}")
    site.swarm.eventually(
        "it runs again", lambda: len(set(site.read(old, "*.pid").split()) - killed) == 2
    )
    site.await_ready(old)
    assert set(site.list_holders()) == {2, 3} - {old}


def test_it_leaves_a_node_whose_swarmd_stays_away(site):
    old = site.await_holder()
    site.swarm.daemons[old].end(signal.SIGKILL)
    site.shell(old, rf'cd {FOLDER}; echo "echo \$3 >$PWD/state" >>notify.sh')
    site.shell(old, f"cd {FOLDER}; echo $(($(cat renewed-at) - 30)) >renewed-at")
    new = site.await_holder(unless=old)
    site.swarm.eventually("its router stays out", lambda: site.read(old, "state") == "FAULT")
    site.shell(old, BLOCK_VRRP)  # as if its peers had dropped it
    site.await_election(new)
    holders = site.list_holders()
    site.shell(old, "nft delete table ip wall")
    site.swarm.start(old)
    assert holders == [new]
    site.await_ready(old)


def test_it_leaves_a_node_that_is_cut_off_from_the_tasks(site):
    old = site.await_holder()
    rules = "tcp dport 2377 drop; tcp sport 2377 drop; udp dport { 7946, 4789 } drop;"
    site.shell(old, BLOCK_VRRP.replace("ip protocol 112 drop;", rules))
    try:
        site.await_holder(unless=old)
    finally:
        site.shell(old, "nft delete table ip wall")
    site.await_ready(old)


def test_a_firewall_makes_two_holders_and_status_says_so(site):
    for node in (2, 3):
        site.shell(node, BLOCK_VRRP)
    site.swarm.eventually("two holders are listed", lambda: site.has_problem("2 nodes hold"))
    doctor = f"{sys.executable} -m swarmd -H unix:///run/swarmd.sock doctor 2>&1; true"
    remedy = "nft 'insert rule ip wall input ip protocol 112 accept'"
    assert remedy in site.shell(2, doctor)
    site.shell(2, remedy)
    assert remedy not in site.shell(2, doctor)
    for node in (2, 3):
        site.shell(node, "nft delete table ip wall")
    site.swarm.eventually("the problem ends", lambda: not site.has_problem("floating"))
    with site.asking() as seen:
        site.await_holder()
    assert seen["lost"] == []


def test_without_a_leader_it_survives_its_host_within_two_seconds(site):
    swarm = site.swarm
    old = site.await_holder()
    swarm.daemons[1].end()
    with site.asking() as seen:
        swarm.lab.poweroff(swarm.host(old))
        site.await_holder()
    with site.asking() as afterwards:
        swarm.start(1)
    assert (seen["pause_s"] <= 2, afterwards["lost"]) == (True, []), seen


def test_a_lone_holder_runs_its_program_and_releases_the_address_when_it_leaves(site):
    swarm = site.swarm
    holder = site.await_holder()
    program = swarm.lab.host_folder(swarm.host(holder)) / "claim"
    program.write_text('#!/bin/sh\necho "$@" >/run/claimed\n')
    program.chmod(0o700)
    daemon = swarm.daemons[holder]
    daemon.end()
    daemon.flags = ("--allow", f"floating-program={program}")
    swarm.start(holder)
    daemon.flags = ()
    site.address = "192.0.2.10"
    swarm.eventually(
        "it is the only candidate",
        lambda: swarm.daemons[1].get("/swarmd/routes")["Floating"]["Candidates"] == [daemon.host],
    )
    swarmd(swarm, "swarm", "update", "--floating-address", site.address)
    swarm.eventually(
        "the program has run",
        lambda: site.address in site.shell(holder, "cat /run/claimed 2>/dev/null; true"),
    )
    assert site.list_holders() == [holder]
    swarm.docker(holder, "swarm", "leave")
    assert (site.list_holders(), site.shell(holder, "ls /run | grep vrrp; true")) == ([], "")
