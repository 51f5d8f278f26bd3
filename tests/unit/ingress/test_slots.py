"""A service with many backends: one that comes or goes changes one element, in all containers at once."""

import asyncio
import random

import pytest
from msgspec.structs import replace

from swarmd.ingress.balance import IPV4, NO_SLOTS, NO_TARGETS
from swarmd.ingress.virtual_ips.loop import GATHER_S, VipLoop
from swarmd.linux.firewall.ruleset import changes
from swarmd.model.networking.dataplane import DataPlane
from tests.beside import beside
from tests.planes import HostTables, backends_at, plane, with_replicas
from tests.unit.ingress.helpers.loops import Recorder, kernel, task
from tests.virtual import in_virtual_time

BASE = plane(3)
PIDS = (7, 8, 9)
ALL = with_replicas(BASE, range(10, 40))
LESS = with_replicas(BASE, [n for n in range(10, 40) if n != 15])
REPLACED = with_replicas(BASE, [n for n in range(10, 41) if n != 15])


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(4))
def test_each_backend_has_one_slot_and_the_fallback_gets_little_more_than_its_share(seed):
    draw = random.Random(seed)
    targets = NO_TARGETS
    addresses = set()
    for _ in range(400):
        share = draw.choice((0.2, 0.5, 0.8))
        step = draw.choice((1, 1, 1, 5, 200))
        for _ in range(step):
            number = draw.randrange(draw.choice((15, 250)))
            (addresses.add if draw.random() < share else addresses.discard)(f"10.0.0.{number}")
        if draw.random() < 0.05:
            addresses = set(sorted(addresses)[: draw.randrange(14)])
        fewest = 10 if targets.slots is NO_SLOTS else 5
        targets = targets.following(backends_at(sorted(addresses)), IPV4)
        slots = targets.slots
        assert set(targets.addresses) == addresses
        if len(addresses) < fewest:
            assert slots is NO_SLOTS
            continue
        assert slots.fallback in slots.places.keys() == addresses
        assert set(slots.elements) == {f"{slot} : {one}" for one, slot in slots.places.items()}
        assert sorted((*slots.places.values(), *slots.empty)) == list(range(slots.count))
        assert slots.count <= slots.capacity <= 8 * slots.count
        assert (len(slots.empty) / slots.count) ** 3 <= 0.01001 / len(addresses)


def test_a_large_service_grows_and_is_updated_with_few_new_rules():
    """A new rule makes the kernel read the whole map."""
    backends = backends_at([f"10.0.{n // 200}.{n % 200}" for n in range(2200)])
    targets = NO_TARGETS
    rules = set()
    grown = (backends[:end] for end in range(1000, 1200))
    for some in (*grown, *(backends[start : start + 1200] for start in range(1000))):
        targets = targets.following(some, IPV4)
        rules.add(targets.slots.statements("web", 0))
    assert len(rules) < 25


def test_a_shared_address_stays_until_its_last_backend_is_removed():
    many = backends_at([f"10.0.0.{n}" for n in range(20)])
    twin = replace(many[0], task_id="twin")
    targets = NO_TARGETS
    for backends in (many, (*many, twin), many, (*many, twin), (*many[1:], twin), many[1:]):
        targets = targets.following(backends, IPV4)
        assert set(targets.slots.places) == {backend.addresses[0] for backend in backends}


def test_an_update_changes_one_element_of_the_host_s_table_at_each_step():
    rules = HostTables()
    first, second, third = (rules.of(one)[0] for one in (ALL, LESS, REPLACED))
    assert changes(first, second) == "delete element ip swarmd slots_tcp_8080_32 { 5 }\n"
    assert changes(second, third) == "add element ip swarmd slots_tcp_8080_32 { 5 : 10.0.0.40 }\n"


def test_an_update_of_just_enough_backends_keeps_their_map():
    rules = HostTables()
    ten, nine = (rules.of(with_replicas(BASE, range(10, end)))[0] for end in (20, 19))
    assert changes(ten, nine) == "delete element ip swarmd slots_tcp_8080_16 { 9 }\n"


class Batching(Recorder):
    """Notes the calls of `nft_each`; `spoil` is called after each has run."""

    def __init__(self, spoil=lambda done: done):
        super().__init__()
        self.batches = []
        self._spoil = spoil

    async def nft_each(self, text, pids, table=""):
        self.batches.append((text, list(pids)))
        return self._spoil(await super().nft_each(text, pids, table))


async def follow(recorder: Recorder, *planes: DataPlane) -> None:
    vips = VipLoop(kernel(recorder))
    async with beside(vips.run()):
        vips.follow_tasks([task(f"client{pid}", pid) for pid in PIDS])
        for wanted in planes:
            vips.follow(wanted)
            await vips.settled()
            await asyncio.sleep(2 * GATHER_S)


@in_virtual_time
async def test_containers_in_the_same_networks_get_one_transaction():
    recorder = Batching()
    await follow(recorder, ALL, LESS, REPLACED)
    assert recorder.batches == [
        ("delete element ip swarmd slots_vip_10_0_1_200_32 { 5 }\n", [*PIDS]),
        ("add element ip swarmd slots_vip_10_0_1_200_32 { 5 : 10.0.1.40 }\n", [*PIDS]),
    ]
    assert len(recorder.written) == 3 * len(PIDS)


def time_out(_done):
    raise TimeoutError


@pytest.mark.parametrize("spoil", [time_out, lambda done: {7: done[7]}])
@in_virtual_time
async def test_containers_that_the_transaction_may_have_missed_are_written_one_by_one(spoil):
    recorder = Batching(spoil)
    await follow(recorder, ALL, LESS)
    assert {pid for pid, _ in recorder.written[6:]} >= {8, 9}
    assert all("10.0.1.15" not in recorder.tables[pid] for pid in PIDS)


@in_virtual_time
async def test_only_the_container_that_sent_udp_gets_its_flows_moved():
    class OneSender(Recorder):
        async def container_counters(self, _table, pids):
            return {pid: {"udp_flows": int(pid == 8)} for pid in pids}

    recorder = OneSender()
    await follow(recorder, ALL, LESS)
    assert [pid for pid in PIDS if "swarmd_flows" in recorder.tables[pid]] == [8]


def test_a_failed_build_of_rules_is_not_cached():
    rules = HostTables()
    broken = with_replicas(BASE, [*range(10, 20), 256])
    rules.of(ALL)
    for _ in range(2):
        with pytest.raises(ValueError, match=r"10\.0\.0\.256"):
            rules.of(broken)
    assert changes(None, rules.of(ALL)[0]) == changes(None, HostTables().of(ALL)[0])
