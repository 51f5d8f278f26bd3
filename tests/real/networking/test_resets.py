"""Kept connections to a task that closes nothing, because its host is dead."""

import json
import math
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import pytest

from tests.real import waiting_peers
from tests.real.routed import OUTSIDE, create
from tests.real.swarm import SLEEP, RealSwarm

pytestmark = pytest.mark.real

SOON_S = 5.0
PORT = waiting_peers.PORT
COMMON = ("--network=kept", "--no-resolve-image", "--label=swarmd.pull-policy=never")


class Clients:
    """Programs on the hosts, or in the networks of their containers."""

    def __init__(self, swarm: RealSwarm, stack: ExitStack) -> None:
        self._swarm = swarm
        self._stack = stack

    def start(self, number: int, *argv: str, container: str = "") -> subprocess.Popen[str]:
        swarm = self._swarm
        if container:
            pid = swarm.engine_docker(number, "inspect", "-f", "{{.State.Pid}}", container).strip()
            argv = ("nsenter", "-t", pid, "-n", "--", *argv)
        process = swarm.lab.popen(swarm.host(number), argv, output=subprocess.PIPE)
        self._stack.enter_context(process)
        self._stack.callback(process.kill)
        return process

    def keep(self, number: int, *targets: str, container: str = "") -> subprocess.Popen[str]:
        argv = (sys.executable, "-S", waiting_peers.__file__, "keep", *targets)
        process = self.start(number, *argv, container=container)
        assert process.stdout is not None
        assert (line := process.stdout.readline()) == "connected\n", line + process.stdout.read()
        return process


@pytest.fixture(scope="module")
def peers(hosts: RealSwarm) -> RealSwarm:
    """One manager.  Host 2 has a container in the overlay, and one behind the engine's NAT."""
    hosts.reset()
    hosts.form(managers=1)
    hosts.docker(1, "network", "create", "-d", "overlay", "--attachable", "--ipv6", "kept")
    hosts.docker(2, "run", "--detach", "--name", "peer", "--network", "kept", *SLEEP)
    hosts.docker(2, "run", "--detach", "--name", "hidden", *SLEEP)
    return hosts


@pytest.fixture
def clients(peers: RealSwarm) -> Iterator[Clients]:
    with ExitStack() as stack:
        yield Clients(peers, stack)


def serve_on_host_3(swarm: RealSwarm, services: dict[str, tuple[str, ...]]) -> None:
    others = [swarm.host(1), swarm.host(2)]
    for host in others:
        swarm.docker(1, "node", "update", "--availability=pause", host)
    for name, options in services.items():
        create(swarm, name, *COMMON, *options, server=Path(waiting_peers.__file__).name)
    for name in services:
        swarm.settled(name, 1)
    swarm.docker(1, "node", "update", "--availability=active", others[0])


def list_targets(swarm: RealSwarm, service: str) -> list[str]:
    """Its virtual address, and its task's addresses, in the overlay."""
    described: Any = swarm.daemons[1].get(f"/services/{service}")
    vip = described["Endpoint"]["VirtualIPs"][-1]["Addr"].partition("/")[0]
    (container,) = swarm.containers(service)
    form = "{{range .NetworkSettings.Networks}}{{if .GlobalIPv6Address}}{{.IPAddress}} {{.GlobalIPv6Address}}{{end}}{{end}}"
    own = swarm.engine_docker(3, "inspect", "-f", form, container).split()
    return [f"{address}:{PORT}" for address in (vip, f"::ffff:{vip}", *own)]


def await_replacement(swarm: RealSwarm, service: str, old_id: str) -> float:
    def is_replaced() -> bool:
        return any(task.task_id != old_id for task in swarm.running(service))

    swarm.eventually(f"{service} is replaced", is_replaced, 120)
    return time.perf_counter()


def read_results(client: subprocess.Popen[str]) -> list[Any]:
    client.terminate()
    return [json.loads(line) for line in client.communicate()[0].splitlines()]


def check_resets(replaced_at: float, *clients: subprocess.Popen[str]) -> None:
    time.sleep(max(0.0, replaced_at + SOON_S - time.perf_counter()))
    results = [result for client in clients for result in read_results(client)]
    delays = [(one["target"], (one["failed_at"] or math.inf) - replaced_at) for one in results]
    print(delays)  # noqa: T201 - for -rP
    assert {one["idle"] for one in results} == {"ended"}, results
    assert max(delay for _, delay in delays) < SOON_S, delays


def test_a_dead_hosts_peers_are_reset_once_its_task_is_replaced(
    peers: RealSwarm, clients: Clients
) -> None:
    """The sticky task is spared until its host returns.  The entry node's firewall is closed."""
    web = (f"--publish=7001:{PORT}", f"--route=kept.test:{PORT}")
    serve_on_host_3(peers, {"web": web, "db": ("--sticky",)})
    (old_web,) = peers.running("web")
    (old_db,) = peers.running("db")
    wall = "type filter hook input priority 0; tcp dport 7001 ct state new drop;"
    peers.lab.run(peers.host(1), ["nft", f"table ip wall {{ chain in {{ {wall} }}; }}"])
    published = f"{peers.ip(1)}:7001"
    of_db = clients.keep(2, *list_targets(peers, "db"), container="peer")
    of_web = [
        clients.keep(2, *list_targets(peers, "web"), f"{peers.ip(2)}:7001", container="peer"),
        clients.keep(2, published, container="hidden"),
        clients.keep(2, published, "127.0.0.1:7001"),
        clients.keep(OUTSIDE, published),
    ]
    curl = ("curl", "-qsk", "--noproxy", "*", "-m50", "--connect-to", f"::{peers.ip(1)}:")
    peers.eventually(
        "the proxy listens", lambda: ":443 " in peers.lab.run(peers.host(1), ["ss", "-ltn"])
    )
    request = clients.start(
        OUTSIDE, *curl, "-d", "order", "-w", "%{http_code}", "https://kept.test/"
    )
    time.sleep(2)
    assert request.poll() is None

    peers.lab.poweroff(peers.host(3))
    check_resets(await_replacement(peers, "web", old_web.task_id), *of_web)
    assert request.poll() is not None
    assert request.communicate()[0].endswith("502")

    returned_at = time.perf_counter()
    peers.lab.poweron(peers.host(3))
    peers.start(3)
    replaced_at = await_replacement(peers, "db", old_db.task_id)
    time.sleep(SOON_S)
    results = read_results(of_db)
    assert {one["idle"] for one in results} == {"ended"}
    assert all(returned_at < one["failed_at"] < replaced_at + SOON_S for one in results), results
