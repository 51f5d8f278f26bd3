"""A real sshd on a lab's host, and a client on the host outside that knows its key."""

import contextlib
import shutil
from collections.abc import Iterator, Mapping
from pathlib import Path

import pytest

from tests.real.swarm import RealSwarm
from tools.lab.shell import sh

ROOT = Path(__file__).parents[2] / ".sshd" / "root"


def find_sshd_command() -> list[str]:
    """The words that start the unpacked sshd."""
    if not (ROOT / "usr/sbin/sshd").exists():
        pytest.fail(f"no sshd in {ROOT}: run `make .sshd/fetched`")
    # From OpenSSH 9.8 on, sshd has helpers.
    helpers = {"SshdSessionPath": "sshd-session", "SshdAuthPath": "sshd-auth"}
    paths = {
        key: path
        for key, name in helpers.items()
        if (path := ROOT / "usr/lib/openssh" / name).exists()
    }
    libraries = ":".join(map(str, ROOT.glob("**/lib/*-linux-gnu")))
    options = (f"-o{key}={path}" for key, path in paths.items())
    return ["env", f"LD_LIBRARY_PATH={libraries}", str(ROOT / "usr/sbin/sshd"), *options]


@contextlib.contextmanager
def sshd(swarm: RealSwarm, number: int, folder: Path, users: Mapping[str, str]) -> Iterator[str]:
    """`users` has each one's `UID:GID`.  Yields the PATH with an ssh that may log in as them."""
    command = find_sshd_command()
    for name in ("host", "user"):
        sh("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", str(folder / name))
    (folder / "known").write_text(f"{swarm.ip(number)} {(folder / 'host.pub').read_text()}")
    (folder / "options").write_text("ClearAllForwardings yes\nRequestTTY force\n")
    options = (
        f"-F {folder}/options -i {folder}/user -oUserKnownHostsFile={folder}/known -oBatchMode=yes"
    )
    (folder / "ssh").write_text(f'#!/bin/sh\nexec {shutil.which("ssh")} {options} "$@"\n')
    (folder / "ssh").chmod(0o755)
    accounts = {"sshd": "65533:65533", **users}
    (folder / "passwd").write_text(
        "".join(f"{name}:*:{ids}::/:/bin/sh\n" for name, ids in accounts.items())
    )
    settings = {
        "HostKey": folder / "host",
        "AuthorizedKeysFile": "/run/authorized",
        "StrictModes": "no",
        "PidFile": "none",
    }
    # A remote docker command runs another one here.
    settings["SetEnv"] = "PATH=/run/bin:/usr/bin:/bin"
    host = swarm.host(number)
    etc = f"{folder}/passwd.before"
    prepare = f"mkdir -p /run/sshd; install -m 644 {folder}/user.pub /run/authorized; cp /etc/passwd {etc}"
    prepare += f"; install -D {swarm.docker_command(number)[0]} /run/bin/docker"
    swarm.lab.run(host, ["sh", "-ec", f"{prepare}; cat {folder}/passwd >>/etc/passwd"])
    argv = [
        *command,
        "-De",
        "-f/dev/null",
    ]
    argv += [f"-o{key}={value}" for key, value in settings.items()]
    with (folder / "sshd.log").open("w") as output:
        server = swarm.lab.popen(host, argv, output=output.fileno())
        try:
            swarm.eventually(
                "sshd listens", lambda: "listening" in (folder / "sshd.log").read_text()
            )
            yield f"{folder}:/usr/bin:/bin"
        finally:
            server.terminate()
            server.wait()
            swarm.lab.run(host, ["cp", etc, "/etc/passwd"])
