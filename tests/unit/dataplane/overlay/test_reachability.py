"""Which nodes are spared because nothing comes back from them, and since when."""

import asyncio
from collections.abc import Collection

import pytest
from msgspec.structs import replace

from swarmd.dataplane.overlay.prober import Prober
from swarmd.dataplane.overlay.reachability import PERIOD_S, Reachability, addresses_of
from swarmd.dispatcher.wakeups import PAUSE_S
from swarmd.model.ids import NodeID
from swarmd.model.networking.dataplane import DataPlane
from tests.planes import NODES, plane
from tests.virtual import in_virtual_time, until

ONE, TWO, THREE = NODES
OTHERS = {TWO: "10.0.0.2", THREE: "10.0.0.3"}


class Asked:
    """The ways of node 1, asked as the loop does it, but in no time."""

    def __init__(self, known: Collection[NodeID] = OTHERS) -> None:
        self.ways = Reachability()
        self.now = 0.0
        self.silent: set[NodeID] = set()
        self.count = 0
        self.ways.follow({node_id: OTHERS[node_id] for node_id in known}, self.now)

    def run(self, seconds: float) -> None:
        """Let time pass."""
        until_s = self.now + seconds
        while self.ways.next_at() <= until_s:
            self.now = max(self.now, self.ways.next_at())
            for node_id, address in self.ways.due(self.now):
                assert address == OTHERS[node_id]
                self.count += 1
                self.ways.heard(node_id, self.now, is_answered=node_id not in self.silent)
        self.now = until_s


def test_a_node_is_asked_at_its_own_address_in_the_ingress_network_or_another() -> None:
    whole = plane()
    assert addresses_of(whole) == OTHERS
    assert addresses_of(replace(whole, networks=whole.networks[1:])) == {
        TWO: "10.0.1.2",
        THREE: "10.0.1.3",
    }
    assert addresses_of(DataPlane()) == {}


def test_one_silence_closes_a_way_and_three_answers_open_it() -> None:
    """A way that carries every second packet would otherwise come and go all the time."""
    asked = Asked()
    asked.run(60)
    assert not asked.ways.closed
    asked.silent = {THREE}
    asked.run(PERIOD_S)
    assert asked.ways.closed == asked.ways.silent == {THREE}
    asked.run(60)
    asked.silent = set()
    told = []
    for _ in range(20):
        asked.run(0.1)
        told.append(bool(asked.ways.closed))
    assert told[0]
    assert not told[-1]
    assert 5 < sum(told) < 20, "neither at the first answer nor late"


def test_a_silence_among_the_answers_begins_the_count_anew() -> None:
    asked = Asked([TWO])
    asked.silent = {TWO}
    asked.run(1)
    for is_answered in (True, True, False, True, True):
        asked.ways.heard(TWO, asked.now, is_answered=is_answered)
        assert asked.ways.closed == {TWO}
    asked.ways.heard(TWO, asked.now, is_answered=True)
    assert not asked.ways.closed


def test_a_node_that_comes_gets_traffic_with_its_first_answer() -> None:
    """Those that were there when this node started have served all along."""
    asked = Asked([TWO])
    assert not asked.ways.closed
    asked.ways.follow(OTHERS, asked.now)
    assert asked.ways.closed == {THREE}
    assert not asked.ways.silent, "nobody is told of it"
    asked.run(0.5)
    assert not asked.ways.closed
    asked.ways.follow({TWO: OTHERS[TWO]}, asked.now)
    asked.ways.heard(THREE, asked.now, is_answered=False)  # was on its way
    assert not asked.ways.closed


@pytest.mark.parametrize(("others", "most"), [(2, 2 * 13), (100, 1300), (1000, 1300 + 1000)])
def test_it_costs_a_node_at_most_twenty_questions_a_second(others: int, most: int) -> None:
    ways = Reachability()
    now = 0.0
    count = 0
    ways.follow({NodeID(f"n{n}"): "10.0.0.9" for n in range(others)}, now)
    while (now := max(now, ways.next_at())) < 60:
        for node_id, _ in ways.due(now):
            count += 1
            ways.heard(node_id, now, is_answered=True)
    assert count <= most


@in_virtual_time
async def test_the_loop_tells_of_changes_alone_and_asks_no_dead_node() -> None:
    silent: set[str] = set()
    asked: list[str] = []
    told: list[frozenset[NodeID]] = []

    async def probe(address: str) -> bool:
        asked.append(address)
        await asyncio.sleep(3 if address in silent else 0)
        return address not in silent

    ways = Prober(probe, told.append)
    running = asyncio.get_running_loop().create_task(ways.run())
    ways.follow(plane())
    await asyncio.sleep(60)
    assert (told, ways.warnings) == ([], ())
    assert 20 <= len(asked) <= 26
    silent.add(OTHERS[TWO])
    await until(lambda: told == [{TWO}], within_s=PERIOD_S + 4)
    (warning,) = ways.warnings
    assert "comes back from 192.0.2.2: " in warning
    assert "Open 4789/udp" in warning
    ways.live(TWO, is_alive=False)
    assert (told.pop(), ways.warnings) == (frozenset(), ())
    asked.clear()
    await asyncio.sleep(60)
    assert set(asked) == {OTHERS[THREE]}
    silent.clear()
    ways.live(TWO, is_alive=True)
    assert told.pop() == {TWO}
    await until(lambda: told[-1] == frozenset(), within_s=1)
    running.cancel()


@in_virtual_time
async def test_a_node_with_a_data_path_of_the_other_family_is_not_blamed_on_a_firewall() -> None:
    async def probe(address: str) -> bool:
        return address != OTHERS[TWO]

    one, two, three = plane().nodes
    nodes = one, replace(two, data_path="2001:db8::2"), three
    ways = Prober(probe, lambda _: None)
    running = asyncio.get_running_loop().create_task(ways.run())
    ways.follow(replace(plane(), nodes=nodes))
    await until(lambda: bool(ways.warnings), within_s=PERIOD_S)
    (warning,) = ways.warnings
    assert "from 2001:db8::2: " in warning
    assert "One data path is IPv4 and the other IPv6" in warning
    running.cancel()


def test_an_answer_that_changes_nothing_walks_over_no_other_node() -> None:
    ways = Reachability()
    ways.follow({NodeID(f"n{number}"): "10.0.0.2" for number in range(1000)}, 0.0)
    ways.heard(NodeID("n999"), 0.0, is_answered=False)
    closed = ways.closed
    silent = ways.silent
    ((first, _),) = ways.due(ways.next_at())
    ways.heard(first, 1.0, is_answered=True)
    assert ways.closed is closed
    assert ways.silent is silent
    assert silent == {"n999"}


def test_a_node_that_left_and_came_back_is_probed_once() -> None:
    ways = Reachability()
    one = {NodeID("n1"): "10.0.0.2"}
    for now, addresses in enumerate((one, {}, one)):
        ways.follow(addresses, now)
    assert ways.due(1.9) == []
    assert ways.due(60.0) == [("n1", "10.0.0.2")]
    assert ways.due(120.0) == []


def test_a_new_node_of_a_large_swarm_probes_only_when_the_others_know_it() -> None:
    """The leader's round takes its pauses, and less than as long again for the messages."""
    ways = Reachability()
    count = 20_000
    ways.follow({NodeID(f"n{number}"): "10.0.0.2" for number in range(count)}, 0.0)
    assert ways.next_at() > 2 * PAUSE_S * count
    assert not ways.closed


def test_a_silent_node_returns_as_quickly_among_thousands() -> None:
    ways = Reachability()
    now = 100.0
    ways.follow({NodeID(f"w{n}"): "10.0.0.2" for n in range(5000)}, 0)
    (node_id, _), *_ = ways.due(now)
    ways.heard(node_id, now, is_answered=False)
    while node_id in ways.closed:
        now = ways.next_at()
        assert ways.due(now) == [(node_id, "10.0.0.2")]
        ways.heard(node_id, now, is_answered=True)
    assert now == pytest.approx(101.6)
