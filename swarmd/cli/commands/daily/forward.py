"""`swarmd forward`: makes a service's ports reachable on localhost, through the daemon's API."""

import contextlib
import re
import select
import socket
import threading

import click

from swarmd.cli.command import Session, command
from swarmd.client.http import path
from swarmd.errors import InvalidArgumentError, PreconditionError, SwarmError
lazy from swarmd.cli.commands.daily.target import Target, warn
lazy from swarmd.client.duplex import CHUNK_BYTES, Duplex

_LOOPBACK = "127.0.0.1"
_MAX_PORT = 65535


@command("forward", "SERVICE [LOCAL:]PORT...", count=(2, None))
@click.option("--index", type=int, default=0, help="The replica of the service")
def forward(session: Session, args: list[str], *, index: int) -> None:
    """Forward TCP ports of this machine's loopback to a service, until Ctrl-C.

    The ports need not be published.  With 0 as LOCAL, a free port is chosen.
    """
    name = args[0]
    port_pairs = list(map(_parse_ports, args[1:]))
    target = Target(session)
    with contextlib.ExitStack() as stack:
        remote_ports = {
            stack.enter_context(_listen(local, remote)): remote for local, remote in port_pairs
        }
        for listener, port in remote_ports.items():
            _check(target, name, index, port)
            click.echo(f"Forwarding {_LOOPBACK}:{listener.getsockname()[1]} to {name}:{port}")
        while True:
            ready_listeners, _, _ = select.select(list(remote_ports), (), ())
            for listener in ready_listeners:
                connection, _ = listener.accept()
                arguments = (connection, target, name, index, remote_ports[listener])
                threading.Thread(target=_serve, args=arguments, daemon=True).start()


def _parse_ports(text: str) -> tuple[int, int]:
    match = re.fullmatch("(?:([0-9]{1,5}):)?([1-9][0-9]{0,4})", text)
    if not match or max(map(int, match.groups("0"))) > _MAX_PORT:
        raise InvalidArgumentError(f"invalid TCP port {text}: write 5432, or 15432:5432")
    local_port, remote_port = match.groups()
    return int(local_port or remote_port), int(remote_port)


def _listen(local: int, remote: int) -> socket.socket:
    try:
        return socket.create_server((_LOOPBACK, local))
    except OSError as error:
        raise PreconditionError(
            f"cannot listen on port {local}: {error.strerror}. Write 0:{remote} for a free one"
        ) from error


def _locate(target: Target, name: str, index: int) -> str:
    """Return the API path for forwarding to a running task of the service.

    Each connection looks the task up again, because tasks get replaced.
    """
    return path("swarmd", "tasks", target.find_running_task(name, index)["ID"], "forward")


def _check(target: Target, name: str, index: int, port: int) -> None:
    """Connect once, so that a missing right or a closed port ends the command at its start."""
    with target.client.upgrade(_locate(target, name, index), {"port": str(port)}):
        pass


def _serve(local: socket.socket, target: Target, name: str, index: int, port: int) -> None:
    try:
        query = {"port": str(port)}
        with local, target.client.upgrade(_locate(target, name, index), query) as (remote, output):
            local.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            sender = threading.Thread(target=_send, args=(local, remote), daemon=True)
            sender.start()
            try:
                for data in output:
                    local.sendall(data)
                local.shutdown(socket.SHUT_WR)
                sender.join()
            finally:
                Duplex(local).abort()
    except (SwarmError, OSError) as error:
        warn(f"A connection to {name}:{port} has failed: {error}")


def _send(local: socket.socket, remote: Duplex) -> None:
    try:
        while data := local.recv(CHUNK_BYTES):
            remote.send(data)
        remote.send_eof()
    except OSError:
        remote.abort()
