"""Builds the rules that keep the tasks in the ingress network from reaching each other.

The ingress network joins the published tasks of all projects, only so that the nodes can bring them
their clients.  A task there talks to nodes alone.  To reach another task it calls a published port
on a node, as an outside client does, and the port's addresses and the host's firewall decide.

These rules are part of `table bridge swarmd`, which sees a frame whether or not br_netfilter is
loaded, and judge it by the bridge's ports, which a task cannot forge.  Not every kernel can match a
bridge's name in that table, so a set lists the ports.  The port of a container that has just started
is missing there for a moment.  So the rules apply if either end of a frame is in the set.

Both the sender's and the receiver's node drop a frame, so it is enough that one of them has the
rules.  The routed way between two tasks is closed here for IPv4, and in `guards` for IPv6.
"""

from collections.abc import Iterable

from swarmd.ingress.balance import ipv4
from swarmd.ingress.marks import TO_OUTSIDE
from swarmd.ingress.node_sets import NodeSets
from swarmd.linux.firewall.ruleset import Chain, Set
from swarmd.model.networking.dataplane import PlaneNetwork
from swarmd.model.networking.devices import TO_OVERLAY, vxlan_name

#: The rules for the forward hook, which select the frames of the ingress bridge.
FORWARD_RULES = (
    "oifname @ingress_ports goto guard_ingress",
    "iifname @ingress_ports goto guard_ingress",
)


def build_port_set(ingress: PlaneNetwork, container_ports: Iterable[str]) -> Set:
    """Return the set of the ingress bridge's ports."""
    names = (vxlan_name(ingress.vni), *container_ports)
    return Set("ingress_ports", "type ifname", frozenset(f'"{name}"' for name in names))


def list_bridge_parts(ingress: PlaneNetwork, nodes: NodeSets) -> list[Chain | Set]:
    """Return the chain that `FORWARD_RULES` lead to, and the set of the nodes' addresses."""
    vxlan = f'"{vxlan_name(ingress.vni)}"'
    rules = (
        f"oifname {vxlan} ip daddr @gateways accept",
        f"iifname {vxlan} ip saddr @gateways accept",
        # With br_netfilter, a task's call of a published port is translated inside the bridge.
        f"meta mark {TO_OVERLAY:#x} accept",
        # The VXLAN port answers ARP requests itself, and sends none to other nodes.
        f"oifname {vxlan} ether type arp accept",
        f"iifname {vxlan} ether type arp accept",
        "drop",
    )
    return [Set("gateways", "type ipv4_addr", nodes.gateways), Chain("guard_ingress", rules)]


def build_input_rule(ingress: PlaneNetwork) -> str:
    """Return the rule that drops what a task hands to its host, to be routed to another task."""
    (subnet,) = ipv4(ingress.subnets)
    from_task = f'iifname != "{vxlan_name(ingress.vni)}" iifname @ingress_ports'
    to_task = f"ip daddr {subnet} ip daddr != @gateways"
    # With br_netfilter, NAT has already restored the address of an outside client, which may lie in
    # the same subnet.
    return f"{from_task} {to_task} meta mark != {TO_OUTSIDE:#x} drop"
