"""Adopts the listening sockets that systemd passes in at each start.  See sd_listen_fds(3).

Such a socket outlives the daemon.  A client that connects during a restart waits for the next
daemon, and a container that mounts the socket's file keeps its access.  Each socket is named by the
`FileDescriptorName=` of its unit.  All are served regardless of `--host`, so a socket unit with
`Service=swarmd.service` is enough to add one.
"""

import contextlib
import json
import os
import socket
from collections.abc import Iterable, Mapping, MutableMapping
from pathlib import Path
from typing import NamedTuple

from swarmd.api import listen
from swarmd.defaults import API_HOST, ERROR_CODE_HEADER
from swarmd.errors import ErrorCode, StateError
from swarmd.model.containers.docker_socket import HeldSocket

#: Name of the socket that answers in place of the engine's (`swarmd front`).
FRONT = "front"
_FIRST_DESCRIPTOR = 3
_VARIABLES = ("LISTEN_PID", "LISTEN_FDS", "LISTEN_FDNAMES")
#: The maximum length of LISTEN_FDS.  No unit has a thousand sockets.
_MAX_DIGITS = 3
#: Longest wait for a request of a client that is turned away.
_REQUEST_TIMEOUT_S = 0.2
_REQUEST_BYTES = 65536


class Inherited(NamedTuple):
    """A socket that another process bound and keeps open."""

    name: str
    #: The address in the syntax of `--host`.
    host: str
    listener: socket.socket


def descriptors(environment: Mapping[str, str], pid: int) -> Mapping[int, str]:
    """The names of the descriptors that are meant for this process."""
    if environment.get("LISTEN_PID") != str(pid):
        return {}
    count_text = environment.get("LISTEN_FDS", "")
    if not count_text.isdecimal() or len(count_text) > _MAX_DIGITS:
        raise StateError(f"LISTEN_FDS={count_text}: systemd gives the number of its sockets there")
    names = environment.get("LISTEN_FDNAMES", "").split(":")
    names += ["unknown"] * int(count_text)
    return {_FIRST_DESCRIPTOR + index: names[index] for index in range(int(count_text))}


def take(environment: MutableMapping[str, str], pid: int) -> tuple[Inherited, ...]:
    """Adopt the inherited sockets, and hide them from child processes.  Raises StateError."""
    names_by_descriptor = descriptors(environment, pid)
    for variable in _VARIABLES:
        environment.pop(variable, None)
    for descriptor in names_by_descriptor:
        os.set_inheritable(descriptor, False)
    return tuple(_adopt(descriptor, name) for descriptor, name in names_by_descriptor.items())


def _adopt(descriptor: int, name: str) -> Inherited:
    try:
        listener = socket.socket(fileno=descriptor)
    except OSError as error:
        raise StateError(f"the socket {name} of systemd cannot be used: {error}") from error
    try:
        host = _host_of(listener, name)
    except StateError:
        listener.close()
        raise
    listener.setblocking(False)
    return Inherited(name, host, listener)


def _host_of(listener: socket.socket, name: str) -> str:
    is_stream = listener.type == socket.SOCK_STREAM
    if not (is_stream and listener.getsockopt(socket.SOL_SOCKET, socket.SO_ACCEPTCONN)):
        raise StateError(
            f"the socket {name} of systemd does not listen for connections: give its unit "
            "ListenStream= and Accept=no"
        )
    return listen.host_of(listener)


def find_held_socket(held: Iterable[Inherited]) -> HeldSocket | None:
    """Return the inherited socket that tasks can mount, preferring the one at the default path.

    The socket of `swarmd front` is the last choice, because `swarmd front off` removes it.
    """
    files = [inherited for inherited in held if inherited.host.startswith("unix:///")]
    files.sort(key=lambda inherited: (inherited.host != API_HOST, inherited.name == FRONT))
    for inherited in files:
        path = inherited.host.removeprefix("unix://")
        with contextlib.suppress(OSError):  # somebody has removed the file
            return HeldSocket(path, Path(path).stat().st_ino)
    return None


def turn_away(held: Iterable[Inherited], reason: str) -> None:
    """Answer waiting clients with 503 and `reason`, or they would hang.  `held` stays open."""
    body = json.dumps({"message": reason}).encode()
    head = (
        "HTTP/1.1 503 Service Unavailable\r\nContent-Type: application/json\r\n"
        f"{ERROR_CODE_HEADER}: {ErrorCode.NOT_RUNNING}\r\n"
        f"Content-Length: {len(body)}\r\nConnection: close\r\n\r\n"
    )
    for inherited in held:
        # `accept` raises when no client is left, or if the server has already closed this socket.
        with contextlib.suppress(OSError):
            while True:
                client, _ = inherited.listener.accept()
                with client, contextlib.suppress(OSError):
                    client.settimeout(_REQUEST_TIMEOUT_S)
                    client.recv(_REQUEST_BYTES)
                    client.sendall(head.encode() + body)
