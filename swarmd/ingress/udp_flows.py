"""Moves UDP flows off backends that were removed, and off ports that are no longer mapped.

NAT picks a backend once per connection, and a UDP socket that keeps sending is one endless
connection.  Deleting its conntrack entry would lose replies in flight.  So the flow's next datagram
still goes to the old backend, and moves the flow into a new conntrack *zone*.  That zone has no
entries, so later datagrams get a new backend, while replies from the old one still arrive.  A
backend is stopped half a second after its removal, so it can answer the late datagram.  Before the
backend is stopped, `move_idle_flows` moves idle flows into the new zone as well.

Open TCP connections are left alone: they may finish while their task drains.

The rules that move flows are called *leading* rules here, because they lead a flow to a new zone.
An argument named `ways` maps each published port or virtual address to the addresses of its
backends, such as `{"53": {"10.0.0.5", "10.0.0.6"}}`.
"""

import re
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence

from swarmd.ingress.balance import IPV4, Family, family_of
from swarmd.ingress.marks import FROM_OUTSIDE, LED_ON, TABLE
from swarmd.lib.layered import Members, changed_keys
from swarmd.linux.firewall.ruleset import element_lines, hook, port_list, removal
from swarmd.linux.firewall.table_writer import list_set
from swarmd.ports import Kernel, Seconds

#: Frontend → the addresses of its backends.  A *frontend* is what datagrams are sent to: a
#: published port on the host, or a virtual address in a container.
Reachability = Mapping[str, Members[str]]
_NO_BACKENDS = Members[str]()
#: (virtual address, UDP port) → the backends' port, where the two differ.
PortMap = Mapping[tuple[str, int], int]

#: A separate table, so that its content survives changes of the main one.
FLOWS = f"{TABLE}_flows"
_LAST_ZONE = 0xFFFF
#: Zone numbers are derived from the clock, and advance faster than changes come.  They repeat after
#: 21 minutes, which is twice `_ZONE_TIMEOUT`.
_ZONES_PER_S = 50
#: A burst of changes may run ahead of the clock by so many zones.
_MAX_ZONES_AHEAD = 1000
#: How long an idle flow keeps its zone: longer than the kernel tracks an idle connection.
_ZONE_TIMEOUT = "10m"
#: How many flows one nft transaction moves.
_MAX_FLOWS_PER_TRANSACTION = 1000
#: The error of nft for a key that is already mapped to another zone.
_KEY_EXISTS_MESSAGE = "File exists"
#: An idle flow that was moved keeps its new zone this much longer than its old conntrack entry
#: lasts.  Afterwards the flow falls back to zone 0, so its entry there must have expired.  The
#: margin is as long as the kernel may keep the entry of a UDP stream.
_ZONE_MARGIN_S = 180
#: A line of conntrack.  Its groups are the entry's remaining seconds, the original tuple, its zone,
#: and the backend's port.
_CONNTRACK_LINE = re.compile(
    r"^udp +17 (\d+) src=(\S+) dst=(\S+) sport=(\d+) dport=(\d+)(?: zone-orig=(\d+))?"
    r"(?:.* sport=(?P<target>\d+))?",
    re.MULTILINE,
)
#: The numbers of the groups in `_CONNTRACK_LINE`.
_REMAINING_S = 1
_SOURCE = 2
_DESTINATION = 3
_SOURCE_PORT = 4
_DESTINATION_PORT = 5
_ZONE = 6
_ZONES_OPTIONS = f"flags dynamic,timeout; timeout {_ZONE_TIMEOUT}; size 1000000;"


def has_lost(before: Reachability, now: Reachability) -> bool:
    """Return whether any frontend has lost a backend since `before`."""
    return bool(_subtract(before, now, changed_keys(before, now)))


def _subtract(first: Reachability, second: Reachability, frontends: Iterable[str]) -> Reachability:
    """Return the backends that these frontends have in `first`, but not in `second`.

    The ports of a range share one set of backends, so each difference is computed only once.
    """
    differences: dict[tuple[int, int], Members[str]] = {}
    remaining = {}
    for frontend in frontends:
        backends = first.get(frontend, _NO_BACKENDS)
        other_backends = second.get(frontend, _NO_BACKENDS)
        cache_key = id(backends), id(other_backends)
        if cache_key not in differences:
            differences[cache_key] = backends - other_backends
        if differences[cache_key]:
            remaining[frontend] = differences[cache_key]
    return remaining


def has_same_goals(before: Reachability, now: Reachability) -> bool:
    """Return whether `before` and `now` have the same frontends, whatever their backends."""
    return all(frontend in before and frontend in now for frontend in changed_keys(before, now))


class Outlasting:
    """Remembers the last published UDP ports for as long as the kernel may track their flows.

    This keeps the table of flows in place after the last port is unpublished.  Without the table,
    these flows would still go to their old backends.
    """

    def __init__(self) -> None:
        self._last_ports: Reachability = {}
        #: when the ports are forgotten; None while they are still published
        self._forget_at: Seconds | None = None

    def ways(self, published: Reachability, now: Seconds) -> Reachability:
        """Return the ports for the table of flows: the published ones, or else those lingering."""
        if published:
            self._last_ports = published
            self._forget_at = None
        elif self._forget_at is None:
            self._last_ports = dict.fromkeys(self._last_ports, _NO_BACKENDS)
            self._forget_at = now + 2 * _ZONE_MARGIN_S
        elif now >= self._forget_at:
            self._last_ports = {}
        return self._last_ports


def next_zone(zone: int, now: Seconds) -> int:
    """Return a conntrack zone that differs from all that the kernel may still remember.

    `zone` is the last one, or 0 after a start.  `now` is the machine's clock, so this also holds
    across restarts of the daemon.
    """
    clock_zone = int(now * _ZONES_PER_S) % _LAST_ZONE
    # In a burst of changes the last zone may be at or ahead of the clock.  Count on from it then.
    zones_ahead = (zone - clock_zone) % _LAST_ZONE
    is_ahead = zone != 0 and zones_ahead < _MAX_ZONES_AHEAD
    new_zone = (zone + 1) % _LAST_ZONE if is_ahead else clock_zone
    return new_zone or 1  # Zone 0 is the kernel's default.


async def listed_backends(
    kernel: Kernel, family: Family = IPV4, *, pid: int = 0
) -> frozenset[str] | None:
    """Return the kernel's set of backends that keep their UDP flows, or None if it cannot be read."""
    return await list_set(kernel, flows_table(family), "served", pid=pid)


def leading_rules(
    listed: frozenset[str] | None,
    ways: Reachability,
    zone: int,
    family: Family = IPV4,
    *,
    are_ports: bool,
) -> str:
    """Return the nft lines that move UDP flows into `zone` unless their backend is in `ways`.

    `listed` is the result of `listed_backends`.  `are_ports` is True if the frontends are published
    ports, and False if they are virtual addresses.
    """
    frontend = "udp dport" if are_ports else f"{family.keyword} daddr"
    table = flows_table(family)
    address_type = f"{family.name}_addr"
    frontend_type = "inet_service" if are_ports else address_type
    served = _served_elements(ways)
    in_kernel = listed or frozenset()
    lines = [
        f"add table {table}",
        f"add map {table} zones {{ typeof {_flow_key(family)} : ct original zone; {_ZONES_OPTIONS} }}",
        f"add set {table} served {{ type {frontend_type} . {address_type}; }}",
        f"add chain {table} judge",
        f"add chain {table} move",
    ]
    if listed is None:
        lines.append(f"flush set {table} served")
    lines += _served_set_lines(served - in_kernel, in_kernel - served, family)
    lines += _base_chain_lines(frontend, ways, family, are_ports=are_ports)
    lines += _judge_chain_lines(frontend, family)
    lines += _move_chain_lines(zone, family)
    return "\n".join(lines) + "\n"


def moved_rules(
    before: Reachability, ways: Reachability, zone: int, family: Family = IPV4, *, are_ports: bool
) -> str:
    """Return only the lines of `leading_rules` that differ from `before`, which the kernel has."""
    changed = changed_keys(before, ways)
    added = _served_elements(_subtract(ways, before, changed))
    removed = _served_elements(_subtract(before, ways, changed))
    frontend = "udp dport" if are_ports else f"{family.keyword} daddr"
    lines = [*_served_set_lines(added, removed, family), *_move_chain_lines(zone, family)]
    has_same_frontends = all(key in before and key in ways for key in changed)
    if not has_same_frontends:
        lines += _base_chain_lines(frontend, ways, family, are_ports=are_ports)
    return "\n".join(lines) + "\n"


def flows_table(family: Family) -> str:
    """Return the name of the table of UDP flows, with its family."""
    return f"{family.keyword} {FLOWS}"


def _flow_key(family: Family) -> str:
    """Return the key of a flow in the map of zones.

    nftables 1.0.6 aborts the process at a rule that adds a key of more than 16 bytes to a map.  So
    a container's IPv6 flows with the same two ports share a key, and move together.
    """
    return (
        "ip saddr . udp sport . ip daddr . udp dport" if family is IPV4 else "udp sport . udp dport"
    )


def _base_chain_lines(
    frontend: str, ways: Reachability, family: Family, *, are_ports: bool
) -> Iterator[str]:
    """Yield the nft lines of the base chains, which set a flow's zone and jump to `judge`."""
    table = flows_table(family)
    is_udp = "ip protocol udp" if family is IPV4 else "meta l4proto udp"
    set_zone = f"ct original zone set {_flow_key(family)} map @zones"
    frontends = port_list(map(int, ways)) if are_ports else ", ".join(ways)
    is_balanced = f"{frontend} {{ {frontends} }}"
    if family is not IPV4:  # The key has no addresses, and other flows must keep their zone.
        set_zone = f"{is_balanced} {set_zone}"
    to_judge = f"ct direction original ct status dnat {is_balanced} jump judge"
    chains = [("leaving", "output", -300, set_zone), ("left", "output", -150, to_judge)]
    if are_ports:  # Only the container itself sends to its virtual addresses.
        chains.append(("arriving", "prerouting", -300, set_zone))
        chains.append(("arrived", "prerouting", -150, to_judge))
    for chain, hook_name, priority, rule in chains:
        yield f"add chain {table} {chain} {{ {hook('filter', hook_name, priority)} }}"
        yield f"flush chain {table} {chain}"
        yield f"add rule {table} {chain} {is_udp} {rule}"


def _served_set_lines(
    added: Collection[str], removed: Collection[str], family: Family
) -> Iterator[str]:
    """Yield the nft lines that update the set `served` element by element.

    It is not flushed: if a remaining backend were missing for a moment, its flows would move.
    """
    served_set = f"{flows_table(family)} served"
    yield from element_lines("add", served_set, sorted(added))
    yield from element_lines("delete", served_set, sorted(removed))


def _judge_chain_lines(frontend: str, family: Family) -> list[str]:
    """Return the nft lines of the chain that sends flows with a removed backend to `move`."""
    table = flows_table(family)
    is_served = f"{frontend} . ct reply {family.keyword} saddr @served"
    element = f"@zones {{ {_flow_key(family)} : ct original zone }}"
    return [
        f"flush chain {table} judge",
        f"add rule {table} judge {is_served} ct original zone != 0 update {element}",
        f"add rule {table} judge {is_served} return",
        f"add rule {table} judge ct mark set ct mark or {LED_ON:#x}",
        f"add rule {table} judge delete {element}",
        f"add rule {table} judge goto move",
    ]


def _move_chain_lines(zone: int, family: Family) -> list[str]:
    """Return the nft lines of the chain that assigns a flow to `zone`.

    This is the only rule that changes with the zone, and a chain of its own is cheap to refill.
    """
    table = flows_table(family)
    return [
        f"flush chain {table} move",
        f"add rule {table} move add @zones {{ {_flow_key(family)} : {zone} }}",
    ]


def _served_elements(ways: Reachability) -> set[str]:
    """Return a `frontend . backend` element for every backend."""
    return {
        f"{frontend} . {backend}" for frontend, backends in ways.items() for backend in backends
    }


async def move_idle_flows(
    kernel: Kernel, backends: Collection[str], zone: int, *, pid: int = 0
) -> None:
    """Move UDP flows that were idle since these backends left into `zone`.  Raises OSError."""
    for backend in backends:
        # Select the flows to this backend that the rules have not marked as moved.
        filters = ("--reply-src", backend, "--mark", f"0/{LED_ON & ~FROM_OUTSIDE:#x}")
        idle_flows = await _list_flows(kernel, family_of(backend), filters, pid)
        await _move_flows(kernel, idle_flows, zone, pid)


async def move_remapped(
    kernel: Kernel, before: PortMap, now: PortMap, zone: int, *, pid: int
) -> None:
    """Move the UDP flows whose target port has changed into `zone`.  Raises OSError."""
    for vip in sorted({vip for vip, _ in changed_keys(before, now)}):
        stale = []
        for flow in await _list_flows(kernel, family_of(vip), ("--orig-dst", vip), pid):
            port = flow[_DESTINATION_PORT]
            wanted_target = now.get((vip, int(port)), port)
            if flow["target"] != str(wanted_target):
                stale.append(flow)
        await _move_flows(kernel, stale, zone, pid)


async def _list_flows(
    kernel: Kernel, family: Family, filters: Sequence[str], pid: int
) -> list[re.Match[str]]:
    """List the matching UDP conntrack entries, on the host or in the namespace of `pid`."""
    enter = ("nsenter", "-t", str(pid), "-n", "--") if pid else ()
    listed = await kernel.output(
        *enter, "conntrack", "-L", "-f", family.name, "-p", "udp", *filters
    )
    return list(_CONNTRACK_LINE.finditer(listed))


async def _move_flows(kernel: Kernel, flows: Sequence[re.Match[str]], zone: int, pid: int) -> None:
    for start in range(0, len(flows), _MAX_FLOWS_PER_TRANSACTION):
        await _move_batch(kernel, flows[start : start + _MAX_FLOWS_PER_TRANSACTION], zone, pid)


async def _move_batch(kernel: Kernel, flows: Sequence[re.Match[str]], zone: int, pid: int) -> None:
    """Move flows into `zone` in one transaction; bisect to skip any that moved meanwhile."""
    try:
        await kernel.nft(into_zone(flows, zone), pid=pid)
    except OSError as error:
        if _KEY_EXISTS_MESSAGE not in str(error):
            raise
        # One of the flows has just sent a datagram, which moved it.
        half = len(flows) // 2
        if half:
            await _move_batch(kernel, flows[:half], zone, pid)
            await _move_batch(kernel, flows[half:], zone, pid)


def into_zone(sockets: Sequence[re.Match[str]], zone: int) -> str:
    """Return the nft transaction that moves conntrack flows, all of one family, into `zone`."""
    family = family_of(sockets[0][_DESTINATION])
    fields: tuple[int, ...]  # in the order of `_flow_key`
    if family is IPV4:
        fields = (_SOURCE, _SOURCE_PORT, _DESTINATION, _DESTINATION_PORT)
    else:
        fields = (_SOURCE_PORT, _DESTINATION_PORT)
    keys = [" . ".join(flow[field] for field in fields) for flow in sockets]
    # nft refuses a second value for a key, so the old element is deleted first.  It is added before
    # that, because deleting would fail if it had expired.
    old_elements = [
        (key, flow[_ZONE]) for key, flow in zip(keys, sockets, strict=True) if flow[_ZONE]
    ]
    # Most sockets send once, so their elements expire sooner than `_ZONE_TIMEOUT`.
    new_elements = [
        f"{key} timeout {int(flow[_REMAINING_S]) + _ZONE_MARGIN_S}s : {zone}"
        for key, flow in zip(keys, sockets, strict=True)
    ]
    zones = f"{flows_table(family)} zones"
    lines = (
        *element_lines("add", zones, (f"{key} : {old_zone}" for key, old_zone in old_elements)),
        *element_lines("delete", zones, (key for key, _ in old_elements)),
        *element_lines("add", zones, new_elements),
    )
    return "".join(f"{line}\n" for line in lines)


def no_leading(family: Family = IPV4) -> str:
    """Return the nft lines that delete the table of UDP flows, whether it exists or not."""
    return removal(flows_table(family))
