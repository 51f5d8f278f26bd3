"""The rules by which connections to published ports enter, for IPv4 and for IPv6."""

from collections.abc import Collection, Iterator, Sequence

from swarmd.ingress.published import Port
from swarmd.lib.ruleset import Chain, hook


def entry_chains(
    statements: Sequence[str], loopback: str, inside: Collection[Port]
) -> Iterator[Chain]:
    """The base chains that apply `statements` to new connections to the host's addresses.

    On `loopback`, the ports of `inside` are left to local programs.
    """
    rules = tuple(f"fib daddr type local {statement}" for statement in statements)
    programs = ", ".join(f"{protocol} . {number}" for protocol, number in sorted(inside))
    spared = [f"{loopback} meta l4proto . th dport {{ {programs} }} accept"] if inside else []
    # Before the engine's own rules at -100.
    yield Chain("arriving", rules, hook("nat", "prerouting", -110))
    yield Chain("leaving", (*spared, *rules), hook("nat", "output", -110))


def unserved(numbers: Collection[int]) -> Iterator[Chain]:
    """Chains that turn off connection tracking for UDP ports without a backend.

    The host refuses datagrams to these ports.  If it tracked them, a client that keeps its socket
    would still be refused when there is a backend again.
    """
    if numbers:
        asked = f"fib daddr type local udp dport {{ {', '.join(map(str, sorted(numbers)))} }}"
        for chain, place in (("unserved", "prerouting"), ("unserved_here", "output")):
            yield Chain(chain, (f"{asked} notrack",), hook("filter", place, -300))
