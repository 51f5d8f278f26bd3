"""How often the loops write while much changes, in virtual time."""

import asyncio
from collections.abc import Callable, Sequence
from typing import cast

import msgspec
import pytest

from swarmd.ingress.loop import MeshLoop
from swarmd.ingress.virtual_ips.loop import GATHER_S, REST_S, VipLoop
from swarmd.model.networking.dataplane import DataPlane
from swarmd.ports import Kernel
from swarmd.sim.fakes.kernel import applied
from tests.beside import beside
from tests.planes import CLIENT_3, INGRESS, STACK, WEB_1, WEB_2, plane, without_tasks
from tests.unit.dataplane.helpers.plane_changes import meaning
from tests.unit.ingress.helpers.loops import Recorder, task
from tests.unit.ingress.helpers.rules import container_rules
from tests.virtual import in_virtual_time

#: Each change comes so long after the one before; a write takes as long.
STEP_S = 0.05
CHANGES = 40


class SlowRecorder(Recorder):
    """Writes take their time."""

    async def nft(self, text: str, *, pid: int = 0) -> None:
        await asyncio.sleep(STEP_S)
        await super().nft(text, pid=pid)


async def writes_meanwhile(
    loop: MeshLoop | VipLoop, kernel: Recorder, change: Callable[[int], None]
) -> int:
    """How often rules were written while something changed again and again."""
    async with beside(loop.run()):
        for number in range(CHANGES):
            change(number)
            await asyncio.sleep(STEP_S)
    return kernel.done.count("nft")


@in_virtual_time
async def test_containers_that_start_one_by_one_have_the_tables_written_at_half_the_pace() -> None:
    kernel = SlowRecorder()
    loop = VipLoop(cast("Kernel", kernel))

    def restarted(number: int) -> None:
        loop.follow(plane())
        loop.follow_tasks([task(WEB_1, 100 + number)])

    assert CHANGES // 4 <= await writes_meanwhile(loop, kernel, restarted) <= CHANGES // 2 + 1


@in_virtual_time
async def test_a_firewall_that_changes_all_the_time_has_the_mesh_checked_at_half_the_pace() -> None:
    kernel = SlowRecorder()
    kernel.is_busy = True
    loop = MeshLoop(cast("Kernel", kernel))
    loop.follow(plane())
    count = await writes_meanwhile(loop, kernel, lambda _: loop.resync())
    assert CHANGES // 4 <= count <= CHANGES // 2 + 1


@in_virtual_time
async def test_a_container_that_joins_the_ingress_bridge_is_isolated_and_gets_its_hairpin_at_once() -> (
    None
):
    kernel = Recorder()
    kernel.is_busy = True
    loop = MeshLoop(cast("Kernel", kernel))
    loop.follow(without_tasks(plane(), {WEB_1}))
    async with beside(loop.run()):
        await asyncio.sleep(1)
        kernel.done.clear()
        kernel.bridge_ports.append("veth1")
        loop.container_started([STACK])
        await asyncio.sleep(1)
        assert kernel.done == []
        loop.container_started([STACK, INGRESS])
        await asyncio.sleep(0.01)
    assert kernel.written[-1][1] == 'add element bridge swarmd ingress_ports { "veth1" }\n'
    assert kernel.done == ["nft", "link set dev veth1 hairpin on"]


def rules(text: str) -> list[str]:
    """Those of our table and its slots, in any order of chains."""
    starts = "add rule ip swarmd ", "add element ip swarmd slots_"
    return sorted(line for line in text.splitlines() if line.startswith(starts))


NONE = without_tasks(plane(3), {WEB_1, WEB_2})
ONE = without_tasks(plane(3), {WEB_2})
OTHER = without_tasks(plane(3), {WEB_1})
BOTH = plane(3)


@pytest.mark.parametrize(
    ("planes", "is_late"),
    [
        ([ONE, BOTH], True),
        ([NONE, ONE], False),
        ([BOTH, ONE], False),
        ([ONE, OTHER], False),
        ([ONE, BOTH, OTHER], False),
    ],
    ids=["one more", "the first", "one less", "another", "one more, then one less"],
)
@in_virtual_time
async def test_only_additional_backends_are_deferred(
    planes: Sequence[DataPlane], is_late: bool
) -> None:
    """A VIP that leads somewhere does without it for a moment; nothing leads to what has left."""
    kernel = Recorder()
    loop = VipLoop(cast("Kernel", kernel))
    async with beside(loop.run()):
        loop.follow_tasks([task(CLIENT_3, 8)])
        for wanted in planes:
            loop.follow(wanted)
            await asyncio.sleep(0.01)
        soon = len(kernel.written)
        await asyncio.sleep(GATHER_S + REST_S)
        await loop.settled()
    assert (soon, len(kernel.written)) == ((1, 2) if is_late else (2, 2))
    assert rules(kernel.tables[8]) == rules(container_rules(planes[-1], task(CLIENT_3, 8)))


def _with_backends(count: int) -> DataPlane:
    """So many behind the stack's VIP."""
    (service,) = BOTH.services
    ingress, stack = service.networks
    one = stack.backends[0]
    change = msgspec.structs.replace
    many = tuple(change(one, addresses=(f"10.0.1.{20 + index}",)) for index in range(count))
    networks = (ingress, change(stack, backends=many))
    return change(BOTH, services=(change(service, networks=networks),))


@in_virtual_time
async def test_backends_that_are_added_one_by_one_are_batched() -> None:
    kernel = Recorder()
    loop = VipLoop(cast("Kernel", kernel))
    planes = [_with_backends(1 + index) for index in range(CHANGES)]
    async with beside(loop.run()):
        loop.follow_tasks([task(CLIENT_3, 8)])
        for wanted in planes:
            loop.follow(wanted)
            await asyncio.sleep(STEP_S)
        await asyncio.sleep(GATHER_S + REST_S)
    assert len(kernel.written) <= 2 + CHANGES * STEP_S / GATHER_S
    anew = applied("", container_rules(planes[-1], task(CLIENT_3, 8)))
    assert meaning("\n".join(rules(kernel.tables[8]))) == meaning("\n".join(rules(anew)))
