"""Runs the leader's control loop.

The loop waits for a change in the store, or for a time that an earlier decision has asked for.  It
then runs one *round*: `passes.control` decides the changes for the services that are due, and they
are committed as one write.
"""

import asyncio
import logging
from collections import deque
from collections.abc import Awaitable, Callable, Sequence

import msgspec

from swarmd.dispatcher.control import pace
from swarmd.dispatcher.control.passes import Plan, control
from swarmd.dispatcher.control.work_queue import WorkQueue
from swarmd.errors import SwarmError
from swarmd.model.ids import NodeID, RequestID
from swarmd.model.spec import SECOND
from swarmd.model.usage import Usage
from swarmd.ports import Timestamp
from swarmd.store.apply import Touched
from swarmd.store.entry import Change
from swarmd.store.sequencer import Write
from swarmd.store.store import Store
from swarmd.store.view import Contact, View

log = logging.getLogger(__name__)

#: The delay before a failed commit is retried.
RETRY_S = 0.2
#: How long collected usage figures stay valid for placement.
USAGE_LIFETIME = 5 * SECOND
PRINCIPAL = "control"
#: Once this many rounds in a row have changed nothing within `_IDLE_WINDOW`, the loop pauses after
#: each further round that changes nothing.
_MAX_IDLE_ROUNDS = 16
#: The time within which those idle rounds must fall.
_IDLE_WINDOW = 2 * SECOND
#: The length of that pause.
_DEBOUNCE_S = 0.05


class ControlLoop:
    """Runs while this manager leads; each term gets a new one."""

    def __init__(self, store: Store, is_silent: Callable[[NodeID], bool] = lambda _: False) -> None:
        self._store = store
        self._contact = Contact(store.now(), is_silent)
        self._work_queue = WorkQueue()
        #: whether the queue learns of each change of the store
        self._is_watching = False
        #: the most tasks that the next round examines
        self._round_limit = pace.FEWEST_TASKS
        self._changed = asyncio.Event()
        self._needs_usage = asyncio.Event()
        self._usage: Usage = {}
        self._usage_valid_until: Timestamp = 0
        #: the end times of the latest consecutive rounds that changed nothing
        self._idle_rounds = deque[Timestamp](maxlen=_MAX_IDLE_ROUNDS)

    async def run(self) -> None:
        """Run control rounds whenever there is work, until cancelled."""
        unwatch = self._store.watch(self._on_change)
        try:
            self._work_queue.everything(self._store.glance())
            self._is_watching = True
            while True:
                while self._work_queue.is_due(self._store.now()):
                    await self._run_round()
                await self._wait_for_work()
        finally:
            self._is_watching = False
            unwatch()

    def fork_work(self, view: View) -> WorkQueue | None:
        """Return the work that is left in `view`, or None if that is not the current state."""
        is_current = self._is_watching and view is self._store.view()
        return self._work_queue.fork() if is_current else None

    def heard(self) -> None:
        """Requeue the waiting services, because a node that was silent has reported again."""
        self._work_queue.release_waiting()
        self._changed.set()

    async def measure(self, collect: Callable[[View], Awaitable[Usage]]) -> None:
        """Collect usage whenever a round needs it.

        This runs beside `run`, so that no round waits for a node.
        """
        while True:
            await self._needs_usage.wait()
            self._usage = await collect(self._store.view())
            self._usage_valid_until = self._store.now() + USAGE_LIFETIME
            self._needs_usage.clear()
            self._work_queue.release_waiting()
            self._changed.set()

    def _on_change(self, touched: Sequence[Touched] | None) -> None:
        view = self._store.glance()
        if touched is None:
            self._work_queue.everything(view)
        else:
            self._work_queue.touched(view, touched)
        self._changed.set()

    async def _wait_for_work(self) -> None:
        wake = self._work_queue.next_wake()
        delay = None if wake is None else max(0.0, (wake - self._store.now()) / 1e9)
        try:
            async with asyncio.timeout(delay):
                await self._changed.wait()
        except TimeoutError:
            pass
        self._changed.clear()

    async def _run_round(self) -> None:
        dirty_set = self._work_queue.take(
            self._store.glance(), self._store.now(), self._round_limit
        )
        has_backlog = self._work_queue.is_due(self._store.now())
        usage = self._usage if self._store.now() < self._usage_valid_until else None
        dirty_set = msgspec.structs.replace(dirty_set, usage=usage, contact=self._contact)
        plans: list[Plan] = []

        def decide(view: View, now: Timestamp) -> Sequence[Change]:
            read_clock = asyncio.get_running_loop().time
            began_at = read_clock()
            plans.append(control(view, dirty_set, now))
            self._round_limit = pace.choose_limit(
                self._round_limit, dirty_set.task_count, read_clock() - began_at
            )
            return plans[-1].changes

        try:
            await self._store.write(
                Write(
                    request_id=RequestID(""), principal=PRINCIPAL, decide=decide, is_answered=False
                )
            )
        except SwarmError as error:
            log.info(
                "could not commit the leader's decisions, deciding again",
                extra={"reason": str(error)},
            )
            self._work_queue.failed(dirty_set)
            await asyncio.sleep(RETRY_S)
            return
        plan = plans[-1]
        self._work_queue.planned(plan)
        if plan.needs_usage:
            self._needs_usage.set()
        if plan.changes or has_backlog:
            self._idle_rounds.clear()
        else:
            await self._debounce()

    async def _debounce(self) -> None:
        """Pause if many recent rounds changed nothing, so that the next one covers many writes."""
        rounds = self._idle_rounds
        rounds.append(self._store.now())
        if len(rounds) == _MAX_IDLE_ROUNDS and rounds[-1] - rounds[0] < _IDLE_WINDOW:
            await asyncio.sleep(_DEBOUNCE_S)
