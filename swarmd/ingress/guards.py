"""Builds the *guards*: rules that isolate networks from each other, from hosts and from outsiders.

The rules follow from the *plane* (`DataPlane`), the network configuration that the leader sends to
this node.  An overlay network with several subnets has one *segment*, with its own bridge, for each
subnet.

Every packet passes the base chains, and each base chain costs as much as several rules.  So a table
has only one base chain per hook.  Cheap matches come first, because matching interface names is
costly.

The IPv4 rules are part of `table ip swarmd`.  The IPv6 rules have a table of their own, because
some kernels refuse the IPv6 rules and must still get the IPv4 rules.
"""

from collections.abc import Collection, Iterator

from swarmd.ingress.balance import IPV4, IPV6, Family, ipv4
from swarmd.ingress.marks import FROM_NODE, TABLE, TO_OUTSIDE
from swarmd.ingress.node_sets import NodeSets, node_sets
from swarmd.linux.firewall.ruleset import Chain, Set, Table, hook
from swarmd.model.network import VNIS
from swarmd.model.networking.dataplane import DataPlane
from swarmd.model.networking.devices import (
    BRIDGE_PREFIX,
    RESOLVER_PORT,
    TUNNEL,
    VRRP_PROTOCOL,
    VXLAN_PREFIX,
    bridge_name,
)

_OVERLAY = f'"{BRIDGE_PREFIX}*"'
#: The bridges of containers, unless an administrator has named them.
_CONTAINER_BRIDGES = (_OVERLAY, '"docker0"', '"docker_gwbridge"', '"br-*"')
_DROP_LEAVING = tuple(f"iifname {bridge} oifname != {bridge} drop" for bridge in _CONTAINER_BRIDGES)
#: Matches connections that did not come through a published port.  The outside client of a
#: published port may happen to have an address in the network's subnet, and must not be dropped.
_NO_DNAT = "ct status & dnat == 0"
#: The VXLAN id: 24 bits, after 8 bytes of UDP header and 4 of flags.
_VNI = "@th,96,24"


def ipv4_guards(plane: DataPlane, left: Collection[int], nodes: NodeSets) -> Iterator[Chain | Set]:
    """Yield the guards for IPv4.

    `left` has the VXLAN ids of removed networks that still have a bridge.
    """
    yield Set("data_paths", "type ipv4_addr", nodes.data_paths)
    yield from _input_chains(plane, left, IPV4)
    # From outside the overlays, only published ports are reachable.
    inward = f"iifname != {_OVERLAY} oifname {_OVERLAY}"
    # The engine may leave these networks open to everyone, including the swarm's other networks
    # (`dataplane.overlay.quirks`).  So they get a rule here that closes them.
    open_vnis = [
        network.vni
        for network in plane.networks
        if network.is_ingress or not (network.is_internal or network.segments)
    ]
    rules = (
        # A neighbour can route packets for 127.0.0.1 to this host, and NAT (also the engine's)
        # would hide that.  Under WSL, `loopback0` is the loopback of Windows.
        'ct original ip daddr 127.0.0.0/8 iifname != "loopback0" drop',
        # With its host's address, a container could win the election for the floating address.
        f"ip protocol {VRRP_PROTOCOL} jump guard_vrrp",
        *_internal_network_rules(plane),
        f"{inward} ct status dnat accept",
        f"{inward} ct state new drop",
        *(_replies_only_rule(vni) for vni in (*open_vnis, *left)),
    )
    yield from _forward_chains(plane, left, IPV4, rules)
    yield Chain("guard_vrrp", _DROP_LEAVING)
    # route_localnet would let containers reach services that listen on the host's loopback.
    arriving = [f"ip daddr 127.0.0.0/8 iifname {_OVERLAY} drop", _drop_forged_vxlan(plane, left)]
    for network in plane.networks:
        if network.is_internal and (subnets := ipv4(network.subnets)):
            subnets = [segment.subnets[0] for segment in network.segments] or subnets
            bridge = f'"{bridge_name(network.vni)}"'
            arriving.append(f"iifname {bridge} ip daddr != {{ {', '.join(subnets)} }} drop")
    yield Chain("guard_loopback", tuple(arriving), hook("filter", "prerouting", -300))


def ipv6_guards(plane: DataPlane, left: Collection[int], nodes: NodeSets | None = None) -> Table:
    """Return the table of guards for IPv6.

    Networks without IPv6 need them too, because a container can still send IPv6 packets.  `left`
    has the VXLAN ids of removed networks that still have a bridge.
    """
    table = Table(f"ip6 {TABLE}_guards")
    if not (plane.networks or left):
        return table
    closed_vnis = (*(network.vni for network in plane.networks if not network.segments), *left)
    rules = (*_internal_network_rules(plane), *map(_replies_only_rule, closed_vnis))
    arriving = Chain(
        "guard_source", (_drop_forged_vxlan(plane, left),), hook("filter", "prerouting", -300)
    )
    paths = Set("data_paths", "type ipv6_addr", (nodes or node_sets(plane)).data_paths6)
    return table.having(
        [
            paths,
            arriving,
            *_input_chains(plane, left, IPV6),
            *_forward_chains(plane, left, IPV6, rules),
        ]
    )


def from_nodes() -> Chain:
    """Return the bridge table's chain that marks what other nodes send to this host.

    The mark is needed because later hooks see only the bridge, not its VXLAN port, and a source
    address can be forged.  A packet that has the mark `TO_OUTSIDE` keeps it: with br_netfilter,
    IP's prerouting hook has already run, and may have set that mark.
    """
    rule = f'iifname "{VXLAN_PREFIX}*" meta mark != {TO_OUTSIDE:#x} meta mark set {FROM_NODE:#x}'
    return Chain("from_nodes", (rule,), hook("filter", "input", 0))


def _drop_forged_vxlan(plane: DataPlane, removed_vnis: Collection[int]) -> str:
    """Return the rule that drops VXLAN packets which a container sends with a node's address.

    It checks the reverse path: the route to that node does not lead to the container's bridge.
    Kernels before 5.19 allow this lookup only in the prerouting hook.
    """
    our_vxlan = f"udp dport {plane.vxlan_port} {_VNI} {_vni_set(plane, removed_vnis)}"
    return (
        f'{our_vxlan} meta iifkind "bridge" fib daddr type local fib saddr . iif oif missing drop'
    )


def _input_chains(
    plane: DataPlane, removed_vnis: Collection[int], family: Family
) -> Iterator[Chain]:
    """Yield the chains that filter VXLAN and overlay traffic addressed to the host itself."""
    vxlan_rule = (
        f"udp dport {plane.vxlan_port} {_VNI} {_vni_set(plane, removed_vnis)} goto guard_sender"
    )
    rules = (vxlan_rule, f"iifname {_OVERLAY} goto guard_host")
    yield Chain("guard_tunnel", rules, hook("filter", "input", 0))

    # Frames of our networks come from other nodes only.  WireGuard has verified its own senders.
    sender_rules = [f'iifname "{TUNNEL}" accept'] if family is IPV6 else []
    sender_rules.append('iifname "lo" drop')
    if plane.nodes:
        sender_rules.append(f"{family.keyword} saddr != @data_paths drop")
    yield Chain("guard_sender", tuple(sender_rules))

    # A task reaches its own host, as in Docker, unless its network is internal.
    internal_bridges = [
        bridge_name(network.vni) for network in plane.networks if network.is_internal
    ]
    host_rules = (
        "ct state established,related accept",
        f"meta l4proto {{ tcp, udp }} th dport {RESOLVER_PORT} accept",
        f"meta l4proto {'ipv6-icmp' if family is IPV6 else 'icmp'} accept",
        *(f'iifname "{bridge}" drop' for bridge in internal_bridges),
        f"meta mark {FROM_NODE:#x} ct status dnat accept",
        f"meta mark {FROM_NODE:#x} drop",
    )
    yield Chain("guard_host", host_rules)


def _forward_chains(
    plane: DataPlane, removed_vnis: Collection[int], family: Family, rules: Collection[str]
) -> Iterator[Chain | Set]:
    """Yield the chains that filter forwarded traffic; `rules` decide the other new connections."""
    first_rules = (
        f"udp dport {plane.vxlan_port} jump guard_frames",
        "oifname vmap @bridges",
        "ct state established accept",
    )
    # A task on another node must not use this host as its gateway.  Its packets would leave with
    # this host's address, and so reach whatever admits only this host.
    last_rule = f"meta mark {FROM_NODE:#x} oifname != {_OVERLAY} goto guard_open"
    yield Chain("guard_forward", (*first_rules, *rules, last_rule), hook("filter", "forward", -10))
    yield from _per_bridge_chains(plane, family)
    yield Chain("guard_open", ("ct state related accept", "ct status dnat accept", "drop"))

    # A container must not send VXLAN packets out of its bridge.  They would be masqueraded to this
    # node's address, and another node would accept them on any of its addresses.  That node may
    # have networks that this one does not know, so the whole range of swarmd's VXLAN ids is
    # covered.
    ip = family.keyword
    vxlan_rules = (
        f"{ip} daddr @data_paths {ip} saddr != @data_paths drop",
        f"{_VNI} < {VNIS.start} {_VNI} != {_vni_set(plane, removed_vnis)} return",
        *_DROP_LEAVING,
    )
    yield Chain("guard_frames", vxlan_rules)


def _internal_network_rules(plane: DataPlane) -> Iterator[str]:
    """Yield rules that isolate internal networks, which some engines are not told are internal.

    `dataplane.overlay.routing` guards networks with segments.
    """
    for network in plane.networks:
        if network.is_internal and not network.segments:
            bridge = f'"{bridge_name(network.vni)}"'
            yield f"iifname {bridge} oifname != {bridge} drop"
            yield f"iifname != {bridge} oifname {bridge} drop"


def _replies_only_rule(vni: int) -> str:
    """Return the rule that admits only related or DNATed traffic to a network from outside."""
    bridge = f'"{bridge_name(vni)}"'
    return f"oifname {bridge} iifname != {bridge} goto guard_open"


def _per_bridge_chains(plane: DataPlane, family: Family) -> Iterator[Chain | Set]:
    """Yield a chain for the traffic forwarded into each network, and the map to these chains.

    Each chain accepts the traffic inside its network.  The map finds the chain in one lookup, so
    the cost does not grow with the number of networks.  The mesh sends no IPv6 through the ingress
    network, so there such traffic could only be that of one task to another (`_isolation`).

    The chain drops packets from elsewhere that pretend to belong to a connection inside the
    network.  With br_netfilter the host tracks those connections, and would accept the packets as
    established.  Only the mesh's answers are exempt.
    """
    jumps = []
    ip = family.keyword
    for network in plane.networks:
        if not network.segments:
            bridge = bridge_name(network.vni)
            subnets = () if network.is_ingress else family.among(network.subnets)
            drop_forged = (
                f"ct original {ip} saddr {subnet} ct reply {ip} saddr {subnet} {_NO_DNAT} drop"
                for subnet in subnets
            )
            verdict = "goto guard_open" if network.is_ingress and family is IPV6 else "accept"
            yield Chain(f"into_{bridge}", (f'iifname "{bridge}" {verdict}', *drop_forged))
            jumps.append(f'"{bridge}" : jump into_{bridge}')
    yield Set("bridges", "type ifname : verdict", frozenset(jumps))


def _vni_set(plane: DataPlane, removed: Collection[int]) -> str:
    """Return the VXLAN ids of current and removed networks as an nftables set literal."""
    current = (network.vni for network in plane.networks)
    elements = ", ".join(map(str, (*current, *removed)))
    return f"{{ {elements} }}"
