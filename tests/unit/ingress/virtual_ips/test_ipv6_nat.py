"""A kernel without IPv6 NAT."""

import asyncio

from swarmd.dataplane.dns.zone import Zones, resolve
from swarmd.ingress.virtual_ips.ipv6_nat import IPv6Nat
from swarmd.ingress.virtual_ips.loop import AGAIN_S, PERIOD_S, VipLoop
from swarmd.lib.repairs import Repairs
from tests.beside import beside
from tests.planes import CLIENT_3
from tests.unit.ingress.helpers.dual_stack import dual_stack
from tests.unit.ingress.helpers.loops import Recorder, kernel, task
from tests.virtual import in_virtual_time


class Lacking(Recorder):
    """Refuses transactions that name these families."""

    families: tuple[str, ...] = ("ip6",)

    async def feed(self, text: str, *_argv: str) -> str:
        if any(f" {family} " in text for family in self.families):
            raise OSError("nft: Operation not supported")
        return ""

    async def nft(self, text: str, *, pid: int = 0) -> None:
        await self.feed(text)
        await super().nft(text, pid=pid)


@in_virtual_time
async def test_ipv4_works_and_ipv6_follows_once_the_modules_are_installed() -> None:
    lacking = Lacking()
    repairs = Repairs()
    answers: list[tuple[str, ...]] = []

    def on_change() -> None:
        zones = Zones().of(nat.usable(dual_stack()))
        answers.append(resolve(zones, "10.0.1.113", "web").answer.addresses)

    nat = IPv6Nat(kernel(lacking), on_change)
    vips = VipLoop(kernel(lacking), repairs=repairs, ipv6_nat=nat)
    async with beside(vips.run()):
        vips.follow_tasks([task(CLIENT_3, 8)])
        vips.follow(dual_stack())
        async with asyncio.timeout(AGAIN_S / 2):
            await vips.written(CLIENT_3)
            await vips.settled()
        await asyncio.sleep(2 * PERIOD_S)
        assert "dnat to 10.0.1.101" in lacking.tables[8]
        assert "no IPv6 NAT" in nat.warnings[0]
        assert repairs.kept(0).failures == (nat.problem,)
        lacking.families = ()
        await asyncio.sleep(2 * PERIOD_S)
    assert "dnat to fd00::65" in lacking.tables[8]
    assert (nat.warnings, repairs.kept(0).failures) == ((), ())
    assert answers == [("10.0.1.200",), ("10.0.1.200", "fd00::c8")]


async def test_a_failure_of_both_families_does_not_turn_ipv6_off() -> None:
    lacking = Lacking()
    lacking.families = "ip", "ip6"
    nat = IPv6Nat(kernel(lacking))
    await nat.check()
    assert not nat.problem
