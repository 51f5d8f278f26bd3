"""Hosts with sshd, and one outside on which the command of this machine runs."""

import contextlib
import os
import re
import shutil
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

from tests.real.booted import Booted, booted
from tests.real.sshd import ROOT
from tools.lab.shell import sh

ADDRESSES = ("192.0.2.11", "192.0.2.12", "192.0.2.13")
#: ssh and the customers come by links of their own, on which the hosts do not reach one another.
LINKS = ("10.1.0", "10.2.0", "10.3.0")
SSHD = (
    "mkdir -p /run/sshd; systemd-run -E LD_LIBRARY_PATH=$(echo /given/sshd/usr/lib/*-linux-gnu) "
    "/given/sshd/usr/sbin/sshd -D -f/dev/null -oHostKey=/given/host -oStrictModes=no "
    "-oAuthorizedKeysFile=/given/user.pub $(cd /given/sshd/usr/lib/openssh; for part in session auth; "
    "do [ ! -e sshd-$part ] || echo -oSshd${part}Path=$PWD/sshd-$part; done)"
)


class Outside:
    """The administrator's host: it has an engine, a link to each host, and a user whose ssh knows them."""

    def __init__(self, folder: Path, switch: int, own: Booted, hosts: list[Booted]) -> None:
        self.own = own
        self.hosts = hosts
        self._switch = switch
        self._folder = folder
        #: the command, and its further variables
        self.program = (sys.executable, "-m", "swarmd")
        self.variables: dict[str, str] = {}
        #: where commands run
        self.project = folder / "shop"
        self.project.mkdir()
        self._enter = ("nsenter", "--net", "--target", str(own.init()))
        for name in ("host", "user"):
            sh("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", str(folder / name))
        (folder / "known").write_text(f"* {(folder / 'host.pub').read_text()}")
        options = f"-F none -i {folder}/user -oUserKnownHostsFile={folder}/known -oBatchMode=yes"
        (folder / "ssh").write_text(f'#!/bin/sh\nexec {shutil.which("ssh")} {options} "$@"\n')
        (folder / "ssh").chmod(0o755)
        for number, host in enumerate(hosts):
            shutil.copytree(ROOT, host.given / "sshd", symlinks=True)
            for name in ("host", "user.pub"):
                shutil.copy(folder / name, host.given)
            host.run("sh", "-c", "id sshd || useradd --system sshd; usermod -p '*' root")
            host.run("sh", "-ec", f"echo h{number + 1} >/etc/hostname; hostname -F /etc/hostname")
            self._plug(number)

    def _plug(self, number: int) -> None:
        """Link a host that has just booted, and start its sshd."""
        host = self.hosts[number]
        link = LINKS[number]
        own = f"to{number}"
        host.plug(self._switch, ADDRESSES[number])
        sh(*self._enter, *f"ip link add {own} type veth peer name ssh0 netns {host.init()}".split())
        self.own.run("sh", "-ec", f"ip addr add {link}.1/24 dev {own}; ip link set {own} up")
        host.run("sh", "-ec", f"ip addr add {link}.2/24 dev ssh0; ip link set ssh0 up; {SSHD}")
        # A task's host needs a route to the customers, also to those that came by another host.
        host.run("ip", "route", "add", "default", "via", f"{link}.1")
        host.eventually("sshd listens", lambda: ":22 " in host.run("ss", "-ltn"))

    @contextlib.contextmanager
    def _started(self, *args: str) -> Iterator[subprocess.Popen[str]]:
        """Swarmd there, until the block ends.  It sees no daemon of this machine."""
        hide = 'mount -t tmpfs tmpfs /run; mount -t tmpfs tmpfs /var/lib; exec "$@"'
        enter = (*self._enter, "unshare", "--mount", "sh", "-ec", hide, "sh")
        with subprocess.Popen(
            [*enter, *self.program, *args],
            cwd=self.project,
            env={
                "PATH": f"{self._folder}:{os.defpath}",
                "DOCKER_HOST": f"unix:///proc/{self.own.init()}/root/run/docker.sock",
                **dict.fromkeys(("HOME", "XDG_CONFIG_HOME", "PYTHONPATH"), str(self._folder)),
                **self.variables,
            },
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
        ) as process:
            try:
                yield process
            finally:
                process.kill()

    def swarmd(self, *args: str, status: int = 0) -> str:
        """All that a command printed, except which manager it used."""
        with self._started(*args) as process:
            said = process.communicate()[0]
        print(f"$ swarmd {' '.join(args)}\n{said}")  # noqa: T201 - for a failure
        assert process.returncode == status
        return re.sub(r"(?m)^Using the manager .*\n", "", said)


@contextlib.contextmanager
def boot_hosts(folder: Path, count: int) -> Iterator[Outside]:
    bridge = "ip link add lan up type bridge; echo; exec cat"
    hold = ["unshare", "--net", "sh", "-ec", bridge]
    with (
        contextlib.ExitStack() as stack,
        subprocess.Popen(hold, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as switch,
    ):
        assert switch.stdout is not None
        assert switch.stdout.readline()
        # A host's control group is named after its folder, and another test may run meanwhile.
        names = (f"hosts{os.getpid()}-{number}" for number in range(count + 1))
        own, *hosts = (stack.enter_context(booted(folder / name)) for name in names)
        yield Outside(folder, switch.pid, own, hosts)
