"""A host with the kernel's WireGuard encrypts with its public peers, without any flag."""

import json

import pytest

from tests.machine.emulation import PORT, SLOWLY_S
from tests.machine.node import HEARTBEAT_S, HERE, await_boot, install, join, task_on
from tests.real.networking.wiretap import SECRET, tapped
from tests.real.packages import newest
from tools.lab.busybox import busybox_tar

pytestmark = [pytest.mark.real, pytest.mark.timeout(1800)]

SUBNET = "203.0.113.0/24"
SERVER = f"yes {SECRET} | head -n 3000 >/var/www/index.html; exec httpd -f -p 80 -h /var/www"
PAGE = f"{SECRET}\n" * 3000


def test_nothing_between_it_and_its_peers_is_readable(swarm, machine):
    def fetch(address):
        return swarm.lab.run(swarm.host(4), ["curl", "-s", "-m30", f"http://{address}:{PORT}/"])

    def run_in_task(*argv):
        return swarm.engine_docker(1, "exec", client.container_id, *argv)

    swarm.docker(1, "swarm", "update", f"--dispatcher-heartbeat={HEARTBEAT_S}s")
    await_boot(swarm, machine)
    machine.run("docker", "import", "-", "busybox:latest", data=busybox_tar())
    install(machine, newest())
    with tapped(swarm, 1, 2) as counts:
        join(swarm, machine)
        swarm.docker(1, "network", "create", "--driver=overlay", "back")
        for name, host, ports in (
            ("web", machine.name, [f"-p={PORT}:80"]),
            ("client", swarm.host(1), []),
        ):
            options = (
                f"--name={name}",
                "--network=back",
                f"--constraint=node.hostname=={host}",
                *ports,
            )
            swarm.docker(
                1, "service", "create", "--detach", *options, "busybox", "sh", "-c", SERVER
            )
        task_on(swarm, HERE, "web")
        client = task_on(swarm, 1, "client")
        swarm.eventually("the mesh leads to it", lambda: fetch(swarm.ip(2)) == PAGE, SLOWLY_S)
        swarm.eventually(
            "the overlay too", lambda: run_in_task("wget", "-qO-", "web") == PAGE, SLOWLY_S
        )
        for size in ("1422", "9000"):
            run_in_task("ping", "-c", "1", "-W", "30", "-s", size, "tasks.web")
    (link,) = json.loads(machine.run("ip", "-json", "-details", "link", "show", "swg0"))
    assert link["linkinfo"]["info_kind"] == "wireguard"
    assert counts["tunnel"]
    assert counts["readable"] == counts["vxlan"] == counts["fragments"] == 0
