"""Defines `Node`, which creates, connects and runs all the parts of one member of a swarm.

The parts include the listener for other nodes, gossip, the agent that runs the tasks, the data
plane (`planes`: overlay networks, load balancing and DNS), and the manager if the node has that
role.  The node's *identity* is its id, role, certificate, keys and known managers.  A *session* is
the agent's connection to the leader.  A new *epoch* of the swarm starts when the swarm is recovered
or restored; `begun_at` is the time of that start.
"""

import asyncio
import logging
from collections.abc import Iterator, Sequence
from functools import partial

import msgspec

from swarmd.agent.description import NodeFacts
from swarmd.agent.executor import NodeNetworks
from swarmd.agent.local import Local
from swarmd.agent.loop import Agent
from swarmd.agent.presence import LocalContainer
from swarmd.agent.wiring import AgentHooks, AgentPorts
from swarmd.artifacts.backups import Artifacts
from swarmd.ca.rotate import needs_renewal
from swarmd.dataplane.loop import DataPlanes
from swarmd.dataplane.withdrawal_delivery import Delivery
from swarmd.dataplane.withdrawals import TOLD_S
from swarmd.entrance.draining import Entrance
from swarmd.errors import UnavailableError
from swarmd.gossip.keyring import keyring
from swarmd.gossip.messages import GossipMember, Status
from swarmd.health.doctor.checks import Checker
from swarmd.images.fetch import Images
from swarmd.kept_logs.gather import Gatherer
from swarmd.kept_logs.keeper import Keeper
from swarmd.manager.export import export
from swarmd.manager.hooks import NodeHooks, RoleWatcherHooks
from swarmd.manager.recovery import AnnouncementReply, LeaderAnnouncement, following
from swarmd.manager.role_watcher import RoleWatcher
from swarmd.model.assignment import ManagerAddress, SessionMessage
from swarmd.model.faults import Fault
from swarmd.model.features import OLDEST_LEVEL
from swarmd.model.ids import NodeID
from swarmd.model.networking.dataplane import PlaneNode
from swarmd.model.networking.devices import GOSSIP_PORT
from swarmd.model.node import Node as NodeRecord
from swarmd.net.addresses import join_address
from swarmd.net.serve import Handler, serve
from swarmd.node._addresses import locate_plane_node, locate_port
from swarmd.node.address_watch import follow_address
from swarmd.node.advertised_port import AdvertisedPort
from swarmd.node.certificate_renewal import CertificateRenewal
from swarmd.node.container_inventory import InventoryCache, InventorySource
from swarmd.node.facts import current_facts
from swarmd.node.faults import NodeFaults, list_socket_faults, list_state_faults
from swarmd.node.gossip_setup import is_live, list_dead, new_gossip, seeds
from swarmd.node.gossip_verdicts import Liveness
from swarmd.node.identity_writer import IdentityWriter, apply_session
from swarmd.node.liveness_probe import LivenessProbe
from swarmd.node.manager_addresses import Relocations
from swarmd.node.settings import NodeSettings
from swarmd.peers import api_tunnel, methods
from swarmd.peers.address_change import placed
from swarmd.peers.addresses import gossip_address
from swarmd.peers.dispatcher_client import RpcDispatcher
from swarmd.peers.identity import RAFT_KEY_BYTES, Identity
from swarmd.peers.listener import PeerListener
from swarmd.peers.manager_picker import ManagerPicker
from swarmd.peers.pool import ConnectionPool
from swarmd.peers.trust import Trust
from swarmd.peers.versions import ManagerCheck
from swarmd.ports import Address, Connection, Credentials, Peer
from swarmd.ports.bundle import Ports
from swarmd.routes.samples import ProxyCalls, read_samples
from swarmd.store.view import View
from swarmd.usage.collector import Collector, Sampler
from swarmd.volumes.mirrors.starts import TaskStarts
from swarmd.volumes.report import VolumeReports
from swarmd.volumes.runner import Runner
from swarmd.volumes.take_over.calls import TakeOverCalls
from swarmd.wire.packed import pack, unpack
lazy from swarmd.manager.manager import Manager

log = logging.getLogger(__name__)


class Node:
    """Runs from `swarm init` or `join` (or the daemon's start) until `leave`."""

    def __init__(
        self, identity: Identity, ports: Ports, settings: NodeSettings, hooks: NodeHooks
    ) -> None:
        #: the current identity; `placed` updates its address, in case the host's has changed
        self.identity = placed(identity, ports.network)
        #: the node's manager; None on a worker
        self.manager: Manager | None = None
        #: the leader's newest message; None before the first session
        self.session: SessionMessage | None = None
        self._ports = ports
        self._settings = settings
        self._hooks = hooks
        get_identity = self._own

        def credentials() -> Credentials:
            return self.identity.credentials

        self._writer = IdentityWriter(identity, get_identity, ports, self._resend_description)
        # Each part is created after the parts that it calls.  A part that must call a later part
        # gets a method of the node as a callback.
        self.trust = Trust(get_identity, self._records, ports.clock, ports.crypto)
        #: the connections to managers
        self.links = ConnectionPool(ports.network, credentials, self.trust.judge_manager)
        #: the connections to nodes of any role
        self.peers = ConnectionPool(ports.network, credentials, self.trust.judge_node)
        self._listener = PeerListener(ports, credentials, self._serve, self.trust.is_over)
        self._manager_check = ManagerCheck(self.links)
        self.manager_picker = ManagerPicker(self.links, get_identity, self._manager, self._learn)
        self.renewal = CertificateRenewal(
            get_identity, self.keep, ports, self.links, self._leader, self._manager
        )
        self.gossip = new_gossip(self.identity, ports, self._gossip_changed, settings)
        self.gossip.on_suspicion = self._on_suspicion
        self._liveness = Liveness(self._on_liveness, self._answers)
        self._relocations = Relocations(lambda: self.identity.managers, self.peers, self._learn)
        self.planes = self._new_planes()
        #: drains outside clients from this node, and handles the floating address
        self.entrance = Entrance(
            ports,
            self.planes.proxy,
            self._call_node,
            identity.node_id,
            settings.facts.grants,
            self.planes.read_planes,
            call_host=self._call_host,
        )
        self.sampler = Sampler(ports, *self.planes.counters, lambda: self.agent.oom_kills.totals)
        self.collector = Collector(get_identity, self.peers, self.sampler)
        self.images = Images(ports, get_identity, self.links, self.peers, self._ask_leader)
        self._artifacts = Artifacts(
            ports, get_identity, self.links, self.peers, self.images, self._records
        )
        self._runner = Runner(
            ports,
            get_identity().node_id,
            self.peers,
            self._ask_leader,
            self._export,
            self.images.pre_pull,
            artifacts=self._artifacts,
            list_tasks=self._tasks,
            image_holder=self.images.held,
        )
        self._mirrors = self._runner.mirrors
        self.stamps = self._runner.stamps
        self.volumes = VolumeReports(
            ports.engine,
            get_identity,
            self.peers,
            ports.volume_files,
            self.stamps.remove,
            self._mirrors.list_slots,
        )
        self.take_overs = TakeOverCalls(
            ports, get_identity, self.peers, self.stamps.remove, self._runner.transfers
        )
        self._faults = NodeFaults(
            ports,
            identity.cluster_id,
            self.planes,
            self.take_overs.own,
            self._mirrors.list_faults,
            self.images.list_unrecorded,
        )
        self._inventory_source = InventorySource(ports.engine)
        self.inventory = InventoryCache(get_identity, self._records, self.peers)
        self.advertised_port = AdvertisedPort(get_identity, self._records, self.links, self.peers)
        #: runs the checks of `swarmd doctor`
        self.checker = Checker(
            ports,
            get_identity,
            self.peers,
            self.gossip.alive,
            self.planes,
            settings.state_dir,
            get_port_problem=lambda: self.advertised_port.problem,
        )
        #: keeps the logs of ended tasks
        self.keeper = Keeper(ports, settings.kept_logs, identity.cluster_id, self._tasks)
        self.images.manage_logs(self.keeper)
        self.log_search = Gatherer(ports, get_identity, self.peers, self.keeper)
        self.agent = self._new_agent()
        self._role_watcher = self._new_role_watcher()

    def _new_planes(self) -> DataPlanes:
        delivery = Delivery(
            managers=self.links,
            peers=self.peers,
            leader=self._leader,
            member=self.gossip.member,
            address_of=self._address_of,
        )
        node_id = self.identity.node_id
        settings = self._settings
        planes = DataPlanes(
            self._ports, self.links, node_id, settings.upstreams, delivery, self._resend_description
        )
        planes.tunnel.port = settings.facts.tunnel_port
        return planes

    def _new_agent(self) -> Agent:
        return Agent(
            AgentPorts.of(self._ports),
            AgentHooks(
                connect=self._connect,
                facts=self._facts,
                networks=NodeNetworks(
                    ready=self.planes.networks_ready,
                    drained=self.planes.drained,
                    requests_ended=self.planes.open_requests.wait,
                    is_last_and_idle=self.planes.is_last_and_idle,
                    ports_released=self.planes.proxy.await_release,
                    local=self.planes.local,
                ),
                fetch_image=self.images.fetch,
                on_session=self._on_session,
                on_local=self._on_local,
                on_engine=self._on_engine,
                on_standalone=self._on_standalone,
                before_removal=self._before_removal,
                list_faults=self._list_faults,
                guard_start=TaskStarts(self._ports, self._mirrors, self._tasks).guard,
                restore_folder=self._artifacts.restore_folder,
                admit=self._runner.admit,
                renew_leases=self.manager_picker.renew_leases,
            ),
            self._settings.agent,
            node_id=self.identity.node_id,
            cluster_id=self.identity.cluster_id,
        )

    def _list_faults(self) -> Iterator[Fault]:
        yield from self._faults.list_faults()
        yield from self.entrance.list_faults()
        yield from self.advertised_port.list_faults()
        yield from list_socket_faults(self._tasks(), self._settings.facts.held_socket)
        yield from list_state_faults(
            self._settings.state_dir,
            is_raft_short=self.manager is not None and self.manager.raft.is_short_of_room,
            is_agent_short=self.agent.is_short_of_room,
        )

    async def _before_removal(self, container_id: str) -> None:
        await self.take_overs.own.before_removal(container_id)
        await self.keeper.before_removal(container_id)

    def _new_role_watcher(self) -> RoleWatcher:
        witness = LivenessProbe(
            self._ports.network,
            self._own,
            dead=partial(list_dead, self.gossip),
            is_alive=partial(is_live, self.gossip),
        )
        hooks = RoleWatcherHooks(
            witness=witness,
            believes=self.trust.believes_member,
            check_manager=self._manager_check.check,
            announce=self._announce,
            meet=self.planes.meet,
            usage=self.collector.current,
            writers=self.volumes.collect_writers,
            volumes=self.volumes,
            handovers=(self.take_overs, self._hooks.api.forward),
            samples=partial(read_samples, self._own, self.peers, self.planes.proxy.samples),
            proxies=ProxyCalls(self._own, self.peers, self.planes.proxy.traffic.handlers),
            pull_on=self.images.pull_on,
            ensure_on=self.images.ensure_on,
            offer_on=self.images.offer_on,
            find_copy=self.images.copies.find,
            keep_built=self.images.keeping.run,
            renew_certificate=self.renewal.renew_now,
            on_change=self._hooks.on_change,
        )
        return RoleWatcher(
            self._own, self.keep_for_good, self._ports, self.links, hooks, self._settings.raft
        )

    # ---- getters through which the parts read what changes while the node runs

    def _own(self) -> Identity:
        return self.identity

    def _manager(self) -> Manager | None:
        return self.manager

    def _tasks(self) -> list[Local]:
        return self.agent.tasks()

    def _leader(self) -> str:
        return self.manager_picker.leader

    # ---- running

    async def run(self) -> None:
        """Run until cancelled.  Raises OSError if binding the port fails, or Raft's errors."""
        await self._listener.listen(Address(self.identity.listen_address))
        try:
            async with asyncio.TaskGroup() as group:
                group.create_task(self._role_watcher.run(self._on_manager))
                self.entrance.start(group, lambda: self.agent.is_removed)
                for name, run in (
                    ("links", self.links.run),
                    ("peers", self.peers.run),
                    ("gossip", self._gossip),
                    ("liveness", self._liveness.run),
                    ("relocations", self._relocations.run),
                    ("agent", self.agent.run),
                    ("certificate", self.renewal.run),
                    ("connections", self._listener.run),
                    ("identity", self._writer.run),
                    ("address", partial(follow_address, self._ports, self._own, self._move)),
                    ("advertised port", self.advertised_port.run),
                    ("data plane", self.planes.run),
                    ("usage", self.sampler.run),
                    ("inventory", self.inventory.run),
                    ("image pruning", self.images.prune),
                    ("volumes", self._runner.run),
                    ("mirrors", partial(self._mirrors.run, self._resend_description)),
                    ("stamps", partial(self.stamps.run, self.agent.get_engine_root)),
                    ("take-overs", self.take_overs.own.run),
                    ("writers", partial(self._faults.watch_writers, self._tasks)),
                    ("disk", partial(self._faults.watch_disk, self.agent.get_engine_root)),
                    ("kept logs", self.keeper.run),
                ):
                    group.create_task(self._ports.supervise(name, run))
        finally:
            self._listener.close()

    async def goodbye(self) -> None:
        """Announce a graceful stop, so that other nodes need not detect it."""
        async with asyncio.TaskGroup() as group:
            group.create_task(self.agent.goodbye())
            group.create_task(self.gossip.leave())

    def _on_local(self, containers: tuple[LocalContainer, ...]) -> None:
        self.planes.on_local(containers)
        self.sampler.on_local(containers)
        self.keeper.look()

    def _on_engine(self) -> None:
        self.planes.resync()
        self._mirrors.on_engine()
        self.images.built.on_engine()
        self._inventory_source.on_change()

    def _on_standalone(self) -> None:
        self.planes.on_standalone()
        self.stamps.on_containers_changed()
        self.images.held.on_containers_changed()
        self.take_overs.own.on_containers_changed()
        self._inventory_source.on_change()

    def _on_manager(self, manager: Manager | None) -> None:
        self.manager = manager
        if manager is not None:
            self._hooks.api.on_store(manager.store)
        self._hooks.on_change()

    def _resend_description(self) -> None:
        self.agent.describe_anew()

    def _facts(self) -> NodeFacts:
        written = self._writer.written
        crypto = self._ports.crypto
        fixed = self._faults.add_facts(self._mirrors.add_facts(self._settings.facts))
        return current_facts(fixed, self.identity, written, self.planes, crypto)

    def keep(self, identity: Identity) -> None:
        """Switch to this identity now, and save it in the background.

        A full disk does not end a session, because the node works from memory.
        """
        before = self.identity
        self.identity = identity
        self._role_watcher.changed.set()
        self._writer.write_soon()
        if identity.certificate != before.certificate:
            self.links.forget()
            self.peers.forget()
        if not identity.trusted.endswith(before.trusted):  # a new root is added at the front
            log.warning(
                "a former root certificate is not trusted any more: opening all connections again"
            )
            self._reconnect()

    async def keep_for_good(self, identity: Identity) -> None:
        """Like `keep`, but wait until the identity is on disk.  Raises OSError."""
        self.keep(identity)
        await self._writer.write(identity)

    # ---- the address and port at which other nodes connect

    async def _move(self, identity: Identity) -> None:
        """Switch to the identity's new address.

        Raises OSError, and changes nothing, if the address cannot be bound.
        """
        old = self.identity
        new = identity
        log.warning("the host's address changed", extra={"old": old.host, "new": new.host})
        if new.listen_address != old.listen_address:
            await self._listener.listen(Address(new.listen_address))
        self.keep(new)
        self.gossip.move(
            join_address(new.host, GOSSIP_PORT), gossip_address(Address(new.listen_address))
        )
        self._reconnect()

    def _reconnect(self) -> None:
        """Close all connections, so that they are opened again.

        After an address change, the old connections get no answers.  After a root certificate is
        distrusted, an old connection may belong to somebody who stole a certificate.
        """
        self._listener.hang_up()
        self.links.drop_all()
        self.peers.drop_all()
        if self.manager is not None:
            self.manager.raft.hang_up()

    async def _serve(self, connection: Connection) -> None:
        """Serve an incoming connection according to the purpose that its first frame names."""
        purpose = await connection.receive()
        if purpose == methods.RPC:
            await serve(connection, self._find_handler, self.trust.permit)
        elif purpose == methods.RAFT and self.manager is not None:
            self.trust.permit(methods.STEP, connection.peer)
            claimed_raft_id = (await connection.receive()).decode("ascii", "replace")
            await self.manager.attach(connection, claimed_raft_id)
        elif purpose == methods.API:
            await api_tunnel.admit(connection, self._settings.api_socket, self.trust.permit)
        elif purpose in self._runner.streams:
            permission, serve_stream = self._runner.streams[purpose]
            self.trust.permit(permission, connection.peer)
            await serve_stream(connection)

    def _find_handler(self, method: str) -> Handler | None:
        handlers: dict[str, Handler] = {
            methods.FORWARD: self._hooks.api.forward,
            methods.WITHDRAWN: self.planes.withdrawn,
            methods.OPEN_REQUESTS: self.planes.open_requests.answer,
            **self.planes.proxy.handlers,
            **self.entrance.handlers,
            methods.EXAMINE: self.checker.answer,
            methods.USAGE: self.sampler.answer,
            methods.SEARCH_LOGS: self.log_search.own.answer,
            **self.volumes.answers(),
            **self.take_overs.handlers,
            **self._runner.handlers,
            methods.INVENTORY: self._inventory_source.answer,
            **self.images.handlers,
            **self._artifacts.handlers,
            methods.SUMMON: self._on_announcement,
        }
        if self.manager is None:
            return handlers.get(method)
        handlers |= {
            methods.DISCOVER: self._hooks.api.discover,
            methods.CALL_BACK: self.advertised_port.call_back,
            **self._artifacts.manager_handlers,
        }
        return handlers.get(method) or self.manager.handlers.get(method)

    async def _export(self) -> bytes:
        if self.manager is None:
            raise UnavailableError("this node is no manager")
        return pack(await export(self.manager, self._ports.clock))

    async def _ask_leader(self, method: str, payload: bytes) -> bytes:
        leader = self.manager_picker.leader
        timeout_s = self._settings.agent.manager_call_s
        if not leader:
            raise UnavailableError("this node knows no leader")
        return await self.links.call(leader, method, payload, timeout_s=timeout_s)

    async def visit(self, node: NodeRecord) -> Connection:
        """Open a connection to another node's API.  Raises UnavailableError."""
        address = locate_port(self.identity, node.status.addr, node)
        try:
            return await self.peers.dial(address, methods.API, node_id=node.id)
        except UnavailableError as error:
            raise UnavailableError(f"{node.hostname} is not reached: {error}") from error

    async def _announce(self, host: str, announcement: LeaderAnnouncement) -> AnnouncementReply:
        """Send a leader's announcement to the node on `host`, and return its reply."""
        view = self._records()
        nodes = view.nodes().values() if view else ()
        nodes_on_host = (node for node in nodes if node.status.addr == host)
        address = locate_port(self.identity, host, next(nodes_on_host, None))
        answer = await self.peers.call(
            address, methods.SUMMON, pack(announcement), timeout_s=TOLD_S
        )
        return unpack(answer, AnnouncementReply)

    async def _on_announcement(self, peer: Peer, payload: bytes) -> bytes:
        """Handle an encoded `LeaderAnnouncement`, and return an encoded `AnnouncementReply`."""
        announcement = unpack(payload, LeaderAnnouncement)
        before = self.identity
        manager = self.manager
        if announcement.begun_at > before.begun_at:
            self._follow(announcement)
            # The node's current connections lead to managers of the former epoch.
            self.links.drop_all()
        elif announcement.begun_at < before.begun_at and manager is not None and manager.leading:
            # The sender is or was a leader in a former epoch.  Announce the current epoch to it.
            manager.leading.announcer.hear_of(peer.host)
        return pack(AnnouncementReply(managers=before.managers))

    def _follow(self, announcement: LeaderAnnouncement) -> None:
        """Follow a manager that has recovered the swarm, and discard the former epoch's state."""
        log.warning(
            "another manager recovered the swarm: this node follows it",
            extra={"managers": ",".join(manager.address for manager in announcement.managers)},
        )
        self.keep(following(self.identity, announcement, self._ports.random.token(RAFT_KEY_BYTES)))

    def _address_of(self, node: PlaneNode) -> str:
        return locate_plane_node(self.identity, node)

    async def _call_node(self, node_id: NodeID, method: str) -> bytes:
        if (node := self.planes.node(node_id)) is None:
            raise ConnectionError("its address is not known yet")
        return await self.peers.call(self._address_of(node), method, b"", timeout_s=None)

    async def _call_host(self, host: str, method: str) -> bytes:
        address = locate_port(self.identity, host, None)
        return await self.peers.call(address, method, b"", timeout_s=None)

    async def _answers(self, node_id: NodeID) -> bool:
        """Return whether the node answers at its address in the data plane."""
        node = self.planes.node(node_id)
        return node is not None and await self.peers.answers(self._address_of(node), node_id)

    def _records(self) -> View | None:
        """Return a view of the swarm's state, or None on a worker.

        The view is not a snapshot, so do not use it across an await.
        """
        return None if self.manager is None else self.manager.store.glance()

    # ---- the agent's session

    async def _connect(self) -> RpcDispatcher:
        # Wait for the tunnel's key.  If the node reported none, the others would close their
        # tunnels to it.
        await self.planes.tunnel.has_begun.wait()
        client = await self.manager_picker.connect()
        if self.identity.swarm_level < OLDEST_LEVEL and client.address != self.identity.own_door:
            await self._manager_check.check(client.address)
        return client

    def explain_mixture(self) -> str:
        """Return why versions before 0.6.0 keep this node from working, or "" if they do not."""
        if self.manager is not None and self.manager.old_nodes.refusal:
            return self.manager.old_nodes.refusal
        return self._manager_check.refusal if self.session is None else ""

    def _on_session(self, message: SessionMessage) -> bool:
        """Apply a session message, and return False if its sender belongs to a former epoch."""
        if message.begun_at < self.identity.begun_at:
            log.warning(
                "disconnecting from a manager that does not know that the swarm was recovered",
                extra={"at": self.manager_picker.leader},
            )
            self.links.drop(self.manager_picker.leader)
            return False
        if message.begun_at > self.identity.begun_at:
            self._follow(LeaderAnnouncement(begun_at=message.begun_at, managers=message.managers))
        self.session = message
        self._runner.follow_session(message)
        self.entrance.on_session(message)
        self.planes.on_session(self.manager_picker.leader, message)
        identity = apply_session(self.identity, message)
        if identity != self.identity:
            self.keep(identity)
            self.gossip.use_keys(keyring(identity.gossip_keys))
            self.gossip.join(seeds(self.identity))
        if message.role is not identity.role:
            self.renewal.renew_now()
        elif needs_renewal(identity.certificate, identity.trusted, self._ports.crypto):
            self.renewal.renew_soon()
        self._hooks.on_session()
        return True

    def _learn(self, managers: Sequence[ManagerAddress]) -> None:
        """Store a list of managers that was learned outside the session."""
        if tuple(managers) != self.identity.managers:
            self.keep(msgspec.structs.replace(self.identity, managers=tuple(managers)))

    # ---- gossip

    async def _gossip(self) -> None:
        self.gossip.join(seeds(self.identity))
        await self.gossip.run()

    def _gossip_changed(self, member: GossipMember) -> None:
        node_id = NodeID(member.node_id)
        has_left = member.status is Status.LEFT
        self._relocations.hear(member)
        self.planes.on_left(node_id, has_left=has_left)
        self._liveness.hear(node_id, is_alive=member.is_live)
        if not member.is_live and self.manager is not None and self.manager.leading is not None:
            self.manager.leading.dispatcher.suspect(node_id, has_left=has_left)

    def _on_suspicion(self, node_id: str) -> None:
        if self.manager is not None and self.manager.leading is not None:
            self.manager.leading.dispatcher.forewarn(NodeID(node_id))

    def _on_liveness(self, node_id: NodeID, is_alive: bool) -> None:
        self.planes.on_liveness(node_id, is_alive=is_alive)
        if self.manager_picker.on_liveness(node_id, is_alive=is_alive):
            self.agent.manager_heard()
