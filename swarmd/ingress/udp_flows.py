"""Moves UDP flows off backends that were removed, and off ports that are no longer mapped.

NAT picks a backend once per connection, and a UDP socket that keeps sending is one endless
connection.  Deleting its conntrack entry would lose replies in flight.  So the flow's next datagram
still goes to the old backend, and moves the flow into a new conntrack *zone*.  That zone has no
entries, so later datagrams get a new backend, while replies from the old one still arrive.  A
backend is stopped half a second after its removal, so it can answer the late datagram.  Before
that, `move_idle_flows` moves idle flows into the new zone as well.

Open TCP connections are left alone: they may finish while their task drains.
"""

import re
from collections.abc import Collection, Iterator, Mapping, Sequence

from swarmd.ingress.balance import IPV4, Family, family_of
from swarmd.ingress.marks import LED_ON, MARK_MASK, TABLE
from swarmd.lib.layered import Members, changed_keys
from swarmd.linux.ruleset import element_lines, hook, removal
from swarmd.linux.table_writer import list_set
from swarmd.ports import Kernel, Seconds

#: What datagrams are sent to → the addresses of the backends that get them.  In the host that is a
#: published port, in a container a virtual address.
Reachability = Mapping[str, Members[str]]
_NOBODY = Members[str]()
#: (virtual address, UDP port) → the backends' port, where the two differ.
PortMap = Mapping[tuple[str, int], int]

#: A separate table, so that its content survives changes of the main one.
FLOWS = f"{TABLE}_flows"
_LAST_ZONE = 0xFFFF
#: Zones follow the clock, faster than changes come.  They repeat after 21 minutes, twice `_SILENT`.
_ZONES_PER_S = 50
#: A burst of changes may run ahead of the clock by so many zones.
_MOST_AHEAD = 1000
#: Longer than the kernel remembers a silent connection.
_SILENT = "10m"
#: Connections of one transaction.
_PORTION = 1000
#: What nft says of a key that is in another zone.
_HAS_ANOTHER = "File exists"
#: An idle flow stays in its new zone this much longer than its entry lasts.  Then it falls back to
#: zone 0, where an entry may be left for as long as the kernel keeps a UDP stream.
_MARGIN_S = 180
#: A line of conntrack: how long it is kept, the original tuple, its zone, and the backend's port.
_CONNECTION = re.compile(
    r"^udp +17 (\d+) src=(\S+) dst=(\S+) sport=(\d+) dport=(\d+)(?: zone-orig=(\d+))?"
    r"(?:.* sport=(?P<target>\d+))?",
    re.MULTILINE,
)
_ZONES_OPTIONS = f"flags dynamic,timeout; timeout {_SILENT}; size 1000000;"


def has_lost(before: Reachability, now: Reachability) -> bool:
    """Whether a backend has left."""
    goals = changed_keys(before, now)
    return any(before.get(goal, _NOBODY) - now.get(goal, _NOBODY) for goal in goals)


def has_same_goals(before: Reachability, now: Reachability) -> bool:
    """Whether only backends differ."""
    return all(goal in before and goal in now for goal in changed_keys(before, now))


class Outlasting:
    """Keeps the last UDP ports, without backends, while the kernel may remember their flows.

    Without the table of flows, these would still go to their old backends.
    """

    def __init__(self) -> None:
        self._last: Reachability = {}
        #: None = they are still published
        self._until: Seconds | None = None

    def ways(self, published: Reachability, now: Seconds) -> Reachability:
        """The ways for the table of flows."""
        if published:
            self._last, self._until = published, None
        elif self._until is None:
            self._last, self._until = dict.fromkeys(self._last, _NOBODY), now + 2 * _MARGIN_S
        elif now >= self._until:
            self._last = {}
        return self._last


def next_zone(zone: int, now: Seconds) -> int:
    """A conntrack zone that differs from all that the kernel may still remember.

    `zone` is the last one, or 0 after a start.  `now` is the machine's clock, so this also holds
    across restarts of the daemon.
    """
    of_now = int(now * _ZONES_PER_S) % _LAST_ZONE
    is_ahead = zone and (zone - of_now) % _LAST_ZONE < _MOST_AHEAD
    return ((zone + 1) % _LAST_ZONE if is_ahead else of_now) or 1


async def listed_backends(
    kernel: Kernel, family: Family = IPV4, *, pid: int = 0
) -> frozenset[str] | None:
    """The kernel's set of backends that keep their UDP flows; None if it cannot be read."""
    return await list_set(kernel, flows_table(family), "served", pid=pid)


def leading_rules(
    listed: frozenset[str] | None,
    ways: Reachability,
    zone: int,
    family: Family = IPV4,
    *,
    are_ports: bool,
) -> str:
    """The nft lines that move UDP flows into `zone` unless their backend is in `ways`.

    `listed` is the result of `listed_backends`.
    """
    goal = "udp dport" if are_ports else f"{family.keyword} daddr"
    table, address = flows_table(family), f"{family.name}_addr"
    kind = "inet_service" if are_ports else address
    served, known = _pairs(ways), listed or frozenset()
    lines = [
        f"add table {table}",
        f"add map {table} zones {{ typeof {_socket(family)} : ct original zone; {_ZONES_OPTIONS} }}",
        f"add set {table} served {{ type {kind} . {address}; }}",
        f"add chain {table} judge",
        f"add chain {table} move",
    ]
    if listed is None:
        lines.append(f"flush set {table} served")
    lines += _served(served - known, known - served, family)
    lines += _hooked(goal, ways, family, are_ports=are_ports)
    lines += _judging(goal, family)
    lines += _moving(zone, family)
    return "\n".join(lines) + "\n"


def moved_rules(
    before: Reachability, ways: Reachability, zone: int, family: Family = IPV4, *, are_ports: bool
) -> str:
    """Like `leading_rules`, but only the differences from `before`, which the kernel has."""
    moved = changed_keys(before, ways)
    come, gone = (
        _pairs({g: one[g] - other.get(g, _NOBODY) for g in moved if g in one})
        for one, other in ((ways, before), (before, ways))
    )
    goal = "udp dport" if are_ports else f"{family.keyword} daddr"
    lines = [*_served(come, gone, family), *_moving(zone, family)]
    if not has_same_goals(before, ways):
        lines += _hooked(goal, ways, family, are_ports=are_ports)
    return "\n".join(lines) + "\n"


def flows_table(family: Family) -> str:
    """The name of the table of UDP flows, with its family."""
    return f"{family.keyword} {FLOWS}"


def _socket(family: Family) -> str:
    """The key of a flow in the map of zones.

    nftables 1.0.6 aborts the process at a rule that adds a key of more than 16 bytes to a map.  So
    a container's IPv6 flows with the same two ports share a key, and move together.
    """
    return (
        "ip saddr . udp sport . ip daddr . udp dport" if family is IPV4 else "udp sport . udp dport"
    )


def _hooked(goal: str, ways: Reachability, family: Family, *, are_ports: bool) -> Iterator[str]:
    table = flows_table(family)
    is_udp = "ip protocol udp" if family is IPV4 else "meta l4proto udp"
    zoning = f"ct original zone set {_socket(family)} map @zones"
    is_balanced = f"{goal} {{ {', '.join(ways)} }}"
    if family is not IPV4:  # The key has no addresses, and other flows must keep their zone.
        zoning = f"{is_balanced} {zoning}"
    sent = f"ct direction original ct status dnat {is_balanced} jump judge"
    chains = [("leaving", "output", -300, zoning), ("left", "output", -150, sent)]
    if are_ports:  # Only the container itself sends to its virtual addresses.
        chains += ("arriving", "prerouting", -300, zoning), ("arrived", "prerouting", -150, sent)
    for chain, place, priority, rule in chains:
        yield f"add chain {table} {chain} {{ {hook('filter', place, priority)} }}"
        yield f"flush chain {table} {chain}"
        yield f"add rule {table} {chain} {is_udp} {rule}"


def _served(there: Collection[str], gone: Collection[str], family: Family) -> Iterator[str]:
    """One that stays must not be missed for a moment: its sockets would go elsewhere."""
    for verb, pairs in (("add", there), ("delete", gone)):
        yield from element_lines(verb, f"{flows_table(family)} served", sorted(pairs))


def _judging(goal: str, family: Family) -> list[str]:
    table = flows_table(family)
    is_served = f"{goal} . ct reply {family.keyword} saddr @served"
    here = f"@zones {{ {_socket(family)} : ct original zone }}"
    return [
        f"flush chain {table} judge",
        f"add rule {table} judge {is_served} ct original zone != 0 update {here}",
        f"add rule {table} judge {is_served} return",
        f"add rule {table} judge ct mark set ct mark and {MARK_MASK ^ 0xFFFFFFFF:#x} or {LED_ON:#x}",
        f"add rule {table} judge delete {here}",
        f"add rule {table} judge goto move",
    ]


def _moving(zone: int, family: Family) -> list[str]:
    """The only rule that changes with the zone has its own chain, which is cheap to refill."""
    table = flows_table(family)
    return [
        f"flush chain {table} move",
        f"add rule {table} move add @zones {{ {_socket(family)} : {zone} }}",
    ]


def _pairs(ways: Reachability) -> set[str]:
    return {f"{goal} . {backend}" for goal, backends in ways.items() for backend in backends}


async def move_idle_flows(
    kernel: Kernel, backends: Collection[str], zone: int, *, pid: int = 0
) -> None:
    """Move UDP flows that were idle since these backends left into `zone`.  Raises OSError."""
    for backend in backends:
        unled = ("--reply-src", backend, "--mark", f"0/{MARK_MASK:#x}")
        await _move(kernel, await _flows(kernel, family_of(backend), unled, pid), zone, pid)


async def move_remapped(
    kernel: Kernel, before: PortMap, now: PortMap, zone: int, *, pid: int
) -> None:
    """Move the UDP flows whose target port has changed into `zone`.  Raises OSError."""
    for vip in sorted({vip for vip, _ in changed_keys(before, now)}):
        stale = [
            flow
            for flow in await _flows(kernel, family_of(vip), ("--orig-dst", vip), pid)
            if flow["target"] != str(now.get((vip, int(flow[5])), flow[5]))
        ]
        await _move(kernel, stale, zone, pid)


async def _flows(
    kernel: Kernel, family: Family, filters: Sequence[str], pid: int
) -> list[re.Match[str]]:
    enter = ("nsenter", "-t", str(pid), "-n", "--") if pid else ()
    listed = await kernel.output(
        *enter, "conntrack", "-L", "-f", family.name, "-p", "udp", *filters
    )
    return list(_CONNECTION.finditer(listed))


async def _move(kernel: Kernel, sockets: Sequence[re.Match[str]], zone: int, pid: int) -> None:
    for start in range(0, len(sockets), _PORTION):
        await _put(kernel, sockets[start : start + _PORTION], zone, pid)


async def _put(kernel: Kernel, sockets: Sequence[re.Match[str]], zone: int, pid: int) -> None:
    try:
        await kernel.nft(into_zone(sockets, zone), pid=pid)
    except OSError as error:
        if _HAS_ANOTHER not in str(error):
            raise
        # One of them has just spoken, and was led on by that.
        half = len(sockets) // 2
        for portion in (sockets[:half], sockets[half:]) if half else ():
            await _put(kernel, portion, zone, pid)


def into_zone(sockets: Sequence[re.Match[str]], zone: int) -> str:
    """The transaction that puts listed sockets, all of one family, into a zone."""
    family = family_of(sockets[0][3])
    fields = (2, 4, 3, 5) if family is IPV4 else (4, 5)
    keys = [" . ".join(one[field] for field in fields) for one in sockets]
    # Another value for a key is refused, so that goes first; what has expired is there again for it.
    led = [(key, one[6]) for key, one in zip(keys, sockets, strict=True) if one[6]]
    # Most sockets send once, so their elements expire sooner than `_SILENT`.
    new = [
        f"{key} timeout {int(one[1]) + _MARGIN_S}s : {zone}"
        for key, one in zip(keys, sockets, strict=True)
    ]
    zones = f"{flows_table(family)} zones"
    lines = (
        *element_lines("add", zones, (f"{key} : {old}" for key, old in led)),
        *element_lines("delete", zones, (key for key, _ in led)),
        *element_lines("add", zones, new),
    )
    return "".join(f"{line}\n" for line in lines)


def no_leading(family: Family = IPV4) -> str:
    """The nft lines that delete the table of UDP flows, whether it exists or not."""
    return removal(flows_table(family))
