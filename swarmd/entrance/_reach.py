"""Finds out whether this node reaches the tasks that its clients need.

All nodes may lose a task, or find it again, a few seconds apart.  That is no reason to move the
floating address.  So the holder is judged by its best recent result, and any other node by its worst.
"""

import asyncio
from collections import deque
from collections.abc import Callable, Collection, Iterator, Sequence
from itertools import islice

from swarmd.model.networking.dataplane import DataPlane, PlaneNetwork, ServiceNetwork
from swarmd.ports import Seconds
from swarmd.ports.resolver import Probe

_INTERVAL_S: Seconds = 2.0
#: This is longer than two rounds whose probes fail, and longer than the leader takes to give up a
#: dead host's tasks.
_RESULT_LIFETIME_S: Seconds = 12.0
#: These two limits bound a round's work.  The node's filter has already left only the best
#: backends.
_MAX_SERVICES = 50
_MAX_NODES = 2

#: Returns the leader's data plane and what this node's filter leaves of it, or None before the
#: first plane.
ReadPlanes = Callable[[], tuple[DataPlane, DataPlane] | None]
#: The addresses of nodes, one of which must answer for a service to be reached.  None if the
#: service runs on this node.
Need = Sequence[str] | None


def list_needs(told: DataPlane, usable: DataPlane) -> Iterator[Need]:
    """Yield a need for each service that this node's clients depend on.

    Those are the services with a route or a port, and the services that share a network with their
    local tasks.  `told` is the leader's plane, and `usable` is what this node's filter leaves of
    it.  A service of which the leader names no task is missing on every node, and is left out.
    """
    exposed = {service.id for service in told.services if service.ports or service.routed_ports}
    entered = {
        part.network_id
        for service in usable.services
        if service.id in exposed
        for part in service.networks
        if any(backend.node_id == told.node_id for backend in part.backends)
    }
    # Networks with segments are not probed, because all nodes may have the same address in a
    # segment.
    networks = {network.id: network for network in told.networks if not network.segments}
    for service, left in zip(told.services, usable.services, strict=True):
        for part, usable_part in zip(service.networks, left.networks, strict=True):
            network = networks.get(part.network_id)
            is_needed = network and (network.is_ingress or network.id in entered)
            if network and is_needed and any(not backend.is_plain for backend in part.backends):
                yield _find_need(told, network, usable_part)
                break


def _find_need(plane: DataPlane, network: PlaneNetwork, part: ServiceNetwork) -> Need:
    node_ids = dict.fromkeys(backend.node_id for backend in part.backends or part.avoided)
    if plane.node_id in node_ids:
        return None
    return [
        endpoint.addresses[0] for endpoint in network.node_endpoints(islice(node_ids, _MAX_NODES))
    ]


def count_shortfall(needs: Sequence[Need], answered: Collection[str]) -> int:
    """Return how many steps the fitness falls: one if a service is missed, and two if most are."""
    missed = sum(
        need is not None and not any(address in answered for address in need) for need in needs
    )
    return bool(missed) + (2 * missed > len(needs))


class Reach:
    """Probes the nodes that have the needed tasks.

    A host answers even while its swarmd is away.
    """

    def __init__(self, probe: Probe, read_planes: ReadPlanes) -> None:
        self._probe = probe
        self._read_planes = read_planes
        #: when each round ended, and its shortfall
        self._results: deque[tuple[Seconds, int]] = deque()

    def judge(self, *, is_holder: bool) -> int | None:
        """Return the shortfall that counts, or None before the first round has ended."""
        choose = min if is_holder else max
        return choose((shortfall for _, shortfall in self._results), default=None)

    async def run(self, is_candidate: Callable[[], bool]) -> None:
        """Run until cancelled."""
        while True:
            if is_candidate() and (planes := self._read_planes()):
                await self._measure(list(islice(list_needs(*planes), _MAX_SERVICES)))
            else:
                self._results.clear()
            await asyncio.sleep(_INTERVAL_S)

    async def _measure(self, needs: Sequence[Need]) -> None:
        addresses = dict.fromkeys(address for need in needs for address in need or ())
        async with asyncio.TaskGroup() as group:
            probes = {address: group.create_task(self._ask(address)) for address in addresses}
        answered = {address for address, probe in probes.items() if probe.result()}
        now = asyncio.get_running_loop().time()
        self._results.append((now, count_shortfall(needs, answered)))
        while now - self._results[0][0] > _RESULT_LIFETIME_S:
            self._results.popleft()

    async def _ask(self, address: str) -> bool:
        return await self._probe(address)
