"""What a host reaches by itself: it is told to the leader, and to users if a network hides it."""

import re

import pytest

from swarmd.dataplane.overlay.host_ranges import Host, hidden, host_addresses, host_subnets
from swarmd.ports import Link, Route

LINKS = (
    Link(name="lo", subnets=("127.0.0.1/8", "::1/128")),
    Link(name="eth0", subnets=("192.0.2.7/24", "fe80::1/64", "2001:db8::7/64")),
    Link(name="br-1", subnets=("172.18.0.1/16",)),
    Link(name="eth0.7", subnets=("192.0.2.9/24",)),
    Link(name="swb4096", subnets=("10.0.0.2/16",)),
)
ROUTES = (
    Route("default", "eth0", "192.0.2.1"),
    Route("192.0.2.0/24", "eth0"),
    Route("10.0.0.0/16", "swb4096"),
    Route("10.0.0.102", "swb4096", "10.0.0.2", protocol=93),
    Route("10.8.0.0/16", "eth0", "192.0.2.1"),
    Route("10.9.0.5", "tun0"),
    Route("10.11.0.0/16"),
    Route("10.14.0.0/16", "tailscale0", table=52),
    Route("0.0.0.0/1", "tun1", "10.8.0.1"),
    Route("128.0.0.0/1", "tun1", "10.8.0.1"),
)


def test_it_is_links_routes_and_name_servers_but_not_ours() -> None:
    host = Host(
        links=LINKS,
        routes=ROUTES,
        name_servers=("127.0.0.53", "10.10.0.53", "192.0.2.53", "fe80::1%eth0"),
    )
    assert host_subnets(host) == (
        "10.8.0.0/16",
        "10.9.0.5/32",
        "10.10.0.53/32",
        "10.11.0.0/16",
        "10.14.0.0/16",
        "172.18.0.0/16",
        "192.0.2.0/24",
        "192.0.2.53/32",
        "2001:db8::/64",
    )


def test_a_hosts_addresses_are_those_that_other_hosts_may_see() -> None:
    engine = [
        Link(name=name, subnets=("172.19.0.1/16",)) for name in ("docker0", "br-0123456789ab")
    ]
    floating = Link(name="lo", subnets=("203.0.113.5/32",))
    found = host_addresses(Host(links=(*LINKS, *engine, floating)))
    assert found == ("172.18.0.1", "192.0.2.7", "192.0.2.9", "203.0.113.5", "2001:db8::7")


def test_what_lies_within_a_larger_route_is_told_as_well() -> None:
    """The larger one may be the whole pool, which nothing can leave alone."""
    routes = (Route("10.0.0.0/8", "eth0"), Route("10.1.0.0/16", "tun0"))
    told = host_subnets(Host(routes=routes, name_servers=("10.0.0.53",)))
    assert told == ("10.0.0.0/8", "10.0.0.53/32", "10.1.0.0/16")


def test_a_router_does_not_tell_its_whole_table() -> None:
    """Rather too much is left alone than too little."""
    routes = tuple(Route(f"10.{a}.{b}.0/25", "eth0") for a in range(40) for b in range(0, 200, 2))
    told = host_subnets(Host(routes=routes))
    assert len(told) <= 256
    assert told[0] == "10.0.0.0/17"


@pytest.mark.parametrize(
    ("subnet", "lost"),
    [
        ("10.8.0.0/24", "10.8.0.0/16"),
        ("10.9.0.0/16", "10.9.0.5/32"),
        ("10.12.0.0/24", ""),
        ("10.14.1.0/24", "10.14.0.0/16"),
    ],
)
def test_what_a_network_has_taken_is_said(subnet: str, lost: str) -> None:
    words = hidden("own", [subnet], Host(links=LINKS, routes=ROUTES))
    assert bool(re.search(f"own does not reach .*{lost}.* {subnet}", words)) == bool(lost)
    assert bool(words) == bool(lost)
