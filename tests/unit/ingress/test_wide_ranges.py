"""A wide range of published ports needs few rules."""

import pytest
from msgspec.structs import replace

from swarmd.ingress.published import NONE_TAKEN, Taken
from swarmd.linux.firewall.ruleset import port_list
from swarmd.model.networking.dataplane import PlanePort
from tests.planes import HostTables, plane, with_replicas

SHARED = "udp_range_webservice"


def with_range(count, replicas, *others):
    known = with_replicas(plane(), replicas)
    ports = [
        PlanePort(protocol="udp", published_port=n, target_port=n) for n in range(1, count + 1)
    ]
    return replace(known, services=(replace(known.services[0], ports=(*ports, *others)),))


def port_chains(table):
    return {name: chain.rules[1:] for name, chain in table.chains.items() if name[:4] == "udp_"}


def test_ports_that_keep_their_number_share_a_chain():
    moved = PlanePort(protocol="udp", published_port=900, target_port=90)
    limited = PlanePort(protocol="udp", published_port=901, target_port=901, addresses=("1.2.3.4",))
    table, _ = HostTables().of(with_range(200, [7], moved, limited))
    chains = port_chains(table)
    assert chains.keys() == {SHARED, "udp_900", "udp_901"}
    assert chains[SHARED] == ("meta l4proto udp dnat to 10.0.0.7",)
    assert f"udp . 200 : goto {SHARED}" in table.sets["ports"].elements


def test_the_shared_chain_follows_its_ports_and_backends():
    tables = HostTables()
    taken = Taken(everywhere=frozenset({("udp", 5)}))
    for count, replicas, others in [
        (200, [7], NONE_TAKEN),
        (200, [7], taken),
        (150, [7], NONE_TAKEN),
        (150, [7, 8], taken),
        (150, [], NONE_TAKEN),
        (200, range(7, 27), NONE_TAKEN),
        (200, [8], NONE_TAKEN),
        (20, [8], NONE_TAKEN),
        (200, [8], NONE_TAKEN),
        (0, [8], NONE_TAKEN),
    ]:
        known = with_range(count, replicas)
        assert tables.of(known, others) == HostTables().of(known, others)


@pytest.mark.parametrize(
    ("numbers", "text"),
    [([54, 53], "53, 54"), ([9, *range(100, 200), 201], "9, 100-199, 201")],
)
def test_long_runs_of_ports_are_listed_as_ranges(numbers, text):
    assert port_list(numbers) == text
