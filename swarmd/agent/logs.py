"""Streams the logs of this node's tasks to the managers, for `docker service logs`.

One loop per subscription and task reads from the engine into a bounded batch, which one publisher
sends.  A slow reader causes back-pressure up to the engine, so buffers stay bounded.  The publisher
waits for such a reader in an empty call, because the leader refuses all calls of a node whose open
calls hold too many bytes, even its heartbeats.  All logs of a node share one rate limit, so that a
chatty task cannot saturate the connection to the managers.
"""

import asyncio
import contextlib
import itertools
import logging
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine

from swarmd.agent.dispatcher import SESSION_ENDS, DispatcherClient
from swarmd.agent.log_start import LogStart, TaskContainer, choose_start
from swarmd.agent.waiting import closing
from swarmd.config import AgentConfig
from swarmd.errors import EngineError, SwarmError, UnavailableError
from swarmd.lib.turns import TurnBudget
from swarmd.model.assignment import LogBatch, LogMessage, LogOptions, LogReceipt, LogSubscription
from swarmd.model.ids import TaskID
from swarmd.model.log_position import LogCursor
from swarmd.ports import Clock, Engine, LogChunk, Seconds, Timestamp

log = logging.getLogger(__name__)

#: Returns a task's container, or None.  With `follow`, it waits for the container first.
FindContainer = Callable[[TaskID, bool], Awaitable[TaskContainer | None]]

#: The tasks' loops wait when a batch reaches this size.
_MAX_BATCH_BYTES = 128 * 1024
#: The size of a line in a batch, apart from its text.
_LINE_BYTES = 96
#: The batches on their way to the leader.  Their bytes stay well below `net.serve.MOST_HELD_BYTES`.
MOST_BATCHES_IN_FLIGHT = 64
#: The pause before the engine or the leader is asked again.
_RETRY_S: Seconds = 2.0
#: The container was removed, or its log driver is write-only.  Readers see no lines, as in Docker.
_NO_LOGS_STATUSES = (404, 501)


class Bucket:
    """A token bucket that limits the rate of bytes sent."""

    def __init__(self, rate: int) -> None:
        #: bytes per second, which is also the burst size
        self._rate = rate
        self._tokens = float(rate)
        self._updated_at: Seconds | None = None

    def delay_s(self, size_bytes: int, now: Seconds) -> Seconds:
        """Take `size_bytes` from the bucket, and return the seconds to wait before sending them.

        The bucket may go negative.  The wait is the time that it needs to refill to zero.
        """
        if self._updated_at is not None:
            self._tokens = min(self._rate, self._tokens + (now - self._updated_at) * self._rate)
        self._updated_at = now
        self._tokens -= size_bytes
        return max(0.0, -self._tokens / self._rate)


class LogServer:
    """Serves the subscriptions of one session."""

    def __init__(
        self, engine: Engine, clock: Clock, config: AgentConfig, find_container: FindContainer
    ) -> None:
        self._engine = engine
        self._clock = clock
        self._find_container = find_container
        self._bucket = Bucket(config.log_rate_bytes)
        self._budget = TurnBudget(_MAX_BATCH_BYTES)
        self._in_flight = asyncio.Semaphore(MOST_BATCHES_IN_FLIGHT)
        self._subscriptions: dict[str, _Subscription] = {}

    async def run(self, client: DispatcherClient, session_id: str) -> None:
        """Serve log subscriptions until their stream ends.  Its errors propagate."""
        failure: Exception | None = None
        async with asyncio.TaskGroup() as group:
            try:
                async with closing(client.log_subscriptions(session_id)) as stream:
                    async for message in stream:
                        self._update_subscription(message, client, group)
            except SESSION_ENDS as error:
                failure = error
            for subscription in self._subscriptions.values():
                subscription.end()
            self._subscriptions.clear()
        if failure is not None:
            raise failure

    def _update_subscription(
        self, message: LogSubscription, client: DispatcherClient, group: asyncio.TaskGroup
    ) -> None:
        subscription = self._subscriptions.get(message.id)
        if message.close:
            if subscription is not None:
                self._subscriptions.pop(message.id).end()
            return
        if subscription is None:
            subscription = _Subscription(message, self._clock.wall() - message.age)
            self._subscriptions[message.id] = subscription
            subscription.start(group, self._publish(subscription, client))
        for task_id in message.task_ids:
            if task_id not in subscription.task_ids:
                subscription.task_ids[task_id] = None
                resume_at = message.resume_at.get(task_id)
                subscription.start(group, self._read(subscription, task_id, resume_at))

    async def _read(
        self, subscription: _Subscription, task_id: TaskID, resume_at: Timestamp | None
    ) -> None:
        """Add one task's log lines to the subscription's batches, followed by the log's end."""
        error = ""
        try:
            container = await self._find_container(task_id, subscription.options.follow)
            if container is None:
                error = f"task {task_id} has no container"
            else:
                await self._read_container(subscription, task_id, container, resume_at)
        except EngineError as failure:
            if failure.status in _NO_LOGS_STATUSES:
                log.info(
                    "the engine has no logs of a task",
                    extra={"task": task_id, "reason": failure.message},
                )
            else:
                error = failure.message
        subscription.add_end(task_id, error)

    async def _read_container(
        self,
        subscription: _Subscription,
        task_id: TaskID,
        container: TaskContainer,
        resume_at: Timestamp | None,
    ) -> None:
        """Add each line once.  A follower waits for an engine that is away.  Raises EngineError."""
        options = subscription.options
        cursor = LogCursor()
        while True:
            start = choose_start(
                options,
                container,
                resume_at=resume_at,
                asked_at=subscription.asked_at,
                now=self._clock.wall(),
            )
            try:
                async with closing(self._stream_lines(container.id, options, start)) as lines:
                    async for line in lines:
                        if cursor.advance(line.at):
                            await subscription.add_line(task_id, line)
            except EngineError as error:
                if not (options.follow and error.is_unreachable):
                    raise
            else:
                return
            if position := cursor.position:
                resume_at = position.at
                cursor = LogCursor(position)
            await asyncio.sleep(_RETRY_S)

    async def _stream_lines(
        self, container_id: str, options: LogOptions, start: LogStart
    ) -> AsyncIterator[LogChunk]:
        """Yield the lines from `start` on, or from the earlier start that its first line asks for."""
        stream = self._engine.logs(
            container_id,
            follow=options.follow,
            tail=start.tail,
            since=start.since,
            streams=(options.stdout, options.stderr),
            details=options.details,
        )
        async with closing(stream) as lines:
            first = await anext(lines, None)
            if first is None:
                return
            earlier_start = start.revise(first.at)
            if earlier_start is None:
                yield first
                async for line in lines:
                    yield line
                return
        async with closing(self._stream_lines(container_id, options, earlier_start)) as lines:
            async for line in lines:
                yield line

    async def _publish(self, subscription: _Subscription, client: DispatcherClient) -> None:
        """Send the subscription's batches until the reader has gone."""
        numbers = itertools.count(1)
        receipt = LogReceipt.FULL  # The reader may have stalled during an earlier session.
        while receipt is not LogReceipt.GONE:
            # There is no deadline, because a person may pause their pager for as long as they like.
            # The wait ends with the session or the subscription.
            if receipt is LogReceipt.FULL:
                empty = LogBatch(subscription_id=subscription.id)
                receipt = await _send_batch(client, empty, subscription)
                continue
            await subscription.has_news.wait()
            await self._budget.spend(subscription.size_bytes)
            batch, size_bytes = subscription.take_batch(next(numbers))
            await asyncio.sleep(self._bucket.delay_s(size_bytes, self._clock.monotonic()))
            async with self._in_flight:
                receipt = await _send_batch(client, batch, subscription)
        log.debug("the log reader disconnected", extra={"subscription": subscription.id})
        self._subscriptions.pop(subscription.id, None)
        subscription.end()


async def _send_batch(
    client: DispatcherClient, batch: LogBatch, subscription: _Subscription
) -> LogReceipt:
    """Send a batch until the leader answers.  If it refuses the batch, try to tell the reader."""
    while True:
        try:
            return await client.publish_logs(batch)
        except UnavailableError, ConnectionError, TimeoutError:
            await asyncio.sleep(_RETRY_S)  # If the leader is gone, the session ends meanwhile.
        except SwarmError as error:
            errors = dict.fromkeys(
                subscription.task_ids, f"a node could not send its logs: {error}"
            )
            break
    with contextlib.suppress(*SESSION_ENDS):
        return await client.publish_logs(
            LogBatch(subscription_id=subscription.id, ended=tuple(errors), errors=errors)
        )
    return LogReceipt.GONE


class _Subscription:
    """One reader's options, next batch and background tasks."""

    def __init__(self, message: LogSubscription, asked_at: Timestamp) -> None:
        self.id = message.id
        self.options: LogOptions = message.options
        #: the time of the client's request, by this node's clock
        self.asked_at = asked_at
        #: tasks that are being read; more may be added while the reader follows
        self.task_ids: dict[TaskID, None] = {}
        #: set while the next batch is not empty
        self.has_news = asyncio.Event()
        #: the size of the next batch
        self.size_bytes = 0
        self._messages: list[LogMessage] = []
        #: the logs that end with the next batch, each with its error or ""
        self._ends: dict[TaskID, str] = {}
        self._has_room = asyncio.Event()
        #: Held by the task that waits for room, so that the tasks get it in turn.
        self._next_in_line = asyncio.Lock()
        self._loops: list[asyncio.Task[None]] = []

    def start(self, group: asyncio.TaskGroup, run: Coroutine[None, None, None]) -> None:
        """Run a loop for as long as the subscription lasts."""
        self._loops.append(group.create_task(run))

    def end(self) -> None:
        """Cancel the subscription's loops."""
        for loop in self._loops:
            loop.cancel()

    async def add_line(self, task_id: TaskID, line: LogChunk) -> None:
        """Add a line to the next batch that has room."""
        if self.size_bytes >= _MAX_BATCH_BYTES:
            async with self._next_in_line:
                while self.size_bytes >= _MAX_BATCH_BYTES:
                    self._has_room.clear()
                    await self._has_room.wait()
        self._messages.append(
            LogMessage(
                task_id=task_id,
                stream=line.stream,
                timestamp=line.at,
                data=line.data,
                details=line.details,
            )
        )
        self.size_bytes += _LINE_BYTES + len(line.data) + len(line.details)
        self.has_news.set()

    def add_end(self, task_id: TaskID, error: str) -> None:
        """End a task's log with the next batch."""
        self._ends[task_id] = error
        self.has_news.set()

    def take_batch(self, number: int) -> tuple[LogBatch, int]:
        """Return the next batch with its size in bytes, and begin an empty one."""
        batch = LogBatch(
            subscription_id=self.id,
            messages=tuple(self._messages),
            ended=tuple(self._ends),
            errors={task_id: error for task_id, error in self._ends.items() if error},
            number=number,
        )
        size_bytes = self.size_bytes
        self._messages.clear()
        self._ends.clear()
        self.size_bytes = 0
        self.has_news.clear()
        self._has_room.set()
        return batch, size_bytes
