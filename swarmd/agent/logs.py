"""Streams the logs of this node's tasks to the managers, for `docker service logs`.

One loop per subscription and task reads from the engine into a bounded queue.  One publisher sends
the lines in batches.  A slow reader causes back-pressure up to the engine, so buffers stay bounded.
All logs of a node share one rate limit, so that a chatty task cannot saturate the connection to the
managers.
"""

import asyncio
import contextlib
import logging
from collections.abc import Awaitable, Callable, Coroutine

from swarmd.agent.dispatcher import SESSION_ENDS, DispatcherClient
from swarmd.agent.waiting import closing
from swarmd.config import AgentConfig
from swarmd.errors import EngineError
from swarmd.model.assignment import LogBatch, LogMessage, LogOptions, LogSubscription
from swarmd.model.ids import TaskID
from swarmd.ports import Clock, Engine, Seconds

log = logging.getLogger(__name__)

#: Returns a task's container id, or None.  With `follow`, it waits for the container first.
FindContainer = Callable[[TaskID, bool], Awaitable[str | None]]

#: A batch is sent when it reaches this size, or when no line is waiting.
_MAX_BATCH_BYTES = 128 * 1024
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
        self._config = config
        self._find_container = find_container
        self._bucket = Bucket(config.log_rate_bytes)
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
            subscription = _Subscription(message, self._config.log_queue_lines)
            self._subscriptions[message.id] = subscription
            subscription.start(group, self._publish(subscription, client))
        for task_id in message.task_ids:
            if task_id not in subscription.task_ids:
                subscription.task_ids[task_id] = None
                subscription.start(group, self._read(subscription, task_id))

    async def _read(self, subscription: "_Subscription", task_id: TaskID) -> None:
        """Queue one task's log lines, followed by an end marker."""
        options = subscription.options
        error = ""
        try:
            container_id = await self._find_container(task_id, options.follow)
            if container_id is None:
                error = f"task {task_id} has no container"
            else:
                await self._enqueue_lines(subscription, task_id, container_id)
        except EngineError as failure:
            if failure.status in _NO_LOGS_STATUSES:
                log.info(
                    "the engine has no logs of a task",
                    extra={"task": task_id, "reason": failure.message},
                )
            else:
                error = failure.message
        await subscription.queue.put(_EndOfLog(task_id, error))

    async def _enqueue_lines(
        self, subscription: "_Subscription", task_id: TaskID, container_id: str
    ) -> None:
        options = subscription.options
        lines = self._engine.logs(
            container_id,
            follow=options.follow,
            tail=options.tail,
            since=options.since,
            streams=(options.stdout, options.stderr),
            details=options.details,
        )
        async with closing(lines) as stream:
            async for line in stream:
                await subscription.queue.put(
                    LogMessage(
                        task_id=task_id,
                        stream=line.stream,
                        timestamp=line.at,
                        data=line.data,
                        details=line.details,
                    )
                )

    async def _publish(self, subscription: "_Subscription", client: DispatcherClient) -> None:
        """Send what is in the queue until the reader has gone."""
        while True:
            batch, size_bytes = await subscription.next_batch()
            await asyncio.sleep(self._bucket.delay_s(size_bytes, self._clock.monotonic()))
            # There is no deadline, because a person may pause their pager for as long as they like.
            # The wait ends with the session or the subscription.
            if not await self._send_batch(client, batch, subscription):
                log.debug("the log reader disconnected", extra={"subscription": subscription.id})
                self._subscriptions.pop(subscription.id, None)
                subscription.end()
                return

    @staticmethod
    async def _send_batch(
        client: DispatcherClient, batch: LogBatch, subscription: "_Subscription"
    ) -> bool:
        """Send a batch, and return whether the reader wants more.

        If the batch cannot be sent, try to send the reader an error message, and return False.
        """
        try:
            return await client.publish_logs(batch)
        except SESSION_ENDS as error:
            reason = f"a node could not send its logs: {str(error) or type(error).__name__}"
        errors = dict.fromkeys(subscription.task_ids, reason)
        # If this fails too, the session is over, and the next one subscribes again.
        with contextlib.suppress(*SESSION_ENDS):
            await client.publish_logs(
                LogBatch(subscription_id=subscription.id, ended=tuple(errors), errors=errors)
            )
        return False


class _EndOfLog:
    """The queue item that marks the end of a task's log."""

    def __init__(self, task_id: TaskID, error: str) -> None:
        self.task_id = task_id
        self.error = error


class _Subscription:
    """One reader's options, queue and background tasks."""

    def __init__(self, message: LogSubscription, queue_lines: int) -> None:
        self.id = message.id
        self.options: LogOptions = message.options
        #: tasks that are being read; more may be added while the reader follows
        self.task_ids: dict[TaskID, None] = {}
        self.queue: asyncio.Queue[LogMessage | _EndOfLog] = asyncio.Queue(queue_lines)
        self._loops: list[asyncio.Task[None]] = []

    def start(self, group: asyncio.TaskGroup, run: Coroutine[None, None, None]) -> None:
        """Run a loop for as long as the subscription lasts."""
        self._loops.append(group.create_task(run))

    def end(self) -> None:
        """Cancel the subscription's loops."""
        for loop in self._loops:
            loop.cancel()

    async def next_batch(self) -> tuple[LogBatch, int]:
        """Wait for an item, and return a batch of the queued items with its size in bytes."""
        messages: list[LogMessage] = []
        ended: list[TaskID] = []
        errors: dict[TaskID, str] = {}
        size_bytes = 0
        item = await self.queue.get()
        while True:
            if isinstance(item, _EndOfLog):
                ended.append(item.task_id)
                if item.error:
                    errors[item.task_id] = item.error
            else:
                messages.append(item)
                size_bytes += len(item.data)
            if size_bytes >= _MAX_BATCH_BYTES or self.queue.empty():
                break
            item = self.queue.get_nowait()
        batch = LogBatch(
            subscription_id=self.id,
            messages=tuple(messages),
            ended=tuple(ended),
            errors=errors,
        )
        return batch, size_bytes
