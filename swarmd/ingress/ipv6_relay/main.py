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

#: Of Linux's abstract ones: it is of a network namespace, and is gone with its process.
_CONTROL = "\0swarmd-relay"
_ROOT = 0
_BACKLOG = 4096
#: linux/in6.h
_IPV6_FREEBIND = 78
#: What a relay that runs may be told, and how long it may take to answer.
_HAND_OVER, _END = b"h", b"e"
_ANSWER_S = 10.0
#: How long it waits for that word.
_WORD_S = 1.0
#: How often it looks for clients that are gone.
_SWEEP_S = 5.0


class Sockets(NamedTuple):
    """The relay's listening TCP and UDP sockets."""

    streams: socket.socket
    datagrams: socket.socket


def end() -> None:
    """Ask the running relay to exit after its last client, unless another takes over.

    Raises OSError.
    """
    _ask(_END)


def start() -> None:
    """Go into the background and take the place of the relay that runs, if any.  Raises OSError."""
    sockets = _ask(_HAND_OVER) or _bound()
    control = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
    control.bind(_CONTROL)
    control.listen()
    detach()
    uvloop.run(_serve(sockets, control))


def _bound() -> Sockets:
    made = []
    for kind in (socket.SOCK_STREAM, socket.SOCK_DGRAM):
        one = socket.socket(socket.AF_INET6, kind)
        one.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 1)
        if kind == socket.SOCK_STREAM:
            one.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        else:
            one.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_RECVPKTINFO, 1)
            # Answers leave from addresses that are no interface's.
            one.setsockopt(socket.IPPROTO_IPV6, _IPV6_FREEBIND, 1)
        one.bind(("::", RELAY_PORT))
        made.append(one)
    made[0].listen(_BACKLOG)
    return Sockets(*made)


def _ask(wish: bytes) -> Sockets | None:
    """Tell the relay that runs; the sockets that it hands over."""
    with socket.socket(socket.AF_UNIX, socket.SOCK_STREAM) as other:
        other.settimeout(_ANSWER_S)
        try:
            other.connect(_CONTROL)
        except ConnectionRefusedError:
            return None
        if _user(other) != _ROOT:
            raise PermissionError(f"a non-root program holds the socket @{_CONTROL[1:]}")
        other.sendall(wish)
        _, numbers, _, _ = socket.recv_fds(other, 1, 2)
    # Without any it has just ended.
    return Sockets(*(socket.socket(fileno=number) for number in numbers)) if numbers else None


def _user(peer: socket.socket) -> int:
    """Whose process is, or was when it began to listen, at the other end."""
    of_peer = peer.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, struct.calcsize("3i"))
    return cast(int, struct.unpack("3i", of_peer)[1])


async def _serve(sockets: Sockets, control: socket.socket) -> None:
    """Until it is told to end, or another has taken over, and the last client is gone."""
    loop = asyncio.get_running_loop()
    control.setblocking(False)
    is_over = False
    async with asyncio.TaskGroup() as group:
        streams = Streams(sockets.streams, group)
        datagrams = Datagrams(sockets.datagrams)

        def listen_to_root() -> None:
            nonlocal is_over
            asker, _ = control.accept()
            with asker, suppress(OSError):
                asker.settimeout(_WORD_S)
                if _user(asker) != _ROOT or not (wish := asker.recv(1)):
                    return
                is_over = True
                if wish == _HAND_OVER:
                    loop.remove_reader(control)
                    # Its name is free before the other asks for it.
                    control.close()
                    socket.send_fds(asker, [wish], [one.fileno() for one in sockets])
                    streams.stop()
                    datagrams.stop()

        loop.add_reader(control, listen_to_root)
        while not is_over or streams.are_there or datagrams.are_there:
            was_replaced = control.fileno() < 0
            await asyncio.sleep(_SWEEP_S)
            datagrams.forget_silent()
            # Its successors have ended, so nobody can pass on the port that it still holds.
            if was_replaced and not _is_any_listening():
                datagrams.close()


def _is_any_listening() -> bool:
    with socket.socket(socket.AF_UNIX, socket.SOCK_STREAM | socket.SOCK_NONBLOCK) as other:
        return other.connect_ex(_CONTROL) != errno.ECONNREFUSED
