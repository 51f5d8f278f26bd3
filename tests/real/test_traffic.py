"""Published ports beside programs of the host."""

import subprocess
import time
from functools import partial
from pathlib import Path

import pytest

from tests.real.swarm import RealSwarm

pytestmark = [pytest.mark.real, pytest.mark.shares_swarm]

PORT = 8080


def test_a_published_port_is_left_to_a_program_that_has_it_and_kept_from_one_that_comes_later(
    swarm: RealSwarm, tmp_path: Path
) -> None:
    """Somebody publishes what nginx serves on one of the nodes: its clients must not lose it."""
    (tmp_path / "index.html").write_text("the host's own")
    argv = ["busybox", "httpd", "-f", "-p", str(PORT), "-h", str(tmp_path)]
    own = swarm.lab.popen(swarm.host(2), argv, output=subprocess.DEVNULL)
    try:
        swarm.eventually("it answers", lambda: swarm.answers(2, "127.0.0.1", PORT))
        page = "echo the service >/index.html; trap 'exit 0' TERM; httpd -f -h / & wait"
        service = ("service", "create", "--detach", "--name", "web", "-p", f"{PORT}:80")
        swarm.docker(1, *service, "busybox", "sh", "-c", page)
        for number in (1, 3):
            swarm.eventually("the mesh answers", partial(_says, swarm, number, "the service"))
        assert swarm.asked(2, swarm.ip(2), PORT) == "the host's own"
        told = f"published port {PORT}/tcp is not answered on this node: busybox (pid"
        swarm.eventually("info says so", lambda: told in _warnings(swarm, 2))
        assert told not in _warnings(swarm, 1)
    finally:
        own.kill()
        own.wait()
    began = time.perf_counter()
    swarm.eventually("the mesh has it then", partial(_says, swarm, 2, "the service"))
    assert time.perf_counter() - began < 10, "long before everything is looked at again"
    late = swarm.lab.popen(swarm.host(1), argv, output=subprocess.DEVNULL)
    try:
        assert late.wait(timeout=60) != 0
    finally:
        late.kill()
        late.wait()


def test_a_host_reaches_its_own_task_through_another_node_from_any_of_its_addresses(
    swarm: RealSwarm,
) -> None:
    """As when hosts have a private and a public address, and a task calls the site's public name."""
    page = "echo the service >/index.html; trap 'exit 0' TERM; httpd -f -h / & wait"
    place = ("--constraint", f"node.hostname=={swarm.host(2)}", "-p", f"{PORT}:80")
    create = ("service", "create", "--detach", "--no-resolve-image", "--name", "web")
    swarm.docker(1, *create, *place, "busybox", "sh", "-c", page)

    def public(verb: str) -> None:
        for number in (1, 2):
            address = ["ip", "address", verb, f"203.0.113.{number}/24", "dev", "eth0"]
            swarm.lab.run(swarm.host(number), address)

    public("add")
    try:
        swarm.eventually("it answers", lambda: swarm.asked(2, "203.0.113.1", PORT) == "the service")
    finally:
        public("del")


def _says(swarm: RealSwarm, number: int, words: str) -> bool:
    """Whether a node's port answers so."""
    return swarm.asked(number, swarm.ip(number), PORT) == words


def _warnings(swarm: RealSwarm, number: int) -> str:
    return swarm.docker(number, "info", "--format", "{{json .Warnings}}")
