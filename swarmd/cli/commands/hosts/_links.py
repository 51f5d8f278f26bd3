"""Parses a host's network interfaces, and tells which are attached to a physical network.  Pure."""

import re
from collections.abc import Iterable, Sequence
from typing import NamedTuple

#: Matches a line of `ip -d -o link`.  Backslashes separate its parts, and only a virtual interface
#: has its kind at the start of the third.
_LINE = re.compile(
    r"\d+: (?P<name>[^\s@:]+)(?P<flags>[^\\]*)\\\s*link/(?P<type>\S+)[^\\]*(?:\\\s*(?P<kind>\S+))?"
)
_MASTER = re.compile(r" master (\S+)")
#: Matches the words that can begin the third part of a line, but are not the kind of an interface.
_NO_KIND = re.compile(r"altname|alias|vf|\w+_slave")
#: The kinds of hardware interfaces, and of virtual interfaces that only bundle or divide hardware.
_WIRED_KINDS = ("ether", "infiniband", "ipoib", "dsa", "bond", "team", "vlan", "macvlan", "ipvlan")
#: Name prefixes of such interfaces, for a host whose `ip` does not tell the kinds.
_WIRED_NAMES = ("en", "eth", "wl", "bond")


class Link(NamedTuple):
    """One network interface."""

    name: str
    #: The kind of a virtual interface, such as "wireguard", or else the type, such as "ether".
    kind: str
    #: The bridge or bond of which it is a port.
    master: str = ""


def parse_links(lines: Iterable[str]) -> tuple[Link, ...]:
    """Read what `ip -d -o link` printed."""
    links = []
    for match in filter(None, map(_LINE.match, lines)):
        is_virtual = match["kind"] and not _NO_KIND.fullmatch(match["kind"])
        kind = match["kind"] if is_virtual else match["type"]
        master = _MASTER.search(match["flags"])
        links.append(Link(match["name"], kind, master[1] if master else ""))
    return tuple(links)


def is_wired(links: Sequence[Link], name: str) -> bool:
    """Whether the interface is attached to a physical network, or to what stands for one in a VM.

    Any other interface, such as a VPN, may lead only to laptops or to the host's own VMs.
    """
    kind = next((link.kind for link in links if link.name == name), "")
    if not kind:
        return name.startswith(_WIRED_NAMES)
    if kind == "bridge":
        return any(link.master == name and link.kind in _WIRED_KINDS for link in links)
    return kind in _WIRED_KINDS
