"""Simulates a probe of another node by following the entries in the sender's kernel."""

import asyncio

from swarmd.model.networking.devices import VXLAN_PREFIX
from swarmd.sim.fakes.net import Fabric
from swarmd.sim.host import Host

#: As in `dataplane.dns.probe`, a probe sends three packets, one each second.
_TRIES = 3
_PAUSE_S = 1.0


class Probes:
    """Simulates one host's probes of other nodes, and is its `Echo` port."""

    def __init__(self, fabric: Fabric, host: Host) -> None:
        self._fabric = fabric
        self._host = host

    async def is_answered(self, address: str) -> bool:
        """As `Ports.probe`."""
        for _ in range(_TRIES):
            if self._find_mtus(address):
                await asyncio.sleep(0.001)
                return True
            await asyncio.sleep(_PAUSE_S)
        return False

    async def connects(self, host: str, port: int) -> bool:
        """As `Echo.connects`: a kernel answers on every port."""
        assert port
        return await self.is_answered(host)

    async def ping(self, host: str, size: int = 0) -> tuple[bool, int]:
        """As `Echo.ping`: a packet is lost if it exceeds the MTU at either end."""
        if not await self.is_answered(host) or not (mtus := self._find_mtus(host)):
            return False, size
        size = size or mtus[0]
        return size <= min(mtus), size

    async def find_largest_size(self, host: str, fits: int, too_large: int) -> int:
        """As `Echo.find_largest_size`."""
        return min(too_large - 1, max(fits, min(self._find_mtus(host), default=0)))

    def _find_mtus(self, address: str) -> tuple[int, ...]:
        """Return the MTUs at both ends, or nothing if no answer would come back.

        The other host answers even if its swarmd does not run.
        """
        kernel = self._host.kernel
        passes = self._fabric.passes
        for (device, known), mac in kernel.neighbours.items():
            target = kernel.forwarding.get((device, mac))
            if known == address and device.startswith(VXLAN_PREFIX) and target is not None:
                there = self._host.world_host(target)
                if {self._host.name, there.name} in self._fabric.blocked_overlays:
                    break
                is_open = passes(self._host.name, there.name) and passes(
                    there.name, self._host.name
                )
                if is_open and there.has_power and device in there.kernel.links:
                    return kernel.links[device].mtu, there.kernel.links[device].mtu
                break
        return ()
