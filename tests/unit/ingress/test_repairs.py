"""The mesh reports a repair only if another program changed its rules."""

import asyncio

import pytest
from msgspec.structs import replace

from swarmd.ingress.loop import PERIOD_S, MeshLoop
from swarmd.lib.repairs import Repairs
from swarmd.ports import Link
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


class HostWithoutRoutes(Recorder):
    """Its bridge has an address, and its routes are gone at each check."""

    index = 1

    async def list_links(self):
        subnets = ("10.0.0.1/24",)
        return [Link(name="swb4096", index=self.index, kind="bridge", is_up=True, subnets=subnets)]


@pytest.mark.parametrize("is_bridge_new", [False, True])
@in_virtual_time
async def test_lost_overlay_routes_are_reported_although_the_plane_has_changed(is_bridge_new):
    host, repairs = HostWithoutRoutes(), Repairs()
    mesh = MeshLoop(kernel(host), repairs=repairs)
    async with beside(mesh.run()):
        mesh.follow(plane())
        await asyncio.sleep(1)
        if is_bridge_new:
            host.index = 2
        mesh.follow(replace(plane(), services=()))
        mesh.resync()
        await asyncio.sleep(1)
    reported = [repair.what for repair in repairs.kept(asyncio.get_running_loop().time()).repairs]
    assert reported == ([] if is_bridge_new else ["the routes of overlay networks"])
