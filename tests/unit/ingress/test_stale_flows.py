"""Only the UDP flows that contradict the rules are deleted."""

import asyncio

from msgspec.structs import replace

from swarmd.ingress.balance import IPV4, IPV6
from swarmd.ingress.published import NO_PORTS, NONE_TAKEN, Taken
from swarmd.ingress.stale_flows import StalePortFlows
from swarmd.ingress.virtual_ips.loop import VipLoop
from swarmd.ports import Link, UdpFlow
from tests.beside import beside
from tests.planes import WEB_1, WEB_2, plane, without_tasks
from tests.unit.ingress.helpers.loops import Recorder
from tests.unit.ingress.helpers.rules import CLIENT
from tests.unit.ingress.helpers.udp_flows import UDP, with_udp
from tests.virtual import in_virtual_time

EARLY = UdpFlow("192.0.2.1", 8053)
LOOPBACK = UdpFlow("127.0.0.53", 8053)
SERVED = UdpFlow("192.0.2.1", 8053, "10.0.0.101")
#: To another host, to another port, and to a port that the engine publishes.
FOREIGN = {UdpFlow("192.0.2.7", 8053), UdpFlow("192.0.2.1", 9), UdpFlow("192.0.2.1", 9, "10.0.0.9")}
PORT = frozenset({("udp", 8053)})


class Host(Recorder):
    def __init__(self):
        super().__init__()
        #: (pid, whether IPv6) → the UDP flows there
        self.flows: dict[tuple[int, bool], set] = {}

    async def forget_udp_flows(self, is_stale, ports=(), *, is_ipv6=False, pid=0):
        flows = self.flows.get((pid, is_ipv6), set())
        flows -= {flow for flow in flows if is_stale(flow) and flow.port in (ports or [flow.port])}

    async def list_links(self):
        return [Link(name="eth0", subnets=("192.0.2.1/24", "2001:db8::1/64"))]


async def deleted(steps, flows, family=IPV4):
    """The flows that the last of these (plane, taken) deletes."""
    host = Host()
    stale = StalePortFlows(host, family)
    for wanted, taken in steps:
        host.flows[0, family is IPV6] = set(flows)
        await stale.delete(NO_PORTS.following(wanted), taken)
    return flows - host.flows[0, family is IPV6]


async def test_untranslated_flows_go_once_when_their_port_begins_to_be_served():
    flows = {EARLY, LOOPBACK, SERVED, *FOREIGN}
    served = (with_udp(), NONE_TAKEN)
    unserved = without_tasks(with_udp(), {WEB_1, WEB_2}), NONE_TAKEN
    for before in ([], [(plane(), NONE_TAKEN)], [served, unserved], [(with_udp(), Taken(PORT))]):
        assert await deleted([*before, served], flows) == {EARLY, LOOPBACK}
    assert not await deleted([served, served], flows)
    assert not await deleted([served, unserved], flows)


async def test_the_flows_of_the_hosts_own_programs_stay():
    flows = {EARLY, LOOPBACK}
    assert not await deleted([(with_udp(), Taken(everywhere=PORT))], flows)
    assert await deleted([(with_udp(), Taken(inside=PORT))], flows) == {EARLY}
    service = replace(plane().services[0], ports=(replace(UDP, addresses=("127.0.0.53",)),))
    assert await deleted([(replace(plane(), services=(service,)), NONE_TAKEN)], flows) == {LOOPBACK}


async def test_translated_flows_go_with_their_port():
    steps = [(with_udp(), NONE_TAKEN), (plane(), NONE_TAKEN)]
    assert await deleted(steps, {EARLY, SERVED, *FOREIGN}) == {SERVED}
    relayed = UdpFlow("2001:db8::1", 8053, "fd73:7761:7236::1f75")
    assert await deleted(steps, {relayed, replace(relayed, backend="fd00::5")}, IPV6) == {relayed}


@in_virtual_time
async def test_a_containers_flows_go_if_they_missed_a_virtual_address_or_outlast_its_backends():
    host = Host()
    (vip,) = plane().services[0].networks[-1].virtual_ips
    served = UdpFlow(vip, 53, "10.0.1.101")
    outside = UdpFlow("192.0.2.7", 53)
    vips = VipLoop(host)
    vips.follow_tasks([CLIENT])
    async with beside(vips.run()):
        for wanted, left in (
            (plane(), {served, outside}),
            (without_tasks(plane(), {WEB_1, WEB_2}), {outside}),
            (plane(), {served, outside}),
            (replace(plane(), services=()), {outside}),
        ):
            host.flows[CLIENT.pid, False] = {UdpFlow(vip, 53), served, outside}
            vips.follow(wanted)
            await asyncio.sleep(3)
            assert host.flows[CLIENT.pid, False] == left
