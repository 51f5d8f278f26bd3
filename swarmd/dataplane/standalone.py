"""Reports this node's standalone containers in cluster networks to the leader.

A *standalone* container belongs to no service, as one from `docker run --network`.  The node lists
the engine's containers when one is added or removed, and every half minute.  It sends the leader
the full list after a change and in each new session.  An outage of swarmd, the engine, the host or
a manager therefore loses nothing: containers keep their addresses, and the addresses of removed
containers are freed.

A new endpoint is the exception, because its address must be reserved before the engine creates it.
The *plane* (`DataPlane`) is the network configuration that the leader sends to this node.
"""

import asyncio
import logging
from collections.abc import Awaitable, Callable, Sequence

import msgspec

from swarmd.agent.node_local import LocalNetworks
from swarmd.dataplane.overlay.attach import task_networks
from swarmd.dataplane.overlay.standalone import (
    attachable,
    local_tasks,
    mac_rules,
    told,
    with_own_servers,
)
from swarmd.errors import (
    InvalidArgumentError,
    SwarmError,
    UnavailableError,
)
from swarmd.lib.bell import Bell
from swarmd.linux.firewall.table_writer import TableWriter
from swarmd.model.ids import NetworkID, TaskID, id_of
from swarmd.model.labels import TASK_ID_LABEL
from swarmd.model.networking.dataplane import DataPlane, LocalTask, PlaneNetwork
from swarmd.model.networking.devices import engine_name
from swarmd.model.networking.segments import engine_names, split, without_segment
from swarmd.model.networking.standalone import (
    Attached,
    AttachRequest,
    Misplaced,
    Reserved,
    StandaloneContainers,
)
from swarmd.peers import methods
from swarmd.peers.pool import ConnectionPool
from swarmd.ports import Container, Engine, Kernel, Random, Seconds
from swarmd.wire.node_local import NodeLocal
from swarmd.wire.packed import pack, unpack
from swarmd.wire.standalone import Document, connect_body, moved
from swarmd.wire.task_networks import TaskEndpoint, TaskNetworks

log = logging.getLogger(__name__)

#: The interval between full checks.
PERIOD_S: Seconds = 30.0
#: The pause after a failed check or call.
AGAIN_S: Seconds = 1.0
#: The pause after each check.  The next check covers all that has happened meanwhile.
REST_S: Seconds = 0.05
#: The timeout of a call to the leader, which waits for a commit.
CALL_S: Seconds = 5.0
#: The timeout of an attachment, which is the same as Docker's.
ATTACH_S: Seconds = 20.0
#: The pause between two attempts to reach a leader.
RETRY_S: Seconds = 0.2

#: The start of the error for a failed attachment.  Docker's error has the same text.
_FAILED = "attaching to network failed"
_NEEDS_LEADER = "Only the swarm's leader can assign an address: run `swarmd doctor`"


class StandalonePorts(msgspec.Struct, frozen=True, kw_only=True):
    """The ports that `StandaloneLoop` uses, and the loops that it notifies about containers."""

    engine: Engine
    kernel: Kernel
    random: Random
    links: ConnectionPool
    #: Returns a container's endpoints once its networks are set up on this node.
    attach: Callable[[TaskID, Sequence[NetworkID]], Awaitable[TaskNetworks]]
    local: LocalNetworks
    #: Awaited in each check, before the network loops learn of new containers.
    refresh_bridges: Callable[[], Awaitable[None]] | None = None


class StandaloneLoop:
    """Tracks one node's standalone containers and reports them to the leader."""

    def __init__(
        self, ports: StandalonePorts, on_tasks: Callable[[], None], on_needed: Callable[[], None]
    ) -> None:
        self._ports = ports
        #: Called for each plane that has an attachable network, so that the owner starts `run`.
        self._on_needed = on_needed
        #: Called when `tasks` has changed.
        self._on_tasks = on_tasks
        #: The standalone containers that are running.
        self.tasks: tuple[LocalTask, ...] = ()
        #: The ids of those `tasks` for which the user has specified name servers.
        self.with_own_servers: frozenset[TaskID] = frozenset()
        self._plane = DataPlane()
        self._containers: Sequence[Container] = ()
        #: For each container's id, its marker in the engine's list and the result of inspecting it.
        self._inspected: dict[str, tuple[str, Container | None]] = {}
        #: The leader's address and the session's id.
        self._session: tuple[str, str] | None = None
        #: The last report that the leader has accepted, or None if the leader's view is unknown.
        self._reported: StandaloneContainers | None = None
        #: The (container, network) pairs whose address now belongs to another endpoint.
        self._misplaced: Sequence[tuple[str, NetworkID]] = ()
        #: Writes the rules for containers that have their own MAC addresses.
        self._writer = TableWriter(ports.kernel)
        #: The endpoints that the engine is about to create.
        self._reserved: dict[Reserved, None] = {}
        #: The node-local networks of each container that is being created.
        self._local_networks: dict[TaskID, list[NodeLocal]] = {}
        #: A new container may ask for the address of an existing container, which is called the
        #: *holder* of that address.  This maps each container that is being created to its holders,
        #: by network.
        self._address_holders: dict[TaskID, dict[NetworkID, TaskID]] = {}
        #: Held during each call to the leader, so that no report is older than a reservation.
        self._report_lock = asyncio.Lock()
        self._wakeup = Bell()

    # -- events

    def follow(self, plane: DataPlane) -> None:
        """Switch to the newest data plane."""
        before = self._plane
        self._plane = plane
        if attachable(plane):
            self._on_needed()
        if plane.networks == before.networks:
            return
        if attachable(before) != attachable(plane):
            self._wakeup.ring()
        self._update_tasks()

    def on_session(self, session: tuple[str, str]) -> None:
        """Report through this session, a pair of the leader's address and an id, from now on."""
        self._session = session
        self._wakeup.ring()

    def resync(self) -> None:
        """Schedule a check, because a container was created, removed, started or stopped."""
        if attachable(self._plane):
            self._wakeup.ring()

    def resync_all(self) -> None:
        """Report all containers again: managers may have dropped them in an engine outage."""
        self._reported = None
        self.resync()

    # -- the loop

    async def run(self) -> None:
        """Check and report the containers until cancelled."""
        pause_s: Seconds | None = None
        while True:
            was_woken = await self._wakeup.wait(pause_s)
            if not was_woken:
                # An event may have been missed, or another program may have removed the rules.
                self._inspected = {}
                self._writer.forget()
            try:
                await self._check_and_report()
                for container_id, network_id in self._misplaced:
                    await self._change_address(container_id, network_id)
            except InvalidArgumentError as error:
                log.warning(
                    "the leader refuses this node's standalone containers, so their names are out of date",
                    extra={"reason": str(error)},
                )
                pause_s = PERIOD_S
            except (SwarmError, ConnectionError, OSError) as error:
                log.info(
                    "could not tell the leader about containers in the swarm's networks, trying again",
                    extra={"reason": str(error)},
                )
                pause_s = AGAIN_S
            else:
                pause_s = PERIOD_S if attachable(self._plane) else None
            await asyncio.sleep(REST_S)

    async def remove(self) -> None:
        """Remove the containers' rules after the node left the swarm.  Raises OSError."""
        if attachable(self._plane):
            await self._writer.write([mac_rules(self._plane, ())])

    async def settle(self) -> None:
        """Report the current containers to the leader now.  A failure is only logged."""
        if not attachable(self._plane):
            return
        try:
            await self._check_and_report()
        except (SwarmError, ConnectionError, OSError) as error:
            log.info(
                "could not tell the leader about containers in the swarm's networks, trying again",
                extra={"reason": str(error)},
            )

    async def _check_and_report(self) -> None:
        """List the containers and report any change.  Raises EngineError or the call's error."""
        async with self._report_lock:
            plane = self._plane
            session = self._session
            # Copy the reservations first, because the listing may miss what is created meanwhile.
            reserved = tuple(self._reserved)
            containers = await self._list_containers(plane)
            if self._ports.refresh_bridges:
                await self._ports.refresh_bridges()
            self._containers = containers
            self._update_tasks()
            await self._write_mac_rules(plane)
            if session is None or not attachable(plane):
                return
            leader, session_id = session
            report = StandaloneContainers(
                session_id=session_id, containers=told(plane, self._containers), reserved=reserved
            )
            if report == self._reported:
                return
            self._reported = None
            answer = await self._ports.links.call(
                leader, methods.CONTAINERS, pack(report), timeout_s=CALL_S
            )
            self._reported = report
            self._misplaced = unpack(answer, Misplaced).places
            if self._misplaced:
                self._wakeup.ring()

    async def _list_containers(self, plane: DataPlane) -> Sequence[Container]:
        names = [
            name
            for network in plane.networks
            if network.is_attachable
            for name in engine_names(network)
        ]
        if not names:
            return ()
        engine = self._ports.engine
        previous = self._inspected
        self._inspected = {}
        for container_id, marker in (await engine.list_members(names, TASK_ID_LABEL)).items():
            old_marker, container = previous.get(container_id, (None, None))
            if old_marker != marker:
                container = await engine.inspect_container(container_id)
            self._inspected[container_id] = marker, container
        return [container for _, container in self._inspected.values() if container is not None]

    def _update_tasks(self) -> None:
        """Update `tasks` from the running containers, and notify the node's loops of a change."""
        if not (self._containers or self.tasks):
            return
        tasks = local_tasks(self._plane, self._containers)
        if tasks != self.tasks:
            self.tasks = tasks
            self.with_own_servers = with_own_servers(tasks, self._containers)
            self._on_tasks()

    async def _write_mac_rules(self, plane: DataPlane) -> None:
        """Write the rules that deliver frames to containers with their own MAC addresses."""
        try:
            await self._writer.write([mac_rules(plane, self._containers)])
        except OSError as error:
            log.warning(
                "could not write the rules for containers with their own MAC addresses",
                extra={"reason": str(error)},
            )

    async def _change_address(self, container_id: str, network_id: NetworkID) -> None:
        """Give a container a new address, because its own was reassigned while this node was away."""
        container = next((c for c in self._containers if c.id == container_id), None)
        base_name = engine_name(network_id)
        joined = container.ends if container else ()
        name = next((name for name in joined if without_segment(name) == base_name), "")
        if container is None or not name:
            return
        extra = {"container": container.name, "network": network_id}
        log.warning("the container's address was reassigned: giving it a new one", extra=extra)
        await self._connect(container_id, network_id, moved(container.ends[name].aliases), name)

    async def connect(self, container_id: str, network_id: NetworkID, end: Document) -> None:
        """Connect a container with these endpoint settings, unless it is gone or connected."""
        container = await self._ports.engine.inspect_container(container_id)
        if container and engine_name(network_id) not in container.ends:
            await self._connect(container_id, network_id, end)

    async def _connect(
        self, container_id: str, network_id: NetworkID, settings: Document, instead_of: str = ""
    ) -> None:
        base_name = engine_name(network_id)
        attached = await self.attach(network_id, container_id=container_id)
        try:
            networks = await self.endpoints(attached.id, [network_id])
            (endpoint,) = [e for e in networks.endpoints if without_segment(e.network) == base_name]
            body = connect_body(container_id, endpoint, settings)
            if instead_of:
                await self._ports.engine.disconnect_network(instead_of, container_id)
            await self._ports.engine.connect_network(endpoint.network, body)
        finally:
            self.release(attached.id)

    # -- a new endpoint

    async def attach(
        self, network: str, *, identity: str = "", container_id: str = "", address: str = ""
    ) -> Attached:
        """Reserve addresses until `release`.  `network` is the name or id that the user gave.

        For a new container's further networks, pass the `identity` from the first result.  Raises
        the leader's SwarmError, or UnavailableError if no leader answered in time.
        """
        if container_id or address:
            # Report first, so that the leader knows the container and which addresses are free.
            await self.settle()
        request = AttachRequest(
            id=TaskID(identity or id_of(self._ports.random.token(16))),
            container_id=container_id,
            network=network,
            address=address,
        )
        reason = "no manager answered"
        try:
            async with asyncio.timeout(ATTACH_S):
                while True:
                    try:
                        return await self._attach(request)
                    except (UnavailableError, ConnectionError) as error:
                        reason = str(error) or reason
                    await asyncio.sleep(RETRY_S)
        except TimeoutError:
            raise UnavailableError(f"{_FAILED}: {reason.rstrip('.')}. {_NEEDS_LEADER}") from None

    async def _attach(self, request: AttachRequest) -> Attached:
        if self._session is None:
            raise UnavailableError("this node has no session with a manager")
        async with self._report_lock:
            self._reported = None
            leader, _ = self._session
            answer = await self._ports.links.call(
                leader, methods.ATTACH, pack(request), timeout_s=CALL_S, is_write=True
            )
            attached = unpack(answer, Attached)
            if attached.node_local is not None:
                network = NodeLocal(id=attached.network_id, spec=attached.node_local)
                self._ports.local.hold([network])
                self._local_networks.setdefault(attached.id, []).append(network)
                return attached
            if attached.holder:
                self._address_holders.setdefault(attached.id, {})[attached.network_id] = (
                    attached.holder
                )
            else:
                self._reserved[Reserved(id=attached.id, network_id=attached.network_id)] = None
            return attached

    async def endpoints(self, identity: TaskID, network_ids: Sequence[NetworkID]) -> TaskNetworks:
        """Wait for the container's networks here and return its endpoints.  Raises SwarmError."""
        local_networks = self._local_networks.get(identity, [])
        holders = self._address_holders.get(identity, {})
        skipped = {*holders, *(network.id for network in local_networks)}
        overlays = [network_id for network_id in network_ids if network_id not in skipped]
        try:
            async with asyncio.timeout(ATTACH_S):
                await self._ports.local.make(local_networks)
                task_settings = (
                    await self._ports.attach(identity, overlays) if overlays else TaskNetworks()
                )
                for network_id, holder in holders.items():
                    shared_networks = await self._endpoint_of(holder, network_id)
                    combined = (*task_settings.endpoints, *shared_networks.endpoints)
                    task_settings = msgspec.structs.replace(
                        task_settings if task_settings.resolver else shared_networks,
                        endpoints=combined,
                    )
        except TimeoutError:
            raise UnavailableError(
                f"{_FAILED}: the network could not be set up on this node; run `swarmd doctor`"
            ) from None
        local_endpoints = tuple(TaskEndpoint(network=network.name) for network in local_networks)
        return msgspec.structs.replace(
            task_settings, endpoints=(*task_settings.endpoints, *local_endpoints)
        )

    async def _endpoint_of(self, holder: TaskID, network_id: NetworkID) -> TaskNetworks:
        """Return the settings for a container that has the holder's address in this one network."""
        holder_settings = await self._ports.attach(holder, [network_id])
        networks = tuple(network for network in self._plane.networks if network.id == network_id)
        in_this_network = task_networks(
            split(msgspec.structs.replace(self._plane, networks=networks)), holder
        )
        return msgspec.structs.replace(
            holder_settings, endpoints=in_this_network.endpoints, resolver=in_this_network.resolver
        )

    def release(self, identity: TaskID) -> None:
        """End the reservation from `attach`.  An address now stays only if a container has it."""
        for reserved in [entry for entry in self._reserved if entry.id == identity]:
            del self._reserved[reserved]
        self._address_holders.pop(identity, None)
        self._ports.local.release(self._local_networks.pop(identity, []))
        self._wakeup.ring()

    @property
    def networks(self) -> Sequence[PlaneNetwork]:
        """The cluster networks on this node, including node-local ones."""
        return (*self._plane.networks, *self._ports.local.networks)
