"""Names while hosts are cut off from one another, and after: 3 seconds later none is stale or missing."""

import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from typing import NamedTuple

import pytest

from tests.real.swarm import SLEEP, RealSwarm

pytestmark = pytest.mark.real

NET = "cut"
#: Everybody calls the others dead by then.  Connections live on for a while, and end after 8 seconds.
SHORT_S = 5.0
LONG_S = 15.0
SOON_S = 3.0
#: Names are looked at for so long after a cut.
AFTER_S = 8.0
#: Asks for the addresses of a name five times a second; a line for each answer: when it was asked, and
#: the addresses.
ASKER = """
import socket, struct, sys, time
name = b"".join(bytes([len(part)]) + part.encode() for part in sys.argv[1].split(".")) + b"\\0"
asking = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
asking.settimeout(0.5)
for number in range(1, 1000):
    began = time.perf_counter()
    question = struct.pack("!6H", number, 256, 1, 0, 0, 0) + name + struct.pack("!2H", 1, 1)
    asking.sendto(question, ("127.0.0.11", 53))
    try:
        answer = asking.recv(4096)
        while answer[:2] != question[:2]:
            answer = asking.recv(4096)
    except TimeoutError:
        continue
    records = answer[len(question) :][: 16 * int.from_bytes(answer[6:8], "big")]
    found = (records[at + 12 : at + 16] for at in range(0, len(records), 16))
    print(began, *map(socket.inet_ntoa, found), flush=True)
    time.sleep(0.2)
"""


class Seen(NamedTuple):
    """Addresses, and when they were asked for."""

    at: float
    addresses: frozenset[str]


@pytest.fixture(scope="module")
def divided(hosts: RealSwarm) -> Iterator[RealSwarm]:
    """Three managers, a service, and a container on each host that asks for it."""
    hosts.reset()
    hosts.form(managers=3)
    hosts.docker(1, "network", "create", "-d", "overlay", "--attachable", NET)
    service = ("--name", "web", "--network", NET, "--replicas", "4")
    hosts.docker(1, "service", "create", "--detach", *service, *SLEEP)
    hosts.settled("web", 4)
    for number in hosts.numbers:
        hosts.docker(number, "run", "--detach", "--name", "asks", "--network", NET, *SLEEP)
    yield hosts
    hosts.lab.heal()


@contextmanager
def asking(swarm: RealSwarm, number: int, seen: list[Seen]) -> Iterator[None]:
    """What a container on a host is told of the service's tasks meanwhile."""
    pid = swarm.engine_docker(number, "inspect", "-f", "{{.State.Pid}}", "asks").strip()
    argv = ["nsenter", "-t", pid, "-n", "--", sys.executable, "-c", ASKER, "tasks.web"]
    asker = swarm.lab.popen(swarm.host(number), argv, output=subprocess.PIPE)
    try:
        yield
    finally:
        asker.terminate()
        lines = [line.split() for line in asker.communicate()[0].splitlines()]
        seen += [Seen(float(at), frozenset(addresses)) for at, *addresses in lines]


def serving(swarm: RealSwarm) -> frozenset[str]:
    """The addresses of tasks that run and should, as the managers know them."""
    found = []
    for task in swarm.get(1, "/tasks"):
        status = task["Status"]
        attachments = task.get("NetworksAttachments") or []
        assert isinstance(status, dict)
        assert isinstance(attachments, list)
        if status["State"] == task["DesiredState"] == "running":
            found += [address for one in attachments for address in one["Addresses"]]
    return frozenset(address.partition("/")[0] for address in found)


@pytest.mark.parametrize("cut_s", [LONG_S, SHORT_S])
def test_soon_after_a_cut_no_name_is_stale_and_none_is_missing(
    divided: RealSwarm, cut_s: float
) -> None:
    """Tasks come and go meanwhile: what a host did not hear of, it knows soon after."""
    told: dict[int, list[Seen]] = {number: [] for number in divided.numbers}
    truth: list[Seen] = []
    count = 9 - len(serving(divided))
    with asking(divided, 1, told[1]), asking(divided, 2, told[2]), asking(divided, 3, told[3]):
        divided.lab.partition([divided.host(1), divided.host(2)], [divided.host(3)])
        divided.eventually(
            "the others go on",
            lambda: divided.docker(1, "service", "scale", "--detach", f"web={count}") != "",
        )
        time.sleep(cut_s)
        divided.lab.heal()
        healed = time.perf_counter()
        while time.perf_counter() < healed + AFTER_S:
            truth.append(Seen(time.perf_counter(), serving(divided)))
            time.sleep(0.2)
    for number, answers in told.items():
        late = [seen for seen in answers if seen.at > healed + SOON_S]
        assert late, "it is answered"
        for seen in late:
            # A task that begins or ends now is known a moment before or after.
            so = [known for known in truth if seen.at - SOON_S < known.at < seen.at + SOON_S]
            assert seen.addresses in {known.addresses for known in so}, (
                f"host {number}, {seen.at - healed:.1f} s after the cut"
            )
