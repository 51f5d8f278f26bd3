"""Plans the routes and rules that lead VXLAN to some nodes through the tunnel.  It does no I/O.

The VXLAN devices and their entries stay as they are, so a pair switches between two packets.  Only
the route of those packets changes: they keep the nodes' data paths as their addresses.

Containers keep their MTU, too.  Their TCP connections agree on segments that fit the tunnel, and any
longer packet is fragmented.  With IPv4 that happens inside the tunnel, where no firewall on the way
can drop the fragments.
"""

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence

import msgspec

from swarmd.linux.firewall.ruleset import Chain, Set, Table, hook
from swarmd.model.networking.dataplane import DataPlane, PlaneNode
from swarmd.model.networking.devices import (
    PEER_TABLE,
    TO_TUNNEL,
    TUNNEL,
    TUNNEL_IPV4_ADDRESS,
    TUNNEL_TABLE,
    VXLAN_PREFIX,
    tunnel_address,
)
from swarmd.ports import MAIN_TABLE, Link, Route, RoutingRule

TABLE = "swarmd_pairs"
#: With a smaller MTU on its route, a VXLAN device would refuse a container's long packets.
_ANY_SIZE = "mtu 65000"
_LAST_METRIC = "metric 9999"
#: The routing rules come before those of `ingress.marks`, and leave room for two of wg-quick.
_RULE_PREFERENCES = range(4, 520)
#: VXLAN's headers and the task's, by the family of the data path and of the task's packet.
_VXLAN_BYTES = {"ip": 50, "ip6": 70}
_TCP_BYTES = {"ip": 40, "ip6": 60}
#: The first byte after the UDP header, its value in VXLAN, and VXLAN's id.
_FLAGS = "@th,64,8"
_VXLAN_FLAGS = 8
_VNI = "@th,96,24"
#: A change of a routing rule makes the kernel forget the IPv6 routes that VXLAN devices have cached.
#: A new route in another table does not.
_FLUSH_IPV6_CACHES = tuple(f"rule {verb} pref 32801 lookup {PEER_TABLE}" for verb in ("add", "del"))


class Pairs(msgspec.Struct, frozen=True, kw_only=True):
    """How this node's VXLAN traffic travels to each other node."""

    #: this node's data path
    address: str = ""
    #: the nodes with which this one is to encrypt
    partners: tuple[PlaneNode, ...] = ()
    #: the data paths that are reached through the tunnel, or not at all
    tunnelled: frozenset[str] = frozenset()
    #: the data paths with which plain VXLAN may be exchanged
    plain: frozenset[str] = frozenset()

    @property
    def family(self) -> str:
        """The keyword of nftables for the data paths."""
        return "ip6" if ":" in self.address else "ip"

    @property
    def peers(self) -> list[PlaneNode]:
        """The partners that can encrypt."""
        return [node for node in self.partners if node.can_tunnel]

    @property
    def plain_partners(self) -> list[PlaneNode]:
        """The partners whose traffic does not take the tunnel yet."""
        return [node for node in self.partners if node.data_path not in self.tunnelled]


def find_pairs(plane: DataPlane, proven: Collection[str]) -> Pairs:
    """Return this node's pairs.  `proven` has the data paths that the tunnel has reached."""
    own = plane.node(plane.node_id)
    if own is None:
        return Pairs()
    address = own.data_path
    others = [node for node in plane.nodes if node.data_path != address]
    partners = [node for node in others if plane.encryption.covers(address, node.data_path)]
    if not partners:
        return Pairs(address=address)
    capable = {node.data_path for node in partners if not node.is_plain_only}
    enforced = {path for path in capable if plane.enforced_encryption.covers(address, path)}
    return Pairs(
        address=address,
        partners=tuple(partners),
        tunnelled=frozenset(enforced | capable.intersection(proven)),
        plain=frozenset(plane.direct_paths().values()) - enforced - {address},
    )


def list_plain_vnis(plane: DataPlane, links: Mapping[str, Link]) -> set[int]:
    """Return the VXLAN ids of the networks without `--opt encrypted`, and of removed ones in use."""
    devices = (link.vxlan for name, link in links.items() if name.startswith(VXLAN_PREFIX))
    existing = {device.vni for device in devices if device and device.link != TUNNEL}
    return existing | {network.vni for network in plane.networks if not network.is_encrypted}


def build_tables(pairs: Pairs, plane: DataPlane, vnis: Iterable[int], mtu: int) -> list[Table]:
    """Return the nftables tables.  `vnis` are from `list_plain_vnis`, and `mtu` is the tunnel's."""
    ip = pairs.family
    vxlan = f"udp dport {plane.vxlan_port}"
    address_type = "ipv4_addr" if ip == "ip" else "ipv6_addr"
    # A host behind a cloud's NAT has its data path on no link.  So a packet gets an address of the
    # tunnel when it arrives.  That comes before reassembly, which would join it with plain fragments.
    inner_address = TUNNEL_IPV4_ADDRESS if ip == "ip" else tunnel_address(plane.node_id)
    arriving = (
        f'iifname "{TUNNEL}" {ip} daddr set {inner_address} accept',
        f'{ip} daddr {inner_address} iifname != "lo" drop',
    )
    # WireGuard's own packets would loop, if a peer's endpoint had the port of VXLAN.
    rerouting = [f'{vxlan} oifname "{TUNNEL}" {_FLAGS} != {_VXLAN_FLAGS} drop']
    reassembled = []
    if ip == "ip":
        # For the same host, the source becomes its data path.  The kernel then updates the checksum
        # of an offloaded frame wrongly, so the receiver relies on WireGuard's.
        rerouting.append(
            f'{vxlan} oifname "{TUNNEL}" ip saddr set {pairs.address} meta mark set {TO_TUNNEL:#x}'
        )
        reassembled = [
            f"ip daddr {inner_address} {vxlan} udp checksum set 0 accept",
            f'ip daddr {inner_address} iifname "{TUNNEL}" drop',
        ]
    icmp = "icmp" if ip == "ip" else "ipv6-icmp"
    leaving = (
        # An ICMP error quotes the decrypted packet, as after a lost fragment, and takes the plain way.
        f'{ip} saddr {inner_address} meta l4proto {icmp} oifname != "{TUNNEL}" oifname != "lo" drop',
        f'{vxlan} oifname != "{TUNNEL}" meta mark {TO_TUNNEL:#x} drop',
        f'{vxlan} oifname != "{TUNNEL}" {ip} daddr != @plain goto refuse',
    )
    accepting = (f'{vxlan} iifname != "{TUNNEL}" {ip} saddr != @plain goto refuse',)
    parts = (
        Set("plain", f"type {address_type}", pairs.plain),
        # Other programs may use the port too.  A set within a rule is empty while it is rewritten.
        Chain("refuse", tuple(f"{_VNI} {vni} drop" for vni in sorted(vnis))),
        Chain("arriving", arriving, hook("filter", "prerouting", -450)),
        Chain("reassembled", tuple(reassembled), hook("filter", "prerouting", -300)),
        Chain("input", accepting, hook("filter", "input", -300)),
        Chain("output", tuple(rerouting), hook("route", "output", -300)),
        Chain("postrouting", leaving, hook("filter", "postrouting", 0)),
        # Any `ct` expression makes the kernel reassemble fragments at priority -400.
        Chain("reassembly", ("ct state new accept",)),
    )
    clamping = tuple(
        f'meta protocol {inner} tcp flags syn oifname "{VXLAN_PREFIX}*" '
        f"tcp option maxseg size set {mtu - _VXLAN_BYTES[ip] - header_bytes}"
        for inner, header_bytes in _TCP_BYTES.items()
    )
    return [
        Table(f"{ip} {TABLE}").having(parts),
        Table(f"bridge {TABLE}").having(
            [Chain("postrouting", clamping, hook("filter", "postrouting", 0))]
        ),
    ]


def list_switched(routes: Iterable[Route]) -> set[str]:
    """Return the data paths that the kernel reaches only through the tunnel."""
    return {route.destination for route in routes if route.table == PEER_TABLE}


def plan_routes(pairs: Pairs, routes: Sequence[Route], *, has_link: bool) -> Iterator[str]:
    """Yield the `ip` lines for the routes of VXLAN packets.

    Behind each route into the tunnel is one that rejects, for the time in which the link is missing.
    """
    wanted = dict.fromkeys(((PEER_TABLE, path) for path in sorted(pairs.tunnelled)), _ANY_SIZE)
    if pairs.partners:
        # A second lookup, with the link's own MTU, has IPv4 fragmented.  IPv6 would be dropped.
        wanted[TUNNEL_TABLE, "default"] = "" if pairs.family == "ip" else _ANY_SIZE
    existing = {
        (route.table, route.destination, route.is_rejecting)
        for route in routes
        if route.table in (PEER_TABLE, TUNNEL_TABLE)
    }
    for (table, destination), size in wanted.items():
        if has_link and (table, destination, False) not in existing:
            yield f"route replace {destination} dev {TUNNEL} table {table} proto kernel {size}"
        if (table, destination, True) not in existing:
            yield f"route replace unreachable {destination} table {table} proto kernel {_LAST_METRIC}"
    if pairs.family == "ip6" and not pairs.tunnelled <= list_switched(routes):
        yield from _FLUSH_IPV6_CACHES
    # The rejecting route goes first, so that no packet meets it.
    for table, destination, is_rejecting in sorted(existing, reverse=True):
        if (table, destination) not in wanted:
            kind = "unreachable" if is_rejecting else "unicast"
            yield f"route del {kind} {destination} table {table}"


def plan_rules(pairs: Pairs, port: int, rules: Sequence[RoutingRule]) -> Iterator[str]:
    """Yield the `ip` lines for the routing rules that select those routes.

    They come before any rule that looks up the main table, as wg-quick adds one.
    """
    preceding = {rule.priority - 1 for rule in rules if rule.table == MAIN_TABLE}
    preference = min(preceding.intersection(_RULE_PREFERENCES), default=_RULE_PREFERENCES[-1])
    selectors = {
        (preference - 1, TUNNEL_TABLE): f"fwmark {TO_TUNNEL:#x} ipproto 17 dport {port}",
        (preference, PEER_TABLE): f"ipproto 17 dport {port}",
    }
    wanted = selectors if pairs.partners else {}
    existing = {
        (rule.priority, rule.table) for rule in rules if rule.table in (PEER_TABLE, TUNNEL_TABLE)
    }
    for (priority, table), selector in wanted.items():
        if (priority, table) not in existing:
            yield f"rule add pref {priority} {selector} lookup {table} protocol kernel"
    for priority, table in sorted(existing - wanted.keys()):
        yield f"rule del pref {priority} lookup {table}"
