"""Listings of the kernel, published ports and quotas."""

import json
from types import SimpleNamespace

import pytest

from swarmd.ingress.routes import Routes, route_work, wanted_routes
from swarmd.model.networking.dataplane_diff import Revised, differing
from swarmd.model.networking.devices import bridge_name, vxlan_name
from tests.planes import plane
from tests.unit.legacy.paths import old

MAC = "02:00:00:00:00:01"


async def test_the_simulated_listings_are_parsed_back_into_the_kernels_state():
    state = old("sim.kernel:KernelState")("192.0.2.1")
    observe = old("overlay.observe")
    bridge = bridge_name(plane().ingress.vni)
    port = vxlan_name(plane().ingress.vni)
    state.add_bridge(bridge, {})
    for line in (
        f"link add {port} mtu 1450 type vxlan id 7 local 192.0.2.1 dstport 4789 nolearning",
        f"link set {port} master {bridge} up",
        f"neigh replace 10.0.0.2 lladdr {MAC} dev {port}",
        f"fdb replace {MAC} dev {port} dst 192.0.2.2",
        *route_work(plane(), Routes({}, has_rule=False)).before,
    ):
        state.change(line)

    async def output(*argv):
        return json.dumps(state.listed(argv))

    commands = (observe.LINKS, observe.NEIGHBOURS, observe.FORWARDING)
    observed = observe.read((), *[await output(*command) for command in commands])
    assert observed.links == state.links
    assert observed.neighbours == {port: {"10.0.0.2": MAC}}
    assert observed.forwarding == {port: {MAC: "192.0.2.2"}}
    assert [row["ifname"] for row in state.listed(("ip", "link", "show", "master", bridge))] == [
        port
    ]
    assert {route.dev for route in observe.read_routes(await output(*observe.ROUTES))} == {bridge}
    mesh = old("ingress.routes")
    addresses = old("daemon.addresses")
    assert mesh.read_routes(await output(*mesh.ROUTES), await output(*mesh.RULES)) == wanted_routes(
        plane()
    )
    links = await output(*addresses.LOOK)
    assert addresses.cards(links) == addresses.interfaces(links) == {"eth0": ["192.0.2.1"]}
    for kernel in (
        old("sim.kernel:SimKernel")(state, lambda: True),
        SimpleNamespace(output=output),
    ):
        assert await old("overlay.carry:look_at_links")(kernel) == state.links


def test_links_and_routes_have_their_old_fields():
    observe = old("overlay.observe")
    link = observe.Link(name="eth0", addresses=("10.0.0.1",), is_rebuilt=True)
    assert (link.addresses, link.is_rebuilt) == (("10.0.0.1",), True)
    assert (observe.Route(dev="eth0").dst, observe.Route().type) == ("default", "")
    assert observe.Route("10.0.0.0/8", "", "blackhole").type == "blackhole"
    assert observe.Route("10.0.0.0/8", "eth0", "10.0.0.1").gateway == "10.0.0.1"
    assert old("lib.decoding:json_list")(" ", int) == []
    with pytest.raises(ValueError, match="array"):
        observe.read_routes("{}")


def test_a_task_is_attached_by_the_listing_of_its_links():
    ends = old("overlay.ends")
    task = SimpleNamespace(pid=42, addresses={"n": ("10.0.0.2",)})
    assert ends.ends_command(task)[:3] == ("nsenter", "-t", "42")
    listed = json.dumps([{"address": ends.mac_of(("10.0.0.2",)), "link_index": 5}])
    links = {"veth": old("overlay.observe:Link")(name="veth", index=5)}
    assert list(ends.attach_lines("n", "br", task, listed, links)) == ["link set veth master br up"]


def test_listeners_are_read_from_the_output_of_ss():
    listed = 'LISTEN 0 9 127.0.0.1:80 *:* users:(("nginx",pid=7,fd=3))\nLISTEN 0 9 [::]:80 *:*\n'
    listeners = old("ingress.reserve:listeners")
    (ipv4,) = listeners(listed, ())
    (ipv6,) = listeners(listed, (), is_ipv6=True)
    assert (str(ipv4), ipv4.is_inside) == ("nginx (pid 7) on 127.0.0.1", True)
    assert (str(ipv6), ipv6.is_inside) == ("a program on ::", False)
    assert listeners(listed, {"127.0.0.1"}) == []


def test_ports_are_on_all_addresses_of_a_family():
    chains = old("ingress.entering:unserved")([54, 53])
    assert [chain.rules for chain in chains] == [
        ("fib daddr type local udp dport { 53, 54 } notrack",)
    ] * 2
    kernel = old("net.kernel:LinuxKernel")
    recorder = SimpleNamespace(hold_port=lambda *args: args, is_port_served=lambda *args: args)
    assert kernel.hold_port(recorder, "tcp", 80) == ("tcp", 80, "0.0.0.0")
    assert kernel.is_port_served(recorder, "udp", 53, is_ipv6=True) == ("udp", 53, "::")


def test_a_full_quota_refuses_instead_of_evicting():
    quota = old("net.guests:Quota")("guests", 3, 3)
    entry = old("net.guests:QuotaEntry")()
    assert [quota.enter("192.0.2.1") for _ in range(4)] == [True, True, True, False]
    assert not entry.take(quota, "192.0.2.2")
    quota.leave("192.0.2.1")
    assert entry.take(quota, "192.0.2.2")


@pytest.mark.parametrize("kind", [tuple, Revised])
def test_a_noted_difference_is_returned(kind):
    before = kind([1, 2])
    after = kind([1, 3])
    old("model.planechanges:note_difference")(before, after, ((2,), (3,)))
    assert differing(before, after) == ((2,), (3,))


def test_the_loops_count_their_repairs_in_the_given_upkeep():
    upkeep = old("lib.upkeep:Upkeep")()
    loops = (
        old("ingress.loop:MeshLoop")(None, upkeep=upkeep),
        old("ingress.vips:VipLoop")(None, upkeep=upkeep),
        old("overlay.loop:OverlayLoop")(None, None, on_made=print, upkeep=upkeep),
    )
    assert all(upkeep in vars(loop).values() for loop in loops)
