"""What a manager adds to a node: the replicated store and, on the leader, the control loops.

Each term of leadership gets a new `LeaderLoops`, which ends with the term.
"""

import asyncio
import logging
from collections.abc import AsyncGenerator, Awaitable, Callable, Mapping, Sequence
from functools import partial

import msgspec

from swarmd.agent.assigned import SpecKey
from swarmd.dataplane.withdrawal_delivery import Mailboxes
from swarmd.dispatcher.nodes import left
from swarmd.dispatcher.server import Dispatcher
from swarmd.errors import NoLeaderError, NotFoundError, NotPermittedError, SwarmError
from swarmd.images.sources import Search, answer_needed, find_source, send_image
from swarmd.manager._lease_relay import LeaseRelay
from swarmd.manager._quorum_watch import QuorumWatch
from swarmd.manager.ca_server import Authority
from swarmd.manager.hooks import ManagerHooks
from swarmd.manager.join_tunnels import answer_meet
from swarmd.manager.leader_loops import LeaderLoops
from swarmd.manager.old_nodes import OldNodes
from swarmd.manager.raft_join import EnlistCall, demand_level, enlisted_member
from swarmd.manager.raft_membership import remembering
from swarmd.manager.recovered_records import first_changes
from swarmd.manager.secret_keys import SecretKeys
from swarmd.manager.signer import Signer
from swarmd.manager.timekeeper import Timekeeper
from swarmd.manager.witness import choose_successor
from swarmd.model.assignment import ManagerAddress, SessionRequest
from swarmd.model.features import OLDEST_LEVEL
from swarmd.model.ids import NodeID, RequestID
from swarmd.model.node import Role
from swarmd.net.addresses import join_address, split_address
from swarmd.net.serve import Handler
from swarmd.peers import methods
from swarmd.peers.identity import Identity
from swarmd.peers.manager_picker import Directory
from swarmd.peers.pool import ConnectionPool
from swarmd.ports import Address, Connection, Peer, Timestamp
from swarmd.ports.bundle import Ports
from swarmd.raft.interface import NotLeaderError, RaftConfig, RaftID, RefusedError
from swarmd.raft.member import RaftDriver, RaftPorts
from swarmd.raft.seal import KeySealer
from swarmd.store.apply import Touched, touches
from swarmd.store.entry import Change, Kind, PutNode
from swarmd.store.find import managers_of
from swarmd.store.sequencer import Write
from swarmd.store.store import Store
from swarmd.store.view import View
from swarmd.volumes.loop import Operations
from swarmd.wire.node import ManagerStatus
from swarmd.wire.packed import pack, unpack

log = logging.getLogger(__name__)

#: The timeout of a call that is forwarded to the leader.
FORWARD_S = 20.0


class RaftLog:
    """Adapts Raft to `store.Log`, and translates Raft's errors for API clients."""

    def __init__(self, raft: RaftDriver) -> None:
        self._raft = raft

    async def propose(self, command: bytes) -> bytes:
        """Implement `store.Log.propose`."""
        try:
            return await self._raft.propose(command)
        except RefusedError as error:
            raise _to_api_error(error) from error

    async def barrier(self) -> int:
        """Implement `store.Log.barrier`."""
        try:
            return await self._raft.barrier()
        except RefusedError as error:
            raise _to_api_error(error) from error

    def leading_term(self) -> int | None:
        """Implement `store.Log.leading_term`."""
        return self._raft.leading_term()


def _to_api_error(error: RefusedError) -> SwarmError:
    return NoLeaderError() if isinstance(error, NotLeaderError) else error


class Manager:
    """The manager half of a node.  It runs until the node stops being a manager."""

    def __init__(
        self,
        identity: Identity,
        ports: Ports,
        links: ConnectionPool,
        hooks: ManagerHooks,
        config: RaftConfig,
    ) -> None:
        self._identity = identity
        self._ports = ports
        self._links = links
        self._hooks = hooks
        self.store = Store(ports.clock, identity.node_id)
        self.raft = RaftDriver(
            RaftID(identity.raft_id),
            RaftPorts(
                clock=ports.clock,
                random=ports.random,
                disk=ports.disk,
                sealer=KeySealer(ports.crypto, identity.raft_key, identity.former_raft_key),
                dial=self._dial,
                believes=hooks.node.believes,
            ),
            self.store,
            config,
        )
        self.timekeeper = Timekeeper(self.store, self.raft, ports.clock, links)
        self.store.time_source = self.timekeeper
        self.quorum = QuorumWatch(self.store, self.raft, ports, links)
        self.old_nodes = OldNodes(self.store, self.raft, ports.clock)
        self.issuing = Signer(ports, hooks.credentials)
        self.authority = Authority(
            self.store, ports.crypto, self.issuing, self.call_leader, self.is_leader
        )
        self.store.watch(self._apply_raft_settings)
        self.leading: LeaderLoops | None = None
        self._changed = asyncio.Event()
        #: the leader, as of the last change in Raft
        self._known_leader: RaftID | None = None
        #: the term in which this manager was leading at that time, if it was
        self._known_term: int | None = None
        #: True until a recovery is recorded.  Raft connections are refused meanwhile, because a
        #: former manager could speak for a member until the records show its demotion.
        self._is_recovering = identity.is_beginning_anew
        #: the calls that only managers answer
        self.handlers = self._build_handlers()

    # ---- running

    async def run(self) -> None:
        """Run the manager until cancelled.  Fatal errors of the Raft member propagate."""
        self.raft.subscribe(self._on_raft_change)
        async with asyncio.TaskGroup() as group:
            group.create_task(self.raft.run())
            group.create_task(
                self._ports.supervise("store", lambda: self.store.run(RaftLog(self.raft)))
            )
            keys = SecretKeys(self.store, self.raft)
            group.create_task(self._ports.supervise("secret keys", keys.run))
            group.create_task(self._ports.supervise("leading", self._lead))
            group.create_task(self._ports.supervise("clocks", self.timekeeper.run))
            group.create_task(self._ports.supervise("quorum", self.quorum.run))

    async def _lead(self) -> None:
        while True:
            term = await self._wait_until_leading()
            log.info("this manager is now the leader", extra={"term": term})
            async with asyncio.TaskGroup() as group:
                # Apply all that earlier leaders have acknowledged before deciding anything.
                if not await self._catch_up(term):
                    continue
                if not (self._is_recovering or await self.old_nodes.take_up(term)):
                    continue
                node_hooks = self._hooks.node
                resets = self.store.resets
                leading = LeaderLoops(self.store, self.raft, self._ports, term, node_hooks)
                await self._record_recovery()
                self.leading = leading
                self._hooks.node.on_change()
                task = group.create_task(leading.run())
                try:
                    await self._wait_until_deposed(term, resets)
                finally:
                    self.leading = None
                    leading.dispatcher.end()
                    task.cancel()
            log.info("this manager is no longer the leader", extra={"term": term})

    async def _catch_up(self, term: int) -> bool:
        """Apply the log and synchronize the time.  Return False if the term ends before that.

        While no majority answers, this keeps trying.
        """
        while self.raft.leading_term() == term:
            try:
                await self.raft.barrier()
            except SwarmError as error:
                log.info(
                    "the new leader could not confirm its log with a majority, trying again",
                    extra={"term": term, "reason": str(error)},
                )
            else:
                await self.timekeeper.synchronize()
                return self.raft.leading_term() == term
        return False

    async def _record_recovery(self) -> None:
        """If this manager is recovering the swarm, record that before anything else is decided."""
        if not self._is_recovering:
            return
        write = Write(
            request_id=RequestID(""),
            principal="init",
            decide=lambda view, now: first_changes(view, self._identity, now),
        )
        await self.store.write(write)
        await self._hooks.on_begun()
        self._is_recovering = False
        log.warning("this manager recovered the swarm: all other managers are workers now")

    async def _wait_until_leading(self) -> int:
        while (term := self.raft.leading_term()) is None:
            self._changed.clear()
            await self._changed.wait()
        return term

    async def _wait_until_deposed(self, term: int, resets: int) -> None:
        """Wait until the term ends, or cluster time is reset.

        A reset ends the loops too, because they keep times in memory.
        """
        with self.store.ringing(Kind.CLUSTER, self._changed.set):
            while self.raft.leading_term() == term and self.store.resets == resets:
                self._changed.clear()
                await self._changed.wait()

    def _on_raft_change(self) -> None:
        """Wake the waiters, and drop the connections to a deposed leader.

        The former leader's host may have lost power.  Calls to it would then hang, so they are
        ended, and can be repeated at the new leader.
        """
        term = self.raft.leading_term()
        if term is None or term != self._known_term:  # skip mere commits within one term
            self._known_term = term
            self._changed.set()
        leader = self.raft.leader
        if leader is not None and leader != self._known_leader:
            former_leader = self._find_manager(self._known_leader) if self._known_leader else None
            if former_leader is not None:
                self._links.drop(former_leader.address)
            self._known_leader = leader
        self._hooks.node.on_change()

    def _apply_raft_settings(self, touched: Sequence[Touched] | None) -> None:
        """Apply the swarm's Raft settings.  Election timeouts do not change while Raft runs."""
        cluster = self.store.glance().cluster
        if cluster is None or not touches(touched, Kind.CLUSTER):
            return
        settings = cluster.spec.raft
        self.raft.configure(
            snapshot_interval=settings.snapshot_interval,
            keep_entries=settings.log_entries_for_slow_followers,
            old_snapshots=settings.keep_old_snapshots,
        )

    # ---- who leads

    def is_leader(self) -> bool:
        """Whether this manager is the leader and has caught up with the log."""
        return self.leading is not None

    def hears_leader(self) -> bool:
        """Whether this manager knows of a leader that was active a moment ago."""
        return self.raft.hears_leader

    def list_statuses(self) -> Mapping[NodeID, ManagerStatus]:
        """Return the status of each voter, as this manager sees it."""
        status = self.raft.status()
        members = {member.id: member for member in status.members}
        statuses = {}
        for node in self.store.view().nodes().values():
            if node.member is None or node.member.is_learner:
                continue
            member = members.get(node.member.raft_id)  # type: ignore[call-overload]  # RaftID is a str
            is_self = node.member.raft_id == status.id
            statuses[node.id] = ManagerStatus(
                is_leader=node.member.raft_id == status.leader,
                is_reachable=is_self or (member is not None and member.is_connected),
            )
        return statuses

    def choose_successor(self) -> RaftID | None:
        """Return a manager to hand over to that is not a witness, or None to let Raft choose."""
        return choose_successor(self.store.glance(), self.raft.status())

    def leader_address(self) -> str:
        """Return the address at which the leader listens.  Raises NoLeaderError."""
        leader = self.raft.leader
        manager = self._find_manager(leader) if leader else None
        if manager is None:
            raise NoLeaderError
        return manager.address

    async def call_leader(self, method: str, payload: bytes) -> bytes:
        """Forward a call to the leader.  Raises NoLeaderError, or the leader's error."""
        if self.raft.leading_term() is not None:
            raise NoLeaderError  # not caught up yet
        return await self._links.call(
            self.leader_address(), method, payload, timeout_s=FORWARD_S, is_write=True
        )

    # ---- raft's connections

    def _find_manager(self, raft_id: str) -> ManagerAddress | None:
        """Return a Raft member's node and address, from the records or the last session."""
        managers = (*managers_of(self.store.glance()), *self._hooks.known_managers())
        return next((manager for manager in managers if manager.raft_id == raft_id), None)

    async def _dial(self, raft_id: RaftID) -> Connection:
        manager = self._find_manager(raft_id)
        if manager is None:
            raise NotFoundError("raft member", raft_id)
        if self._may_be_too_old(manager.node_id):
            await self._hooks.node.check_manager(manager.address)
        connection = await self._links.dial(manager.address, methods.RAFT, node_id=manager.node_id)
        connection.send(self._identity.raft_id.encode())
        return connection

    def _may_be_too_old(self, node_id: str) -> bool:
        """Whether nothing shows yet that this other manager runs 0.6.0 or later."""
        view = self.store.glance()
        swarm_level = view.cluster.feature_level if view.cluster else 0
        if max(swarm_level, self._identity.swarm_level) < OLDEST_LEVEL:
            return True
        node = view.node(node_id)
        return bool(node and node.member and node.member.feature_level < OLDEST_LEVEL)

    async def attach(self, connection: Connection, claimed: str) -> None:
        """Serve a peer's Raft connection.  `claimed` is the member id that the peer has sent.

        Raises NotPermittedError if that id belongs to another node.  An unknown id is accepted.  A
        lagging follower does not know the new id of a node that was promoted again, and may have to
        learn it from that node.  Raises UnavailableError for a version before 0.6.0.
        """
        if self._is_recovering:
            raise NotPermittedError("this manager is recovering the swarm as its only manager")
        manager = self._find_manager(claimed)
        node_id = connection.peer.node_id
        if manager is not None and manager.node_id != node_id:
            raise NotPermittedError(
                f"node {node_id} claims to be raft member {claimed}, which is {manager.node_id}"
            )
        if self._may_be_too_old(node_id):
            port = split_address(Address(self._identity.advertise_address))[1]
            address = manager.address if manager else join_address(connection.peer.host, port)
            await self._hooks.node.check_manager(address)
        await self.raft.attach(RaftID(claimed), connection)

    # ---- calls

    def _build_handlers(self) -> Mapping[str, Handler]:
        mailboxes = Mailboxes()
        relay = LeaseRelay(self._links, self.is_leader, self.leader_address, self._renew_leases)
        return {
            **relay.handlers(),
            methods.ROOT: self.authority.root,
            methods.JOIN: self.authority.join,
            methods.MEET: partial(answer_meet, self.store, self._hooks.node.meet),
            methods.RENEW: self.authority.renew,
            methods.LOCK: self.authority.lock,
            methods.MANAGERS: self._managers,
            methods.CLOCK: self.timekeeper.answer,
            methods.QUORUM: self.quorum.answer,
            methods.ENLIST: self._enlist,
            methods.RETIRE: self._retire,
            methods.POST_MAILBOX: mailboxes.post,
            methods.POLL_MAILBOX: mailboxes.poll,
            methods.WAKE: self._wake,
            methods.ROUTES: self._routes,
            methods.ORDER: self._operations_call(Operations.order),
            methods.REPORT_OPERATION: self._operations_call(Operations.report),
            methods.REPORT_ROUND: self._operations_call(Operations.report_round),
            methods.REPORT_IMAGES: self._operations_call(Operations.report_images),
            methods.REPORT_STAMPS: self._operations_call(Operations.report_stamps),
            methods.REPORT_LOST_SAVES: self._operations_call(Operations.report_lost_saves),
            methods.DEPART: self._operations_call(Operations.depart),
            methods.EVACUATE: self._operations_call(Operations.evacuate),
            methods.NEEDED_IMAGES: self._needed_images,
            methods.COPY_IMAGE: self._copy_image,
            methods.FIND_IMAGE: self._find_image,
            methods.PRE_PULL_NODES: self._pre_pull_nodes,
            methods.HEARTBEAT: self._dispatcher_call(Dispatcher.heartbeat),
            methods.GOODBYE: self._dispatcher_call(Dispatcher.goodbye),
            methods.DESCRIBE: self._dispatcher_call(Dispatcher.describe),
            methods.PAYLOAD: self._dispatcher_call(Dispatcher.payload),
            methods.REPORT: self._dispatcher_call(Dispatcher.report),
            methods.ATTACH: self._dispatcher_call(Dispatcher.attach),
            methods.CONTAINERS: self._dispatcher_call(Dispatcher.containers),
            methods.PUBLISH_LOGS: self._dispatcher_call(Dispatcher.publish_logs),
            methods.SESSION: self._admit_session,
            methods.ASSIGNMENTS: self._dispatcher_stream(Dispatcher.assignments),
            methods.DATA_PLANE: self._dispatcher_stream(Dispatcher.data_plane),
            methods.RESUME_PLANE: self._dispatcher_stream(Dispatcher.resume_plane),
            methods.LOG_SUBSCRIPTIONS: self._dispatcher_stream(Dispatcher.log_subscriptions),
        }

    def _admit_session(
        self, peer: Peer, payload: bytes
    ) -> Awaitable[bytes] | AsyncGenerator[bytes]:
        """Open a session, unless the node is too old.  Even a leader that waits hears its level."""
        if self.raft.leading_term() is not None:
            level = unpack(payload, SessionRequest).description.feature_level
            self.old_nodes.admit(peer.node_id, level)
        return self._dispatcher_stream(self._session)(peer, payload)

    def _session(self, dispatcher: Dispatcher, peer: Peer, payload: bytes) -> AsyncGenerator[bytes]:
        """Open a session.

        This manager's own agent connects locally, so it is recorded with the host's public address,
        which other nodes need.
        """
        own = self._identity
        if peer.node_id == own.node_id and not own.is_address_own:
            peer = msgspec.structs.replace(peer, host=own.host)
        return dispatcher.session(peer, payload)

    def _require_loops(self) -> LeaderLoops:
        """Return the current term's loops.  Raises NoLeaderError unless this manager leads."""
        if self.leading is None:
            raise NoLeaderError
        return self.leading

    def _dispatcher_call(
        self, answer: Callable[[Dispatcher, Peer, bytes], Awaitable[bytes]]
    ) -> Handler:
        """Return a handler that passes a call to the current term's dispatcher."""

        def handler(peer: Peer, payload: bytes) -> Awaitable[bytes]:
            return answer(self._require_loops().dispatcher, peer, payload)

        return handler

    def _operations_call(
        self, answer: Callable[[Operations, Peer, bytes], Awaitable[bytes]]
    ) -> Handler:
        """Return a handler that passes a call to the current term's volume operations."""
        return lambda peer, payload: answer(self._require_loops().operations, peer, payload)

    def _dispatcher_stream(
        self, start: Callable[[Dispatcher, Peer, bytes], AsyncGenerator[bytes]]
    ) -> Handler:
        """Return a handler for a stream of the current dispatcher.  It ends with the term."""

        async def handler(peer: Peer, payload: bytes) -> AsyncGenerator[bytes]:
            items = start(self._require_loops().dispatcher, peer, payload)
            try:
                async for item in items:
                    yield item
            finally:
                await items.aclose()

        return handler

    async def _managers(self, _peer: Peer, _payload: bytes) -> bytes:
        try:
            leader = self.leader_address()
        except NoLeaderError:
            leader = ""
        return pack(Directory(leader=leader, managers=managers_of(self.store.view())))

    async def _wake(self, _peer: Peer, payload: bytes) -> bytes:
        await self._require_loops().autoscaling.wake(payload.decode("ascii", "replace"))
        return b""

    async def _routes(self, peer: Peer, payload: bytes) -> bytes:
        return await self._require_loops().routes.answer(peer, payload)

    async def _renew_leases(self, node_id: NodeID, payload: bytes) -> bytes:
        return await self._require_loops().operations.renew_leases(node_id, payload)

    async def _needed_images(self, _peer: Peer, payload: bytes) -> bytes:
        if self.leading is None:
            raise NoLeaderError
        return answer_needed(self.store.view(), payload)

    def _copy_image(self, peer: Peer, payload: bytes) -> AsyncGenerator[bytes]:
        view = self.store.view()
        find_copy = self._hooks.node.find_copy
        return send_image(
            self._ports.engine, view, self._list_pre_pull_nodes, peer, payload, find_copy=find_copy
        )

    async def _find_image(self, peer: Peer, payload: bytes) -> bytes:
        view = self.store.view()
        search = unpack(payload, Search)
        offer_on = self._hooks.node.offer_on
        random = self._ports.random
        source = await find_source(
            view, self._list_pre_pull_nodes, offer_on, random, peer.node_id, search
        )
        return pack(source) if source else b""

    async def _pre_pull_nodes(self, _peer: Peer, payload: bytes) -> bytes:
        return pack(self._require_loops().pre_pulls.planned(unpack(payload, Search).version))

    async def _list_pre_pull_nodes(self, key: SpecKey) -> Sequence[str]:
        if self.leading is not None:
            return self.leading.pre_pulls.planned(key)
        request = pack(Search(version=key))
        return unpack(await self.call_leader(methods.PRE_PULL_NODES, request), list[str])

    async def _enlist(self, peer: Peer, payload: bytes) -> bytes:
        if self.leading is None:
            # The call is not forwarded, because the leader must see the node's own certificate.
            raise NoLeaderError
        await self.enlist(peer.node_id, unpack(payload, EnlistCall))
        return b""

    async def enlist(self, node_id: str, call: EnlistCall) -> None:
        """As leader, record a node's Raft id, address and feature level.

        Raises NotFoundError, NoLeaderError, or NotPermittedError if it may not be a member.
        """

        def decide(view: View, _: Timestamp) -> Sequence[Change]:
            node = view.node(node_id)
            if node is None:
                raise NotFoundError("node", node_id)
            if node.role is not Role.MANAGER:  # it was demoted, and does not know that yet
                raise NotPermittedError(f"node {node_id} is no longer a manager")
            demand_level(view, node_id, call.feature_level)
            member = enlisted_member(node.member, call)
            if member == node.member:
                return ()
            return [PutNode(record=msgspec.structs.replace(node, member=member))]

        await self.store.write(Write(request_id=RequestID(""), principal=node_id, decide=decide))

    def is_enlisted(self, call: EnlistCall) -> bool:
        """Whether the local copy of this node's record already matches `call`."""
        node = self.store.glance().node(self._identity.node_id)
        member = None if node is None else node.member
        return member is not None and enlisted_member(member, call) == member

    async def _retire(self, peer: Peer, _payload: bytes) -> bytes:
        """Handle a node's leave: remove its Raft member at once, and let its tasks move."""
        if self.leading is None:
            raise NoLeaderError
        node_id = NodeID(peer.node_id)
        node = self.store.view().node(node_id)
        if node is not None and node.member is not None:
            await self.raft.remove(RaftID(node.member.raft_id))
        await self.store.write(
            Write(
                request_id=RequestID(""),
                principal=peer.node_id,
                decide=lambda view, now: remembering(view, left(view, node_id, now), now),
            )
        )
        return b""
