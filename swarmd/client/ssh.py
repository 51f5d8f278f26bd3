"""Reaches a daemon at `ssh://[USER@]HOST[:PORT][/SOCKET]` through the system's ssh.

One ssh process forwards a local socket for all of a command's calls, so a password is asked for
only once.  It exits when its standard input closes, and therefore with this process.
"""

import atexit
import functools
import os
import re
import shlex
import shutil
import socket
import subprocess
import sys
import tempfile
from ipaddress import ip_address
from typing import NamedTuple

from swarmd.defaults import API_HOST
from swarmd.errors import InvalidArgumentError, UnavailableError

#: No part of an address may begin with a hyphen, or contain a character that ssh would expand.
_ADDRESS = re.compile(
    r"ssh://(?P<user>\w[\w.@-]*@)?(?:(?P<name>\w[\w.-]*)|\[(?P<ipv6>[0-9a-fA-F:]+)\])"
    r"(?::(?P<port>[0-9]{1,5}))?(?P<socket>/[\w./-]*)?",
    re.ASCII,
)
_READY = "swarmd-ready"
_CLOSED = "swarmd-closed"
#: These override the user's configuration.  A shared connection would keep the forwarding for ever,
#: and the user's own forwardings may be taken by another session.
_OPTIONS = (
    *("-oControlPath=none", "-oClearAllForwardings=no", "-oExitOnForwardFailure=no"),
    *("-oRemoteCommand=none", "-oServerAliveInterval=15"),
)
#: A folder that suits the socket: its path must be short, and ssh reads a colon as a separator.
_FITTING_FOLDER = re.compile(r"[\w./+-]{1,80}", re.ASCII)
#: ssh ignores Ctrl-C, because the command may still need the tunnel after an interrupt.
_IGNORE_SIGINT = ("sh", "-c", "trap '' INT; exec \"$@\"", "sh")
#: A Perl script that listens on a new socket, and greets one client or exits with ssh.  Debian and
#: Ubuntu always have Perl.
_GREETER = (
    '$s = IO::Socket::UNIX->new(Local => $ARGV[0], Listen => 1) or exit 1; $| = 1; print "$ARGV[1]\\n"; '
    '$_ == $s and print {$s->accept} "." for IO::Select->new($s, \\*STDIN)->can_read; unlink $ARGV[0]'
)
_GREETING_TIMEOUT_S = 30.0


class LoginError(UnavailableError):
    """A login has failed, or was of no use.  A firewall may block a client that retries at once."""


class Tunnel(NamedTuple):
    """A local socket that leads to a socket of a host."""

    host: str
    path: str
    process: subprocess.Popen[bytes]

    @property
    def is_open(self) -> bool:
        """Whether its ssh still runs."""
        return self.process.poll() is None


def _parse_address(host: str) -> re.Match[str]:
    match = _ADDRESS.fullmatch(host)
    if match is None:
        raise InvalidArgumentError(
            f"cannot read the host {host}: write ssh://USER@HOST or ssh://USER@HOST:PORT"
        )
    return match


def destination(host: str) -> tuple[str, ...]:
    """Return ssh's arguments that name the host, ending with USER@HOST.  Raises SwarmError."""
    address = _parse_address(host)
    if sys.platform == "win32":
        raise UnavailableError(
            "ssh:// needs Unix sockets, which Python lacks on Windows: run swarmd in WSL"
        )
    if shutil.which("ssh") is None:
        raise UnavailableError(f"{host} needs the ssh command: install openssh-client")
    target = (address["user"] or "") + (address["name"] or address["ipv6"])
    port_arguments = ("-p", address["port"]) if address["port"] else ()
    return (*port_arguments, "--", target)


def find_address(host: str) -> str:
    """Return the IP address to which ssh connects; empty if it means nothing on other machines."""
    result = subprocess.run(
        ("ssh", "-G", *destination(host)), input="", capture_output=True, text=True, check=False
    )
    settings = {}
    for line in result.stdout.splitlines():
        key, _, value = line.partition(" ")
        settings[key] = value
    if "hostname" not in settings or {"proxyjump", "proxycommand"} & settings.keys():
        return ""
    try:
        answers = socket.getaddrinfo(settings["hostname"], None)
    except socket.gaierror:
        return ""
    addresses = (ip_address(socket_address[0]) for *_, socket_address in answers)
    address = min(addresses, key=lambda ip: ip.version)  # IPv4 is preferred
    return "" if address.is_loopback or address.is_link_local else str(address)


@functools.cache
def share_connection(host: str) -> tuple[str, ...]:
    """Return the options with which this process's calls of ssh share one login to the host."""
    # A Mac's own temporary folder is too long for ssh's socket.
    folder = tempfile.mkdtemp(prefix="swarmd-", dir="/tmp")
    atexit.register(_close_shared, folder, destination(host))
    return ("-oControlMaster=auto", f"-oControlPath={folder}/ssh", "-oControlPersist=60")


def _close_shared(folder: str, ssh_arguments: tuple[str, ...]) -> None:
    if os.path.exists(control := f"{folder}/ssh"):  # noqa: PTH110 - pathlib is slow to import
        subprocess.run(
            ("ssh", "-S", control, "-Oexit", *ssh_arguments), capture_output=True, check=False
        )
    shutil.rmtree(folder, ignore_errors=True)


@functools.cache
def forwarded(host: str) -> str:
    """The path of a local socket that leads to the daemon.  Raises SwarmError.

    ssh prints its own messages and prompts.
    """
    return open_tunnel(host).path


def open_tunnel(host: str, connect_s: int | None = None) -> Tunnel:
    """Open a tunnel to the daemon.  `connect_s` does not limit a prompt.  Raises SwarmError."""
    target = destination(host)[-1]
    remote = (_parse_address(host)["socket"] or "").rstrip("/") or API_HOST.removeprefix("unix://")
    script = f"if test -w {remote}; then echo {_READY}; exec cat; else echo {_CLOSED}; fi"
    timeout_options = (f"-oConnectTimeout={connect_s}",) if connect_s else ()
    if tunnel := _start_tunnel(host, remote, script, *timeout_options):
        return tunnel
    raise LoginError(
        f"{target} cannot use {remote}: start swarmd there, and log in as root or as a member of "
        "the group docker"
    )


def forwards_sockets(host: str) -> bool:
    """Whether sshd would let `forwarded` through; also True if a host without Perl cannot tell.

    It needs no daemon there.  Raises SwarmError.
    """
    remote = f"/tmp/swarmd-{os.urandom(8).hex()}"  # noqa: S108 - nobody can guess it
    greeter = ("perl", "-MIO::Socket::UNIX", "-MIO::Select", "-e", _GREETER, remote, _READY)
    tunnel = _start_tunnel(host, remote, f"{shlex.join(greeter)} 2>/dev/null || echo {_CLOSED}")
    if tunnel is None:
        return True
    with socket.socket(socket.AF_UNIX) as connection:
        connection.settimeout(_GREETING_TIMEOUT_S)
        try:
            connection.connect(tunnel.path)
            return bool(connection.recv(1))
        except ConnectionError, FileNotFoundError:
            return False


def _start_tunnel(host: str, remote: str, script: str, *options: str) -> Tunnel | None:
    """Forward a local socket to `remote` while the script runs.

    Return None if it prints `_CLOSED`.
    """
    *ssh_arguments, target = destination(host)
    is_tmpdir_suitable = _FITTING_FOLDER.fullmatch(tempfile.gettempdir())
    folder = tempfile.mkdtemp(prefix="swarmd-", dir=None if is_tmpdir_suitable else "/tmp")  # noqa: S108 - the new folder is private
    atexit.register(shutil.rmtree, folder, ignore_errors=True)
    argv = (
        *("ssh", "-T", *_OPTIONS, *options),
        *("-L", f"{folder}/api:{remote}", *ssh_arguments, target, shlex.join(("sh", "-c", script))),
    )
    process = subprocess.Popen(
        [*_IGNORE_SIGINT, *argv], stdin=subprocess.PIPE, stdout=subprocess.PIPE
    )
    atexit.register(_terminate, process)
    # A login script may print something first.
    for line in process.stdout or ():
        if line.strip().endswith(_READY.encode()):
            return Tunnel(host, f"{folder}/api", process)
        if line.strip().endswith(_CLOSED.encode()):
            return None
    raise LoginError(f"cannot connect to {host}: check that `ssh {target}` works")


def _terminate(process: subprocess.Popen[bytes]) -> None:
    with process:
        process.terminate()
