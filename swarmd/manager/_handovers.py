"""The leader's loop that carries out take-overs and hand-backs.

A *take-over* moves a Docker Compose project into the swarm, and a *hand-back* returns it to
Compose.  Both are called *handovers*, and have a `Handover` record.  Only the record of a take-over
has an `order`, so the code tells them apart by that field.  The leader advances the record's
*stage*, and has the node with Compose's containers do the work.  All progress is in the record, so
the next leader can continue.
"""

import asyncio
import contextlib
import logging
from collections.abc import AsyncGenerator, Callable, Sequence
from functools import partial

from msgspec.structs import replace

from swarmd.api.writes import handovers
from swarmd.errors import PreconditionError, SwarmError, UnavailableError
from swarmd.lib.bell import Bell
from swarmd.lib.tasks import convert_bugs
from swarmd.model.cluster import HOUR
from swarmd.model.ids import RequestID
from swarmd.model.node import Node
from swarmd.model.payload import NONCE
from swarmd.model.storage.handover import Handover, Stage, Step
from swarmd.model.storage.take_over import CLIENT_TIMEOUT_S, Phase
from swarmd.net.serve import Handler
from swarmd.ports import Peer, Seconds, Timestamp
from swarmd.ports.bundle import Ports
from swarmd.store.entry import Change, Delete, Kind, PutHandover
from swarmd.store.sequencer import Write, nothing
from swarmd.store.store import Store
from swarmd.store.view import View
from swarmd.volumes.take_over.calls import TakeOverCalls

log = logging.getLogger(__name__)

_POLL_INTERVAL_S: Seconds = 0.05
_RETRY_INTERVAL_S: Seconds = 0.5
_PROGRESS_INTERVAL_S: Seconds = 5.0
_CLEANUP_INTERVAL_S: Seconds = 600.0
_MAX_ERROR_CHARS = 1000
#: The phase that a take-over's node must reach in each stage.
_GOAL_PHASES = {
    Stage.COPYING: Phase.COPIED,
    Stage.STOPPING: Phase.STOPPED,
    Stage.SWITCHING: Phase.COMMITTED,
    Stage.STARTING: Phase.DEPLOYED,
    Stage.REVERTING: Phase.REVERTED,
}
_NEXT_STAGES = {
    Stage.COPYING: Stage.STOPPING,
    Stage.SWITCHING: Stage.STARTING,
    Stage.STARTING: Stage.DONE,
    Stage.REVERTING: Stage.REVERTED,
}
_Transition = Callable[[View, Handover, Timestamp], Sequence[Change]]


async def run_handovers(store: Store, ports: Ports, calls: TakeOverCalls, forward: Handler) -> None:
    """Keep one task running for each open handover.  `forward` answers a request of the API."""
    bell = Bell()
    tasks = dict[str, asyncio.Task[None]]()
    with store.ringing(Kind.HANDOVER, bell.ring):
        async with asyncio.TaskGroup() as group:
            while True:
                tasks = {run: task for run, task in tasks.items() if not task.done()}
                for record in store.glance().handovers().values():
                    if not record.stage.has_ended and record.run not in tasks:
                        driver = _Driver(store, ports, calls, forward)
                        tasks[record.run] = group.create_task(driver.run(record))
                if not await bell.wait(_CLEANUP_INTERVAL_S):
                    with contextlib.suppress(UnavailableError):
                        await store.write(
                            Write(request_id=RequestID(""), principal="", decide=_forget_ended)
                        )


def _forget_ended(view: View, now: Timestamp) -> list[Change]:
    """Delete the records of handovers that ended over an hour ago.

    The record of a project that was handed back is kept for as long as the swarm has the project's
    revisions or volumes.
    """
    remaining_stacks = {*view.stacks(), *(volume.stack for volume in view.volumes().values())}
    return [
        Delete(kind=Kind.HANDOVER, id=stack)
        for stack, record in view.handovers().items()
        if record.stage.has_ended and now > record.since + HOUR
        if not (record.is_returned and stack in remaining_stacks)
    ]


def _complete_stage(view: View, record: Handover, now: Timestamp) -> Sequence[Change]:
    if record.order and record.stage is Stage.STOPPING:
        return handovers.claim_data(view, record, now)
    if not record.order and record.stage is Stage.SWITCHING:
        return handovers.commit_hand_back(view, record, now)
    return handovers.enter(view, record, _NEXT_STAGES[record.stage], now)


def _fail(error: str, view: View, record: Handover, now: Timestamp) -> Sequence[Change]:
    """Return the changes after a failed step.  The handover is reverted unless it is too late."""
    error = error[:_MAX_ERROR_CHARS]
    if record.stage is Stage.REVERTING:
        return _complete_stage(view, replace(record, revert_error=error), now)
    if record.order and view.services_in(record.id):  # its tasks may have written: do not revert
        return handovers.enter(view, record, Stage.DONE, now)
    if record.stage is Stage.STARTING:
        return _complete_stage(view, replace(record, error=error), now)
    return handovers.revert(view, record, error, now)


def _record_step(step: Step, view: View, record: Handover, now: Timestamp) -> Sequence[Change]:
    record = replace(
        record,
        done_bytes=max(step.done_bytes, record.done_bytes),
        total_bytes=max(step.total_bytes, record.total_bytes),
        kept=step.kept or record.kept,
    )
    if step.error:
        return _fail(step.error, view, record, now)
    if step.is_done:
        return _complete_stage(view, record, now)
    return [] if record == view.handovers()[record.id] else [PutHandover(record=record)]


class _Driver:
    """Carries out one handover until it has ended."""

    def __init__(self, store: Store, ports: Ports, calls: TakeOverCalls, forward: Handler) -> None:
        self._store = store
        self._ports = ports
        self._calls = calls
        self._forward = forward
        self._answered_at = ports.clock.monotonic()
        self._reported_at = self._answered_at

    async def run(self, first: Handover) -> None:
        while True:
            record = self._store.glance().handovers().get(first.id)
            if record is None or record.run != first.run:
                return
            if record.stage.has_ended:
                log.info("a handover has ended", extra={"stack": record.id, "stage": record.stage})
                return
            try:
                await self._try_step(record)
            except UnavailableError:
                await asyncio.sleep(_RETRY_INTERVAL_S)

    async def _try_step(self, record: Handover) -> None:
        try:
            await convert_bugs(self._step(record), SwarmError, SwarmError)
        except SwarmError as error:
            is_overdue = self._ports.clock.monotonic() > self._answered_at + CLIENT_TIMEOUT_S
            if isinstance(error, UnavailableError) and not (record.is_revocable and is_overdue):
                raise
            await self._commit(record, partial(_fail, str(error)))
        self._answered_at = self._ports.clock.monotonic()

    async def _step(self, record: Handover) -> None:
        # This empty write fails on a deposed leader, which must not act on its old records.
        await self._store.write(Write(request_id=RequestID(""), principal="", decide=nothing))
        view = self._store.view()
        assert view.cluster is not None
        node = view.node(record.node_id)
        if node is None or view.cluster.begun_at != record.epoch:
            cause = (
                "the swarm was restored or recovered meanwhile" if node else "its node was removed"
            )
            await self._commit(
                record, lambda view, stored, now: handovers.abandon(view, stored, cause, now)
            )
            return
        if record.order:
            step = await self._take_over(view, node, record)
        else:
            step = await self._hand_back(view, record)
        is_report_due = self._ports.clock.monotonic() > self._reported_at + _PROGRESS_INTERVAL_S
        if step.is_done or step.error or is_report_due:
            self._reported_at = self._ports.clock.monotonic()
            await self._commit(record, partial(_record_step, step))
        else:
            await asyncio.sleep(_POLL_INTERVAL_S)

    async def _hand_back(self, view: View, record: Handover) -> Step:
        if record.stage.is_before_commit:
            handovers.check_hand_back(view, record)
        if record.stage is Stage.STOPPING:
            await self._commit(record, handovers.stop_services)
            return Step()
        return await self._calls.hand_back(view, record)

    async def _take_over(self, view: View, node: Node, record: Handover) -> Step:
        assert record.order is not None
        if record.stage is Stage.STARTING and not record.plan_id:
            return Step(is_done=True)
        goal = _GOAL_PHASES[record.stage]
        status = await self._calls.send(node, record.id, replace(record.order, goal=goal))
        if goal is Phase.COMMITTED and status.phase is goal and record.plan_id:
            await self._deploy(view, record)
        return Step(
            is_done=status.phase is goal,
            done_bytes=status.done_bytes,
            total_bytes=status.total_bytes,
            kept=status.kept,
            error=status.revert_error if goal is Phase.REVERTED else status.error,
        )

    async def _deploy(self, view: View, record: Handover) -> None:
        if view.services_in(record.id):
            return
        if (plan := view.plans().get(record.plan_id)) is None or not plan.key:
            raise PreconditionError("its saved deployment has expired")
        answer = self._forward(Peer(), self._ports.crypto.unseal(plan.key, NONCE, plan.sealed))
        assert isinstance(answer, AsyncGenerator)
        async with contextlib.aclosing(answer):
            await anext(answer)

    async def _commit(self, record: Handover, transition: _Transition) -> None:
        """Apply the transition, unless a client has cancelled the handover meanwhile."""

        def decide(view: View, now: Timestamp) -> Sequence[Change]:
            stored = view.handovers().get(record.id)
            if stored is None or (stored.run, stored.stage) != (record.run, record.stage):
                return ()
            return transition(view, stored, now)

        await self._store.write(
            Write(request_id=RequestID(""), principal=record.principal, decide=decide)
        )
