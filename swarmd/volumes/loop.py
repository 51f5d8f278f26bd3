"""Runs the leader's loop for volume operations, and answers the nodes' requests.

An *operation* is a move, backup or restore of the volumes of one slot (a replica, such as `db.1`).
A *mirror* keeps a copy of a slot's volumes on a second node, to which the slot can fail over.  A
*save* is a copy of a stack's data from before a deployment, and an *undo* restores a save during a
rollback.

The pure modules `schedule`, `drains`, `mirrors.plan`, `failover` and `phases` decide what to change,
and this loop commits their decisions.  It reads the state with `store.view()`, which is a snapshot, or with
the cheaper `store.glance()`, which is valid only until the next `await`.
"""

import asyncio
import logging
from collections.abc import AsyncIterator, Callable, Iterable, Sequence
from functools import partial

from swarmd.dispatcher.control.draft import Draft
from swarmd.dispatcher.control.step import Step
from swarmd.errors import NotFoundError, SwarmError
from swarmd.lib.bell import Bell
from swarmd.lib.tasks import log_bug
from swarmd.model.deployment.stack import stack_in
from swarmd.model.ids import NodeID, RequestID
from swarmd.model.node import Node
from swarmd.model.service import Service
from swarmd.model.settings import failover_max_loss, home_service, is_sticky, mirror_interval
from swarmd.model.spec import SECOND
from swarmd.model.storage.homes import LeaseRenewal
from swarmd.model.storage.saves import UndoState
from swarmd.model.storage.stamps import StampReport
from swarmd.ports import Crypto, Peer, Seconds, Timestamp
from swarmd.store.apply import Touched, touches
from swarmd.store.entry import Change, Kind
from swarmd.store.saves import NO_DATA, find_data
from swarmd.store.sequencer import Write, nothing
from swarmd.store.store import Store
from swarmd.store.view import Contact, View
from swarmd.volumes._leases import find_next_lease_end
from swarmd.volumes.departure import plan_departure, plan_evacuation
from swarmd.volumes.drains import plan_drains
from swarmd.volumes.failover import plan_failovers
from swarmd.volumes.lost_saves import accept_lost_saves, accept_removals
from swarmd.volumes.messages import Departure, ImageReport, LostSaves, Report, Round
from swarmd.volumes.mirrors.plan import accept_images, accept_round, plan_mirrors
from swarmd.volumes.orders import accepted, make_mirror_order, order_for
from swarmd.volumes.phases import advance
from swarmd.volumes.renewals import grant_renewal
from swarmd.volumes.schedule import due
from swarmd.volumes.stamps.reports import accept_stamps
from swarmd.wire.packed import pack, unpack

log = logging.getLogger(__name__)

_PRINCIPAL = "volume operations"
_MINUTE = 60 * SECOND
#: The minimum pause between two passes, however much changes.
_MIN_PASS_INTERVAL_S: Seconds = 0.05
#: The pause after a failed commit.
_RETRY_INTERVAL_S: Seconds = 0.5
#: How many slots are planned in one turn of the event loop.  A slot takes about a millisecond,
#: mostly for the scheduler's filters.
_SLOTS_PER_TURN = 10
#: The default for `contact`, which assumes that the leader hears from every node.
_FULL_CONTACT = Contact()
_Decide = Callable[[View, Timestamp], Sequence[Change]]
_PlanDeparture = Callable[[View, Node, str, Timestamp], tuple[Departure, list[Change]]]


class Operations:
    """Drives volume operations during one leadership term.  The operations outlast it.

    `advance_saves` is called with the result of each step, and its changes go into the same commit.
    """

    def __init__(
        self,
        store: Store,
        crypto: Crypto,
        contact: Contact = _FULL_CONTACT,
        advance_saves: _Decide = nothing,
    ) -> None:
        self._advance_saves = advance_saves
        #: Whether a rollback is restoring a stack's data.  Its progress depends on the states of
        #: tasks too, so any change to the store wakes the loop meanwhile.
        self._is_undoing = False
        self._store = store
        self._crypto = crypto
        self._contact = contact
        self._wakeup = Bell()
        #: when the schedules are checked next; 0 means at once
        self._due_at: Timestamp = 0
        #: whether a change may have made a slot leave its home, or stay there
        self._are_drains_due = False

    async def run(self) -> None:
        """Reconcile after each relevant change and when work is due, until cancelled."""
        unwatch = self._store.watch(self._on_change)
        try:
            while True:
                try:
                    await self._reconcile()
                except SwarmError as error:
                    extra = {"reason": str(error)}
                    log.info(
                        "could not commit a step of a move or backup, trying again", extra=extra
                    )
                    await asyncio.sleep(_RETRY_INTERVAL_S)
                    continue
                if await self._wakeup.wait(max(0, self._due_at - self._store.now()) / SECOND):
                    await asyncio.sleep(_MIN_PASS_INTERVAL_S)
        finally:
            unwatch()

    def _on_change(self, touched: Sequence[Touched] | None) -> None:
        if (
            touches(touched, Kind.OPERATION)
            or touches(touched, Kind.CLUSTER)
            or any(_concerns_copies(self._store.glance(), change) for change in touched or ())
        ):
            self._due_at = 0
        view = self._store.glance()
        self._are_drains_due |= any(_concerns_drains(view, change) for change in touched or ())
        if not self._due_at or self._are_drains_due or self._is_undoing or view.open_operations():
            self._wakeup.ring()

    async def _reconcile(self) -> None:
        """Advance open operations, then plan the backups, mirrors and fail-overs that are due."""
        now = self._store.now()
        view = self._store.glance()
        undos = (find_data(view, stack).undo for stack in view.stacks())
        self._is_undoing = any(undo and undo.state is UndoState.RESTORING for undo in undos)
        # Open operations come first, so that a bug in the scheduling below cannot keep a slot
        # stopped.
        if self._advance(self._store.view(), now):
            await self._commit(self._advance)
        if now >= self._due_at:
            scheduled_changes = due(self._store.view(), now)
            if scheduled_changes:
                await self._commit(due)
            self._due_at = (now // _MINUTE + 1) * _MINUTE
            await self._update_mirrors()
            await self._fail_over(now)
            self._are_drains_due = True
            if lease_end := find_next_lease_end(self._store.view(), now):
                self._due_at = min(self._due_at, lease_end)
        if self._are_drains_due:
            self._are_drains_due = False
            await self._carry_out(plan_drains)

    async def _update_mirrors(self) -> None:
        async for labels in self._split_into_turns(self._store.glance().mirrors()):
            plan = partial(plan_mirrors, labels=labels)
            if plan(self._store.view(), self._store.now()):
                self._due_at = 0
                await self._commit(plan)

    async def _fail_over(self, now: Timestamp) -> None:
        time = self._store.time
        # A cold start is the first election after all managers were off.  If it was over a minute
        # ago, it belongs to an earlier leadership term of this process.
        is_cold = now - time.cold_start_at < _MINUTE
        plan = partial(
            plan_failovers,
            contact=self._contact,
            cold_start_at=time.cold_start_at if is_cold else 0,
        )
        async for labels in self._split_into_turns(self._store.glance().failovers()):
            await self._carry_out(partial(plan, labels=labels))
        time.cold_start_at = 0

    async def _split_into_turns(
        self, recorded_labels: Iterable[str]
    ) -> AsyncIterator[Sequence[str]]:
        """Yield the keys of slots in small batches, and let other tasks run between the batches.

        A slot's key is its home label, the node label that marks the node with its data.  The keys
        are those on all nodes, and `recorded_labels`.  The state may change between two batches.
        Such a change makes another pass due.
        """
        nodes = self._store.glance().nodes().values()
        home_labels = (label for node in nodes for label in node.homes)
        labels = list(dict.fromkeys((*home_labels, *recorded_labels)))
        for start in range(0, len(labels), _SLOTS_PER_TURN):
            if len(labels) > _SLOTS_PER_TURN:
                await asyncio.sleep(0)
            yield labels[start : start + _SLOTS_PER_TURN]

    async def _carry_out(self, plan: Callable[[View, Timestamp], Step]) -> None:
        """Run the plan, and commit its changes if it has any.

        Most plans change nothing.  A plan that has changes is computed again in the commit, because
        the state may have changed by then.
        """
        step = plan(self._store.view(), self._store.now())
        self._due_at = min(self._due_at, step.wake_at or self._due_at)
        if step.changes:
            self._due_at = 0
            await self._commit(lambda view, now: plan(view, now).changes)

    def _advance(self, view: View, now: Timestamp) -> Sequence[Change]:
        draft = Draft(view, now)
        changes = advance(view, now, NodeID(self._store.node_id))
        draft.add(changes)
        return [*changes, *self._advance_saves(draft.after, now)]

    async def _commit(self, decide: _Decide) -> None:
        await self._store.write(
            Write(request_id=RequestID(""), principal=_PRINCIPAL, decide=decide)
        )

    async def order(self, peer: Peer, payload: bytes) -> bytes:
        """Return the leader's instructions (`Order`) for the phase that a node's `Report` names."""
        await self._commit(nothing)  # this empty write fails unless this manager still leads
        return pack(
            order_for(self._store.view(), self._crypto, peer.node_id, unpack(payload, Report))
        )

    async def report(self, peer: Peer, payload: bytes) -> bytes:
        """Commit a node's progress in an operation, and return an empty response."""
        report = unpack(payload, Report)

        def decide(view: View, now: Timestamp) -> Sequence[Change]:
            try:
                return accepted(view, peer.node_id, report, now)
            except Exception as error:  # the node would repeat its report without end
                reason = f"its report caused the leader an {log_bug(error)}"
                failure = Report(id=report.id, run=report.run, phase=report.phase, error=reason)
                return accepted(view, peer.node_id, failure, now)

        await self._commit(decide)
        return b""

    async def report_round(self, peer: Peer, payload: bytes) -> bytes:
        """Record the result of one update of a mirror (a `Round`).

        The answer is an `Order` that lists the images which the mirror's node must keep ready.
        """
        report = unpack(payload, Round)
        arrived_at = self._store.now()
        await self._commit(lambda view, _: accept_round(view, peer.node_id, report, arrived_at))
        return pack(make_mirror_order(self._store.glance(), self._crypto, peer.node_id, report.id))

    async def report_images(self, peer: Peer, payload: bytes) -> bytes:
        """Record whether a mirror's node has the slot's images, and answer with their list."""
        report = unpack(payload, ImageReport)
        if accept_images(self._store.glance(), peer.node_id, report):
            await self._commit(lambda view, _: accept_images(view, peer.node_id, report))
        return pack(make_mirror_order(self._store.glance(), self._crypto, peer.node_id, report.id))

    async def report_stamps(self, peer: Peer, payload: bytes) -> bytes:
        """Record which copies of volumes a node has, and return an empty response.

        The node reports their stamps.  A stamp is a file beside a volume that identifies the copy.
        """
        report = unpack(payload, StampReport)
        node_id = NodeID(peer.node_id)

        def decide(view: View, now: Timestamp) -> Sequence[Change]:
            save_changes = accept_removals(view, node_id, report.removed)
            return [*accept_stamps(view, node_id, report, now), *save_changes]

        await self._commit(decide)
        return b""

    async def report_lost_saves(self, peer: Peer, payload: bytes) -> bytes:
        """Record that a node has lost the snapshots of some saves, and return an empty response."""
        report = unpack(payload, LostSaves)
        await self._commit(lambda view, now: accept_lost_saves(view, peer.node_id, report, now))
        return b""

    async def renew_leases(self, node_id: NodeID, payload: bytes) -> bytes:
        """Commit a node's `LeaseRenewal`, and answer with the extension.  Raises SwarmError."""
        request = unpack(payload, LeaseRenewal)
        extension = 0

        def decide(view: View, now: Timestamp) -> Sequence[Change]:
            nonlocal extension
            extension, changes = grant_renewal(view, view.node(node_id), request, now)
            return changes

        await self._commit(decide)
        return pack(extension)

    async def depart(self, peer: Peer, payload: bytes) -> bytes:
        """Tell a node that wants to leave the swarm what becomes of its data (a `Departure`).

        The payload is an id that identifies one forced leave.  An empty payload only asks for a
        forecast.
        """
        return await self._commit_departure(plan_departure, peer, payload)

    async def evacuate(self, peer: Peer, payload: bytes) -> bytes:
        """Move mirrored slots off a host that is about to stop, and answer with a `Departure`.

        The payload is an id that stays the same in all calls of one shutdown.
        """
        return await self._commit_departure(plan_evacuation, peer, payload)

    async def _commit_departure(self, plan: _PlanDeparture, peer: Peer, payload: bytes) -> bytes:
        departure = Departure()
        run = payload.decode("ascii", "replace")

        def decide(view: View, now: Timestamp) -> Sequence[Change]:
            nonlocal departure
            if (node := view.node(NodeID(peer.node_id))) is None:
                raise NotFoundError("node", peer.node_id)
            departure, changes = plan(view, node, run, now)
            return changes

        await self._commit(decide)
        return pack(departure)


def _concerns_drains(view: View, change: Touched) -> bool:
    """Return whether the change may decide if a slot must leave its home, or where it can go."""
    if change.kind is Kind.NODE:
        node = view.node(change.id)
        moves = view.operations().values()
        return bool(node and node.homes) or any(move.is_retried for move in moves)
    if change.kind is Kind.BINDING:  # a new service may get a home that its constraints exclude
        return True
    service = view.service(change.id) if change.kind is Kind.SERVICE else None
    return service is not None and is_sticky(view.bound_spec(service).labels)


def _concerns_copies(view: View, change: Touched) -> bool:
    """Return whether the change may affect a mirror, a fail-over or a save.

    Most updates of a mirror's copy affect none of the three.
    """
    if change.kind is Kind.STACK:
        return find_data(view, stack_in(change.id)) != NO_DATA
    if change.kind is Kind.VOLUME:  # a pending save may be waiting for this volume
        record = view.volumes().get(change.id)
        return bool(record and find_data(view, record.stack).pending)
    if change.kind is Kind.MIRROR:
        mirror = view.mirrors().get(change.id)
        failover = view.failovers().get(change.id)
        lacks_lease = failover and not (failover.lease and failover.is_for_mirror)
        return bool(
            lacks_lease
            or (mirror and (mirror.needs_move or mirror.has_conflict or not mirror.target))
        )
    if view.failovers() or view.mirrors():
        return change.kind in (Kind.NODE, Kind.SERVICE, Kind.LOSS)
    if change.kind is Kind.NODE and (node := view.node(NodeID(change.id))):
        names = map(home_service, node.homes)
        return any(_wants_copies(view, view.service_named(name)) for name in names)
    return change.kind is Kind.SERVICE and _wants_copies(view, view.service(change.id))


def _wants_copies(view: View, service: Service | None) -> bool:
    labels = view.bound_spec(service).labels if service else {}
    return bool(failover_max_loss(labels) or mirror_interval(labels))
