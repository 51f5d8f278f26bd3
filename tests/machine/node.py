"""Makes the virtual machine a node of the lab's swarm."""

from pathlib import Path

from tests.machine.emulation import SLOWLY_S, extend_timeouts
from tests.real.swarm import RealSwarm, Running
from tools.lab.machine import Machine

#: The machine's number among the hosts.
HERE = 3
#: Long, because an emulated daemon is slow.  A node is down after three of them.
HEARTBEAT_S = 30


def await_boot(swarm: RealSwarm, machine: Machine) -> None:
    ask = ("systemctl", "is-system-running", "--wait")
    state = swarm.awaited("it has booted", lambda: machine.run(*ask, is_checked=False), SLOWLY_S)
    assert state == "running\n", machine.run("systemctl", "--failed")


def install(machine: Machine, package: Path) -> str:
    extend_timeouts(machine)
    machine.run("dd", "of=/tmp/swarmd.deb", data=package.read_bytes())
    apt = ("env", "DEBIAN_FRONTEND=noninteractive", "apt-get", "install", "--yes", "--reinstall")
    said = machine.run(*apt, "/tmp/swarmd.deb")
    assert machine.run("systemctl", "is-active", "swarmd", "swarmd.socket") == "active\nactive\n"
    return said


def join(swarm: RealSwarm, machine: Machine) -> None:
    machine.run("swarmd", "swarm", "join", "--token", swarm.token("worker"), swarm.ip(1))
    await_ready(swarm, machine)


def await_ready(swarm: RealSwarm, machine: Machine) -> None:
    swarm.eventually(
        "it is ready", lambda: swarm.node_states(1).get(machine.name) == "Ready", SLOWLY_S
    )


def task_on(
    swarm: RealSwarm, number: int, service: str, *, after: Running | None = None
) -> Running:
    """Waits until a task runs on a host, and another than `after`."""

    def look() -> Running | None:
        return next((t for t in swarm.running(service) if t.place == number and t != after), None)

    return swarm.awaited(f"{service} runs on host {number}", look, SLOWLY_S)
