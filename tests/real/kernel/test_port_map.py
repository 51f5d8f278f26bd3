"""An open UDP socket follows the changes of a service's port map, in a real kernel."""

import asyncio

import pytest
from msgspec.structs import replace

from swarmd.ingress.virtual_ips.loop import VipLoop
from tests.beside import beside
from tests.real.kernel.helpers.table_writer import inside  # noqa: F401  a fixture
from tests.unit.ingress.helpers.dual_stack import dual_stack
from tests.unit.ingress.helpers.rules import CLIENT
from tools.lab.waits import stretch

pytestmark = pytest.mark.real

#: Sends to two ports of a virtual address, always from the same port.  Prints where that arrives.
_SEND = """
import select, socket
def bound(address, port):
    made = socket.socket(socket.AF_INET6 if ":" in address else socket.AF_INET, socket.SOCK_DGRAM)
    made.bind((address, port))
    return made
vip, *backends = {addresses}
servers = [bound(address, port) for address in backends for port in (53, 54, 5353, 5354)]
client = bound(backends[0], 4000)
for port in (53, 54):
    client.sendto(b"?", (vip, port))
    (server,), _, _ = select.select(servers, [], [], 5)
    server.sendto(*server.recvfrom(1))
    print(*server.getsockname()[:2])
"""


@pytest.mark.parametrize(
    "addresses",
    [("10.0.1.200", "10.0.1.101", "10.0.1.102"), ("fd00::c8", "fd00::65", "fd00::66")],
    ids=["IPv4", "IPv6"],
)
async def test_a_flow_moves_when_its_port_is_mapped_remapped_and_unmapped(inside, addresses):  # noqa: F811
    ip = ("nsenter", "-t", str(inside.pid), "-n", "ip")
    await inside.output(*ip, "link", "set", "lo", "up")
    for address in addresses:
        await inside.output(*ip, "address", "add", address, "dev", "lo")
    vips = VipLoop(inside)
    unmapped = set()
    vips.follow_tasks([replace(CLIENT, pid=inside.pid)])
    async with asyncio.timeout(stretch(60)), beside(vips.run()):
        for target in (53, 5353, 5354, 5353, 53):
            vips.follow(dual_stack(port_map=(("udp", 53, target),) if target != 53 else ()))
            await vips.settled()
            mapped, other = (await inside.python(_SEND.format(addresses=addresses))).splitlines()
            assert mapped in [f"{backend} {target}" for backend in addresses[1:]]
            unmapped.add(other)
    assert len(unmapped) == 1, "a flow to another port keeps its backend"
