"""The host's rules for traffic between segments."""

import pytest

from swarmd.dataplane.overlay.observed import Observed
from swarmd.dataplane.overlay.routing import _rule_number, refused_segments, rules
from swarmd.model.network import Segment
from swarmd.model.networking.dataplane import DataPlane, PlaneNetwork
from swarmd.model.networking.devices import ROUTED_MARK, bridge_name
from swarmd.model.networking.segments import split
from swarmd.ports import Link


def test_routed_packets_leave_only_by_the_bridges_of_their_network() -> None:
    segments = tuple(
        Segment(vni=n, subnets=(f"10.{n}.0.0/24",), gateways=(f"10.{n}.0.1",)) for n in (1, 2)
    )
    network = PlaneNetwork(
        id="n", name="n", vni=1, subnets=segments[0].subnets, endpoints=(), segments=segments
    )
    own = f'{{ "{bridge_name(1)}", "{bridge_name(2)}" }}'
    first = rules(DataPlane(networks=(network,))).chains["guard"].rules[0]
    assert first == f"meta mark {ROUTED_MARK:#x} iifname {own} oifname != {own} drop"


def test_nothing_for_an_encrypted_segment_is_forwarded_out_of_its_network() -> None:
    """While a bridge is down, the host's default route would carry it in clear text."""
    segments = tuple(
        Segment(vni=4096 + n, subnets=(f"10.{n}.0.0/24", f"fd00:{n}::/64"), gateways=())
        for n in (1, 2)
    )
    network = PlaneNetwork(
        id="n", name="n", vni=4097, subnets=(), endpoints=(), segments=segments, is_encrypted=True
    )
    assert rules(DataPlane(networks=(network,))).chains["guard"].rules[:2] == (
        'ip daddr { 10.1.0.0/24, 10.2.0.0/24 } oifname != { "swb4097", "swb4098" } drop',
        'ip6 daddr { fd00:1::/64, fd00:2::/64 } oifname != { "swb4097", "swb4098" } drop',
    )


def test_a_refused_encrypted_segment_leaves_the_hosts_own_subnet_reachable() -> None:
    segments = tuple(
        Segment(vni=4096 + n, subnets=(f"10.{n}.0.0/24",), gateways=()) for n in (1, 2)
    )
    network = PlaneNetwork(
        id="n", name="n", vni=4097, subnets=(), endpoints=(), segments=segments, is_encrypted=True
    )
    plane = split(DataPlane(networks=(network,)))
    observed = Observed(links={"docker0": Link(name="docker0", subnets=("10.2.0.1/16",))})
    first, *_ = rules(plane, refused_segments(plane, observed)).chains["guard"].rules
    assert first.startswith("ip daddr { 10.1.0.0/24 } ")


@pytest.mark.parametrize(
    ("chain", "targets", "number"),
    [
        ("DOCKER-USER", "", 1),
        ("DOCKER-USER", "DROP", 2),
        ("DOCKER-USER", "DROP RETURN", 2),
        ("FORWARD", "DOCKER-USER DOCKER-FORWARD", 2),
        ("FORWARD", "DOCKER-ISOLATION-STAGE-1", 1),
    ],
)
def test_an_administrators_ipv6_rules_come_first(chain: str, targets: str, number: int) -> None:
    lines = [f"-N {chain}", *(f"-A {chain} -j {target}" for target in targets.split())]
    assert _rule_number(chain, "\n".join(lines)) == number
