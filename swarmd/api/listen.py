"""Binds the API's sockets from `--host` values in dockerd's syntax."""

import contextlib
import ipaddress
import os
import shutil
import socket
import stat
from pathlib import Path
from urllib.parse import urlsplit

from swarmd.errors import StateError

#: The listen backlog.  The event loop calls listen() again, so it needs this value too.
BACKLOG = 512
#: Only root and the group of Docker's socket, if it exists, may connect: access to the socket
#: amounts to root on the machine.
_MODE = 0o660
_GROUP = "docker"
_PROBE_TIMEOUT_S = 2.0
_DEFAULT_PORT = 2375


def bind(host: str) -> socket.socket:
    """Return a bound and listening socket for `unix:///path` or `tcp://127.0.0.1:2375`.

    Raises StateError that says what to do instead.
    """
    scheme, _, rest = host.partition("://")
    if scheme == "unix" and rest.startswith("/"):
        return _bind_unix(Path(rest))
    if scheme == "tcp":
        return _bind_tcp(host)
    raise StateError(f"--host {host}: use unix:///path/to/socket or tcp://127.0.0.1:port")


def release(host: str, listener: socket.socket) -> None:
    """Close a socket from `bind(host)`, and delete its file if it is a unix socket."""
    listener.close()
    scheme, _, rest = host.partition("://")
    if scheme == "unix":
        Path(rest).unlink(missing_ok=True)


def host_of(listener: socket.socket) -> str:
    """The address of an inherited socket, in `--host` syntax.  Raises StateError."""
    address = listener.getsockname()
    if listener.family == socket.AF_UNIX:
        return f"unix://{os.fsdecode(address)}"
    name = f"[{address[0]}]" if listener.family == socket.AF_INET6 else address[0]
    host = f"tcp://{name}:{address[1]}"
    _parse_loopback_address(host)
    return host


def is_inside(host: str) -> bool:
    """Whether a request's `Host` is a name that always means this machine."""
    try:
        name = urlsplit(f"//{host}").hostname or ""
        return (
            name == "localhost"
            or name.endswith(".localhost")
            or ipaddress.ip_address(name).is_loopback
        )
    except ValueError:
        return False


def is_same(one: str, other: str) -> bool:
    """Whether two `--host` values name the same socket.

    Symbolic links are followed, such as the link from /var/run to /run.
    """
    paths = [host.removeprefix("unix://") for host in (one, other) if host.startswith("unix://")]
    return one == other or (
        len(paths) == 2 and os.path.realpath(paths[0]) == os.path.realpath(paths[1])
    )


def _bind_unix(path: Path) -> socket.socket:
    _remove_stale(path)
    listener = socket.socket(socket.AF_UNIX)
    try:
        path.parent.mkdir(parents=True, exist_ok=True)
        listener.bind(str(path))
        with contextlib.suppress(LookupError, PermissionError):
            shutil.chown(path, group=_GROUP)
        path.chmod(_MODE)
        listener.listen(BACKLOG)
    except OSError as error:
        listener.close()
        raise StateError(f"cannot serve on unix://{path}: {error}") from error
    listener.setblocking(False)
    return listener


def _remove_stale(path: Path) -> None:
    """Remove a socket that a dead daemon left.

    Raises StateError for a live socket or another file.
    """
    try:
        is_socket = stat.S_ISSOCK(path.lstat().st_mode)
    except FileNotFoundError:
        return
    if not is_socket:
        raise StateError(
            f"cannot serve on unix://{path}: the file there is not a socket; remove it"
        )
    with socket.socket(socket.AF_UNIX) as probe:
        probe.settimeout(_PROBE_TIMEOUT_S)
        try:
            probe.connect(str(path))
        except ConnectionRefusedError:
            path.unlink(missing_ok=True)
            return
        except OSError as error:
            raise StateError(f"cannot serve on unix://{path}: {error}") from error
    raise StateError(
        f"cannot serve on unix://{path}: another daemon answers there; "
        "stop it, or choose another socket with --host"
    )


def _bind_tcp(host: str) -> socket.socket:
    address, port = _parse_loopback_address(host)
    family = socket.AF_INET6 if address.version == 6 else socket.AF_INET
    listener = socket.socket(family)
    try:
        listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        listener.bind((str(address), port))
        listener.listen(BACKLOG)
    except OSError as error:
        listener.close()
        raise StateError(f"cannot serve on {host}: {error}") from error
    listener.setblocking(False)
    return listener


def _parse_loopback_address(host: str) -> tuple[ipaddress.IPv4Address | ipaddress.IPv6Address, int]:
    """Return the host's address and port.  Raises StateError unless it is a loopback address."""
    try:
        url = urlsplit(host)
        name = url.hostname or ""
        port = url.port
        address = ipaddress.ip_address("127.0.0.1" if name == "localhost" else name)
    except ValueError as error:
        raise StateError(f"--host {host}: use an IP address and a port") from error
    if not address.is_loopback:
        raise StateError(
            f"--host {host}: anybody who reaches this address would be root here; without TLS only "
            "loopback addresses are served. Use tcp://127.0.0.1:port and a tunnel (ssh -L)"
        )
    return address, _DEFAULT_PORT if port is None else port
