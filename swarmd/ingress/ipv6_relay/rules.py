"""Builds the rules for published ports over IPv6: `table ip6 swarmd` and the ip6tables rules.

Clients are redirected to this node's *relay*, a process that forwards them over IPv4 (see `main`).
A `Way` is a published port with its backends.  A port that has no backends, or that another program
uses, is left to the host, as with IPv4 (`ingress.rules`).
"""

from collections.abc import Collection, Iterable, Iterator

from swarmd.ingress.balance import IPV6
from swarmd.ingress.entry_rules import entry_chains, unserved
from swarmd.ingress.marks import RELAY_NET, RELAY_PORT, TABLE, relay_address
from swarmd.ingress.published import NO_PORTS, NONE_TAKEN, Published, Taken, Way
from swarmd.lib.layered import Members
from swarmd.linux.firewall.ruleset import Chain, Set, Table, hook
from swarmd.model.networking.port_addresses import of_family

IP6TABLES = ("ip6tables", "-w", "5")
#: The command that lists the current rules.
LIST = (*IP6TABLES, "-S")
#: Our chain: it applies the administrator's rules for forwarded ports, as the engine does, and then
#: accepts.
CHAIN = "SWARMD-RELAY"
_DOCKER_USER = "DOCKER-USER"
#: The host's own programs bypass those rules, as with IPv4.
_JUMP = f"-d {RELAY_NET} ! -i lo -j {CHAIN}"

#: The line for `ip` that adds the route which makes the relay's addresses local to the host.
WAY = f"route replace local {RELAY_NET} dev lo"
#: The command that deletes that route.
NO_WAY = ("ip", "route", "del", "local", RELAY_NET, "dev", "lo")
#: The command that prints that route, if it exists.
SHOW_WAY = ("ip", "-6", "route", "show", "table", "local", RELAY_NET)
NO_TABLE = Table(f"ip6 {TABLE}")
_RELAYED_PROTOCOLS = ("tcp", "udp")


class RelayRules:
    """Builds the IPv6 table for each change of the published ports.

    A port is one element of a map, so publishing it changes no rule.  Only a port that is limited
    to certain host addresses has a rule of its own.
    """

    def __init__(self) -> None:
        self._ports = NO_PORTS
        self._taken = NONE_TAKEN
        self._elements = dict.fromkeys(_RELAYED_PROTOCOLS, Members[str]())

    def of(self, ports: Published, taken: Taken) -> Table:
        """Return the wanted table; empty if no port is published."""
        old_ways, new_ways = ports.changes(self._ports, taken, self._taken)
        self._ports = ports
        self._taken = taken
        self._elements = {
            protocol: old_elements.edited(
                _relay_map_elements(old_ways, protocol), _relay_map_elements(new_ways, protocol)
            )
            for protocol, old_elements in self._elements.items()
        }
        if not ports.ways:
            return NO_TABLE
        kind = "type inet_service : ipv6_addr"
        maps = (
            Set(f"relay_{protocol}", kind, elements)
            for protocol, elements in self._elements.items()
        )
        statements = [
            f"dnat to {protocol} dport map @relay_{protocol}:{RELAY_PORT}"
            for protocol in _RELAYED_PROTOCOLS
        ]
        statements += _limited_port_statements(ports, taken)
        entry = entry_chains(statements, "ip6 daddr ::1", taken.inside)
        # Only redirected traffic may reach the relay.
        drop_direct_access = f'iifname != "lo" ip6 daddr {RELAY_NET} drop'
        guard = Chain("guard_relay", (drop_direct_access,), hook("filter", "prerouting", -300))
        return NO_TABLE.having([guard, *unserved(ports.refused, IPV6), *maps, *entry])


def _relay_map_elements(ways: Iterable[Way], protocol: str) -> Iterator[str]:
    """Yield `port : relay address` for this protocol's ports that are open on all addresses."""
    ports = (way.port for way in ways if way.port.protocol == protocol and not way.port.addresses)
    return (f"{port.published_port} : {relay_address(port.published_port)}" for port in ports)


def _limited_port_statements(ports: Published, taken: Taken) -> Iterator[str]:
    """Yield a statement for each served port that is limited to some IPv6 addresses."""
    for (protocol, number), addresses in sorted(ports.addresses.items()):
        is_served = ports.is_served[protocol, number] and (protocol, number) not in taken.everywhere
        if not is_served or protocol not in _RELAYED_PROTOCOLS:
            continue
        if ipv6 := of_family(addresses, is_ipv6=True):
            match = f"{protocol} dport {number} ip6 daddr {{ {', '.join(ipv6)} }}"
            yield f"{match} dnat to [{relay_address(number)}]:{RELAY_PORT}"


def firewall_changes(listed: str, *, is_wanted: bool) -> list[tuple[str, ...]]:
    """Return the commands that turn the `ip6tables -S` listing into the wanted rules.

    Other programs' rules are left alone.
    """
    return [(*IP6TABLES, *line.split()) for line in _diff_commands(listed.splitlines(), is_wanted)]


def _diff_commands(listed: Collection[str], is_wanted: bool) -> Iterator[str]:
    """Yield the ip6tables arguments that add or remove our chain and the jump to it."""
    accept = f"{CHAIN} -j ACCEPT"
    jump_to_user = f"{CHAIN} -j {_DOCKER_USER}"
    has_chain = f"-N {CHAIN}" in listed
    has_jump = f"-A INPUT {_JUMP}" in listed
    if not is_wanted:
        if has_jump:
            yield f"-D INPUT {_JUMP}"
        if has_chain:
            yield f"-F {CHAIN}"
            yield f"-X {CHAIN}"
        return
    if not has_chain:
        yield f"-N {CHAIN}"
    if f"-A {accept}" not in listed:
        yield f"-A {accept}"
    if f"-N {_DOCKER_USER}" in listed and f"-A {jump_to_user}" not in listed:
        yield f"-I {jump_to_user}"
    if not has_jump:
        yield f"-I INPUT {_JUMP}"
