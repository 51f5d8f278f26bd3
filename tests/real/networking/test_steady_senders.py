"""UDP clients that never change their socket, as syslog, statsd and WireGuard do."""

import sys
from collections.abc import Iterator

import pytest

from tests.real import steady
from tests.real.swarm import RealSwarm
from tools.lab.waits import Promised

pytestmark = pytest.mark.real

#: The target port of `steady.create_service`, and the port that these tests publish.
INSIDE = 80
PORT = 5514
#: For each `ADDRESS,PORT` it keeps a file with the last answer, which is empty while none comes.
SENDER = """
import os, socket, sys, threading, time
def send(target):
    address, port = target.split(",")
    sock = socket.socket(socket.AF_INET6 if ":" in address else socket.AF_INET, socket.SOCK_DGRAM)
    sock.settimeout(0.3)
    sock.connect((address, int(port)))
    while True:
        try:
            sock.send(b"x")
            answer = sock.recv(99)
        except OSError:
            answer = b""
        with open(f"{sys.argv[1]}/.{target}", "wb") as file:
            file.write(answer)
        os.rename(file.name, f"{sys.argv[1]}/{target}")
        time.sleep(0.05)
for target in sys.argv[2:]:
    threading.Thread(target=send, args=(target,)).start()
"""


class Senders:
    """Outside, on host 1, and in a container there.  The only task is on host 2."""

    def __init__(self, swarm, folder):
        self.swarm = swarm
        self.folder = folder
        self.processes = []
        entries = [f(number) for f in (swarm.ip, swarm.ipv6) for number in swarm.numbers]
        self.mesh = [f"{address},{PORT}" for address in (*entries, "127.0.0.1", "::1")]
        self.virtual = []
        witness = swarm.settled(steady.WITNESS, 1)[0].container_id
        pid = swarm.docker(1, "inspect", "-f", "{{.State.Pid}}", witness).strip()
        self.in_container = ["nsenter", "-t", pid, "-n"]

    def start(self):
        self.virtual = [f"{address},{INSIDE}" for address in steady.virtual_ips(self.swarm)]
        self._start(4, [], self.mesh[:-2])
        self._start(1, [], self.mesh[-2:])
        self._start(1, self.in_container, self.virtual)

    def _start(self, number, enter, targets):
        argv = [*enter, sys.executable, "-c", SENDER, str(self.folder), *targets]
        self.processes.append(self.swarm.lab.popen(self.swarm.host(number), argv))

    def expect(self, targets, *, is_answered=True):
        """Wait until the current task answers all of them, or nobody answers any."""
        name = self.swarm.settled(steady.SERVICE, 1)[0].container_id[:12] if is_answered else ""

        def check():
            answers = {t: (self.folder / t).read_text() for t in targets}
            if any(name not in text or bool(text) != is_answered for text in answers.values()):
                raise OSError(answers)
            return True

        self.swarm.eventually(f"the answers are {name!r}", check, Promised(30))

    def expect_all(self):
        self.expect([*self.mesh, *self.virtual])


@pytest.fixture(scope="module")
def senders(lab, engine_bin, tmp_path_factory) -> Iterator[Senders]:
    swarm = RealSwarm(lab, engine_bin / "docker", tmp_path_factory.mktemp("docker"), nodes=2)
    swarm.reset()
    for number in (1, 2, 4):
        own = f"{swarm.ipv6(number)}/64"
        lab.run(swarm.host(number), ["ip", "address", "replace", own, "dev", "eth0", "nodad"])
        # A host's firewall tracks connections, whether or not swarmd has rules.
        lab.run(
            swarm.host(number), ["ip6tables", "-A", "INPUT", "-m", "conntrack", "--ctstate=NEW"]
        )
    swarm.form(managers=1)
    place = f"--constraint=node.hostname=={swarm.host(2)}"
    steady.create_service(swarm, "--detach", "--no-resolve-image", place, has_ipv6=True)
    steady.create_witness(swarm, 1)
    made = Senders(swarm, tmp_path_factory.mktemp("answers"))
    made.start()
    yield made
    for process in made.processes:
        process.kill()
        process.wait()
    swarm.power_off()


def update(senders, *flags):
    senders.swarm.docker(1, "service", "update", "--update-monitor=1s", *flags, steady.SERVICE)


def test_senders_from_before_the_port_was_published_are_served(senders):
    senders.expect(senders.mesh, is_answered=False)
    update(senders, f"--publish-add={PORT}:{INSIDE}/udp")
    senders.expect_all()


def test_they_reach_the_new_task_after_an_update(senders):
    update(senders, "--force")
    senders.expect_all()


def test_they_are_served_after_a_time_without_tasks(senders):
    update(senders, "--replicas=0")
    senders.expect([*senders.mesh, *senders.virtual], is_answered=False)
    flows = [*senders.in_container, "conntrack", "-L", "-p", "udp", "--dport", str(INSIDE)]
    # Another task may get the old backend's address.
    senders.swarm.eventually(
        "no flow leads to the old backend",
        lambda: senders.swarm.lab.run(senders.swarm.host(1), flows) == "",
        Promised(15),
    )
    update(senders, "--replicas=1")
    senders.expect_all()


def test_they_are_served_after_a_start_of_swarmd_without_its_rules(senders):
    swarm = senders.swarm
    swarm.daemons[1].end()
    tables = "nft list tables | grep -E ' swarmd(_flows)?$' | grep -v bridge"
    wipe = ["sh", "-c", f"{tables} | sed 's/^/delete /' | nft -f -; conntrack -F"]
    for enter in ([], senders.in_container):
        swarm.lab.run(swarm.host(1), [*enter, *wipe])
    senders.expect([*senders.mesh[-2:], *senders.virtual], is_answered=False)
    swarm.start(1)
    senders.expect_all()


def test_a_port_that_is_no_longer_published_is_left_to_the_host(senders):
    """Another UDP port stays published."""
    update(senders, f"--publish-rm={INSIDE}/udp", f"--publish-add=5516:{INSIDE}/udp")
    senders.expect(senders.mesh, is_answered=False)
    for number in senders.swarm.numbers:
        for family in ("ipv4", "ipv6"):
            flows = ["conntrack", "-L", "-f", family, "-p", "udp", "--dport", str(PORT), "-g"]
            assert senders.swarm.lab.run(senders.swarm.host(number), flows) == ""


def test_they_reach_a_port_with_mode_host_and_its_next_task(senders):
    targets = [f"{address},{PORT}" for address in (senders.swarm.ip(2), senders.swarm.ipv6(2))]
    port = f"mode=host,published={PORT},target={INSIDE},protocol=udp"
    update(senders, f"--publish-rm={INSIDE}/udp", f"--publish-add={port}")
    senders.expect(targets)
    update(senders, "--force")
    senders.expect(targets)
