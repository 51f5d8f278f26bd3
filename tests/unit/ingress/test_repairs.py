"""The mesh reports a repair only if another program changed its rules."""

import asyncio
import re

import pytest
from msgspec.structs import replace

from swarmd.ingress import firewall
from swarmd.ingress.loop import PERIOD_S, MeshLoop
from swarmd.ingress.marks import MARK, MARK_MASK, ROUTE_PROTOCOL, ROUTE_TABLE, RULE_PREFERENCE
from swarmd.ingress.routes import wanted_routes
from swarmd.lib.repairs import Repairs
from swarmd.ports import Link, Route, RoutingRule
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
    host = Host()
    repairs = Repairs()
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


async def repairs_during_change(host, before, after, disturb):
    """What is reported by a check that also writes a new plane, right after `disturb()`."""
    repairs = Repairs()
    mesh = MeshLoop(kernel(host), repairs=repairs)
    loop = asyncio.get_running_loop()
    async with beside(mesh.run()):
        mesh.follow(before)
        await asyncio.sleep(1)
        assert not repairs.kept(loop.time()).repairs
        disturb()
        mesh.follow(after)
        mesh.resync()
        await asyncio.sleep(1)
    return [repair.what for repair in repairs.kept(loop.time()).repairs]


class ConvergedHost(Recorder):
    """Lists the mesh's routes and firewall rules of one plane, whatever is written."""

    def __init__(self, converged):
        super().__init__()
        self.routes = [
            Route(
                table=table,
                destination=destination,
                gateway=hop.gateway,
                device=hop.device,
                protocol=ROUTE_PROTOCOL,
            )
            for (table, destination), hop in wanted_routes(converged).ways.items()
        ]
        self.routing_rules = [RoutingRule(RULE_PREFERENCE, MARK, MARK_MASK, ROUTE_TABLE)]
        self.firewall_rules = [
            re.sub(r"^-I (\S+)( 1)?", r"-A \1", " ".join(command[len(firewall.IPTABLES) :]))
            for command in firewall.changes(converged, "")
        ]

    async def list_routes(self, **_):
        return self.routes

    async def list_rules(self, **_):
        return self.routing_rules

    async def output(self, *argv):
        if argv == firewall.LIST:
            return "\n".join(self.firewall_rules)
        return await super().output(*argv)


@pytest.mark.parametrize(
    ("lost", "repair"),
    [
        ("routes", "the routes of published ports"),
        ("routing_rules", "the routes of published ports"),
        ("firewall_rules", "the firewall rules"),
    ],
)
@in_virtual_time
async def test_a_loss_is_reported_although_the_plane_has_changed(lost, repair):
    host = ConvergedHost(plane())
    changed = replace(plane(), services=())
    assert await repairs_during_change(host, plane(), changed, getattr(host, lost).pop) == [repair]


@pytest.mark.parametrize(
    "networks",
    [(), (replace(plane().ingress, endpoints=plane().ingress.endpoints[:-1]),)],
    ids=["first-network", "new-task"],
)
@in_virtual_time
async def test_what_only_the_new_plane_needs_is_no_repair(networks):
    before = replace(plane(), networks=networks, services=())
    host = ConvergedHost(before)
    assert await repairs_during_change(host, before, plane(), host.done.clear) == []
    assert any(line.startswith("route replace 10.0.0.102 ") for line in host.done)


class HostWithoutOverlayRoutes(ConvergedHost):
    """Its bridge has an address, and the route to that subnet is gone at each check."""

    index = 1

    async def list_links(self):
        subnets = ("10.0.0.1/24",)
        return [Link(name="swb4096", index=self.index, kind="bridge", is_up=True, subnets=subnets)]


@pytest.mark.parametrize("is_bridge_new", [False, True])
@in_virtual_time
async def test_lost_overlay_routes_are_reported_although_the_plane_has_changed(is_bridge_new):
    host = HostWithoutOverlayRoutes(plane())

    def disturb():
        if is_bridge_new:
            host.index = 2

    reported = await repairs_during_change(host, plane(), replace(plane(), services=()), disturb)
    assert reported == ([] if is_bridge_new else ["the routes of overlay networks"])
