"""`node add`, `upgrade` and `reboot` from a machine outside, on two hosts with systemd and sshd."""

import os
import shutil
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.real.booted import ADDRESS, NEIGHBOUR, Booted, booted
from tests.real.packages import newest
from tests.real.sshd import ROOT
from tests.real.test_package import SLEEP, later
from tools.lab.shell import sh

pytestmark = pytest.mark.real

#: ssh comes by links of its own, on which the hosts do not reach one another.
LINKS = ("10.1.0", "10.2.0")
LOGINS = [f"root@{link}.2" for link in LINKS]
SSHD = (
    "mkdir -p /run/sshd; systemd-run -E LD_LIBRARY_PATH=$(echo /given/sshd/usr/lib/*-linux-gnu) "
    "/given/sshd/usr/sbin/sshd -D -f/dev/null -oHostKey=/given/host -oStrictModes=no "
    "-oAuthorizedKeysFile=/given/user.pub $(cd /given/sshd/usr/lib/openssh; for part in session auth; "
    "do [ ! -e sshd-$part ] || echo -oSshd${part}Path=$PWD/sshd-$part; done)"
)


class Outside:
    """A network namespace with a link to each host, and a user whose ssh knows them."""

    def __init__(self, folder: Path, pid: int, hosts: tuple[Booted, Booted]) -> None:
        self.hosts, self._pid, self._folder = hosts, pid, folder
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
            self.plug(number)

    def plug(self, number: int) -> None:
        """Link a host that has just booted, and start its sshd."""
        host, link, own = self.hosts[number], LINKS[number], f"to{number}"
        enter = ("nsenter", "--net", "--target", str(self._pid))
        subprocess.run([*enter, "ip", "link", "del", own], check=False, capture_output=True)
        sh(*enter, *f"ip link add {own} type veth peer name ssh0 netns {host.init()}".split())
        sh(*enter, "sh", "-ec", f"ip addr add {link}.1/24 dev {own}; ip link set {own} up")
        host.run("sh", "-ec", f"ip addr add {link}.2/24 dev ssh0; ip link set ssh0 up; {SSHD}")
        host.eventually("sshd listens", lambda: ":22 " in host.run("ss", "-ltn"))

    def start(self, *args: str) -> "subprocess.Popen[str]":
        """Start swarmd there.  It sees no daemon of this machine."""
        hide = 'mount -t tmpfs tmpfs /run; mount -t tmpfs tmpfs /var/lib; exec "$@"'
        enter = ("nsenter", "--net", "--target", str(self._pid), "unshare", "--mount", "sh", "-ec")
        return subprocess.Popen(
            [*enter, hide, "sh", sys.executable, "-m", "swarmd", *args],
            env={"PATH": f"{self._folder}:{os.defpath}", "XDG_CONFIG_HOME": str(self._folder)},
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
        )

    def swarmd(self, *args: str, status: int = 0) -> str:
        """All that a command printed."""
        with self.start(*args) as process:
            said = process.communicate()[0]
        assert process.returncode == status, said
        return said


@pytest.fixture
def outside(tmp_path: Path) -> Iterator[Outside]:
    hold = ["unshare", "--net", "sh", "-c", "echo; exec cat"]
    with (
        booted(tmp_path / "hosts1") as first,
        booted(tmp_path / "hosts2") as second,
        subprocess.Popen(hold, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as holder,
    ):
        assert holder.stdout is not None
        holder.stdout.readline()
        first.connect(second)
        yield Outside(tmp_path, holder.pid, (first, second))


def test_bare_hosts_become_a_swarm_and_are_upgraded_and_rebooted(
    outside: Outside, tmp_path: Path
) -> None:
    (first, second), swarmd = outside.hosts, outside.swarmd
    package = ("--package", str(newest()))
    said = swarmd("node", "add", *package, LOGINS[0], "root@10.1.0.2:23", status=1)
    assert "cannot log in to root@10.1.0.2:23" in said
    assert not first.changed("swarmd")

    said = swarmd("node", "add", *package, *LOGINS)
    assert f"forms a new swarm, at {ADDRESS}" in said
    assert f"joins ssh://{LOGINS[0]}, at {NEIGHBOUR}" in said
    assert "SWMTKN" not in said + second.run("journalctl")
    assert swarmd("node", "add", *LOGINS).count("is in the swarm already") == 2
    swarmd("service", "create", "-d", "--no-resolve-image", "--name=two", "--replicas=2", *SLEEP)
    second.eventually("a task runs", lambda: second.run("docker", "ps", "-q") != "")
    container = second.run("docker", "ps", "-q")
    worker = second.run(
        "docker", "-H", "unix:///run/swarmd.sock", "info", "-f", "{{.Swarm.NodeID}}"
    )

    shutil.copy(newest(), first.given / "swarmd.deb")
    later(first, tmp_path)
    upgrade = ("node", "upgrade", "--package", str(first.given / "later.deb"))
    assert "no quorum" in swarmd(*upgrade, "--all", status=1)
    assert "runs swarmd 1:" in swarmd(*upgrade, worker.strip())
    said = swarmd("node", "upgrade", *package, "--all", status=1)
    assert f"{LOGINS[1]} has swarmd 1:" in said
    assert "the package is the older" in said
    assert "Nothing was changed." in said
    said = swarmd(*upgrade, "--all", "--allow-outage")
    assert f"{LOGINS[1]}: has swarmd 1:" in said
    assert f"{LOGINS[0]}: runs swarmd 1:" in said
    assert second.run("docker", "ps", "-q") == container

    # The command is killed while the host is off.  The next run does not reboot it again.
    with outside.start("node", "reboot", worker.strip()) as process:
        try:
            second.eventually("the host is off", lambda: second.tried("true")[0] == 255)
        finally:
            process.kill()
    assert len(first.run("docker", "ps", "-q").split()) == 2
    second.fail()
    second.boot()
    first.connect(second)
    outside.plug(1)
    said = swarmd("node", "reboot", worker.strip())
    assert "is back" in said
    assert "rebooting" not in said
    assert swarmd("node", "ls", "--format", "{{.Availability}}").split() == ["Active", "Active"]
