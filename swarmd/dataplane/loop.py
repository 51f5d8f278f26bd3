"""Receives this node's network configuration, and passes it to the loops that apply it.

That configuration is called the *plane* (`DataPlane`): the node's networks, their services, and the
services' backends.  Dead backends are removed from it first.  Only the leader decides which
endpoints exist; gossip can only remove backends.  While no leader answers, the node keeps its last
plane.

A node *withdraws* a stopping task by telling the other nodes to send it no new connections.  A
*standalone* container is one that is in a cluster network, but belongs to no service.
`BackendFilter.told` is the plane as the leader sent it, with the dead backends still in it.
"""

import asyncio
import contextlib
import logging
from collections.abc import Callable, Collection, Iterator, Sequence, Set
from functools import partial

import msgspec

from swarmd.agent.node_local import LocalNetworks
from swarmd.agent.presence import LocalContainer
from swarmd.autoscale.wake import Waker
from swarmd.dataplane._bridges import ExtendedBridges
from swarmd.dataplane._resets import ResetLoop
from swarmd.dataplane.backend_filter import BackendFilter
from swarmd.dataplane.dns.saved_names import SavedNames
from swarmd.dataplane.dns.server import Resolver
from swarmd.dataplane.dns.upstreams import Upstreams
from swarmd.dataplane.local_tasks import attached_tasks, with_host_ports, with_own_servers
from swarmd.dataplane.open_requests import OpenRequests
from swarmd.dataplane.overlay import pairs
from swarmd.dataplane.overlay.apply import leave as leave_overlay
from swarmd.dataplane.overlay.loop import OverlayLoop
from swarmd.dataplane.overlay.pair_switch import PairSwitch
from swarmd.dataplane.overlay.prober import Prober
from swarmd.dataplane.overlay.routing import RouteLoop
from swarmd.dataplane.overlay.tunnel import encrypted_networks
from swarmd.dataplane.standalone import StandaloneLoop, StandalonePorts
from swarmd.dataplane.stream import PlaneStream
from swarmd.dataplane.withdrawal_delivery import Delivery
from swarmd.dataplane.withdrawals import TOLD_S, Withdrawals, Withdrawn
from swarmd.defaults import VXLAN_PORT
from swarmd.errors import EngineError, UnavailableError
from swarmd.ingress.balance import ipv4
from swarmd.ingress.firewall import is_ours
from swarmd.ingress.loop import MeshLoop
from swarmd.ingress.loop import leave as leave_mesh
from swarmd.ingress.virtual_ips.counters import ContainerCounts
from swarmd.ingress.virtual_ips.ipv6_nat import IPv6Nat
from swarmd.ingress.virtual_ips.loop import VipLoop
from swarmd.lib.repairs import Kept, Repairs
from swarmd.model.assignment import SessionMessage
from swarmd.model.faults import Fault, FaultKind
from swarmd.model.ids import NetworkID, NodeID, ServiceID, TaskID
from swarmd.model.networking.dataplane import (
    DataPlane,
    LocalTask,
    PlaneNetwork,
    PlaneNode,
)
from swarmd.model.networking.devices import BRIDGE_PREFIX, TUNNEL, VXLAN_PREFIX
from swarmd.model.networking.segments import split
from swarmd.model.task import Task
from swarmd.peers.pool import ConnectionPool
from swarmd.ports import Peer
from swarmd.ports.bundle import Ports
from swarmd.routes.loop import ProxyLoop
from swarmd.wire.packed import unpack
from swarmd.wire.task_networks import TaskNetworks

log = logging.getLogger(__name__)

#: When a backend leaves, UDP flows that stay idle for this long are moved explicitly.
SILENT_S = 0.2


class DataPlanes:
    """Owns the loops of the overlay, the routing mesh and the resolver, and feeds them the plane."""

    def __init__(
        self,
        ports: Ports,
        links: ConnectionPool,
        node_id: NodeID,
        upstreams: Callable[[], Upstreams],
        delivery: Delivery,
        on_host: Callable[[], None],
    ) -> None:
        self._ports = ports
        self._links = links
        self._repairs = Repairs()
        self._mesh = MeshLoop(ports.kernel, repairs=self._repairs, idle_relay=ports.idle_relay)
        self._overlay = OverlayLoop(
            ports.engine,
            ports.kernel,
            on_made=self._mesh.resync,
            on_host=on_host,
            on_applied=self._try_tunnels,
            name_servers=lambda: upstreams().needed,
            repairs=self._repairs,
            guarded=self._mesh.guarded,
        )
        self.connection_counts = self._mesh.connection_counts
        self.tunnel = self._overlay.tunnel
        self.switch = PairSwitch(ports.tunnel_probe, self._overlay.switch_to_tunnel, on_host)
        self.meet = self._overlay.meet
        self._ipv6_nat = IPv6Nat(ports.kernel, self._distribute_plane)
        self._vips = VipLoop(ports.kernel, repairs=self._repairs, ipv6_nat=self._ipv6_nat)
        self.container_counts = ContainerCounts(ports.kernel, ports.clock, self._vips.counting_pids)
        self.proxy = ProxyLoop(ports.proxy, ports.kernel, links)
        #: The counters that `usage` samples.
        self.counters = (
            self.connection_counts,
            self.container_counts,
            self.proxy.requests,
            self.proxy.traffic.read_totals,
        )
        self._waker = Waker(
            links, self.connection_counts, self.container_counts.connections, self.proxy.waiting
        )
        self._routes = RouteLoop(ports.kernel)
        self._resets = ResetLoop(ports.kernel, self._repairs, self._wait_until_settled)
        self._resolver = Resolver(
            self._wait_until_connected,
            listen=ports.resolver_sockets,
            servers=lambda: upstreams().servers,
        )
        self._saved_names = SavedNames(self._resolver, ports.standby, node_id)
        self._prober = Prober(ports.probe, self._on_unreachable)
        self._tunnel_prober = Prober(
            ports.probe, partial(self._on_unreachable, is_encrypted=True), is_encrypted=True
        )
        self._upstreams = upstreams
        self._backends = BackendFilter(node_id)
        self.read_planes = self._backends.read_planes
        #: The process ids of this node's containers.
        self._pids: frozenset[int] = frozenset()
        self._delivery = delivery
        self.open_requests = OpenRequests(self.proxy, self._backends, delivery)
        #: the service of each local task
        self._service_ids: dict[TaskID, ServiceID] = {}
        self._withdrawals = Withdrawals(self.open_requests.tell, self._service_ids.get)
        #: Set once the first plane has arrived from a leader.
        self._has_plane = asyncio.Event()
        self._tasks: Sequence[LocalTask] = ()
        self._with_host_ports: set[TaskID] = set()
        self.local = LocalNetworks(ports.engine)
        #: The tasks for which the user has specified name servers.
        self._with_own_servers: frozenset[TaskID] = frozenset()
        self._bridges = ExtendedBridges(ports, self._follow_containers)
        self.standalone = StandaloneLoop(
            StandalonePorts(
                engine=ports.engine,
                kernel=ports.kernel,
                random=ports.random,
                links=links,
                attach=self._attach_standalone,
                local=self.local,
                refresh_bridges=self._bridges.refresh,
            ),
            on_tasks=self._follow_containers,
            on_needed=self._run_standalone,
        )
        #: The group in which the loops for standalone containers will start, or None once they run.
        self._group_for_standalone: asyncio.TaskGroup | None = None
        #: The group in which polling the mailbox will start, or None once it runs.
        self._group_for_mailbox: asyncio.TaskGroup | None = None
        #: The group in which the proxy's loops will start, or None once they run.
        self._group_for_proxy: asyncio.TaskGroup | None = None
        self._stream = PlaneStream(links, self._on_plane, self._repairs, ports.random.uniform)

    # ---- the loops

    async def run(self) -> None:
        """Run the data plane's loops until cancelled.  Interfaces and rules stay in place."""
        async with asyncio.TaskGroup() as group:
            # These loops start later, and only if the node needs them.
            self._group_for_standalone = self._group_for_mailbox = self._group_for_proxy = group
            self._run_proxy()
            for name, run in (
                ("overlay", self._overlay.run),
                ("node-local networks", self.local.run),
                ("ways", self._prober.run),
                ("encrypted ways", self._tunnel_prober.run),
                ("switch to encryption", self.switch.run),
                ("mesh", self._mesh.run),
                ("relay", self._mesh.relaying.run),
                ("vips", self._vips.run),
                ("routes", self._routes.run),
                ("resets", self._resets.run),
                ("resolver", self._resolver.run),
                ("saved names", self._saved_names.run),
                ("plane", self._stream.run),
                ("withdrawals", self._withdrawals.run),
                ("waking", self._waker.run),
                ("link changes", self._watch_links),
                ("rule changes", self._watch_rules),
            ):
                group.create_task(self._ports.supervise(name, run))

    def _run_standalone(self) -> None:
        """Start the loops for standalone containers, unless they run already.

        They start on demand, because most nodes have no network that such containers may join.
        """
        group = self._group_for_standalone
        self._group_for_standalone = None
        if group is not None:
            group.create_task(self._ports.supervise("standalone containers", self.standalone.run))
            join = partial(self._bridges.run, self.standalone.connect)
            group.create_task(self._ports.supervise("extended bridges", join))

    def _run_proxy(self) -> None:
        """Start the reverse proxy's loops if they are needed, unless they run already."""
        group = self._group_for_proxy
        if group is not None and self.proxy.is_needed:
            self._group_for_proxy = None
            group.create_task(self._ports.supervise("proxy", self.proxy.run))
            group.create_task(self._ports.supervise("table of routes", self.proxy.poll))

    def _poll_if_behind_nat(self, node_id: NodeID) -> None:
        """Start polling the leader for withdrawals, if other nodes cannot connect to this one."""
        group = self._group_for_mailbox
        if group is not None and self._delivery.is_behind_nat(self.node(node_id)):
            self._group_for_mailbox = None
            poll = partial(self._delivery.poll, self._withdraw)
            group.create_task(self._ports.supervise("mailbox", poll))

    def _on_plane(self, plane: DataPlane) -> None:
        """Handle the leader's newest plane."""
        self._backends.take(plane)
        self._poll_if_behind_nat(plane.node_id)
        segmented = split(plane)  # Each subnet of an overlay becomes a network of its own.
        self._prober.follow(segmented)
        self._tunnel_prober.follow(segmented)
        self._waker.follow(plane)
        self._resets.follow(plane)
        self._has_plane.set()
        self._distribute_plane()

    def _try_tunnels(self, plane: DataPlane) -> None:
        self.switch.follow(plane, self.node_pairs, has_tunnel=self.tunnel.is_up)

    async def _watch_links(self) -> None:
        """Resync at once when one of swarmd's links is deleted, so that it is recreated."""
        async with contextlib.aclosing(self._ports.kernel.links_gone()) as names:
            async for name in names:
                if not name or name == TUNNEL or name.startswith((BRIDGE_PREFIX, VXLAN_PREFIX)):
                    self.resync()

    async def _watch_rules(self) -> None:
        """Repair swarmd's rules at once when another program removes them or adds its own."""
        async with contextlib.aclosing(self._ports.kernel.rules_touched()) as places:
            async for table, chain in places:
                if is_ours(table, chain):
                    self._mesh.resync()
                if table == pairs.TABLE and not chain:
                    self._overlay.resync()

    def _distribute_plane(self) -> None:
        """Pass the plane, without its dead backends, to all network loops."""
        plane = self._backends.plane()
        if plane is None:
            return
        # The overlay comes first, so that forwarding entries exist before the names and maps that
        # send traffic to them.
        segmented = split(plane)
        self._overlay.follow(segmented)
        self._mesh.follow(segmented)
        self._routes.follow(plane)
        self._vips.follow(plane)
        self._resolver.follow(self._ipv6_nat.usable(plane))
        self._saved_names.note_change()
        if self._bridges.follow(plane, self._tasks):
            self.standalone.resync()
        self.standalone.follow(plane)
        self.proxy.follow(plane)
        self._run_proxy()

    async def _wait_until_connected(self, task_id: TaskID) -> None:
        """Wait until a container can reach the addresses that the resolver gives it."""
        await self._vips.written(task_id)
        await self._routes.written(task_id)

    async def hand_over_names(self) -> None:
        """Have another process answer the containers' queries, because the daemon stops."""
        await self._saved_names.hand_over()

    async def remove(self) -> None:
        """Remove the swarm's networks and rules once the node left and its containers are gone."""
        self._saved_names.forget()
        try:
            await self.proxy.remove()
            await self._vips.clear(self.standalone.tasks)
            await self.standalone.remove()
            try:
                await leave_overlay(self._ports.engine, self._ports.kernel)
            finally:
                await leave_mesh(self._ports.kernel)
            await self._overlay.pair_router.remove()
            await self.tunnel.remove()
        except (EngineError, OSError) as error:
            log.warning(
                "could not remove the swarm's networks and rules", extra={"reason": str(error)}
            )

    # ---- between nodes

    async def withdrawn(self, peer: Peer, payload: bytes) -> bytes:
        """Handle a peer's `Withdrawn`; reply once this node no longer routes to those tasks."""
        await self._withdraw(NodeID(peer.node_id), unpack(payload, Withdrawn))
        return await self.open_requests.answer(peer, payload)

    async def _withdraw(self, node_id: NodeID, withdrawn: Withdrawn) -> None:
        """Stop sending traffic to a peer's tasks.  Raises UnavailableError after a timeout."""
        task_ids = dict.fromkeys(withdrawn.task_ids)
        self._backends.withdraw(node_id, task_ids)
        self._distribute_plane()
        try:
            async with asyncio.timeout(TOLD_S):
                await self._drain_connections(node_id, task_ids, {*withdrawn.service_ids})
        except TimeoutError:
            raise UnavailableError("the tables are not written yet") from None

    async def _drain_connections(
        self, node_id: NodeID, task_ids: Collection[TaskID], service_ids: Set[ServiceID]
    ) -> None:
        """Wait until nothing on this node sends traffic to these withdrawn tasks of `node_id`."""
        await self._wait_until_settled()
        if not self._are_unserved(service_ids):
            # During this pause, sockets that keep sending move to other tasks by themselves.
            await asyncio.sleep(SILENT_S)
        addresses: dict[str, NetworkID] = {}
        for task_id in task_ids:
            addresses |= self._backends.addresses(node_id, task_id)
        await self._mesh.move_idle_flows(ipv4(addresses))
        await self._vips.move_idle_flows(addresses, frozenset(addresses.values()))
        await self._mesh.forget_closed(addresses)

    def _are_unserved(self, service_ids: Set[ServiceID]) -> bool:
        """Whether this node knows that none of these services accepts new connections."""
        plane = self._backends.plane()
        return bool(service_ids and plane and not plane.takes_clients(service_ids))

    async def is_last_and_idle(self, task: Task) -> bool:
        """Whether a drained task has no clients, and its service refuses new ones."""
        pid = next((local.pid for local in self._tasks if local.task_id == task.id), 0)
        is_last = self._are_unserved({task.service_id})
        return is_last and bool(pid) and await self._ports.task_probes.is_idle(pid)

    async def _wait_until_settled(self) -> None:
        # A daemon that has just started must first check what its predecessor left in the kernel.
        await self._has_plane.wait()
        await self._mesh.settled()
        await self._vips.settled()
        await self.proxy.settled()

    @property
    def networks(self) -> Sequence[PlaneNetwork]:
        """The networks that the leader sent this node, and its node-local networks."""
        plane = self._backends.plane()
        cluster_networks = () if plane is None else plane.networks
        return (*cluster_networks, *self.local.networks)

    def node(self, node_id: NodeID) -> PlaneNode | None:
        """Return a node as the leader described it, or None if the plane lacks it."""
        return (self._backends.told or DataPlane()).node(node_id)

    @property
    def service_names(self) -> dict[ServiceID, str]:
        """The names of the services in this node's networks."""
        return {
            service.id: service.name for service in (self._backends.told or DataPlane()).services
        }

    @property
    def name_servers(self) -> tuple[str, ...]:
        """The upstream servers that the resolver asks for names outside the cluster."""
        return self._upstreams().servers

    @property
    def node_pairs(self) -> pairs.Pairs:
        """How this node's VXLAN traffic travels to each other node."""
        return self._overlay.pair_router.pairs

    @property
    def has_encrypted_networks(self) -> bool:
        """Whether this node takes part in a network with `--opt encrypted`."""
        plane = self._backends.told
        return plane is not None and bool(encrypted_networks(plane))

    async def overlay_port(self) -> int:
        """The swarm's VXLAN port.  A node that has just joined waits briefly to learn it."""
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(TOLD_S):
                await self._has_plane.wait()
        plane = self._backends.told
        return VXLAN_PORT if plane is None else plane.vxlan_port

    @property
    def host_subnets(self) -> tuple[str, ...]:
        """The subnets that the host reaches without the swarm, as of the last check."""
        return self._overlay.host_subnets

    @property
    def host_addresses(self) -> tuple[str, ...]:
        """The addresses from which the host may connect to others, as of the last check."""
        return self._overlay.host_addresses

    @property
    def warnings(self) -> tuple[str, ...]:
        """The data plane's warnings for users of this node."""
        return self.list_warnings(())

    def list_warnings(self, down: Collection[str]) -> tuple[str, ...]:
        """Return `warnings`, except for those about the paths to the nodes in `down`."""
        warnings = [*self._mesh.warnings, *self._overlay.warnings]
        warnings += [*self._prober.list_warnings(down), *self._tunnel_prober.list_warnings(down)]
        warnings += [*self._resolver.warnings, *self._ipv6_nat.warnings, *self._bridges.warnings]
        return (*self._repairs.warnings(warnings), *self.proxy.warnings)

    def list_network_faults(self) -> tuple[str, ...]:
        """Return the warnings that make up the fault of the kind `NETWORK`."""
        warnings = (*self._mesh.port_warnings, *self._resolver.warnings, *self._bridges.warnings)
        return self._repairs.warnings(warnings)

    def list_faults(self) -> Iterator[Fault]:
        """Yield the faults of networks and ports that can make clients fail."""
        for prober in (self._prober, self._tunnel_prober):
            yield from prober.list_faults(self._delivery.is_behind_nat)
        if warnings := self.list_network_faults():
            detail = "; ".join(warning.removeprefix("WARNING: ") for warning in warnings)
            yield Fault(kind=FaultKind.NETWORK, detail=detail)

    @property
    def kept(self) -> Kept:
        """Recent repairs of the node's networks, and the problems that could not be repaired."""
        return self._repairs.kept(asyncio.get_running_loop().time())

    # ---- events from the rest of the node

    def resync(self) -> None:
        """Check the node's networks again, as after an engine restart or the loss of a bridge."""
        self._overlay.resync()
        self.local.resync()
        self._mesh.resync()
        self.standalone.resync_all()

    def on_session(self, leader: str, message: SessionMessage) -> None:
        """Use the agent's current session with `leader` for the data plane too."""
        self._waker.leader = leader
        session = (leader, message.session_id)
        if self._stream.on_session(session):
            self.standalone.on_session(session)
            self.proxy.on_session(leader)

    def on_local(self, containers: tuple[LocalContainer, ...]) -> None:
        """Update the data plane from the full list of task containers on this node."""
        self._service_ids.clear()
        self._service_ids.update(
            (container.task.id, container.task.service_id) for container in containers
        )
        stopped_task_ids = self._backends.serve(
            [container.task.id for container in containers if container.is_serving]
        )
        self._backends.suspend(
            [container.task.id for container in containers if container.is_unready]
        )
        if self._backends.told is not None:
            self._withdrawals.announce(stopped_task_ids, self._backends.told)
        self._tasks = attached_tasks(containers)
        self._with_host_ports = with_host_ports(containers)
        self.open_requests.retain([task.task_id for task in self._tasks])
        self._with_own_servers = with_own_servers(containers)
        self._follow_containers()
        self._distribute_plane()

    def _follow_containers(self) -> None:
        """Pass the containers of tasks and the standalone containers to the network loops."""
        tasks = (*self._tasks, *self.standalone.tasks)
        self._vips.follow_tasks(self._bridges.adapt(tasks))
        self._routes.follow_tasks(tasks)
        self._resets.follow_tasks(tasks)
        self._resolver.leave_to_users(self._with_own_servers | self.standalone.with_own_servers)
        self._saved_names.note_change()
        self._overlay.follow_tasks(tasks)
        self._route_directly()
        for task in tasks:
            if task.pid not in self._pids:
                self._mesh.container_started(task.addresses)
        self._pids = frozenset(task.pid for task in tasks)

    def _route_directly(self, *starting: TaskID) -> None:
        """Let the host reach the tasks with host ports, and the standalone containers, directly."""
        standalone = (task.task_id for task in self.standalone.tasks)
        self._mesh.route_directly({*self._with_host_ports, *standalone, *starting})

    async def _attach_standalone(self, task_id: TaskID, ids: Sequence[NetworkID]) -> TaskNetworks:
        networks = await self._attach(task_id, ids)
        self._route_directly(task_id)
        return networks

    def on_standalone(self) -> None:
        """Handle the creation, removal, start or exit of a standalone container."""
        self.standalone.resync()
        self.local.container_gone()

    def on_liveness(self, node_id: NodeID, *, is_alive: bool) -> None:
        """Handle gossip's report that a node is alive or dead."""
        self._backends.live(node_id, is_alive=is_alive)
        self._withdrawals.live(node_id, is_alive=is_alive)
        self._tunnel_prober.live(node_id, is_alive=is_alive)
        self._prober.live(node_id, is_alive=is_alive)
        self.switch.live(node_id, is_alive=is_alive)
        self._distribute_plane()

    def on_left(self, node_id: NodeID, *, has_left: bool) -> None:
        """Note whether a node's daemon announced its stop.  Call before `on_liveness`."""
        self._backends.leave(node_id, has_left=has_left)

    def _on_unreachable(self, unreached: Set[NodeID], *, is_encrypted: bool = False) -> None:
        self._backends.reach_all_but(unreached, is_encrypted=is_encrypted)
        self._distribute_plane()

    async def networks_ready(self, task: Task) -> TaskNetworks:
        """Wait until a task's networks are set up on this node, and return its endpoints."""
        networks = TaskNetworks()
        if task.attachments:
            networks = await self._attach(
                task.id, [attachment.network_id for attachment in task.attachments]
            )
            networks = await self._bridges.add_to(task, networks)
        plane = self._backends.told
        if plane and networks.has_ingress and plane.is_confined(task.id):
            await self._mesh.settled()
        overlay_addresses = plane.own_addresses() if plane else ()
        host_addresses = set(self._ports.network.addresses()).difference(overlay_addresses)
        return msgspec.structs.replace(networks, host_addresses=tuple(sorted(host_addresses)))

    async def _attach(self, task_id: TaskID, network_ids: Sequence[NetworkID]) -> TaskNetworks:
        """Wait for the networks of a task or a standalone container, and return its endpoints."""
        networks = await self._overlay.attach(task_id, network_ids)
        upstreams = self._upstreams()
        return msgspec.structs.replace(
            networks, upstreams=upstreams.reachable, dns_options=upstreams.options
        )

    async def drained(self, task: Task) -> None:
        """Wait until neither this node nor any other sends new connections to a task."""
        await self._has_plane.wait()
        assert self._backends.told is not None
        # Announce the task again, because the daemon may have restarted since it first did.
        self._withdrawals.announce([task.id], self._backends.told)
        await self._drain_connections(task.node_id, [task.id], {task.service_id})
        await self._withdrawals.heard(task.id)
