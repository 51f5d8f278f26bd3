"""Which pairs of nodes encrypt, and the routes that lead their frames through the tunnel."""

import asyncio

import pytest
from msgspec.structs import replace

from swarmd.dataplane.overlay import pair_switch
from swarmd.dataplane.overlay.entries import moved
from swarmd.dataplane.overlay.pair_switch import PairSwitch
from swarmd.dataplane.overlay.pairs import Pairs, find_pairs, plan_routes, plan_rules
from swarmd.model.networking.dataplane import DataPlane, PlaneNode
from swarmd.model.networking.devices import PEER_TABLE, TUNNEL_TABLE
from swarmd.model.networking.encryption import Encryption
from swarmd.ports import MAIN_TABLE, Route, RoutingRule

NONE, PUBLIC, ALL = Encryption
OWN = "10.0.0.1"
NEAR = "10.0.0.2"
FAR = "198.51.100.7"


@pytest.mark.parametrize(
    ("address", "other", "is_covered"),
    [
        ("10.0.0.1", "192.168.1.1", False),
        ("172.31.0.1", "100.127.255.1", False),
        ("fd00::1", "fc00::1", False),
        ("10.0.0.1", "172.32.0.1", True),
        ("100.128.0.1", "10.0.0.1", True),
        ("203.0.113.1", "203.0.113.2", True),
        ("fd00::1", "2001:db8::1", True),
        ("203.0.113.1", "2001:db8::1", False),
    ],
)
def test_a_pair_encrypts_unless_both_are_private(address, other, is_covered):
    assert PUBLIC.covers(address, other) == PUBLIC.covers(other, address) == is_covered
    assert not NONE.covers(address, other)


def make_plane(encryption, enforced, *more, **far):
    nodes = (
        PlaneNode(id="own", data_path=OWN, tunnel_key="a"),
        PlaneNode(id="near", data_path=NEAR, tunnel_key="b"),
        PlaneNode(**{"id": "far", "data_path": FAR, "tunnel_key": "c", **far}),
        *more,
    )
    return DataPlane(
        node_id="own", nodes=nodes, encryption=encryption, enforced_encryption=enforced
    )


FORMER = PlaneNode(id="former", data_path=FAR, feature_level=11)
#: the plane, the proven addresses; then those that take the tunnel, and those that may be plain
CASES = {
    "enforced": (make_plane(PUBLIC, PUBLIC), [], {FAR}, {NEAR}),
    "enforced without a key": (make_plane(PUBLIC, PUBLIC, tunnel_key=""), [], {FAR}, {NEAR}),
    "not proven yet": (make_plane(PUBLIC, NONE), [], set(), {NEAR, FAR}),
    "proven": (make_plane(PUBLIC, NONE), [FAR], {FAR}, {NEAR, FAR}),
    "an older node": (make_plane(PUBLIC, PUBLIC, feature_level=11), [FAR], set(), {NEAR, FAR}),
    "an older node had the address": (make_plane(PUBLIC, PUBLIC, FORMER), [], {FAR}, {NEAR}),
    "widened": (make_plane(ALL, PUBLIC), [], {FAR}, {NEAR}),
    "narrowed": (make_plane(PUBLIC, PUBLIC), [NEAR, FAR], {FAR}, {NEAR}),
    "all": (make_plane(ALL, ALL), [], {NEAR, FAR}, set()),
}


@pytest.mark.parametrize(("plane", "proven", "tunnelled", "plain"), CASES.values(), ids=CASES)
def test_plain_traffic_ends_with_the_proof_and_is_forbidden_once_enforced(
    plane, proven, tunnelled, plain
):
    pairs = find_pairs(plane, proven)
    assert (pairs.tunnelled, pairs.plain) == (tunnelled, plain)


def test_private_nodes_get_no_route_and_no_rule():
    pairs = find_pairs(make_plane(PUBLIC, PUBLIC, data_path="10.0.0.3"), [])
    assert [*plan_routes(pairs, [], has_link=True), *plan_rules(pairs, 4789, [])] == []


def test_the_first_public_node_gets_no_entry_before_its_route():
    after = make_plane(PUBLIC, PUBLIC)
    assert moved(replace(after, nodes=after.nodes[:2]), after) is None


def test_without_the_link_frames_go_nowhere():
    pairs = find_pairs(make_plane(PUBLIC, PUBLIC), [])
    lines = list(plan_routes(pairs, [], has_link=False))
    assert [line.split()[2:4] for line in lines] == [
        ["unreachable", FAR],
        ["unreachable", "default"],
    ]


def test_only_differences_are_written_and_a_rejecting_route_goes_first():
    routes = [
        Route(destination, table=table, is_rejecting=is_rejecting)
        for destination, table in ((FAR, PEER_TABLE), ("default", TUNNEL_TABLE))
        for is_rejecting in (False, True)
    ]
    pairs = find_pairs(make_plane(PUBLIC, PUBLIC), [])
    assert list(plan_routes(pairs, routes, has_link=True)) == []
    kinds = [line.split()[2] for line in plan_routes(Pairs(), routes, has_link=True)]
    assert kinds == ["unreachable", "unicast"] * 2


def test_the_rules_move_before_those_of_a_vpn():
    rules = [
        RoutingRule(518, 1, 1, TUNNEL_TABLE),
        RoutingRule(519, 0, 0, PEER_TABLE),
        RoutingRule(32766, 0, 0, MAIN_TABLE),
    ]
    pairs = find_pairs(make_plane(PUBLIC, PUBLIC), [])
    assert list(plan_rules(pairs, 4789, rules)) == []
    lines = plan_rules(pairs, 4789, [RoutingRule(516, 0, 0, MAIN_TABLE), *rules])
    steps = [" ".join(line.split()[1:4:2]) for line in lines]
    assert steps == ["add 514", "add 515", "del 518", "del 519"]


async def switch_once(plane, proven=(), *, answers, is_dead=False):
    """Return the data paths that one round has proven, and what the node then tells the leader."""
    newly_proven = []
    has_ended = asyncio.Event()

    async def probe(address):
        assert address == "10.9.0.3", "only the partner is probed, at its address in the overlay"
        return answers

    def on_proven(paths):
        newly_proven.extend(paths)
        has_ended.set()

    switch = PairSwitch(probe, on_proven, has_ended.set)
    switch.live("far", is_alive=not is_dead)
    switch.follow(plane, find_pairs(plane, proven), has_tunnel=True)
    async with asyncio.TaskGroup() as group:
        running = group.create_task(switch.run())
        await has_ended.wait()
        running.cancel()
    return newly_proven, switch.report and switch.report.plain_peers


SWITCHES = {
    "an answer proves the tunnel": ({}, {"answers": True}, ([FAR], None)),
    "silence is reported": ({}, {"answers": False}, ([], ("far",))),
    "so is a partner without WireGuard": ({"tunnel_key": ""}, {"answers": True}, ([], ("far",))),
    "a dead partner holds nothing up": ({}, {"answers": False, "is_dead": True}, ([], ())),
    "a proven one is done": ({}, {"answers": False, "proven": [FAR]}, ([], ())),
}


@pytest.mark.parametrize(("far", "round_", "outcome"), SWITCHES.values(), ids=SWITCHES)
async def test_a_pair_switches_only_after_an_answered_probe(far, round_, outcome, monkeypatch):
    addresses = {"near": "10.9.0.2", "far": "10.9.0.3"}
    monkeypatch.setattr(pair_switch, "addresses_of", lambda _: addresses)
    assert await switch_once(make_plane(PUBLIC, NONE, **far), **round_) == outcome
