"""The mesh reports a repair only if another program changed its rules."""

import asyncio

import pytest
from msgspec.structs import replace

from swarmd.ingress.loop import PERIOD_S, MeshLoop
from swarmd.lib.repairs import Repairs
from tests.beside import beside
from tests.planes import plane
from tests.unit.ingress.helpers.loops import Recorder, kernel
from tests.virtual import in_virtual_time


class Host(Recorder):
    """Lists its bridges.  Its table's listing changes with each transaction."""

    bridges = ("swb4096", "swb4097")

    async def output(self, *argv: str) -> str:
        return str(len(self.written)) if argv[0] == "nft" else await super().output(*argv)


@pytest.mark.parametrize("has_bridge_gone", [False, True])
@in_virtual_time
async def test_dropping_the_guard_of_a_removed_bridge_is_no_repair(has_bridge_gone):
    host, repairs = Host(), Repairs()
    mesh = MeshLoop(kernel(host), repairs=repairs)
    async with beside(mesh.run()):
        for wanted in (plane(), replace(plane(), networks=(plane().ingress,))):
            mesh.follow(wanted)
            await mesh.settled()
        host.foreign = {0}
        if has_bridge_gone:
            host.bridges = ("swb4096",)
        await asyncio.sleep(2 * PERIOD_S)
    repairs = [one.what for one in repairs.kept(asyncio.get_running_loop().time()).repairs]
    assert ("the rules of published ports" in repairs) != has_bridge_gone
