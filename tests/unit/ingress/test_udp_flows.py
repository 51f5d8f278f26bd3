"""Sockets that send datagrams to a backend that has left are led on, and lose no answer."""

from typing import cast

import pytest

from swarmd.ingress.host import HostMesh
from swarmd.ingress.published import NO_PORTS
from swarmd.ingress.udp_flows import has_lost, move_idle_flows, next_zone
from swarmd.ports import Kernel
from tests.planes import WEB_1, WEB_2, plane, without_tasks
from tests.unit.ingress.helpers.loops import Recorder, kernel
from tests.unit.ingress.helpers.udp_flows import with_udp

ONE = "udp      17 {} src=10.9.0.9 dst=10.9.0.1 sport={} dport=8053 {}src=10.0.0.102 dst=10.9.0.9 sport=53\n"


def published_ways(wanted):
    return NO_PORTS.following(wanted).datagrams


def test_only_ports_that_are_published_by_udp_count() -> None:
    assert published_ways(plane()) == {}
    assert published_ways(with_udp()) == {"8053": {"10.0.0.101", "10.0.0.102"}}


def test_adding_a_backend_moves_no_flow() -> None:
    all_ = published_ways(with_udp())
    one = published_ways(without_tasks(with_udp(), {WEB_2}))
    assert has_lost(all_, one)
    assert has_lost(all_, {})
    assert not has_lost(one, all_)


@pytest.mark.parametrize("uptime_s", [0, 700, 1300, 40_000, 50_000, 65_530, 10**7])
def test_no_zone_repeats_within_ten_minutes_of_bursts_and_restarts(uptime_s):
    zones = []
    for started_s in range(uptime_s, uptime_s + 600, 2):
        zone = 0
        for _ in range(20):
            zone = next_zone(zone, started_s)
            zones.append(zone)
    assert len(set(zones)) == len(zones)
    assert 0 < min(zones) <= max(zones) < 0xFFFF


async def test_a_zone_is_new_when_a_backend_leaves_and_after_a_start() -> None:
    recorder = Recorder()
    mesh = HostMesh(kernel(recorder))
    zones = []
    for wanted in (with_udp(), with_udp(), without_tasks(with_udp(), {WEB_1}), with_udp()):
        await mesh.write(wanted, 7.0)
        zones.append(recorder.written[-1][1].split()[-2])
    assert zones == ["350", "350", "351", "351"]
    await HostMesh(kernel(recorder)).write(with_udp(), 20.0)
    assert recorder.written[-1][1].endswith(": 1000 }\n")


async def test_flows_leave_the_last_udp_port_s_backends_and_their_table_goes_when_they_expire():
    recorder = Recorder()
    mesh = HostMesh(kernel(recorder))
    await mesh.write(with_udp(), 7.0)
    for now in (8.0, 300.0):
        await mesh.write(plane(), now)
        assert "udp dport { 8053 } jump judge" in recorder.tables[0]
        assert "add element ip swarmd_flows served" not in recorder.tables[0]
    await mesh.write(plane(), 400.0)
    assert "swarmd_flows" not in recorder.tables[0]


async def test_a_node_that_leaves_deletes_the_table_of_flows_at_once():
    recorder = Recorder()
    mesh = HostMesh(kernel(recorder))
    await mesh.write(with_udp(), 7.0)
    await mesh.remove()
    assert "swarmd_flows" not in recorder.tables[0]


class OneHasSpoken:
    """Conntrack lists three sockets; one of them is in another zone by now."""

    def __init__(self) -> None:
        self.taken: list[str] = []

    async def output(self, *argv: str) -> str:
        assert argv[-4:] == ("--reply-src", "10.0.0.102", "--mark", "0/0xe000000")
        return ONE.format(29, 1, "") + ONE.format(9, 2, "") + ONE.format(99, 3, "zone-orig=5 ")

    async def nft(self, text: str, *, pid: int) -> None:
        assert not pid
        if " . 2 . " in text:
            raise OSError("nft -f -: Error: Could not process rule: File exists")
        self.taken += text.splitlines()


async def test_a_flow_that_moved_meanwhile_does_not_block_the_others() -> None:
    spoken = OneHasSpoken()
    await move_idle_flows(cast("Kernel", spoken), ["10.0.0.102"], 8)
    element = "element ip swarmd_flows zones { 10.9.0.9 ."
    assert spoken.taken == [
        f"add {element} 1 . 10.9.0.1 . 8053 timeout 209s : 8 }}",
        f"add {element} 3 . 10.9.0.1 . 8053 : 5 }}",
        f"delete {element} 3 . 10.9.0.1 . 8053 }}",
        f"add {element} 3 . 10.9.0.1 . 8053 timeout 279s : 8 }}",
    ]
