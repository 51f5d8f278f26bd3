"""Keeps the ingress network from opening a task whose own networks are all internal.  Pure.

Such a task has its default route there, by which it answers its clients.  Its host drops every
connection that it opens that way, from before its container starts.  The host may not see what is
bridged to other tasks, so the container's own table refuses these connections too.
"""

from collections.abc import Iterator, Mapping

from swarmd.ingress.balance import IPV4, Family
from swarmd.linux.firewall.ruleset import Chain, Set, hook
from swarmd.model.ids import TaskID
from swarmd.model.networking.dataplane import DataPlane
from swarmd.model.networking.dataplane_diff import TasksHere
from swarmd.model.networking.devices import bridge_name

#: The confined tasks of a node, with their addresses in all networks.
Confined = Mapping[TaskID, frozenset[str]]


def find_confined(known: Confined, here: TasksHere) -> Confined:
    """The confined ones among a node's tasks.

    A task stays confined until it is gone, even if its internal network is removed while it stops.
    """
    found: dict[TaskID, frozenset[str]] = {}
    for endpoints in here.values():
        for endpoint in endpoints:
            task_id = endpoint.task_id
            if endpoint.is_confined or task_id in known:
                earlier = found.get(task_id) or known.get(task_id, frozenset())
                found[task_id] = earlier.union(endpoint.addresses)
    return found


def list_host_parts(plane: DataPlane, confined: Confined, family: Family) -> list[Chain | Set]:
    """The host's chain and set; none if no task is confined, because every packet passes them."""
    addresses = family.among(address for own in confined.values() for address in own)
    if plane.ingress is None or not addresses:
        return []
    bridge = bridge_name(plane.ingress.vni)
    opening = f'ct state invalid,new {family.keyword} saddr @confined iifname "{bridge}"'
    rules = (*_accept_queries(plane, opening, family), f"{opening} drop")
    return [
        Set("confined", f"type {family.name}_addr", frozenset(addresses)),
        # After connection tracking, and before NAT leads to a published port.
        Chain("guard_confined", rules, hook("filter", "prerouting", -160)),
    ]


def build_container_chain(plane: DataPlane, address: str, family: Family) -> Chain:
    """The chain that refuses the connections which a task opens from its ingress address."""
    opening = f'{family.keyword} saddr {address} ct state new oifname != "lo"'
    rules = (*_accept_queries(plane, opening, family), f"{opening} reject")
    return Chain("guard_confined", rules, hook("filter", "output", 0))


def _accept_queries(plane: DataPlane, match: str, family: Family) -> Iterator[str]:
    """Yield the rule that lets a task ask the node's resolver, which forwards none of its queries."""
    if plane.ingress is not None and family is IPV4:
        for resolver in family.among(plane.ingress.node_addresses(plane.node_id)):
            yield f"{match} ip daddr {resolver} meta l4proto {{ tcp, udp }} th dport 53 accept"
