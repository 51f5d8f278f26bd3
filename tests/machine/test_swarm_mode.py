"""A Docker swarm whose kernels have IPVS and IPsec moves in and out, on two machines."""

import contextlib
import os
import shutil
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from tests.machine.emulation import PORT, SERVER, SLOWLY_S, extend_timeouts
from tests.real.packages import newest
from tests.real.polling import attempts
from tools.lab.busybox import busybox_tar
from tools.lab.lab import Lab
from tools.lab.machine import Machine
from tools.lab.shell import LabError

pytestmark = [pytest.mark.real, pytest.mark.timeout(3600)]

FILES = Path(__file__).parents[2] / ".machine/trixie"
SSH = f"""#!/bin/sh
exec {shutil.which("ssh")} -F none -i {FILES}/key -oStrictHostKeyChecking=no \\
  -oUserKnownHostsFile=/dev/null -oLogLevel=ERROR -oKexAlgorithms=curve25519-sha256 "$@"
"""
DOCKERS_RULES = """ip xfrm state; ip xfrm policy | grep reqid
iptables-save | grep -E 'DOCKER-INGRESS|--dport 4789 .*-m (u32|bpf)'; true"""
ASK_PEERS = """docker exec $(docker ps --quiet --filter name=web) sh -c \\
  'for i in 1 2 3 4 5 6; do timeout 10 wget -qO- web; done'; true"""


@pytest.fixture
def lab():
    made = Lab(os.environ.get("SWARMD_TEST_LAB", "boot"))
    made.destroy()  # what an interrupted run left
    try:
        made.create(3)
        yield made
    finally:
        made.destroy()


@pytest.fixture
def machines(lab):
    *hosts, client = lab.names()
    made = [Machine(lab, FILES, host, client) for host in hosts]
    try:
        for machine in made:
            machine.power_on()
        with ThreadPoolExecutor() as threads:
            list(threads.map(prepare, made))
        yield made
    finally:
        for machine in made:
            machine.end()


def eventually(what, check):
    for _ in attempts(SLOWLY_S):
        with contextlib.suppress(LabError):
            if check():
                return
    pytest.fail(f"not so in time: {what}")


def prepare(machine):
    eventually("it has booted", lambda: machine.run("systemctl", "is-system-running", "--wait"))
    machine.run("docker", "import", "-", "busybox:latest", data=busybox_tar())
    extend_timeouts(machine)


def form_docker_swarm(manager, worker):
    manager.run("docker", "swarm", "init", "--dispatcher-heartbeat=30s")
    token = manager.run("docker", "swarm", "join-token", "--quiet", "worker").strip()
    worker.run("docker", "swarm", "join", "--token", token, manager.ip)
    manager.run("docker", "network", "create", "--driver=overlay", "--opt=encrypted", "sealed")
    manager.run(
        *("docker", "service", "create", "--detach", "--no-resolve-image", "--name=web"),
        *("--mode=global", "--hostname={{.Node.Hostname}}", "--network=sealed"),
        *(f"--publish={PORT}:80", "busybox", "sh", "-c", SERVER),
    )


def await_traffic(lab, machines):
    """Until each published port, and the service's name in the encrypted network, lead to both tasks."""
    names = {machine.name for machine in machines}
    for machine in machines:
        curl = ["curl", "-sm10", "-HConnection: close", *[f"http://{machine.ip}:{PORT}/"] * 6]
        eventually(
            f"the port of {machine.name} leads to both tasks",
            lambda curl=curl: set(lab.run(lab.names()[-1], curl).split()) == names,
        )
        eventually(
            f"the task on {machine.name} reaches both",
            lambda machine=machine: set(machine.run("sh", "-c", ASK_PEERS).split()) == names,
        )


def test_a_published_port_and_an_encrypted_overlay_move_in_and_out(lab, machines, tmp_path):
    def swarmd(*args):
        variables = (f"PATH={tmp_path}:{os.environ['PATH']}", f"HOME={tmp_path}")
        argv = ["env", *variables, sys.executable, "-m", "swarmd", *args, "--yes"]
        print(lab.run(lab.names()[-1], argv, longest_s=3 * SLOWLY_S))

    (tmp_path / "ssh").write_text(SSH)
    (tmp_path / "ssh").chmod(0o755)
    form_docker_swarm(*machines)
    await_traffic(lab, machines)
    for machine in machines:
        rules = machine.run("sh", "-c", DOCKERS_RULES)
        assert all(word in rules for word in ("proto esp", "DOCKER-INGRESS", "4789")), rules
        assert "ip_vs" in machine.run("cat", "/proc/modules")

    logins = [f"root@{machine.ip}" for machine in machines]
    swarmd("node", "add", "--take-over", "--package", str(newest()), *logins)
    await_traffic(lab, machines)
    for machine in machines:
        assert machine.run("sh", "-c", DOCKERS_RULES) == ""
        assert int(machine.run("wg", "show", "swg0", "transfer").split()[1]) > 0

    swarmd("swarm", "hand-back")
    await_traffic(lab, machines)
    for machine in machines:
        assert "proto esp" in machine.run("ip", "xfrm", "state")
        assert "swarmd" not in machine.run("nft", "list", "tables")
        assert machine.run("wg", "show") == ""
