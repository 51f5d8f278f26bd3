"""What containers' tables are told when backends come and go: no more than what changed."""

import asyncio

import msgspec
import pytest

from swarmd.ingress.virtual_ips.loop import AGAIN_S, PERIOD_S, VipLoop
from swarmd.lib.repairs import Repairs
from swarmd.sim.fakes.kernel import applied
from tests.beside import beside
from tests.planes import CLIENT_3, STACK, WEB_2, plane, without_tasks
from tests.unit.ingress.helpers.loops import Recorder, kernel, task
from tests.unit.ingress.virtual_ips.helpers.loop import Sender, written
from tests.virtual import in_virtual_time

BOTH = plane(3)
ONE = without_tasks(plane(3), {WEB_2})


class Picky(Recorder):
    """Somebody deleted the chains: it refuses to fill them."""

    is_picky = False

    async def nft(self, text: str, *, pid: int = 0) -> None:
        if self.is_picky and "delete table" not in text:
            raise OSError("nft: No such file or directory")
        await super().nft(text, pid=pid)


class Inherited(Recorder):
    """Has the tables that an earlier daemon left, and lists the set of `udp_flows` if it is there."""

    def __init__(self, tables: dict[int, str]) -> None:
        super().__init__()
        self.tables = dict(tables)

    async def nft(self, text: str, *, pid: int = 0) -> None:
        if text.startswith("create table"):
            raise OSError("nft: File exists")
        self.written.append((pid, text))

    async def output(self, *argv: str) -> str:
        is_there = "served" in argv and "served" in self.tables[8]
        return "table ip swarmd_flows {\n\tset served {\n\t}\n}\n" if is_there else ""


async def test_a_backend_that_leaves_is_taken_out_of_one_chain() -> None:
    other = msgspec.structs.replace(BOTH.services[0], name="other", ports=())
    stack = msgspec.structs.replace(other.networks[1], virtual_ips=("10.0.1.201",))
    more = (msgspec.structs.replace(other, networks=(stack,)),)
    both, one = (msgspec.structs.replace(p, services=(*p.services, *more)) for p in (BOTH, ONE))
    _, text = await written(Recorder(), both, one)
    chains = [line for line in text.splitlines() if " ip swarmd " in line]
    assert chains == [
        "flush chain ip swarmd vip_10_0_1_200",
        "add rule ip swarmd vip_10_0_1_200 dnat to 10.0.1.101",
    ]


async def test_incremental_updates_give_the_same_table_as_a_full_write() -> None:
    recorder = Recorder()
    texts = await written(recorder, ONE, without_tasks(BOTH, {WEB_2, "web1"}), ONE)
    whole = Recorder()
    state = ""
    await written(whole, ONE)
    for text in texts:
        state = applied(state, text)
    table = [line for line in state.splitlines() if " ip swarmd " in line]
    assert sorted(table) == sorted(
        line for line in whole.tables[8].splitlines() if " ip swarmd " in line
    )


async def test_a_missing_chain_causes_a_full_rewrite() -> None:
    recorder = Picky()
    recorder.is_picky = True
    first, second = await written(recorder, BOTH, ONE)
    assert "delete table ip swarmd" in first
    assert "delete table ip swarmd" in second


@in_virtual_time
async def test_a_repair_that_fails_at_first_restores_the_zone_of_udp_flows_too() -> None:
    recorder = Sender()
    vips = VipLoop(kernel(recorder))
    async with beside(vips.run()):
        vips.follow_tasks([task(CLIENT_3, 8)])
        for wanted in (BOTH, ONE):
            vips.follow(wanted)
            await vips.settled()
        before = recorder.tables.pop(8)
        recorder.foreign = {8}
        recorder.refusing = {8}
        await asyncio.sleep(2 * PERIOD_S)
        recorder.refusing = set()
        await asyncio.sleep(2 * AGAIN_S)
    assert "swarmd_flows" in before
    assert sorted(recorder.tables[8].splitlines()) == sorted(before.splitlines())


async def test_a_task_s_stop_runs_no_process_in_a_container_that_sent_no_udp() -> None:
    class Strict(Recorder):
        async def output(self, *argv: str) -> str:
            raise AssertionError(argv)

    recorder = Strict()
    vips = VipLoop(kernel(recorder))
    async with asyncio.timeout(5), beside(vips.run()):
        vips.follow_tasks([task(CLIENT_3, 8)])
        for wanted in (BOTH, ONE):
            vips.follow(wanted)
            await vips.settled()
        await vips.move_idle_flows(["10.0.1.102"], {STACK})
    assert "swarmd_flows" not in recorder.tables[8]
    assert vips.counting_pids() == []


async def test_flows_are_moved_if_the_counters_cannot_be_read() -> None:
    class Unreadable(Recorder):
        async def container_counters(self, _table, _pids):
            raise OSError("No buffer space available")

    assert "swarmd_flows" in (await written(Unreadable(), BOTH, ONE))[-1]


@pytest.mark.parametrize(
    ("left", "is_watched"),
    [
        pytest.param("add table ip swarmd\n", True, id="by a version without the counter"),
        pytest.param("add counter ip swarmd udp_flows\n", False, id="without a flow"),
        pytest.param(
            "add counter ip swarmd udp_flows\nadd set ip swarmd_flows served\n",
            True,
            id="with flows that are older than the counter",
        ),
    ],
)
async def test_a_restarted_daemon_watches_flows_unless_there_were_none(left, is_watched) -> None:
    (text,) = await written(Inherited({8: left}), ONE)
    assert ("swarmd_flows" in text) == is_watched


@pytest.mark.parametrize("is_gone", [True, False])
@in_virtual_time
async def test_only_a_container_that_still_runs_can_fail_the_network(is_gone: bool) -> None:
    recorder = Recorder()
    (recorder.gone if is_gone else recorder.refusing).add(8)
    repairs = Repairs()
    vips = VipLoop(kernel(recorder), repairs=repairs)
    async with beside(vips.run()):
        vips.follow_tasks([task(CLIENT_3, 8)])
        vips.follow(BOTH)
        await asyncio.sleep(2 * PERIOD_S)
    assert bool(repairs.warnings(())) is not is_gone
    assert bool(repairs.kept(0).failures) is not is_gone
