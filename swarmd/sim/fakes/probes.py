"""Simulates a probe of another node by following the entries in the sender's kernel."""

import asyncio

from swarmd.model.networking.devices import VXLAN_PREFIX
from swarmd.sim.fakes.net import Fabric
from swarmd.sim.host import Host

#: As `dns.probe`: a packet a second, three times.
_TRIES, _PAUSE_S = 3, 1.0


class Probes:
    """Simulates one host's probes of other nodes."""

    def __init__(self, fabric: Fabric, host: Host) -> None:
        self._fabric, self._host = fabric, host

    async def is_answered(self, address: str) -> bool:
        """As `Ports.probe`."""
        for _ in range(_TRIES):
            if self._comes_back(address):
                await asyncio.sleep(0.001)
                return True
            await asyncio.sleep(_PAUSE_S)
        return False

    def _comes_back(self, address: str) -> bool:
        """Whether a packet gets there and its answer here: the swarmd there need not run."""
        kernel, passes = self._host.kernel, self._fabric.passes
        for (device, known), mac in kernel.neighbours.items():
            target = kernel.forwarding.get((device, mac))
            if known == address and device.startswith(VXLAN_PREFIX) and target is not None:
                there = self._host.world_host(target)
                is_open = passes(self._host.name, there.name) and passes(
                    there.name, self._host.name
                )
                return is_open and there.has_power and device in there.kernel.links
        return False
