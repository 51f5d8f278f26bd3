"""Published ports over IPv6: `table ip6 swarmd` and the ip6tables rules.

Clients are redirected to this node's relay (`relay`).  A port that has no backends, or that another
program uses, is left to the host, as in `rules`.
"""

from collections.abc import Collection, Iterator

from swarmd.ingress.marks import RELAY_NET, RELAY_PORT, TABLE, relay_address
from swarmd.ingress.published import PortChains, Published, Taken, Way, chain_name
from swarmd.ingress.rules import entrances
from swarmd.lib.ruleset import Chain, Table, hook

IP6TABLES = ("ip6tables", "-w", "5")
#: The command whose output is read here.
LIST = (*IP6TABLES, "-S")
#: Asks the administrator's rules for forwarded ports, as the engine has them, then accepts.
CHAIN = "SWARMD-RELAY"
_USER = "DOCKER-USER"
#: The host's own programs are asked for nothing, as with IPv4.
_JUMP = f"-d {RELAY_NET} ! -i lo -j {CHAIN}"

#: A line for `ip`: the relay's addresses are local to the host.
WAY = f"route replace local {RELAY_NET} dev lo"
NO_WAY = ("ip", "route", "del", "local", RELAY_NET, "dev", "lo")
NO_TABLE = Table(f"ip6 {TABLE}")


class SixRules:
    """Builds the IPv6 table for each change of the published ports, reusing unchanged parts."""

    def __init__(self) -> None:
        self._chains, self._table = PortChains(_to_relay), NO_TABLE

    def of(self, ports: Published, taken: Taken) -> Table:
        """The wanted table; empty if no port is published."""
        if not ports.ways:
            self._chains, self._table = PortChains(_to_relay), NO_TABLE
            return NO_TABLE
        # Only who was led there arrives at the relay.
        outside = f'iifname != "lo" ip6 daddr {RELAY_NET} drop'
        guard = Chain("guard_relay", (outside,), hook("filter", "prerouting", -300))
        table = self._table.having([guard, *entrances("ip6 daddr ::1", taken.inside)])
        self._chains, self._table = self._chains.following(table, ports.ways, taken.everywhere)
        return self._table


def _to_relay(way: Way) -> list[Chain]:
    protocol, number = way.port.protocol, way.port.published_port
    rule = f"meta l4proto {protocol} dnat to [{relay_address(number)}]:{RELAY_PORT}"
    return [Chain(chain_name(way.port), (rule,))] if protocol in ("tcp", "udp") else []


def firewall_changes(listed: str, *, is_wanted: bool) -> list[tuple[str, ...]]:
    """The commands that turn the `ip6tables -S` listing into the wanted rules.

    Other programs' rules stay.
    """
    return [(*IP6TABLES, *line.split()) for line in _changes(listed.splitlines(), is_wanted)]


def _changes(listed: Collection[str], is_wanted: bool) -> Iterator[str]:
    accept, ask_user = f"{CHAIN} -j ACCEPT", f"{CHAIN} -j {_USER}"
    is_there, is_asked = f"-N {CHAIN}" in listed, f"-A INPUT {_JUMP}" in listed
    if not is_wanted:
        if is_asked:
            yield f"-D INPUT {_JUMP}"
        if is_there:
            yield f"-F {CHAIN}"
            yield f"-X {CHAIN}"
        return
    if not is_there:
        yield f"-N {CHAIN}"
    if f"-A {accept}" not in listed:
        yield f"-A {accept}"
    if f"-N {_USER}" in listed and f"-A {ask_user}" not in listed:
        yield f"-I {ask_user}"
    if not is_asked:
        yield f"-I INPUT {_JUMP}"
