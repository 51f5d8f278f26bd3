"""Finds the programs that listen at a port, in /proc (proc_net(5)).  Blocks."""

import contextlib
import ipaddress
import socket
import struct
from collections.abc import Iterator
from functools import lru_cache
from pathlib import Path

from swarmd.ports import PortUser

#: The state of a socket that waits for clients.
_LISTENING_STATES = {"tcp": "0A", "udp": "07"}
#: A loopback address that is covered only by a socket which listens on all IPv4 addresses.
_PROBE_ADDRESS = "127.93.0.2"


def port_users(protocol: str, port: int) -> list[PortUser]:
    """Implement `Kernel.port_users`."""
    listeners = [entry for family in ("", "6") for entry in _list_sockets(protocol, family, port)]
    addresses = {address for address, _ in listeners}
    # /proc does not say whether a socket of all IPv6 addresses serves IPv4 too.
    is_dual_stack = "::" in addresses and "0.0.0.0" not in addresses and _has_ipv4(protocol, port)  # noqa: S104
    return [
        PortUser("*" if address == "::" and is_dual_stack else address, _find_program(inode))
        for address, inode in listeners
    ]


def _list_sockets(protocol: str, family: str, port: int) -> Iterator[tuple[str, str]]:
    """Yield the address and the inode of each socket that listens at the port."""
    table = Path("/proc/thread-self/net", protocol + family)
    # It is missing without IPv6.
    with contextlib.suppress(FileNotFoundError), table.open() as lines:
        next(lines)
        for line in lines:
            _, local, _, state, _, _, _, _, _, inode, *_ = line.split()
            if state != _LISTENING_STATES[protocol]:
                if protocol == "tcp":
                    return  # Listening sockets come first.
            # `local` is `ADDRESS:PORT` in hexadecimal, with four digits for the port.
            elif int(local[-4:], 16) == port:
                yield _parse_address(local[:-5]), inode


def _parse_address(digits: str) -> str:
    """Parse an address in which the kernel has printed each four bytes as a number."""
    words = [int(digits[start : start + 8], 16) for start in range(0, len(digits), 8)]
    address = ipaddress.ip_address(struct.pack(f"={len(words)}I", *words))
    return str(getattr(address, "ipv4_mapped", None) or address)


def _has_ipv4(protocol: str, port: int) -> bool:
    """Whether a socket serves the port on all IPv4 addresses, which makes a bind fail."""
    kind = socket.SOCK_DGRAM if protocol == "udp" else socket.SOCK_STREAM
    with socket.socket(socket.AF_INET, kind) as probe:
        try:
            probe.bind((_PROBE_ADDRESS, port))
        except OSError:
            return True
    return False


@lru_cache(maxsize=1024)
def _find_program(inode: str) -> str:
    """Return the name and pid of a process that has the socket, or "" if the kernel owns it."""
    socket_link = f"socket:[{inode}]"
    for process in Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(OSError):  # The process may have ended.
            if socket_link in _open_files(process):
                name = (process / "comm").read_text(errors="replace").strip()
                return f"{name} (pid {process.name})"
    return ""


def _open_files(process: Path) -> Iterator[str]:
    for descriptor in (process / "fd").iterdir():
        with contextlib.suppress(FileNotFoundError):  # The file may have been closed.
            yield str(descriptor.readlink())
