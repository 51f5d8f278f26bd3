"""Virtual IPv6 addresses and their UDP flows, in a real kernel."""

import asyncio
import socket

import pytest
from msgspec.structs import replace

from swarmd.ingress.balance import IPV6, to_addresses
from swarmd.ingress.udp_flows import leading_rules, move_idle_flows
from swarmd.ingress.virtual_ips.loop import VipLoop
from swarmd.linux.firewall.ruleset import Chain, Table, changes, hook
from tests.beside import beside
from tests.real.kernel.helpers.netlink_writes import new_namespace, run
from tests.real.kernel.helpers.table_writer import inside  # noqa: F401  a fixture
from tests.unit.ingress.helpers.dual_stack import dual_stack
from tests.unit.ingress.helpers.rules import CLIENT
from tools.lab.waits import stretch

pytestmark = pytest.mark.real

VIP = "fd00::9"


class ThisNamespace:
    async def nft(self, text, **_):
        run("nft -f -", text)

    async def output(self, *argv):
        return run(" ".join(argv))


def udp():
    made = socket.socket(socket.AF_INET6, socket.SOCK_DGRAM)
    made.settimeout(10)
    return made


async def test_the_first_datagram_after_each_move_reaches_the_new_backend():
    before = None
    removed = []
    output = Chain("output", (f"ip6 daddr {VIP} goto vip",), hook("nat", "output", -110))
    with new_namespace(), udp() as client:
        run("ip link set lo up; for i in 1 2 3 9; do ip addr add fd00::$i dev lo nodad; done")
        client.connect((VIP, 53))
        for zone, backend in enumerate(("fd00::1", "fd00::2", "fd00::3"), 1):
            table = Table("ip6 t").having([output, to_addresses("vip", [backend])])
            flows = leading_rules(None, {VIP: frozenset([backend])}, zone, IPV6, are_ports=False)
            run("nft -f -", changes(before, table) + flows)
            await move_idle_flows(ThisNamespace(), removed, zone)
            with udp() as server:
                server.bind((backend, 53))
                client.send(b"echo")
                server.sendto(*server.recvfrom(9))
                assert client.recv(9) == b"echo"
            before = table
            removed = [backend]


@pytest.mark.parametrize("disabled", [0, 1])
async def test_the_tables_follow_the_label_even_if_a_container_disables_ipv6(inside, disabled):  # noqa: F811
    enter = ("nsenter", "-t", str(inside.pid), "-n")
    await inside.output(*enter, "sysctl", f"net.ipv6.conf.all.disable_ipv6={disabled}")
    vips = VipLoop(inside)
    vips.follow_tasks([replace(CLIENT, pid=inside.pid)])
    async with asyncio.timeout(stretch(60)), beside(vips.run()):
        for is_on in (False, True, False, True):
            vips.follow(dual_stack(has_ipv6_vip=is_on, is_counted=True, wakes=True))
            await vips.settled()
            tables = await inside.output(*enter, "nft", "list", "tables")
            assert "ip swarmd\n" in tables
            assert ("ip6" in tables) is is_on
