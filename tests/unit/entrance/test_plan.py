"""Which nodes may hold the floating address, and what keepalived is told."""

import re

import pytest

from swarmd.errors import InvalidArgumentError, ProgramError
from swarmd.keepalived.config import build_config
from swarmd.model.containers.grants import parse_grant
from swarmd.model.networking.floating import MAX_CANDIDATES, plan_floating
from swarmd.model.node import Availability, Node, NodeDescription, NodeSpec, NodeStatus, Role
from swarmd.model.settings import FLOATING_ADDRESS
from swarmd.ports.vrrp import VrrpConfig

ADDRESS = "10.0.0.200"
LAN = "10.0.0.0/24"


def make_node(address, *subnets, **described):
    return Node(
        id=address,
        spec=NodeSpec(labels={}, role=Role.WORKER, availability=Availability.ACTIVE),
        status=NodeStatus(addr=address),
        description=NodeDescription(subnets=subnets, **described),
    )


def list_sources(*nodes):
    return list(plan_floating({FLOATING_ADDRESS: ADDRESS}, nodes).candidates.values())


NODES = {
    "in its network": (make_node("10.0.0.1", LAN, "fd00::/64"), ["10.0.0.1"]),
    "with a route to it": (make_node("10.9.0.1", "10.9.0.0/24", LAN), []),
    "by a second card": (
        make_node("10.9.0.1", "10.0.0.0/8", LAN, other_addresses=("10.0.0.1",)),
        ["10.0.0.1"],
    ),
    "the holder": (
        make_node("fd00::1", LAN, f"{ADDRESS}/32", other_addresses=(ADDRESS, "10.0.0.201")),
        ["10.0.0.201"],
    ),
    "with a program": (make_node("10.9.0.1", grants=("floating-program=/a",)), ["10.9.0.1"]),
}


@pytest.mark.parametrize("name", NODES)
def test_a_candidate_speaks_from_its_own_address_in_that_network(name):
    node, sources = NODES[name]
    assert list_sources(node) == sources


def test_the_candidates_are_limited_and_no_two_have_one_priority():
    sources = list_sources(*(make_node(f"10.0.0.{number}", LAN) for number in range(1, 50)))
    configs = (
        VrrpConfig(address=ADDRESS, interface="eth0", source=own, peers=tuple({*sources} - {own}))
        for own in sources
    )
    ranks = {re.search(r" priority (\d+)", build_config(config, "/f"))[1] for config in configs}
    assert len(ranks) == len(sources) == MAX_CANDIDATES


@pytest.mark.parametrize("interface", ["a}", "a#b", "$a", 'a"'])
def test_the_name_of_an_interface_stays_text(interface):
    config = VrrpConfig(address=ADDRESS, interface=interface, source="10.0.0.1", peers=())
    with pytest.raises(ProgramError, match="rename it"):
        build_config(config, "/f")


@pytest.mark.parametrize("path", ["", "claim", "/bin/claim --now"])
def test_a_program_is_one_absolute_path(path):
    with pytest.raises(InvalidArgumentError, match="floating-program=/PATH"):
        parse_grant(f"floating-program={path}")
