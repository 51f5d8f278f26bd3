"""A process that forwards IPv6 clients to published ports over IPv4.

Tasks have IPv4 addresses in the ingress network, and many servers listen on IPv4 only.  The kernel
does not translate between the families, so `table ip6 swarmd` redirects clients here (`rules`).  The
new destination address encodes the published port, so the relay needs no configuration.  It uses
the mesh like any local program, and need not know about tasks.  The mesh gives its connections a
source address that is not private (`marks.VISITOR_NET`).

The relay keeps running while swarmd is down.  Each swarmd process starts a new relay, which takes
over the sockets so that no client is refused.  The old relay exits after its last connection.  A
relay without clients gives the sockets to the daemon (`on_demand`).
"""

import asyncio
import socket

import uvloop

from swarmd.ingress.ipv6_relay import _sockets
from swarmd.ingress.ipv6_relay._sockets import Sockets
from swarmd.ingress.ipv6_relay.connections import Datagrams, Streams
from swarmd.linux.background import detach

#: How often the relay drops idle clients.
_SWEEP_INTERVAL_S = 5.0
#: A relay is idle if no client has come this long after its start.
_FIRST_CLIENT_TIMEOUT_S = 60.0
#: A relay that has had a client is idle this long after the last one.
_NEXT_CLIENT_TIMEOUT_S = 86_400.0


def end() -> None:
    """Ask the running relay to exit after its last client, unless another takes over.

    Raises OSError.
    """
    _sockets.send_command(_sockets.END)


def start() -> None:
    """Daemonize, and take over from the running relay if there is one.  Raises OSError."""
    sockets = _sockets.send_command(_sockets.HAND_OVER) or _sockets.bind_sockets()
    control = _sockets.listen_for_commands()
    detach()
    uvloop.run(_serve(sockets, control))


async def _serve(sockets: Sockets, control: socket.socket) -> None:
    """Relay clients until told to end or to hand over, and then until the last one is gone."""
    loop = asyncio.get_running_loop()
    # After a command to end or to hand over, the relay only waits for its last client to leave.
    is_draining = False
    idle_at = loop.time() + _FIRST_CLIENT_TIMEOUT_S
    last_accepted_count = 0
    async with asyncio.TaskGroup() as group:
        streams = Streams(sockets.streams, group)
        datagrams = Datagrams(sockets.datagrams)

        def note_clients() -> None:
            """Postpone becoming idle if a client is connected, or came since the last call."""
            nonlocal idle_at, last_accepted_count
            if streams.accepted != last_accepted_count or streams.are_there or datagrams.are_there:
                idle_at = loop.time() + _NEXT_CLIENT_TIMEOUT_S
                last_accepted_count = streams.accepted

        def handle_command() -> None:
            nonlocal is_draining
            note_clients()
            with _sockets.accept_command(control) as (command, caller):
                is_busy = command == _sockets.HAND_OVER_IF_IDLE and loop.time() < idle_at
                if not command or is_busy:
                    return
                is_draining = True
                if command != _sockets.END:
                    loop.remove_reader(control)
                    _sockets.send_sockets(sockets, control, caller)
                    streams.stop()
                    datagrams.stop()

        loop.add_reader(control, handle_command)
        while not is_draining or streams.are_there or datagrams.are_there:
            was_replaced = control.fileno() < 0
            await asyncio.sleep(_SWEEP_INTERVAL_S)
            note_clients()
            datagrams.forget_silent()
            # If this relay was replaced and all its successors have ended, release the UDP port: no
            # process is left that could hand it to a new relay.
            if was_replaced and not _sockets.has_holder():
                datagrams.close()
