"""Resets this node's TCP connections to tasks that have ended, or that the leader has abandoned.

A task does not close its connections if its host dies, or if its node cuts it off from the network.
The task's peers would then wait for a quarter of an hour, or for ever if they only read.  The
leader marks such a task as *abandoned* in the *plane*, the network configuration that it sends to
this node.  A task that shuts down cleanly leaves nothing to reset.
"""

import asyncio
import contextlib
import logging
from collections.abc import Awaitable, Callable, Iterator, Mapping, Sequence
from functools import partial

from swarmd.ingress.balance import ipv4
from swarmd.lib.bell import Bell
from swarmd.lib.repairs import Repairs
from swarmd.model.ids import NetworkID
from swarmd.model.network import with_ipv6
from swarmd.model.networking.dataplane import DataPlane, LocalTask
from swarmd.model.networking.dataplane_diff import differing
from swarmd.ports import Kernel, Seconds

log = logging.getLogger(__name__)

#: The pause after a round is this many times as long as the round, which limits the load while
#: many tasks end.
_PAUSE_FACTOR = 20
_MAX_PAUSE_S = 2.0
#: The longest wait for the load balancers to drop a task before its connections are reset.
_SETTLE_TIMEOUT_S: Seconds = 1.0
_RETRY_INTERVAL_S: Seconds = 5.0
_COMPONENT = "connections to lost tasks"


class DeadPeers:
    """Collects the addresses whose connections must be reset.  It does no I/O."""

    def __init__(self) -> None:
        self.plane = DataPlane()
        #: The addresses whose connections must be reset, each with its network.
        self.due: dict[str, NetworkID] = {}

    def take(self, plane: DataPlane) -> None:
        """Note the leader's newest plane.  An address that a new task has taken is not reset."""
        old_endpoints = {network.id: network.endpoints for network in self.plane.networks}
        self.plane = plane
        for network in plane.networks:
            removed, added = differing(old_endpoints.get(network.id, ()), network.endpoints)
            ended = (endpoint for endpoint in removed if endpoint.task_id)
            abandoned = (endpoint for endpoint in added if endpoint.is_abandoned)
            for endpoint in (*ended, *abandoned):
                self.due.update(dict.fromkeys(endpoint.addresses, network.id))
            if self.due:
                for endpoint in added:
                    if not endpoint.is_abandoned:
                        for address in endpoint.addresses:
                            self.due.pop(address, None)


class ResetLoop:
    """Resets the connections to dead peers whenever the data plane reports some.

    `settled` waits until a client that reconnects is no longer sent to the same task.
    """

    def __init__(
        self, kernel: Kernel, repairs: Repairs, settled: Callable[[], Awaitable[None]]
    ) -> None:
        self._kernel = kernel
        self._repairs = repairs
        self._wait_until_settled = settled
        self._peers = DeadPeers()
        self._wakeup = Bell()
        #: This node's containers, or None until the agent has listed them.
        self._tasks: Sequence[LocalTask] | None = None
        self._failure = ""

    def follow(self, plane: DataPlane) -> None:
        """Switch to the leader's newest plane."""
        self._peers.take(plane)
        if self._peers.due:
            self._wakeup.ring()

    def follow_tasks(self, tasks: Sequence[LocalTask]) -> None:
        """Switch to this node's current containers."""
        if self._tasks is None:
            self._wakeup.ring()
        self._tasks = tasks

    async def run(self) -> None:
        """Run until cancelled."""
        clock = asyncio.get_running_loop().time
        while True:
            await self._wakeup.wait(_RETRY_INTERVAL_S if self._failure else None)
            if self._tasks is None or not (self._peers.due or self._failure):
                continue
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(_SETTLE_TIMEOUT_S):
                    await self._wait_until_settled()
            started_at = clock()
            self._note_result(await self._reset(self._tasks))
            await asyncio.sleep(min(_PAUSE_FACTOR * (clock() - started_at), _MAX_PAUSE_S))

    async def _reset(self, tasks: Sequence[LocalTask]) -> str:
        """Reset the connections to the due addresses, and return the error text or "".

        After an error the addresses stay due.
        """
        due = dict(self._peers.due)
        failure = ""
        for call in self._list_calls(due, tasks):
            try:
                await call()
            except ProcessLookupError:
                continue
            except OSError as error:
                failure = f"{_COMPONENT} could not be reset: {error}"
        if not failure:
            for address in due:
                self._peers.due.pop(address, None)
        return failure

    def _list_calls(
        self, due: Mapping[str, NetworkID], tasks: Sequence[LocalTask]
    ) -> Iterator[Callable[[], Awaitable[None]]]:
        """Yield the resets to run: for published ports, the host (its proxy) and each container."""
        plane = self._peers.plane
        network_ids = set(due.values())
        networks = {network.id: network for network in plane.networks if network.id in network_ids}
        ingress_id = plane.ingress.id if plane.ingress else None
        if backends := ipv4(address for address in due if due[address] == ingress_id):
            yield partial(self._kernel.reset_clients, backends)
        reset = self._kernel.reset_connections
        host_addresses = [
            address
            for network in networks.values()
            for address in network.node_addresses(plane.node_id)
        ]
        if host_addresses:
            yield partial(reset, host_addresses, due)
        vips = [
            vip
            for service in plane.services
            for service_network in service.networks
            if service_network.network_id in networks
            for vip in networks[service_network.network_id].virtual_ips(service_network)
        ]
        for task in tasks:
            task_addresses = [
                address
                for network in networks.values()
                for address in with_ipv6(
                    task.addresses.get(network.id, ()), network.subnets, network.segments
                )
            ]
            if task_addresses:
                yield partial(reset, task_addresses, due, vips, pid=task.pid)

    def _note_result(self, failure: str) -> None:
        if failure and failure != self._failure:
            log.warning("clients may wait for a task that is gone", extra={"reason": failure})
        self._failure = failure
        self._repairs.ended(_COMPONENT, failure)
