"""Keeps the same containers in each extended bridge of this host and in its overlay.

An *extended bridge* is a Docker bridge network of this host for which swarmd has created an
overlay, so that the bridge's containers and the swarm's tasks can reach each other (see
`_bridge_members`).  Each check lists the containers anew instead of relying on events, because
Compose creates containers through the engine's own socket, and the bridge may come and go.
"""

import logging
from collections.abc import Awaitable, Callable, Collection, Sequence
from typing import NamedTuple

import msgspec

from swarmd.dataplane import _bridge_members as members
from swarmd.engine.bridges import find_bridges
from swarmd.errors import SwarmError
from swarmd.lib.bell import Bell
from swarmd.model.ids import NetworkID
from swarmd.model.networking.dataplane import DataPlane, LocalTask, PlaneNetwork
from swarmd.model.networking.devices import engine_name
from swarmd.model.task import Task
from swarmd.ports import Container, Seconds
from swarmd.ports.bundle import Ports
from swarmd.wire.standalone import Document
from swarmd.wire.task_networks import TaskNetworks

log = logging.getLogger(__name__)

_FILE = "agent/bridge-addresses"
_RETRY_INTERVAL_S: Seconds = 2.0


class _Inspection(NamedTuple):
    """The cached result of inspecting a container."""

    #: The container's marker in the engine's list.  If it changes, the result is out of date.
    marker: str
    container: Container | None


class ExtendedBridges:
    """The bridges of one engine that overlays extend."""

    def __init__(self, ports: Ports, on_change: Callable[[], None]) -> None:
        self._ports = ports
        self._on_change = on_change
        self._plane = DataPlane()
        #: The last inspection of each container, by its id.
        self._inspected: dict[str, _Inspection] = {}
        #: The containers in the bridges and overlays, and their neighbours in other networks.
        self._containers: Sequence[Container] = ()
        #: The containers that have yet to join an overlay, each with that overlay.
        self._missing: Sequence[tuple[PlaneNetwork, Container]] = ()
        #: The owner of each address, or None until the owners are read from the disk.
        self._owners: dict[str, members.Owner] | None = None
        self._last_inputs: object = None
        self._wakeup = Bell()
        #: Warnings about the containers that have failed to join twice in a row.
        self.warnings: tuple[str, ...] = ()

    def follow(self, plane: DataPlane, tasks: Sequence[LocalTask]) -> bool:
        """Note the leader's newest network configuration, and return whether `refresh` is due."""
        self._plane = plane
        previous_inputs = self._last_inputs
        extensions = members.list_extensions(plane)
        self._last_inputs = (
            (extensions, members.list_virtual_ips(plane), tasks) if extensions else None
        )
        return self._last_inputs != previous_inputs

    def adapt(self, tasks: Sequence[LocalTask]) -> Sequence[LocalTask]:
        """Return the tasks with the resolvers and forwarded addresses that the bridges require."""
        if not self._containers:
            return tasks
        return tuple(members.adapt_tasks(self._plane, tasks, self._containers, self._owners or {}))

    async def add_to(self, task: Task, networks: TaskNetworks) -> TaskNetworks:
        """Add the bridges to the networks of a new task.  Raises EngineError."""
        return members.add_bridges(self._plane, task, networks, await self._find_present())

    async def _find_present(self) -> Collection[str]:
        names = [network.bridge for network in members.list_extensions(self._plane)]
        return await find_bridges(self._ports.engine, names)

    async def refresh(self) -> None:
        """Inspect the engine's containers, and update the addresses' owners.  Raises EngineError."""
        extensions = members.list_extensions(self._plane)
        if not (extensions or self._containers):
            return
        previous_owners = await self._load() if self._owners is None else self._owners
        present_bridges = await self._find_present()
        member_containers = await self._list_containers(
            {*present_bridges, *(engine_name(network.id) for network in extensions)}
        )
        self._containers = await self._list_containers(
            {name for member in member_containers for name in member.ends}
        )
        self._inspected = {c.id: self._inspected[c.id] for c in self._containers}
        self._missing = members.list_missing(
            [network for network in extensions if network.bridge in present_bridges],
            self._containers,
        )
        now = self._ports.clock.wall()
        self._owners = members.track_owners(self._plane, self._containers, previous_owners, now)
        self._on_change()
        if self._missing and not self.warnings:
            self._wakeup.ring()
        if self._owners != previous_owners:
            await self._save()

    async def _list_containers(self, networks: Collection[str]) -> list[Container]:
        engine = self._ports.engine
        markers = await engine.list_members(sorted(networks), "") if networks else {}
        for container_id, marker in markers.items():
            cached = self._inspected.get(container_id)
            if cached is None or cached.marker != marker:
                container = await engine.inspect_container(container_id)
                self._inspected[container_id] = _Inspection(marker, container)
        containers = (self._inspected[container_id].container for container_id in markers)
        return [container for container in containers if container]

    async def _load(self) -> dict[str, members.Owner]:
        disk = self._ports.disk
        try:
            data = await disk.run(lambda: disk.read(_FILE))
            return msgspec.json.decode(data or b"{}", type=dict[str, members.Owner])
        except (OSError, ValueError, msgspec.DecodeError) as error:
            log.warning("could not read the bridges' addresses", extra={"reason": str(error)})
            return {}

    async def _save(self) -> None:
        disk = self._ports.disk
        data = msgspec.json.encode(self._owners)
        try:
            await disk.run(lambda: disk.write(_FILE, data))
        except OSError as error:
            log.warning("could not save the bridges' addresses", extra={"reason": str(error)})

    async def run(self, connect: Callable[[str, NetworkID, Document], Awaitable[None]]) -> None:
        """Connect the containers that `refresh` finds to their overlays, until cancelled."""
        failures: dict[str, str] = {}
        while True:
            await self._wakeup.wait(_RETRY_INTERVAL_S if failures else None)
            previous_failures = failures
            failures = {}
            for network, container in self._missing:
                endpoint = {
                    "Aliases": container.ends[network.bridge].aliases,
                    "GwPriority": members.GATEWAY_PRIORITY,
                }
                try:
                    await connect(container.id, network.id, endpoint)
                except (SwarmError, OSError) as error:
                    text = f"container {container.name} cannot join network {network.name}"
                    failures[text] = f"WARNING: {text}, so other nodes do not reach it: {error}"
            self.warnings = tuple(failures[text] for text in failures if text in previous_failures)
