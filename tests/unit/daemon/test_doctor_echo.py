"""The doctor's test packets travel through the simulated network."""

import asyncio

from msgspec.structs import replace

from swarmd.dataplane.overlay.loop import PERIOD_S
from swarmd.model.node import Role
from tests.unit.daemon.swarm import Swarm


def test_the_doctor_notices_a_small_mtu(swarm: Swarm) -> None:
    async def probe_second() -> tuple[bool, bool, bool | None, int]:
        answers = await swarm.first.daemon.examine(is_local=False)
        (first,) = (answer for answer in answers if answer.hostname == swarm.first.name)
        (reach,) = first.examined.reaches
        return reach.has_tcp, reach.small, reach.full, reach.largest_bytes

    async def story() -> None:
        await swarm.join(swarm.second, Role.WORKER)
        await asyncio.sleep(2.5 * PERIOD_S)  # between two repairs, which would restore the MTU
        assert await probe_second() == (True, True, True, 0)
        links = swarm.second.host.kernel.links
        (tunnel,) = (link for link in links.values() if link.vxlan)
        links[tunnel.name] = replace(tunnel, mtu=1230)
        assert await probe_second() == (True, True, False, 1230)

    swarm.loop.run_until_complete(story())
