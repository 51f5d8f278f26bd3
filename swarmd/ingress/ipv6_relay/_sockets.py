"""Opens the IPv6 relay's listening sockets, and passes them from one process to the next.

The *holder* is the process that has the sockets now: either a relay or the daemon.  The holder
accepts commands of one byte on a Unix socket, the *control socket*.
"""

import errno
import os
import socket
import struct
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from typing import NamedTuple, cast

from swarmd.ingress.marks import RELAY_PORT

#: An abstract Unix socket: it is local to the network namespace, and vanishes with its process.
_CONTROL_SOCKET = "\0swarmd-relay"
_ROOT_UID = 0
_BACKLOG = 4096
#: linux/in6.h
_IPV6_FREEBIND = 78
#: The commands that the holder of the sockets accepts.  This one asks for the sockets.
HAND_OVER = b"h"
#: Asks the holder to exit after its last client.
END = b"e"
#: Asks for the sockets only if the relay is idle.  A holder that lacks it treats it as `END`.
HAND_OVER_IF_IDLE = b"i"
_REPLY_TIMEOUT_S = 10.0
#: How long the holder waits for the command on a new control connection.
_COMMAND_TIMEOUT_S = 1.0


class Sockets(NamedTuple):
    """The relay's listening TCP and UDP sockets."""

    streams: socket.socket
    datagrams: socket.socket


def bind_sockets() -> Sockets:
    """Listen at the relay's port.  Raises OSError."""
    with ExitStack() as on_error:
        streams = on_error.enter_context(socket.socket(socket.AF_INET6, socket.SOCK_STREAM))
        datagrams = on_error.enter_context(socket.socket(socket.AF_INET6, socket.SOCK_DGRAM))
        streams.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        datagrams.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_RECVPKTINFO, 1)
        # Replies are sent from addresses that no interface has.
        datagrams.setsockopt(socket.IPPROTO_IPV6, _IPV6_FREEBIND, 1)
        for sock in (streams, datagrams):
            sock.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 1)
            sock.bind(("::", RELAY_PORT))
        streams.listen(_BACKLOG)
        on_error.pop_all()
    return Sockets(streams, datagrams)


def listen_for_commands() -> socket.socket:
    """Open the control socket, which the holder of the sockets must have.  Raises OSError."""
    with ExitStack() as on_error:
        control = on_error.enter_context(socket.socket(socket.AF_UNIX, socket.SOCK_STREAM))
        control.setblocking(False)
        control.bind(_CONTROL_SOCKET)
        control.listen()
        on_error.pop_all()
    return control


@contextmanager
def accept_command(control: socket.socket) -> Iterator[tuple[bytes, socket.socket]]:
    """Yield the next command and the caller's socket; the command is empty unless root sent it."""
    caller, _ = control.accept()
    with caller:
        command = b""
        with suppress(OSError):
            caller.settimeout(_COMMAND_TIMEOUT_S)
            if _peer_uid(caller) == _ROOT_UID:
                command = caller.recv(1)
        yield command, caller


def send_sockets(sockets: Sockets, control: socket.socket, caller: socket.socket) -> None:
    """Send the sockets to a caller.

    The control socket is closed first, because the caller will bind its own under the same name.
    """
    control.close()
    with suppress(OSError):  # the caller has died, and the next one binds the port
        socket.send_fds(caller, [HAND_OVER], [sock.fileno() for sock in sockets])


def send_command(command: bytes) -> Sockets | None:
    """Send a command to the holder of the sockets, if any; return the sockets that it hands over."""
    with socket.socket(socket.AF_UNIX, socket.SOCK_STREAM) as control:
        control.settimeout(_REPLY_TIMEOUT_S)
        try:
            control.connect(_CONTROL_SOCKET)
        except ConnectionRefusedError:
            return None
        if _peer_uid(control) != _ROOT_UID:
            raise PermissionError(f"a non-root program holds the socket @{_CONTROL_SOCKET[1:]}")
        control.sendall(command)
        _, fds, _, _ = socket.recv_fds(control, 1, 2)
    for fd in fds:
        os.set_inheritable(fd, False)
    # A relay that sends no descriptors is busy, or has just ended.
    return Sockets(*(socket.socket(fileno=fd) for fd in fds)) if fds else None


def _peer_uid(peer: socket.socket) -> int:
    """Return the user id of the socket's peer; for a listener, from when it began to listen."""
    credentials = peer.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, struct.calcsize("3i"))
    _pid, uid, _gid = struct.unpack("3i", credentials)
    return cast(int, uid)


def has_holder() -> bool:
    """Return whether a process holds the sockets, and takes commands."""
    with socket.socket(socket.AF_UNIX, socket.SOCK_STREAM | socket.SOCK_NONBLOCK) as control:
        return control.connect_ex(_CONTROL_SOCKET) != errno.ECONNREFUSED
