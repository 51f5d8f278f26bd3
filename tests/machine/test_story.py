"""One machine with its own kernel and systemd, as a node: each test goes on where the last one ended."""

import json
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

import pytest

from swarmd.agent.task import VACATED
from tests.machine.emulation import PORT, SERVER, SLOWLY_S
from tests.machine.node import HEARTBEAT_S, HERE, await_boot, await_ready, install, join, task_on
from tests.real.packages import newest, released
from tests.real.swarm import SLEEP, RealSwarm, Running
from tools.lab.busybox import busybox_tar
from tools.lab.machine import Machine

pytestmark = [pytest.mark.real, pytest.mark.timeout(1800)]

HELD_BYTES = 20 << 20


def asked(swarm: RealSwarm, address: str) -> str:
    """The host whose task answers the client outside, or what went wrong."""
    curl = ["curl", "-s", "-m", "10", "-w", "%{onerror}%{errormsg}", f"http://{address}:{PORT}/"]
    return swarm.lab.run(swarm.host(4), curl, is_checked=False).strip()


def await_mesh(swarm: RealSwarm, machine: Machine) -> None:
    """Until the published port of host 1, and that of the machine, lead to the tasks of all three."""
    for address in (swarm.ip(1), machine.ip):
        for name in map(swarm.host, (HERE, 1, 2)):
            swarm.eventually(
                f"{name} answers at {address}",
                lambda address=address, name=name: asked(swarm, address) == name,
                SLOWLY_S,
            )


def await_sealed_talk(swarm: RealSwarm, machine: Machine) -> None:
    """Until the tasks on the machine and on host 1 hear each other in the encrypted network."""
    here, there = (task_on(swarm, number, "web") for number in (HERE, 1))

    def fetch(asker: Running, other: Running) -> tuple[str, ...]:
        attached = swarm.daemons[1].get(f"/tasks/{other.task_id}")["NetworksAttachments"]
        (sealed,) = [one for one in attached if one["Network"]["Spec"]["Name"] == "sealed"]
        return "exec", asker.container_id, "wget", "-qO-", sealed["Addresses"][0].partition("/")[0]

    swarm.eventually(
        "they hear each other",
        lambda: (
            swarm.host(1) in machine.run("docker", *fetch(here, there))
            and machine.name in swarm.engine_docker(1, *fetch(there, here))
        ),
        SLOWLY_S,
    )


def containers(machine: Machine) -> str:
    """Ids and processes of those that run."""
    return machine.run(
        "sh",
        "-c",
        "docker inspect -f '{{.Id}} {{.State.Pid}}' $(docker ps -qf label=com.docker.swarm.task)",
    )


@contextmanager
def losing_nothing(swarm: RealSwarm, *more: str) -> Iterator[None]:
    """A client asks host 1 meanwhile, and `more` addresses."""
    is_over = threading.Event()

    def keep_asking(address: str) -> list[str]:
        answers = []
        while not is_over.wait(0.5):
            answers.append(asked(swarm, address))
        return answers

    with ThreadPoolExecutor() as pool:
        clients = [pool.submit(keep_asking, address) for address in (swarm.ip(1), *more)]
        try:
            yield
        finally:
            is_over.set()
    answers = [answer for client in clients for answer in client.result()]
    names = set(map(swarm.host, (1, 2, HERE)))
    print(f"{len(answers)} requests")
    assert [answer for answer in answers if answer not in names] == []
    assert set(answers) == names


def shut_down(swarm: RealSwarm, machine: Machine, command: str) -> None:
    """Runs `reboot` or `poweroff`; returns when a task of the machine has moved to host 2."""
    swarm.docker(1, "node", "update", "--label-add=mover=yes", machine.name)
    swarm.docker(1, "node", "update", "--label-add=mover=no", swarm.host(2))
    task_on(swarm, HERE, "mover")
    swarm.docker(1, "node", "update", "--label-add=mover=yes", swarm.host(2))
    # Later, so that the connection ends in order.
    machine.run("systemd-run", "--on-active=1", "--timer-property=AccuracySec=1ms", command)
    began = time.perf_counter() + 1
    task_on(swarm, 2, "mover")
    moved_s = time.perf_counter() - began
    print(f"the task ran elsewhere {moved_s:.1f} s after `{command}`")
    assert moved_s < 2 * HEARTBEAT_S, "sooner than missed heartbeats could move it"


def test_it_boots_with_systemd_and_cgroup_v2(swarm: RealSwarm, machine: Machine) -> None:
    swarm.docker(1, "swarm", "update", f"--dispatcher-heartbeat={HEARTBEAT_S}s")
    await_boot(swarm, machine)
    form = "{{.OperatingSystem}}, kernel {{.KernelVersion}}, engine {{.ServerVersion}}"
    print(
        "with KVM:" if machine.has_kvm else "emulated:", machine.run("docker", "info", "-f", form)
    )
    print(machine.run("nft", "--version"))
    cgroups = machine.run("docker", "info", "-f", "{{.CgroupDriver}} {{.CgroupVersion}}")
    assert cgroups == "systemd 2\n"
    machine.run("docker", "import", "-", "busybox:latest", data=busybox_tar())


def test_the_released_package_starts_and_joins(swarm: RealSwarm, machine: Machine) -> None:
    install(machine, released())
    join(swarm, machine)


def test_it_runs_tasks_behind_the_mesh(swarm: RealSwarm, machine: Machine) -> None:
    swarm.docker(1, "network", "create", "--driver=overlay", "--opt=encrypted", "sealed")
    create = ("service", "create", "--detach", "--network=sealed")
    swarm.docker(
        1,
        *(*create, "--name=web", "--mode=global", "--hostname={{.Node.Hostname}}"),
        *(f"--publish={PORT}:80", "--health-cmd=wget -qO- 127.0.0.1", "--health-timeout=2m"),
        *("--health-start-period=10m", "--health-start-interval=2s", "--health-interval=1h"),
        *("busybox", "sh", "-c", SERVER),
    )
    swarm.docker(1, *create, "--name=mover", "--constraint=node.labels.mover==yes", *SLEEP)
    await_mesh(swarm, machine)


def test_an_upgrade_stops_no_task(swarm: RealSwarm, machine: Machine) -> None:
    before = containers(machine)
    task = task_on(swarm, HERE, "web")
    daemon = ("systemctl", "show", "--value", "--property=MainPID", "swarmd")
    old = machine.run(*daemon)
    with losing_nothing(swarm, machine.ip):
        install(machine, newest())
        await_guards(swarm, machine)
    assert machine.run(*daemon) not in (old, "0\n")
    assert (containers(machine), task_on(swarm, HERE, "web")) == (before, task)


def await_guards(swarm: RealSwarm, machine: Machine) -> None:
    """Until the kernel has the guards of both families; the release had no table for IPv6's."""
    tables = (("ip", "swarmd"), ("ip6", "swarmd_guards"))
    swarm.eventually(
        "the guards are loaded",
        lambda: all(machine.run("nft", "list", "chain", *one, "guard_sender") for one in tables),
        SLOWLY_S,
    )


def test_tasks_talk_through_the_kernels_wireguard(swarm: RealSwarm, machine: Machine) -> None:
    def received() -> int:
        lines = machine.run("wg", "show", "swg0", "transfer").splitlines()
        return sum(int(line.split()[1]) for line in lines)

    (link,) = json.loads(machine.run("ip", "-json", "-details", "link", "show", "swg0"))
    assert link["linkinfo"]["info_kind"] == "wireguard"
    before = received()
    await_sealed_talk(swarm, machine)
    assert received() > before


def test_the_usage_of_its_tasks_is_reported(swarm: RealSwarm, machine: Machine) -> None:
    work = f"head -c {HELD_BYTES} /dev/zero >/dev/shm/held; while :; do :; done"
    place = f"--constraint=node.hostname=={machine.name}"
    create = ("service", "create", "--detach", "--name=busy", "--stop-signal=KILL", place)
    service = swarm.docker(1, *create, "--limit-cpu=0.2", "busybox", "sh", "-c", work).strip()

    def is_measured() -> bool:
        nodes = swarm.daemons[1].get("/swarmd/usage?services=1")["Nodes"].values()
        loads = [node["Services"][service] for node in nodes if service in node["Services"]]
        return any(
            0.1 < load["Cores"] < 0.3 and HELD_BYTES < load["MemoryBytes"] < 2 * HELD_BYTES
            for load in loads
        )

    swarm.eventually("the task is at its CPU limit, and holds its memory", is_measured, SLOWLY_S)
    swarm.docker(1, "service", "rm", "busy")
    swarm.eventually("it is gone", lambda: "busy.1" not in machine.run("docker", "ps"), SLOWLY_S)


def test_a_restart_of_swarmd_stops_no_task(swarm: RealSwarm, machine: Machine) -> None:
    before = containers(machine)
    with losing_nothing(swarm, machine.ip):
        machine.run("systemctl", "restart", "swarmd")
        machine.run("swarmd", "network", "ls")
        await_sealed_talk(swarm, machine)
    assert containers(machine) == before


def test_a_restart_of_the_engine_costs_no_request(swarm: RealSwarm, machine: Machine) -> None:
    old = task_on(swarm, HERE, "web")
    with losing_nothing(swarm):
        machine.run("systemctl", "restart", "docker")
        task_on(swarm, HERE, "web", after=old)
        await_mesh(swarm, machine)
    assert VACATED in swarm.docker(1, "inspect", "-f", "{{json .Status}}", old.task_id)


def test_a_reboot_costs_no_request_and_the_node_returns(swarm: RealSwarm, machine: Machine) -> None:
    old = task_on(swarm, HERE, "web")
    boot = machine.run("cat", "/proc/sys/kernel/random/boot_id")
    with losing_nothing(swarm):
        shut_down(swarm, machine, "reboot")
        task_on(swarm, HERE, "web", after=old)
        await_mesh(swarm, machine)
    assert machine.run("cat", "/proc/sys/kernel/random/boot_id") != boot
    assert VACATED in swarm.docker(1, "inspect", "-f", "{{json .Status}}", old.task_id)
    await_boot(swarm, machine)
    await_ready(swarm, machine)
    await_guards(swarm, machine)
    await_sealed_talk(swarm, machine)


def test_the_doctor_is_content(machine: Machine) -> None:
    print(machine.run("swarmd", "doctor"))
    assert "Traceback" not in machine.run("journalctl", "--unit=swarmd")


def test_after_a_purge_a_new_installation_joins(swarm: RealSwarm, machine: Machine) -> None:
    machine.run("swarmd", "swarm", "leave")
    swarm.docker(1, "node", "rm", "--force", machine.name)
    machine.run("dpkg", "--purge", "swarmd")
    assert machine.run("find", "/etc", "/var/lib", "-name", "swarmd*") == ""
    assert "swarmd: to start, run" in install(machine, newest())
    join(swarm, machine)
    await_mesh(swarm, machine)


def test_a_poweroff_costs_no_request(swarm: RealSwarm, machine: Machine) -> None:
    with losing_nothing(swarm):
        shut_down(swarm, machine, "poweroff")
        swarm.eventually("it is off", lambda: not machine.is_on(), SLOWLY_S)
    assert "reboot: Power down" in machine.console()
