"""Defines `Daemon`, which answers Docker's API in or outside a swarm, and runs at most one node.

The class implements the protocols that the API's handlers need, such as `api.cluster.Cluster` and
`api.leader.Leadership`.  Each section comment below names a protocol, and the methods are
documented there.  Production and the simulator run this same class; they differ in `Ports`, the
objects that do all I/O.
"""

import asyncio
import logging
from collections.abc import AsyncGenerator, Mapping, Sequence
from functools import cached_property

from swarmd.api.access.discovery import Discovery
from swarmd.api.cluster import SelectTasks
from swarmd.api.docker.events import EventLog
from swarmd.api.proxy.container_lookup import Inventory
from swarmd.daemon import preflight
from swarmd.daemon.lifecycle import join, leave, transfer_leadership
from swarmd.daemon.lifecycle.vacate import Vacating
from swarmd.daemon.node_runner import NodeRunner
from swarmd.daemon.standing import advise_on_refusal, examine, get_standing
from swarmd.dataplane.standalone import StandaloneLoop
from swarmd.errors import (
    ConflictError,
    LockedError,
    NoLeaderError,
    NotManagerError,
    StateError,
    UnavailableError,
)
from swarmd.health.doctor.facts import Answered
from swarmd.ingress.overlay_router import separate_unused_overlays
from swarmd.kept_logs.gather import Gathering
from swarmd.kept_logs.query import Query
from swarmd.manager.export import export
from swarmd.manager.hooks import ApiHooks
from swarmd.model.assignment import LogBatch, LogOptions
from swarmd.model.ids import NodeID, TaskID, Version, id_of
from swarmd.model.log_position import LogProgress
from swarmd.model.networking.dataplane import PlaneNetwork
from swarmd.model.node import NodeState, Role
from swarmd.node.node import Node
from swarmd.node.settings import NodeSettings
from swarmd.peers import methods
from swarmd.peers.address_change import placed
from swarmd.peers.addresses import Addresses
from swarmd.peers.identity import load, wipe
from swarmd.peers.versions import check_known_managers
from swarmd.ports import Address, CertificateFacts, Connection, Peer, Timestamp
from swarmd.ports.bundle import Ports
from swarmd.raft.interface import Witness
from swarmd.store.sequencer import Write
from swarmd.store.view import View
from swarmd.wire.backup_state import State
from swarmd.wire.errors import (
    IN_SWARM,
    IS_LOCKED,
    IS_STARTING,
    IS_WORKER,
    NOT_IN_SWARM,
)
from swarmd.wire.node import ManagerStatus
from swarmd.wire.swarm import InitRequest, JoinRequest, Standing
lazy from swarmd.api.extensions.http_routes import RouteHandlers
lazy from swarmd.api.extensions.images import ImageHandlers
lazy from swarmd.api.extensions.take_over import TakeOverHandlers
lazy from swarmd.api.extensions.usage import UsageHandlers
lazy from swarmd.api.extensions.volumes import VolumeHandlers
lazy from swarmd.api.handlers import ClusterHandlers
lazy from swarmd.daemon.lifecycle import init, recover, restore
lazy from swarmd.daemon.manager_api import ManagerApi
lazy from swarmd.dispatcher.control.work_queue import WorkQueue
lazy from swarmd.health.find import Found
lazy from swarmd.manager.leader_loops import LeaderLoops
lazy from swarmd.manager.manager import Manager

log = logging.getLogger(__name__)

#: The longest time that a stopping daemon spends on `goodbye`.
GOODBYE_S = 3.0
#: Together with `GOODBYE_S`, this fits into the `TimeoutStopSec` of swarmd's unit.
_STANDBY_TIMEOUT_S = 10.0


class Daemon:
    """One daemon on one machine."""

    def __init__(
        self, ports: Ports, settings: NodeSettings, *, default_advertise_address: str = ""
    ) -> None:
        self._ports = ports
        self.crashes = ports.crashes
        self.registries = ports.registries
        self.notifier = ports.notifier
        self.crypto = ports.crypto
        self.dns_zones = ports.acme.dns
        self._default_advertise = default_advertise_address
        self.events = EventLog()
        api = ApiHooks(
            on_store=self.events.follow,
            forward=self._serve_forwarded,
            discover=self._serve_discovery,
        )
        #: Set by the code that serves the socket for tasks.
        self.discovery: Discovery | None = None
        self._runner = NodeRunner(ports, settings, api)
        self.vacating = Vacating(self._runner, ports.random)
        #: Whether the state directory holds the files of a `swarm init` that was interrupted.
        self._has_interrupted_init = False

    # ---- manager code: await `Ports.load_manager_code` first, or its import stalls the loop

    @cached_property
    def manager_api(self) -> ManagerApi:
        """The handlers that answer from a manager's state."""
        return ManagerApi(self, self._ports, self._get_manager_node)

    @property
    def nouns(self) -> ClusterHandlers:
        """The handlers of the cluster's objects, such as nodes, services and tasks."""
        return self.manager_api.nouns

    @property
    def usage(self) -> UsageHandlers:
        """The handlers of usage figures."""
        return self.manager_api.usage

    @property
    def take_overs(self) -> TakeOverHandlers:
        """The handlers of take-overs."""
        return self.manager_api.take_overs

    @property
    def volumes(self) -> VolumeHandlers:
        """The handlers of volumes."""
        return self.manager_api.volumes

    @property
    def images(self) -> ImageHandlers:
        """The handlers of images."""
        return self.manager_api.images

    @property
    def routes(self) -> RouteHandlers:
        """The handlers of HTTP routes."""
        return self.manager_api.routes

    def _serve_forwarded(self, _peer: Peer, payload: bytes) -> AsyncGenerator[bytes]:
        self.require_manager()
        return self.nouns.forwarder.serve(payload)

    # ---- starting and stopping

    async def start(self) -> None:
        """Check that the daemon can run here.  Raises StateError without changing any file."""
        disk = self._ports.disk
        identity = await disk.run(lambda: load(disk))
        info = await preflight.reach(self._ports.engine)
        if preflight.is_in_swarm_mode(info):
            raise StateError(preflight.SWARM_MODE)
        self._has_interrupted_init = identity is not None and identity.is_founding
        if identity is None or identity.is_founding:
            return
        identity_at_current_address = placed(identity, self._ports.network)
        listen = Address(identity_at_current_address.listen_address)
        await preflight.check_ports(self._ports.network, listen, lambda: identity.credentials)
        await check_known_managers(identity, self._ports.network)
        if identity.role is Role.MANAGER:
            await self._ports.load_manager_code()
        if identity.is_locked:
            log.warning("this manager is locked: unlock it with `swarmd swarm unlock`")
            self._runner.locked = identity
        else:
            self._runner.begin(identity)

    async def run(self) -> None:
        """Run the daemon until cancelled.  Call `start` first.

        Raises StateError or OSError if a problem with the node's files, disk or port stops it.  The
        next start checks the files, the disk and the port again.
        """
        if self._has_interrupted_init:
            async with self._runner.changing:
                log.warning("undoing a `swarm init` that was interrupted")
                await self._ports.disk.run(lambda: wipe(self._ports.disk))
        if self._runner.locked is not None:
            await separate_unused_overlays(self._ports.kernel)
        await self._runner.run()

    @property
    def node(self) -> Node | None:
        """The node that this daemon runs, or None if it is in no swarm."""
        return self._runner.node

    def would_restart_lock(self) -> bool:
        """Whether this is a running manager that would need the unlock key after a restart."""
        return self.node is not None and bool(self.node.identity.lock.key)

    def needs_quick_restart(self) -> bool:
        """Return whether this daemon should be restarted quickly if it hangs.

        That is the case if the node holds a lease: the permission to run a replica for a limited
        time, which a hung daemon would not renew.  The answer is no if the restart would lock this
        manager, or if the node is stopping its tasks before a shutdown.
        """
        is_leased = self.node is not None and self.node.agent.is_leased
        return is_leased and not (self.would_restart_lock() or self.vacating.is_pending())

    async def goodbye(self) -> None:
        """Prepare a graceful stop: transfer leadership and notify the other nodes."""
        if self.node is not None:
            await transfer_leadership.hand_over_before_the_end(self._runner)
            await self.node.goodbye()

    async def prepare_stop(self) -> None:
        """Prepare the node for a time without its daemon.

        Extend the leases, so that the replicas that need one keep running.  Hand the DNS of service
        names over to a standby process.  Then call `goodbye`, for at most `GOODBYE_S`.
        """
        if self.node is not None:
            await self.node.agent.extend_leases()
        try:
            async with asyncio.timeout(_STANDBY_TIMEOUT_S):
                if self.node is not None:
                    await self.node.planes.hand_over_names()
        except TimeoutError:
            log.warning("service names may not resolve here until swarmd is back")
        try:
            async with asyncio.timeout(GOODBYE_S):
                await self.goodbye()
        except TimeoutError:
            log.info("stopping although the other nodes did not confirm it in time")

    async def vacate(self, is_engine_only: bool) -> tuple[int, int] | str:
        """See `api.extensions.vacate.Vacate`."""
        return await self.vacating.vacate(is_engine_only=is_engine_only)

    # ---- api.cluster.Cluster

    def standing(self) -> Standing:
        """See `Cluster`."""
        return get_standing(self._runner)

    def require_manager(self) -> None:
        """See `Cluster`."""
        self._manager()

    def _manager(self) -> Manager:
        node = self._runner.node
        if node is not None and (advice := advise_on_refusal(node)):
            raise NotManagerError.from_advice(advice)
        if node is not None and (mixture := node.explain_mixture()):
            raise NotManagerError(mixture)
        return self._local_manager()

    def _local_manager(self) -> Manager:
        """Return the manager for reading its own copy of the state, which needs no valid certificate."""
        if self._runner.locked is not None:
            raise LockedError(IS_LOCKED)
        if (node := self._runner.node) is None:
            raise NotManagerError(NOT_IN_SWARM)
        if node.manager is None:
            is_worker = node.identity.role is Role.WORKER
            raise NotManagerError(IS_WORKER if is_worker else IS_STARTING)
        return node.manager

    def _get_manager_node(self) -> Node:
        self.require_manager()
        assert self.node is not None
        return self.node

    def view(self) -> View:
        """See `Cluster`."""
        return self._local_manager().store.view()

    def now(self) -> Timestamp:
        """See `api.extensions.doctor.Examination`."""
        return self._local_manager().store.now()

    def root_facts(self) -> CertificateFacts:
        """See `Cluster`."""
        cluster = self.view().cluster
        if cluster is None:
            raise NoLeaderError
        return self._ports.crypto.facts(cluster.trusted)

    async def write(self, write: Write) -> Version:
        """See `Cluster`."""
        return await self._manager().store.write(write)

    def manager_statuses(self) -> Mapping[NodeID, ManagerStatus]:
        """See `Cluster`."""
        return self._manager().list_statuses()

    async def measure_clock_offset(self) -> int:
        """See `Cluster`."""
        return await self._manager().timekeeper.measure_offset()

    def fork_work(self, view: View) -> WorkQueue | None:
        """See `Cluster`."""
        leading = self._manager().leading
        return leading.fork_work(view) if leading else None

    def silent_nodes(self) -> Sequence[NodeID]:
        """See `Cluster`."""
        live_nodes = (
            node.id
            for node in self.view().nodes().values()
            if node.status.state is not NodeState.DOWN
        )
        return list(filter(self._get_leader_loops().dispatcher.is_silent, live_nodes))

    async def problems(self) -> Found:
        """See `Cluster`."""
        if (leader_loops := self._manager().leading) is None:
            return await self._manager().quorum.find_problems()
        await leader_loops.survey.measure()
        return await leader_loops.survey.search()

    def _get_leader_loops(self) -> LeaderLoops:
        if (leader_loops := self._manager().leading) is None:
            raise NoLeaderError
        return leader_loops

    async def hand_over(self, to: NodeID | None) -> NodeID:
        """See `Cluster`."""
        return await transfer_leadership.hand_over(self._runner, to)

    async def examine(self, *, is_local: bool) -> Sequence[Answered]:
        """See `api.extensions.doctor.Examination`."""
        return await examine(self._runner, is_local=is_local)

    def networks_here(self) -> Sequence[PlaneNetwork]:
        """See `Cluster`."""
        return () if self.node is None else self.node.planes.networks

    def may_have_secrets(self, task_id: TaskID) -> bool:
        """Return False only for a task of this node that is known to use no secret."""
        spec = self.node.agent.spec_of(task_id) if self.node else None
        container = spec.task_template.container_spec if spec else None
        return container is None or bool(container.secrets)

    def standalone_containers(self) -> StandaloneLoop | None:
        """Return the loop that tracks this node's standalone containers, or None outside a swarm.

        Raises LockedError.
        """
        if self._runner.locked is not None:
            raise LockedError(IS_LOCKED)
        return None if self.node is None else self.node.planes.standalone

    # ---- api.proxy.upstream.EngineHealth

    def is_engine_lost(self) -> bool:
        """See `EngineHealth`.  Outside a swarm, nothing checks the engine."""
        return self.node is not None and self.node.agent.is_engine_lost

    def suspect_engine(self) -> None:
        """See `EngineHealth`."""
        if self.node is not None:
            self.node.agent.suspect_engine()

    # ---- api.elsewhere.Swarm

    def own_id(self) -> NodeID:
        """See `Swarm`."""
        return NodeID("") if self.node is None else self.node.identity.node_id

    async def inventory(self) -> Inventory:
        """See `api.proxy.remote_containers.Swarm`."""
        view = self.view()
        assert self.node is not None
        return await self.node.inventory.current(view)

    async def visit(self, node_id: NodeID) -> Connection:
        """Open a connection to another node's API.  Raises UnavailableError or NotManagerError."""
        record = self.view().node(node_id)
        if record is None or self.node is None:
            raise UnavailableError(f"node {node_id} is not in the swarm any more")
        return await self.node.visit(record)

    def token(self, size_bytes: int) -> bytes:
        """See `Cluster`."""
        return self._ports.random.token(size_bytes)

    async def read_logs(
        self, select: SelectTasks, options: LogOptions, progress: LogProgress
    ) -> AsyncGenerator[LogBatch]:
        """See `Cluster`."""
        leader_loops = self._get_leader_loops()
        subscription_id = id_of(self.token(16))
        batches = leader_loops.dispatcher.logs.read(subscription_id, select, options, progress)
        try:
            async for batch in batches:
                if self._manager().leading is not leader_loops:
                    raise NoLeaderError
                yield batch
        finally:
            await batches.aclose()

    async def search_logs(self, query: Query, caller: str) -> Gathering:
        """See `Cluster`."""
        return await self._get_manager_node().log_search.begin(query, caller)

    async def reach_ca(self, url: str, root: str) -> None:
        """See `Cluster`."""
        await self._ports.signers.reach(url, self._manager().issuing.shown_to(root))

    async def ask_ca(self, url: str, root: str, body: bytes) -> bytes:
        """See `Cluster`."""
        return await self._ports.signers.ask(url, body, self._manager().issuing.shown_to(root))

    async def init(self, request: InitRequest) -> NodeID:
        """See `Cluster`."""
        await self._ports.load_manager_code()
        async with self._runner.changing:
            if self.node is not None and request.force_new_cluster:
                node_id = await recover.begin(request, self._runner)
            else:
                addresses = await self._prepare(request)
                node_id = await init.begin(request, addresses, self._runner)
        await init.await_session(self._runner)
        return node_id

    async def join(self, request: JoinRequest) -> None:
        """See `Cluster`."""
        async with self._runner.changing:
            addresses = await self._prepare(request)
            node = await join.begin(request, addresses, self._runner)
        await join.await_joined(node, self._runner)

    async def _prepare(self, request: InitRequest | JoinRequest) -> Addresses:
        """Check that this host can enter a swarm, and return its addresses.

        Call it with `changing` held, because another request may have started a node since the API
        checked.
        """
        if self.is_in_swarm:
            raise UnavailableError(IN_SWARM)
        return await preflight.prepare(request, self._ports, self._default_advertise)

    async def unlock(self, key: bytes) -> None:
        """See `Cluster`."""
        async with self._runner.changing:
            if self._runner.locked is None:
                raise ConflictError("swarm is not locked")
            await self._runner.unlock(key)

    async def leave(self) -> None:
        """See `Cluster`."""
        async with self._runner.changing:
            await leave.leave(self._runner)

    # ---- api.access.discovery.Swarm

    def discover(self, payload: bytes) -> AsyncGenerator[bytes]:
        """See `Swarm`."""
        if self.node is None or not self.node.manager_picker.leader:
            raise UnavailableError("this node has not reached a manager yet")
        return self.node.links.stream(self.node.manager_picker.leader, methods.DISCOVER, payload)

    def _serve_discovery(self, peer: Peer, payload: bytes) -> AsyncGenerator[bytes]:
        if self.discovery is None:
            raise UnavailableError(IS_STARTING)
        return self.discovery.serve(peer, payload)

    # ---- api.backup.Keeping

    @property
    def is_in_swarm(self) -> bool:
        """See `Keeping`."""
        return self.node is not None or self._runner.locked is not None

    async def backup(self) -> State:
        """See `Keeping`."""
        return await export(self._local_manager(), self._ports.clock)

    async def restore(self, state: State, request: InitRequest, *, force: bool = False) -> NodeID:
        """See `Keeping`."""
        await self._ports.load_manager_code()
        async with self._runner.changing:
            addresses = await self._prepare(request)
            node_id = await restore.begin(state, addresses, self._runner, force=force)
        await init.await_session(self._runner)
        return node_id

    # ---- api.leader.Leadership

    def is_leader(self) -> bool:
        """See `Leadership`."""
        return self._manager().is_leader()

    async def ask_leader(self, payload: bytes, *, is_write: bool) -> AsyncGenerator[bytes]:
        """See `Leadership`."""
        manager = self._manager()
        node = self.node
        assert node is not None
        if manager.raft.has_room:
            address = manager.leader_address()
        else:
            # This manager's disk is full.  The other managers still have a leader, and this node's
            # agent knows its address, so reads go there.  Writes are refused, because this
            # manager's own copy of the state could not show them.
            if is_write:
                manager.raft.check_room()
            address = node.manager_picker.leader
        try:
            link = await node.links.to(address)
        except UnavailableError as error:
            if manager.raft.has_room and not manager.hears_leader():
                # Without a majority no election succeeds, so Raft still names the last leader.
                raise NoLeaderError from error
            raise
        return link.stream(methods.FORWARD, payload)

    def witness(self) -> Witness | None:
        """See `Leadership`."""
        return self._manager().raft.witness()

    def is_confirmed_by(self, witness: Witness) -> bool:
        """See `Leadership`."""
        return self._manager().raft.is_confirmed_by(witness)

    def announce_commit(self) -> None:
        """See `Leadership`."""
        if self.node is not None and self.node.manager is not None:
            self.node.manager.raft.announce_commit()

    async def wait_applied(self, index: Version) -> None:
        """See `Leadership`."""
        await self._manager().store.wait_for(index)
