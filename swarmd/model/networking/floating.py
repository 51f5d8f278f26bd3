"""Chooses the nodes that answer HTTP routes, and those that may hold the floating address.

The *floating address* is an IP address that one node at a time holds, and that moves to another
*candidate* when the holder fails.  It moves by ARP within a subnet, or else by a program that the
nodes' administrator has named.
"""

from collections.abc import Collection, Mapping
from functools import lru_cache
from ipaddress import IPv4Address, ip_address, ip_network
from itertools import islice

from swarmd.model import settings
from swarmd.model.base import Record
from swarmd.model.containers.grants import find_floating_program
from swarmd.model.ids import NodeID
from swarmd.model.node import Node
from swarmd.model.routing import routes

#: The candidates are limited, because the holder advertises itself to each of them.
MAX_CANDIDATES = 16
NO_CANDIDATE = (
    "it is in the network of no node that answers routes: choose a free address there, or let a "
    "program move it with `swarmd daemon --allow floating-program=PATH`"
)


class FloatingPlan(Record, frozen=True, kw_only=True):
    """What the leader tells the candidates.  They elect the holder among themselves."""

    address: str
    #: the address from which each candidate talks to the others
    candidates: Mapping[NodeID, str] = {}
    #: whether the candidates' programs move the address, instead of ARP
    is_routed: bool = False


def select_proxies(nodes: Collection[Node]) -> list[Node]:
    """Return the nodes that answer routes.

    If any node opts in with its label, only such nodes do.  Otherwise all do that have not opted
    out.
    """
    choices = [settings.value(node.spec.labels, routes.PROXY) for node in nodes]
    # A choice is true for a node that opts in, false for one that opts out, and None without a
    # label.
    pairs = list(zip(nodes, choices, strict=True))
    opted_in = [node for node, choice in pairs if choice]
    return opted_in or [node for node, choice in pairs if choice is None]


def plan_floating(labels: Mapping[str, str], nodes: Collection[Node]) -> FloatingPlan | None:
    """Choose the candidates for the floating address.  Return None if the labels name none.

    A node that is down stays a candidate, since it may only be cut off from the leader.
    """
    if not (address := settings.value(labels, settings.FLOATING_ADDRESS)):
        return None
    eligible = [
        node for node in select_proxies(nodes) if node.description and not node.status.has_left
    ]
    eligible.sort(key=lambda node: (node.meta.created_at, node.id))
    with_program = [node for node in eligible if find_floating_program(node.grants)]
    sources = (
        (node.id, node.status.addr if with_program else _find_source(node, address))
        for node in with_program or eligible
    )
    usable = ((node_id, source) for node_id, source in sources if source and ":" not in source)
    candidates = dict(islice(usable, MAX_CANDIDATES))
    return FloatingPlan(address=address, candidates=candidates, is_routed=bool(with_program))


def _find_source(node: Node, address: str) -> str:
    """Return the node's own address in the floating address's subnet, or "" if it has none."""
    assert node.description is not None
    own_addresses = (*node.host_addresses(), *node.description.other_addresses)
    return _find_neighbour(address, own_addresses, node.description.subnets)


@lru_cache(maxsize=1 << 14)  # this is called again at each change of a node
def _find_neighbour(address: str, own_addresses: tuple[str, ...], subnets: tuple[str, ...]) -> str:
    """Return one of `own_addresses` that shares a subnet with `address`, or "".

    The smallest subnets are tried first.
    """
    networks = [subnet for subnet in subnets if is_host_in(address, subnet)]
    for network in sorted(map(ip_network, networks), key=lambda network: -network.prefixlen):
        for neighbour in own_addresses:
            if neighbour != address and ip_address(neighbour) in network:
                return neighbour
    return ""


def is_host_in(address: str, subnet: str) -> bool:
    """Whether a host of the subnet may have the IPv4 address."""
    host = IPv4Address(address)
    network = ip_network(subnet, strict=False)
    return host in network and host not in (network.network_address, network.broadcast_address)
