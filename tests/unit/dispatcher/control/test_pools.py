"""Subnets out of the address pools, beside what the hosts have."""

import pytest

from swarmd.dispatcher.control.pools import ingress_subnet, network_length, subnet_beside


@pytest.mark.parametrize(
    ("pools", "hosts", "subnet"),
    [
        (["10.0.0.0/8"], [], "10.0.0.0/16"),
        # A gateway leads to somebody's database.
        (["10.0.0.0/8"], ["10.0.7.0/24", "10.1.0.53/32"], "10.2.0.0/16"),
        # A company has all of it: the most that can be done is to leave out what is known.
        (["10.0.0.0/8"], ["10.0.0.0/8", "10.0.0.53/32"], "10.1.0.0/16"),
        (["10.0.0.0/8"], ["10.0.0.0/9", "10.128.0.0/10", "10.192.0.0/11"], "10.224.0.0/16"),
        # No /16 is free.
        (["10.0.0.0/13"], [f"10.{n}.0.1/32" for n in range(8)], "10.0.128.0/17"),
        # At most an eighth of the pool.
        (["10.20.0.0/16"], [], "10.20.0.0/19"),
        (["10.20.0.0/16"], ["10.20.0.0/20"], "10.20.32.0/19"),
        (["10.20.0.0/24"], [], "10.20.0.0/27"),
        (["10.20.0.0/28"], [], "10.20.0.0/29"),
        (["10.20.0.0/30"], [], "10.20.0.0/30"),
        # Where the largest is.
        (["10.20.0.0/20", "10.16.0.0/12"], [], "10.16.0.0/16"),
        (["10.20.0.0/20", "10.40.0.0/20"], ["10.20.0.0/20"], "10.40.0.0/23"),
    ],
)
def test_the_ingress_network_is_as_large_as_it_may_be(
    pools: list[str], hosts: list[str], subnet: str
) -> None:
    assert ingress_subnet(pools, hosts) == subnet


@pytest.mark.parametrize(
    ("pools", "wished", "length"),
    [
        (["10.0.0.0/8"], 24, 24),
        (["10.20.0.0/23"], 24, 24),
        (["10.20.0.0/24"], 24, 27),
        (["10.20.0.0/24", "10.30.0.0/24"], 24, 24),
        (["10.20.0.0/24"], 28, 28),
    ],
)
def test_a_pool_of_one_subnet_has_room_for_networks_too(
    pools: list[str], wished: int, length: int
) -> None:
    assert network_length(pools, wished) == length
    ingress = ingress_subnet(pools, ())
    assert subnet_beside((), pools, length, [ingress]) is not None


def test_ipv4_and_ipv6_ranges_do_not_conflict() -> None:
    found = subnet_beside([["::/0", "2001:db8::/64"]], ["10.0.0.0/8"], 24)
    assert found is not None
    assert found.subnet == "10.0.0.0/24"


def test_a_node_that_claims_the_whole_pool_does_not_expose_other_hosts() -> None:
    claimed = ["10.0.0.0/9", "10.128.0.0/9"]
    others = ["10.0.0.0/20", "10.0.16.7"]
    found = subnet_beside([claimed, others], ["10.0.0.0/8"], 24)
    assert found is not None
    assert found.subnet == "10.0.17.0/24"


@pytest.mark.parametrize("length", [32, 25, 24])
def test_a_node_that_fills_the_pool_with_small_claims_loses_only_its_own(length: int) -> None:
    claimed = ["10.0.6.9", *(f"10.0.{n}.0/{length}" for n in range(16))]
    others = ["10.0.0.0/22", "10.0.4.53/32", "192.168.0.0/24", "fd00::/64"], ["10.0.5.7"]
    assert subnet_beside([claimed, *others], ["10.0.0.0/20"], 24).subnet == "10.0.7.0/24"


def test_nodes_with_wide_routes_keep_their_lans() -> None:
    nodes = [["10.0.0.0/9", "10.128.0.0/9", f"10.0.{n}.0/24"] for n in range(3)]
    assert subnet_beside(nodes, ["10.0.0.0/8"], 24).subnet == "10.0.3.0/24"
