"""Parses the output of `ip`, `bridge` and `ss` into the structs that now come from netlink.

The parsers of JSON raise ValueError for an unexpected format.
"""

import ipaddress
import re
from collections.abc import Collection, Iterator, Mapping, Sequence
from typing import Any, TypeVar

import msgspec

from swarmd.dataplane.overlay import veths
from swarmd.dataplane.overlay.observed import REBUILT_ALIAS, Observed, snapshot
from swarmd.ingress.marks import ROUTE_PROTOCOL
from swarmd.ingress.routes import Routes, own_routes
from swarmd.model.ids import NetworkID
from swarmd.model.networking.dataplane import LocalTask
from swarmd.peers import addresses as host_addresses
from swarmd.ports import (
    MAIN_TABLE,
    EngineNetwork,
    Entry,
    Kernel,
    Link,
    PortUser,
    Route,
    RoutingRule,
    Vxlan,
)

T = TypeVar("T")

LINKS = ("ip", "-j", "-d", "address", "show")
ROUTES = ("ip", "-j", "-4", "route", "show", "table", "all")
MESH_ROUTES = (*ROUTES, "proto", str(ROUTE_PROTOCOL))
RULES = ("ip", "-j", "-4", "rule", "show")
NEIGHBOURS = ("ip", "-j", "neigh", "show", "nud", "permanent")
FORWARDING = ("bridge", "-j", "fdb", "show")
_USER = re.compile(r'users:\(\("([^"]+)",pid=(\d+)')

is_rebuilt = property(lambda link: link.alias == REBUILT_ALIAS)
is_inside = property(
    lambda user: user.address != "*" and ipaddress.ip_address(user.address).is_loopback
)
route_type = property(lambda _: "")


class _TypedRoute(Route, frozen=True):
    type: str = ""


class _Vxlan(msgspec.Struct, frozen=True):
    vni: int = msgspec.field(name="id", default=0)
    local: str = ""
    local6: str = ""
    port: int = 0
    learning: bool = True
    proxy: bool = False
    link: str = ""


class _LinkInfo(msgspec.Struct, frozen=True):
    info_kind: str = ""
    info_data: dict[str, Any] = {}


class _Address(msgspec.Struct, frozen=True):
    local: str = ""
    prefixlen: int = 32
    temporary: bool = False


class _Link(msgspec.Struct, frozen=True):
    ifname: str = ""
    ifindex: int = 0
    link_index: int = 0
    ifalias: str = ""
    address: str = ""
    mtu: int = 0
    flags: tuple[str, ...] = ()
    master: str = ""
    addr_info: tuple[_Address, ...] = ()
    linkinfo: _LinkInfo = _LinkInfo()


class _Neighbour(msgspec.Struct, frozen=True):
    dev: str = ""
    dst: str = ""
    lladdr: str = ""


class _Forwarding(msgspec.Struct, frozen=True):
    ifname: str = ""
    mac: str = ""
    dst: str = ""


class _Route(msgspec.Struct, frozen=True):
    dst: str = "default"
    dev: str = ""
    type: str = ""
    gateway: str = ""
    table: str = ""


class _Rule(msgspec.Struct, frozen=True):
    priority: int = 0
    fwmark: str = "0"
    fwmask: str = "0"
    table: str = ""


def json_list(output: str | bytes, kind: type[T]) -> list[T]:
    """Decode a list that iproute2 printed; it may print nothing for none."""
    try:
        return msgspec.json.decode(output.strip() or "[]", type=list[kind])  # type: ignore[valid-type]
    except RecursionError:
        raise ValueError("JSON is nested too deeply") from None


def make_link(*, addresses: Sequence[str] = (), is_rebuilt: bool = False, **fields: Any) -> Link:
    """Make a link on which each address without a subnet has the longest prefix."""
    link = Link(alias=REBUILT_ALIAS if is_rebuilt else "", **fields)
    bare = (address for address in addresses if address not in link.addresses)
    subnets = (f"{address}/{128 if ':' in address else 32}" for address in bare)
    return msgspec.structs.replace(link, subnets=(*link.subnets, *subnets))


def make_route(dst: str = "default", dev: str = "", type: str = "") -> Route:  # noqa: A002
    """Make a route from the names that `ip` gives its fields."""
    return _TypedRoute(dst, dev, type=type) if type else Route(dst, dev)


def _read_links(output: str | bytes) -> list[Link]:
    return [
        Link(
            name=row.ifname,
            index=row.ifindex,
            peer=row.link_index,
            alias=row.ifalias,
            mac=row.address,
            mtu=row.mtu,
            is_up="UP" in row.flags,
            master=row.master,
            kind=row.linkinfo.info_kind,
            vxlan=_read_vxlan(row.linkinfo),
            subnets=tuple(f"{info.local}/{info.prefixlen}" for info in row.addr_info if info.local),
            temporary=tuple(info.local for info in row.addr_info if info.temporary),
        )
        for row in json_list(output, _Link)
    ]


def _read_vxlan(info: _LinkInfo) -> Vxlan | None:
    if info.info_kind != "vxlan":
        return None
    fields = msgspec.structs.asdict(msgspec.convert(info.info_data, _Vxlan))
    ipv4 = fields.pop("local")
    ipv6 = fields.pop("local6")
    return Vxlan(local=ipv4 or ipv6, **fields)


def read(
    networks: Sequence[EngineNetwork], links: str, neighbours: str, forwarding: str
) -> Observed:
    """Parse the output of `LINKS`, `NEIGHBOURS` and `FORWARDING`."""
    return snapshot(
        networks,
        _read_links(links),
        (
            Entry(row.dev, row.lladdr, row.dst)
            for row in json_list(neighbours, _Neighbour)
            if row.lladdr
        ),
        (
            Entry(row.ifname, row.mac, row.dst)
            for row in json_list(forwarding, _Forwarding)
            if row.dst
        ),
    )


def read_routes(routes: str) -> tuple[Route, ...]:
    """Parse the output of `ROUTES`."""
    return tuple(
        make_route(row.dst, row.dev, row.type)
        for row in json_list(routes, _Route)
        if row.type not in ("local", "broadcast", "throw")
    )


def read_mesh_routes(routes: str, rules: str) -> Routes:
    """Parse the output of `MESH_ROUTES` and `RULES`."""
    return own_routes(
        [
            Route(row.dst, row.dev, row.gateway, int(row.table or MAIN_TABLE), ROUTE_PROTOCOL)
            for row in json_list(routes, _Route)
            if not row.table or row.table.isdecimal()
        ],
        [
            RoutingRule(row.priority, int(row.fwmark, 0), int(row.fwmask, 0), int(row.table))
            for row in json_list(rules, _Rule)
            if row.table.isdecimal()
        ],
    )


def interfaces(ip_json: bytes) -> host_addresses.Interfaces:
    """Parse the output of `LINKS` into the interfaces that are up, with their addresses."""
    return host_addresses.interfaces(_read_links(ip_json))


def cards(ip_json: bytes) -> host_addresses.Interfaces:
    """Like `interfaces`, but without virtual ones."""
    return host_addresses.cards(_read_links(ip_json))


async def look_at_links(kernel: Kernel) -> Mapping[str, Link]:
    """Read the host's links by name.  A kernel that was written for 0.2.0 runs `ip`."""
    if hasattr(kernel, "list_links"):
        return {link.name: link for link in await kernel.list_links()}
    return read((), await kernel.output(*LINKS), "", "").links


def ends_command(task: LocalTask) -> tuple[str, ...]:
    """Return the command whose output `attach_lines` reads."""
    return ("nsenter", "-t", str(task.pid), "-n", "--", "ip", "-j", "link", "show")


def attach_lines(
    network_id: NetworkID, bridge: str, task: LocalTask, listed: str, links: Mapping[str, Link]
) -> Iterator[str]:
    """Return the `ip` lines that reattach a task to the bridge."""
    return veths.attach_lines(network_id, bridge, task, _read_links(listed), list(links.values()))


def listeners(listed: str, own: Collection[str], *, is_ipv6: bool = False) -> Sequence[PortUser]:
    """Parse the output of `ss`: the listeners of one family or both, except on `own` addresses."""
    found = []
    for line in listed.splitlines():
        words = line.split()
        if len(words) < 4:
            continue
        address = words[3].rpartition(":")[0].partition("%")[0]
        is_of_family = address == "*" or address.startswith("[") == is_ipv6
        if is_of_family and (address := address.strip("[]")) not in own:
            user = _USER.search(line)
            found.append(PortUser(address, f"{user[1]} (pid {user[2]})" if user else ""))
    return found
