"""Tells from the socket tables in /proc whether a network namespace has clients."""

import ipaddress
import struct
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

_TIME_WAIT = "06"
_LISTEN = "0A"
_IPV4_MAPPED = bytes(10) + b"\xff\xff"
#: Reading a table with more sockets would take longer than the wait that it could save.
_MAX_SOCKETS = 5_000


class _Socket(NamedTuple):
    port: str
    state: str


def is_idle(pid: int) -> bool:
    """Whether the process's namespace has a TCP server, no connection to one, and no UDP socket.

    Any UDP or SCTP socket counts as busy, because it does not show its clients.  So does a
    namespace without a server, because a runtime such as gVisor shows none.
    """
    try:
        if any(_read_sockets(pid, "udp")) or _has_sctp(pid):
            return False
        sockets = set(_read_sockets(pid, "tcp"))
    except OSError:
        return False
    listening = {port for port, state in sockets if state == _LISTEN}
    connected = {port for port, state in sockets if state not in (_LISTEN, _TIME_WAIT)}
    return bool(listening) and listening.isdisjoint(connected)


def _has_sctp(pid: int) -> bool:
    try:
        with Path(f"/proc/{pid}/net/sctp/eps").open() as table:
            # The first line is the header.
            return bool(table.readline() and table.readline())
    except FileNotFoundError:  # the module is not loaded
        return False


def _read_sockets(pid: int, protocol: str) -> Iterator[_Socket]:
    """Yield the sockets, except those on loopback such as the engine's resolver.  Raises OSError."""
    for path in Path(f"/proc/{pid}/net/{protocol}"), Path(f"/proc/{pid}/net/{protocol}6"):
        if not path.exists():  # a kernel without IPv6, or a process that has ended
            continue
        with path.open() as table:
            table.readline()
            for count, line in enumerate(table):
                if count == _MAX_SOCKETS:
                    raise OSError(f"{path} has too many sockets")
                _, local, _, state, *_ = line.split()
                address, _, port = local.partition(":")
                if not _is_loopback(address):
                    yield _Socket(port, state)


def _is_loopback(address: str) -> bool:
    """Whether an address, printed as 32-bit words in the host's byte order, is a loopback one."""
    words = struct.iter_unpack(">I", bytes.fromhex(address))
    packed = b"".join(struct.pack("=I", *word) for word in words)
    return ipaddress.ip_address(packed.removeprefix(_IPV4_MAPPED)).is_loopback
