"""Parses the JSON output of `ip` and `bridge` into structs.

Only the fields in use are declared; newer tools may print more.
"""

from collections.abc import Iterable, Mapping, Sequence

import msgspec

from swarmd.lib.decoding import json_list
from swarmd.model.devices import VXLAN_PREFIX
from swarmd.ports import EngineNetwork

#: The commands whose output is read here.
LINKS = ("ip", "-j", "-d", "address", "show")
#: VPNs have tables of their own, which are asked before the main one.
ROUTES = ("ip", "-j", "-4", "route", "show", "table", "all")
NEIGHBOURS = ("ip", "-j", "neigh", "show", "nud", "permanent")
FORWARDING = ("bridge", "-j", "fdb", "show")


#: Ethernet's.
_USUAL_MTU = 1500
#: Alias of bridges that the engine did not make.
REBUILT_ALIAS = "swarmd"


class Vxlan(msgspec.Struct, frozen=True, kw_only=True):
    """The settings of a VXLAN device; changing one requires a new device."""

    vni: int = msgspec.field(name="id", default=0)
    local: str = ""
    port: int = 0
    learning: bool = True
    proxy: bool = False
    #: the only one that it sends through; empty = what the routes say
    link: str = ""


class Link(msgspec.Struct, frozen=True, kw_only=True):
    """A network device of this namespace."""

    name: str
    #: 0 = unknown
    index: int = 0
    mac: str = ""
    mtu: int = 0
    is_up: bool = False
    master: str = ""
    addresses: tuple[str, ...] = ()
    #: each address with its prefix length
    subnets: tuple[str, ...] = ()
    vxlan: Vxlan | None = None
    #: "bridge", "tun"; empty for a card's
    kind: str = ""
    #: a bridge that swarmd made in the place of the engine's
    is_rebuilt: bool = False


class Route(msgspec.Struct, frozen=True):
    """A route of the host, of whatever table."""

    #: "10.0.0.0/8", "10.0.0.1", "default"
    dst: str = "default"
    dev: str = ""
    #: "local" and "broadcast" are of the host's own addresses, "throw" leads to the next table
    type: str = ""


class Observed(msgspec.Struct, frozen=True, kw_only=True):
    """A snapshot of the node's networks, links, and forwarding and neighbour entries."""

    #: those with our label
    networks: tuple[EngineNetwork, ...] = ()
    links: Mapping[str, Link] = {}
    #: VXLAN device → MAC address → node that frames for it are sent to
    forwarding: Mapping[str, Mapping[str, str]] = {}
    #: VXLAN device → address → MAC address that the device answers for it
    neighbours: Mapping[str, Mapping[str, str]] = {}
    #: why nothing can be encrypted at the moment; empty = it can, or need not
    tunnel_problem: str = ""


def read_routes(routes: str) -> tuple[Route, ...]:
    """Parse the routes that `ip` lists.  Raises ValueError for an unexpected format."""
    beside = ("local", "broadcast", "throw")
    return tuple(route for route in json_list(routes, Route) if route.type not in beside)


def read(
    networks: Sequence[EngineNetwork], links: str, neighbours: str, forwarding: str
) -> Observed:
    """Parse the output of `ip` and `bridge`.  Raises ValueError for an unexpected format."""
    return Observed(
        networks=tuple(networks),
        links={link.name: link for link in map(_link, json_list(links, _Link))},
        neighbours=_by_device(
            (n.dev, n.dst, n.lladdr) for n in json_list(neighbours, _Neighbour) if n.lladdr
        ),
        forwarding=_by_device(
            (f.ifname, f.mac, f.dst) for f in json_list(forwarding, _Forward) if f.dst
        ),
    )


class _Info(msgspec.Struct, frozen=True):
    info_kind: str = ""
    info_data: msgspec.Raw = msgspec.Raw(b"{}")


class _Vxlan(Vxlan, frozen=True, kw_only=True):
    """`ip` names an address by its family."""

    local6: str = ""


class _Address(msgspec.Struct, frozen=True):
    local: str = ""
    prefixlen: int = 32


class _Link(msgspec.Struct, frozen=True):
    ifname: str = ""
    ifindex: int = 0
    ifalias: str = ""
    address: str = ""
    mtu: int = 0
    flags: tuple[str, ...] = ()
    master: str = ""
    addr_info: tuple[_Address, ...] = ()
    linkinfo: _Info = _Info()


class _Neighbour(msgspec.Struct, frozen=True):
    dev: str = ""
    dst: str = ""
    lladdr: str = ""


class _Forward(msgspec.Struct, frozen=True):
    ifname: str = ""
    mac: str = ""
    dst: str = ""


def way_mtu(address: str, links: Mapping[str, Link]) -> int:
    """The MTU of the link with `address`, at which other nodes reach this one.

    A cloud's public address is on no link.  The result is then the smallest MTU of the physical
    interfaces, and at most the usual Ethernet MTU.
    """
    carriers = [link.mtu for link in links.values() if address in link.addresses]
    cards = [link.mtu for link in links.values() if not link.kind and link.is_up and link.addresses]
    return min(carriers or [_USUAL_MTU, *cards])


def _link(link: _Link) -> Link:
    is_vxlan = link.linkinfo.info_kind == "vxlan"
    return Link(
        name=link.ifname,
        index=link.ifindex,
        mac=link.address,
        mtu=link.mtu,
        is_up="UP" in link.flags,
        master=link.master,
        addresses=tuple(address.local for address in link.addr_info),
        subnets=tuple(f"{a.local}/{a.prefixlen}" for a in link.addr_info if a.local),
        kind=link.linkinfo.info_kind,
        is_rebuilt=link.ifalias == REBUILT_ALIAS,
        vxlan=_vxlan(link.linkinfo.info_data) if is_vxlan else None,
    )


def _vxlan(data: msgspec.Raw) -> Vxlan:
    told = msgspec.json.decode(data, type=_Vxlan)
    return Vxlan(
        vni=told.vni,
        local=told.local or told.local6,
        port=told.port,
        learning=told.learning,
        proxy=told.proxy,
        link=told.link,
    )


def _by_device(entries: Iterable[tuple[str, str, str]]) -> dict[str, dict[str, str]]:
    """(device, key, value) of our VXLAN devices → device → key → value."""
    found: dict[str, dict[str, str]] = {}
    for device, key, value in entries:
        if device.startswith(VXLAN_PREFIX):
            found.setdefault(device, {})[key] = value
    return found
