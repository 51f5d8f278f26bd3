"""Builds the nftables base chains that catch connections to published ports, for IPv4 and IPv6."""

from collections.abc import Collection, Iterator, Mapping, Sequence

from swarmd.ingress.balance import IPV6, Family
from swarmd.ingress.published import Port
from swarmd.linux.firewall.ruleset import Chain, hook, port_list
from swarmd.model.networking.port_addresses import Addresses, of_family


def entry_chains(
    statements: Sequence[str], loopback: str, inside: Collection[Port]
) -> Iterator[Chain]:
    """Yield the base chains that apply `statements` to new connections to the host's addresses.

    `loopback` is the nftables match for loopback destinations.  `inside` has the published ports on
    which a local program listens at a loopback address.  The host's own connections to those ports
    on loopback are exempt, so that they reach that program.
    """
    rules = tuple(f"fib daddr type local {statement}" for statement in statements)
    local_ports = ", ".join(f"{protocol} . {number}" for protocol, number in sorted(inside))
    exemptions = (
        [f"{loopback} meta l4proto . th dport {{ {local_ports} }} accept"] if inside else []
    )
    # These run before the engine's own rules, which have priority -100.
    yield Chain("arriving", rules, hook("nat", "prerouting", -110))
    yield Chain("leaving", (*exemptions, *rules), hook("nat", "output", -110))


def unserved(ports: Mapping[int, Addresses], family: Family) -> Iterator[Chain]:
    """Yield the chains that turn off connection tracking for UDP ports without a backend.

    The host refuses datagrams to these ports.  If it tracked them, a client that keeps its socket
    would still be refused when there is a backend again.
    """
    ports_by_match: dict[str, list[int]] = {}
    for number, addresses in sorted(ports.items()):
        listed = ", ".join(of_family(addresses, is_ipv6=family is IPV6)) if addresses else ""
        if addresses and not listed:
            continue  # The port is limited to addresses of the other family.
        match = f"{family.keyword} daddr {{ {listed} }} " if listed else ""
        ports_by_match.setdefault(match, []).append(number)
    rules = tuple(
        f"fib daddr type local {match}udp dport {{ {port_list(numbers)} }} notrack"
        for match, numbers in ports_by_match.items()
    )
    if rules:
        yield Chain("unserved", rules, hook("filter", "prerouting", -300))
        yield Chain("unserved_here", rules, hook("filter", "output", -300))
