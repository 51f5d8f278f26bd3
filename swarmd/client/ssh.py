"""Reaches a daemon at `ssh://[USER@]HOST[:PORT][/SOCKET]` through the system's ssh.

One ssh forwards a local socket for all of a command's calls, so a password is asked for once.  It
ends with its standard input, and so with this process.
"""

import atexit
import functools
import re
import shlex
import shutil
import subprocess
import tempfile

from swarmd.defaults import API_HOST
from swarmd.errors import InvalidArgumentError, UnavailableError

#: No part can begin with a hyphen, or has what ssh would expand.
_ADDRESS = re.compile(
    r"ssh://(?P<user>\w[\w.@-]*@)?(?:(?P<name>\w[\w.-]*)|\[(?P<ipv6>[0-9a-fA-F:]+)\])"
    r"(?::(?P<port>[0-9]{1,5}))?(?P<socket>/[\w./-]*)?",
    re.ASCII,
)
_READY, _CLOSED = "swarmd-ready", "swarmd-closed"
#: These override the user's configuration.  A shared connection would keep the forwarding for ever,
#: and the user's own forwardings may be taken by another session.
_OPTIONS = (
    *("-oControlPath=none", "-oClearAllForwardings=no", "-oExitOnForwardFailure=no"),
    *("-oRemoteCommand=none", "-oServerAliveInterval=15"),
)
#: The path of a socket is short, and ssh reads a colon as a separator.
_FITTING_FOLDER = re.compile(r"[\w./+-]{1,80}", re.ASCII)
#: Ctrl-C is for the command, which may still have something to ask.
_UNINTERRUPTED = ("sh", "-c", "trap '' INT; exec \"$@\"", "sh")


def _parsed(host: str) -> re.Match[str]:
    found = _ADDRESS.fullmatch(host)
    if found is None:
        raise InvalidArgumentError(
            f"cannot read the host {host}: write ssh://USER@HOST or ssh://USER@HOST:PORT"
        )
    return found


def destination(host: str) -> tuple[str, ...]:
    """The last arguments of ssh before its command; the very last is USER@HOST.  Raises SwarmError."""
    found = _parsed(host)
    if shutil.which("ssh") is None:
        raise UnavailableError(f"{host} needs the ssh command: install openssh-client")
    target = (found["user"] or "") + (found["name"] or found["ipv6"])
    return (*(("-p", found["port"]) if found["port"] else ()), "--", target)


@functools.cache
def forwarded(host: str) -> str:
    """The path of a local socket that leads to the daemon.  Raises SwarmError.

    What ssh has to say, it prints itself.
    """
    *where, target = destination(host)
    remote = (_parsed(host)["socket"] or "").rstrip("/") or API_HOST.removeprefix("unix://")
    fits = _FITTING_FOLDER.fullmatch(tempfile.gettempdir())
    folder = tempfile.mkdtemp(prefix="swarmd-", dir=None if fits else "/tmp")  # noqa: S108 - the new folder is private
    atexit.register(shutil.rmtree, folder, ignore_errors=True)
    script = f"if test -w {remote}; then echo {_READY}; exec cat; else echo {_CLOSED}; fi"
    argv = (
        *("ssh", "-T", *_OPTIONS),
        *("-L", f"{folder}/api:{remote}", *where, target, shlex.join(("sh", "-c", script))),
    )
    process = subprocess.Popen(
        [*_UNINTERRUPTED, *argv], stdin=subprocess.PIPE, stdout=subprocess.PIPE
    )
    atexit.register(_end, process)
    # A login script may print something first.
    for line in process.stdout or ():
        if line.strip().endswith(_READY.encode()):
            return f"{folder}/api"
        if line.strip().endswith(_CLOSED.encode()):
            raise UnavailableError(
                f"{target} cannot use {remote}: start swarmd there, and log in as root or as a "
                "member of the group docker"
            )
    raise UnavailableError(f"cannot connect to {host}: check that `ssh {target}` works")


def _end(process: "subprocess.Popen[bytes]") -> None:
    with process:
        process.terminate()
