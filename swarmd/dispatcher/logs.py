"""The log broker, which passes log lines from the agents to readers at the managers.

A reader selects tasks.  Each agent that runs one of them gets a subscription, and publishes batches
until the reader leaves.  If a reader is slow, the agents' calls wait.  All readers share one budget
of bytes, and when that is exceeded, the reader that is furthest behind is dropped.
"""

import asyncio
import itertools
from collections import deque
from collections.abc import AsyncGenerator, Callable, Iterable

from swarmd.errors import NotPermittedError, StateError
from swarmd.model.assignment import LogBatch, LogOptions, LogSubscription
from swarmd.model.ids import NodeID, TaskID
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

#: Selects from a view the tasks whose logs a reader wants.
Select = Callable[[View], Iterable[Task]]


class _Reader:
    """One client's log subscription, with the batches buffered for it."""

    def __init__(self, reader_id: str, select: Select, options: LogOptions) -> None:
        self.id = reader_id
        self.select = select
        self.options = options
        #: (arrival number at the broker, bytes, batch), oldest first
        self.batches: deque[tuple[int, int, LogBatch]] = deque()
        self.held_bytes = 0
        self.is_dropped = False
        self.has_room = asyncio.Event()
        self.has_room.set()
        #: the nodes whose last batch overfilled the buffer, and that must wait for room
        self.waiting: set[NodeID] = set()
        self._is_readable = asyncio.Event()
        #: for each task, the node that was asked for its lines
        self.asked: dict[TaskID, NodeID] = {}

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


class LogBroker:
    """Routes log batches from agents to the readers on this manager."""

    def __init__(self, on_change: Callable[[], None]) -> None:
        self._readers: dict[str, _Reader] = {}
        self._arrivals = itertools.count()
        #: called when a reader came or left, or tasks changed
        self._on_change = on_change

    async def read(
        self, identity: str, select: Select, options: LogOptions
    ) -> AsyncGenerator[LogBatch, None]:
        """Yield batches as they arrive, until the caller closes the generator.

        An idle second yields an empty batch, so that the reader can check for lost nodes.
        Raises StateError if there are too many readers, or this one was dropped.
        """
        if len(self._readers) >= MAX_READERS:
            raise StateError(f"the swarm already has {MAX_READERS} log readers: close one first")
        reader = self._readers[identity] = _Reader(identity, select, options)
        self._on_change()
        try:
            while True:
                yield await reader.next_batch()
        finally:
            del self._readers[identity]
            reader.drop()
            self._on_change()

    async def publish(self, batch: LogBatch, node_id: NodeID) -> bool:
        """Hand a node's batch to its reader, and return whether the reader is still there.

        Raises NotPermittedError if the batch is about tasks that the node was not asked for.
        """
        reader = self._readers.get(batch.subscription_id)
        if reader is None:
            return False
        task_ids = [*(message.task_id for message in batch.messages), *batch.ended, *batch.errors]
        for task_id in task_ids:
            if reader.asked.get(task_id) != node_id:
                raise NotPermittedError(f"node {node_id} was not asked for logs of task {task_id}")
        # A node that overfilled the buffer may call again before there is room, because it
        # cancelled its last call or did not wait for the reply.  Its new batch must wait too.
        while node_id in reader.waiting:
            await reader.has_room.wait()
        if reader.is_dropped:
            return False
        reader.add(next(self._arrivals), batch, node_id)
        self._drop_slowest()
        await reader.has_room.wait()
        return not reader.is_dropped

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

    def wanted(self, view: View, node_id: NodeID) -> dict[str, LogSubscription]:
        """Return the subscriptions that concern a node's tasks."""
        subscriptions = {}
        for reader in self._readers.values():
            task_ids = tuple(task.id for task in reader.select(view) if task.node_id == node_id)
            if task_ids and not reader.is_dropped:
                reader.asked.update(dict.fromkeys(task_ids, node_id))
                subscriptions[reader.id] = LogSubscription(
                    id=reader.id, task_ids=task_ids, options=reader.options
                )
        return subscriptions


class SubscriptionFeed:
    """Tracks which log subscriptions were sent to one agent."""

    def __init__(self) -> None:
        self._sent: dict[str, LogSubscription] = {}

    def next(self, wanted: dict[str, LogSubscription]) -> list[LogSubscription]:
        """Return the subscriptions to send: new and changed ones, then those that ended."""
        updates = [
            subscription
            for subscription in wanted.values()
            if self._sent.get(subscription.id) != subscription
        ]
        updates += [
            LogSubscription(id=subscription_id, close=True)
            for subscription_id in self._sent
            if subscription_id not in wanted
        ]
        self._sent = dict(wanted)
        return updates
