"""The overlays' routes leave the main table once nothing needs them there."""

import pytest
from msgspec.structs import replace

from swarmd.ingress.balance import IPV4, IPV6
from swarmd.ingress.overlay_router import OverlayRouter, separate_unused_overlays
from swarmd.ingress.overlay_routes import list_bridges, plan_routes
from swarmd.model.networking.dataplane import DataPlane
from swarmd.ports import MAIN_TABLE, Link, Route
from swarmd.sim.fakes.kernel import KernelState, SimKernel
from tests.planes import WEB_1, WEB_2, plane

SUBNETS = ("10.0.0.1/24", "fd00::1/64", "fe80::1/64")
BRIDGE = Link(name="swb4096", kind="bridge", is_up=True, subnets=SUBNETS)
CONTAINER = Link(name="veth1", master="swb4096")
ENGINES = Route("10.0.0.0/24", "swb4096", protocol=2)
DEFAULT = Route("default", "eth0", "192.0.2.1")
MOVE = "route del 10.0.0.0/24 dev swb4096"


def plan(links, routes, direct=()):
    return plan_routes(list_bridges(links, IPV4), routes, [], IPV4, direct)


def host(*routes):
    state = KernelState("192.0.2.9")
    state.links[BRIDGE.name] = BRIDGE
    state.routes.update({(route.table, route.destination): route for route in (ENGINES, *routes)})
    return state, SimKernel(state, lambda: True)


def test_only_the_bridges_of_overlays_count():
    links = [BRIDGE, replace(BRIDGE, name="docker0"), replace(BRIDGE, name="swbackup")]
    assert [bridge.subnet for bridge in list_bridges(links, IPV4)] == ["10.0.0.0/24"]
    assert [bridge.subnet for bridge in list_bridges(links, IPV6)] == ["fd00::/64"]


def test_networkd_keeps_every_rule():
    rules = [line for line in plan([BRIDGE], [ENGINES]).additions if line.startswith("rule")]
    assert {line.rpartition(" protocol ")[2] for line in rules} == {"kernel"}


def test_connections_count_as_outsiders_only_while_the_bridge_has_no_container():
    assert plan([BRIDGE], [ENGINES]).unused_subnets == ("10.0.0.0/24",)
    assert plan([BRIDGE, CONTAINER], [ENGINES]).unused_subnets == ()
    assert plan([BRIDGE], []).unused_subnets == ()


def test_a_bridge_with_containers_waits_until_they_are_known():
    assert plan([BRIDGE, CONTAINER], [ENGINES], None).removals == ()
    assert plan([BRIDGE, CONTAINER], [ENGINES]).removals == (MOVE,)
    assert plan([BRIDGE], [ENGINES], None).removals == (MOVE,)


@pytest.mark.parametrize(
    ("rejected", "others", "stays"),
    [
        ("10.0.0.0/8", [DEFAULT], True),
        ("10.0.0.0/24", [DEFAULT], True),
        ("10.0.0.9", [DEFAULT], False),
        ("10.0.0.128/25", [DEFAULT], False),
        ("10.0.0.0/8", [Route("10.0.0.0/16", "eth0", "192.0.2.1")], False),
        ("172.16.0.0/12", [DEFAULT], False),
        ("default", [], True),
        ("default", [DEFAULT], False),
    ],
)
def test_a_subnet_that_the_host_rejects_stays_in_the_main_table(rejected, others, stays):
    routes = [Route(rejected, is_rejecting=True), *others]
    assert (MOVE not in plan([BRIDGE], [ENGINES, *routes]).removals) is stays
    restored = "route prepend 10.0.0.0/24 dev swb4096 proto kernel"
    assert (restored in plan([BRIDGE], routes).additions) is stays


async def test_the_routes_of_an_older_version_wait_for_the_data_plane():
    state, kernel = host(Route("10.0.0.102", "swb4096", "10.0.0.2", protocol=93))
    await separate_unused_overlays(kernel)
    assert (MAIN_TABLE, "10.0.0.0/24") in state.routes
    assert not state.rules


async def test_a_container_keeps_its_direct_route_through_a_restart_until_it_is_gone():
    state, kernel = host()
    for task_ids, wanted, direct in (
        ({WEB_1, WEB_2}, plane(), ["10.0.0.101"]),
        ((), plane(), ["10.0.0.101"]),
        ((), DataPlane(), []),
    ):
        await OverlayRouter(kernel, IPV4).write([BRIDGE], wanted, task_ids)
        assert [address for table, address in state.routes if table == 5202] == direct


async def test_only_what_was_there_before_counts_as_repaired_and_all_goes_with_the_last_bridge():
    state, kernel = host()
    router = OverlayRouter(kernel, IPV4)
    assert [await router.write([BRIDGE], plane()) for _ in range(2)] == [False, False]
    state.rules.popitem()
    assert await router.write([BRIDGE], plane())
    state.delete_link(BRIDGE.name)
    assert not await router.write([], plane())
    assert (state.rules, state.routes, state.tables[0]) == ({}, {}, "")
