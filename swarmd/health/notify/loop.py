"""The leader's loop that stores notices and delivers them.

A *notice* tells a *receiver*, such as a chat, that a problem has begun or ended.  A notice is
stored before it is sent, and removed afterwards, so none is lost if the leader fails.  A notice is
sent twice only if the leader fails between the receiver's answer and the removal.
"""

import asyncio
import contextlib
import logging
from collections.abc import AsyncGenerator, Callable, Sequence
from functools import partial

from msgspec.structs import replace

from swarmd.errors import PartlyDeliveredError, SwarmError, UnavailableError
from swarmd.explain.hiding import hide_quoted_values
from swarmd.health.notify import messages
from swarmd.health.notify.addresses import address_of
from swarmd.health.notify.incidents import Watch
from swarmd.health.survey import MEASURE_S, Survey
from swarmd.lib.tasks import convert_bugs
from swarmd.model.assignment import LogBatch, LogOptions
from swarmd.model.ids import RequestID, id_of
from swarmd.model.receiver import Notice, Receiver
from swarmd.model.spec import SECOND
from swarmd.model.task import Task
from swarmd.ports import Seconds, Timestamp
from swarmd.ports.bundle import Ports
from swarmd.store.entry import Change, PutReceiver
from swarmd.store.sequencer import Write
from swarmd.store.store import Store
from swarmd.store.view import View

log = logging.getLogger(__name__)

#: The type of `LogBroker.read`.
ReadLogs = Callable[[str, Callable[[View], Sequence[Task]], LogOptions], AsyncGenerator[LogBatch]]

PERIOD_S: Seconds = 1.0
#: In a large swarm the pause grows, so that searching takes at most this share of the leader's
#: time.
_MAX_TIME_SHARE = 0.05
_FIRST_RETRY_S: Seconds = 5.0
_MAX_RETRY_S: Seconds = 300.0
_LOGS_TIMEOUT_S: Seconds = 2.0


class Notifications:
    """Runs during one leadership term."""

    def __init__(self, store: Store, survey: Survey, ports: Ports, logs: ReadLogs) -> None:
        self._store = store
        self._survey = survey
        self._ports = ports
        self._logs = logs

    @property
    def is_needed(self) -> bool:
        """Whether the swarm has a receiver."""
        return bool(self._store.glance().receivers())

    async def run(self) -> None:
        """Run until cancelled."""
        watch = Watch(self._store.now())
        #: The delivery task of each receiver, by its id, so that a slow one holds up no other.
        deliveries: dict[str, asyncio.Task[None]] = {}
        async with asyncio.TaskGroup() as group:
            group.create_task(self._measure())
            while True:
                took_s = 0.0
                if self.is_needed:
                    watch.look(await self._survey.search(), self._store.now())
                    took_s = self._survey.search_cost_s
                    if any(map(watch.has_all_clear, self._store.view().receivers().values())):
                        # Measure again before an all-clear, because a disk may be full again.
                        await self._survey.measure(force=True)
                        watch.look(await self._survey.search(), self._store.now())
                    view = self._store.view()
                    for receiver in view.receivers().values():
                        await self._update(receiver.name, partial(watch.advanced, view))
                else:
                    watch = Watch(self._store.now())
                receivers = self._store.view().receivers()
                for removed_id in deliveries.keys() - receivers.keys():
                    deliveries.pop(removed_id).cancel()
                for added_id in [receiver for receiver in receivers if receiver not in deliveries]:
                    deliveries[added_id] = group.create_task(self._serve(added_id))
                await asyncio.sleep(max(PERIOD_S, took_s / _MAX_TIME_SHARE))

    async def _measure(self) -> None:
        while True:
            if self.is_needed:
                await self._survey.measure()
            await asyncio.sleep(MEASURE_S)

    async def _update(self, name: str, change: Callable[[Receiver], Receiver]) -> bool:
        """Change one receiver, and return False if the change may not have been written.

        Each receiver has its own write, because all of them would not fit into one.
        """

        def decide(view: View, _now: Timestamp) -> Sequence[Change]:
            pairs = (
                (receiver, change(receiver))
                for receiver in view.receivers().values()
                if receiver.name == name
            )
            return [PutReceiver(record=new) for old, new in pairs if new != old]

        has_changes = bool(decide(self._store.glance(), 0))
        if has_changes:
            write = Write(request_id=RequestID(""), principal="notifications", decide=decide)
            try:
                await self._store.write(write)
            except SwarmError as error:
                log.warning("could not store notifications", extra={"reason": str(error)})
                return False
        return True

    async def _serve(self, receiver_id: str) -> None:
        retry_s = _FIRST_RETRY_S
        while receiver := self._store.glance().receivers().get(receiver_id):
            is_muted = self._store.now() < receiver.muted_until
            if not receiver.heartbeat and (is_muted or not receiver.outbox):
                await asyncio.sleep(PERIOD_S / 2)
                continue
            notices = messages.next_notices(receiver.outbox)
            is_sent, problem = await self._send(receiver, notices)
            outcome = partial(_record_attempt, notices if is_sent else (), problem)
            # Retry until the outcome is stored, or else the message would be sent again.
            while not await self._update(receiver.name, outcome):  # noqa: ASYNC110
                await asyncio.sleep(PERIOD_S)
            period_s = receiver.heartbeat / SECOND  # 0 unless the receiver gets heartbeats
            await asyncio.sleep(period_s if is_sent else min(retry_s, period_s or retry_s))
            retry_s = _FIRST_RETRY_S if is_sent else min(2 * retry_s, _MAX_RETRY_S)

    async def _send(self, receiver: Receiver, notices: Sequence[Notice]) -> tuple[bool, str]:
        """Send one message.  Return whether it has arrived, and what went wrong."""
        if receiver.heartbeat:
            message = messages.heartbeat(receiver)
        else:
            logs = (
                await self._read_last_lines(notices, receiver.log_lines)
                if receiver.log_lines
                else {}
            )
            message = messages.message(receiver, notices, logs)
        try:
            sending = self._ports.notifier.send(address_of(self._ports.crypto, receiver), message)
            await convert_bugs(sending, UnavailableError, UnavailableError)
        except UnavailableError as error:
            extra = {"receiver": receiver.name, "reason": str(error)}
            log.warning("could not send a notification", extra=extra)
            # A partial delivery counts as sent. Otherwise each retry would repeat the message to
            # the working targets.
            return isinstance(error, PartlyDeliveredError), str(error)
        return True, ""

    async def _read_last_lines(self, notices: Sequence[Notice], count: int) -> dict[str, list[str]]:
        """Return the last log lines by task id, as far as the nodes answer in time."""
        view = self._store.view()
        tasks = list(filter(None, (view.task(notice.task_id) for notice in notices)))
        lines_by_task: dict[str, list[str]] = {task.id: [] for task in tasks}
        awaited_ids = set(lines_by_task)
        subscription_id = id_of(self._ports.random.token(16))
        reading = self._logs(subscription_id, lambda _: tasks, LogOptions(tail=str(count)))
        with contextlib.suppress(TimeoutError, SwarmError):
            async with asyncio.timeout(_LOGS_TIMEOUT_S), contextlib.aclosing(reading):
                while awaited_ids:
                    batch = await anext(reading)
                    awaited_ids -= {*batch.ended, *batch.errors}
                    for line in batch.messages:
                        text = line.data.decode(errors="replace").rstrip("\r\n")
                        lines_by_task[line.task_id] = [*lines_by_task[line.task_id], text][-count:]
        return {
            task.id: [
                hide_quoted_values(view, task.service_id, line) for line in lines_by_task[task.id]
            ]
            for task in tasks
        }


def _record_attempt(sent: Sequence[Notice], problem: str, receiver: Receiver) -> Receiver:
    """Return the receiver with the outcome of an attempt to reach it."""
    starts_with_sent = receiver.outbox[: len(sent)] == tuple(sent)
    outbox = receiver.outbox[len(sent) :] if starts_with_sent else receiver.outbox
    return replace(receiver, outbox=outbox, problem=problem)
