"""The log broker, which passes log lines from the agents to readers at the managers.

A reader selects tasks.  Each agent that runs one of them gets a subscription, and publishes batches
until the reader leaves.  If a reader is slow, the agents wait.  All readers share one budget of
bytes, and when that is exceeded, the reader that is furthest behind is dropped.

The broker keeps each reader's position in each task's log.  An agent's next session gets a new
subscription, which begins at those positions, and the broker drops the lines that come again.
"""

import asyncio
import itertools
from collections import deque
from collections.abc import AsyncGenerator, Callable, Iterable, Iterator

from msgspec.structs import replace

from swarmd.errors import NotPermittedError, StateError
from swarmd.lib.turns import TurnBudget
from swarmd.model.assignment import LogBatch, LogOptions, LogReceipt, LogSubscription
from swarmd.model.ids import NodeID, TaskID
from swarmd.model.log_position import LogCursor, LogProgress
from swarmd.model.spec import SECOND
from swarmd.model.task import Task
from swarmd.store.view import View

#: Bytes buffered for one reader before the agents must wait.
READER_BYTES = 1 << 20
#: Bytes buffered for all readers together, including the batches of waiting agents.
TOTAL_BYTES = 64 << 20
MAX_READERS = 512
#: The memory of a line or a batch, apart from its text.
_OVERHEAD_BYTES = 256
#: A reader gets an empty batch after this long without one.
SILENCE_S = 1.0
#: The lines that are taken from agents and handed to readers in one turn of the event loop.
TURN_LINES = 512
#: The work for a batch itself, in lines.
_BATCH_COST = 16
_NO_PROGRESS = LogProgress()

#: Selects from a view the tasks whose logs a reader wants.
Select = Callable[[View], Iterable[Task]]


class _Reader:
    """One client's log subscription, with the batches buffered for it."""

    def __init__(
        self, reader_id: str, select: Select, options: LogOptions, progress: LogProgress
    ) -> None:
        self.id = reader_id
        self._select = select
        self.options = options
        #: the time of the client's request, on the event loop's clock
        self.began_at = asyncio.get_running_loop().time() - progress.age / SECOND
        #: how far the batches that were queued, or came from an earlier leader, reach
        self.positions = dict(progress.positions)
        #: (arrival number at the broker, bytes, batch), oldest first
        self.batches: deque[tuple[int, int, LogBatch]] = deque()
        self.held_bytes = 0
        self.is_dropped = False
        self.has_room = asyncio.Event()
        self.has_room.set()
        #: the nodes whose last batch overfilled the buffer, and that must wait for room
        self.waiting: set[NodeID] = set()
        self._is_readable = asyncio.Event()
        #: each node's latest subscription; the batches of earlier ones are refused
        self.subscriptions: dict[NodeID, _Subscription] = {}
        #: the selected tasks by node, and the view from which they were selected
        self._task_ids: dict[NodeID, list[TaskID]] = {}
        self._selected_from: View | None = None

    def list_tasks(self, view: View, node_id: NodeID) -> tuple[TaskID, ...]:
        """Return the selected tasks of one node.  All nodes share one selection for each view."""
        if view is not self._selected_from:
            self._selected_from = view
            self._task_ids = {}
            for task in self._select(view):
                self._task_ids.setdefault(task.node_id, []).append(task.id)
        return tuple(self._task_ids.get(node_id, ()))

    async def next_batch(self) -> LogBatch:
        """Return the next batch, or an empty one after a second.  Raises StateError if dropped."""
        try:
            async with asyncio.timeout(SILENCE_S):
                await self._is_readable.wait()
        except TimeoutError:
            return LogBatch(subscription_id=self.id)
        if self.is_dropped:
            raise StateError(
                f"this reader was the slowest when {TOTAL_BYTES >> 20} MiB of logs waited at the "
                "leader: read again with --since"
            )
        _, size, batch = self.batches.popleft()
        self.held_bytes -= size
        if self.held_bytes <= READER_BYTES:
            self._release_publishers()
        if not self.batches:
            self._is_readable.clear()
        return batch

    def add(self, arrival: int, batch: LogBatch, node_id: NodeID) -> None:
        """Queue a batch."""
        text_sizes = (len(message.data) + len(message.details) for message in batch.messages)
        lines = 1 + len(batch.messages) + len(batch.ended)
        size = sum(text_sizes) + sum(map(len, batch.errors.values())) + lines * _OVERHEAD_BYTES
        self.batches.append((arrival, size, batch))
        self.held_bytes += size
        self._is_readable.set()
        if self.held_bytes > READER_BYTES:
            self.has_room.clear()
            self.waiting.add(node_id)

    def get_oldest_arrival(self) -> int:
        """Return the arrival number of the oldest batch, which must exist."""
        arrival, _, _ = self.batches[0]
        return arrival

    def drop(self) -> None:
        """Free the reader's batches, and release the agents that wait."""
        self.batches.clear()
        self.held_bytes = 0
        self.is_dropped = True
        self._release_publishers()
        self._is_readable.set()

    def _release_publishers(self) -> None:
        self.waiting.clear()
        self.has_room.set()


class _Subscription:
    """What one session of an agent was asked to send to one reader."""

    def __init__(self, subscription_id: str, reader: _Reader) -> None:
        self.id = subscription_id
        self.reader = reader
        #: the tasks in the latest message to the agent
        self.task_ids: tuple[TaskID, ...] = ()
        #: a cursor for each task that the agent was ever asked for; it reads each of them once
        self.cursors: dict[TaskID, LogCursor] = {}
        #: the number of the last batch that was taken
        self.last_number = 0

    def ask_for(self, task_ids: tuple[TaskID, ...]) -> LogSubscription:
        """Return the message that asks the agent for these tasks."""
        positions = self.reader.positions
        added = [task_id for task_id in task_ids if task_id not in self.cursors]
        self.cursors |= {task_id: LogCursor(positions.get(task_id)) for task_id in added}
        self.task_ids = task_ids
        return LogSubscription(
            id=self.id,
            task_ids=task_ids,
            options=self.reader.options,
            age=int((asyncio.get_running_loop().time() - self.reader.began_at) * SECOND),
            resume_at={task_id: positions[task_id].at for task_id in added if task_id in positions},
        )

    def take(self, batch: LogBatch) -> LogBatch | None:
        """Advance the reader's positions, and return what is new in the batch, if anything is."""
        if batch.number:
            if batch.number <= self.last_number:
                return None
            self.last_number = batch.number
        messages = tuple(
            message
            for message in batch.messages
            if self.cursors[message.task_id].advance(message.timestamp)
        )
        if not (messages or batch.ended or batch.errors):
            return None
        positions = {
            task_id: position
            for task_id in dict.fromkeys(message.task_id for message in messages)
            if (position := self.cursors[task_id].position)
        }
        self.reader.positions |= positions
        return replace(batch, messages=messages, positions=positions)


class LogBroker:
    """Routes log batches from agents to the readers on this manager."""

    def __init__(self, on_change: Callable[[], None]) -> None:
        self._readers: dict[str, _Reader] = {}
        self._arrivals = itertools.count()
        self._subscription_numbers = itertools.count()
        self._budget = TurnBudget(TURN_LINES)
        #: called when a reader came or left, or tasks changed
        self._on_change = on_change

    async def read(
        self,
        identity: str,
        select: Select,
        options: LogOptions,
        progress: LogProgress = _NO_PROGRESS,
    ) -> AsyncGenerator[LogBatch]:
        """Yield the batches after `progress` as they arrive, until the caller closes the generator.

        An idle second yields an empty batch, so that the reader can check for lost nodes.
        Raises StateError if there are too many readers, or this one was dropped.
        """
        if len(self._readers) >= MAX_READERS:
            raise StateError(f"the swarm already has {MAX_READERS} log readers: close one first")
        reader = self._readers[identity] = _Reader(identity, select, options, progress)
        self._on_change()
        try:
            while True:
                batch = await reader.next_batch()
                await self._budget.spend(_BATCH_COST + len(batch.messages))
                yield batch
        finally:
            del self._readers[identity]
            reader.drop()
            self._on_change()

    async def publish(self, batch: LogBatch, node_id: NodeID) -> LogReceipt:
        """Hand a node's batch to its reader.  One without a number also waits for room.

        Raises NotPermittedError if the batch is about tasks that the node was not asked for.
        """
        await self._budget.spend(_BATCH_COST + len(batch.messages))
        subscription = self._find_subscription(batch.subscription_id, node_id)
        if subscription is None:
            return LogReceipt.GONE
        task_ids = [*(message.task_id for message in batch.messages), *batch.ended, *batch.errors]
        for task_id in task_ids:
            if task_id not in subscription.cursors:
                raise NotPermittedError(f"node {node_id} was not asked for logs of task {task_id}")
        reader = subscription.reader
        # A node that overfilled the buffer calls again before there is room, normally with an
        # empty batch.  Whatever it sends must wait.
        while node_id in reader.waiting:
            await reader.has_room.wait()
        if self._find_subscription(batch.subscription_id, node_id) is None:
            return LogReceipt.GONE
        if (news := subscription.take(batch)) is not None:
            reader.add(next(self._arrivals), news, node_id)
            self._drop_slowest()
            if not batch.number:
                await reader.has_room.wait()
        if reader.is_dropped:
            return LogReceipt.GONE
        return LogReceipt.FULL if node_id in reader.waiting else LogReceipt.TAKEN

    def _find_subscription(self, subscription_id: str, node_id: NodeID) -> _Subscription | None:
        """Return the node's subscription, unless it was replaced or its reader is gone."""
        reader_id, _, _ = subscription_id.rpartition(".")
        reader = self._readers.get(reader_id)
        if reader is None or reader.is_dropped:
            return None
        subscription = reader.subscriptions.get(node_id)
        return subscription if subscription and subscription.id == subscription_id else None

    @property
    def held_bytes(self) -> int:
        """The bytes buffered for all readers."""
        return sum(reader.held_bytes for reader in self._readers.values())

    def _drop_slowest(self) -> None:
        """Drop the readers that lag most, until the buffers fit the budget.

        The last such reader stays, because a single reader of many nodes gets a batch from each of
        them at once.
        """
        while self.held_bytes > TOTAL_BYTES:
            lagging = [reader for reader in self._readers.values() if reader.batches]
            if len(lagging) == 1:
                return
            slowest = min(lagging, key=_Reader.get_oldest_arrival)
            slowest.drop()
            self._on_change()

    def list_wanted(
        self, view: View, node_id: NodeID
    ) -> Iterator[tuple[_Reader, tuple[TaskID, ...]]]:
        """Yield the readers that want logs from a node, each with its tasks there."""
        for reader in self._readers.values():
            if not reader.is_dropped and (task_ids := reader.list_tasks(view, node_id)):
                yield reader, task_ids

    def subscribe(self, reader: _Reader, node_id: NodeID) -> _Subscription:
        """Begin a node's subscription for a reader, in place of any earlier one."""
        subscription = _Subscription(f"{reader.id}.{next(self._subscription_numbers)}", reader)
        reader.subscriptions[node_id] = subscription
        return subscription


class SubscriptionFeed:
    """Tracks which log subscriptions were sent to one session of an agent."""

    def __init__(self, broker: LogBroker, node_id: NodeID) -> None:
        self._broker = broker
        self._node_id = node_id
        self._open: dict[_Reader, _Subscription] = {}

    def next(self, view: View) -> list[LogSubscription]:
        """Return the subscriptions to send: new and changed ones, then those that ended."""
        updates = []
        unwanted = self._open
        self._open = {}
        for reader, task_ids in self._broker.list_wanted(view, self._node_id):
            subscription = unwanted.pop(reader, None) or self._broker.subscribe(
                reader, self._node_id
            )
            self._open[reader] = subscription
            if subscription.task_ids != task_ids:
                updates.append(subscription.ask_for(task_ids))
        return [*updates, *(LogSubscription(id=one.id, close=True) for one in unwanted.values())]
