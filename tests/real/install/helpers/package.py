"""The package and its swarm on a single host with systemd."""

import subprocess
from pathlib import Path

from tests.real.booted import ADDRESS, Booted

SLEEP = ("busybox", "sh", "-c", "trap 'exit 0' TERM; sleep 1000000 & wait")


def later(host: Booted, folder: Path) -> str:
    """The same package as a later version, where the host sees it."""
    subprocess.run(["dpkg-deb", "-R", host.given / "swarmd.deb", folder / "later"], check=True)
    control = folder / "later/DEBIAN/control"
    control.write_text(control.read_text().replace("\nVersion: ", "\nVersion: 1:"))
    build = ["dpkg-deb", "--root-owner-group", "-Znone", "-b", folder / "later"]
    subprocess.run([*build, host.given / "later.deb"], check=True, capture_output=True)
    return "/given/later.deb"


def install(host: Booted, file: str = "/given/swarmd.deb") -> str:
    """What a user sees."""
    return host.run("apt-get", "install", "--yes", file)


def write(host: Booted, path: str, text: str) -> None:
    host.run("sh", "-c", f'mkdir -p "$(dirname {path})" && cat >{path}', data=text.encode())


def container(host: Booted, service: str) -> str:
    """Id, process and start of the one container of a service; empty if none runs."""
    label = f"label=com.docker.swarm.service.name={service}"
    form = "{{.Id}} {{.State.Pid}} {{.State.StartedAt}}"
    names = host.run("docker", "ps", "--quiet", "--filter", label).split()
    return host.run("docker", "inspect", "--format", form, *names) if names else ""


def running(host: Booted, service: str) -> str:
    host.eventually(f"{service} runs", lambda: container(host, service) != "")
    return container(host, service)


def nodes(host: Booted) -> str:
    """A manager that has just started has no leader for a moment."""
    ask = ("swarmd", "node", "ls", "--quiet")
    host.eventually("there is a leader", lambda: host.tried(*ask)[0] == 0)
    return host.run(*ask)


def form_swarm(host: Booted) -> None:
    init = ("swarmd", "swarm", "init", "--advertise-addr", ADDRESS)
    host.eventually("the swarm is there", lambda: host.tried(*init)[0] == 0)
