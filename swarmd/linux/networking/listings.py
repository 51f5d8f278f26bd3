"""Lists links, routes, routing rules, and neighbour and forwarding entries by rtnetlink(7).

The output of `ip` and `bridge` differs between distributions, and Ubuntu's `ip` even crashes on the
VXLAN devices of newer kernels.  Each function here blocks, queries this thread's network namespace,
and raises OSError.
"""

import errno
import socket
import struct
import sys
from _socket import inet_ntop  # pysyncobj replaces the one in `socket` with a function for Windows
from collections.abc import Callable, Iterator, Mapping
from functools import cache

from swarmd.linux.networking.netlink import attributes_of, packed, route_dump, route_query
from swarmd.ports import Entry, Link, Route, RoutingRule, Vxlan

#: linux/rtnetlink.h: the requests for listings.
_GETLINK = 18
_GETADDR = 22
_GETROUTE = 26
_GETNEIGH = 30
_GETRULE = 34

#: linux/if_link.h.  The header ifinfomsg, of which the index and the flags are read.
_LINK = struct.Struct("=4xiI4x")
#: A link's attributes.
_MAC = 1
_NAME = 3
_MTU = 4
_PEER = 5
_MASTER = 10
_INFO = 18
_ALIAS = 20
_FILTER = 29
#: The attributes in `_INFO`.
_KIND = 1
_DATA = 2
#: The attributes in a VXLAN device's `_DATA`.
_VNI = 1
_UNDERLYING_LINK = 3
_LOCAL4 = 4
_LEARNING = 7
_PROXY = 11
_PORT = 15
_LOCAL6 = 17
#: The flag of a link that is up.
_UP = 1
#: The value of `_FILTER` that makes the kernel omit each link's statistics.
_WITHOUT_STATISTICS = 8

#: linux/if_addr.h.  ifaddrmsg: family, prefix length, flags, link
_ADDRESS = struct.Struct("=BBBxi")
_REMOTE = 1
_OWN = 2
_TEMPORARY = 1

#: linux/rtnetlink.h.  rtmsg: prefix lengths of destination and source, table, protocol, type, flags
_ROUTE = struct.Struct("=xBBxBBxBI")
_DESTINATION = 1
_SOURCE = 2
_DEVICE = 4
_GATEWAY = 5
_TABLE = 15
#: The types blackhole, unreachable and prohibit.
_REJECTING = (6, 7, 8)
#: The types local, broadcast and throw.
_LEADS_NOWHERE = (2, 3, 9)
#: The flag of a cached route.
_CACHED = 0x200

#: linux/fib_rules.h: a rule has the header of a route, and the same attributes for source and table.
_PRIORITY = 6
_MARK = 10
_MASK = 16

#: linux/neighbour.h.  ndmsg: link, state
_NEIGHBOUR = struct.Struct("=4xiH2x")
_ENTRY_ADDRESS = 1
_ENTRY_MAC = 2
_PERMANENT = 0x80

_Attributes = Mapping[int, bytes]


def links() -> list[Link]:
    """Return all links, with their addresses."""
    link_filter = packed(_FILTER, _WITHOUT_STATISTICS.to_bytes(4, sys.byteorder))
    rows = list(_dump_rows(_GETLINK, _LINK, socket.AF_UNSPEC, "links", link_filter))
    names = {index: _read_text(attributes, _NAME) for (index, _), attributes in rows}
    subnets, temporary = _list_addresses()
    return [
        Link(
            name=names[index],
            index=index,
            mac=attributes.get(_MAC, b"").hex(":"),
            mtu=_read_number(attributes, _MTU),
            is_up=bool(flags & _UP),
            master=names.get(_read_number(attributes, _MASTER), ""),
            peer=_read_number(attributes, _PEER),
            alias=_read_text(attributes, _ALIAS),
            kind=_read_text(info := attributes_of(attributes.get(_INFO, b"")), _KIND),
            vxlan=_read_vxlan(info, names),
            subnets=tuple(subnets.get(index, ())),
            temporary=tuple(temporary.get(index, ())),
        )
        for (index, flags), attributes in rows
    ]


def _list_addresses() -> tuple[dict[int, list[str]], dict[int, list[str]]]:
    """Return `Link.subnets` and `Link.temporary`, each by the index of the link."""
    subnets: dict[int, list[str]] = {}
    temporary: dict[int, list[str]] = {}
    rows = _dump_rows(_GETADDR, _ADDRESS, socket.AF_UNSPEC, "addresses")
    for (family, length, flags, index), attributes in rows:
        if family in (socket.AF_INET, socket.AF_INET6):
            # A point-to-point link has both attributes, and other links may have only the second.
            address = _read_address(attributes, _OWN) or _read_address(attributes, _REMOTE)
            subnets.setdefault(index, []).append(f"{address}/{length}")
            if family == socket.AF_INET6 and flags & _TEMPORARY:
                temporary.setdefault(index, []).append(address)
    return subnets, temporary


def _read_vxlan(info: _Attributes, names: Mapping[int, str]) -> Vxlan | None:
    if _read_text(info, _KIND) != "vxlan":
        return None
    attributes = attributes_of(info.get(_DATA, b""))
    return Vxlan(
        vni=_read_number(attributes, _VNI),
        local=_read_address(attributes, _LOCAL4) or _read_address(attributes, _LOCAL6),
        port=int.from_bytes(attributes.get(_PORT, b""), "big"),
        learning=bool(_read_number(attributes, _LEARNING)),
        proxy=bool(_read_number(attributes, _PROXY)),
        link=names.get(_read_number(attributes, _UNDERLYING_LINK), ""),
    )


def routes(*, is_ipv6: bool = False) -> list[Route]:
    """Implement `Kernel.list_routes`."""
    name_of = _make_name_lookup()
    rows = _dump_rows(_GETROUTE, _ROUTE, socket.AF_INET6 if is_ipv6 else socket.AF_INET, "routes")
    return [
        Route(
            _format_prefix(_read_address(attributes, _DESTINATION), length) or "default",
            name_of(_read_number(attributes, _DEVICE)),
            _read_address(attributes, _GATEWAY),
            _read_number(attributes, _TABLE) or table,
            protocol,
            kind in _REJECTING,
        )
        for (length, _, table, protocol, kind, flags), attributes in rows
        if kind not in _LEADS_NOWHERE and not flags & _CACHED
    ]


def has_route_to(address: str) -> bool:
    """Ask the kernel for a route to an IPv4 address.  It follows routing rules, and sends nothing."""
    header = bytes([socket.AF_INET, 32]).ljust(_ROUTE.size, b"\0")
    try:
        route_query(_GETROUTE, header + packed(_DESTINATION, socket.inet_aton(address)), "a route")
    except OSError as error:
        if error.errno != errno.ENETUNREACH:
            raise
        return False
    return True


def _format_prefix(address: str, length: int) -> str:
    if not length:
        return ""
    return address if length == (128 if ":" in address else 32) else f"{address}/{length}"


def rules(*, is_ipv6: bool = False) -> list[RoutingRule]:
    """Implement `Kernel.list_rules`."""
    family = socket.AF_INET6 if is_ipv6 else socket.AF_INET
    return [
        RoutingRule(
            _read_number(attributes, _PRIORITY),
            _read_number(attributes, _MARK),
            _read_number(attributes, _MASK),
            _read_number(attributes, _TABLE),
            _format_prefix(_read_address(attributes, _SOURCE), length),
        )
        for (_, length, *_), attributes in _dump_rows(_GETRULE, _ROUTE, family, "routing rules")
    ]


def neighbours() -> list[Entry]:
    """Return the permanent neighbour entries of both families."""
    name_of = _make_name_lookup()
    return [
        Entry(
            name_of(index),
            attributes[_ENTRY_MAC].hex(":"),
            _read_address(attributes, _ENTRY_ADDRESS),
        )
        for (index, state), attributes in _dump_rows(
            _GETNEIGH, _NEIGHBOUR, socket.AF_UNSPEC, "neighbours"
        )
        if state & _PERMANENT and _ENTRY_MAC in attributes
    ]


def forwarding() -> list[Entry]:
    """Return the forwarding entries that lead to another host."""
    name_of = _make_name_lookup()
    rows = _dump_rows(_GETNEIGH, _NEIGHBOUR, socket.AF_BRIDGE, "forwarding entries")
    return [
        Entry(
            name_of(index),
            attributes[_ENTRY_MAC].hex(":"),
            _read_address(attributes, _ENTRY_ADDRESS),
        )
        for (index, _), attributes in rows
        if _ENTRY_ADDRESS in attributes and _ENTRY_MAC in attributes
    ]


def _dump_rows(
    request: int, header: struct.Struct, family: int, what: str, attributes: bytes = b""
) -> Iterator[tuple[tuple[int, ...], _Attributes]]:
    """Request a listing, and yield the header's fields and the attributes of each answer."""
    query = bytes([family]).ljust(header.size, b"\0") + attributes
    for body in route_dump(request, query, f"the {what}"):
        yield header.unpack_from(body), attributes_of(body, header.size)


def _make_name_lookup() -> Callable[[int], str]:
    """Return a cached lookup of link names by index.  It gives "" for a link that is gone."""

    @cache
    def name_of(index: int) -> str:
        try:
            return socket.if_indextoname(index)
        except OSError:
            return ""

    return name_of


def _read_number(attributes: _Attributes, kind: int) -> int:
    return int.from_bytes(attributes.get(kind, b""), sys.byteorder)


def _read_text(attributes: _Attributes, kind: int) -> str:
    return attributes.get(kind, b"").rstrip(b"\0").decode(errors="replace")


def _read_address(attributes: _Attributes, kind: int) -> str:
    raw = attributes.get(kind, b"")
    family = {4: socket.AF_INET, 16: socket.AF_INET6}.get(len(raw))
    return inet_ntop(family, raw) if family else ""
