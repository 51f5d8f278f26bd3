"""`node add`, `up`, `node upgrade` and `node reboot` from a fourth host, on three with systemd and sshd."""

import contextlib
import json
import os
import re
import shutil
import subprocess
import sys
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from tests.real.booted import Booted, booted
from tests.real.install.test_package import later
from tests.real.packages import newest
from tests.real.shop import EXAMPLE
from tests.real.shop_load import Load, Street, ask
from tests.real.sshd import ROOT
from tools.images import bases, oci
from tools.lab.shell import sh

pytestmark = pytest.mark.real

ADDRESSES = ("192.0.2.11", "192.0.2.12", "192.0.2.13")
#: ssh and the customers come by links of their own, on which the hosts do not reach one another.
LINKS = ("10.1.0", "10.2.0", "10.3.0")
LOGINS = [f"root@{link}.2" for link in LINKS]
SSHD = (
    "mkdir -p /run/sshd; systemd-run -E LD_LIBRARY_PATH=$(echo /given/sshd/usr/lib/*-linux-gnu) "
    "/given/sshd/usr/sbin/sshd -D -f/dev/null -oHostKey=/given/host -oStrictModes=no "
    "-oAuthorizedKeysFile=/given/user.pub $(cd /given/sshd/usr/lib/openssh; for part in session auth; "
    "do [ ! -e sshd-$part ] || echo -oSshd${part}Path=$PWD/sshd-$part; done)"
)
#: What the example's stack file needs for `up`.  The database stays on the host that has its image.
OVERRIDE = """
x-built: &built {build: {context: app, args: [VERSION]}}
services:
  web: *built
  migrate: *built
  db: {deploy: {placement: {constraints: [node.hostname==h3]}}}
  dump: {deploy: {labels: {swarmd.sticky: "no"}}}
"""


class Outside:
    """The fourth host: it has an engine, a link to each host, and a user whose ssh knows them."""

    def __init__(self, folder: Path, switch: int, own: Booted, hosts: list[Booted]) -> None:
        self.own, self.hosts, self._switch, self._folder = own, hosts, switch, folder
        #: the Python whose swarmd is the command
        self.python = sys.executable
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
        # As pip records it: the command was installed from this checkout.
        self.dist = folder / "checkout/dist"
        for made in (self.dist, folder / "checkout/tools", folder / "swarmd-1.dist-info"):
            made.mkdir(parents=True)
        (folder / "checkout/tools/package").touch()
        recorded = json.dumps({"url": self.dist.parent.as_uri()})
        (folder / "swarmd-1.dist-info/direct_url.json").write_text(recorded)
        for number, host in enumerate(hosts):
            shutil.copytree(ROOT, host.given / "sshd", symlinks=True)
            for name in ("host", "user.pub"):
                shutil.copy(folder / name, host.given)
            host.run("sh", "-c", "id sshd || useradd --system sshd; usermod -p '*' root")
            host.run("sh", "-ec", f"echo h{number + 1} >/etc/hostname; hostname -F /etc/hostname")
            self._plug(number)

    def _plug(self, number: int) -> None:
        """Link a host that has just booted, and start its sshd."""
        host, link, own = self.hosts[number], LINKS[number], f"to{number}"
        host.plug(self._switch, ADDRESSES[number])
        self.own.tried("ip", "link", "del", own)
        sh(*self._enter, *f"ip link add {own} type veth peer name ssh0 netns {host.init()}".split())
        self.own.run("sh", "-ec", f"ip addr add {link}.1/24 dev {own}; ip link set {own} up")
        host.run("sh", "-ec", f"ip addr add {link}.2/24 dev ssh0; ip link set ssh0 up; {SSHD}")
        # A task's host needs a route to the customers, also to those that came by another host.
        host.run("ip", "route", "add", "default", "via", f"{link}.1")
        host.eventually("sshd listens", lambda: ":22 " in host.run("ss", "-ltn"))

    def await_off(self, number: int) -> None:
        """Returns when a host has shut down for its reboot."""
        host = self.hosts[number]
        host.eventually("the host is off", host.is_off)

    def boot(self, number: int) -> None:
        """The second half of a reboot, which these hosts do not do by themselves."""
        self.hosts[number].fail()
        self.hosts[number].boot()
        self._plug(number)

    @contextlib.contextmanager
    def started(self, *args: str) -> Iterator["subprocess.Popen[str]"]:
        """Swarmd there, until the block ends.  It sees no daemon of this machine."""
        hide = 'mount -t tmpfs tmpfs /run; mount -t tmpfs tmpfs /var/lib; exec "$@"'
        enter = (*self._enter, "unshare", "--mount", "sh", "-ec", hide, "sh")
        with subprocess.Popen(
            [*enter, self.python, "-m", "swarmd", *args],
            cwd=self.project,
            env={
                "PATH": f"{self._folder}:{os.defpath}",
                "DOCKER_HOST": f"unix:///proc/{self.own.init()}/root/run/docker.sock",
                **dict.fromkeys(("HOME", "XDG_CONFIG_HOME", "PYTHONPATH"), str(self._folder)),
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
        with self.started(*args) as process:
            said = process.communicate()[0]
        print(f"$ swarmd {' '.join(args)}\n{said}")  # noqa: T201 - for a failure
        assert process.returncode == status
        return re.sub(r"(?m)^Using the manager .*\n", "", said)


@pytest.fixture
def outside(tmp_path: Path) -> Iterator[Outside]:
    with boot_hosts(tmp_path, len(LINKS)) as outside:
        yield outside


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


def write_shop(outside: Outside) -> None:
    """The example as a project, and the stand-ins for the images that it would pull."""
    project = shutil.copytree(EXAMPLE, outside.project, dirs_exist_ok=True)
    (project / "stack.yml").rename(project / "compose.yaml")
    (project / "compose.override.yaml").write_text(OVERRIDE)
    (project / ".env").write_text("REGISTRY=unused.invalid\nVERSION=1\n")
    (project / "db_password").write_text("secret\n")
    outside.own.run(
        "docker", "load", data=oci.archive(bases.python_to_build_on(), "python:3.13-alpine")
    )
    outside.hosts[2].run("docker", "load", data=oci.archive(bases.postgres(), "postgres:17-alpine"))


def add_hosts(outside: Outside) -> None:
    swarmd = outside.swarmd
    assert "this command's version" in swarmd("node", "add", "--dry-run", LOGINS[0])
    shutil.copy(newest(), outside.dist)
    said = swarmd("node", "add", LOGINS[0], "root@10.1.0.2:23", status=1)
    assert "cannot log in to root@10.1.0.2:23" in said
    assert not outside.hosts[0].changed("swarmd")

    said = swarmd("node", "add", *LOGINS)
    assert f"forms a new swarm, at {ADDRESSES[0]}" in said
    assert f"joins ssh://{LOGINS[0]}, at {ADDRESSES[2]}" in said
    assert "Managers among them: 3." in said
    assert "SWMTKN" not in said + outside.hosts[1].run("journalctl")
    assert swarmd("node", "add", *LOGINS).count("is in the swarm already") == 3


def upgrade_hosts(outside: Outside, folder: Path) -> None:
    swarmd, own = outside.swarmd, outside.own
    shutil.copy(newest(), own.given / "swarmd.deb")
    later(own, folder)
    shutil.move(own.given / "later.deb", outside.dist / "swarmd_later_any.deb")
    containers = [host.run("docker", "ps", "-q") for host in outside.hosts]
    said = swarmd("node", "upgrade", "--all")
    assert all(f"{login}: runs swarmd 1:" in said for login in LOGINS)
    assert [host.run("docker", "ps", "-q") for host in outside.hosts] == containers
    assert f"{LOGINS[1]}: has swarmd 1:" in swarmd("node", "upgrade", "h2")
    said = swarmd("node", "upgrade", "--package", str(newest()), "h2", status=1)
    assert "the package is the older" in said
    assert "Nothing was changed." in said


@pytest.mark.timeout(1200)
def test_bare_hosts_run_the_shop_and_lose_no_order_in_an_upgrade_or_a_reboot(
    outside: Outside, tmp_path: Path
) -> None:
    swarmd = outside.swarmd
    with ThreadPoolExecutor(1) as meanwhile:
        written = meanwhile.submit(write_shop, outside)
        add_hosts(outside)
        written.result()
    said = swarmd("up", "--pull", "never")
    assert "Shipped web: no new layer\n" in said
    assert "The image of web is kept on h1, h2, h3" in said
    assert "https://shop.localhost" in said

    asked = {number: f"{link}.2" for number, link in enumerate(LINKS, 1)}
    street = Street(f"/proc/{outside.own.init()}/ns/net", asked.copy, lambda: swarmd("route", "ca"))
    load = Load(street)
    with load.running():
        upgrade_hosts(outside, tmp_path)
        assert {one.place for one in load.seen()} == {1, 2, 3}
        assert load.failed() == []

        # The commands go to h1, so this one loses its connection.
        del asked[1]
        with outside.started("node", "reboot", "h1") as process:
            outside.await_off(0)
            assert swarmd("node", "ls", "--format", "{{.Hostname}}").split()[-1] == "h3"
            outside.boot(0)
            said = process.communicate()[0]
        assert process.returncode == 0, said
    assert load.failed() == []
    with street.threads() as customer:
        orders = customer.submit(ask, asked[2], "GET").result()[1]["orders"]
    assert {(one["id"], one["item"]) for one in orders} == {one.row for one in load.seen()}

    swarmd("node", "demote", "h2")
    assert "no quorum" in swarmd("node", "reboot", "h1", status=1)
    # The command is killed while the host is off.  The next run does not reboot it again.
    with outside.started("node", "reboot", "h2"):
        outside.await_off(1)
    outside.boot(1)
    said = swarmd("node", "reboot", "h2")
    assert "is back" in said
    assert "rebooting" not in said
    assert swarmd("node", "ls", "--format", "{{.Availability}}").split() == ["Active"] * 3
