"""The dispatcher: the leader's side of the agents' sessions.

An agent keeps one *session* with the leader, and opens streams in it for its tasks, for log
requests, and for its *data plane* (or *plane*), which is the node's network configuration.

Each term of leadership gets a new dispatcher.  It answers agents' calls, writes their reports and
sends each node its changes.  It detects failed nodes through `sessions` and gossip.  The other
modules of this package make the decisions, and this one does their I/O.
"""

import asyncio
import logging
from collections.abc import AsyncGenerator, Callable, Sequence
from functools import partial

import msgspec

from swarmd.dispatcher._slow_stops import SlowStops
from swarmd.dispatcher.assignments import AssignmentFeed
from swarmd.dispatcher.clones import Clones
from swarmd.dispatcher.down_checks import DownChecks, Report, Witness
from swarmd.dispatcher.feed.digest_loop import DigestLoop
from swarmd.dispatcher.feed.plane_log import PlaneLog
from swarmd.dispatcher.feed.planes import PlaneFeed
from swarmd.dispatcher.host_watch import HostWatch
from swarmd.dispatcher.logs import LogBroker, SubscriptionFeed
from swarmd.dispatcher.nodes import (
    ENGINE_AWAY,
    check_description,
    described,
    down,
    engine_health,
    record_silent_host,
    registered,
)
from swarmd.dispatcher.payloads import payload_for
from swarmd.dispatcher.reports import NodeReports
from swarmd.dispatcher.session_facts import (
    floating_plan,
    heartbeat_period_s,
    held_lost,
    session_message,
    slowdown,
    told_of,
)
from swarmd.dispatcher.sessions import TICK_S, Cause, Sessions
from swarmd.dispatcher.standalone import (
    attached,
    check_attachable,
    followed,
    forgotten,
    holder_here,
    misplaced,
    record_of,
)
from swarmd.dispatcher.statuses import accepted, first_images
from swarmd.dispatcher.swarm_logins import header
from swarmd.dispatcher.wakeups import Wakeups
from swarmd.errors import NoLeaderError, NotPermittedError, SwarmError, UnavailableError
from swarmd.lib.advice import Advice, NextStep, chain_steps
from swarmd.lib.bell import Bell
from swarmd.lib.memo import Memo
from swarmd.model.assignment import (
    STAYS_UP,
    Assignments,
    Heartbeat,
    LogBatch,
    ManagerAddress,
    PayloadRequest,
    SessionMessage,
    SessionRequest,
    StatusReport,
)
from swarmd.model.ids import NodeID, RequestID, id_of
from swarmd.model.networking.floating import FloatingPlan
from swarmd.model.networking.standalone import Attached, AttachRequest, StandaloneContainers
from swarmd.model.node import Node, NodeDescription, NodeState
from swarmd.model.node_steps import advise_joining
from swarmd.ports import Clock, Crypto, Peer, Random, Timestamp
from swarmd.store.apply import Touched
from swarmd.store.entry import Change, Kind
from swarmd.store.find import find_network, managers_of
from swarmd.store.sequencer import Write
from swarmd.store.store import Store
from swarmd.store.view import View
from swarmd.wire.packed import pack, unpack
from swarmd.wire.plane_shards import PlaneRequest

log = logging.getLogger(__name__)

_RENEW_CLONE = chain_steps(
    NextStep("on the clone, stop swarmd, move its state directory away, and start swarmd"),
    advise_joining("the clone", ", on a manager"),
)
_CLONE_WARNING = str(Advice("two hosts use the same node identity", (_RENEW_CLONE,)))

PRINCIPAL = "dispatcher"


class DispatcherPorts(msgspec.Struct, frozen=True, kw_only=True):
    """The clock, randomness and cryptography that a dispatcher uses."""

    clock: Clock
    random: Random
    crypto: Crypto


class Dispatcher:
    """Serves the agents' sessions during one leadership term."""

    def __init__(self, store: Store, ports: DispatcherPorts, term: int, witness: Witness) -> None:
        self._store = store
        self._term = term
        self._clock = ports.clock
        self._random = ports.random
        self._crypto = ports.crypto
        self._witness = witness
        #: the highest factor by which a node may have been told, in this term, to lengthen its
        #: heartbeat interval; see `session_facts.slowdown`
        self._slowdown = 1
        self._sessions = Sessions(self._period_s(store.view()))
        self._clones = Clones()
        self._slow_stops = SlowStops()
        self.reports = NodeReports()
        #: called when a node is no longer silent
        self.on_heard: Callable[[], None] = lambda: None
        #: the streams of the data plane, which a change of any task may concern
        self._plane_streams = Wakeups()
        #: all other streams
        self._streams = Wakeups()
        self.logs = LogBroker(self._streams.wake_all)
        self._planes = PlaneLog()
        #: the managers, as last announced to all sessions
        self._managers: tuple[ManagerAddress, ...] = ()
        #: the plan of the floating address, as last announced to all sessions
        self._floating: FloatingPlan | None = None
        self._managers_in = Memo(managers_of)
        self._digests = DigestLoop(self._planes, store, ports.clock)
        #: wakes `_load_plane`, to load the whole data plane as at the start of a term
        self._plane_reload = Bell()
        #: set once the data plane can be sent to sessions
        self._plane_loaded = asyncio.Event()
        #: nodes that get a message even without a change, so that they answer with a heartbeat
        self._probed: set[NodeID] = set()
        self._has_term_ended = False
        self._checks = DownChecks(self._sessions, witness, ports.clock, self._request_heartbeat)
        self._hosts = HostWatch(
            witness,
            lambda node_id: store.glance().node(node_id),
            self.has_session,
            self._on_host_silent,
        )

    # ---- the loop

    async def run(self) -> None:
        """Track sessions and mark dead nodes down, until cancelled."""
        self._take_over(self._store.view())
        unwatch = self._store.watch(self._on_change)
        try:
            async with asyncio.TaskGroup() as group:
                group.create_task(self._expire_sessions())
                group.create_task(self._load_plane())
                wake = partial(self._plane_streams.wake_all, can_wait=True)
                group.create_task(self._digests.run(self._plane_loaded, wake))
                group.create_task(self._streams.run())
                group.create_task(self._plane_streams.run())
                group.create_task(self._checks.run())
                group.create_task(self._hosts.run())
        finally:
            unwatch()

    def _take_over(self, view: View) -> None:
        """Start the term: give live nodes a grace period, and check those that may have died."""
        alive = [
            node.id for node in view.nodes().values() if node.status.state is not NodeState.DOWN
        ]
        self._sessions.takeover(alive, self._clock.monotonic())
        self._sessions.expected = held_lost(view.cluster, self._store.now())
        # The former leader failed before this term began, so gossip may already have reported that.
        for manager in managers_of(view):
            self.forewarn(manager.node_id)
        for node_id in self._witness.dead():
            self.suspect(node_id)
        for node_id in view.nodes():
            self._hosts.watch(node_id)

    def end(self) -> None:
        """End the term: every stream ends with NoLeaderError."""
        self._has_term_ended = True
        self._plane_loaded.set()
        self._streams.wake_all_at_once()
        self._plane_streams.wake_all_at_once()

    def suspect(self, node_id: NodeID, *, has_left: bool = False) -> None:
        """Queue a check of a node that gossip reports dead, or whose daemon announced its stop."""
        report = Report.LEFT if has_left else Report.DEAD
        self._checks.hear(self._store.view().node(node_id), report)

    def forewarn(self, node_id: NodeID) -> None:
        """Begin the check of a node that gossip suspects, and may soon report dead."""
        self._checks.hear(self._store.view().node(node_id), Report.SUSPECTED)

    def _request_heartbeat(self, node_id: NodeID) -> None:
        self._probed.add(node_id)
        self._streams.wake(node_id)

    async def _expire_sessions(self) -> None:
        """Mark nodes down whose session or engine timed out, and delete abandoned containers."""
        was_in_doubt = False
        while True:
            await self._checks.found.wait(TICK_S)
            # Let the heartbeats that wait in the sockets be handled before any counts as missing.
            await asyncio.sleep(0)
            await asyncio.sleep(0)
            expired = self._sessions.expire(self._clock.monotonic())
            for expiry in expired:
                self._clones.forget(expiry.node_id)
                self.reports.forget(expiry.node_id)
                self._probed.discard(expiry.node_id)
            if self._sessions.is_in_doubt and not was_in_doubt:
                log.warning(
                    "many nodes went silent at once, so this manager's own network may be at fault: waiting before they are marked down"
                )
            was_in_doubt = self._sessions.is_in_doubt
            view = self._store.view()
            failed_nodes = [
                (expiry.node_id, expiry.cause.value)
                for expiry in expired
                if view.node(expiry.node_id)
            ]
            self._sessions.period_s = self._period_s(view)
            without_engine_ids = self._slow_stops.list_overdue(view, self._store.now())
            failed_nodes += [(node_id, ENGINE_AWAY) for node_id in without_engine_ids]
            async with asyncio.TaskGroup() as group:  # the store commits them as one batch
                for node_id, cause in failed_nodes:
                    log.warning("marked a node down", extra={"node": node_id, "cause": cause})
                    group.create_task(self._write_with_retry(partial(_mark_down, node_id, cause)))
            for node_id, _ in failed_nodes:
                self._hosts.watch(node_id)
            # Delete the records of standalone containers whose node is gone for good.
            if any(forgotten(view, self._store.now())):
                await self._write_with_retry(lambda view, now: tuple(forgotten(view, now)))

    async def _on_host_silent(self, node: Node) -> None:
        log.warning("the host of a node that is down no longer answers", extra={"node": node.id})
        await self._write_with_retry(lambda view, _: record_silent_host(view, node))

    def _period_s(self, view: View) -> float:
        """Return the heartbeat period for deadlines.  The slowdown never decreases within a term."""
        self._slowdown = max(self._slowdown, slowdown(view))
        return heartbeat_period_s(view) * self._slowdown

    async def _write_with_retry(
        self, decide: Callable[[View, Timestamp], Sequence[Change]]
    ) -> None:
        """Retry a write until it commits, or this manager stops leading."""
        while True:
            try:
                await self._write(decide)
            except SwarmError as error:
                log.info(
                    "could not write a node's state, trying again", extra={"reason": str(error)}
                )
                await asyncio.sleep(TICK_S)
            else:
                return

    async def _write(self, decide: Callable[[View, Timestamp], Sequence[Change]]) -> None:
        write = Write(request_id=RequestID(""), principal=PRINCIPAL, decide=decide)
        await self._store.write(write)

    def has_session(self, node_id: NodeID) -> bool:
        """Return whether the node's agent has found this leader."""
        return self._sessions.has(node_id)

    def is_silent(self, node_id: NodeID) -> bool:
        """Return whether the stored statuses of the node's tasks may be out of date."""
        return self._sessions.is_silent(node_id)

    # ---- waking streams

    def _on_change(self, touched: Sequence[Touched] | None) -> None:
        """Wake the streams that a commit may concern.  None means that anything may have changed."""
        if touched is None:
            self._managers = ()
            self._floating = None
            self._plane_reload.ring()
            self._wake_all_streams()
            return
        previous_plane_end = self._planes.end
        if self._planes.changed(self._store.glance(), touched):
            # A new backend must be sent at once, because the task that it replaces is told to stop
            # at once.
            self._plane_streams.wake_all(
                can_wait=self._planes.is_only_nodes_since(previous_plane_end)
            )
        kinds = {change.kind for change in touched}
        if kinds & {Kind.NODE, Kind.CLUSTER}:
            announced_floating = self._floating
            self._floating = floating_plan(self._store.glance())
            if announced_floating != self._floating:
                self._streams.wake_all()
        managers = managers_of(self._store.glance()) if Kind.NODE in kinds else self._managers
        if kinds & {Kind.CLUSTER, Kind.LOGIN} or managers != self._managers:
            self._managers = managers
            self._wake_all_streams()
            return
        for change in touched:
            if not change.is_status:
                for node_id in told_of(self._store.glance(), change):
                    self._streams.wake(node_id)

    def _wake_all_streams(self) -> None:
        self._streams.wake_all()
        self._plane_streams.wake_all()

    async def _load_plane(self) -> None:
        """Load the data plane from the store on each request, yielding to other tasks meanwhile."""
        self._plane_reload.ring()
        while True:
            await self._plane_reload.wait()
            for _ in self._planes.learn(self._store.glance()):
                await asyncio.sleep(0)
            self._plane_loaded.set()
            self._plane_streams.wake_all()

    # ---- what agents call

    async def session(self, peer: Peer, payload: bytes) -> AsyncGenerator[bytes]:
        """Open an agent's session: SessionRequest → stream of SessionMessage."""
        request = unpack(payload, SessionRequest)
        check_description(len(pack(request.description)))
        node_id = NodeID(peer.node_id)
        session_id = id_of(self._random.token(16))
        replaced_session = self._sessions.register(node_id, session_id, self._clock.monotonic())
        self.reports.record(node_id, request.health, self._store.now())
        if replaced_session:
            # Wake the old session's streams, so that they notice that they are replaced, and end.
            self._streams.wake(node_id)
            self._plane_streams.wake(node_id)
        await self._write(lambda view, now: registered(view, node_id, request, peer.host, now))
        self._sessions.recorded(node_id, session_id)
        self._checks.hear(self._store.view().node(node_id), Report.CAME)
        self.on_heard()
        log.info("a node opened a session", extra={"node": node_id, "session": session_id})
        other_host = self._clones.came(node_id, peer.host, self._clock.monotonic())
        if other_host:
            log.warning(
                _CLONE_WARNING,
                extra={"node": node_id, "hosts": f"{other_host},{peer.host}"},
            )
        last_sent: SessionMessage | None = None
        async for _ in self._watch_changes(node_id, session_id):
            message = self._session_message(peer, session_id)
            if message is not None and (message != last_sent or node_id in self._probed):
                self._probed.discard(node_id)
                last_sent = message
                yield pack(message)

    def _session_message(self, peer: Peer, session_id: str) -> SessionMessage | None:
        """Build a session's message.

        This is not inlined in `session`, where each waiting stream would retain a view.
        """
        view = self._store.view()
        return session_message(view, peer, session_id, self._term, self._managers_in(view))

    async def heartbeat(self, peer: Peer, payload: bytes) -> bytes:
        """Extend a session: Heartbeat → `STAYS_UP` or empty.

        Raises NotPermittedError if the session is not current.  The agent must then register again.
        """
        beat = unpack(payload, Heartbeat)
        node_id = NodeID(peer.node_id)
        was_silent = self.is_silent(node_id)
        if not self._sessions.beat(node_id, beat.session_id, self._clock.monotonic()):
            raise NotPermittedError("session invalid")
        self.reports.record(node_id, beat.health, self._store.now())
        if was_silent:
            self.on_heard()
        node = self._store.view().node(node_id)
        if node is not None and node.status.engine_reachable != beat.engine_reachable:
            await self._write(
                lambda view, now: engine_health(view, node_id, beat.engine_reachable, now)
            )
        node = self._store.view().node(node_id)
        now = self._store.now()
        return STAYS_UP if self._slow_stops.hold(node, now, is_wanted=beat.is_stopping) else b""

    async def goodbye(self, peer: Peer, payload: bytes) -> bytes:
        """Note that the agent stops and intends to return: Heartbeat → empty."""
        beat = unpack(payload, Heartbeat)
        now = self._clock.monotonic()
        self._sessions.leave(NodeID(peer.node_id), beat.session_id, now)
        return b""

    async def describe(self, peer: Peer, payload: bytes) -> bytes:
        """Store a node's new description: NodeDescription → empty."""
        check_description(len(payload))
        description = unpack(payload, NodeDescription)
        node_id = NodeID(peer.node_id)
        await self._write(lambda view, _: described(view, node_id, description))
        return b""

    async def report(self, peer: Peer, payload: bytes) -> bytes:
        """Store task statuses: StatusReport → empty, once committed."""
        report = unpack(payload, StatusReport)
        node_id = NodeID(peer.node_id)
        self._check_session(node_id, report.session_id)
        await self._write(
            lambda view, _: [
                *first_images(view, node_id, report.images),
                *accepted(view, node_id, report.updates),
            ]
        )
        return b""

    async def attach(self, peer: Peer, payload: bytes) -> bytes:
        """Attach a standalone container to a network: AttachRequest → Attached, once committed."""
        request = unpack(payload, AttachRequest)
        node_id = NodeID(peer.node_id)
        network = find_network(self._store.view(), request.network)
        if network.spec.is_node_local:
            check_attachable(network, request)
            reply = Attached(id=request.id, network_id=network.id, node_local=network.spec)
            return pack(reply)
        if holder := holder_here(self._store.view(), node_id, request):
            return pack(Attached(id=request.id, network_id=network.id, holder=holder))
        await self._write(lambda view, now: attached(view, node_id, request, now))
        view = self._store.view()
        container = record_of(view, node_id, request)
        if container is None:
            raise UnavailableError(f"network {request.network} is gone again")
        network_id = find_network(view, request.network).id
        return pack(Attached(id=container.id, network_id=network_id))

    async def containers(self, peer: Peer, payload: bytes) -> bytes:
        """Store a node's standalone containers: StandaloneContainers → Misplaced, once committed."""
        report = unpack(payload, StandaloneContainers)
        node_id = NodeID(peer.node_id)
        self._check_session(node_id, report.session_id)
        # `followed` yields the changes that make the stored records match the report.
        if any(followed(self._store.view(), node_id, report)):
            await self._write(lambda view, _: tuple(followed(view, node_id, report)))
        return pack(misplaced(self._store.view(), node_id, report))

    async def assignments(self, peer: Peer, payload: bytes) -> AsyncGenerator[bytes]:
        """Stream a node's assignments: session id → Assignments."""
        node_id = NodeID(peer.node_id)
        session_id = _decode_session_id(payload)
        self._check_session(node_id, session_id)
        feed = AssignmentFeed(node_id, self._term, partial(header, self._crypto))
        async for _ in self._watch_changes(node_id, session_id):
            message: Assignments | None = feed.next(self._store.view())
            if message is not None:
                yield pack(message)

    async def payload(self, peer: Peer, payload: bytes) -> bytes:
        """Serve a secret or config: PayloadRequest → PayloadData."""
        request = unpack(payload, PayloadRequest)
        node_id = NodeID(peer.node_id)
        self._check_session(node_id, request.session_id)
        return pack(payload_for(self._store.view(), self._crypto, node_id, request))

    def data_plane(self, peer: Peer, payload: bytes) -> AsyncGenerator[bytes]:
        """Stream a node's data plane: session id → PlaneChanges."""
        node_id = NodeID(peer.node_id)
        return self._stream_plane(
            node_id, _decode_session_id(payload), PlaneFeed(node_id, self._planes)
        )

    def resume_plane(self, peer: Peer, payload: bytes) -> AsyncGenerator[bytes]:
        """Stream only what the node's data plane lacks: PlaneRequest → PlaneChanges."""
        node_id = NodeID(peer.node_id)
        request = unpack(payload, PlaneRequest)
        return self._stream_plane(
            node_id, request.session_id, PlaneFeed(node_id, self._planes, request)
        )

    async def _stream_plane(
        self, node_id: NodeID, session_id: str, feed: PlaneFeed
    ) -> AsyncGenerator[bytes]:
        self._check_session(node_id, session_id)
        await self._plane_loaded.wait()
        with self._digests.core.told_to(feed):
            async for _ in self._watch_changes(node_id, session_id, self._plane_streams):
                for message in feed.next(self._store.view()):
                    yield message
                    await asyncio.sleep(0)  # a whole plane may be large

    async def log_subscriptions(self, peer: Peer, payload: bytes) -> AsyncGenerator[bytes]:
        """Stream the requests for a node's logs: session id → LogSubscriptions."""
        node_id = NodeID(peer.node_id)
        session_id = _decode_session_id(payload)
        self._check_session(node_id, session_id)
        feed = SubscriptionFeed(self.logs, node_id)
        async for _ in self._watch_changes(node_id, session_id):
            for subscription in feed.next(self._store.view()):
                yield pack(subscription)

    async def publish_logs(self, peer: Peer, payload: bytes) -> bytes:
        """Pass logs to their reader: LogBatch → the value of a LogReceipt."""
        receipt = await self.logs.publish(unpack(payload, LogBatch), NodeID(peer.node_id))
        return receipt.value

    # ---- helpers

    def _check_session(self, node_id: NodeID, session_id: str) -> None:
        if not self._sessions.is_current(node_id, session_id):
            raise NotPermittedError("session invalid")

    async def _watch_changes(
        self, node_id: NodeID, session_id: str, streams: Wakeups | None = None
    ) -> AsyncGenerator[None]:
        """Yield now and after each possible change for the node, while its session is current."""
        with (streams or self._streams).event(node_id) as event:
            while self._sessions.is_current(node_id, session_id):
                if self._has_term_ended:
                    raise NoLeaderError
                yield
                await event.wait()
                event.clear()


def _mark_down(node_id: NodeID, message: str, view: View, now: Timestamp) -> Sequence[Change]:
    """Mark a node DOWN.  Its host counts as up until a check says otherwise: see `HostWatch`."""
    return down(view, node_id, message, now, is_host_up=message != Cause.DEAD.value)


def _decode_session_id(payload: bytes) -> str:
    """Decode a session id.  Invalid bytes give an id that matches no session."""
    return payload.decode("ascii", "replace")
