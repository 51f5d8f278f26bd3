"""Builds the rules that keep a task of internal networks from connecting out through ingress.

A task is *confined* if it is in the ingress network and all its own networks are internal.  Its
default route is in the ingress network, so that it can answer its clients.  Its host drops every
connection that the task opens by that route; the rule is in place before the container starts.
Traffic to other nodes' addresses in that network is bridged, and may bypass the host's rules, so the
container's own table refuses these connections too.  The `plane` arguments are the network
configuration that the leader sends to this node.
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
    """Return the confined tasks among those on this node.

    A task stays confined until it is gone, even if its internal network is removed while it stops.
    """
    confined: dict[TaskID, frozenset[str]] = {}
    for endpoints in here.values():
        for endpoint in endpoints:
            task_id = endpoint.task_id
            if endpoint.is_confined or task_id in known:
                earlier_addresses = confined.get(task_id) or known.get(task_id, frozenset())
                confined[task_id] = earlier_addresses.union(endpoint.addresses)
    return confined


def list_host_parts(plane: DataPlane, confined: Confined, family: Family) -> list[Chain | Set]:
    """Return the host's chain and set for the confined tasks.

    Without such tasks nothing is returned, because every packet would have to pass the chain.
    """
    addresses = family.among(
        address for task_addresses in confined.values() for address in task_addresses
    )
    if plane.ingress is None or not addresses:
        return []
    bridge = bridge_name(plane.ingress.vni)
    new_connection = f'ct state invalid,new {family.keyword} saddr @confined iifname "{bridge}"'
    rules = (*_accept_queries(plane, new_connection, family), f"{new_connection} drop")
    return [
        Set("confined", f"type {family.name}_addr", frozenset(addresses)),
        # This runs after connection tracking, and before the NAT of published ports.
        Chain("guard_confined", rules, hook("filter", "prerouting", -160)),
    ]


def build_container_chain(plane: DataPlane, address: str, family: Family) -> Chain:
    """Return the chain that refuses the connections which a task opens from its ingress address."""
    new_connection = f'{family.keyword} saddr {address} ct state new oifname != "lo"'
    rules = (*_accept_queries(plane, new_connection, family), f"{new_connection} reject")
    return Chain("guard_confined", rules, hook("filter", "output", 0))


def _accept_queries(plane: DataPlane, match: str, family: Family) -> Iterator[str]:
    """Yield the rule that lets a confined task query the node's resolver.

    That opens no way out, because the resolver does not forward such a task's queries.
    """
    if plane.ingress is not None and family is IPV4:
        for resolver in family.among(plane.ingress.node_addresses(plane.node_id)):
            yield f"{match} ip daddr {resolver} meta l4proto {{ tcp, udp }} th dport 53 accept"
