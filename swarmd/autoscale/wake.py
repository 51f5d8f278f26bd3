"""Tells the leader when a connection arrives for a service that has scaled to zero.

A node's published ports and virtual addresses drop the first packets to such a service, and count
them.  This loop polls those counters while any service is at zero.  It learns which services are at
zero from the `DataPlane`, the network configuration that the leader sends to each node.
"""

import logging
from collections import Counter
from collections.abc import Awaitable, Callable, Mapping

from swarmd.errors import SwarmError
from swarmd.lib.bell import Bell
from swarmd.model.ids import ServiceID
from swarmd.model.networking.dataplane import DataPlane
from swarmd.model.networking.dataplane_diff import changed_services
from swarmd.peers import methods
from swarmd.peers.pool import ConnectionPool
from swarmd.ports import Seconds

log = logging.getLogger(__name__)

#: The interval between two readings of the packet counters.
POLL_S: Seconds = 0.2
#: The timeout of the call to the leader.
CALL_S: Seconds = 2.0


class Waker:
    """One node's watch over the services at zero."""

    def __init__(
        self, links: ConnectionPool, *counts: Callable[[], Awaitable[Mapping[ServiceID, int]]]
    ) -> None:
        self._links = links
        self._counts = counts
        #: the address of the manager with which the agent has its session
        self.leader = ""
        #: the last packet count of each service at zero; None before the first reading
        self._reported: dict[ServiceID, int | None] = {}
        self._plane = DataPlane()
        self._bell = Bell()

    def follow(self, plane: DataPlane) -> None:
        """Update the set of services at zero from a new network configuration."""
        old_services, new_services = changed_services(self._plane, plane)
        before = _find_services_at_zero(old_services)
        after = _find_services_at_zero(new_services)
        self._plane = plane
        if before != after:
            still_at_zero = {
                service_id: count
                for service_id, count in self._reported.items()
                if service_id in after or service_id not in before
            }
            self._reported = {**after, **still_at_zero}
            self._bell.ring()

    async def run(self) -> None:
        """Watch until cancelled."""
        while True:
            await self._bell.wait(POLL_S if self._reported else None)
            try:
                await self._report()
            except (OSError, SwarmError) as error:
                log.debug("could not wake a service, trying again", extra={"reason": str(error)})

    async def _report(self) -> None:
        """Read the packet counters, and ask the leader to start each service whose count grew."""
        counts: Counter[ServiceID] = Counter()
        for read in self._counts:
            counts.update(await read())
        for service_id, previous_count in list(self._reported.items()):
            count = counts[service_id]
            if previous_count is not None and count > previous_count:
                payload = service_id.encode()
                await self._links.call(self.leader, methods.WAKE, payload, timeout_s=CALL_S)
            if service_id in self._reported:
                self._reported[service_id] = count


def _find_services_at_zero(plane: DataPlane) -> dict[ServiceID, None]:
    return {
        service.id: None
        for service in plane.services
        if (
            any(port.wakes for port in service.ports)
            or any(network.wakes for network in service.networks)
        )
        and not any(network.backends for network in service.networks)
    }
