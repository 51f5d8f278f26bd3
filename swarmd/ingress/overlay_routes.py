"""Plans the routes that keep the overlays' subnets out of the host's main routing table.

The same addresses may be in use behind the host's router.  So the route of each bridge moves to a
table of its own, and routing rules lead only these packets there:

- those that NAT sends to a task, and answers to connections that came from an overlay;
- those that other nodes send, and those between the segments of an overlay;
- those of a socket that has the mark `TO_OVERLAY`, or is bound to the node's address in an overlay,
  as HAProxy's sockets are;
- connections to tasks from an HAProxy that still runs with a configuration which binds no such
  address;
- connections to containers that may publish ports through the engine, whose `docker-proxy` is an
  ordinary program of the host.

An outside client may have the same address as a task, so the client's connection gets a mark that
tells it from the task's connections.  An overlay with several subnets has one *segment*, with its
own bridge, for each subnet.
"""

import ipaddress
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from typing import NamedTuple

import msgspec

from swarmd.ingress.balance import IPV4, Family, family_of
from swarmd.ingress.marks import (
    DIRECT_TABLE,
    FROM_OUTSIDE,
    MARK,
    MARK_MASK,
    OVERLAY_TABLE,
    ROUTE_PROTOCOL,
    ROUTE_TABLE,
    ROUTING_TABLE_NAME,
    RULE_PREFERENCE,
    RULE_PROTOCOL,
    TO_OUTSIDE,
)
from swarmd.linux.firewall.ruleset import Chain, Set, Table, hook
from swarmd.model.networking.devices import BRIDGE_PREFIX, ROUTED_MARK, TO_OVERLAY
from swarmd.ports import MAIN_TABLE, Link, Route, RoutingRule

_OVERLAY = f'"{BRIDGE_PREFIX}*"'
#: Matches `TO_OVERLAY` and `FROM_NODE`.
_OVERLAY_MASK = 0xFE00_0000
#: The uid under which HAProxy runs.
_NOBODY = 65534
#: The source address of a socket that is opening a connection.
_NO_SOURCE = str(ipaddress.IPv4Address(0))
#: The lowest preference that swarmd gives to a routing rule.  It leaves room for two rules after
#: the kernel's own rule at preference 0, which wg-quick needs.
_LOWEST_PREFERENCE = 3
#: A preference after those of the tables `main` and `default`.
_LAST_PREFERENCE = 32_800


class Bridge(NamedTuple):
    """An overlay's bridge, with the node's address there in one family."""

    name: str
    link_index: int
    address: str
    subnet: str
    is_up: bool
    has_containers: bool


class Work(msgspec.Struct, frozen=True):
    """The planned `ip` lines.

    The additions change no packet's path until the removals have run.
    """

    additions: tuple[str, ...]
    removals: tuple[str, ...]
    #: subnets that are removed from the main table while their bridge has no containers, so that
    #: any existing connection from them is an outside client's
    unused_subnets: tuple[str, ...]


def list_bridges(links: Sequence[Link], family: Family) -> list[Bridge]:
    """Return the overlays' bridges that have an address in this family."""
    # Any port of a bridge other than its VXLAN device belongs to a container.
    bridges_in_use = {link.master for link in links if link.vxlan is None}
    bridges = []
    for link in links:
        if link.kind != "bridge" or not _is_overlay(link.name):
            continue
        for interface in map(ipaddress.ip_interface, link.subnets):
            address = str(interface.ip)
            if family_of(address) is family and not interface.is_link_local:
                bridge = Bridge(
                    name=link.name,
                    link_index=link.index,
                    address=address,
                    subnet=str(interface.network),
                    is_up=link.is_up,
                    has_containers=link.name in bridges_in_use,
                )
                bridges.append(bridge)
    return bridges


def has_routes_in_main_table(routes: Iterable[Route]) -> bool:
    """Return whether the main table has routes of ours to tasks, which are yet to be moved."""
    return any(
        (route.table, route.protocol) == (MAIN_TABLE, ROUTE_PROTOCOL) and _is_overlay(route.device)
        for route in routes
    )


def build_table(bridges: Collection[Bridge], family: Family) -> Table:
    """Return the nftables table that marks packets for the routing rules; empty without bridges."""
    table = Table(f"{family.keyword} {ROUTING_TABLE_NAME}")
    ip = family.keyword
    if not bridges:
        return table
    # Use a named set.  An anonymous set is empty for a moment whenever its rule is rewritten, which
    # happens at each start.
    declaration = f"type {family.name}_addr; flags interval"
    subnet_set = Set("subnets", declaration, _list_outer_subnets(bridges))
    subnets = f"@{subnet_set.name}"
    is_from_outside = f"ct mark and {FROM_OUTSIDE:#x} == {FROM_OUTSIDE:#x}"
    to_overlay = f"meta mark set {TO_OVERLAY:#x}"
    from_outside_client = f"{ip} saddr {subnets} ct direction original iifname != {_OVERLAY}"
    arriving = [
        # These are bridged, are for the host itself, or have a mark already.  Most packets end here.
        f"iifname {_OVERLAY} ct status & dnat == 0 accept",
        f"{from_outside_client} ct mark set ct mark or {FROM_OUTSIDE:#x}",
        f"{ip} daddr {subnets} jump choose",
    ]
    choose = (
        f"ct direction original ct status dnat {to_overlay} return",
        f"ct direction reply {is_from_outside} iifname {_OVERLAY} meta mark set {TO_OUTSIDE:#x}",
        f"{is_from_outside} return",
        f"ct direction reply {to_overlay}",
    )
    if family is not IPV4:
        # firewalld checks the reverse path of IPv6 packets, with their marks.
        arriving.insert(0, f"{ip} saddr {subnets} meta mark 0 iifname {_OVERLAY} {to_overlay}")
    # Both base chains run after NAT.
    chains = [
        Chain("arriving", tuple(arriving), hook("filter", "prerouting", -90)),
        Chain("leaving", (f"{ip} daddr {subnets} jump choose",), hook("route", "output", -90)),
        Chain("choose", choose),
    ]
    if family is IPV4:
        chains.append(_source_nat_chain(f"ip saddr {subnets} {is_from_outside}"))
    return table.having([subnet_set, *chains])


def _list_outer_subnets(bridges: Iterable[Bridge]) -> frozenset[str]:
    """Return the subnets that no other one contains, in nft's notation.

    nft refuses overlapping elements in a set.
    """
    outer: list[ipaddress.IPv4Network | ipaddress.IPv6Network] = []
    for subnet in sorted(ipaddress.ip_network(bridge.subnet) for bridge in bridges):
        is_nested = bool(outer) and subnet.network_address in outer[-1]
        if not is_nested:
            outer.append(subnet)
    return frozenset(_destination(str(subnet)) for subnet in outer)


def _source_nat_chain(outsider: str) -> Chain:
    """Return the chain that chooses the source address of the clients that `outsider` matches."""
    rules = (
        # A task would look for this client in its own network.
        f"{outsider} oifname {_OVERLAY} masquerade",
        # The engine would mistake this client for a task, and masquerade it towards plain
        # containers.
        *(
            f"{outsider} ct status dnat oifname {bridge} snat to ip saddr"
            for bridge in ('"docker0"', '"br-*"')
        ),
    )
    # After the mesh's own rules, and before the engine's at 100.
    return Chain("hide", rules, hook("nat", "postrouting", 95))


def plan_routes(
    bridges: Sequence[Bridge],
    routes: Sequence[Route],
    rules: Collection[RoutingRule],
    family: Family,
    direct: Collection[str] | None,
) -> Work:
    """Return the changes to the routes and rules of one family.

    `direct` has the addresses of the containers that the host's programs reach.  While those
    addresses are unknown, `direct` is None, and a bridge with containers keeps its route in the
    main table.
    """
    overlay_routes = [route for route in routes if _is_overlay(route.device)]
    existing_routes = {(route.table, route.destination, route.device) for route in overlay_routes}
    host_routes = _index_host_routes(routes)
    additions = []
    removals = []
    unused_subnets = []
    for bridge in bridges:
        if not bridge.is_up:
            continue
        destination = _destination(bridge.subnet)
        target = f"{destination} dev {bridge.name}"
        if (OVERLAY_TABLE, destination, bridge.name) not in existing_routes:
            additions.append(f"route replace {target} table {OVERLAY_TABLE} proto kernel")
        # There can be two, because the engine adds a second route for IPv6.
        main_route_count = sum(
            (route.table, route.destination, route.device) == (MAIN_TABLE, destination, bridge.name)
            for route in overlay_routes
            if route.table == MAIN_TABLE
        )
        if _is_rejected(bridge.subnet, host_routes):
            # `add` would fail beside a rejecting route for the same subnet.
            if not main_route_count:
                additions.append(f"route prepend {target} proto kernel")
        elif direct is not None or not bridge.has_containers:
            removals += [f"route del {target}"] * main_route_count
            if main_route_count and not bridge.has_containers:
                unused_subnets.append(bridge.subnet)
    if direct is not None:
        wanted_devices = dict(_direct_routes(bridges, family.among(direct)))
        current_devices = {
            route.destination: route.device
            for route in overlay_routes
            if route.table == DIRECT_TABLE
        }
        additions += (
            f"route replace {address} dev {device} table {DIRECT_TABLE} proto kernel"
            for address, device in wanted_devices.items()
            if current_devices.get(address) != device
        )
        removals += (
            f"route del {stale_address} table {DIRECT_TABLE}"
            for stale_address in current_devices
            if stale_address not in wanted_devices
        )
    added_rules, removed_rules = _rule_lines(bridges, rules, family)
    return Work((*additions, *added_rules), (*removals, *removed_rules), tuple(unused_subnets))


def _is_overlay(device: str) -> bool:
    return device.startswith(BRIDGE_PREFIX) and device.removeprefix(BRIDGE_PREFIX).isdecimal()


def _destination(subnet: str) -> str:
    """Return a subnet in the notation of `Route.destination`."""
    network = ipaddress.ip_network(subnet)
    return str(network.network_address) if network.num_addresses == 1 else subnet


def _index_host_routes(routes: Iterable[Route]) -> dict[str, bool]:
    """Map each destination of the main table, except overlays, to whether all its routes reject."""
    rejects: dict[str, bool] = {}
    for route in routes:
        if route.table == MAIN_TABLE and not _is_overlay(route.device):
            rejects[route.destination] = route.is_rejecting and rejects.get(route.destination, True)
    return rejects


def _is_rejected(subnet: str, host_routes: Mapping[str, bool]) -> bool:
    """Return whether the main table rejects a whole subnet, as with `blackhole 10.0.0.0/8`.

    In that case the overlay's route hides no other network, and must be in the main table, because
    the kernel routes the host's own packets before they can get a mark.  If only a part is
    rejected, such as a banned address, that part stays rejected.
    """
    if not any(host_routes.values()):
        return False
    network = ipaddress.ip_network(subnet)
    for length in range(network.prefixlen, -1, -1):
        covering = _destination(str(network.supernet(new_prefix=length))) if length else "default"
        if covering in host_routes:
            return host_routes[covering]
    return False


def _direct_routes(
    bridges: Iterable[Bridge], addresses: Sequence[str]
) -> Iterator[tuple[str, str]]:
    """Yield each address with the name of its bridge."""
    for bridge in bridges:
        if not bridge.is_up:
            continue
        subnet = ipaddress.ip_network(bridge.subnet)
        for address in map(ipaddress.ip_address, addresses):
            if address in subnet:
                yield str(address), bridge.name


def _rule_lines(
    bridges: Collection[Bridge], rules: Collection[RoutingRule], family: Family
) -> tuple[list[str], list[str]]:
    """Return the lines that add the missing routing rules, and those that delete unwanted ones."""
    wanted = dict(_wanted_rules(bridges, family)) if bridges else {}
    wanted |= _early_copies(wanted, rules, family)
    existing = [rule for rule in rules if _is_our_rule(rule)]
    additions = [
        f"rule add {_describe(rule)} {selectors}protocol {RULE_PROTOCOL}"
        for rule, selectors in wanted.items()
        if rule not in existing
    ]
    removals = [f"rule del {_describe(rule)}" for rule in existing if rule not in wanted]
    return additions, removals


def _is_our_rule(rule: RoutingRule) -> bool:
    """Return whether this module manages the rule.

    The rule for `ROUTE_TABLE` belongs to `routes`; only its copy from `_early_copies` is ours.
    """
    if rule.table in (OVERLAY_TABLE, DIRECT_TABLE):
        return True
    return rule.table == ROUTE_TABLE and rule.mark == MARK and rule.priority < RULE_PREFERENCE


def _wanted_rules(bridges: Iterable[Bridge], family: Family) -> Iterator[tuple[RoutingRule, str]]:
    """Yield each rule, with its further selectors for `ip rule`, which `RoutingRule` cannot hold.

    The module's docstring lists which packets the rules are for.
    """
    first_preference = RULE_PREFERENCE + 1
    yield RoutingRule(first_preference, TO_OVERLAY, _OVERLAY_MASK, OVERLAY_TABLE), ""
    yield RoutingRule(first_preference, ROUTED_MARK, 0xFFFF_FFFF, OVERLAY_TABLE), ""
    sources = [bridge.address for bridge in bridges]
    # NAT routes a packet for a published port again before it has a mark.
    all_sources = (*sources, "127.0.0.0/8") if family is IPV4 else sources
    for source in all_sources:
        yield RoutingRule(first_preference + 1, 0, 0, OVERLAY_TABLE, source), "iif lo "
    if family is IPV4:
        to_tasks = f"uidrange {_NOBODY}-{_NOBODY} ipproto 6 suppress_prefixlength 31 "
        yield RoutingRule(first_preference + 2, 0, 0, OVERLAY_TABLE, _NO_SOURCE), to_tasks
        yield RoutingRule(first_preference + 3, 0, 0, DIRECT_TABLE, _NO_SOURCE), ""
    else:
        yield RoutingRule(first_preference + 3, 0, 0, DIRECT_TABLE), "iif lo "
    # Without any route, the kernel would drop a packet before it can get a mark.
    yield RoutingRule(_LAST_PREFERENCE, 0, 0, OVERLAY_TABLE), ""


def _early_copies(
    wanted: Mapping[RoutingRule, str], rules: Iterable[RoutingRule], family: Family
) -> dict[RoutingRule, str]:
    """Return copies of our rules that go before any earlier rule which looks up the main table.

    Such a rule expects the routes of all local networks in the main table.  wg-quick puts one
    before all others, followed by a rule that sends the rest into its tunnel.  The copies are
    deleted when that rule is, so that the preferences do not get lower with each restart of the
    tunnel.
    """
    originals = {
        rule: selectors for rule, selectors in wanted.items() if rule.priority != _LAST_PREFERENCE
    }
    last_priority = max((rule.priority for rule in originals), default=0)
    priorities = [
        rule.priority - 1
        for rule in rules
        if rule.table == MAIN_TABLE and _LOWEST_PREFERENCE < rule.priority <= last_priority
    ]
    if not priorities:
        return {}
    if family is IPV4:
        originals[RoutingRule(RULE_PREFERENCE, MARK, MARK_MASK, ROUTE_TABLE)] = ""
    # No two copies route a packet differently, so their order does not matter, and they can share
    # one priority.
    priority = min(RULE_PREFERENCE - 1, *priorities)
    return {
        msgspec.structs.replace(rule, priority=priority): selectors
        for rule, selectors in originals.items()
    }


def _describe(rule: RoutingRule) -> str:
    """Return a rule as arguments of `ip rule`."""
    if "/" in rule.source:
        prefix_length = ""
    elif ":" in rule.source:
        prefix_length = "/128"
    else:
        prefix_length = "/32"
    source = f"from {rule.source}{prefix_length} " if rule.source else ""
    mark = f"fwmark {rule.mark:#x}/{rule.mask:#x} " if rule.mask else ""
    return f"pref {rule.priority} {source}{mark}lookup {rule.table}"
