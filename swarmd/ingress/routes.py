"""Computes the changes to the host's routes that the routing mesh needs.

The wanted routes follow from the *plane* (`DataPlane`), the network configuration that the leader
sends to this node.

A task on another node is reached through that node's bridge, so that the task's host sees the
connection and can mark it with the node that the client came through.  On the way back, marked
answers use a routing table of their own, whatever the client's address.  Local tasks have routes
too, because an HAProxy that binds no address uses only routes to single addresses
(`overlay_routes`).
"""

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence

import msgspec

from swarmd.ingress.balance import ipv4
from swarmd.ingress.marks import (
    BACK_ADDRESS,
    BACK_MAC,
    MARK,
    MARK_MASK,
    OVERLAY_TABLE,
    ROUTE_PROTOCOL,
    ROUTE_TABLE,
    RULE_PREFERENCE,
    RULE_PROTOCOL,
    VISITOR_NET,
)
from swarmd.model.networking.dataplane import NO_TASK, DataPlane
from swarmd.model.networking.dataplane_diff import narrowed
from swarmd.model.networking.devices import BRIDGE_PREFIX, bridge_name, vxlan_name
from swarmd.ports import MAIN_TABLE, Route, RoutingRule

_RULE = f"pref {RULE_PREFERENCE} fwmark {MARK:#x}/{MARK_MASK:#x} lookup {ROUTE_TABLE}"


class Way(msgspec.Struct, frozen=True):
    """A route's next hop: gateway and device.  A local task has no gateway."""

    gateway: str
    device: str


class Routes(msgspec.Struct, frozen=True):
    """The mesh's routes, and whether its routing rule exists."""

    #: (table, destination) → next hop
    ways: Mapping[tuple[int, str], Way]
    has_rule: bool


def own_routes(routes: Iterable[Route], rules: Collection[RoutingRule]) -> Routes:
    """Return the mesh's part of the host's routes and rules."""
    return Routes(
        # Another program may use our protocol number, but not on our bridges.
        ways={
            (route.table, route.destination): Way(route.gateway, route.device)
            for route in routes
            if route.protocol == ROUTE_PROTOCOL and route.device.startswith(BRIDGE_PREFIX)
        },
        has_rule=RoutingRule(RULE_PREFERENCE, MARK, MARK_MASK, ROUTE_TABLE) in rules,
    )


def has_default_route(routes: Iterable[Route]) -> bool:
    """Return whether the host has an IPv4 default route, other than the mesh's return path."""
    return any(
        route.destination == "default" and route.table != ROUTE_TABLE and not route.is_rejecting
        for route in routes
    )


class RouteWork(msgspec.Struct, frozen=True):
    """`ip` lines to run before and after the rules change, so that a route exists while in use."""

    before: tuple[str, ...]
    after: tuple[str, ...]


class Nobody(msgspec.Struct, frozen=True):
    """`ip` and `bridge` commands for the placeholder neighbour (`marks.BACK_ADDRESS`)."""

    neighbours: tuple[str, ...] = ()
    forwarding: tuple[str, ...] = ()


def wanted_routes(plane: DataPlane) -> Routes:
    """Return the routes that `plane` needs."""
    ways = dict(_wanted_next_hops(plane))
    return Routes(ways=ways, has_rule=bool(ways))


def route_work(plane: DataPlane, observed: Routes) -> RouteWork:
    """Return the changes from `observed` to the wanted routes.

    A changed route is replaced, never deleted first.
    """
    wanted = dict(_wanted_next_hops(plane))
    before = []
    for (table, destination), hop in wanted.items():
        if observed.ways.get((table, destination)) != hop:
            via = f"via {hop.gateway} " if hop.gateway else ""
            onlink = "onlink " if hop.gateway else ""
            before.append(
                f"route replace {destination} {via}dev {hop.device} {onlink}"
                f"{_table_argument(table)}proto {ROUTE_PROTOCOL}"
            )
    if wanted and not observed.has_rule:
        before.append(f"rule add {_RULE} protocol {RULE_PROTOCOL}")
    after = [
        f"route del {destination} {_table_argument(table)}proto {ROUTE_PROTOCOL}"
        for table, destination in observed.ways
        if (table, destination) not in wanted
    ]
    if not wanted and observed.has_rule:
        after.append(f"rule del {_RULE}")
    return RouteWork(tuple(before), tuple(after))


def moved_work(before: DataPlane, plane: DataPlane) -> RouteWork:
    """Return the route changes from `before` to `plane`, without reading the kernel."""
    # Where possible, compare only the parts of the planes that differ.
    before, plane = narrowed(before, plane) or (before, plane)
    return route_work(plane, wanted_routes(before))


def nobody_lines(plane: DataPlane) -> Nobody:
    """Return the entries of the placeholder neighbour.

    Replies to clients of other nodes are routed to this neighbour, which does not exist (see
    `marks.BACK_ADDRESS`).  The entries are always written, which is cheaper than reading them.
    """
    if plane.ingress is None or not ipv4(plane.ingress.node_addresses(plane.node_id)):
        return Nobody()
    bridge = bridge_name(plane.ingress.vni)
    port = vxlan_name(plane.ingress.vni)
    neighbour = f"neigh replace {BACK_ADDRESS} lladdr {BACK_MAC} dev {bridge} nud permanent"
    return Nobody((neighbour,), (f"fdb replace {BACK_MAC} dev {port} master static",))


def _wanted_next_hops(plane: DataPlane) -> Iterator[tuple[tuple[int, str], Way]]:
    """Yield ((table, destination), next hop) for each task, and for the return paths."""
    ingress = plane.ingress
    if ingress is None or not ipv4(ingress.node_addresses(plane.node_id)):
        return
    bridge = bridge_name(ingress.vni)
    # A node's gateway is its address in the ingress network.  Local tasks need no gateway.
    gateways: dict[str, Sequence[str]] = {plane.node_id: ("",)}
    for endpoint in ingress.endpoints:
        if endpoint.task_id == NO_TASK and endpoint.node_id != plane.node_id:
            gateways[endpoint.node_id] = ipv4(endpoint.addresses)
    for endpoint in ingress.endpoints:
        node_gateways = gateways.get(endpoint.node_id)
        if endpoint.task_id != NO_TASK and node_gateways:
            for address in ipv4(endpoint.addresses):
                yield (OVERLAY_TABLE, address), Way(node_gateways[0], bridge)
    # The reverse-path filter needs some route to a client, and a host may have no other for IPv4.
    yield (OVERLAY_TABLE, VISITOR_NET), Way("", bridge)
    yield (ROUTE_TABLE, "default"), Way(BACK_ADDRESS, bridge)


def _table_argument(table: int) -> str:
    return "" if table == MAIN_TABLE else f"table {table} "
