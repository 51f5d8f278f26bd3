"""What a manager adds to a node: the replicated store and, on the leader, the control loops.

Each term of leadership gets a new `LeaderLoops`, which ends with the term.
"""

import asyncio
import logging
from collections.abc import AsyncGenerator, Awaitable, Callable, Mapping, Sequence

import msgspec

from swarmd.agent.assigned import SpecKey
from swarmd.dataplane.withdrawal_delivery import Mailboxes
from swarmd.dispatcher.nodes import left
from swarmd.dispatcher.server import Dispatcher
from swarmd.errors import NoLeaderError, NotFoundError, NotPermittedError, SwarmError
from swarmd.images.pre_pull import planned_nodes
from swarmd.images.sources import Search, answer_needed, find_source, send_image
from swarmd.manager._lease_relay import LeaseRelay
from swarmd.manager._quorum_watch import QuorumWatch
from swarmd.manager.ca_server import Authority
from swarmd.manager.hooks import ManagerHooks
from swarmd.manager.leader_loops import LeaderLoops
from swarmd.manager.raft_join import EnlistCall, demand_level, enlisted_member
from swarmd.manager.raft_membership import remembering
from swarmd.manager.recovered_records import first_changes
from swarmd.manager.secret_keys import SecretKeys
from swarmd.manager.signer import Signer
from swarmd.manager.timekeeper import Timekeeper
from swarmd.manager.witness import choose_successor
from swarmd.model.assignment import ManagerAddress
from swarmd.model.ids import NodeID, RequestID
from swarmd.model.node import Role
from swarmd.net.serve import Handler
from swarmd.peers import methods
from swarmd.peers.identity import Identity
from swarmd.peers.manager_picker import Directory
from swarmd.peers.pool import ConnectionPool
from swarmd.ports import Connection, Peer, Timestamp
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

FORWARD_S = 20.0


class RaftLog:
    """Adapts Raft to `store.Log`, and translates Raft's errors for API clients."""

    def __init__(self, raft: RaftDriver) -> None:
        self._raft = raft

    async def propose(self, command: bytes) -> bytes:
        """As `store.Log.propose`."""
        try:
            return await self._raft.propose(command)
        except RefusedError as error:
            raise _in_docker_s_words(error) from error

    async def barrier(self) -> int:
        """As `store.Log.barrier`."""
        try:
            return await self._raft.barrier()
        except RefusedError as error:
            raise _in_docker_s_words(error) from error

    def leading_term(self) -> int | None:
        """As `store.Log.leading_term`."""
        return self._raft.leading_term()


def _in_docker_s_words(error: RefusedError) -> SwarmError:
    return NoLeaderError() if isinstance(error, NotLeaderError) else error


class Manager:
    """The manager half of a node; runs until the node is no manager any more."""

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
        self.issuing = Signer(ports, hooks.credentials)
        self.authority = Authority(
            self.store, ports.crypto, self.issuing, self.call_leader, self.is_leader
        )
        self.store.watch(self._follow_settings)
        self.leading: LeaderLoops | None = None
        self._changed = asyncio.Event()
        #: who led when that was last heard
        self._known_leader: RaftID | None = None
        #: the term in which this manager led then, if it did
        self._known_term: int | None = None
        #: no former manager may speak for a member before the records say that it is one no more
        self._is_closed = identity.is_beginning_anew
        #: the calls that only managers answer
        self.handlers = self._handlers()

    # ---- running

    async def run(self) -> None:
        """Run the manager until cancelled.  Fatal errors of the Raft member propagate."""
        self.raft.subscribe(self._on_raft)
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
            term = await self._until_leading()
            log.info("this manager is now the leader", extra={"term": term})
            async with asyncio.TaskGroup() as group:
                # Everything that earlier leaders acknowledged is here before anything is decided.
                if not await self._has_caught_up(term):
                    continue
                node = self._hooks.node
                resets = self.store.resets
                leading = LeaderLoops(self.store, self.raft, self._ports, term, node)
                await self._begin_anew()
                self.leading = leading
                self._hooks.node.on_change()
                task = group.create_task(leading.run())
                try:
                    await self._until_deposed(term, resets)
                finally:
                    self.leading = None
                    leading.dispatcher.end()
                    task.cancel()
            log.info("this manager is no longer the leader", extra={"term": term})

    async def _has_caught_up(self, term: int) -> bool:
        """False if the term ended before; while no majority answers it is asked again."""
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

    async def _begin_anew(self) -> None:
        """If that is what this manager does: before anything else is decided."""
        if not self._is_closed:
            return
        write = Write(
            request_id=RequestID(""),
            principal="init",
            decide=lambda view, now: first_changes(view, self._identity, now),
        )
        await self.store.write(write)
        await self._hooks.on_begun()
        self._is_closed = False
        log.warning("this manager recovered the swarm: all other managers are workers now")

    async def _until_leading(self) -> int:
        while (term := self.raft.leading_term()) is None:
            self._changed.clear()
            await self._changed.wait()
        return term

    async def _until_deposed(self, term: int, resets: int) -> None:
        """A reset of cluster time ends the loops too, because they keep times in memory."""
        with self.store.ringing(Kind.CLUSTER, self._changed.set):
            while self.raft.leading_term() == term and self.store.resets == resets:
                self._changed.clear()
                await self._changed.wait()

    def _on_raft(self) -> None:
        """Calls at a deposed leader are given up for the new one: its host may have no power."""
        term = self.raft.leading_term()
        if term is None or term != self._known_term:  # not for each commit of a leader
            self._known_term = term
            self._changed.set()
        leader = self.raft.leader
        if leader is not None and leader != self._known_leader:
            old = self._place_of(self._known_leader) if self._known_leader else None
            if old is not None:
                self._links.drop(old.address)
            self._known_leader = leader
        self._hooks.node.on_change()

    def _follow_settings(self, touched: Sequence[Touched] | None) -> None:
        """The operator's settings of Raft; the times of elections hold from start to end."""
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
        """The voters as this manager sees them."""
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
        """The manager to hand over to, other than a witness; None leaves the choice to Raft."""
        return choose_successor(self.store.glance(), self.raft.status())

    def leader_address(self) -> str:
        """Where the leader listens.  Raises NoLeaderError."""
        leader = self.raft.leader
        place = self._place_of(leader) if leader else None
        if place is None:
            raise NoLeaderError
        return place.address

    async def call_leader(self, method: str, payload: bytes) -> bytes:
        """Forward a call to the leader.  Raises NoLeaderError, or the leader's error."""
        if self.raft.leading_term() is not None:
            raise NoLeaderError  # not caught up yet
        return await self._links.call(
            self.leader_address(), method, payload, timeout_s=FORWARD_S, is_write=True
        )

    # ---- raft's connections

    def _place_of(self, raft_id: str) -> ManagerAddress | None:
        """Whose disk it is, and where; None if neither the records nor the last session tell."""
        places = (*managers_of(self.store.glance()), *self._hooks.known_managers())
        return next((place for place in places if place.raft_id == raft_id), None)

    async def _dial(self, raft_id: RaftID) -> Connection:
        place = self._place_of(raft_id)
        if place is None:
            raise NotFoundError("raft member", raft_id)
        connection = await self._links.dial(place.address, methods.RAFT, node_id=place.node_id)
        connection.send(self._identity.raft_id.encode())
        return connection

    async def attach(self, connection: Connection, claimed: str) -> None:
        """Serve a peer's Raft connection.  Raises NotPermittedError if `claimed` is another's.

        An unknown member id is accepted.  A lagging follower does not know the new id of a node
        that was promoted again, and may have to learn it from that node.
        """
        if self._is_closed:
            raise NotPermittedError("this manager is recovering the swarm as its only manager")
        place = self._place_of(claimed)
        node_id = connection.peer.node_id
        if place is not None and place.node_id != node_id:
            raise NotPermittedError(
                f"node {node_id} claims to be raft member {claimed}, which is {place.node_id}"
            )
        await self.raft.attach(RaftID(claimed), connection)

    # ---- calls

    def _handlers(self) -> Mapping[str, Handler]:
        mailboxes = Mailboxes()
        relay = LeaseRelay(self._links, self.is_leader, self.leader_address, self._renew_leases)
        return {
            **relay.handlers(),
            methods.ROOT: self.authority.root,
            methods.JOIN: self.authority.join,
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
            methods.ORDER: self._operate(Operations.order),
            methods.REPORT_OPERATION: self._operate(Operations.report),
            methods.REPORT_ROUND: self._operate(Operations.report_round),
            methods.REPORT_IMAGES: self._operate(Operations.report_images),
            methods.REPORT_STAMPS: self._operate(Operations.report_stamps),
            methods.REPORT_LOST_SAVES: self._operate(Operations.report_lost_saves),
            methods.DEPART: self._operate(Operations.depart),
            methods.EVACUATE: self._operate(Operations.evacuate),
            methods.NEEDED_IMAGES: self._needed_images,
            methods.COPY_IMAGE: self._copy_image,
            methods.FIND_IMAGE: self._find_image,
            methods.PRE_PULL_NODES: self._pre_pull_nodes,
            methods.HEARTBEAT: self._call(Dispatcher.heartbeat),
            methods.GOODBYE: self._call(Dispatcher.goodbye),
            methods.DESCRIBE: self._call(Dispatcher.describe),
            methods.PAYLOAD: self._call(Dispatcher.payload),
            methods.REPORT: self._call(Dispatcher.report),
            methods.ATTACH: self._call(Dispatcher.attach),
            methods.CONTAINERS: self._call(Dispatcher.containers),
            methods.PUBLISH_LOGS: self._call(Dispatcher.publish_logs),
            methods.SESSION: self._stream(self._session),
            methods.ASSIGNMENTS: self._stream(Dispatcher.assignments),
            methods.DATA_PLANE: self._stream(Dispatcher.data_plane),
            methods.RESUME_PLANE: self._stream(Dispatcher.resume_plane),
            methods.LOG_SUBSCRIPTIONS: self._stream(Dispatcher.log_subscriptions),
        }

    def _session(
        self, dispatcher: Dispatcher, peer: Peer, payload: bytes
    ) -> AsyncGenerator[bytes, None]:
        """This manager's own agent comes by a way of its own where others need a public address."""
        own = self._identity
        if peer.node_id == own.node_id and not own.is_address_own:
            peer = msgspec.structs.replace(peer, host=own.host)
        return dispatcher.session(peer, payload)

    def _loops(self) -> LeaderLoops:
        """Those of the present term.  Raises NoLeaderError if this manager does not lead."""
        if self.leading is None:
            raise NoLeaderError
        return self.leading

    def _call(self, answer: Callable[[Dispatcher, Peer, bytes], Awaitable[bytes]]) -> Handler:
        """A call that the present term's dispatcher answers."""

        def handler(peer: Peer, payload: bytes) -> Awaitable[bytes]:
            return answer(self._loops().dispatcher, peer, payload)

        return handler

    def _operate(self, answer: Callable[[Operations, Peer, bytes], Awaitable[bytes]]) -> Handler:
        """A call that the present term's volume operations answer."""
        return lambda peer, payload: answer(self._loops().operations, peer, payload)

    def _stream(
        self, start: Callable[[Dispatcher, Peer, bytes], AsyncGenerator[bytes, None]]
    ) -> Handler:
        """A stream of the present leader's; it ends with the term."""

        async def handler(peer: Peer, payload: bytes) -> AsyncGenerator[bytes, None]:
            items = start(self._loops().dispatcher, peer, payload)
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
        await self._loops().autoscaling.wake(payload.decode("ascii", "replace"))
        return b""

    async def _routes(self, peer: Peer, payload: bytes) -> bytes:
        return await self._loops().routes.answer(peer, payload)

    async def _renew_leases(self, node_id: NodeID, payload: bytes) -> bytes:
        return await self._loops().operations.renew_leases(node_id, payload)

    async def _needed_images(self, _peer: Peer, payload: bytes) -> bytes:
        if self.leading is None:
            raise NoLeaderError
        return answer_needed(self.store.view(), payload)

    def _copy_image(self, peer: Peer, payload: bytes) -> AsyncGenerator[bytes, None]:
        view = self.store.view()
        find_copy = self._hooks.node.find_copy
        return send_image(
            self._ports.engine, view, self._planned, peer, payload, find_copy=find_copy
        )

    async def _find_image(self, peer: Peer, payload: bytes) -> bytes:
        view = self.store.view()
        search = unpack(payload, Search)
        offer_on = self._hooks.node.offer_on
        random = self._ports.random
        source = await find_source(view, self._planned, offer_on, random, peer.node_id, search)
        return pack(source) if source else b""

    async def _pre_pull_nodes(self, _peer: Peer, payload: bytes) -> bytes:
        return pack(self._loops().pre_pulls.planned(unpack(payload, Search).version))

    async def _planned(self, key: SpecKey) -> Sequence[str]:
        if self.leading is not None:
            return self.leading.pre_pulls.planned(key)
        view = self.store.view()
        request = pack(Search(version=key))
        try:
            return unpack(await self.call_leader(methods.PRE_PULL_NODES, request), list[str])
        except NotPermittedError:  # an older leader does not have this call
            return list(await planned_nodes(view, view.services()[key[0]], self.store.now()))

    async def _enlist(self, peer: Peer, payload: bytes) -> bytes:
        if self.leading is None:
            raise NoLeaderError  # the leader wants to see the node's own certificate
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
            if node.role is not Role.MANAGER:  # demoted, and has not heard of it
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
        """The node has left: its member goes at once, and its tasks move."""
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
