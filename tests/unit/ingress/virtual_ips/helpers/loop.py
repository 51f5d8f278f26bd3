"""The helpers of `test_loop` that other tests use too."""

import asyncio

from swarmd.ingress.virtual_ips.loop import VipLoop
from swarmd.model.networking.dataplane import DataPlane
from tests.beside import beside
from tests.planes import CLIENT_3
from tests.unit.ingress.helpers.loops import Recorder, kernel, task


class Sender(Recorder):
    """Its containers have sent UDP to a virtual address."""

    async def container_counters(self, _table, pids):
        return {pid: {"udp_flows": 1} for pid in pids}


async def written(recorder: Recorder, *planes: DataPlane) -> list[str]:
    """The transactions in a container while the planes follow one another."""
    vips = VipLoop(kernel(recorder))
    async with asyncio.timeout(5), beside(vips.run()):
        vips.follow_tasks([task(CLIENT_3, 8)])
        for wanted in planes:
            vips.follow(wanted)
            await vips.settled()
    return [text for _, text in recorder.written]
