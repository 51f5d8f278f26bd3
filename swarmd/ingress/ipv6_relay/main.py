"""A process that forwards IPv6 clients to published ports over IPv4.

Tasks have IPv4 addresses in the ingress network, and many servers listen on IPv4 only.  The kernel
does not translate between the families, so `table ip6 swarmd` redirects clients here (`rules`).  The
new destination address encodes the published port, so the relay needs no configuration.  It uses
the mesh like any local program, and need not know about tasks.

The relay keeps running while swarmd is down.  Each swarmd starts a new one, which takes over the
sockets so that no client is refused.  The old one exits after its last connection.
"""

import asyncio
import errno
import socket
import struct
from contextlib import suppress
from typing import NamedTuple, cast

import uvloop

from swarmd.ingress.ipv6_relay.connections import Datagrams, Streams
from swarmd.ingress.marks import RELAY_PORT
from swarmd.linux.background import detach

#: An abstract Unix socket: it is local to the network namespace, and vanishes with its process.
_CONTROL_SOCKET = "\0swarmd-relay"
_ROOT_UID = 0
_BACKLOG = 4096
#: linux/in6.h
_IPV6_FREEBIND = 78
#: The commands that a running relay accepts, and how long it may take to answer.
_HAND_OVER, _END = b"h", b"e"
_REPLY_TIMEOUT_S = 10.0
#: How long the relay waits for the command on a new control connection.
_COMMAND_TIMEOUT_S = 1.0
#: How often the relay drops idle clients.
_SWEEP_INTERVAL_S = 5.0


class Sockets(NamedTuple):
    """The relay's listening TCP and UDP sockets."""

    streams: socket.socket
    datagrams: socket.socket


def end() -> None:
    """Ask the running relay to exit after its last client, unless another takes over.

    Raises OSError.
    """
    _send_command(_END)


def start() -> None:
    """Daemonize, and take over from the running relay if there is one.  Raises OSError."""
    sockets = _send_command(_HAND_OVER) or _bind_sockets()
    control = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
    control.bind(_CONTROL_SOCKET)
    control.listen()
    detach()
    uvloop.run(_serve(sockets, control))


def _bind_sockets() -> Sockets:
    sockets = []
    for kind in (socket.SOCK_STREAM, socket.SOCK_DGRAM):
        sock = socket.socket(socket.AF_INET6, kind)
        sock.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 1)
        if kind == socket.SOCK_STREAM:
            sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        else:
            sock.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_RECVPKTINFO, 1)
            # Replies are sent from addresses that no interface has.
            sock.setsockopt(socket.IPPROTO_IPV6, _IPV6_FREEBIND, 1)
        sock.bind(("::", RELAY_PORT))
        sockets.append(sock)
    sockets[0].listen(_BACKLOG)
    return Sockets(*sockets)


def _send_command(command: bytes) -> Sockets | None:
    """Send a command to the running relay, if any; return the sockets that it hands over."""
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
    # A relay that sends no descriptors has just ended.
    return Sockets(*(socket.socket(fileno=fd) for fd in fds)) if fds else None


def _peer_uid(peer: socket.socket) -> int:
    """Return the user id of the socket's peer; of a listener, as of when it began to listen."""
    credentials = peer.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, struct.calcsize("3i"))
    return cast(int, struct.unpack("3i", credentials)[1])


async def _serve(sockets: Sockets, control: socket.socket) -> None:
    """Relay clients until told to end or to hand over, and then until the last one is gone."""
    loop = asyncio.get_running_loop()
    control.setblocking(False)
    is_over = False
    async with asyncio.TaskGroup() as group:
        streams = Streams(sockets.streams, group)
        datagrams = Datagrams(sockets.datagrams)

        def handle_command() -> None:
            nonlocal is_over
            caller, _ = control.accept()
            with caller, suppress(OSError):
                caller.settimeout(_COMMAND_TIMEOUT_S)
                if _peer_uid(caller) != _ROOT_UID or not (command := caller.recv(1)):
                    return
                is_over = True
                if command == _HAND_OVER:
                    loop.remove_reader(control)
                    # Free the socket's name before the new relay binds it.
                    control.close()
                    socket.send_fds(caller, [command], [sock.fileno() for sock in sockets])
                    streams.stop()
                    datagrams.stop()

        loop.add_reader(control, handle_command)
        while not is_over or streams.are_there or datagrams.are_there:
            was_replaced = control.fileno() < 0
            await asyncio.sleep(_SWEEP_INTERVAL_S)
            datagrams.forget_silent()
            # Its successors have ended, so nobody can pass on the port that it still holds.
            if was_replaced and not _is_any_relay_listening():
                datagrams.close()


def _is_any_relay_listening() -> bool:
    with socket.socket(socket.AF_UNIX, socket.SOCK_STREAM | socket.SOCK_NONBLOCK) as control:
        return control.connect_ex(_CONTROL_SOCKET) != errno.ECONNREFUSED
