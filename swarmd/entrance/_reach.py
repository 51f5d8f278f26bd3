"""Finds out whether this node reaches the tasks that its clients need.

The result helps to decide which node holds the floating address, an IP address that moves between
nodes.  All nodes may lose a task, or find it again, a few seconds apart, and such a difference
should not move the address.  So the current holder is judged by its best recent result, and any
other node by its worst.
"""

import asyncio
from collections import deque
from collections.abc import Callable, Collection, Iterator, Sequence
from itertools import islice
from typing import NamedTuple

from swarmd.model.networking.dataplane import DataPlane, PlaneNetwork, ServiceNetwork
from swarmd.ports import Seconds
from swarmd.ports.resolver import Probe

_INTERVAL_S: Seconds = 2.0
#: How long a round's result counts.  This must be longer than two rounds whose probes time out, and
#: longer than the leader takes to drop the tasks of a dead host.
_RESULT_LIFETIME_S: Seconds = 12.0
#: These two limits bound a round's work.  Probing few nodes is enough, because this node's filter
#: has already removed all but the best backends.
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

    Those are the services with a route or a published port, and the services that share a network
    with a local task of such a service.  `told` is the plane as the leader sent it, and
    `usable` is what this node's filter leaves of it.  A service for which the leader lists no task
    is left out: it is missing on every node, so it says nothing about this one.
    """
    exposed_ids = {service.id for service in told.services if service.ports or service.routed_ports}
    backend_network_ids = {
        part.network_id
        for service in usable.services
        if service.id in exposed_ids
        for part in service.networks
        if any(backend.node_id == told.node_id for backend in part.backends)
    }
    # Networks with segments are not probed, because all nodes may have the same address in a
    # segment.
    networks = {network.id: network for network in told.networks if not network.segments}
    for service, usable_service in zip(told.services, usable.services, strict=True):
        for part, usable_part in zip(service.networks, usable_service.networks, strict=True):
            network = networks.get(part.network_id)
            if network is None:
                continue
            is_needed = network.is_ingress or network.id in backend_network_ids
            has_tasks = any(not backend.is_plain for backend in part.backends)
            if is_needed and has_tasks:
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
    """Return by how many steps the fitness falls.

    That is 2 if most services are unreachable, 1 if some are, and otherwise 0.
    """
    remote_needs = [need for need in needs if need is not None]
    unreachable_count = sum(
        not any(address in answered for address in need) for need in remote_needs
    )
    if 2 * unreachable_count > len(needs):
        return 2
    return 1 if unreachable_count else 0


class _Result(NamedTuple):
    """The result of one round of probes."""

    ended_at: Seconds
    #: see `count_shortfall`
    shortfall: int


class Reach:
    """Probes the nodes that have the needed tasks.

    A host answers even while its swarmd is away.
    """

    def __init__(self, probe: Probe, read_planes: ReadPlanes) -> None:
        self._probe = probe
        self._read_planes = read_planes
        #: the results of the recent rounds, oldest first
        self._results: deque[_Result] = deque()

    def judge(self, *, is_holder: bool) -> int | None:
        """Return the shortfall that counts, or None before the first round has ended."""
        choose = min if is_holder else max
        return choose((result.shortfall for result in self._results), default=None)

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
        self._results.append(_Result(now, count_shortfall(needs, answered)))
        while now - self._results[0].ended_at > _RESULT_LIFETIME_S:
            self._results.popleft()

    async def _ask(self, address: str) -> bool:
        return await self._probe(address)
