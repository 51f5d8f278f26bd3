"""Executes common `ip` and `bridge` commands directly, by rtnetlink(7).

When a task starts or ends, swarmd writes neighbour entries, forwarding entries, routes to tasks and
hairpin mode.  Callers give these as lines for `ip -batch` or `bridge -batch`.  This module encodes
the lines itself, which saves a child process.  A batch with any other line is left to those
programs.
"""

import re
import socket
import struct
from collections.abc import Callable, Sequence
from functools import partial

from swarmd.linux.networking.netlink import CREATE, HAIRPIN, PORT_INFO, message, packed, send_change

#: linux/rtnetlink.h: message types.
_SETLINK = 19
_NEWROUTE = 24
_DELROUTE = 25
_NEWNEIGH = 28
_DELNEIGH = 29
#: A route's attributes.
_DESTINATION = 1
_DEVICE = 4
_GATEWAY = 5
_TABLE = 15
#: A route's type.
_UNICAST = 1
#: The scope of a link, and the scope that matches any.
_LINK_SCOPE = 253
_ANY_SCOPE = 255
#: The flag of a gateway that needs no route of its own.
_ONLINK = 4
_REPLACE = CREATE | 0x100
#: linux/neighbour.h: the attribute of an entry's MAC address.
_MAC = 2
#: An entry's states.
_NOARP = 0x40
_PERMANENT = 0x80
#: An entry's flags.
_SELF = 2
_MASTER = 4
#: ndmsg: family, device, state, flags
_NEIGHBOUR = struct.Struct("=BxxxiHBx")
#: rtmsg: family, prefix length, protocol, scope, type, flags
_ROUTE = struct.Struct("=BBxxxBBBI")
#: ifinfomsg: family, device
_LINK = struct.Struct("=Bxxxi8x")

#: A line, and the function that encodes it.
Request = tuple[str, Callable[[], bytes]]


def parse_lines(tool: str, lines: Sequence[str]) -> list[Request] | None:
    """Return the requests for a batch, or None if one of its lines is not supported."""
    requests: list[Request] = []
    for line in (f"{tool} {line}" for line in lines):
        for pattern, encode in _FORMS:
            if match := pattern.fullmatch(line):
                requests.append((line, partial(encode, *match.groups())))
                break
        else:
            return None
    return requests


def send_requests(requests: Sequence[Request]) -> None:
    """Try all requests in order.  Blocks.  The OSError names the first line that failed."""
    failure = ""
    with socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, socket.NETLINK_ROUTE) as kernel:
        for line, encode in requests:
            try:
                send_change(kernel, encode())
            except (OSError, ValueError, struct.error) as error:
                # A learned address may be gone already, because a bridge forgets those by itself.
                if not (isinstance(error, FileNotFoundError) and _DELETE_LEARNED.fullmatch(line)):
                    failure = failure or f"{line}: {error}"
    if failure:
        raise OSError(failure)


def _set_neighbour(address: str, mac: str, device: str) -> bytes:
    return message(_NEWNEIGH, _REPLACE, _encode_neighbour(address, device) + _encode_mac(mac))


def _delete_neighbour(address: str, device: str) -> bytes:
    return message(_DELNEIGH, 0, _encode_neighbour(address, device))


def _encode_neighbour(address: str, device: str) -> bytes:
    head = _NEIGHBOUR.pack(_family(address), socket.if_nametoindex(device), _PERMANENT, 0)
    return head + _encode_address(_DESTINATION, address)


def _encode_forwarding(kind: int, flags: int, mac: str, device: str, node: str) -> bytes:
    index = socket.if_nametoindex(device)
    head = _NEIGHBOUR.pack(socket.AF_BRIDGE, index, _NOARP | _PERMANENT, _SELF)
    return message(kind, flags, head + _encode_mac(mac) + _encode_address(_DESTINATION, node))


def _delete_learned_address(mac: str, device: str) -> bytes:
    head = _NEIGHBOUR.pack(socket.AF_BRIDGE, socket.if_nametoindex(device), _NOARP, _MASTER)
    return message(_DELNEIGH, 0, head + _encode_mac(mac))


def _set_route(address: str, gateway: str, device: str, table: str, protocol: str) -> bytes:
    scope, flags = (0, _ONLINK) if gateway else (_LINK_SCOPE, 0)
    head = _ROUTE.pack(socket.AF_INET, 32, int(protocol), scope, _UNICAST, flags)
    next_hop = packed(_DEVICE, struct.pack("=i", socket.if_nametoindex(device)))
    next_hop += _encode_address(_GATEWAY, gateway) if gateway else b""
    return message(_NEWROUTE, _REPLACE, head + _route_key(address, table) + next_hop)


def _delete_route(address: str, table: str, protocol: str) -> bytes:
    head = _ROUTE.pack(socket.AF_INET, 32, int(protocol), _ANY_SCOPE, 0, 0)
    return message(_DELROUTE, 0, head + _route_key(address, table))


def _route_key(address: str, table: str) -> bytes:
    return _encode_address(_DESTINATION, address) + packed(_TABLE, struct.pack("=I", int(table)))


def _set_hairpin(device: str) -> bytes:
    head = _LINK.pack(socket.AF_BRIDGE, socket.if_nametoindex(device))
    return message(_SETLINK, 0, head + packed(PORT_INFO, packed(HAIRPIN, b"\1")))


def _family(address: str) -> int:
    return socket.AF_INET6 if ":" in address else socket.AF_INET


def _encode_address(kind: int, address: str) -> bytes:
    return packed(kind, socket.inet_pton(_family(address), address))


def _encode_mac(mac: str) -> bytes:
    return packed(_MAC, bytes.fromhex(mac.replace(":", "")))


_ENTRY = r"(\S+) dev (\S+) dst (\S+) self"
_IN_TABLE = r"table (\d+) proto (\d+)"
_DELETE_LEARNED = re.compile(r"bridge fdb del (\S+) dev (\S+) master")
_FORMS: tuple[tuple[re.Pattern[str], Callable[..., bytes]], ...] = (
    (re.compile(r"ip neigh replace (\S+) lladdr (\S+) dev (\S+) nud permanent"), _set_neighbour),
    (re.compile(r"ip neigh del (\S+) dev (\S+)"), _delete_neighbour),
    (
        re.compile(f"bridge fdb replace {_ENTRY} permanent"),
        partial(_encode_forwarding, _NEWNEIGH, _REPLACE),
    ),
    (re.compile(f"bridge fdb del {_ENTRY}"), partial(_encode_forwarding, _DELNEIGH, 0)),
    (_DELETE_LEARNED, _delete_learned_address),
    (re.compile(rf"ip route replace ([\d.]+) via (\S+) dev (\S+) onlink {_IN_TABLE}"), _set_route),
    (re.compile(rf"ip route replace ([\d.]+) ()dev (\S+) {_IN_TABLE}"), _set_route),
    (re.compile(rf"ip route del ([\d.]+) {_IN_TABLE}"), _delete_route),
    (re.compile(r"bridge link set dev (\S+) hairpin on"), _set_hairpin),
)
